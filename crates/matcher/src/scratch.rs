//! What matching writes while it runs, kept apart from the engines so that they are matched through `&self`.

/// Reusable buffers for matching on one thread. A scratch works with any engine, regardless of its earlier use.
///
/// Per-event state is tagged with the event's number, so nothing needs clearing between events.
#[derive(Clone, Debug, Default)]
pub struct Scratch {
    pub(crate) marks: Marks,
    /// The event as the production engine's slots see it.
    pub(crate) state: crate::engine::EventState,
    pub(crate) counts: Counts,
    /// For formulas that are reckoned together.
    pub(crate) room: enroute_filter::Room,
}

impl Scratch {
    /// Returns how many subscriptions [`Enindex`](crate::Enindex) matched or examined per event, averaged over recent
    /// events. This measures its work apart from a fixed overhead.
    pub fn tested(&self) -> usize {
        self.counts.recent.div_ceil(Counts::WINDOW_EVENTS)
    }
}

/// What was counted.
#[derive(Clone, Debug, Default)]
pub(crate) struct Counts {
    /// How many events the production engine was asked about.
    pub(crate) events: u32,
    /// How many subscriptions (or parts of them) the last event was tested against.
    pub(crate) tested: usize,
    /// The same of the last events together, with what they were found to match at a glance. Older ones fade.
    recent: usize,
}

impl Counts {
    /// About so many events are in the sum.
    const WINDOW_EVENTS: usize = 32;

    pub(crate) fn add_event(&mut self, tested: usize, found: usize) {
        self.events = self.events.wrapping_add(1);
        self.tested = tested;
        self.recent = self.recent - self.recent / Counts::WINDOW_EVENTS + tested + found;
    }
}

/// Which subscriptions or owners an event has reported.
#[derive(Clone, Debug, Default)]
pub(crate) struct Marks {
    event: u32,
    /// By subscription or owner: the event that reported it.
    reported: Vec<u32>,
}

impl Marks {
    /// Starts an event on an engine with at most so many subscriptions or owners.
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

    /// Whether this is the first report of the number for this event.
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
        // The second round has the number of the first again.
        for _ in 0..2 {
            marks.begin(1);
            assert_eq!(marks.event, 1);
            assert!(marks.report(0) && !marks.report(0) && marks.is_reported(0));
            marks.event = u32::MAX;
        }
    }
}
