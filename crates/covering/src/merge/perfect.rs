//! Perfect merging: conjunctions that differ in one attribute become one, with the union of their values on it.
//!
//! Merging proceeds attribute by attribute, in name order. At each stage, conjunctions that agree on all other
//! attributes form a group. The group's union is the input of the next stage, or the result after the last one:
//!
//! ```text
//!                               dest                                     origin
//! dest = A AND origin = X   ┐
//! dest = B AND origin = X   ┴──────  dest IN (A, B) AND origin = X  ┐
//! dest = A AND origin = Y   ┐                                       ├────  dest IN (A, B) AND origin IN (X, Y)
//! dest = B AND origin = Y   ┴──────  dest IN (A, B) AND origin = Y  ┘
//! ```
//!
//! Each group keeps its members with a count, so that the union can be split when a member leaves. The output depends
//! only on the input, not on its history. One change at a stage causes a few at the next, usually one union replacing
//! another.
//!
//! **Large groups.** A union of thousands of values would have to be announced again whenever one of them changes. So a
//! group larger than [`MAX_GROUP`] bytes is partitioned by the bits of a hash, as in a trie, into the fewest parts that
//! are small enough. Each part becomes its own union. This too depends only on the members.

use enroute_filter::Conjunction;
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

/// The most bytes of conjunctions in one union: about fifty typical ones, and cheap enough to announce again.
pub(crate) const MAX_GROUP: usize = 4 << 10;

/// Conjunctions with patterns weigh this many times their size, because patterns are compared pairwise.
const PATTERN_WEIGHT: usize = 8;

/// The change in the count of each conjunction.
pub(crate) type Changes = BTreeMap<Conjunction, i64>;

/// The state of perfect merging. See the [module documentation](self).
#[derive(Clone, Debug, Default)]
pub(crate) struct Groups {
    members: BTreeMap<MemberKey, Member>,
}

/// Sorts members by group, and within a group by part.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct MemberKey {
    /// The hash of the attribute and of the constraints on all others. Groups may collide, so merging never relies on
    /// it.
    group: u64,
    /// The hash of the test on the attribute. Its leading bits select the part.
    part: u64,
    conjunction: Conjunction,
}

#[derive(Clone, Copy, Debug)]
struct Member {
    count: i64,
    /// The weight that counts towards [`MAX_GROUP`].
    weight: usize,
}

/// Changes that are passing through the stages.
#[derive(Default)]
struct Stages {
    /// The pending input of each attribute's stage.
    waiting: BTreeMap<Arc<str>, Changes>,
    out: Changes,
}

impl Groups {
    /// Applies changes to the input, and returns the changes to the output.
    pub(crate) fn apply(&mut self, changes: Changes) -> Changes {
        let mut stages = Stages::default();
        stages.pass_on(None, changes);
        while let Some((attribute, changes)) = stages.waiting.pop_first() {
            let mut merged = Changes::new();
            for (conjunction, count) in changes.into_iter().filter(|(_, count)| *count != 0) {
                self.change(&attribute, conjunction, count, &mut merged);
            }
            stages.pass_on(Some(&attribute), merged);
        }
        stages.out.retain(|_, count| *count != 0);
        stages.out
    }

    /// Adjusts the count of a member, and records the resulting change to its group's unions in `out`.
    fn change(&mut self, attribute: &str, conjunction: Conjunction, count: i64, out: &mut Changes) {
        let place = MemberKey::of(attribute, conjunction);
        if let Some(member) = self.members.get_mut(&place) {
            member.count += count;
            if member.count != 0 {
                return;
            }
            let weight = self.members.remove(&place).map_or(0, |member| member.weight);
            self.record_change(&place, weight, -1, out);
        } else {
            let weight = weight(&place.conjunction);
            self.record_change(&place, weight, 1, out);
            self.members.insert(place, Member { count, weight });
        }
    }

    /// Records how a group's unions change when the absent member `new` joins it, or the reverse if `sign` is -1.
    fn record_change(&self, new: &MemberKey, weight: usize, sign: i64, out: &mut Changes) {
        // Finds the least depth at which the member's part needs no splitting without it.
        let depth = (0..u64::BITS).find(|&depth| is_small(self.part(new, depth))).unwrap_or(u64::BITS);
        let mut part: Vec<(&MemberKey, usize)> = self.part(new, depth).collect();
        unions(&part, depth, -sign, out);
        part.insert(part.partition_point(|(place, _)| *place < new), (new, weight));
        unions(&part, depth, sign, out);
    }

