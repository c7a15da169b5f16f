//! One word that identifies an entry's subscriber. It is stored beside the predicates, so that a certain match needs no
//! row.

use crate::engine::postings::CERTAIN;
use crate::engine::rows::Header;

/// Normally this is the id of the only subscription, if that has no other entry and the id is below
/// [`OwnerTag::GROUP`]. For a shared entry it is the group's number with that flag. Otherwise it is the entry's row
/// with [`CERTAIN`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct OwnerTag(pub(crate) u32);

impl OwnerTag {
    /// A flag for the number of a subscriber group.
    pub(crate) const GROUP: u32 = 1 << 30;

    /// Returns the tag of the row with this header.
    pub(crate) fn of(row: u32, header: Header<'_>) -> OwnerTag {
        let group = header.subscriber();
        let id = header.id().0;
        match (header.has_outline(), header.is_shared()) {
            (false, true) if group < OwnerTag::GROUP => OwnerTag(group | OwnerTag::GROUP),
            (false, false) if header.is_alone() && id < OwnerTag::GROUP.into() => OwnerTag(id as u32),
            _ => OwnerTag(row | CERTAIN),
        }
    }
}
