//! Working memory for matching.

/// Buffers that are reused for each event.
///
/// Each value is stamped with the number of its event, so nothing needs clearing between events. This replaces the
/// paper's step of restoring the counts.
#[derive(Clone, Debug, Default)]
pub(crate) struct Scratch {
    event: u32,
    /// For each predicate, the last event that evaluated it, shifted left by one bit, with the result in the low bit.
    results: Vec<u32>,
    /// For each attribute, the last event that had it and the position of its value.
    attributes: Vec<(u32, u32)>,
    /// For each subscription, the last event that reported it.
    reported: Vec<u32>,
}

impl Scratch {
    /// Event numbers wrap after 31 bits, which leaves one bit for a predicate's result.
    const LAST_EVENT: u32 = u32::MAX >> 1;

    /// Starts a new event, given upper bounds for the numbers of predicates, attributes and subscriptions.
    pub(crate) fn begin(&mut self, predicates: usize, attributes: usize, reported: usize) {
        if self.event == Self::LAST_EVENT {
            self.results.clear();
            self.attributes.clear();
            self.reported.clear();
            self.event = 0;
        }
        self.event += 1;
        grow(&mut self.results, predicates);
        grow(&mut self.attributes, attributes);
        grow(&mut self.reported, reported);
    }

    pub(crate) fn set_reading(&mut self, attribute: u32, position: usize) {
        self.attributes[attribute as usize] = (self.event, position as u32);
    }

    /// The position of the attribute's value, if the event has the attribute.
    pub(crate) fn reading(&self, attribute: u32) -> Option<usize> {
        let (event, position) = self.attributes[attribute as usize];
        (event == self.event).then_some(position as usize)
    }

    /// Evaluates a predicate with `test`, or returns the cached result for this event.
    pub(crate) fn evaluate(&mut self, predicate: u32, test: impl FnOnce(&Scratch) -> bool) -> bool {
        let known = self.results[predicate as usize];
        if known >> 1 == self.event {
            return known & 1 == 1;
        }
        let truth = test(self);
        self.results[predicate as usize] = self.event << 1 | u32::from(truth);
        truth
    }

    /// Whether this is the first report of the number for this event.
    pub(crate) fn report(&mut self, number: u32) -> bool {
        std::mem::replace(&mut self.reported[number as usize], self.event) != self.event
    }
}

fn grow<T: Clone + Default>(buffer: &mut Vec<T>, length: usize) {
    if buffer.len() < length {
        buffer.resize(length, T::default());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_of_an_earlier_event_survives_the_wrap_of_event_numbers() {
        let mut scratch = Scratch::default();
        // The second round reuses the event number of the first.
        for truth in [false, true] {
            scratch.begin(1, 1, 1);
            assert_eq!(scratch.event, 1);
            assert_eq!(scratch.reading(0), None);
            assert_eq!(scratch.evaluate(0, |_| truth), truth);
            assert_eq!(scratch.evaluate(0, |_| !truth), truth, "found once");
            assert!(scratch.report(0) && !scratch.report(0));
            scratch.set_reading(0, 7);
            assert_eq!(scratch.reading(0), Some(7));
            scratch.event = Scratch::LAST_EVENT;
        }
    }
}