    /// Returns the members of a group whose part shares its first `depth` bits with `of`, and their weights.
    fn part(&self, of: &MemberKey, depth: u32) -> impl Iterator<Item = (&MemberKey, usize)> {
        let rest = u64::MAX.checked_shr(depth).unwrap_or(0);
        let first = MemberKey { group: of.group, part: of.part & !rest, conjunction: Conjunction::always() };
        let group = of.group;
        let last = of.part | rest;
        let from_first = self.members.range(first..).map(|(place, member)| (place, member.weight));
        from_first.take_while(move |(place, _)| place.group == group && place.part <= last)
    }
}

impl Stages {
    /// Routes the output of the stage `from`, or the initial input, to each conjunction's next stage.
    fn pass_on(&mut self, from: Option<&str>, changes: Changes) {
        for (conjunction, count) in changes {
            let mut attributes = conjunction.constraints().iter().map(|constraint| constraint.attribute());
            let to = match attributes.find(|attribute| from.is_none_or(|from| from < &***attribute)) {
                Some(next) => self.waiting.entry(Arc::clone(next)).or_default(),
                None => &mut self.out,
            };
            *to.entry(conjunction).or_default() += count;
        }
    }
}

impl MemberKey {
    fn of(attribute: &str, conjunction: Conjunction) -> MemberKey {
        let mut group = DefaultHasher::new();
        let mut part = DefaultHasher::new();
        attribute.hash(&mut group);
        for constraint in conjunction.constraints() {
            if &**constraint.attribute() == attribute {
                constraint.test().hash(&mut part);
            } else {
                constraint.hash(&mut group);
            }
        }
        MemberKey { group: group.finish(), part: part.finish(), conjunction }
    }
}

/// Returns how much a conjunction counts towards [`MAX_GROUP`].
pub(crate) fn weight(conjunction: &Conjunction) -> usize {
    let bytes = conjunction.to_bytes().len();
    if conjunction.has_patterns() { PATTERN_WEIGHT * bytes } else { bytes }
}

/// Returns whether the members fit in one union. A single member always fits.
fn is_small<'a>(part: impl Iterator<Item = (&'a MemberKey, usize)>) -> bool {
    let weights = part.map(|(_, weight)| weight).enumerate();
    weights
        .scan(0, |sum, (index, weight)| {
            *sum += weight;
            Some(index == 0 || *sum <= MAX_GROUP)
        })
        .all(|is_small| is_small)
}

/// Adds the unions of a part to `out` with the count `sign`, splitting the part until it is small enough.
fn unions(part: &[(&MemberKey, usize)], depth: u32, sign: i64, out: &mut Changes) {
    if depth < u64::BITS && !is_small(part.iter().copied()) {
        let next_bit = 1 << (u64::BITS - 1 - depth);
        let (zeros, ones) = part.split_at(part.partition_point(|(place, _)| place.part & next_bit == 0));
        unions(zeros, depth + 1, sign, out);
        unions(ones, depth + 1, sign, out);
        return;
    }
    let conjunctions: Vec<&Conjunction> = part.iter().map(|(place, _)| &place.conjunction).collect();
    for union in merged(&conjunctions) {
        *out.entry(union).or_default() += sign;
    }
}

/// Merges as many conjunctions as possible, usually all. An absence test merges only with a presence test, and
/// conjunctions whose group hashes merely collide stay separate.
fn merged(conjunctions: &[&Conjunction]) -> Vec<Conjunction> {
    if let Some(union) = Conjunction::union(conjunctions) {
        return vec![union];
    }
    let (left, right) = conjunctions.split_at(conjunctions.len() / 2);
    if left.is_empty() {
        return Vec::new();
    }
    let mut unions = merged(left);
    for right in merged(right) {
        match unions.iter_mut().find_map(|left| Conjunction::union(&[left, &right]).map(|union| (left, union))) {
            Some((left, union)) => *left = union,
            None => unions.push(right),
        }
    }
    unions
}
