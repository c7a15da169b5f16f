//! Shapes: what the predicates of an entry are about, and the words that say the rest of them.

use super::keys::{ALWAYS, ALWAYS_INSIDE, RatedPredicate};
use super::ungrouped::{UNKNOWN_SHAPE, WORDS};
use crate::engine::PerPredicate;
use crate::engine::rows::Kind;
use enroute_tables::hash_number;

/// The most predicates that stand in columns; those beyond are tested in the row.
pub(crate) const MAX_COLUMNS: usize = 6;

/// The positions of the word [`ALWAYS_INSIDE`]. It is about slot 0, whose position is always zero.
const AROUND_ZERO: u32 = (u16::MAX as u32) << 16 | 2;

/// What a predicate in columns is about, and so how many columns it takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ColumnLayout {
    /// Positions from one on.
    AtLeast,
    /// Positions up to one.
    AtMost,
    /// Positions from one to another, as the first one and how many follow.
    Range,
    /// Likewise, but they may go on through the greatest and the least. Any range can be said so.
    Cyclic,
    /// That there is no value.
    Absence,
    /// A value's code, up to 16 times so many.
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

    /// Whether entries can be put in the order of their positions.
    pub(crate) fn has_order(self) -> bool {
        match self {
            ColumnLayout::AtLeast | ColumnLayout::AtMost | ColumnLayout::Range => true,
            ColumnLayout::Cyclic | ColumnLayout::Absence | ColumnLayout::Codes(_) => false,
        }
    }

    /// What its columns are about in a group of this form.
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

/// How ranges stand in the columns of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Form {
    /// Each in as few columns as its ends need, and in order. That is fastest for many entries.
    Tight,
    /// All as [`ColumnLayout::Cyclic`]. So one group takes what would be many small ones.
    Loose,
}

/// One predicate of an entry as columns take it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EncodedPredicate {
    pub(crate) view: u32,
    pub(crate) layout: ColumnLayout,
    /// As many as it takes columns in the tight form.
    words: [u16; 8],
    /// Its first position and the span.
    positions: [u16; 2],
    /// What it says about cells, and whether it surely is true of those strictly inside.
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
            | Kind::Outline => {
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
        let (word, is_range) = (rated.word(), rated.is_range());
        EncodedPredicate { view: rated.view, layout, words, positions: rated.positions, word, is_range, probability }
    }

    /// What it says in columns that are about this.
    pub(crate) fn words(&self, layout: ColumnLayout) -> &[u16] {
        if layout == ColumnLayout::Cyclic { &self.positions } else { &self.words[..layout.columns()] }
    }
}

/// The predicates of an entry as columns take them, the least likely first.
#[derive(Clone, Debug, Default)]
pub(crate) struct Shape {
    pub(crate) encoded: PerPredicate<EncodedPredicate>,
    /// Whether there is nothing else to test but the key.
    pub(crate) is_complete: bool,
}

impl Shape {
    /// Of predicates with the probability of each, given the key.
    pub(crate) fn new(rated: impl Iterator<Item = (RatedPredicate, f32)>) -> Shape {
        let mut shape = Shape { encoded: PerPredicate::new(), is_complete: true };
        for (rated, probability) in rated {
            shape.is_complete &= !matches!(rated.predicate.kind, Kind::Test | Kind::Formula | Kind::Outline);
            // Formulas share the slot of their first attribute. Groups tell predicates apart by their views.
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

    /// Whether there are columns at all.
    pub(crate) fn is_empty(&self) -> bool {
        self.encoded.is_empty()
    }

    /// What is said about cells. The words leave a doubt unless they say it all.
    pub(crate) fn words(&self) -> [u32; WORDS] {
        let mut words =
            std::array::from_fn(|index| self.encoded.get(index).map_or(ALWAYS_INSIDE, |encoded| encoded.word));
        if !(self.is_complete && self.encoded.iter().all(|encoded| encoded.is_range)) {
            words[WORDS - 1] = ALWAYS;
        }
        words
    }

    /// The positions of the first two [words](Shape::words), each as the first one above the span, if they say all that is to be tested.
    pub(crate) fn positions(&self) -> Option<[u32; 2]> {
        let mut all = [AROUND_ZERO; 2];
        for (positions, EncodedPredicate { positions: [first, span], .. }) in all.iter_mut().zip(&self.encoded) {
            *positions = u32::from(*first) << 16 | u32::from(*span);
        }
        // A cyclic range may take in the position of absence.
        let is_exact = |it: &EncodedPredicate| {
            it.word != ALWAYS && !matches!(it.layout, ColumnLayout::Codes(_) | ColumnLayout::Cyclic)
        };
        (self.is_complete && self.encoded.len() <= 2 && self.encoded.iter().all(is_exact)).then_some(all)
    }

    /// A hash of what the columns are about in a form, in whatever order; never [`UNKNOWN_SHAPE`].
    pub(crate) fn hash(&self, form: Form) -> u32 {
        let hash = |it: &EncodedPredicate| hash_number(u64::from(it.view) << 4 | it.layout.in_form(form).number(), 1);
        let sum = self.encoded.iter().map(hash).fold(u64::from(self.is_complete), u64::wrapping_add);
        ((sum >> 32) as u32 ^ sum as u32).max(UNKNOWN_SHAPE + 1)
    }
}
