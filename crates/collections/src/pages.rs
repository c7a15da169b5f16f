//! A slab that is stored in pages, so that growing never copies all values.

use std::mem::size_of;
use std::ops::{Index, IndexMut};

const PAGE_LEN: usize = 1024;

/// Stores values under small numbers, and reuses the numbers of removed values. No operation moves more than one page.
#[derive(Clone, Debug)]
pub struct Pages<T> {
    pages: Vec<Vec<T>>,
    /// The free list, also in pages. All pages but the last are full.
    vacant: Vec<Vec<u32>>,
}

impl<T> Default for Pages<T> {
    fn default() -> Self {
        Pages { pages: Vec::new(), vacant: Vec::new() }
    }
}

impl<T> Pages<T> {
    /// Stores a value and returns its number.
    pub fn insert(&mut self, value: T) -> u32 {
        if let Some(number) = self.vacant.last_mut().and_then(Vec::pop) {
            self.vacant.pop_if(|page| page.is_empty());
            self[number] = value;
            return number;
        }
        push(&mut self.pages, value);
        let page = self.pages.len() - 1;
        u32::try_from(page * PAGE_LEN + self.pages[page].len() - 1).expect("fewer than 2^32 values fit into memory")
    }

    /// Frees a number for reuse. The old value stays in memory until then.
    pub fn vacate(&mut self, number: u32) {
        push(&mut self.vacant, number);
    }

    /// Returns the number of values, not counting vacated ones.
    pub fn len(&self) -> usize {
        len(&self.pages) - len(&self.vacant)
    }

    /// Returns whether all numbers are vacant.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the numbers that the next insertions will get, provided that none is vacated meanwhile.
    pub fn next_numbers(&self) -> impl Iterator<Item = u32> {
        self.vacant.iter().flatten().rev().copied().chain(self.bound() as u32..)
    }

    /// Returns an exclusive upper bound on all numbers.
    pub fn bound(&self) -> usize {
        len(&self.pages)
    }

    /// Returns all values, including vacated ones.
    pub fn iter(&self) -> impl Iterator<Item = &T> {
        self.pages.iter().flatten()
    }

    /// Returns the bytes allocated for the pages, excluding memory that the values own.
    pub fn memory_usage(&self) -> usize {
        memory_usage(&self.pages) + memory_usage(&self.vacant)
    }
}

fn len<T>(pages: &[Vec<T>]) -> usize {
    pages.last().map_or(0, |last| (pages.len() - 1) * PAGE_LEN + last.len())
}

/// Appends a value to the last page, or to a new one if that is full.
fn push<T>(pages: &mut Vec<Vec<T>>, value: T) {
    if pages.last().is_none_or(|page| page.len() == PAGE_LEN) {
        // The first page grows on demand, so that a small table stays small.
        pages.push(if pages.is_empty() { Vec::new() } else { Vec::with_capacity(PAGE_LEN) });
    }
    pages.last_mut().expect("there is one now").push(value);
}

fn memory_usage<T>(pages: &Vec<Vec<T>>) -> usize {
    let values: usize = pages.iter().map(|page| page.capacity() * size_of::<T>()).sum();
    values + pages.capacity() * size_of::<Vec<T>>()
}

impl<T> Index<u32> for Pages<T> {
    type Output = T;

    #[inline]
    fn index(&self, number: u32) -> &T {
        &self.pages[number as usize / PAGE_LEN][number as usize % PAGE_LEN]
    }
}

impl<T> IndexMut<u32> for Pages<T> {
    #[inline]
    fn index_mut(&mut self, number: u32) -> &mut T {
        &mut self.pages[number as usize / PAGE_LEN][number as usize % PAGE_LEN]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_get_the_predicted_numbers_and_keep_them() {
        let mut pages = Pages::default();
        assert!((0..3 * PAGE_LEN as u32).all(|number| pages.insert(number) == number));
        for number in (0..3 * PAGE_LEN as u32).step_by(2) {
            pages.vacate(number);
        }
        assert_eq!(pages.len(), 3 * PAGE_LEN / 2);
        let predicted: Vec<u32> = pages.next_numbers().take(2 * PAGE_LEN).collect();
        assert!(predicted.into_iter().all(|number| pages.insert(number) == number));
        assert_eq!([pages.len(), pages.bound()], [7 * PAGE_LEN / 2; 2]);
        assert!(pages.iter().copied().eq(0..7 * PAGE_LEN as u32 / 2));
    }
}
