//! The map.

use super::chunks::{Chunks, Place};
use super::entry::{Entry, OccupiedEntry, VacantEntry};
use super::iter::{Cursor, IntoIter, IntoKeys, IntoValues, Iter, IterMut, Keys, Values, ValuesMut};
use std::borrow::Borrow;
use std::cmp::Ordering;
use std::fmt::{self, Debug};
use std::ops::{Bound, Index, RangeBounds};

/// A map that is ordered by its keys. Its methods behave like those of [`std::collections::BTreeMap`].
#[derive(Clone)]
pub struct SortedMap<K, V> {
    pub(super) chunks: Chunks<(K, V)>,
}

impl<K, V> SortedMap<K, V> {
    /// An empty map, which allocates nothing.
    pub const fn new() -> Self {
        SortedMap { chunks: Chunks::new() }
    }

    /// The number of entries.
    pub fn len(&self) -> usize {
        self.chunks.len
    }

    /// Whether there are no entries.
    pub fn is_empty(&self) -> bool {
        self.chunks.len == 0
    }

    /// Removes all entries, and frees their memory.
    pub fn clear(&mut self) {
        *self = SortedMap::new();
    }

    /// The entries.
    pub fn iter(&self) -> Iter<'_, K, V> {
        Iter(Cursor::new(self.chunks.list.iter()))
    }

    /// The entries, with mutable values.
    pub fn iter_mut(&mut self) -> IterMut<'_, K, V> {
        IterMut(Cursor::new(self.chunks.list.iter_mut()))
    }

    /// The keys.
    pub fn keys(&self) -> Keys<'_, K, V> {
        Keys(self.iter().0)
    }

    /// The values.
    pub fn values(&self) -> Values<'_, K, V> {
        Values(self.iter().0)
    }

    /// The values, for changing them.
    pub fn values_mut(&mut self) -> ValuesMut<'_, K, V> {
        ValuesMut(self.iter_mut().0)
    }

    /// Turns the map into its keys.
    pub fn into_keys(self) -> IntoKeys<K, V> {
        IntoKeys(self.into_iter().0)
    }

    /// Turns the map into its values.
    pub fn into_values(self) -> IntoValues<K, V> {
        IntoValues(self.into_iter().0)
    }

    /// The entry with the smallest key.
    pub fn first_key_value(&self) -> Option<(&K, &V)> {
        let (key, value) = self.chunks.list.first()?.first()?;
        Some((key, value))
    }

    /// The entry with the largest key.
    pub fn last_key_value(&self) -> Option<(&K, &V)> {
        let (key, value) = self.chunks.list.last()?.last()?;
        Some((key, value))
    }

    /// The entry with the smallest key, for changing or removing it.
    pub fn first_entry(&mut self) -> Option<OccupiedEntry<'_, K, V>> {
        if self.is_empty() { None } else { Some(OccupiedEntry { chunks: &mut self.chunks, place: Place::default() }) }
    }

    /// Removes the entry with the smallest key.
    pub fn pop_first(&mut self) -> Option<(K, V)> {
        Some(self.first_entry()?.remove_entry())
    }

    /// Removes the entry with the largest key.
    pub fn pop_last(&mut self) -> Option<(K, V)> {
        let mut place = self.chunks.last()?;
        Some(self.chunks.remove(&mut place))
    }

    /// Removes the entries for which a function returns false.
    pub fn retain(&mut self, mut keep: impl FnMut(&K, &mut V) -> bool) {
        let mut place = Place::default();
        while self.extract_next(&mut place, &mut |key, value| Some(!keep(key, value))).is_some() {}
    }

    /// Removes the first entry from a place on that `select` accepts. The search ends where `select` returns `None`.
    fn extract_next(&mut self, place: &mut Place, select: &mut Select<'_, K, V>) -> Option<(K, V)> {
        loop {
            *place = self.chunks.first_from(*place)?;
            let (key, value) = &mut self.chunks[*place];
            if select(key, value)? {
                return Some(self.chunks.remove(place));
            }
            place.index += 1;
        }
    }
}

type Select<'a, K, V> = dyn FnMut(&K, &mut V) -> Option<bool> + 'a;

impl<K: Ord, V> SortedMap<K, V> {
    /// The place of a key, or else the place at which it belongs.
    fn search<Q: Ord + ?Sized>(&self, key: &Q) -> Result<Place, Place>
    where
        K: Borrow<Q>,
    {
        let list = self.chunks.list.as_slice();
        // The key belongs to the last chunk that does not start above it, or else to the first chunk.
        let (mut chunk, mut end) = (0, list.len());
        while chunk + 1 < end {
            let middle = (chunk + end) / 2;
            if list[middle][0].0.borrow().cmp(key).is_le() { chunk = middle } else { end = middle }
        }
        let Some(entries) = list.get(chunk) else { return Err(Place::default()) };
        let (mut index, mut end) = (0, entries.len());
        while index < end {
            let middle = (index + end) / 2;
            match entries[middle].0.borrow().cmp(key) {
                Ordering::Less => index = middle + 1,
                Ordering::Equal => return Ok(Place { chunk, index: middle }),
                Ordering::Greater => end = middle,
            }
        }
        Err(Place { chunk, index })
    }

    /// The place of the first key in a range, and the place after its last key.
    fn search_range<Q: Ord + ?Sized>(&self, start: Bound<&Q>, end: Bound<&Q>) -> [Place; 2]
    where
        K: Borrow<Q>,
    {
        let place = |key, is_after| match self.search(key) {
            Ok(place) if is_after => place.next(),
            Ok(place) | Err(place) => place,
        };
        let start = match start {
            Bound::Included(key) => place(key, false),
            Bound::Excluded(key) => place(key, true),
            Bound::Unbounded => Place::default(),
        };
        let end = match end {
            Bound::Included(key) => place(key, true),
            Bound::Excluded(key) => place(key, false),
            Bound::Unbounded => self.chunks.end(),
        };
        [start, end.max(start)]
    }

