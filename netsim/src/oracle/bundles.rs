//! The oracle's view of the events that retention has carried out of their segments.
//!
//! 1. A gap excuses a deleted event only for an owner that has [rightly](super::backlogs) lost it.
//! 2. Once a fault has taken a part of the log, a gap also excuses the events that were carried before.
//! 3. A leaf has not deleted an event while a readable bundle has it.

use super::archive::take_number;
use super::loss::Log;
use enroute_broker::LogEntry;
use enroute_broker::output::Output;
use enroute_types::Position;

/// The first byte of a bundle's entry.
pub(super) const BUNDLE_TAG: u8 = 43;
/// The same for a deletion that lists bundles.
pub(super) const CARRIED_TAG: u8 = 44;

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

/// Whether an entry is a bundle with a copy of the entry at a position.
pub(crate) fn has_copy(entry: &LogEntry, at: Position) -> bool {
    is_bundle(entry) && copies(&entry.bytes[1..]).any(|copy| copy == at)
}

/// The positions in a bundle, which begins with its length. A copy is a position, a time, a length and an entry.
fn copies(mut rest: &[u8]) -> impl Iterator<Item = Position> {
    take_number(&mut rest);
    std::iter::from_fn(move || {
        let [incarnation, number, _, length] = [(); 4].map(|()| take_number(&mut rest));
        rest.split_off(..length? as usize)?;
        Some(Position { incarnation: incarnation?, number: number? })
    })
}

impl Log<'_> {
    pub(super) fn carries(&self, at: Position) -> bool {
        self.segments.readable().any(|entry| has_copy(entry, at))
    }

    /// The positions of those deleted entries that a readable bundle has.
    pub(crate) fn carried_among(&self, deleted: &[LogEntry]) -> Vec<Position> {
        deleted.iter().map(|entry| entry.at).filter(|at| self.carries(*at)).collect()
    }
}
