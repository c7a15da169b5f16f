//! Remembers the keyed records that Kafka has refused for their own content.
//!
//! Enroute redelivers a rejected event for minutes, and its key cannot wait that long. If Kafka accepted it after all,
//! it would replace a newer record in a compacted topic.

use super::round::Keyed;
use std::collections::VecDeque;

/// The attempts that a record gets before later ones of its key may pass.
const ATTEMPTS_IN_PLACE: u8 = 5;
const MAX_REMEMBERED: usize = 1024;

pub(super) struct Refusal {
    record: Keyed,
    attempts: u8,
    pub(super) reason: String,
    /// Whether Kafka has stored a later record of the key.
    pub(super) is_overtaken: bool,
}

/// The oldest is first.
#[derive(Default)]
pub(super) struct Refusals(VecDeque<Refusal>);

impl Refusals {
    pub(super) fn get(&self, record: Keyed) -> Option<&Refusal> {
        self.0.iter().find(|it| it.record == record)
    }

    /// Counts a refusal, and returns whether the record keeps its place for another attempt.
    pub(super) fn refused(&mut self, record: Keyed, reason: String) -> bool {
        if let Some(known) = self.0.iter_mut().find(|it| it.record == record) {
            known.attempts = known.attempts.saturating_add(1);
            return known.attempts < ATTEMPTS_IN_PLACE;
        }
        if self.0.len() == MAX_REMEMBERED {
            self.0.pop_front();
        }
        self.0.push_back(Refusal { record, attempts: 1, reason, is_overtaken: false });
        true
    }

    pub(super) fn stored(&mut self, record: Keyed) {
        for (index, earlier) in self.0.iter_mut().enumerate() {
            if earlier.record == record {
                self.0.remove(index);
                return;
            }
            earlier.is_overtaken |= earlier.record.key == record.key;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_earlier_records_of_the_key_are_overtaken() {
        let records = [(1, 1), (2, 2), (1, 3), (1, 4)].map(|(key, event)| Keyed { key, event });
        let mut refusals = Refusals::default();
        assert!(records.iter().all(|it| refusals.refused(*it, String::new())));
        refusals.stored(records[2]);
        let overtaken = records.map(|it| refusals.get(it).map(|it| it.is_overtaken));
        assert_eq!(overtaken, [Some(true), Some(false), None, Some(false)]);
    }
}
