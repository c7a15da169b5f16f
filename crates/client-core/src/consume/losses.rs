//! The losses that a consumer has yet to report. They are kept under the lock of its events, so that no event can
//! overtake an earlier loss.

use super::gaps::push_gap;
use enroute_types::Gap;
use std::collections::VecDeque;
use std::mem::take;

/// A way in which events can fail to reach a consumer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Loss {
    Gap(Gap),
    Dropped(u64),
    Interrupted,
}

#[derive(Debug, Default)]
pub(crate) struct Losses {
    pub(crate) gaps: VecDeque<Gap>,
    dropped: u64,
    is_interrupted: bool,
    has_just_reported_drops: bool,
}

impl Losses {
    pub(crate) fn add(&mut self, loss: Loss) {
        match loss {
            Loss::Gap(gap) => push_gap(&mut self.gaps, gap),
            Loss::Dropped(events) => self.dropped = self.dropped.saturating_add(events),
            Loss::Interrupted => self.is_interrupted = true,
        }
    }

    /// Takes the next loss. An overloaded reader always has new drops, so their reports take turns with the events.
    pub(crate) fn pop(&mut self, has_events: bool) -> Option<Loss> {
        if let Some(gap) = self.gaps.pop_front() {
            return Some(Loss::Gap(gap));
        }
        if take(&mut self.is_interrupted) {
            return Some(Loss::Interrupted);
        }
        self.has_just_reported_drops = self.dropped > 0 && !(self.has_just_reported_drops && has_events);
        self.has_just_reported_drops.then(|| Loss::Dropped(take(&mut self.dropped)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn continual_drops_leave_turns_for_events_and_are_all_reported() {
        let mut losses = Losses::default();
        let reports = [true, true, true, false].map(|has_events| {
            losses.add(Loss::Dropped(1));
            losses.pop(has_events)
        });
        assert_eq!(reports, [Some(1), None, Some(2), Some(1)].map(|count| count.map(Loss::Dropped)));
    }
}
