//! An append-only log on disk. An appended entry is durable when [`Log::commit`] returns, and survives any crash.
//!
//! One thread owns the [`Log`] and writes, and any thread can read through a [`Reader`]. The log supports only
//! appending, reading forwards, and deleting from the front.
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
//! The log is a sequence of files called segments. Each begins with a checkpoint, in which the caller summarizes all
//! earlier entries. When [`Log::wants_checkpoint`] reports that the segment is full, the caller provides the next
//! checkpoint. Recovery reads only the newest checkpoint and the entries after it, so its duration does not grow with
//! the log.
//!
//! # Verification
//!
//! - [`Log::open`] verifies the header of each segment, and all of the last one, where a crash can leave a torn write.
//!   It removes such a write. If a later commit follows it, the disk has lost committed data, and `open` reports the
//!   offset and changes nothing.
//! - [`LogFiles::open`] also compares the log with a state file, and checks the end of each sealed segment. It detects
//!   truncated and missing segments. [`LogFiles::check`] reads everything, and [`LogFiles::repair`] keeps what is
//!   readable. Neither holds a whole segment or checkpoint in memory.
//! - [`LogFiles::open_strict`] also requires the state file. [`Reader::verify`] reads a whole segment of an open log.
//! - Reads verify the checksums of the entries that they return.
//! - After a failed sync the content of the disk is unknown, and another sync does not reveal it. The log then rejects
//!   writes until it is reopened.
//!
//! # The format
//!
//! Numbers are little-endian, and checksums are CRC32C. A position is two numbers of 8 bytes: the incarnation and the
//! sequence number. A stamp has 32 bytes: the last committed position, the clock in milliseconds since 1970, and the
//! running time in milliseconds.
//!
//! Segments are named by their number, as in `00000001.log`. A segment consists of a header, a checkpoint and writes.
//! The rest of the file is reserved space. It holds zeros or the remains of a deleted segment, whose file is kept as
//! `spare` until the next segment reuses it.
//!
//! | header, 68 bytes | |
//! | --- | --- |
//! | 0 | `ENRT-LOG` |
//! | 8 | format version, 4 bytes: 1 or 2 |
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
//! | 4 | checksum of the write's file offset (8 bytes) and the next 60 bytes, seeded with the header's last checksum |
//! | 8 | stamp of the write |
//! | 40 | position of its last entry |
//! | 56 | length of the entries, 8 bytes |
//! | 64 | checksum of the entries |
//!
//! An entry is its position, its length in 4 bytes, and its bytes.
//!
//! Formats 1 and 2 have the same layout. The version also covers the content of entries and checkpoints, so the log's
//! owner chooses it with [`Log::raise_format`]. A new segment never has a lower format than the one before it.
//!
//! Because its checksum depends on the segment and the offset, a write cannot be confused with the remains of an older
//! one or with a copy inside an entry. A segment is read according to its own format version, and only a repair
//! rewrites it. A new segment is written under the name `new` and renamed when it is complete, so a crash never leaves
//! half of one.
//!
//! The state file has two slots of 512 bytes, and the valid one with the higher sequence number counts. A slot holds
//! `ENRT-ST1`, the sequence number, the numbers of the first and last segment, the position before the first entry, a
//! stamp, the downtime in milliseconds, one byte that is 1 after a clean stop, zeros, and a checksum.
//!
//! # Summaries
//!
//! After [`Log::keep_summaries`], the log keeps a summary of each block of entries, and [`Log::read_selected`] skips
//! the blocks that its caller does not need. Summaries are a cache outside the log's directory and format: the log
//! rebuilds those that are missing, damaged or do not belong to their segment.
//!
//! # A full disk
//!
//! [`Error::Full`] loses nothing: the uncommitted entries stay buffered, and the call can be retried. Deleting a
//! segment frees space. While the disk is full, the caller must limit how much it appends.

mod check;
mod copy;
mod disk;
mod draft;
mod drain;
mod error;
mod extent;
mod files;
mod format;
mod lock;
mod log;
#[doc(hidden)]
pub mod platform;
mod reader;
mod recovery;
mod repair;
mod segment;
mod state;
mod summaries;
#[cfg(test)]
mod tests;
mod window;
mod write_buffer;

pub use check::{Damage, Loss, Report};
pub use disk::{Disk, RealDisk};
#[doc(hidden)]
pub use draft::{Draft, Drafted};
pub use error::Error;
pub use extent::Extent;
pub use files::{LogFiles, Opening, Strictness};
pub use log::{Log, SegmentInfo, Settings};
pub use reader::{After, Entries, Entry, ReadResult, Reader};
pub use recovery::Recovered;
#[doc(hidden)]
pub use summaries::SelectiveReader;
pub use summaries::{Selector, Summariser, SummarySettings};

/// The position of an entry. Positions are ordered by incarnation, and then by sequence number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Position {
    /// The broker's incarnation, which increases with each restart.
    pub life: u64,
    /// The sequence number within that incarnation.
    pub number: u64,
}
