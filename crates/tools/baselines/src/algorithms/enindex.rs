//! Enindex exactly as published: W. Cui, Y. Wu, Z. Zhou et al., Knowledge-Based Systems 110, 2016, 110-120.
//!
//! Each subscription is in the list L(a) of one of its attributes, its key. It has a count and pointers to its
//! predicates, which are stored once. Matching follows algorithm 4 as printed. For each key attribute of the event and
//! each subscription in that list, every predicate is evaluated again, and each true one decrements the count. Zero is
//! a match, and there is no early exit. The engine `enindex` is the variant that evaluates each predicate once per
//! event.
//!
//! Updates follow algorithm 5 and the balancing of section 4.1: an empty list leaves the key set. The paper gives no
//! thresholds, so these are ours. While |A|² < |S|, or if none of its attributes is a key, a new subscription opens a
//! list under its most used attribute. Otherwise it joins its shortest list. While |A|² > 4 |S|, each update moves a
//! few entries out of the shortest list. Ties go to the attribute that was seen first. Counts are copied, so they need
//! no reset.
//!
//! A set of points is a disjunction (section 4.2): its pointers share a colour, which counts once. Here all pointers of
//! a colour are on one attribute, so any attribute of a subscription can be its key. An excluded interval is a colour
//! of `<=` and `>=`. Absence is left to verification. A conjunction without attributes is tested against every event.

use crate::index::coded::{CodedEvent, Kind, Predicate, Primitive, Primitives};
use crate::index::slab::{Slab, grow_to};
use crate::index::{Conjunctions, Index, Precision};
use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap};
use std::ops::Bound;

/// Subscription lists, predicate lists, and the pointers between them.
#[derive(Debug, Default)]
pub(crate) struct Enindex {
    predicates: Slab<Stored>,
    numbers: HashMap<(u32, Primitive), u32>,
    /// Indexed by conjunction.
    entries: Vec<Entry>,
    /// Number of live entries.
    len: usize,
    /// L(a), indexed by slot.
    lists: Vec<Vec<u32>>,
    /// For each slot, the number of entries that could use it as their key.
    users: Vec<u32>,
    /// The lists that are not empty: (length, slot).
    by_length: BTreeSet<(usize, u32)>,
    /// The entries without any attribute.
    unkeyed: Vec<u32>,
    /// The lists up to this one, in the order of `by_length`, could not be dissolved.
    dissolve_cursor: Option<(usize, u32)>,
}

#[derive(Clone, Debug)]
struct Stored {
    slot: u32,
    primitive: Primitive,
    users: u32,
}

/// A subscription in the paper's sense.
#[derive(Clone, Debug, Default)]
struct Entry {
    pointers: Box<[Pointer]>,
    count: u32,
    /// The slot of the entry's list, or `None` if it has no attribute.
    key: Option<u32>,
    position: u32,
}

#[derive(Clone, Copy, Debug)]
struct Pointer {
    predicate: u32,
    /// [`PLAIN`], or the number of the pointer's disjunction, starting at 1.
    colour: u32,
}

const PLAIN: u32 = 0;
/// Number of entries that one update tries to move out of a list that is being dissolved.
const MAX_MOVES_PER_UPDATE: usize = 4;

impl Enindex {
    /// Algorithms 2 and 3 for one predicate.
    fn acquire(&mut self, slot: u32, primitive: Primitive) -> u32 {
        let store = || self.predicates.insert(Stored { slot, primitive, users: 0 });
        let number = *self.numbers.entry((slot, primitive)).or_insert_with(store);
        self.predicates[number].users += 1;
        number
    }

    fn entry(&mut self, number: u32, conjunctions: &Conjunctions) -> Entry {
        let coded = conjunctions.coded(number);
        let (mut pointers, mut count, mut last_colour) = (Vec::new(), 0, PLAIN);
        for predicate in &coded.predicates {
            let (primitives, colour) = match predicate.primitives(&coded.points) {
                Some(Primitives::All(all)) => {
                    count += all.len() as u32;
                    (all, PLAIN)
                }
                Some(Primitives::One(one)) => {
                    count += 1;
                    last_colour += 1;
                    (one, last_colour)
                }
                None => continue,
            };
            for primitive in primitives {
                pointers.push(Pointer { predicate: self.acquire(predicate.slot, primitive), colour });
            }
        }
        Entry { pointers: pointers.into(), count, key: None, position: 0 }
    }

    /// Chooses the list for a new entry.
    fn choose(&self, candidates: impl Iterator<Item = u32> + Clone) -> Option<u32> {
        let length = |slot: u32| self.lists[slot as usize].len();
        let closed = candidates.clone().filter(|&slot| length(slot) == 0);
        let most_common = closed.min_by_key(|&slot| (Reverse(self.users[slot as usize]), slot));
        let shortest = candidates.filter(|&slot| length(slot) > 0).min_by_key(|&slot| (length(slot), slot));
        let too_few = self.by_length.len().pow(2) < self.len;
        if too_few { most_common.or(shortest) } else { shortest.or(most_common) }
    }

