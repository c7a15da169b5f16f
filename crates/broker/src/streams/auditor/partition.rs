//! Tells the leaves since when this broker has been cut off from the proxies of some sources.
//!
//! This broker awaits an absent leaf without a gap, although that leaf may be publishing beyond a partition. One of its
//! own leaves that then moves to another core broker has to audit the whole partition, and not only its last minutes.

use super::Auditor;
use crate::capabilities::Capability;
use crate::envelope::{Origin, Signal, Stream, StreamMessage};
use crate::interest::Network;
use crate::streams::pacing::Pacer;
use crate::streams::readers::Readers;
use crate::{BrokerId, Time};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A leaf needs no notice if the start of a partition moves by less than this, because its audit has a larger margin.
const TOLERANCE: Duration = Duration::from_secs(5);

/// The awaited sources that may have published beyond a partition, each with the time at which it was cut off.
#[derive(Debug, Default)]
pub(super) struct Partition {
    sources: BTreeMap<BrokerId, Time>,
    by_time: BTreeSet<(Time, BrokerId)>,
    /// The start that the leaves know.
    announced: Option<Time>,
}

impl Auditor {
    /// Handles the timeout of a source's absence, or the end of its catch-up.
    pub(crate) fn review_partition(&mut self, origin: Origin, readers: &Readers, net: &mut Network) {
        let (source, Stream::Durable) = origin else { return };
        let Some(cursor) = readers.cursors().get(&origin) else { return };
        let Partition { sources, by_time, announced } = &mut self.partition;
        if let Some(since) = cursor.cut_off_since().filter(|_| readers.proxy_or_source(origin) != source) {
            by_time.insert((*sources.entry(source).or_insert(since), source));
        } else if !cursor.is_awaited()
            && let Some(since) = sources.remove(&source)
        {
            by_time.remove(&(since, source));
        }
        let start = by_time.first().map(|(since, _)| *since);
        let is_known = match (start, *announced) {
            (Some(start), Some(known)) => start.since(known).max(known.since(start)) < TOLERANCE,
            _ => start == *announced,
        };
        if !is_known {
            *announced = start;
            announce_partition(start.map(|start| net.cx.now.since(start)), net);
        }
    }

    /// Repeats the notice for a leaf that has stated its capabilities on a new path.
    pub(crate) fn repeat_partition(&self, leaf: BrokerId, pacer: &mut Pacer, net: &mut Network) {
        if let Some(start) = self.partition.announced.filter(|_| net.supports(leaf, Capability::Inquiries)) {
            let notice = StreamMessage::Signal(Signal::Partition(Some(net.cx.now.since(start))));
            pacer.send_message(leaf, (leaf, Stream::Durable), &notice, net);
        }
    }
}

/// Sends the age of a partition, or its end, to all leaves. One without subscriptions may get some before it moves.
pub(crate) fn announce_partition(age: Option<Duration>, net: &mut Network) {
    let leaves = &net.interest.leaves;
    for (link, ..) in leaves.interests() {
        if leaves.stated(link).supports(Capability::Inquiries) {
            let body = StreamMessage::Signal(Signal::Partition(age)).to_bytes(Stream::Durable, None);
            leaves.send_to_child(link, net.cx.next_control_id(), body, &mut net.cx);
        }
    }
}