    /// The value of a key.
    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        Some(self.get_key_value(key)?.1)
    }

    /// The stored key that equals a key, and its value.
    pub fn get_key_value<Q: Ord + ?Sized>(&self, key: &Q) -> Option<(&K, &V)>
    where
        K: Borrow<Q>,
    {
        let (key, value) = &self.chunks[self.search(key).ok()?];
        Some((key, value))
    }

    /// The value of a key, for changing it.
    pub fn get_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        let place = self.search(key).ok()?;
        Some(&mut self.chunks[place].1)
    }

    /// Whether the map has a key.
    pub fn contains_key<Q: Ord + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.search(key).is_ok()
    }

    /// Looks a key up for inserting, changing or removing its value.
    pub fn entry(&mut self, key: K) -> Entry<'_, K, V> {
        match self.search(&key) {
            Ok(place) => Entry::Occupied(OccupiedEntry { chunks: &mut self.chunks, place }),
            Err(place) => Entry::Vacant(VacantEntry { chunks: &mut self.chunks, place, key }),
        }
    }

    /// Sets the value of a key, and returns the previous one.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        match self.search(&key) {
            Ok(place) => Some(std::mem::replace(&mut self.chunks[place].1, value)),
            Err(place) => {
                self.chunks.insert(place, (key, value));
                None
            }
        }
    }

    /// Removes a key, and returns its value.
    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        Some(self.remove_entry(key)?.1)
    }

    /// Removes a key, and returns the stored key and its value.
    pub fn remove_entry<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<(K, V)>
    where
        K: Borrow<Q>,
    {
        let mut place = self.search(key).ok()?;
        Some(self.chunks.remove(&mut place))
    }

    /// The entries with keys in a range. A range that ends before its start is empty.
    pub fn range<Q: Ord + ?Sized>(&self, range: impl RangeBounds<Q>) -> Iter<'_, K, V>
    where
        K: Borrow<Q>,
    {
        let [start, end] = self.search_range(range.start_bound(), range.end_bound());
        Iter(Cursor::between(&self.chunks.list, start, end))
    }

    /// Like [`SortedMap::range`], with mutable values.
    pub fn range_mut<Q: Ord + ?Sized>(&mut self, range: impl RangeBounds<Q>) -> IterMut<'_, K, V>
    where
        K: Borrow<Q>,
    {
        let [start, end] = self.search_range(range.start_bound(), range.end_bound());
        IterMut(Cursor::between_mut(&mut self.chunks.list, start, end))
    }

    /// Removes and yields the entries in a range that a function selects. Entries that the iterator has not reached
    /// when it is dropped stay in the map.
    pub fn extract_if(
        &mut self,
        range: impl RangeBounds<K>,
        mut select: impl FnMut(&K, &mut V) -> bool,
    ) -> impl Iterator<Item = (K, V)> {
        let [mut place, _] = self.search_range(range.start_bound(), Bound::Unbounded);
        let mut select = move |key: &K, value: &mut V| range.contains(key).then(|| select(key, value));
        std::iter::from_fn(move || self.extract_next(&mut place, &mut select))
    }
}

impl<K, V> Default for SortedMap<K, V> {
    fn default() -> Self {
        SortedMap::new()
    }
}

impl<K: Debug, V: Debug> Debug for SortedMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self).finish()
    }
}

impl<K: PartialEq, V: PartialEq> PartialEq for SortedMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.len() == other.len() && self.iter().eq(other)
    }
}

impl<K: Eq, V: Eq> Eq for SortedMap<K, V> {}

impl<K: Ord + Borrow<Q>, Q: Ord + ?Sized, V> Index<&Q> for SortedMap<K, V> {
    type Output = V;

    fn index(&self, key: &Q) -> &V {
        self.get(key).expect("the map has the key")
    }
}

impl<K: Ord, V> Extend<(K, V)> for SortedMap<K, V> {
    fn extend<I: IntoIterator<Item = (K, V)>>(&mut self, entries: I) {
        for (key, value) in entries {
            self.insert(key, value);
        }
    }
}

impl<K: Ord, V> FromIterator<(K, V)> for SortedMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let mut map = SortedMap::new();
        map.extend(entries);
        map
    }
}

impl<K: Ord, V, const N: usize> From<[(K, V); N]> for SortedMap<K, V> {
    fn from(entries: [(K, V); N]) -> Self {
        entries.into_iter().collect()
    }
}

impl<K, V> IntoIterator for SortedMap<K, V> {
    type Item = (K, V);
    type IntoIter = IntoIter<K, V>;

    fn into_iter(self) -> IntoIter<K, V> {
        IntoIter(Cursor::new(self.chunks.list.into_iter()))
    }
}

impl<'a, K, V> IntoIterator for &'a SortedMap<K, V> {
    type Item = (&'a K, &'a V);
    type IntoIter = Iter<'a, K, V>;

    fn into_iter(self) -> Iter<'a, K, V> {
        self.iter()
    }
}

impl<'a, K, V> IntoIterator for &'a mut SortedMap<K, V> {
    type Item = (&'a K, &'a mut V);
    type IntoIter = IterMut<'a, K, V>;

    fn into_iter(self) -> IterMut<'a, K, V> {
        self.iter_mut()
    }
}
