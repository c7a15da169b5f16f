//! The oracle's view of the events that retention has carried out of their segments.
//!
//! 1. A deletion under `evict` excuses a loss only if the backlogs can have reached half of the broker's budget. The
//!    oracle's bound for them is all that the log has ever stored.
//! 2. Once that is so, or a fault has taken a part of the log, a gap also excuses the events that were carried before.
//! 3. A leaf has not deleted an event while a readable bundle has it.

use super::loss::Log;
use enroute_broker::LogEntry;
use enroute_broker::output::Output;
use enroute_types::Position;

/// The first byte of a bundle's entry.
pub(super) const BUNDLE_TAG: u8 = 43;
/// The same for a deletion that lists bundles.
pub(super) const CARRIED_TAG: u8 = 44;
/// The least part of the budget that a bundle takes.
const BUNDLE_CHARGE_BYTES: u64 = 4 << 10;
/// The most that the broker adds to the size of an entry.
const ENTRY_OVERHEAD_BYTES: u64 = 32;

/// Whether a broker gives up a segment. If that has waiting entries, the record of the deletion precedes the release.
pub(crate) fn deletes_segment(output: &Output) -> bool {
    match output {
        Output::Append { entry, .. } => entry.starts_with(&[CARRIED_TAG]),
        other => matches!(other, Output::Release { .. }),
    }
}

fn is_bundle(entry: &LogEntry) -> bool {
    entry.bytes.starts_with(&[BUNDLE_TAG])
}

/// Whether an entry is a bundle with a copy of the entry at a position. Each copy begins with its position.
pub(crate) fn has_copy(entry: &LogEntry, at: Position) -> bool {
    is_bundle(entry) && {
        let position = [at.incarnation, at.number].map(encode_number).concat();
        entry.bytes.windows(position.len()).any(|bytes| bytes == position)
    }
}

/// A number as the log has it.
fn encode_number(number: u64) -> Vec<u8> {
    let (marker, length) = match number {
        0..=250 => return vec![number as u8],
        251..=0xffff => (251, 2),
        0x1_0000..=0xffff_ffff => (252, 4),
        _ => (253, 8),
    };
    [&[marker], &number.to_le_bytes()[..length]].concat()
}

impl Log<'_> {
    /// The bound of rule 1.
    pub(crate) fn most_waiting_bytes(&self) -> u64 {
        let originals = self.segments.entries().filter(|entry| !is_bundle(entry));
        let bytes: u64 = originals.map(|entry| ENTRY_OVERHEAD_BYTES + entry.bytes.len() as u64).sum();
        bytes + BUNDLE_CHARGE_BYTES * self.segments.readable().filter(|entry| is_bundle(entry)).count() as u64
    }

    pub(super) fn carries(&self, at: Position) -> bool {
        self.segments.readable().any(|entry| has_copy(entry, at))
    }

    /// The positions of those deleted entries that a readable bundle has.
    pub(crate) fn carried_among(&self, deleted: &[LogEntry]) -> Vec<Position> {
        deleted.iter().map(|entry| entry.at).filter(|at| self.carries(*at)).collect()
    }
}
