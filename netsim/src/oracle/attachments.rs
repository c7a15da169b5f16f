//! Finds the events that neither a leaf nor its core broker could know of: rule 6 of [`loss`](super::loss).

use super::reliable::ReliableEvent;
use enroute_broker::{BrokerId, EventFrame, Time, invites_to, invites_to_durable};
use std::collections::BTreeMap;
use std::time::Duration;

/// A leaf's audit must reach back at least this far before the loss of its path.
const AUDITED_SPAN: Duration = Duration::from_secs(15);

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

    /// Whether a leaf has, long after an event, left a core broker that had no time to read or report it.
    pub(super) fn is_hidden_from(&self, leaf: usize, event: &ReliableEvent) -> bool {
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
