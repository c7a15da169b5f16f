//! The answers to leaves of release 0.1.7, whose plain subscriptions read no feed.
//!
//! Such a leaf takes the copies of events, and the gaps of its core broker. After an outage it asks for an audit of what
//! it has missed. This broker searches nothing, and answers with a gap that names itself.

use super::pacing::Pacer;
use super::roster::{gap_filter_on, state_bound};
use super::sources::Sources;
use crate::envelope::{Missed, RunScope, Signal, Stream, StreamMessage};
use crate::journal::Journal;
use crate::overlay::interest::Network;
use crate::{BrokerId, Gap, Position, Time};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The partition that a leaf is told of. It makes the audit at a core broker of release 0.1.7 reach back this far.
const PARTITION: Duration = Duration::from_hours(24);

/// See the [module documentation](self).
#[derive(Debug, Default)]
pub(crate) struct OldLeaves {
    /// The gaps that go down at the end of the current input, each with the latest time of its events.
    gaps: Vec<(Stream, Gap, Time)>,
    /// The time of each audit of reliable events that has had no gap, because no such stream was known.
    spared: BTreeMap<BrokerId, Time>,
}

impl OldLeaves {
    /// Greets a leaf on a new path.
    pub(crate) fn on_statement(leaf: BrokerId, pacer: &mut Pacer, net: &mut Network) {
        send(leaf, Stream::Durable, Signal::Partition(Some(PARTITION)), pacer, net);
    }

    /// Answers an audit. `has_streams` says whether this broker knows of any reliable events.
    pub(crate) fn on_audit(
        &mut self,
        (leaf, stream): (BrokerId, Stream),
        id: Position,
        has_streams: bool,
        pacer: &mut Pacer,
        net: &mut Network,
    ) {
        if stream == Stream::Durable {
            // This makes the leaf fetch the missed messages of its clean MQTT sessions.
            send(leaf, stream, Signal::Missed(Missed::unreachable(net.cx.identity.id), None), pacer, net);
        }
        if stream == Stream::Durable || has_streams {
            send_loss(leaf, stream, Duration::ZERO, pacer, net);
        } else {
            self.spared.insert(leaf, net.cx.now);
        }
        send(leaf, stream, Signal::Audited(id, None), pacer, net);
    }

    /// Handles the first sign of another broker's reliable events, which may be from the outage of a leaf.
    pub(crate) fn on_reliable_stream(&mut self, source: BrokerId, pacer: &mut Pacer, net: &mut Network) {
        for (leaf, audited_at) in Vec::from_iter(self.spared.extract_if(.., |leaf, _| *leaf != source)) {
            send_loss(leaf, Stream::Reliable, net.cx.now.since(audited_at), pacer, net);
        }
    }

    pub(crate) fn forget(&mut self, leaf: BrokerId) {
        self.spared.remove(&leaf);
    }

    pub(crate) fn queue_gap(&mut self, stream: Stream, gap: Gap, latest: Time) {
        self.gaps.push((stream, gap, latest));
    }

    #[inline]
    pub(crate) fn has_gaps(&self) -> bool {
        !self.gaps.is_empty()
    }

    pub(crate) fn send_gaps(&mut self, sources: &Sources, journal: &Journal, net: &mut Network) {
        for (stream, gap, latest) in std::mem::take(&mut self.gaps) {
            let missed = Missed::of(gap, net.cx.now.since(latest));
            send_gap_down(stream, missed, sources.run_scopes.of_gap(stream, gap).as_ref(), journal, net);
        }
    }
}

fn send(leaf: BrokerId, stream: Stream, signal: Signal, pacer: &mut Pacer, net: &mut Network) {
    pacer.send_message(leaf, (leaf, stream), &StreamMessage::Signal(signal), net);
}

fn send_loss(leaf: BrokerId, stream: Stream, age: Duration, pacer: &mut Pacer, net: &mut Network) {
    let gap = Gap::dismissed(net.cx.own_id(Position::default()));
    send(leaf, stream, Signal::Missed(Missed::of(gap, age), None), pacer, net);
}

/// Sends a gap on the links whose leaves could have received its events, unless they are all known to read feeds. Those
/// with restricted rights do not learn what others advertise.
pub(crate) fn send_gap_down(
    stream: Stream,
    missed: Missed,
    scope: Option<&Arc<RunScope>>,
    journal: &Journal,
    net: &mut Network,
) {
    let leaves = &net.interest.leaves;
    let concerned = leaves.interests().filter(|(link, child, filters)| {
        let mut below = leaves.sources.leaves_on(*link).into_iter().chain([*child]);
        below.any(|leaf| !net.has_plain_feeds(leaf))
            && filters.iter().next().is_some()
            && gap_filter_on(*link, missed.to_gap(), journal, net)
                .concerns_any(filters.iter().map(|(it, _)| it.or_always()))
    });
    for (link, leaf) in Vec::from_iter(concerned.map(|(link, leaf, _)| (link, leaf))) {
        state_bound(leaf, (missed.source, stream), journal, net);
        let leaves = &net.interest.leaves;
        let signal = Signal::Missed(missed, scope.filter(|_| leaves.may_read_all(link)).cloned());
        let body = StreamMessage::Signal(signal).to_bytes(stream, None);
        leaves.send_to_child(link, net.cx.next_control_id(), body, &mut net.cx);
    }
}
