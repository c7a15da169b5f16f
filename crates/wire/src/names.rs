//! A cache for the subscription names in deliveries, which rarely change from one delivery to the next.

use crate::layout::{Reader, varint_size};
use crate::{Kind, MAX_DELIVERY_NAMES, MAX_NAME_BYTES, WireError};
use std::sync::Arc;

/// The number of cached lists, and the maximum encoded size of each.
const MAX_CACHED_LISTS: usize = 16;
const MAX_CACHED_LIST_BYTES: usize = 4 << 10;

type Shared = Arc<[Arc<str>]>;

/// The lists of subscription names in a connection's latest deliveries. Later deliveries share them instead of
/// allocating.
#[derive(Debug, Default)]
pub struct Names {
    /// The most recently used list comes first.
    lists: Vec<List>,
}

#[derive(Debug)]
struct List {
    bytes: Box<[u8]>,
    names: Shared,
}

impl Names {
    /// Reads a list.
    pub(crate) fn read(&mut self, reader: &mut Reader) -> Result<Shared, WireError> {
        // The encoding is prefix-free, so input that starts with a cached list's bytes is that list.
        let known = self.lists.iter().position(|list| reader.peek().starts_with(&list.bytes));
        let Some(place) = known else { return self.read_new(reader) };
        self.lists[..=place].rotate_right(1);
        let list = &self.lists[0];
        reader.skip(list.bytes.len(), "names")?;
        Ok(Arc::clone(&list.names))
    }

    /// If `bytes` start with the most recently used list, returns that list and the remaining bytes.
    #[inline]
    pub(crate) fn split_latest<'a>(&self, bytes: &'a [u8]) -> Option<(Shared, &'a [u8])> {
        let latest = self.lists.first()?;
        let (head, rest) = bytes.split_at_checked(latest.bytes.len())?;
        // Most lists are so short that an inline comparison is cheaper than a call to `memcmp`.
        let is_same = if head.len() <= 16 { head.iter().eq(&*latest.bytes) } else { *head == *latest.bytes };
        is_same.then(|| (Arc::clone(&latest.names), rest))
    }

    fn read_new(&mut self, reader: &mut Reader) -> Result<Shared, WireError> {
        let start = reader.peek()[..reader.peek().len().min(MAX_CACHED_LIST_BYTES)].to_vec();
        let count = reader.count("names", MAX_DELIVERY_NAMES)?;
        let mut size = varint_size(count as u64);
        let mut names: Vec<Arc<str>> = Vec::new();
        for _ in 0..count {
            let length = reader.count("bytes of a name", MAX_NAME_BYTES)?;
            size += varint_size(length as u64) + length;
            check_names(size)?;
            let name =
                std::str::from_utf8(&reader.peek()[..length]).map_err(|_| reader.malformed("a name is not UTF-8"))?;
            names.push(name.into());
            reader.skip(length, "name")?;
        }
        let names: Shared = names.into();
        if let Some(bytes) = start.get(..size) {
            self.lists.truncate(MAX_CACHED_LISTS - 1);
            self.lists.insert(0, List { bytes: bytes.into(), names: Arc::clone(&names) });
        }
        Ok(names)
    }
}

pub(crate) fn check_names(found: usize) -> Result<(), WireError> {
    if found <= MAX_DELIVERY_NAMES {
        return Ok(());
    }
    let (found, limit) = (found as u64, MAX_DELIVERY_NAMES as u64);
    Err(WireError::TooMany { kind: Kind::Delivery, what: "bytes of names", found, limit })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::layout::put_varint;
    use bytes::{BufMut, Bytes, BytesMut};

    /// Encodes and reads a list of names, and checks that the bytes after it are left alone.
    fn read(names: &mut Names, list: &[&str]) -> Shared {
        let mut bytes = BytesMut::new();
        put_varint(&mut bytes, list.len() as u64);
        for name in list {
            put_varint(&mut bytes, name.len() as u64);
            bytes.put_slice(name.as_bytes());
        }
        bytes.put_slice(b"rest");
        let mut reader = Reader::new(Kind::Delivery, bytes.freeze());
        let read = names.read(&mut reader).unwrap();
        assert_eq!(reader.peek(), b"rest");
        read
    }

    #[test]
    fn repeated_lists_are_shared_and_all_are_decoded_correctly() {
        let mut names = Names::default();
        let long = "x".repeat(MAX_NAME_BYTES);
        let too_long_to_keep = vec![&*long; MAX_CACHED_LIST_BYTES / MAX_NAME_BYTES];
        let lists: [&[&str]; 6] = [&["a"], &["a", "b"], &[], &["ab"], &too_long_to_keep, &["", "a"]];
        for round in 0..3 {
            for list in lists {
                let read_now = read(&mut names, list);
                assert!(read_now.iter().map(|name| &**name).eq(list.iter().copied()), "{list:?}, round {round}");
            }
        }
        let (first, again) = (read(&mut names, &["a"]), read(&mut names, &["a"]));
        assert!(Arc::ptr_eq(&first, &again));
        for number in 0..MAX_CACHED_LISTS {
            read(&mut names, &[&number.to_string()]);
        }
        assert!(!Arc::ptr_eq(&first, &read(&mut names, &["a"])), "what has not come for long is forgotten");
        assert_eq!(names.lists.len(), MAX_CACHED_LISTS);
    }

    #[test]
    fn an_invalid_list_is_refused_and_not_cached() {
        let mut names = Names::default();
        for bytes in [&[1][..], &[1, 2, 0xff, 0xff], &[2, 1, b'a'], &[1, 3, b'a']] {
            assert!(names.read(&mut Reader::new(Kind::Delivery, Bytes::copy_from_slice(bytes))).is_err(), "{bytes:?}");
        }
        assert!(names.lists.is_empty());
    }
}
