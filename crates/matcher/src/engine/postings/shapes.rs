//! The *shape* of an entry is the set of views and column layouts of its predicates. This module also encodes the
//! predicates for lists and columns.

use super::keys::{ALWAYS, ALWAYS_INSIDE, RatedPredicate};
use super::ungrouped::{UNKNOWN_SHAPE, WORDS};
use crate::engine::PerPredicate;
use crate::engine::rows::Kind;
use enroute_collections::hash_number;

/// The most predicates of an entry that are stored in columns. The rest are tested in the row.
pub(crate) const MAX_COLUMNS: usize = 6;

/// The positions for the word [`ALWAYS_INSIDE`]. It uses slot 0, whose position is always zero.
const AROUND_ZERO: u32 = (u16::MAX as u32) << 16 | 2;

/// How a predicate is stored in columns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ColumnLayout {
    /// A lower bound on the position.
    AtLeast,
    /// An upper bound on the position.
    AtMost,
    /// A range of positions, as its start and span.
    Range,
    /// A range that may wrap around. Any range can be stored this way.
    Cyclic,
    /// The value must be absent, which takes no columns.
    Absence,
    /// A bit mask of codes in this many columns, with 16 codes each.
    Codes(u8),
}

impl ColumnLayout {
    pub(crate) fn columns(self) -> usize {
        match self {
            ColumnLayout::Absence => 0,
            ColumnLayout::AtLeast | ColumnLayout::AtMost => 1,
            ColumnLayout::Range | ColumnLayout::Cyclic => 2,
            ColumnLayout::Codes(words) => usize::from(words),
        }
    }

    /// Returns whether entries can be sorted by their positions.
    pub(crate) fn has_order(self) -> bool {
        match self {
            ColumnLayout::AtLeast | ColumnLayout::AtMost | ColumnLayout::Range => true,
            ColumnLayout::Cyclic | ColumnLayout::Absence | ColumnLayout::Codes(_) => false,
        }
    }

    /// Returns the layout in a group of this form.
    pub(crate) fn in_form(self, form: Form) -> ColumnLayout {
        if form == Form::Loose && self.has_order() { ColumnLayout::Cyclic } else { self }
    }

    fn number(self) -> u64 {
        match self {
            ColumnLayout::Codes(words) => words.into(),
            ColumnLayout::AtLeast => 9,
            ColumnLayout::AtMost => 10,
            ColumnLayout::Range => 11,
            ColumnLayout::Cyclic => 12,
            ColumnLayout::Absence => 13,
        }
    }
}

/// How a group stores ranges.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Form {
    /// Each range takes as few columns as its bounds need, and entries are ordered. This is fastest for many entries.
    Tight,
    /// Every range is [`ColumnLayout::Cyclic`], so one group replaces many small ones.
    Loose,
}

/// One predicate, encoded for lists and columns.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EncodedPredicate {
    pub(crate) view: u32,
    pub(crate) layout: ColumnLayout,
    /// The column values in the tight form.
    words: [u16; 8],
    /// The first position and the span.
    positions: [u16; 2],
    /// The bucket word. `is_range` says whether the predicate certainly holds strictly inside it.
    word: u32,
    is_range: bool,
    probability: f32,
}

impl EncodedPredicate {
    fn new(rated: &RatedPredicate, probability: f32) -> EncodedPredicate {
        let [first, span] = rated.positions;
        let mut words = [first, span, 0, 0, 0, 0, 0, 0];
        let layout = match rated.predicate.kind {
            Kind::Mask | Kind::WideMask => {
                let mask = rated.predicate.mask();
                words = std::array::from_fn(|word| (mask >> (16 * word)) as u16);
                ColumnLayout::Codes(match mask.leading_zeros() {
                    0..64 => 8,
                    64..112 => 4,
                    _ => 1,
                })
            }
            Kind::Absent => ColumnLayout::Absence,
            Kind::Outside | Kind::NotCodes => ColumnLayout::Cyclic,
            Kind::Codes
            | Kind::Keys
            | Kind::KeysWithLows
            | Kind::Edges
            | Kind::Test
            | Kind::Formula
            | Kind::Outline
            | Kind::Search
            | Kind::Element => {
                if first + span == u16::MAX {
                    ColumnLayout::AtLeast
                } else if first < 1 << 8 {
                    words[0] = first + span;
                    ColumnLayout::AtMost
                } else {
                    ColumnLayout::Range
                }
            }
        };
        EncodedPredicate {
            view: rated.view,
            layout,
            words,
            positions: rated.positions,
            word: rated.word(),
            is_range: rated.is_range(),
            probability,
        }
    }

