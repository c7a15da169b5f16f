//! Entries that differ only in the constants of their formulas, such as `kind = 'k' AND price * 3 > qty + 17`, share
//! one row. The row has their common part, and each subscription's constants are a *variant*.

use super::position_index::PositionIndex;
use crate::SubscriptionId;
use crate::engine::predicates::formulas::{Formulas, Passing};
use crate::engine::predicates::inputs::InputValues;
use crate::engine::simd::set_bits;
use crate::scratch::Marks;
use enroute_collections::prefetch;
use enroute_filter::{Constants, OutlineScratch};
use std::mem::size_of;
use std::ops::RangeInclusive;

/// The most members that are kept sorted, because an insertion shifts all later ones.
const MAX_ORDERED: usize = 4096;

/// The subscribers of one row, each with its constants.
#[derive(Clone, Debug, Default)]
pub(crate) struct Variants {
    ids: Vec<SubscriptionId>,
    members: Vec<Member>,
    /// Finds members by subscription number. While they are sorted, they are searched linearly instead.
    indexes: PositionIndex,
    /// Whether any subscription also has other rows.
    has_others: bool,
    /// Whether the members are sorted by the only constant in which they differ, so that the matching ones are
    /// contiguous. Sorting ends for good once there are more than [`MAX_ORDERED`].
    is_ordered: bool,
    /// One bit for each constant by which sorting makes the matches contiguous.
    ordering: u64,
    /// One column per constant, each `room` values long.
    constants: Vec<f64>,
    room: u32,
    /// Includes the finite constants.
    pub(crate) span: Span,
    /// One bit for each of the first 64 columns that has only ever held one value.
    alike: u64,
    /// The number of the row's [`Outline`](enroute_filter::Outline).
    outline: u32,
}

/// The numbers of a variant's subscription and of its owner.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Member {
    pub(crate) number: u32,
    pub(crate) owner: u32,
}

/// The least and the greatest of some constants.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Span {
    least: f64,
    greatest: f64,
}

impl Default for Span {
    fn default() -> Span {
        Span { least: f64::INFINITY, greatest: f64::NEG_INFINITY }
    }
}

impl Span {
    #[inline]
    pub(crate) fn including(self, constant: f64) -> Span {
        Span { least: self.least.min(constant), greatest: self.greatest.max(constant) }
    }

    #[inline]
    pub(crate) fn range(self) -> RangeInclusive<f64> {
        self.least..=self.greatest
    }
}

impl Variants {
    /// `ordering` is the outline's [ordering](enroute_filter::Outline::ordering).
    pub(crate) fn new(outline: u32, ordering: u64) -> Variants {
        Variants { outline, ordering, is_ordered: ordering != 0, alike: u64::MAX, ..Variants::default() }
    }

    pub(crate) fn add(&mut self, id: SubscriptionId, member: Member, constants: &[f64], is_alone: bool) {
        self.has_others |= !is_alone;
        let last = self.members.len();
        if last == self.room as usize {
            self.resize(constants.len(), (2 * last).max(1));
        }
        let index = self.index_for(constants);
        self.ids.insert(index, id);
        self.members.insert(index, member);
        for (column, constant) in self.constants.chunks_mut(self.room as usize).zip(constants) {
            column.copy_within(index..last, index + 1);
            column[index] = *constant;
        }
        if !self.is_ordered {
            self.indexes.append(self.members.len(), |index| self.members[index].number.into());
        }
    }

    /// Updates the column summaries for a new member, and returns the index at which it belongs.
    fn index_for(&mut self, constants: &[f64]) -> usize {
        let last = self.members.len();
        for (number, (column, constant)) in self.constants.chunks(self.room as usize).zip(constants).enumerate() {
            if number < 64 && last > 0 && column[0] != *constant {
                self.alike &= !(1 << number);
            }
            if constant.is_finite() {
                self.span = self.span.including(*constant);
            }
        }
        let differing = !self.alike;
        let is_in_order = differing.count_ones() <= 1 && differing & !self.ordering == 0;
        self.is_ordered &= is_in_order && last < MAX_ORDERED;
        if !self.is_ordered || differing == 0 {
            return last;
        }
        let column = &self.constants[differing.trailing_zeros() as usize * self.room as usize..][..last];
        column.partition_point(|other| *other <= constants[differing.trailing_zeros() as usize])
    }

