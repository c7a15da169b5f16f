//! Cells: hashed runs of adjacent values.
//!
//! A *grid* divides the values of one type into cells, so a value is in at most one cell of each grid. An interval is
//! covered by a few cells of about its own width. An index lists a set under those cells and remembers their grids. It
//! then finds the sets that may contain a value with one lookup for each grid in use.
//!
//! | values | grids |
//! | --- | --- |
//! | numbers, times | runs of 4^n ordinals, each also shifted by half a run, so that one cell covers any interval |
//! | strings | whole strings, and the prefixes of each length |

use super::shared_bytes;
use crate::{Number, StringTerm, Timestamp, ValueRef, ValueSet};
use enroute_collections::Order;
use std::hash::{BuildHasher, Hash};

/// The low bits of an ordinal. They separate the up to 1,025 integers that round to the same float.
const RESIDUAL_BITS: u32 = 11;
/// The widest cells span a factor of four between numbers, or 104 days. Wider ones would rule out too little.
const MAX_LEVEL: u8 = 64;
/// Longer prefixes are truncated. This limits the number of grids, and with it the cost of a lookup.
const MAX_PREFIX_BYTES: usize = 256;
/// The most cells for one interval of strings.
const MAX_STRING_CELLS: u8 = 4;

/// One way to divide the values of a type into cells.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Grid {
    /// Runs of 2^level ordinals of numbers. An odd level has the runs of the next one, shifted by half.
    Number(u8),
    /// The same for times.
    Time(u8),
    /// Strings by this many leading bytes.
    Prefix(u16),
    /// Single strings.
    String,
}

/// One cell of a grid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Cell {
    /// The grid that has the cell.
    pub grid: Grid,
    /// Identifies the cell among those of all grids, apart from collisions. It is the same in every run.
    pub hash: u32,
}

impl Cell {
    fn new(grid: Grid, place: impl Hash) -> Cell {
        Cell { grid, hash: foldhash::quality::FixedState::default().hash_one((grid, place)) as u32 }
    }

    /// Returns the smallest cell that contains `first..=last`, or `None` if the interval is too wide.
    pub fn around_numbers(first: Number, last: Number) -> Option<Cell> {
        Cell::around(Grid::Number, number_ordinal(first), number_ordinal(last))
    }

    /// Like [`Cell::around_numbers`], for times.
    pub fn around_times(first: Timestamp, last: Timestamp) -> Option<Cell> {
        Cell::around(Grid::Time, time_ordinal(first), time_ordinal(last))
    }

    fn around(grid: fn(u8) -> Grid, first: i128, last: i128) -> Option<Cell> {
        let least = (last - first).checked_ilog2().unwrap_or(0) as u8;
        let level = (least..=MAX_LEVEL).find(|&level| run(level, first) == run(level, last))?;
        Some(Cell::new(grid(level), run(level, first)))
    }

    fn of_prefix(prefix: &[u8]) -> Cell {
        let prefix = &prefix[..prefix.len().min(MAX_PREFIX_BYTES)];
        Cell::new(Grid::Prefix(prefix.len() as u16), prefix)
    }
}

impl Grid {
    /// Returns the cell that contains a value, if there is one.
    fn cell_of(self, value: ValueRef<'_>) -> Option<Cell> {
        Some(match self {
            Grid::Number(level) => {
                let number = match value {
                    ValueRef::Int(int) => Number::from(int),
                    ValueRef::Float(float) => Number::from_f64(float)?,
                    ValueRef::Bool(_) | ValueRef::String(_) | ValueRef::Time(_) => return None,
                };
                Cell::new(self, run(level, number_ordinal(number)))
            }
            Grid::Time(level) => {
                let ValueRef::Time(time) = value else { return None };
                Cell::new(self, run(level, time_ordinal(time)))
            }
            Grid::Prefix(length) => Cell::of_prefix(value.as_str()?.as_bytes().get(..usize::from(length))?),
            Grid::String => Cell::new(self, value.as_str()?),
        })
    }
}

/// The grids that an index has used for one attribute.
#[derive(Clone, Debug, Default)]
pub struct Grids(Box<[Grid]>);

impl Grids {
    /// Adds a grid, unless it is present.
    pub fn insert(&mut self, grid: Grid) {
        if let Err(at) = self.0.binary_search(&grid) {
            self.0 = [&self.0[..at], &[grid], &self.0[at..]].concat().into();
        }
    }

    /// Returns whether there is no grid.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the cells that contain a value.
    pub fn cells_of(&self, value: ValueRef<'_>) -> impl Iterator<Item = Cell> {
        self.0.iter().filter_map(move |grid| grid.cell_of(value))
    }

    /// Returns the allocated memory in bytes.
    pub fn memory_usage(&self) -> usize {
        size_of_val(&*self.0)
    }
}

