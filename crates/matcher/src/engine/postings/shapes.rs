//! Shapes: what the predicates of an entry are about, and the words that say the rest of them.

use super::keys::{ALWAYS, SURELY, Weighed};
use super::ungrouped::{UNKNOWN_SHAPE, WORDS};
use crate::engine::Each;
use crate::engine::rows::Kind;
use enroute_tables::hash_number;

/// The most predicates that stand in columns; those beyond are tested in the row.
pub(crate) const MOST_COLUMNS: usize = 6;

/// The positions of the word [`SURELY`]. It is about slot 0, whose position is always zero.
const AROUND_ZERO: u32 = (u16::MAX as u32) << 16 | 2;

/// What a predicate in columns is about, and so how many columns it takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum About {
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

impl About {
    pub(crate) fn columns(self) -> usize {
        match self {
            About::Absence => 0,
            About::AtLeast | About::AtMost => 1,
            About::Range | About::Cyclic => 2,
            About::Codes(words) => usize::from(words),
        }
    }

    /// Whether entries can be put in the order of their positions.
    pub(crate) fn has_order(self) -> bool {
        match self {
            About::AtLeast | About::AtMost | About::Range => true,
            About::Cyclic | About::Absence | About::Codes(_) => false,
        }
    }

    /// What its columns are about in a group of this form.
    pub(crate) fn in_form(self, form: Form) -> About {
        if form == Form::Loose && self.has_order() { About::Cyclic } else { self }
    }

    fn number(self) -> u64 {
        match self {
            About::Codes(words) => words.into(),
            About::AtLeast => 9,
            About::AtMost => 10,
            About::Range => 11,
            About::Cyclic => 12,
            About::Absence => 13,
        }
    }
}

/// How ranges stand in the columns of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Form {
    /// Each in as few columns as its ends need, and in order. That is fastest for many entries.
    Tight,
    /// All as [`About::Cyclic`]. So one group takes what would be many small ones.
    Loose,
}

/// One predicate of an entry as columns take it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cellular {
    pub(crate) view: u32,
    pub(crate) about: About,
    /// As many as it takes columns in the tight form.
    words: [u16; 8],
    /// Its first position and the span.
    positions: [u16; 2],
    /// What it says about cells, and whether it surely is true of those strictly inside.
    word: u32,
    is_range: bool,
    probability: f32,
}

impl Cellular {
    fn new(weighed: &Weighed, probability: f32) -> Cellular {
        let [first, span] = weighed.positions;
        let mut words = [first, span, 0, 0, 0, 0, 0, 0];
        let about = match weighed.predicate.kind {
            Kind::Mask | Kind::WideMask => {
                let mask = weighed.predicate.mask();
                words = std::array::from_fn(|word| (mask >> (16 * word)) as u16);
                About::Codes(match mask.leading_zeros() {
                    0..64 => 8,
                    64..112 => 4,
                    _ => 1,
                })
            }
            Kind::Absent => About::Absence,
            Kind::Outside | Kind::NotCodes => About::Cyclic,
            Kind::Codes
            | Kind::Keys
            | Kind::KeysWithLows
            | Kind::Edges
            | Kind::Test
            | Kind::Formula
            | Kind::Outline => {
                if first + span == u16::MAX {
                    About::AtLeast
                } else if first < 1 << 8 {
                    words[0] = first + span;
                    About::AtMost
                } else {
                    About::Range
                }
            }
        };
        let (word, is_range) = (weighed.word(), weighed.is_range());
        Cellular { view: weighed.view, about, words, positions: weighed.positions, word, is_range, probability }
    }

    /// What it says in columns that are about this.
    pub(crate) fn words(&self, about: About) -> &[u16] {
        if about == About::Cyclic { &self.positions } else { &self.words[..about.columns()] }
    }
}

/// The predicates of an entry as columns take them, the least likely first.
#[derive(Clone, Debug, Default)]
pub(crate) struct Shape {
    pub(crate) cellular: Each<Cellular>,
    /// Whether there is nothing else to test but the key.
    pub(crate) is_complete: bool,
}

impl Shape {
    /// Of predicates with the probability of each, given the key.
    pub(crate) fn new(weighed: impl Iterator<Item = (Weighed, f32)>) -> Shape {
        let mut shape = Shape { cellular: Each::new(), is_complete: true };
        for (weighed, probability) in weighed {
            shape.is_complete &= !matches!(weighed.predicate.kind, Kind::Test | Kind::Formula | Kind::Outline);
            // Formulas share the slot of their first attribute. Groups tell predicates apart by their views.
            if shape.cellular.iter().any(|other| other.view == weighed.view) {
                shape.is_complete = false;
                continue;
            }
            let place = shape.cellular.partition_point(|other| other.probability <= probability);
            shape.cellular.insert(place, Cellular::new(&weighed, probability));
            shape.is_complete &= shape.cellular.len() <= MOST_COLUMNS;
            shape.cellular.truncate(MOST_COLUMNS);
        }
        shape
    }

    /// Whether there are columns at all.
    pub(crate) fn is_empty(&self) -> bool {
        self.cellular.is_empty()
    }

    /// What is said about cells. The words leave a doubt unless they say it all.
    pub(crate) fn words(&self) -> [u32; WORDS] {
        let mut words = std::array::from_fn(|place| self.cellular.get(place).map_or(SURELY, |cellular| cellular.word));
        if !(self.is_complete && self.cellular.iter().all(|cellular| cellular.is_range)) {
            words[WORDS - 1] = ALWAYS;
        }
        words
    }

    /// The positions of the first two [words](Shape::words), each as the first one above the span, if they say all that is to be tested.
    pub(crate) fn positions(&self) -> Option<[u32; 2]> {
        let mut all = [AROUND_ZERO; 2];
        for (positions, Cellular { positions: [first, span], .. }) in all.iter_mut().zip(&self.cellular) {
            *positions = u32::from(*first) << 16 | u32::from(*span);
        }
        // A cyclic range may take in the position of absence.
        let is_told = |it: &Cellular| it.word != ALWAYS && !matches!(it.about, About::Codes(_) | About::Cyclic);
        (self.is_complete && self.cellular.len() <= 2 && self.cellular.iter().all(is_told)).then_some(all)
    }

    /// A hash of what the columns are about in a form, in whatever order; never [`UNKNOWN_SHAPE`].
    pub(crate) fn hash(&self, form: Form) -> u32 {
        let hash = |it: &Cellular| hash_number(u64::from(it.view) << 4 | it.about.in_form(form).number(), 1);
        let sum = self.cellular.iter().map(hash).fold(u64::from(self.is_complete), u64::wrapping_add);
        ((sum >> 32) as u32 ^ sum as u32).max(UNKNOWN_SHAPE + 1)
    }
}
