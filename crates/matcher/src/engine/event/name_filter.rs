//! The attributes of an engine that has many, by a piece of the hash of their names. One look rules out most other names, and says
//! which attribute most of its own may be.

/// Places of the table.
const TABLE_LEN: usize = if cfg!(test) { 16 } else { 4_096 };
const NONE: u16 = u16::MAX;
const SEVERAL: u16 = NONE - 1;

/// See the [module's page](self).
#[derive(Clone, Debug)]
pub(crate) struct NameFilter(Box<[u16; TABLE_LEN]>);

/// Which attributes a name may be.
#[derive(Clone, Copy)]
pub(crate) struct NameHit(u16);

impl NameHit {
    pub(crate) const NONE: NameHit = NameHit(NONE);

    #[inline(always)]
    pub(crate) fn is_any(self) -> bool {
        self.0 != NONE
    }

    /// The number of the attribute, if it can be only one.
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

    /// A place that has had several stays so.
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
