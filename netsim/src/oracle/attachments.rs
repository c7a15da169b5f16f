//! The core brokers that each leaf has had, and the streams of which they have heard.
//!
//! The manual promises a plain subscriber no gap if its leaf loses a hub that is cut off. The oracle still demands one,
//! except in the two cases that no audit covers:
//!
//! 1. The hub was cut off before it had heard of the stream, and the leaf left it more than 15 s after the event.
//! 2. The leaf has had only cut-off hubs for more than a day after the event, and no earlier event of that source.

use super::reliable::ReliableEvent;
use enroute_broker::{announced_run, invites_to, invites_to_durable};
use enroute_types::{BrokerId, EventFrame, Time};
use std::collections::BTreeMap;
use std::time::Duration;

/// A leaf's audit must reach back at least this far before the loss of its path.
const AUDITED_SPAN: Duration = Duration::from_secs(15);
/// It covers a partition of its core broker for this long.
const AUDITED_PARTITION: Duration = Duration::from_hours(24);

/// A core broker, and the number of its crashes.
type Run = (BrokerId, u64);
/// A source, and the incarnation of its reliable stream or `None` for the durable one.
type Stream = (BrokerId, Option<u64>);

#[derive(Debug)]
struct Attachment {
    run: Run,
    start: Time,
    end: Option<Time>,
}

/// The core brokers that each leaf has had, and the streams that they knew.
#[derive(Debug, Default)]
pub(crate) struct Attachments {
    crashes: BTreeMap<BrokerId, u64>,
    /// The time of the first invitation.
    invited: BTreeMap<(Run, Stream), Time>,
    /// The time at which a broker first heard of a stream, by that broker, the source, whether the stream is durable, and
    /// the source's incarnation.
    announced: BTreeMap<(BrokerId, BrokerId, bool, u64), Time>,
    /// The attachments of each leaf, in order.
    leaves: BTreeMap<usize, Vec<Attachment>>,
}

impl Attachments {
    fn run_of(&self, core: BrokerId) -> Run {
        (core, self.crashes.get(&core).copied().unwrap_or(0))
    }

    pub(super) fn crashed(&mut self, broker: BrokerId) {
        *self.crashes.entry(broker).or_default() += 1;
    }

    pub(super) fn note_announcement(&mut self, at: BrokerId, frame: &EventFrame, now: Time) {
        if let Some((source, incarnation, is_durable)) = announced_run(frame, at) {
            self.announced.entry((at, source, is_durable, incarnation)).or_insert(now);
        }
    }

    /// The time since which a core broker knows the stream and the run of an event. A durable stream includes the
    /// events of its earlier runs.
    pub(crate) fn known_since(&self, core: BrokerId, event: &ReliableEvent) -> Option<Time> {
        let id = event.id?;
        let key = |incarnation| (core, id.origin, event.is_durable, incarnation);
        let last = if event.is_durable { u64::MAX } else { id.incarnation };
        self.announced.range(key(id.incarnation)..=key(last)).map(|(_, time)| *time).min()
    }

    /// The last core broker that a leaf has had.
    pub(crate) fn last_core(&self, leaf: usize) -> Option<BrokerId> {
        Some(self.leaves.get(&leaf)?.last()?.run.0)
    }

    pub(super) fn arrived(&mut self, at: BrokerId, frame: &EventFrame, now: Time) {
        let reliable = invites_to(frame).map(|(source, incarnation)| (source, Some(incarnation)));
        if let Some(stream) = reliable.or_else(|| Some((invites_to_durable(frame)?, None))) {
            self.invited.entry((self.run_of(at), stream)).or_insert(now);
        }
    }

    /// Records the core broker at the end of a leaf's new path, or the loss of its path.
    pub(crate) fn set_core(&mut self, leaf: usize, core: Option<BrokerId>, now: Time) {
        let new = core.map(|core| Attachment { run: self.run_of(core), start: now, end: None });
        let attachments = self.leaves.entry(leaf).or_default();
        if let Some(last) = attachments.last_mut() {
            last.end.get_or_insert(now);
        }
        attachments.extend(new);
    }

    /// The core brokers that a leaf has had since a time.
    pub(super) fn cores_since(&self, leaf: usize, time: Time) -> impl Iterator<Item = BrokerId> {
        let attachments = self.leaves.get(&leaf).into_iter().flatten();
        attachments.filter(move |it| it.end.is_none_or(|end| time <= end)).map(|it| it.run.0)
    }

    /// Whether case 2 applies. `met_at` returns the first time since the event at which a core broker reached its source.
    pub(crate) fn is_beyond_audit(
        &self,
        leaf: usize,
        event: &ReliableEvent,
        met_at: impl Fn(BrokerId) -> Option<Time>,
    ) -> bool {
        let is_cut_off = |(core, end): &(BrokerId, Time)| met_at(*core).is_none_or(|met| *end < met + AUDITED_SPAN);
        let ended = self.leaves.get(&leaf).into_iter().flatten().filter_map(|it| Some((it.run.0, it.end?)));
        let mut cut_off = ended.filter(|(_, end)| event.time < *end).take_while(is_cut_off);
        cut_off.any(|(_, end)| event.time + AUDITED_PARTITION < end)
    }

    /// Whether case 1 applies: a leaf has, long after an event, left a core broker that had no time to read or report it.
    pub(crate) fn is_hidden_from(&self, leaf: usize, event: &ReliableEvent) -> bool {
        let Some(id) = event.id else { return false };
        let stream = (id.origin, (!event.is_durable).then_some(id.incarnation));
        let attachments_of = |host| self.leaves.get(&host).into_iter().flatten();
        let heard_at = |run: Run| {
            // A proxy needs no invitation over a link.
            let has_offered = |it: &&Attachment| it.end.is_none_or(|end| it.start.max(event.time) + AUDITED_SPAN < end);
            let offers = attachments_of(event.host).filter(|it| it.run == run).filter(has_offered);
            offers.map(|it| it.start).chain(self.invited.get(&(run, stream)).copied()).min()
        };
        attachments_of(leaf).filter(|it| it.run.0 != id.origin && leaf != event.host).any(|it| {
            let end = it.end.filter(|end| event.time + AUDITED_SPAN < *end);
            end.is_some_and(|end| heard_at(it.run).is_none_or(|heard| end < heard + AUDITED_SPAN))
        })
    }
}
