//! The iterators of sorted maps and sets. All of them run in the order of the keys, from either end.

use super::chunks::Place;
use std::{slice, vec};

/// The items of a run of chunks, and those of a partial chunk on each side.
///
/// The standard `Flatten` does the same, but it compiles to several times as much code.
#[derive(Clone)]
pub(super) struct Cursor<Chunks, Items> {
    front: Items,
    middle: Chunks,
    back: Items,
}

impl<Chunks, Items: Default> Cursor<Chunks, Items> {
    pub(super) fn new(middle: Chunks) -> Self {
        Cursor { front: Items::default(), middle, back: Items::default() }
    }
}

impl<Chunks: Iterator<Item: IntoIterator<IntoIter = Items>>, Items: Iterator> Cursor<Chunks, Items> {
    fn next(&mut self) -> Option<Items::Item> {
        loop {
            if let Some(item) = self.front.next() {
                return Some(item);
            }
            match self.middle.next() {
                Some(chunk) => self.front = chunk.into_iter(),
                None => return self.back.next(),
            }
        }
    }

    fn next_back(&mut self) -> Option<Items::Item>
    where
        Chunks: DoubleEndedIterator,
        Items: DoubleEndedIterator,
    {
        loop {
            if let Some(item) = self.back.next_back() {
                return Some(item);
            }
            match self.middle.next_back() {
                Some(chunk) => self.back = chunk.into_iter(),
                None => return self.front.next_back(),
            }
        }
    }
}

type Borrowed<'a, T> = Cursor<slice::Iter<'a, Vec<T>>, slice::Iter<'a, T>>;
type Mutable<'a, T> = Cursor<slice::IterMut<'a, Vec<T>>, slice::IterMut<'a, T>>;
type Owned<T> = Cursor<vec::IntoIter<Vec<T>>, vec::IntoIter<T>>;

impl<'a, T> Borrowed<'a, T> {
    /// The items from one place up to another, which must not be before it.
    pub(super) fn between(chunks: &'a [Vec<T>], start: Place, end: Place) -> Self {
        let (front, middle, back): (&[T], &[Vec<T>], &[T]) = match chunks.get(start.chunk..=end.chunk) {
            Some([first, middle @ .., last]) => (&first[start.index..], middle, &last[..end.index]),
            Some([only]) => (&only[start.index..end.index], &[], &[]),
            Some([]) | None => Default::default(),
        };
        Cursor { front: front.iter(), middle: middle.iter(), back: back.iter() }
    }
}

impl<'a, T> Mutable<'a, T> {
    /// Like [`Cursor::between`].
    pub(super) fn between_mut(chunks: &'a mut [Vec<T>], start: Place, end: Place) -> Self {
        let (front, middle, back): (&mut [T], &mut [Vec<T>], &mut [T]) = match chunks.get_mut(start.chunk..=end.chunk) {
            Some([first, middle @ .., last]) => (&mut first[start.index..], middle, &mut last[..end.index]),
            Some([only]) => (&mut only[start.index..end.index], &mut [], &mut []),
            Some([]) | None => Default::default(),
        };
        Cursor { front: front.iter_mut(), middle: middle.iter_mut(), back: back.iter_mut() }
    }
}

/// Defines an iterator that yields one part of each entry of a cursor.
macro_rules! iterator {
    ($doc:literal, $name:ident<$($a:lifetime)?>($cursor:ty), $entry:pat => $part:expr, $item:ty) => {
        #[doc = $doc]
        pub struct $name<$($a,)? K, V>(pub(super) $cursor);

        impl<$($a,)? K, V> Iterator for $name<$($a,)? K, V> {
            type Item = $item;

            fn next(&mut self) -> Option<$item> {
                let $entry = self.0.next()?;
                Some($part)
            }

            fn last(mut self) -> Option<$item> {
                self.next_back()
            }
        }

        impl<$($a,)? K, V> DoubleEndedIterator for $name<$($a,)? K, V> {
            fn next_back(&mut self) -> Option<$item> {
                let $entry = self.0.next_back()?;
                Some($part)
            }
        }
    };
}

iterator!("Iterates over entries.", Iter<'a>(Borrowed<'a, (K, V)>), (key, value) => (key, value), (&'a K, &'a V));
iterator!("Iterates over keys.", Keys<'a>(Borrowed<'a, (K, V)>), (key, _) => key, &'a K);
iterator!("Iterates over values.", Values<'a>(Borrowed<'a, (K, V)>), (_, value) => value, &'a V);
iterator!("Iterates over mutable entries.", IterMut<'a>(Mutable<'a, (K, V)>), (key, value) => (&*key, value), (&'a K, &'a mut V));
iterator!("Iterates over mutable values.", ValuesMut<'a>(Mutable<'a, (K, V)>), (_, value) => value, &'a mut V);
iterator!("Moves the entries out.", IntoIter<>(Owned<(K, V)>), entry => entry, (K, V));
iterator!("Moves the keys out.", IntoKeys<>(Owned<(K, V)>), (key, _) => key, K);
iterator!("Moves the values out.", IntoValues<>(Owned<(K, V)>), (_, value) => value, V);

impl<K, V> Clone for Iter<'_, K, V> {
    fn clone(&self) -> Self {
        Iter(self.0.clone())
    }
}

impl<K, V> Clone for Keys<'_, K, V> {
    fn clone(&self) -> Self {
        Keys(self.0.clone())
    }
}

impl<K, V> Clone for Values<'_, K, V> {
    fn clone(&self) -> Self {
        Values(self.0.clone())
    }
}
