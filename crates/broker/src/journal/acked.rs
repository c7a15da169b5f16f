//! The acknowledged part of the log for one durable subscription: everything up to a position, and ranges beyond it.
//!
//! The consumers of a shared subscription acknowledge events in any order. A range extends from one unacknowledged
//! event to the next, so there are never more ranges than such events, however long one of them takes.

use crate::Position;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A set of log positions, stored as ranges.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AckedRanges {
    upto: Position,
    /// The ranges beyond `upto`, each from the position before it to its last position.
    beyond: BTreeMap<Position, Position>,
}

impl AckedRanges {
    pub(super) fn upto(upto: Position) -> AckedRanges {
        AckedRanges { upto, beyond: BTreeMap::new() }
    }

    /// The number of separate ranges.
    pub(crate) fn range_count(&self) -> usize {
        self.beyond.len()
    }

    pub(crate) fn has(&self, at: Position) -> bool {
        at <= self.upto || self.beyond.range(..at).next_back().is_some_and(|(_, upto)| at <= *upto)
    }

    /// The end of the acknowledged range that directly follows a position, or that position if there is none.
    pub(crate) fn skip_acked(&self, at: Position) -> Position {
        let at = at.max(self.upto);
        self.beyond.range(..=at).next_back().map_or(at, |(_, upto)| at.max(*upto))
    }

    /// Adds the range after the first position and up to the second.
    pub(crate) fn add(&mut self, (mut after, mut upto): (Position, Position)) {
        if upto <= after {
            return;
        }
        if let Some((&begin, &end)) = self.beyond.range(..=after).next_back()
            && end >= after
        {
            (after, upto) = (begin, upto.max(end));
        }
        while let Some((&begin, &end)) = self.beyond.range(after..=upto).next() {
            self.beyond.remove(&begin);
            upto = upto.max(end);
        }
        if after <= self.upto {
            self.upto = self.upto.max(upto);
        } else {
            self.beyond.insert(after, upto);
        }
    }
}

/// The previous position in the same incarnation.
pub(crate) fn before(at: Position) -> Position {
    Position { number: at.number.saturating_sub(1), ..at }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    fn at(number: u64) -> Position {
        Position { incarnation: 1, number }
    }

    /// Compares with a plain set, for all triples of ranges in a short log.
    #[test]
    fn ranges_behave_like_a_set_of_positions() {
        const LAST: u64 = 7;
        let ranges: Vec<(u64, u64)> = (0..LAST).flat_map(|a| (a..=LAST).map(move |b| (a, b))).collect();
        for &first in &ranges {
            for &second in &ranges {
                for &third in &ranges {
                    let (mut acked, mut plain) = (AckedRanges::upto(at(1)), BTreeSet::from([0, 1]));
                    for (after, upto) in [first, second, third] {
                        acked.add((at(after), at(upto)));
                        plain.extend(after + 1..=upto);
                    }
                    let said = format!("{first:?} {second:?} {third:?}: {acked:?}");
                    assert!((0..=LAST).all(|it| acked.has(at(it)) == plain.contains(&it)), "{said}");
                    for here in 0..=LAST {
                        let next = (here + 1..).find(|it| !plain.contains(it)).unwrap_or_default();
                        assert_eq!(acked.skip_acked(at(here)), at(next - 1), "{said}");
                    }
                }
            }
        }
    }
}