    /// Removes one variant of a subscription, and returns whether it was the row's last.
    pub(crate) fn remove(&mut self, number: u32) -> bool {
        let key_at = |index: usize| u64::from(self.members[index].number);
        let index = self.indexes.take(number.into(), self.members.len(), key_at);
        let index = index.expect("every subscription is among the variants of its rows");
        let last = self.members.len() - 1;
        // The gap is filled by the following members if they are sorted, and otherwise by the last.
        let moved = if self.is_ordered { index + 1..last + 1 } else { last..last + 1 };
        self.ids.copy_within(moved.clone(), index);
        self.ids.truncate(last);
        self.members.copy_within(moved.clone(), index);
        self.members.truncate(last);
        let room = self.room as usize;
        for column in self.constants.chunks_mut(room) {
            column.copy_within(moved.clone(), index);
        }
        if last > 0 && last * 4 <= room {
            self.resize(self.constants.len() / room, room / 2);
        }
        last == 0
    }

    /// Reallocates the columns with `room` values each.
    fn resize(&mut self, columns: usize, room: usize) {
        let mut constants = vec![0.0; columns * room];
        let kept = self.members.len();
        if kept > 0 {
            for (new, old) in constants.chunks_mut(room).zip(self.constants.chunks(self.room as usize)) {
                new[..kept].copy_from_slice(&old[..kept]);
            }
        }
        self.constants = constants;
        self.room = room as u32;
        self.ids.shrink_to(room);
        self.members.shrink_to(room);
    }

    /// Prefetches the memory that [`Variants::matches`] reads first.
    #[inline]
    pub(crate) fn prefetch(&self) {
        if let Some(id) = self.ids.first() {
            prefetch(id);
        }
        self.constants.iter().step_by(self.room.max(1) as usize).for_each(prefetch);
    }

    /// Appends the ids of the subscriptions whose formulas hold, each once. The event must satisfy the rest of the row,
    /// and `numbers` has its numbers by attribute.
    #[inline]
    pub(crate) fn matches(
        &self,
        formulas: &Formulas,
        values: &InputValues,
        room: &mut OutlineScratch,
        marks: &mut Marks,
        out: &mut Vec<SubscriptionId>,
    ) {
        let mut is_new = |index: &usize| marks.report(self.members[*index].number);
        formulas.passing(self.outline, self.constants(), self.is_ordered, values, room, |passing| match passing {
            Passing::Range(indexes) if self.has_others => {
                out.extend(indexes.filter(&mut is_new).map(|index| self.ids[index]));
            }
            Passing::Range(indexes) => out.extend_from_slice(&self.ids[indexes]),
            Passing::Bits(from, bits) if self.has_others => {
                out.extend(set_bits(bits).map(|index| from + index).filter(&mut is_new).map(|index| self.ids[index]));
            }
            Passing::Bits(from, bits) => choose(&self.ids[from..], bits, out),
        });
    }

    /// Calls `found` with the owner of each variant whose formulas hold.
    pub(crate) fn interested(
        &self,
        formulas: &Formulas,
        values: &InputValues,
        room: &mut OutlineScratch,
        mut found: impl FnMut(u32),
    ) {
        formulas.passing(self.outline, self.constants(), self.is_ordered, values, room, |passing| match passing {
            Passing::Range(indexes) => self.members[indexes].iter().for_each(|member| found(member.owner)),
            Passing::Bits(from, bits) => set_bits(bits).for_each(|index| found(self.members[from + index].owner)),
        });
    }

    /// Returns whether a further member would end the sorting.
    pub(crate) fn is_full(&self) -> bool {
        self.members.len() >= MAX_ORDERED
    }

    pub(crate) fn any_id(&self) -> Option<SubscriptionId> {
        self.ids.first().copied()
    }

    pub(crate) fn constants(&self) -> Constants<'_> {
        Constants {
            columns: &self.constants,
            room: self.room as usize,
            count: self.members.len(),
            largest: self.span.greatest.max(-self.span.least).max(0.0),
            alike: self.alike,
        }
    }

    pub(crate) fn memory_usage(&self) -> usize {
        self.ids.capacity() * size_of::<SubscriptionId>()
            + self.members.capacity() * size_of::<Member>()
            + self.constants.capacity() * size_of::<f64>()
            + self.indexes.memory_usage()
    }
}

/// Appends the ids whose bits are set in `chosen`.
#[inline]
fn choose(ids: &[SubscriptionId], mut chosen: u64, into: &mut Vec<SubscriptionId>) {
    if chosen & chosen.wrapping_add(1) == 0 {
        return into.extend_from_slice(&ids[..chosen.count_ones() as usize]);
    }
    // The count is known, so the vector grows only once.
    into.extend((0..chosen.count_ones()).map(|_| {
        let index = chosen.trailing_zeros();
        chosen &= chosen.wrapping_sub(1);
        ids[index as usize]
    }));
}
