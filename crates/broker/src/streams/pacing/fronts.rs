//! Indexes the next message of each replay, feed and relay in an outbox, and chooses the one whose turn it is.

use super::Flow;
use super::convoy::{LAG_TOLERANCE, LIGHT_TURN_INTERVAL, longest_near_lag};
use crate::{EventId, Time};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::time::Duration;

/// A flow's next event, which it can share with others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct NextEvent {
    pub(super) id: EventId,
    pub(super) published: Published,
}

/// The time of a publication, in microseconds of this broker's clock. It can precede the start of that clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Published(i128);

impl Published {
    pub(super) fn before(time: Time, age: Duration) -> Published {
        Published(i128::from(time.0) - age.as_micros() as i128)
    }

    fn age(self, now: Time) -> Duration {
        Duration::from_micros(u64::try_from(i128::from(now.0) - self.0).unwrap_or(u64::MAX))
    }

    /// Two flows can state different ages for one event, if it has reached this broker in different ways.
    fn is_close_to(self, other: Published) -> bool {
        self.0.abs_diff(other.0) <= LAG_TOLERANCE.as_micros() / 2
    }
}

/// See the [module documentation](self).
#[derive(Debug, Default)]
pub(super) struct Fronts {
    /// The flows whose next message cannot be shared, and the one that has had the last turn.
    private: BTreeSet<Flow>,
    last_private: Option<Flow>,
    /// The other flows. The number of each is its place in `by_wait`.
    events: BTreeMap<Flow, (NextEvent, u64)>,
    by_event: BTreeMap<(EventId, Flow), Published>,
    by_time: BTreeSet<(Published, Flow)>,
    by_wait: BTreeMap<u64, Flow>,
    insertions: u64,
    turns: u64,
}

impl Fronts {
    /// Lists a flow that is not listed.
    pub(super) fn insert(&mut self, flow: Flow, next: Option<NextEvent>) {
        let Some(next) = next else {
            self.private.insert(flow);
            return;
        };
        self.insertions += 1;
        self.events.insert(flow, (next, self.insertions));
        self.by_event.insert((next.id, flow), next.published);
        self.by_time.insert((next.published, flow));
        self.by_wait.insert(self.insertions, flow);
    }

    pub(super) fn remove(&mut self, flow: Flow) {
        let Some((next, place)) = self.events.remove(&flow) else {
            self.private.remove(&flow);
            return;
        };
        self.by_event.remove(&(next.id, flow));
        self.by_time.remove(&(next.published, flow));
        self.by_wait.remove(&place);
    }

    /// Lists the following message of a listed flow. If that flow `may_be_alone` and is, it skips the indexes.
    pub(super) fn advance(&mut self, flow: Flow, may_be_alone: bool, next: impl FnOnce() -> Option<NextEvent>) {
        let is_alone = may_be_alone && self.private.len() + self.events.len() == 1;
        if !is_alone || self.private.is_empty() {
            self.remove(flow);
            self.insert(flow, if is_alone { None } else { next() });
        }
    }

    /// Passes the turn to the next flow, by rules 2 to 5 of [`replays`](super::replays).
    pub(super) fn choose(&mut self, now: Time) -> Option<Flow> {
        if let Some(first) = self.private.first() {
            let later = self.last_private.and_then(|last| self.private.range((Excluded(last), Unbounded)).next());
            self.last_private = Some(*later.unwrap_or(first));
            return self.last_private;
        }
        let (newest, _) = self.by_time.last()?;
        self.turns += 1;
        if self.turns.is_multiple_of(LIGHT_TURN_INTERVAL) {
            return self.by_wait.values().next().copied();
        }
        let earliest = Published::before(now, longest_near_lag(newest.age(now)));
        let &(_, oldest) = self.by_time.range((earliest, Flow::FIRST_REPLAY)..).next()?;
        // Ages are estimates, and only the positions show which flows of one source can meet.
        let id = self.events[&oldest].0.id;
        let before = self.by_event.range(..(id, Flow::FIRST_REPLAY)).rev();
        let near = before.take_while(|((other, _), published)| other.origin == id.origin && **published >= earliest);
        Some(near.last().map_or(oldest, |((_, flow), _)| *flow))
    }

    /// The other flows that have the same next event as this one, and about the same age for it.
    pub(super) fn companions(&self, flow: Flow) -> Vec<Flow> {
        let Some((next, _)) = self.events.get(&flow) else { return Vec::new() };
        let same = self.by_event.range((next.id, Flow::FIRST_REPLAY)..).take_while(|((id, _), _)| *id == next.id);
        let close = same.filter(|(_, published)| published.is_close_to(next.published));
        close.map(|((_, other), _)| *other).filter(|other| *other != flow).collect()
    }

    /// Whether it lists exactly these flows, each in all the indexes that it needs.
    pub(super) fn lists(&self, flows: impl Iterator<Item = Flow> + Clone) -> bool {
        let sizes = [self.by_event.len(), self.by_time.len(), self.by_wait.len()];
        sizes == [self.events.len(); 3]
            && flows.clone().count() == self.private.len() + self.events.len()
            && flows.into_iter().all(|flow| self.private.contains(&flow) || self.events.contains_key(&flow))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::BrokerId;
    use crate::envelope::event_id;
    use crate::fixtures::at;

    const NOW: Time = Time(0);

    fn flow(number: u64) -> Flow {
        Flow::Replay(at(number))
    }

    /// Lists flows from number 1 on. Each has a source, a position and an age in milliseconds.
    fn fronts(events: &[(u64, u64, u64)]) -> Fronts {
        let mut fronts = Fronts::default();
        for (number, &(source, position, age)) in (1..).zip(events) {
            let id = event_id(BrokerId(source), at(position));
            let published = Published::before(NOW, Duration::from_millis(age));
            fronts.insert(flow(number), Some(NextEvent { id, published }));
        }
        fronts
    }

    #[test]
    fn the_oldest_event_of_all_sources_goes_first_unless_its_flow_is_far_behind() {
        assert_eq!(fronts(&[(1, 5, 3_000), (2, 9, 8_000), (3, 1, 8_001)]).choose(NOW), Some(flow(2)));
    }

    #[test]
    fn the_positions_of_one_source_overrule_the_ages() {
        assert_eq!(fronts(&[(1, 6, 900), (1, 5, 800), (1, 4, 700), (1, 1, 9_000)]).choose(NOW), Some(flow(3)));
    }

    #[test]
    fn a_flow_that_is_far_behind_gets_some_turns() {
        let mut fronts = fronts(&[(1, 1, 60_000), (1, 9, 0)]);
        let turns = (0..2 * LIGHT_TURN_INTERVAL).filter(|_| fronts.choose(NOW) == Some(flow(1)));
        assert_eq!(turns.count(), 2);
    }

    #[test]
    fn private_messages_take_turns_before_all_events() {
        let mut fronts = fronts(&[(1, 1, 0)]);
        fronts.insert(flow(2), None);
        fronts.insert(flow(3), None);
        assert_eq!([(); 3].map(|()| fronts.choose(NOW)), [2, 3, 2].map(|number| Some(flow(number))));
        fronts.remove(flow(2));
        fronts.remove(flow(3));
        assert_eq!(fronts.choose(NOW), Some(flow(1)));
    }

    #[test]
    fn companions_have_the_same_event_and_a_similar_age() {
        let fronts = fronts(&[(1, 5, 0), (1, 5, 500), (1, 5, 1_500), (1, 5, 1_501), (2, 5, 500), (1, 6, 500)]);
        assert_eq!(fronts.companions(flow(2)), [flow(1), flow(3)]);
    }
}
