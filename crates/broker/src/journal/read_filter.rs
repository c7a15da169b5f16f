//! The filter of a read from the log, with which a driver can leave out the entries that the core would ignore.

#[cfg(test)]
mod tests;

use super::entry::{LogRecord, read_entry};
use super::summary::BlockFilter;
use crate::ReadFilter;
use crate::envelope::EntryKind;
use bytes::Bytes;
use enroute_filter::Event;
use std::sync::Arc;

/// The most filters of one read that are tested one by one. For more, the core uses its matcher.
pub(crate) const MAX_TESTED_FILTERS: usize = 8;

/// The meaning of an entry for a filtered read.
pub(super) enum Content {
    /// An event, and the set whose message it is, if any.
    Event(Event, Option<Arc<str>>),
    /// A gap for all durable subscriptions or in the archive, or an unreadable entry, which the core reports.
    Required,
    Other,
}

impl Content {
    #[inline]
    pub(super) fn of(entry: &Bytes) -> Content {
        match read_entry(entry) {
            None | Some((LogRecord::GapForAll(_), _)) => Content::Required,
            Some((LogRecord::Archived { entry, .. }, _)) if entry.kind != EntryKind::Step => Content::Required,
            Some((LogRecord::SetMessage(message), Some(event))) => Content::Event(event, Some(message.set)),
            Some((_, Some(event))) => Content::Event(event, None),
            Some((_, None)) => Content::Other,
        }
    }
}

impl ReadFilter {
    /// Whether the read may need an entry.
    pub fn needs(&self, entry: &Bytes) -> bool {
        if self.filters.len() > MAX_TESTED_FILTERS {
            return true;
        }
        match Content::of(entry) {
            Content::Event(_, Some(set)) if self.sets.binary_search(&set).is_ok() => true,
            Content::Event(event, _) => self.filters.iter().any(|filter| filter.may_match(&event)),
            Content::Required => true,
            Content::Other => false,
        }
    }

    /// Whether the core has the events in memory too. If such a read fails, the driver should answer with
    /// [`Fetched::default`](crate::Fetched) instead of trying again.
    pub fn is_optional(&self) -> bool {
        self.is_optional
    }

    /// Prepares the test of whole blocks of entries. This takes time in proportion to the size of the filter.
    pub fn for_blocks(&self) -> BlockFilter {
        let mut blocks = BlockFilter::of_sets(&self.sets);
        for constraints in self.filters.iter().flat_map(|filter| filter.necessary_constraints()) {
            blocks.add_conjunction(&constraints);
        }
        blocks
    }
}
