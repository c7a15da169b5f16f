//! A list that stores a single item inline. Most lists have one item, and a broker holds millions of them.

use std::cmp::Ordering;
use std::ops::Deref;

/// A list that dereferences to a slice.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Few<T> {
    One(T),
    /// No items, or at least two.
    Several(Vec<T>),
}

impl<T> Few<T> {
    pub(crate) const fn none() -> Few<T> {
        Few::Several(Vec::new())
    }
}

impl<T> Deref for Few<T> {
    type Target = [T];

    fn deref(&self) -> &[T] {
        match self {
            Few::One(item) => std::slice::from_ref(item),
            Few::Several(items) => items,
        }
    }
}

impl<T> From<Vec<T>> for Few<T> {
    fn from(mut items: Vec<T>) -> Few<T> {
        match items.pop() {
            Some(one) if items.is_empty() => Few::One(one),
            last => {
                items.extend(last);
                items.shrink_to_fit();
                Few::Several(items)
            }
        }
    }
}

impl<T> IntoIterator for Few<T> {
    type Item = T;
    type IntoIter = std::vec::IntoIter<T>;

    fn into_iter(self) -> Self::IntoIter {
        match self {
            Few::One(item) => vec![item],
            Few::Several(items) => items,
        }
        .into_iter()
    }
}

impl<T: PartialOrd> PartialOrd for Few<T> {
    fn partial_cmp(&self, other: &Few<T>) -> Option<Ordering> {
        (**self).partial_cmp(&**other)
    }
}

/// Lexicographic order, as for slices.
impl<T: Ord> Ord for Few<T> {
    fn cmp(&self, other: &Few<T>) -> Ordering {
        (**self).cmp(&**other)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_are_compared_as_such_whatever_their_length() {
        let lists: Vec<Vec<u8>> = vec![vec![], vec![1], vec![1, 2], vec![1, 3, 0], vec![2]];
        let few: Vec<Few<u8>> = lists.iter().cloned().map(Few::from).collect();
        assert!(few.is_sorted_by(|a, b| a < b));
        assert!(lists.iter().zip(&few).all(|(list, few)| **list == **few));
        assert_eq!(few.into_iter().flatten().collect::<Vec<u8>>(), [1, 1, 2, 1, 3, 0, 2]);
    }
}
