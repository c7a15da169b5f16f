//! Whose an entry is, in one word that stands beside its predicates. An event that matches for sure then needs no row.

use crate::engine::postings::CERTAIN;
use crate::engine::rows::{self, ALONE, SHARED, VARIANTS};

/// The id of the only subscription, if that has no other entry and the id is less than [`OwnerTag::GROUP`]. Or the number of a group of
/// subscriptions with this mark. Or else the entry's row with [`CERTAIN`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct OwnerTag(pub(crate) u32);

impl OwnerTag {
    /// Marks the number of a group.
    pub(crate) const GROUP: u32 = 1 << 30;

    /// Of a row with this header.
    pub(crate) fn of(row: u32, header: &[u32]) -> OwnerTag {
        let (group, id) = (header[0] & !SHARED, rows::id(header).0);
        match (header[5] & VARIANTS != 0, header[0] & SHARED != 0) {
            (false, true) if group < OwnerTag::GROUP => OwnerTag(group | OwnerTag::GROUP),
            (false, false) if header[5] & ALONE != 0 && id < OwnerTag::GROUP.into() => OwnerTag(id as u32),
            _ => OwnerTag(row | CERTAIN),
        }
    }
}
