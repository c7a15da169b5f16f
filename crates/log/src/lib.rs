//! An append-only log on disk: what is appended is stored when [`Log::commit`] returns, and a crash takes none of it away.
//!
//! One thread owns the [`Log`] and writes; any thread reads through a [`Reader`]. The log only appends, reads on, and drops from the
//! front.
//!
//! ```
//! # let dir = std::env::temp_dir().join(format!("enroute-log-example-{}", std::process::id()));
//! use enroute_log::{After, Log, Position, Settings};
//! use std::time::Duration;
//!
//! let (mut log, recovered) = Log::open(&dir, Settings::default())?;
//! assert!(recovered.checkpoint.is_empty() && recovered.after_checkpoint.count() == 0);
//! let first = Position { life: 1, number: 1 };
//! log.append(first, b"an event")?;
//! let stored = log.commit(1_766_000_000_000, Duration::from_secs(3))?;
//! assert_eq!(stored, first);
//! let found = log.read(After::Position(Position::default()), 1 << 20)?;
//! assert_eq!(found.entries[0].bytes, "an event");
//! # drop(log);
//! # std::fs::remove_dir_all(&dir)?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Segments and checkpoints
//!
//! The log is a row of files, the segments. Each begins with a checkpoint: bytes in which the caller sums up all that came before. When
//! [`Log::wants_checkpoint`] says that the segment is full, the caller gives the next one. To recover, it takes the newest checkpoint and
//! the entries behind it, so that the time this takes does not grow with the log.
//!
//! # What is checked, and when
//!
//! - [`Log::open`] checks the header of each segment, and all of the last one: only there can a crash leave something unfinished. It
//!   cuts off what was being written. If something was written behind that, the disk has lost what it had stored, and `open` says
//!   where and changes nothing.
//! - [`LogFiles::open`] also compares the log with a state file, and checks the end of each sealed segment. It detects
//!   truncated and missing segments. [`LogFiles::check`] reads everything, and [`LogFiles::repair`] keeps what is readable.
//! - Reading checks what it reads.
//! - After a failed sync nobody knows what the disk holds, and asking again does not tell. The log takes nothing more until it is opened
//!   anew.
//!
//! # The format
//!
//! Numbers are little-endian. Checksums are CRC32C. A position is two numbers of 8 bytes: life, number. A stamp is the position up to which
//! all was stored, the clock in milliseconds since 1970, and the running time in milliseconds: 32 bytes.
//!
//! Segments are files named by their number, as `00000001.log`. A segment is a header, a checkpoint, and writes. What follows is room for
//! more: zeros, or the remains of a forgotten segment, which is kept as `spare` until the next one takes its room.
//!
//! | header, 68 bytes | |
//! | --- | --- |
//! | 0 | `ENRT-LOG` |
//! | 8 | format version, 4 bytes: 1 |
//! | 12 | checksum of the 12 bytes above; so much is the same in all versions |
//! | 16 | number of the segment, 8 bytes |
//! | 24 | stamp of the segment's beginning |
//! | 56 | length of the checkpoint, 4 bytes |
//! | 60 | checksum of the checkpoint |
//! | 64 | checksum of the 64 bytes above |
//!
//! | write, 68 bytes and the entries | |
//! | --- | --- |
//! | 0 | `E5 6C 6F 67` |
//! | 4 | checksum of the next 60 bytes; it continues the header's last checksum, then that of the write's place in the file, 8 bytes |
//! | 8 | stamp of the write |
//! | 40 | position of its last entry |
//! | 56 | length of the entries, 8 bytes |
//! | 64 | checksum of the entries |
//!
//! An entry is its position, its length in 4 bytes, and its bytes.
//!
//! A checksum that depends on segment and place tells a write from the remains of older ones, and from a copy within an entry. A segment
//! is read by its own version, and only a repair rewrites it. A new segment is written under the name `new` and gets its own when it is whole,
//! so that a crash leaves no half of one.
//!
//! The state file has two slots of 512 bytes, and the valid one with the higher sequence number counts. A slot holds
//! `ENRT-ST1`, the sequence number, the numbers of the first and last segment, the position before the first entry, a
//! stamp, the downtime in milliseconds, one byte that is 1 after a clean stop, zeros, and a checksum.
//!
//! # A full disk
//!
//! [`Error::Full`] loses nothing: what was gathered waits, and the same call can be tried again. Whoever forgets a segment makes room by
//! that. While the disk is full, the caller has to bound what it appends.

mod check;
mod copy;
mod disk;
mod error;
mod files;
mod format;
mod lock;
mod log;
mod reader;
mod recovery;
mod repair;
mod segment;
mod state;
#[cfg(test)]
mod tests;
mod write_buffer;

pub use check::{Damage, Loss, Report};
pub use error::Error;
pub use files::{LogFiles, Opening};
pub use log::{Log, SegmentInfo, Settings};
pub use reader::{After, Entries, Entry, ReadResult, Reader};
pub use recovery::Recovered;

/// Old name of [`SegmentInfo`].
pub use log::SegmentInfo as Part;
/// Old name of [`ReadResult`].
pub use reader::ReadResult as Found;

/// A place in a log: in which life of the broker, and the how many-th of that life. Lives are ordered, and numbers within each.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Position {
    /// The life, which begins anew when the broker does.
    pub life: u64,
    /// Which of that life.
    pub number: u64,
}
