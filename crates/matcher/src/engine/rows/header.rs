//! The first eight words of a row, which say whose entry it is and where it is posted.

use super::HEADER;
use crate::SubscriptionId;

// The index of each field. A key and an id take two words, the upper half first.
const SUBSCRIBER: usize = 0;
const OWNER: usize = 1;
const KEY: usize = 2;
const INDEX: usize = 4;
const FLAGS: usize = 5;
const ID: usize = 6;

/// A flag beside the subscriber.
const SHARED: u32 = 1 << 31;

// The parts of the word `FLAGS`.
const LENGTH: u32 = (1 << 24) - 1;
const PARITY: u32 = 1 << 24;
const ALONE: u32 = 1 << 25;
/// The word `KEY` has the number of the key's list instead, so removing the row needs no key lookup.
const LISTED: u32 = 1 << 26;
const OUTLINE: u32 = 1 << 27;

/// Reads the header of a row.
#[derive(Clone, Copy)]
pub(crate) struct Header<'a>(&'a [u32; HEADER]);

impl<'a> Header<'a> {
    #[inline]
    pub(crate) fn of(row: &'a [u32]) -> Header<'a> {
        Header(row.first_chunk().expect("every row has a header"))
    }

    /// Returns whether several subscriptions share the row.
    #[inline]
    pub(crate) fn is_shared(self) -> bool {
        self.0[SUBSCRIBER] & SHARED != 0
    }

    /// Returns the number of the subscription. For a shared row, it is that of its group or of its variants.
    #[inline]
    pub(crate) fn subscriber(self) -> u32 {
        self.0[SUBSCRIBER] & !SHARED
    }

    /// Returns the number of the subscription's owner, if the row is not shared.
    #[inline]
    pub(crate) fn owner(self) -> u32 {
        self.0[OWNER]
    }

    /// Returns the id of the subscription, if the row is not shared.
    #[inline]
    pub(crate) fn id(self) -> SubscriptionId {
        SubscriptionId(self.pair(ID))
    }

    /// Returns whether the subscription has no other row, if the row is not shared.
    #[inline]
    pub(crate) fn is_alone(self) -> bool {
        self.has(ALONE)
    }

    /// Returns whether the last predicate is an [outline](super::Kind::Outline).
    #[inline]
    pub(crate) fn has_outline(self) -> bool {
        self.has(OUTLINE)
    }

    /// Returns whether the subscribers are [variants](crate::engine::subscribers::variants).
    #[inline]
    pub(crate) fn has_variants(self) -> bool {
        self.has_outline() && self.is_shared()
    }

    /// Returns the parity of the generation in which the entry was posted.
    #[inline]
    pub(crate) fn parity(self) -> u32 {
        self.has(PARITY).into()
    }

    /// Returns the number of the list that has the entry, if any.
    #[inline]
    pub(crate) fn list(self) -> Option<u32> {
        self.has(LISTED).then_some(self.0[KEY])
    }

    /// Returns the key under which the entry is posted, if it is in no list.
    #[inline]
    pub(crate) fn key(self) -> u64 {
        self.pair(KEY)
    }

    /// Returns the index of the entry in its list or bitmaps.
    #[inline]
    pub(crate) fn index(self) -> u32 {
        self.0[INDEX]
    }

    /// Returns the number of words in the whole row.
    #[inline]
    pub(super) fn length(self) -> usize {
        (self.0[FLAGS] & LENGTH) as usize
    }

    #[inline]
    fn has(self, flag: u32) -> bool {
        self.0[FLAGS] & flag != 0
    }

    #[inline]
    fn pair(self, field: usize) -> u64 {
        u64::from(self.0[field]) << 32 | u64::from(self.0[field + 1])
    }
}

/// Writes the fields that [`Header`] reads.
pub(crate) struct HeaderMut<'a>(&'a mut [u32; HEADER]);

impl<'a> HeaderMut<'a> {
    #[inline]
    pub(crate) fn of(row: &'a mut [u32]) -> HeaderMut<'a> {
        HeaderMut(row.first_chunk_mut().expect("every row has a header"))
    }

    /// Gives the row its first subscription.
    pub(crate) fn set_subscription(&mut self, number: u32, id: SubscriptionId, owner: u32, is_alone: bool) {
        self.0[SUBSCRIBER] = number;
        self.0[OWNER] = owner;
        self.set_pair(ID, id.0);
        self.set_flag(ALONE, is_alone);
    }

    /// Replaces the subscription with the number of a group or of variants.
    pub(crate) fn share(&mut self, subscriber: u32) {
        self.0[SUBSCRIBER] = subscriber | SHARED;
    }

    pub(crate) fn set_has_outline(&mut self, has_outline: bool) {
        self.set_flag(OUTLINE, has_outline);
    }

    pub(crate) fn set_parity(&mut self, parity: u32) {
        self.set_flag(PARITY, parity == 1);
    }

    pub(crate) fn set_list(&mut self, list: u32) {
        self.0[KEY] = list;
        self.set_flag(LISTED, true);
    }

    /// Sets the key, and marks the entry as being in no list.
    pub(crate) fn set_key(&mut self, key: u64) {
        self.set_pair(KEY, key);
        self.set_flag(LISTED, false);
    }

    pub(crate) fn set_index(&mut self, index: u32) {
        self.0[INDEX] = index;
    }

    pub(super) fn set_length(&mut self, length: usize) {
        assert!(length <= LENGTH as usize, "limits keep filters far smaller");
        self.0[FLAGS] = self.0[FLAGS] & !LENGTH | length as u32;
    }

    fn set_flag(&mut self, flag: u32, is_set: bool) {
        self.0[FLAGS] = self.0[FLAGS] & !flag | if is_set { flag } else { 0 };
    }

    fn set_pair(&mut self, field: usize, pair: u64) {
        self.0[field] = (pair >> 32) as u32;
        self.0[field + 1] = pair as u32;
    }
}
