//! The oracle's rule for the events that an archive has lost.
//!
//! A reader of an archive may lack an event that its source still has. The oracle accepts that only if the log of a hub
//! really lost its copy, and the reader was notified of a gap that covers that copy or the event.

use super::loss::{Log, covers, ends_with};
use super::reliable::ReliableEvent;
use enroute_filter::Event;
use enroute_types::{BrokerId, Gap, Position};

/// The first byte of an entry of the archive.
pub(super) const ARCHIVED_TAG: u8 = 33;

/// The source of an entry of the archive, and the incarnation of its position.
pub(super) fn archived_run(entry: &[u8]) -> Option<(BrokerId, u64)> {
    let mut rest = entry.strip_prefix(&[ARCHIVED_TAG])?;
    let [source, _, _, incarnation] = [(); 4].map(|()| take_number(&mut rest));
    Some((BrokerId(source?), incarnation?))
}

/// Whether an entry records that the archive has passed over an event of a leaf which had gone back below its head.
fn passes_over(entry: &[u8], event: &ReliableEvent) -> bool {
    const DIVERGED: u64 = 4;
    let Some(mut rest) = entry.strip_prefix(&[ARCHIVED_TAG]) else { return false };
    let [_, _, _, incarnation, _, kind] = [(); 6].map(|()| take_number(&mut rest));
    kind == Some(DIVERGED) && event.id.is_some_and(|id| Some(id.incarnation) < incarnation)
}

/// Reads an integer of the log: one byte, or a byte for its length and then its bytes in little-endian order.
pub(super) fn take_number(bytes: &mut &[u8]) -> Option<u64> {
    let first = *bytes.split_off_first()?;
    let Some(size) = first.checked_sub(251) else { return Some(first.into()) };
    Some(bytes.split_off(..2 << size)?.iter().rfold(0, |number, byte| number << 8 | u64::from(*byte)))
}

impl Log<'_> {
    /// Whether this log has committed an event to its archive, even if it has lost that entry since.
    pub(crate) fn has_archived(&self, event: &Event) -> bool {
        self.archived_at(event).is_some()
    }

    /// The position of that entry.
    pub(super) fn archived_at(&self, event: &Event) -> Option<Position> {
        let mut archived = self.committed().filter(|entry| entry.bytes.starts_with(&[ARCHIVED_TAG]));
        archived.find(|entry| ends_with(&entry.bytes, event)).map(|entry| entry.at)
    }

    pub(super) fn has_any_archive(&self) -> bool {
        self.committed().any(|entry| entry.bytes.starts_with(&[ARCHIVED_TAG]))
    }

    /// Whether this log has lost an entry of its archive that concerns a source.
    pub(super) fn has_lost_archive_of(&self, source: BrokerId) -> bool {
        self.losses.of_archive(source).next().is_some()
    }

    /// Whether damage has taken an entry between two that this log has archived of a source. The broker cannot tell
    /// which source that entry concerned.
    pub(super) fn has_damage_within_archive_of(&self, source: BrokerId) -> bool {
        let mut own = self.segments.entries().filter(|it| archived_run(&it.bytes).is_some_and(|(of, _)| of == source));
        own.next().zip(own.next_back()).is_some_and(|(first, last)| {
            self.losses.after(first.at).any(|at| at < last.at && self.losses.is_damaged(at))
        })
    }

    /// The incarnation of a source with which this log's archive ends.
    pub(super) fn last_archived_run(&self, source: BrokerId) -> Option<u64> {
        let runs = self.segments.entries().filter_map(|entry| archived_run(&entry.bytes));
        runs.filter(|(of, _)| *of == source).map(|(_, run)| run).next_back()
    }
}

/// Whether some archive has lost its copy of an event.
pub(super) fn is_lost_by_archive(event: &ReliableEvent, logs: &[Log<'_>]) -> bool {
    let mut lost = logs.iter().flat_map(|log| log.losses.with_event(&event.event));
    lost.any(|entry| entry.bytes.starts_with(&[ARCHIVED_TAG]))
}

/// Whether a gap covers a lost copy of an event, or a lost entry of the archive that may have reported its loss or
/// would have sent the reader to the source.
pub(super) fn is_reported_by_archive(event: &ReliableEvent, gaps: &[Gap], logs: &[Log<'_>]) -> bool {
    let source = &logs[event.host];
    let mut reported = logs.iter().flat_map(|log| {
        let lost = log.losses.of_archive(source.broker);
        lost.filter(|entry| gaps.iter().any(|gap| covers(gap, log.broker, entry.at)))
    });
    match is_lost_by_archive(event, logs) {
        true => gaps.iter().any(|gap| event.is_in(gap)) || reported.next().is_some(),
        false if source.lost(event).is_some() => reported.next().is_some(),
        false => {
            reported.any(|entry| passes_over(&entry.bytes, event))
                && !logs.iter().any(|log| log.has_archived(&event.event))
        }
    }
}