/// Returns distinct cells that together contain the set. Returns `None` if it has booleans or a wide interval.
pub fn cells(set: &ValueSet) -> Option<Vec<Cell>> {
    let mut cells = set.bools().is_empty().then(Vec::new)?;
    for (first, last) in set.numbers().intervals() {
        cells.push(Cell::around_numbers(first, last)?);
    }
    for (first, last) in set.times().intervals() {
        cells.push(Cell::around_times(first, last)?);
    }
    for (first, end) in set.strings().intervals().chain(set.strings().terms().iter().flat_map(StringTerm::within)) {
        add_string_cells(first, end?, &mut cells)?;
    }
    cells.order_by_key(|cell| (cell.hash, cell.grid));
    cells.dedup();
    Some(cells)
}

/// Adds the cells of the strings from `first` up to the exclusive `end`. Returns `None` if they have no common prefix
/// and many different first bytes.
fn add_string_cells(first: &str, end: &str, cells: &mut Vec<Cell>) -> Option<()> {
    let (prefix, rest) = first.as_bytes().split_at(shared_bytes(first, end));
    match (rest, &end.as_bytes()[prefix.len()..]) {
        ([], [0]) => cells.push(Cell::new(Grid::String, first)),
        // The common prefix alone would be shared by all narrow intervals across a carry, such as `0999` to `1000`.
        (&[low, ..], &[high, ..]) if high - low < MAX_STRING_CELLS => {
            cells.extend((low..=high).map(|byte| Cell::of_prefix(&[prefix, &[byte]].concat())));
        }
        _ if prefix.is_empty() => return None,
        _ => cells.push(Cell::of_prefix(prefix)),
    }
    Some(())
}

/// Maps numbers to distinct integers in the same order.
fn number_ordinal(number: Number) -> i128 {
    let float = number.to_f64_rounded();
    let magnitude = i128::from(float.abs().to_bits()) << RESIDUAL_BITS;
    let residual = if let ValueRef::Int(int) = number.to_value() { i128::from(int) - float as i128 } else { 0 };
    residual + if float < 0.0 { -magnitude } else { magnitude }
}

fn time_ordinal(time: Timestamp) -> i128 {
    i128::from(time.0) << RESIDUAL_BITS
}

/// Returns the number of the run that contains an ordinal.
fn run(level: u8, ordinal: i128) -> i128 {
    let is_shifted = level % 2;
    (ordinal + (i128::from(is_shifted) << level)) >> (level + is_shifted)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Comparison, Test};

    /// Checks the open and the closed interval between each pair of values.
    fn assert_cells_contain_intervals(values: &[ValueRef<'_>]) {
        for (&first, &last) in values.iter().flat_map(|first| values.iter().map(move |last| (first, last))) {
            for (from, to) in
                [(Comparison::Ge, Comparison::Le), (Comparison::Ge, Comparison::Lt), (Comparison::Gt, Comparison::Lt)]
            {
                let set = ValueSet::compare(from, first).intersection(&ValueSet::compare(to, last));
                for &value in values.iter().filter(|value| set.contains(**value)) {
                    assert_ne!(finds(&set, value), Some(false), "{value:?} in {set:?}");
                }
            }
            assert_eq!(finds(&ValueSet::one_of([first]), last), Some(ValueSet::one_of([first]).contains(last)));
        }
    }

    fn finds(set: &ValueSet, value: ValueRef<'_>) -> Option<bool> {
        Some(cells(set)?.iter().any(|cell| cell.grid.cell_of(value) == Some(*cell)))
    }

    #[test]
    fn cells_contain_intervals_of_numbers_and_times() {
        let centres = [i64::MIN, -(1 << 53), 0, 356_938_035_000_000, 1 << 53, 1 << 62, i64::MAX];
        let ints =
            centres.iter().flat_map(|centre| [-513, -512, -1, 0, 1, 512, 513].map(|by| centre.saturating_add(by)));
        let floats = [0.0, 5e-324, 0.5, 1.0, 2_f64.powi(63), f64::MAX, f64::INFINITY];
        let floats = floats.into_iter().flat_map(|float| [float, -float]).map(ValueRef::Float);
        assert_cells_contain_intervals(&Vec::from_iter(ints.clone().map(ValueRef::Int).chain(floats)));
        assert_cells_contain_intervals(&Vec::from_iter(ints.map(|int| ValueRef::Time(Timestamp(int)))));
    }

    #[test]
    fn cells_contain_intervals_of_strings() {
        let ends =
            ["", "\0", "\0\0", "\u{1}", "a", "a\0", "az", "b", "b\0", "ba", "d", "e", "п", "пa", "р", "\u{10ffff}"];
        let starts = [0, 1, MAX_PREFIX_BYTES - 1, MAX_PREFIX_BYTES].map(|length| "a".repeat(length));
        let strings = Vec::from_iter(starts.iter().flat_map(|start| ends.map(|end| format!("{start}{end}"))));
        assert_cells_contain_intervals(&Vec::from_iter(strings.iter().map(|string| ValueRef::String(string))));
    }

    #[test]
    fn a_cell_is_at_most_eight_times_as_wide_as_its_interval() {
        for (first, width) in (4_155_500_000_i64..).step_by(37).zip(1..500) {
            let Test::In(set) = Test::between(first, first + width) else { panic!("a range is a set") };
            for outside in [first - 8 * width, first + 8 * width] {
                assert_eq!(finds(&set, ValueRef::Int(outside)), Some(false), "{first} + {width}");
            }
        }
    }
}
