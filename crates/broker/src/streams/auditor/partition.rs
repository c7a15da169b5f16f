//! Tells the leaves since when this broker may have been cut off from sources without reporting it.
//!
//! A leaf that then moves to another core broker has to audit the whole partition, and not only its last minutes. Three
//! things are such a partition:
//!
//! 1. An absent leaf is awaited without a gap, although it may be publishing at a hub that is unreachable.
//! 2. A core broker is absent. It may be a source of which this broker has no cursor, or the hub of one. One that has
//!    stopped cleanly without any durable event does not count, because an operator need not retire it.
//! 3. This broker has restarted, and has not met a source again. The audits of its leaves still owe that source.

use super::{Auditor, DISCOVERY_TIME};
use crate::context::{Context, Timer};
use crate::envelope::{FeedRequest, Origin, PositionKind, Signal, Stream, StreamMessage};
use crate::overlay::interest::Network;
use crate::streams::archive::Archive;
use crate::streams::base::Base;
use crate::streams::pacing::Pacer;
use crate::streams::readers::{Readers, Supply};
use crate::{BrokerId, Time};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A leaf needs no notice if the start of a partition moves by less than this, because its audit has a larger margin.
const TOLERANCE: Duration = Duration::from_secs(5);
/// The interval at which a lasting partition is reviewed, because its brokers may no longer be expected.
const REVIEW_INTERVAL: Duration = Duration::from_secs(3_600);

/// The three kinds of partition.
#[derive(Debug, Default)]
pub(super) struct Partition {
    /// The awaited leaves, each with the time at which it was cut off.
    sources: BTreeMap<BrokerId, Time>,
    by_time: BTreeSet<(Time, BrokerId)>,
    /// The absent core brokers, each with the time at which it was cut off.
    absent: BTreeMap<BrokerId, Time>,
    /// Set while rule 3 may apply.
    restart: Option<Restart>,
    /// The start that rules 2 and 3 gave at the last review.
    reviewed: Option<Time>,
    /// The start that the leaves know.
    announced: Option<Time>,
}

/// The audits that reach back before this broker's start.
#[derive(Debug, Default)]
struct Restart {
    /// The longest time by which one precedes that start.
    lead: Duration,
    /// The sources in which they name positions.
    named: BTreeSet<BrokerId>,
}

impl Partition {
    /// Notes an audit of durable events that reaches back before this broker's start.
    pub(super) fn note_early_audit(&mut self, request: &FeedRequest, cx: &mut Context) {
        let restart = self.restart.get_or_insert_default();
        restart.lead = restart.lead.max(request.since.saturating_sub(cx.now.since(cx.started_at)));
        let room = cx.config.brokers.saturating_sub(restart.named.len());
        restart.named.extend(request.after.iter().map(|(source, _)| *source).take(room));
        review_soon(cx);
    }

    fn announce(&mut self, net: &mut Network) {
        let start = self.by_time.first().map(|(since, _)| *since).into_iter().chain(self.reviewed).min();
        let is_known = match (start, self.announced) {
            (Some(start), Some(known)) => start.since(known).max(known.since(start)) < TOLERANCE,
            _ => start == self.announced,
        };
        if !is_known {
            self.announced = start;
            announce_partition(start.map(|start| net.cx.now.since(start)), net);
        }
    }
}

/// Schedules a review of rules 2 and 3. The brokers that return before it cause no notice.
pub(crate) fn review_soon(cx: &mut Context) {
    cx.timers.hasten(Timer::ReviewPartition, cx.now + DISCOVERY_TIME);
}

impl Auditor {
    /// Handles the timeout of a source's absence, or the end of its catch-up.
    pub(crate) fn review_partition(&mut self, origin: Origin, readers: &Readers, net: &mut Network) {
        let (source, Stream::Durable) = origin else { return };
        let Some(cursor) = readers.cursors().get(&origin) else { return };
        let Partition { sources, by_time, restart, .. } = &mut self.partition;
        if let Some(since) = cursor.cut_off_since().filter(|_| readers.proxy_or_source(origin) != source) {
            by_time.insert((*sources.entry(source).or_insert(since), source));
        } else if !cursor.is_awaited()
            && let Some(since) = sources.remove(&source)
        {
            by_time.remove(&(since, source));
        }
        if restart.is_some() {
            review_soon(&mut net.cx);
        }
        self.partition.announce(net);
    }

