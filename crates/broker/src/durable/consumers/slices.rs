//! Divides the catch-up of all consumers into slices, between which the core handles other inputs.
//!
//! 1. A slice has [`SLICE_STEPS`] steps through the backlogs. When they are used up, subscriptions wait in turn.
//! 2. The next slice begins when the driver has time for it, and after [`MAX_PAUSE`] at the latest. A driver that
//!    has never offered time gets a slice after each [`DEFAULT_PAUSE`] instead.
//! 3. Each new event for a consumer that is behind adds a step to the next slice. Consumers therefore gain on
//!    publishers even if those leave the driver no idle time.

use crate::Time;
use crate::common::invariants::{Checked, ensure};
use crate::context::Context;
use crate::durable::schedule::{Schedule, Task};
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

const SLICE_STEPS: usize = 512;
/// The limit of rule 3.
const MAX_EXTRA_STEPS: usize = 16_384;
const MAX_PAUSE: Duration = Duration::from_millis(20);
const DEFAULT_PAUSE: Duration = Duration::from_millis(1);

/// See the [module documentation](self).
#[derive(Debug, Default)]
pub(super) struct Slices {
    steps_left: usize,
    extra_steps: usize,
    /// The latest start of the next slice.
    next_at: Time,
    /// The subscriptions that wait, in their order and as a set.
    turns: VecDeque<Arc<str>>,
    waiting: BTreeSet<Arc<str>>,
}

impl Slices {
    pub(super) fn check_invariants(&self, schedule: &Schedule) -> Checked {
        ensure!(!self.has_waiting() || schedule.has(&Task::NextSlice), "the catch-up has stopped");
        Ok(())
    }

    pub(super) fn has_waiting(&self) -> bool {
        !self.turns.is_empty()
    }

    pub(super) fn is_waiting(&self, name: &str) -> bool {
        self.waiting.contains(name)
    }

    /// Takes a step for a subscription. If none is left, it returns false, and the subscription waits for its turn.
    pub(super) fn take_step(&mut self, name: &Arc<str>, schedule: &mut Schedule, cx: &mut Context) -> bool {
        if !self.has_waiting() && self.next_at <= cx.now {
            self.begin(schedule, cx);
        }
        if let Some(left) = self.steps_left.checked_sub(1) {
            self.steps_left = left;
            return true;
        }
        if self.waiting.insert(name.clone()) {
            self.turns.push_back(name.clone());
            schedule.add(self.next_at, Task::NextSlice, cx);
        }
        false
    }

    /// Applies rule 3.
    pub(super) fn note_new_event(&mut self) {
        self.extra_steps = MAX_EXTRA_STEPS.min(self.extra_steps + 1);
    }

    pub(super) fn begin(&mut self, schedule: &mut Schedule, cx: &mut Context) {
        schedule.cancel(self.next_at, Task::NextSlice, cx);
        self.next_at = cx.now + if cx.is_offered_idle_time { MAX_PAUSE } else { DEFAULT_PAUSE };
        self.steps_left = SLICE_STEPS + std::mem::take(&mut self.extra_steps);
    }

    /// Returns the next subscription of this slice. At its end, it schedules the next slice if one is needed.
    pub(super) fn next_turn(&mut self, schedule: &mut Schedule, cx: &mut Context) -> Option<Arc<str>> {
        if self.steps_left == 0 && self.has_waiting() {
            schedule.add(self.next_at, Task::NextSlice, cx);
            return None;
        }
        self.waiting.take(&self.turns.pop_front()?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::network;

    #[test]
    fn subscriptions_take_turns_and_new_events_lengthen_a_slice() {
        let (mut slices, schedule, cx) = (Slices::default(), &mut Schedule::default(), &mut network().cx);
        let first = ["a", "b", "a"].map(|it| (0..).take_while(|_| slices.take_step(&it.into(), schedule, cx)).count());
        assert_eq!(first, [SLICE_STEPS, 0, 0]);
        for (name, new_events) in [("a", 0), ("b", 100), ("a", 0)] {
            for _ in 0..new_events {
                slices.note_new_event();
            }
            cx.now = cx.now + MAX_PAUSE;
            assert_eq!(schedule.take_due(cx), Some(Task::NextSlice));
            slices.begin(schedule, cx);
            let next = slices.next_turn(schedule, cx).unwrap();
            let steps = (0..).take_while(|_| slices.take_step(&next, schedule, cx)).count();
            assert_eq!((&*next, steps, slices.next_turn(schedule, cx)), (name, SLICE_STEPS + new_events, None));
        }
    }
}