    fn post(&mut self, number: u32, key: Option<u32>) {
        let list = key.map_or(&mut self.unkeyed, |slot| &mut self.lists[slot as usize]);
        let entry = &mut self.entries[number as usize];
        (entry.key, entry.position) = (key, list.len() as u32);
        list.push(number);
        if let Some(slot) = key {
            self.by_length.remove(&(list.len() - 1, slot));
            self.by_length.insert((list.len(), slot));
        }
    }

    fn unpost(&mut self, number: u32) {
        let Entry { key, position, .. } = self.entries[number as usize];
        let list = key.map_or(&mut self.unkeyed, |slot| &mut self.lists[slot as usize]);
        list.swap_remove(position as usize);
        if let Some(&moved) = list.get(position as usize) {
            self.entries[moved as usize].position = position;
        }
        if let Some(slot) = key {
            self.by_length.remove(&(list.len() + 1, slot));
            if !list.is_empty() {
                self.by_length.insert((list.len(), slot));
            }
        }
    }

    /// While there are too many lists, moves a few entries out of the shortest that can be emptied.
    fn dissolve(&mut self, conjunctions: &Conjunctions) {
        for _ in 0..MAX_MOVES_PER_UPDATE {
            if self.by_length.len().pow(2) <= 4 * self.len {
                return;
            }
            let from = self.dissolve_cursor.map_or(Bound::Unbounded, Bound::Excluded);
            let Some(&(length, slot)) = self.by_length.range((from, Bound::Unbounded)).next() else {
                self.dissolve_cursor = None;
                return;
            };
            let number = self.lists[slot as usize][length - 1];
            let others = slots(number, conjunctions).filter(|&other| other != slot);
            let open = others.map(|other| (self.lists[other as usize].len(), other)).filter(|&(length, _)| length > 0);
            match open.min() {
                Some((_, other)) => {
                    self.unpost(number);
                    self.post(number, Some(other));
                }
                None => self.dissolve_cursor = Some((length, slot)),
            }
        }
    }

    /// Algorithm 4 for one entry: its count, minus one per true plain pointer and per colour with a true pointer.
    fn remaining_count(&self, number: u32, event: &CodedEvent) -> u32 {
        let entry = &self.entries[number as usize];
        let (mut left, mut last_taken) = (entry.count, PLAIN);
        for pointer in &entry.pointers {
            let Stored { slot, primitive, .. } = self.predicates[pointer.predicate];
            let is_taken = pointer.colour != PLAIN && pointer.colour == last_taken;
            if primitive.holds(event.value(slot)) && !is_taken {
                left -= 1;
                last_taken = pointer.colour;
            }
        }
        left
    }

    /// The entries that an event is tested against.
    fn visited<'a>(&'a self, event: &'a CodedEvent) -> impl Iterator<Item = u32> {
        let listed = event.seen.iter().filter_map(|&(slot, _)| self.lists.get(slot as usize));
        self.unkeyed.iter().chain(listed.flatten()).copied()
    }
}

fn slots(number: u32, conjunctions: &Conjunctions) -> impl Iterator<Item = u32> + Clone {
    conjunctions.coded(number).predicates.iter().map(|predicate| predicate.slot)
}

impl Index for Enindex {
    const NAME: &'static str = "enindex-letter";

    fn precision(predicate: &Predicate) -> Precision {
        if predicate.kind == Kind::Absent { Precision::Unsupported } else { Precision::Exact }
    }

    fn insert(&mut self, number: u32, conjunctions: &Conjunctions) {
        for slot in slots(number, conjunctions) {
            grow_to(&mut self.lists, slot);
            *grow_to(&mut self.users, slot) += 1;
        }
        *grow_to(&mut self.entries, number) = self.entry(number, conjunctions);
        self.len += 1;
        let key = self.choose(slots(number, conjunctions));
        self.post(number, key);
        self.dissolve(conjunctions);
    }

    fn remove(&mut self, number: u32, conjunctions: &Conjunctions) {
        self.unpost(number);
        self.len -= 1;
        for slot in slots(number, conjunctions) {
            self.users[slot as usize] -= 1;
        }
        for pointer in std::mem::take(&mut self.entries[number as usize]).pointers {
            let stored = &mut self.predicates[pointer.predicate];
            stored.users -= 1;
            if stored.users == 0 {
                self.numbers.remove(&(stored.slot, stored.primitive));
                self.predicates.remove(pointer.predicate);
            }
        }
        self.dissolve(conjunctions);
    }

    fn find(&mut self, event: &CodedEvent, _: &Conjunctions, found: &mut Vec<u32>) {
        found.extend(self.visited(event).filter(|&number| self.remaining_count(number, event) == 0));
    }

