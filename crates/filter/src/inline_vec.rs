//! A list that stores a single item inline. Most lists have one item, and a broker holds millions of them.

use std::cmp::Ordering;
use std::ops::Deref;

/// A list that dereferences to a slice.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum InlineVec<T> {
    One(T),
    /// No items, or at least two.
    Several(Vec<T>),
}

impl<T> InlineVec<T> {
    pub(crate) const fn none() -> InlineVec<T> {
        InlineVec::Several(Vec::new())
    }
}

impl<T> Deref for InlineVec<T> {
    type Target = [T];

    fn deref(&self) -> &[T] {
        match self {
            InlineVec::One(item) => std::slice::from_ref(item),
            InlineVec::Several(items) => items,
        }
    }
}

impl<T> From<Vec<T>> for InlineVec<T> {
    fn from(mut items: Vec<T>) -> InlineVec<T> {
        match items.pop() {
            Some(one) if items.is_empty() => InlineVec::One(one),
            last => {
                items.extend(last);
                items.shrink_to_fit();
                InlineVec::Several(items)
            }
        }
    }
}

impl<T> IntoIterator for InlineVec<T> {
    type Item = T;
    type IntoIter = std::vec::IntoIter<T>;

    fn into_iter(self) -> Self::IntoIter {
        match self {
            InlineVec::One(item) => vec![item],
            InlineVec::Several(items) => items,
        }
        .into_iter()
    }
}

impl<T: PartialOrd> PartialOrd for InlineVec<T> {
    fn partial_cmp(&self, other: &InlineVec<T>) -> Option<Ordering> {
        (**self).partial_cmp(&**other)
    }
}

/// Lexicographic order, as for slices.
impl<T: Ord> Ord for InlineVec<T> {
    fn cmp(&self, other: &InlineVec<T>) -> Ordering {
        (**self).cmp(&**other)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_are_compared_as_such_whatever_their_length() {
        let lists: Vec<Vec<u8>> = vec![vec![], vec![1], vec![1, 2], vec![1, 3, 0], vec![2]];
        let few: Vec<InlineVec<u8>> = lists.iter().cloned().map(InlineVec::from).collect();
        assert!(few.is_sorted_by(|a, b| a < b));
        assert!(lists.iter().zip(&few).all(|(list, few)| **list == **few));
        assert_eq!(few.into_iter().flatten().collect::<Vec<u8>>(), [1, 1, 2, 1, 3, 0, 2]);
    }
}
