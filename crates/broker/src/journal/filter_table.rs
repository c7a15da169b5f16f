//! The stored filters of one set. They stay encoded, so that a checkpoint can share them.

use bytes::{BufMut, Bytes};
use std::collections::BTreeMap;
use std::ops::Bound::{Included, Unbounded};

/// A longer page is split, unless it has only one row.
const PAGE_BYTES: usize = 4 << 10;
/// A row starts with the length of its name in one byte, and that of its filter in four.
const ROW_HEADER_BYTES: usize = 5;

/// A sorted map from names to encoded filters.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct FilterTable {
    /// Runs of rows, each under the name of its first one.
    pages: BTreeMap<Bytes, Bytes>,
    rows: u64,
    bytes: usize,
}

/// The size of a name and its filter in a table.
pub(crate) fn row_size((name, filter): (&[u8], &[u8])) -> usize {
    ROW_HEADER_BYTES + name.len() + filter.len()
}

fn rows_of(mut page: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    std::iter::from_fn(move || {
        let (&[name_bytes, filter_bytes @ ..], rest) = page.split_first_chunk::<ROW_HEADER_BYTES>()?;
        let (name, rest) = rest.split_at_checked(name_bytes.into())?;
        let (filter, rest) = rest.split_at_checked(u32::from_le_bytes(filter_bytes) as usize)?;
        page = rest;
        Some((name, filter))
    })
}

impl FilterTable {
    pub(super) fn from_pages<'a>(pages: impl Iterator<Item = &'a [u8]>) -> FilterTable {
        let mut table = FilterTable::default();
        for page in pages {
            table.rows += rows_of(page).count() as u64;
            table.bytes += page.len();
            table.insert_page(page.to_vec());
        }
        table
    }

    pub(super) fn pages(&self) -> impl ExactSizeIterator<Item = &Bytes> {
        self.pages.values()
    }

    pub(crate) fn len(&self) -> u64 {
        self.rows
    }

    /// The size of all rows.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The names and filters, in name order.
    pub(crate) fn rows(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.pages.values().flat_map(|page| rows_of(page))
    }

    /// Adds, replaces or removes the filter of a name, which has at most 255 bytes.
    pub(super) fn set(&mut self, name: &[u8], filter: Option<&[u8]>) {
        let nearest = self.pages.range::<[u8], _>((Unbounded, Included(name))).next_back();
        let key = nearest.or(self.pages.first_key_value()).map(|(key, _)| key.clone());
        let old = key.and_then(|key| self.pages.remove(&key)).unwrap_or_default();
        let (earlier, later) = old.split_at(rows_of(&old).take_while(|row| row.0 < name).map(row_size).sum());
        let replaced = rows_of(later).next().filter(|row| row.0 == name);
        let later = &later[replaced.map_or(0, row_size)..];
        let mut page = Vec::with_capacity(earlier.len() + filter.map_or(0, |it| row_size((name, it))) + later.len());
        page.put_slice(earlier);
        if let Some(filter) = filter {
            page.put_u8(name.len() as u8);
            page.put_u32_le(filter.len() as u32);
            page.put_slice(name);
            page.put_slice(filter);
        }
        page.put_slice(later);
        self.rows = self.rows + u64::from(filter.is_some()) - u64::from(replaced.is_some());
        self.bytes = self.bytes + page.len() - old.len();
        if page.len() > PAGE_BYTES {
            let middle = rows_of(&page).take(rows_of(&page).count() / 2).map(row_size).sum();
            self.insert_page(page[..middle].to_vec());
            page = page[middle..].to_vec();
        }
        self.insert_page(page);
    }

    fn insert_page(&mut self, page: Vec<u8>) {
        let first = rows_of(&page).next().map(|(name, _)| Bytes::copy_from_slice(name));
        self.pages.extend(first.map(|name| (name, page.into())));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use xxhash_rust::xxh3::xxh3_64;

    #[test]
    fn a_table_equals_a_map_after_any_edits() {
        let (mut table, mut map) = (FilterTable::default(), BTreeMap::new());
        for step in 0..2_000_u32 {
            let [name, kind, length, ..] = xxh3_64(&step.to_le_bytes()).to_le_bytes();
            let (name, length) = (name.to_string(), usize::from(length) * if kind > 250 { 50 } else { 1 });
            let filter = (kind > 80).then(|| vec![kind; length]);
            table.set(name.as_bytes(), filter.as_deref());
            map.remove(&name);
            map.extend(filter.map(|filter| (name, filter)));
            assert!(table.rows().eq(map.iter().map(|(name, filter)| (name.as_bytes(), &filter[..]))), "{step}");
        }
        assert_eq!((table.len(), table.bytes()), (map.len() as u64, table.rows().map(row_size).sum()));
        assert!(table.pages.len() > 4);
        assert_eq!(FilterTable::from_pages(table.pages().map(|page| &page[..])), table);
    }
}
