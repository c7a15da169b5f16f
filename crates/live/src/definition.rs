//! The stored form of the options that decide which rows a table keeps.
//!
//! It has the scope, the order attribute and the deletion condition, each after its length (4), and then the expiry in
//! milliseconds and the limits on rows and bytes (8 each). An absent option is empty or 0.

use crate::TableOptions;
use crate::message::{put_slice, read_slice};
use crate::options::millis;
use bytes::{Buf, BufMut};
use enroute_filter::Filter;
use std::time::Duration;
use xxhash_rust::xxh3::xxh3_64;

/// A new definition of a stored table that would delete rows. This is internal to Enroute's crates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnconfirmedChange {
    /// The number of those rows. It is an estimate if a limit on memory would evict them.
    pub rows: usize,
    /// The code that confirms this definition, and no other.
    pub code: String,
}

pub(crate) fn encode(options: &TableOptions) -> Vec<u8> {
    let mut bytes = Vec::new();
    put_slice(&mut bytes, &options.scope.to_bytes());
    put_slice(&mut bytes, options.order.as_deref().unwrap_or_default().as_bytes());
    put_slice(&mut bytes, &options.delete_when.as_ref().map(Filter::to_bytes).unwrap_or_default());
    for field in [options.expire_after.map_or(0, millis), options.max_rows as u64, options.max_bytes as u64] {
        bytes.put_u64(field);
    }
    bytes
}

/// Takes the options that are not stored from `others`.
pub(crate) fn decode(mut bytes: &[u8], others: &TableOptions) -> Option<TableOptions> {
    let scope = Filter::from_bytes(read_slice(&mut bytes)?).ok()?;
    let order = str::from_utf8(read_slice(&mut bytes)?).ok()?;
    let delete_when = match read_slice(&mut bytes)? {
        [] => None,
        filter => Some(Filter::from_bytes(filter).ok()?),
    };
    let expiry = bytes.try_get_u64().ok()?;
    let mut limit = || Some(usize::try_from(bytes.try_get_u64().ok()?).unwrap_or(usize::MAX));
    Some(TableOptions {
        scope,
        order: (!order.is_empty()).then(|| order.to_owned()),
        delete_when,
        expire_after: (expiry > 0).then(|| Duration::from_millis(expiry)),
        max_rows: limit()?,
        max_bytes: limit()?,
        ..others.clone()
    })
}

/// The hash in the header of each block, which leaves out the limits.
pub(crate) fn hash(options: &TableOptions) -> u64 {
    let mut bytes = options.scope.to_bytes();
    put_slice(&mut bytes, options.order.as_deref().unwrap_or_default().as_bytes());
    bytes.put_u64(options.expire_after.map_or(0, millis));
    bytes.extend(options.delete_when.iter().flat_map(Filter::to_bytes));
    xxh3_64(&bytes)
}

/// See [`UnconfirmedChange::code`].
pub(crate) fn code(options: &TableOptions) -> String {
    format!("{:08x}", xxh3_64(&encode(options)) as u32)
}