    /// Returns the column values for a layout.
    pub(crate) fn words(&self, layout: ColumnLayout) -> &[u16] {
        if layout == ColumnLayout::Cyclic { &self.positions } else { &self.words[..layout.columns()] }
    }
}

/// The encoded predicates of an entry, least likely first.
#[derive(Clone, Debug, Default)]
pub(crate) struct Shape {
    pub(crate) encoded: PerPredicate<EncodedPredicate>,
    /// Whether these predicates and the key are all that the entry tests.
    pub(crate) is_complete: bool,
}

impl Shape {
    /// Takes predicates with their probabilities given the key.
    pub(crate) fn new(rated: impl Iterator<Item = (RatedPredicate, f32)>) -> Shape {
        let mut shape = Shape { encoded: PerPredicate::new(), is_complete: true };
        for (rated, probability) in rated {
            shape.is_complete &= !matches!(
                rated.predicate.kind,
                Kind::Test | Kind::Formula | Kind::Outline | Kind::Search | Kind::Element
            );
            // A formula shares the slot of its first attribute, but a group can hold only one predicate per view.
            if shape.encoded.iter().any(|other| other.view == rated.view) {
                shape.is_complete = false;
                continue;
            }
            let index = shape.encoded.partition_point(|other| other.probability <= probability);
            shape.encoded.insert(index, EncodedPredicate::new(&rated, probability));
            shape.is_complete &= shape.encoded.len() <= MAX_COLUMNS;
            shape.encoded.truncate(MAX_COLUMNS);
        }
        shape
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.encoded.is_empty()
    }

    /// Returns the bucket words. Unless they describe the entry completely, the last one forces a recheck.
    pub(crate) fn words(&self) -> [u32; WORDS] {
        let mut words =
            std::array::from_fn(|index| self.encoded.get(index).map_or(ALWAYS_INSIDE, |encoded| encoded.word));
        if !(self.is_complete && self.encoded.iter().all(|encoded| encoded.is_range)) {
            words[WORDS - 1] = ALWAYS;
        }
        words
    }

    /// Returns the position ranges of the first two [words](Shape::words), if they describe the entry completely. Each
    /// has the start in its upper half and the span in its lower.
    pub(crate) fn positions(&self) -> Option<[u32; 2]> {
        let mut all = [AROUND_ZERO; 2];
        for (positions, EncodedPredicate { positions: [first, span], .. }) in all.iter_mut().zip(&self.encoded) {
            *positions = u32::from(*first) << 16 | u32::from(*span);
        }
        // A cyclic range may include the position of absence.
        let is_exact = |it: &EncodedPredicate| {
            it.word != ALWAYS && !matches!(it.layout, ColumnLayout::Codes(_) | ColumnLayout::Cyclic)
        };
        (self.is_complete && self.encoded.len() <= 2 && self.encoded.iter().all(is_exact)).then_some(all)
    }

    /// Returns an order-independent hash of the views and their layouts in `form`. It is never [`UNKNOWN_SHAPE`].
    pub(crate) fn hash(&self, form: Form) -> u32 {
        let hash = |it: &EncodedPredicate| hash_number(u64::from(it.view) << 4 | it.layout.in_form(form).number(), 1);
        let sum = self.encoded.iter().map(hash).fold(u64::from(self.is_complete), u64::wrapping_add);
        ((sum >> 32) as u32 ^ sum as u32).max(UNKNOWN_SHAPE + 1)
    }
}
