//! The filter of a read from the log, with which a driver can leave out the entries that the core would ignore.

use super::scan::Task;
use super::summary::BlockFilter;
use super::{LogRecord, ReadPurpose, entry};
use crate::ReadFilter;
use crate::common::PeerFilter;
use crate::streams::Streams;
use bytes::Bytes;
use enroute_filter::{Event, Filter};
use std::sync::Arc;

/// The meaning of an entry for a filtered read.
pub(super) enum Content {
    Event(Event),
    /// A gap for all durable subscriptions, or an unreadable entry, which the core reports.
    Required,
    Other,
}

impl Content {
    #[inline]
    pub(super) fn of(entry: &Bytes) -> Content {
        match entry::read(entry) {
            None | Some((LogRecord::GapForAll(_), _)) => Content::Required,
            Some((_, Some(event))) => Content::Event(event),
            Some((_, None)) => Content::Other,
        }
    }
}

impl ReadFilter {
    /// Whether the read needs an entry.
    pub fn needs(&self, entry: &Bytes) -> bool {
        match Content::of(entry) {
            Content::Event(event) => self.filter.may_match(&event),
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
        let mut blocks = BlockFilter::default();
        for constraints in self.filter.necessary_constraints() {
            blocks.add_conjunction(&constraints);
        }
        blocks
    }
}

impl Streams {
    /// The filter of a pending read, unless the read needs all events.
    pub(crate) fn read_filter(&self, read: u64) -> Option<ReadFilter> {
        let subscriptions = &self.storage.ledger.subscriptions;
        let of_subscription = |name: &str| Some(Arc::new(PeerFilter::exact(&subscriptions.get(name)?.filter)));
        let purpose = self.storage.reads.get(&read)?;
        let filter = match purpose {
            ReadPurpose::Response(response) => response.filter.clone(),
            ReadPurpose::Subscription(name, None) => of_subscription(name),
            ReadPurpose::Scan(scan) if let Task::Count(count) = &scan.task => of_subscription(count.only_name()?),
            ReadPurpose::Subscription(_, Some(_)) | ReadPurpose::Session(..) | ReadPurpose::Scan(_) => None,
        }?;
        let is_optional = matches!(purpose, ReadPurpose::Response(response) if self.continues_in_memory(response));
        (is_optional || *filter.requested != Filter::always()).then_some(ReadFilter { filter, is_optional })
    }
}

#[cfg(test)]
mod tests;
