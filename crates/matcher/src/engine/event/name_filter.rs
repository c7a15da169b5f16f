//! A lossy table from name hashes to attributes, for an index with many attributes. One read rejects most unknown
//! names, and identifies the only possible attribute for most known ones.

const TABLE_LEN: usize = if cfg!(test) { 16 } else { 4_096 };
const NONE: u16 = u16::MAX;
const SEVERAL: u16 = NONE - 1;

/// See the [module documentation](self).
#[derive(Clone, Debug)]
pub(crate) struct NameFilter(Box<[u16; TABLE_LEN]>);

/// The attributes that a name may refer to: none, one or several.
#[derive(Clone, Copy)]
pub(crate) struct NameHit(u16);

impl NameHit {
    pub(crate) const NONE: NameHit = NameHit(NONE);

    #[inline(always)]
    pub(crate) fn is_any(self) -> bool {
        self.0 != NONE
    }

    /// Returns the attribute number, if only one is possible.
    #[inline(always)]
    pub(crate) fn only(self) -> Option<u32> {
        (self.0 < SEVERAL).then_some(self.0.into())
    }
}

impl NameFilter {
    pub(crate) const BYTES: usize = size_of::<[u16; TABLE_LEN]>();

    pub(crate) fn new() -> NameFilter {
        NameFilter(Box::new([NONE; TABLE_LEN]))
    }

    #[inline(always)]
    pub(crate) fn get(&self, hash: u64) -> NameHit {
        NameHit(self.0[table_index(hash)])
    }

    pub(crate) fn insert(&mut self, hash: u64, attribute: u32) {
        let known = &mut self.0[table_index(hash)];
        *known = if *known == NONE { attribute.min(SEVERAL.into()) as u16 } else { SEVERAL };
    }

    /// An element that has had several attributes stays ambiguous.
    pub(crate) fn remove(&mut self, hash: u64) {
        let known = &mut self.0[table_index(hash)];
        if *known != SEVERAL {
            *known = NONE;
        }
    }
}

#[inline(always)]
fn table_index(hash: u64) -> usize {
    (hash >> 40) as usize % TABLE_LEN
}
