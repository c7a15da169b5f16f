//! Which part of the log a durable subscription has behind it: all up to a position, and pieces beyond that.
//!
//! Clients that share a subscription deal with its events in any order. A piece reaches from one event that is not dealt with to the next,
//! so that there are no more pieces than such events, however long one of them takes.

use crate::Position;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// See the module's page.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AckedRanges {
    upto: Position,
    /// Behind which position each piece begins, and up to where it goes.
    beyond: BTreeMap<Position, Position>,
}

impl AckedRanges {
    pub(super) fn upto(upto: Position) -> AckedRanges {
        AckedRanges { upto, beyond: BTreeMap::new() }
    }

    /// How many pieces there are.
    pub(super) fn range_count(&self) -> usize {
        self.beyond.len()
    }

    pub(super) fn has(&self, at: Position) -> bool {
        at <= self.upto || self.beyond.range(..at).next_back().is_some_and(|(_, upto)| at <= *upto)
    }

    /// Where somebody goes on who is at a position: behind all that follows it without a break.
    pub(super) fn skip_acked(&self, at: Position) -> Position {
        let at = at.max(self.upto);
        self.beyond.range(..=at).next_back().map_or(at, |(_, upto)| at.max(*upto))
    }

    /// All behind a position has been dealt with, up to another one.
    pub(super) fn add(&mut self, (mut after, mut upto): (Position, Position)) {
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

/// The position before another one, as far as entries can stand there.
pub(super) fn before(at: Position) -> Position {
    Position { number: at.number.saturating_sub(1), ..at }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    fn at(number: u64) -> Position {
        Position { incarnation: 1, number }
    }

    /// Against a plain set, over all pairs and triples of pieces of a short log.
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