    fn memory_usage(&self) -> usize {
        let pointers: usize = self.entries.iter().map(|entry| size_of_val(&*entry.pointers)).sum();
        let listed: usize = self.lists.iter().map(Vec::capacity).sum();
        pointers
            + self.predicates.memory_usage()
            + self.numbers.capacity() * size_of::<((u32, Primitive), u32)>()
            + self.entries.capacity() * size_of::<Entry>()
            + (listed + self.users.capacity() + self.unkeyed.capacity()) * size_of::<u32>()
            + self.lists.capacity() * size_of::<Vec<u32>>()
            + self.by_length.len() * size_of::<(usize, u32)>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Engine;
    use crate::index::Indexed;
    use crate::samples::{EVENTS, PAPER, Sample, engine, event};
    use enroute_filter::{Event, Filter};
    use enroute_matcher::SubscriptionId;
    use std::collections::BTreeMap;

    /// The numeric slot of one of the paper's attributes.
    fn slot(engine: &Indexed<Enindex>, attribute: char) -> u32 {
        let event = event(&[(&attribute.to_string(), 1)]);
        let mut coded = CodedEvent::default();
        engine.encoder.read(&event, &mut coded);
        coded.seen[0].0
    }

    /// Moves s1 to s6 to the lists that algorithm 1 chooses. Conjunction i is subscription i + 1.
    fn as_algorithm_1(engine: &mut Indexed<Enindex>) {
        for (attribute, numbers) in [('B', vec![0, 2, 3, 5]), ('E', vec![1, 4])] {
            let key = slot(engine, attribute);
            for number in numbers {
                engine.index.unpost(number);
                engine.index.post(number, Some(key));
            }
        }
    }

    fn remaining_counts(engine: &Indexed<Enindex>, event: &Event) -> BTreeMap<u32, u32> {
        let mut coded = CodedEvent::default();
        engine.encoder.read(event, &mut coded);
        let index = &engine.index;
        index.visited(&coded).map(|number| (number + 1, index.remaining_count(number, &coded))).collect()
    }

    fn stored(index: &Enindex) -> (usize, usize) {
        (index.numbers.len(), index.entries.iter().map(|entry| entry.pointers.len()).sum())
    }

    #[test]
    fn predicates_pointers_and_counts() {
        let engine = engine::<Enindex>(&PAPER);
        assert_eq!(stored(&engine.index), (10, 15));
        let counts: Vec<u32> = engine.index.entries.iter().map(|entry| entry.count).collect();
        assert_eq!(counts, [2, 3, 4, 1, 2, 3]);
        let mut shared: Vec<u32> = engine.index.predicates.values().map(|stored| stored.users).collect();
        shared.sort_unstable();
        assert_eq!(shared, [1, 1, 1, 1, 1, 1, 2, 2, 2, 3]);
    }

    #[test]
    fn remaining_counts_match_the_paper() {
        let mut engine = engine::<Enindex>(&PAPER);
        as_algorithm_1(&mut engine);
        let left = EVENTS.map(|Sample(attributes, _)| remaining_counts(&engine, &event(attributes)));
        assert_eq!(left[0], BTreeMap::new());
        assert_eq!(left[1], BTreeMap::from([(2, 2), (5, 0)]));
        assert_eq!(left[2], BTreeMap::from([(2, 1), (5, 1)]));
        assert_eq!(left[3], BTreeMap::from([(1, 2), (3, 0), (4, 1), (6, 3), (2, 1), (5, 1)]));
    }

    #[test]
    fn updates() {
        let mut engine = engine::<Enindex>(&PAPER);
        as_algorithm_1(&mut engine);
        // Only B <= 4 is removed, and D >= 6 already exists.
        engine.remove(SubscriptionId(3));
        assert_eq!(stored(&engine.index), (9, 11));
        engine.insert(SubscriptionId(7), &Filter::parse("D >= 6").unwrap());
        assert_eq!(stored(&engine.index), (9, 12));
        let lists = ['A', 'B', 'C', 'D', 'E'].map(|attribute| {
            let mut list = engine.index.lists[slot(&engine, attribute) as usize].clone();
            list.sort_unstable();
            list
        });
        // s7 reuses conjunction number 2, which s3 had.
        assert_eq!(lists, [vec![], vec![0, 3, 5], vec![], vec![2], vec![1, 4]]);
    }

    #[test]
    fn balance() {
        let mut engine = Indexed::<Enindex>::default();
        for id in 0..2_000_u64 {
            let name = |step: u64| format!("a{} = {id}", (id * step + id / 7) % 61);
            let text = ["common = 1".into(), name(11), name(29), name(43)].join(" and ");
            engine.insert(SubscriptionId(id), &Filter::parse(&text).unwrap());
        }
        let many = engine.index.by_length.len();
        assert!((40..=90).contains(&many), "{many}");
        assert!((30..2_000).all(|id| engine.remove(SubscriptionId(id))));
        let few = engine.index.by_length.len();
        assert!(few.pow(2) <= 4 * 30, "{few}");
        assert_eq!(engine.index.lists.iter().map(Vec::len).sum::<usize>(), 30);
    }
}