    /// Applies rules 2 and 3.
    pub(crate) fn on_review_due(&mut self, archive: &Archive, base: &Base, net: &mut Network) {
        let core = base.journal.ledger().roster.values().filter(|it| !it.entry.is_leaf() && !it.entry.is_transient);
        let may_publish = core.filter(|it| {
            it.entry.final_goodbye().is_none_or(|goodbye| goodbye.heads[Stream::Durable as usize].is_set())
        });
        let expected = may_publish.filter(|it| !it.expected_for(&net.cx).is_zero()).map(|it| it.entry.id);
        let absent = expected.filter(|id| *id != net.cx.identity.id && net.router.topology().route(*id).is_none());
        let since = |id| {
            let known = self.partition.absent.get(&id).copied();
            known.or_else(|| net.router.topology().unreachable_since(id)).unwrap_or(net.cx.started_at)
        };
        self.partition.absent = absent.map(|id| (id, since(id))).collect();
        if !self.has_unmet_source(archive, base, net) {
            self.partition.restart = None;
        }
        let Partition { absent, restart, reviewed, .. } = &mut self.partition;
        // The audit at another core broker reaches back this far without a notice.
        let (now, lag) = (net.cx.now, net.cx.config.stream_age);
        let earliest = absent.values().copied().min();
        *reviewed = restart.as_ref().map(|_| net.cx.started_at).or(earliest.filter(|since| *since + lag <= now));
        let next = if reviewed.is_some() { Some(now + REVIEW_INTERVAL) } else { earliest.map(|since| since + lag) };
        net.cx.timers.set(Timer::ReviewPartition, next);
        self.partition.announce(net);
    }

    /// Whether the audits that reach back before this broker's start have yet to search a source.
    fn has_unmet_source(&self, archive: &Archive, base: &Base, net: &Network) -> bool {
        let Some(Restart { lead, named }) = &self.partition.restart else { return false };
        let Base { readers, sources, journal, .. } = base;
        let cx = &net.cx;
        // The backlog of a leaf that had left before the outage has not passed any hub.
        let has_left_earlier = |source: BrokerId| {
            let age = cx.now.since(cx.started_at) + *lead;
            journal.roster_record(source).is_some_and(|it| it.entry.is_leaf() && !it.is_online(net) && it.age(cx) > age)
        };
        let is_unmet = |source: BrokerId| {
            let origin = (source, Stream::Durable);
            let has_caught_up = readers.cursors().get(&origin).is_some_and(|it| it.has_caught_up());
            !has_caught_up
                && !readers.is_source_retired(source, journal, cx)
                && readers.supply(origin, sources, journal, net) == Supply::Delayed
                && !has_left_earlier(source)
        };
        let known = readers.durable_sources(sources, journal, cx).filter(|source| !archive.covers(*source));
        known.chain(named.iter().chain(self.partition.absent.keys()).copied()).any(is_unmet)
    }

    /// Repeats the notice for a leaf that has sent its statement on a new path.
    pub(crate) fn repeat_partition(&self, leaf: BrokerId, pacer: &mut Pacer, net: &mut Network) {
        if let Some(start) = self.partition.announced {
            let notice = StreamMessage::Signal(Signal::Partition(Some(net.cx.now.since(start))));
            pacer.send_message(leaf, (leaf, Stream::Durable), &notice, net);
        }
    }
}

/// Sends the age of a partition, or its end, to all leaves. One without subscriptions may get some before it moves.
pub(crate) fn announce_partition(age: Option<Duration>, net: &mut Network) {
    let leaves = &net.interest.leaves;
    for (link, ..) in leaves.interests() {
        if leaves.is_confirmed(link) {
            let body = StreamMessage::Signal(Signal::Partition(age)).to_bytes(Stream::Durable, None);
            leaves.send_to_child(link, net.cx.next_control_id(), body, &mut net.cx);
        }
    }
}
