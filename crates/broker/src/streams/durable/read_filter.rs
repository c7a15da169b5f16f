//! The filter of a read from the log, with which a driver can leave out the entries that the core would ignore.

use super::scan::Task;
use super::summary::BlockFilter;
use super::{LogRecord, ReadPurpose, Storage, entry};
use crate::common::PeerFilter;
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

/// The entries that one [`Output::Fetch`](crate::Output::Fetch) needs. See [`Broker::read_filter`](crate::Broker).
///
/// The driver may omit all other entries from its result, except for two. The first entry of the requested range shows
/// where and when that range starts. The last entry that the driver has examined shows where the next read continues.
#[derive(Clone, Debug)]
pub struct ReadFilter(Arc<PeerFilter>);

impl ReadFilter {
    /// Whether the read needs an entry.
    pub fn needs(&self, entry: &Bytes) -> bool {
        match Content::of(entry) {
            Content::Event(event) => self.0.may_match(&event),
            Content::Required => true,
            Content::Other => false,
        }
    }

    /// Prepares the test of whole blocks of entries. This takes time in proportion to the size of the filter.
    pub fn for_blocks(&self) -> BlockFilter {
        let mut blocks = BlockFilter::default();
        for constraints in self.0.necessary_constraints() {
            blocks.add_conjunction(&constraints);
        }
        blocks
    }
}

impl Storage {
    /// The filter of a pending read, unless the read needs all events.
    pub(crate) fn read_filter(&self, read: u64) -> Option<ReadFilter> {
        let of_subscription =
            |name: &str| Some(Arc::new(PeerFilter::exact(&self.ledger.subscriptions.get(name)?.filter)));
        let filter = match self.reads.get(&read)? {
            ReadPurpose::Response(response) => response.filter.clone(),
            ReadPurpose::Subscription(name, None) => of_subscription(name),
            ReadPurpose::Scan(scan) if let Task::Count(count) = &scan.task => of_subscription(count.only_name()?),
            ReadPurpose::Subscription(_, Some(_)) | ReadPurpose::Session(..) | ReadPurpose::Scan(_) => None,
        };
        filter.filter(|filter| *filter.requested != Filter::always()).map(ReadFilter)
    }
}

#[cfg(test)]
mod tests;
