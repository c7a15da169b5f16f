//! Tells the leaves since when this broker has been cut off from the proxies of some sources.
//!
//! This broker awaits an absent leaf without a gap, although that leaf may be publishing beyond a partition. One of its
//! own leaves that then moves to another core broker has to audit the whole partition, and not only its last minutes.

use super::Auditor;
use crate::capabilities::Capability;
use crate::envelope::{Origin, Signal, Stream, StreamMessage};
use crate::interest::Network;
use crate::streams::readers::Readers;
use crate::{BrokerId, Time};
use std::collections::BTreeSet;
use std::time::Duration;

/// The awaited sources that may have published beyond a partition, and the time at which the first was cut off.
#[derive(Debug)]
pub(super) struct Partition {
    sources: BTreeSet<BrokerId>,
    pub(super) since: Time,
}

impl Auditor {
    /// Handles the timeout of a source's absence, or the end of its catch-up.
    pub(crate) fn review_partition(&mut self, origin: Origin, readers: &Readers, net: &mut Network) {
        let (source, Stream::Durable) = origin else { return };
        let Some(cursor) = readers.cursors().get(&origin) else { return };
        let before = self.partition.as_ref().map(|it| it.since);
        if let Some(since) = cursor.cut_off_since().filter(|_| readers.proxy_or_source(origin) != source) {
            let partition = self.partition.get_or_insert(Partition { sources: BTreeSet::new(), since });
            partition.sources.insert(source);
        } else if !cursor.is_awaited() {
            self.partition.take_if(|it| it.sources.remove(&source) && it.sources.is_empty());
        }
        let since = self.partition.as_ref().map(|it| it.since);
        if since != before {
            announce_partition(since.map(|since| net.cx.now.since(since)), net);
        }
    }
}

/// Sends the age of a partition, or its end, to all leaves with subscriptions.
pub(crate) fn announce_partition(age: Option<Duration>, net: &mut Network) {
    let leaves = &net.interest.leaves;
    for (link, _, filters) in leaves.interests() {
        if leaves.stated(link).supports(Capability::Inquiries) && filters.iter().next().is_some() {
            let body = StreamMessage::Signal(Signal::Partition(age)).to_bytes(Stream::Durable, None);
            leaves.send_to_child(link, net.cx.next_control_id(), body, &mut net.cx);
        }
    }
}
