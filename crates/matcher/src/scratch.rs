//! The mutable state of matching. It is separate from the engines, so that they can match through `&self`.

/// Reusable buffers for matching on one thread. A scratch works with any engine, regardless of its earlier use.
///
/// Per-event state is tagged with the event's number, so nothing needs clearing between events.
#[derive(Clone, Debug, Default)]
pub struct Scratch {
    pub(crate) marks: Marks,
    /// The slot values and lookup buffers of the current event.
    pub(crate) state: crate::engine::EventState,
    pub(crate) evaluator: crate::engine::Evaluator,
    pub(crate) counts: Counts,
    /// Buffers for evaluating many variants of a formula together.
    pub(crate) room: enroute_filter::OutlineScratch,
}

impl Scratch {
    /// Returns how many subscriptions [`Enindex`](crate::Enindex) matched or examined per event, averaged over recent
    /// events. This measures its work apart from a fixed overhead.
    pub fn tested(&self) -> usize {
        self.counts.recent.div_ceil(Counts::WINDOW_EVENTS)
    }
}

/// Counters for the work of matching.
#[derive(Clone, Debug, Default)]
pub(crate) struct Counts {
    /// The number of events that an [`Enindex`](crate::Enindex) has matched with this scratch.
    pub(crate) events: u32,
    /// The number of subscriptions or rows that the last event was tested against.
    pub(crate) tested: usize,
    /// A decaying sum over recent events of the tested rows and the certain matches.
    recent: usize,
}

impl Counts {
    /// The approximate number of events in that sum.
    const WINDOW_EVENTS: usize = 32;

    pub(crate) fn add_event(&mut self, tested: usize, found: usize) {
        self.events = self.events.wrapping_add(1);
        self.tested = tested;
        self.recent = self.recent - self.recent / Counts::WINDOW_EVENTS + tested + found;
    }
}

/// Tracks the subscriptions or owners that the current event has already reported.
#[derive(Clone, Debug, Default)]
pub(crate) struct Marks {
    event: u32,
    /// For each subscription or owner, the number of the last event that reported it.
    reported: Vec<u32>,
}

impl Marks {
    /// Starts a new event, for subscription or owner numbers below `reported`.
    pub(crate) fn begin(&mut self, reported: usize) {
        if self.event == u32::MAX {
            self.reported.clear();
            self.event = 0;
        }
        self.event += 1;
        if self.reported.len() < reported {
            self.reported.resize(reported, 0);
        }
    }

    pub(crate) fn is_reported(&self, number: u32) -> bool {
        self.reported[number as usize] == self.event
    }

    /// Marks a number, and returns whether this is its first report for the event.
    pub(crate) fn report(&mut self, number: u32) -> bool {
        std::mem::replace(&mut self.reported[number as usize], self.event) != self.event
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_of_an_earlier_event_survives_the_wrap_of_event_numbers() {
        let mut marks = Marks::default();
        // The second round reuses the event number of the first.
        for _ in 0..2 {
            marks.begin(1);
            assert_eq!(marks.event, 1);
            assert!(marks.report(0) && !marks.report(0) && marks.is_reported(0));
            marks.event = u32::MAX;
        }
    }
}
