//! Assigns small numbers to brokers, so that their state can be stored in arrays. The numbers are local to one broker
//! and are never sent.

use crate::BrokerId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// See the [module documentation](self).
#[derive(Clone, Debug, Default)]
pub(super) struct BrokerIndex {
    /// Simulated brokers that know the same network share this until one of them learns of a new broker.
    assignments: Arc<Assignments>,
    /// The numbers of purged brokers. Each stays assigned to its broker until another one needs it.
    vacant: BTreeSet<u32>,
}

#[derive(Clone, Debug, Default)]
struct Assignments {
    numbers: BTreeMap<BrokerId, u32>,
    /// Indexed by number.
    ids: Vec<BrokerId>,
}

impl BrokerIndex {
    /// The number of a known or recently purged broker.
    pub(super) fn get(&self, broker: BrokerId) -> Option<u32> {
        self.assignments.numbers.get(&broker).copied()
    }

    pub(super) fn id(&self, number: u32) -> Option<BrokerId> {
        self.assignments.ids.get(number as usize).copied()
    }

    pub(super) fn is_known(&self, broker: BrokerId) -> bool {
        self.get(broker).is_some_and(|number| !self.vacant.contains(&number))
    }

    /// The number of known brokers.
    pub(super) fn len(&self) -> usize {
        self.assignments.ids.len() - self.vacant.len()
    }

    /// Marks a broker as known and returns its number.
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

    /// Makes the number of a purged broker available for reuse.
    pub(super) fn release(&mut self, broker: BrokerId) {
        self.vacant.extend(self.get(broker));
    }

    /// All assignments ordered by broker id, including those of purged brokers.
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
        // A broker that returns in time keeps its number.
        assert_eq!((numbers.assign(a), numbers.len()), (0, 2));
        numbers.release(a);
        assert_eq!(numbers.assign(c), 0);
        assert_eq!((numbers.get(a), numbers.len()), (None, 2));
        assert_eq!((numbers.assign(a), numbers.id(0), numbers.id(2)), (2, Some(c), Some(a)));
        assert_eq!(numbers.iter().collect::<Vec<_>>(), [(b, 1), (c, 0), (a, 2)]);
        assert_eq!(shared.iter().collect::<Vec<_>>(), [(b, 1), (a, 0)]);
    }
}
