//! Sets over an ordered domain, stored as sorted intervals. Numbers, timestamps and strings all use this algebra.

use crate::inline_vec::InlineVec;
use enroute_collections::Order;
use std::borrow::Borrow;
use std::cmp::Ordering;

/// An ordered domain in which every point but the last has a successor.
pub(crate) trait DiscreteOrder: Ord + Clone {
    /// Returns the least point.
    fn least() -> Self;
    /// Returns the next point, or `None` for the last.
    fn successor(&self) -> Option<Self>;
    /// Returns whether `next` is the successor of this point. `None` is the successor of the last point.
    fn is_followed_by(&self, next: Option<&Self>) -> bool {
        self.successor().as_ref() == next
    }
}

/// The half-open interval from `start` to `end`, unbounded if `end` is `None`. Never empty.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct Interval<P> {
    pub(crate) start: P,
    pub(crate) end: Option<P>,
}

/// Intervals in ascending order that neither overlap nor touch: each set of points has exactly one such form.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct Intervals<P>(InlineVec<Interval<P>>);

/// Compares upper bounds, treating `None` as the greatest.
fn compare_ends<P: Ord>(a: Option<&P>, b: Option<&P>) -> Ordering {
    match (a, b) {
        (Some(a), Some(b)) => a.cmp(b),
        (Some(_), None) => Ordering::Less,
        (None, Some(_)) => Ordering::Greater,
        (None, None) => Ordering::Equal,
    }
}

impl<P: DiscreteOrder> Interval<P> {
    pub(crate) fn is_point(&self) -> bool {
        self.start.is_followed_by(self.end.as_ref())
    }

    /// Whether `point` lies beyond the interval.
    fn ends_before<Q: Ord + ?Sized>(&self, point: &Q) -> bool
    where
        P: Borrow<Q>,
    {
        self.end.as_ref().is_some_and(|end| end.borrow() <= point)
    }
}

impl<P> Intervals<P> {
    /// Returns the empty set.
    pub(crate) const fn none() -> Self {
        Intervals(InlineVec::none())
    }

    pub(crate) fn iter(&self) -> std::slice::Iter<'_, Interval<P>> {
        self.0.iter()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl<P: DiscreteOrder> Intervals<P> {
    /// Returns the whole domain.
    pub(crate) fn all() -> Self {
        Intervals::from_start(P::least())
    }

    /// Returns the points at or above `start`.
    pub(crate) fn from_start(start: P) -> Self {
        Intervals(InlineVec::One(Interval { start, end: None }))
    }

    /// Returns the points at or above `start` and below `end`.
    pub(crate) fn half_open(start: P, end: P) -> Self {
        if start < end { Intervals(InlineVec::One(Interval { start, end: Some(end) })) } else { Intervals::none() }
    }

    /// Returns the points from `first` to `last`, inclusive.
    pub(crate) fn closed(first: P, last: &P) -> Self {
        match last.successor() {
            Some(end) => Intervals::half_open(first, end),
            None => Intervals::from_start(first),
        }
    }

    /// Returns the set of these points, which may be in any order.
    pub(crate) fn points(points: impl IntoIterator<Item = P>) -> Self {
        let intervals = points.into_iter().map(|start| Interval { end: start.successor(), start });
        Intervals::merged(intervals.collect())
    }

    /// Returns the union of intervals, which may be in any order.
    pub(crate) fn merged(mut intervals: Vec<Interval<P>>) -> Self {
        intervals.order_by(|a, b| a.start.cmp(&b.start));
        intervals.dedup_by(|next, last| {
            let joins = last.end.as_ref().is_none_or(|end| *end >= next.start);
            if joins && compare_ends(last.end.as_ref(), next.end.as_ref()) == Ordering::Less {
                last.end = next.end.take();
            }
            joins
        });
        Intervals(intervals.into())
    }

    /// Wraps intervals unchanged. Returns `None` if they are not in canonical form.
    pub(crate) fn from_canonical(intervals: Vec<Interval<P>>) -> Option<Self> {
        let not_empty = intervals.iter().all(|interval| !interval.ends_before(&interval.start));
        let apart = intervals.windows(2).all(|pair| pair[0].end.as_ref().is_some_and(|end| *end < pair[1].start));
        (not_empty && apart).then(|| Intervals(intervals.into()))
    }

    /// Looks up a point by binary search.
    pub(crate) fn contains<Q: Ord + ?Sized>(&self, point: &Q) -> bool
    where
        P: Borrow<Q>,
    {
        let later = self.0.partition_point(|interval| interval.start.borrow() <= point);
        later > 0 && !self.0[later - 1].ends_before(point)
    }

    pub(crate) fn union<'a>(sets: impl Iterator<Item = &'a Self>) -> Self
    where
        P: 'a,
    {
        Intervals::merged(sets.flat_map(Intervals::iter).cloned().collect())
    }

    pub(crate) fn intersection(&self, other: &Self) -> Self {
        let mut shared = Vec::new();
        self.sweep(other, |a, b| {
            let start = (&a.start).max(&b.start).clone();
            let shorter = compare_ends(a.end.as_ref(), b.end.as_ref()) == Ordering::Less;
            let end = if shorter { &a.end } else { &b.end };
            shared.push(Interval { start, end: end.clone() });
            true
        });
        Intervals(shared.into())
    }

    pub(crate) fn complement(&self) -> Self {
        let mut gaps = Vec::with_capacity(self.0.len() + 1);
        let mut gap_start = Some(P::least());
        for interval in self.iter() {
            if let Some(start) = gap_start
                && start < interval.start
            {
                gaps.push(Interval { start, end: Some(interval.start.clone()) });
            }
            gap_start = interval.end.clone();
        }
        gaps.extend(gap_start.map(|start| Interval { start, end: None }));
        Intervals(gaps.into())
    }

    pub(crate) fn difference(&self, other: &Self) -> Self {
        self.intersection(&other.complement())
    }

    /// Returns whether `other` is a subset of this set.
    pub(crate) fn covers(&self, other: &Self) -> bool {
        let mut mine = self.iter().peekable();
        other.iter().all(|theirs| {
            while mine.next_if(|mine| mine.ends_before(&theirs.start)).is_some() {}
            mine.peek().is_some_and(|mine| {
                mine.start <= theirs.start && compare_ends(mine.end.as_ref(), theirs.end.as_ref()) != Ordering::Less
            })
        })
    }

    /// Returns whether the sets share a point.
    pub(crate) fn overlaps(&self, other: &Self) -> bool {
        let mut found = false;
        self.sweep(other, |_, _| {
            found = true;
            false
        });
        found
    }

    /// Walks both lists once and calls `on_pair` for each pair of overlapping intervals, until it returns false.
    fn sweep<'a>(&'a self, other: &'a Self, mut on_pair: impl FnMut(&'a Interval<P>, &'a Interval<P>) -> bool) {
        let (mut mine, mut theirs) = (self.iter().peekable(), other.iter().peekable());
        while let (Some(a), Some(b)) = (mine.peek(), theirs.peek()) {
            let (a, b) = (*a, *b);
            if !a.ends_before(&b.start) && !b.ends_before(&a.start) && !on_pair(a, b) {
                return;
            }
            if compare_ends(a.end.as_ref(), b.end.as_ref()) == Ordering::Less {
                mine.next();
            } else {
                theirs.next();
            }
        }
    }
}

impl<P> IntoIterator for Intervals<P> {
    type Item = Interval<P>;
    type IntoIter = std::vec::IntoIter<Interval<P>>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}
