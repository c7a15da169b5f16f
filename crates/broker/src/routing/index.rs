//! Small numbers for brokers: what is held of each stands in arrays under its number. They are private to one broker
//! and cross no wire.

use crate::BrokerId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// See the module's page.
#[derive(Clone, Debug, Default)]
pub(super) struct BrokerIndex {
    /// A simulator's brokers, which know the same ones, share this until one of them hears of another.
    assignments: Arc<Assignments>,
    /// The numbers of brokers that are forgotten. Until another needs it, each keeps its own.
    vacant: BTreeSet<u32>,
}

#[derive(Clone, Debug, Default)]
struct Assignments {
    numbers: BTreeMap<BrokerId, u32>,
    /// By number.
    ids: Vec<BrokerId>,
}

impl BrokerIndex {
    /// The number of a broker, if it is known or was lately.
    pub(super) fn get(&self, broker: BrokerId) -> Option<u32> {
        self.assignments.numbers.get(&broker).copied()
    }

    /// The broker with a number.
    pub(super) fn id(&self, number: u32) -> Option<BrokerId> {
        self.assignments.ids.get(number as usize).copied()
    }

    /// Whether a broker is known.
    pub(super) fn is_known(&self, broker: BrokerId) -> bool {
        self.get(broker).is_some_and(|number| !self.vacant.contains(&number))
    }

    /// How many brokers are known.
    pub(super) fn len(&self) -> usize {
        self.assignments.ids.len() - self.vacant.len()
    }

    /// The number of a broker that is known from now on.
    pub(super) fn assign(&mut self, broker: BrokerId) -> u32 {
        if let Some(number) = self.get(broker) {
            self.vacant.remove(&number);
            return number;
        }
        let Assignments { numbers, ids } = Arc::make_mut(&mut self.assignments);
        let number = match self.vacant.pop_first() {
            Some(number) => {
                let forgotten = std::mem::replace(&mut ids[number as usize], broker);
                numbers.remove(&forgotten);
                number
            }
            None => {
                ids.push(broker);
                (ids.len() - 1) as u32
            }
        };
        numbers.insert(broker, number);
        number
    }

    /// A broker is forgotten: its number may go to another one.
    pub(super) fn release(&mut self, broker: BrokerId) {
        self.vacant.extend(self.get(broker));
    }

    /// The numbers in order of the brokers' ids, those of the forgotten among them.
    pub(super) fn iter(&self) -> impl Iterator<Item = (BrokerId, u32)> {
        self.assignments.numbers.iter().map(|(&broker, &number)| (broker, number))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_numbers_are_reused_and_never_shared() {
        let [a, b, c] = [3, 1, 2].map(BrokerId);
        let mut numbers = BrokerIndex::default();
        assert_eq!([a, b, a].map(|broker| numbers.assign(broker)), [0, 1, 0]);
        let shared = numbers.clone();
        numbers.release(a);
        assert!(!numbers.is_known(a) && shared.is_known(a));
        // It comes back and still has its number.
        assert_eq!((numbers.assign(a), numbers.len()), (0, 2));
        numbers.release(a);
        assert_eq!(numbers.assign(c), 0);
        assert_eq!((numbers.get(a), numbers.len()), (None, 2));
        assert_eq!((numbers.assign(a), numbers.id(0), numbers.id(2)), (2, Some(c), Some(a)));
        assert_eq!(numbers.iter().collect::<Vec<_>>(), [(b, 1), (c, 0), (a, 2)]);
        assert_eq!(shared.iter().collect::<Vec<_>>(), [(b, 1), (a, 0)]);
    }
}
