//! Sorting that adds little code to a small binary.
//!
//! The standard library's sort takes about 3 kB of code for each type and comparison. A build with `--cfg
//! enroute_small` uses one shared heap sort instead. All other builds use the standard sort.

use std::cmp::Ordering;

/// Unstable in-place sorting: equal items end up in arbitrary order.
pub trait Order<T> {
    /// Sorts like [`slice::sort_unstable_by`].
    fn order_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering);

    /// Sorts like [`slice::sort_unstable_by_key`].
    #[inline]
    fn order_by_key<K: Ord>(&mut self, mut key: impl FnMut(&T) -> K) {
        self.order_by(|a, b| key(a).cmp(&key(b)));
    }

    /// Sorts like [`slice::sort_unstable`].
    fn order(&mut self)
    where
        T: Ord;
}

impl<T> Order<T> for [T] {
    #[inline]
    fn order_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering) {
        if cfg!(enroute_small) { by_heap(self, compare) } else { self.sort_unstable_by(compare) }
    }

    #[inline]
    fn order(&mut self)
    where
        T: Ord,
    {
        if cfg!(enroute_small) { by_heap(self, T::cmp) } else { self.sort_unstable() }
    }
}

/// An operation of the heap sort on the items at two indexes.
#[derive(Clone, Copy)]
enum Step {
    IsLess,
    Swap,
}

fn by_heap<T>(items: &mut [T], mut compare: impl FnMut(&T, &T) -> Ordering) {
    heap_sort(items.len(), &mut |step, a, b| match step {
        Step::IsLess => compare(&items[a], &items[b]).is_lt(),
        Step::Swap => {
            items.swap(a, b);
            true
        }
    });
}

#[inline(never)]
fn heap_sort(length: usize, take: &mut dyn FnMut(Step, usize, usize) -> bool) {
    // The first phase builds the heap. The second repeatedly moves its top to the end.
    let building = (0..length / 2).rev().map(|top| (top, length));
    for (mut parent, end) in building.chain((1..length).rev().map(|end| (0, end))) {
        if end < length {
            take(Step::Swap, 0, end);
        }
        while 2 * parent + 1 < end {
            let left = 2 * parent + 1;
            let child = left + usize::from(left + 1 < end && take(Step::IsLess, left, left + 1));
            if !take(Step::IsLess, parent, child) {
                break;
            }
            take(Step::Swap, parent, child);
            parent = child;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hash_number;

    #[test]
    fn the_heap_sort_orders_as_the_standard_one() {
        for length in 0..100 {
            for values in [1, 3, 1_000] {
                let mut items: Vec<u64> = (0..length).map(|place| hash_number(place, length) % values).collect();
                let mut expected = items.clone();
                expected.sort_unstable();
                by_heap(&mut items, u64::cmp);
                assert_eq!(items, expected);
            }
        }
    }
}
