//! Pattern matching in time linear in the text, even for highly repetitive inputs.
//!
//! The pattern is split at each `%` into pieces, and each piece is searched for once, starting where the previous one
//! ended. A piece is split into parts: the literals between its `_`, or, if there are many short ones, chunks that fit
//! a bit set. One pass over the text finds all occurrences of a part, and the piece matches where all its parts line
//! up.

use super::Symbol;
use std::collections::HashMap;

/// Returns whether `text` matches. The text may contain wildcards, which match only wildcards at least as general.
///
/// Each piece takes one pass over the text per `_` or per 512 symbols, whichever is fewer.
pub(super) fn matches_symbols(pattern: &[Symbol], text: &[Symbol]) -> bool {
    let mut pieces = pattern.split(|symbol| *symbol == Symbol::Many);
    let (first, last) = (pieces.next().unwrap_or_default(), pieces.next_back());
    let Some(last) = last else { return text.len() == first.len() && begins_with(text, first) };
    let Some(between) = text.len().checked_sub(last.len()).filter(|end| first.len() <= *end) else { return false };
    let (start, end) = text.split_at(between);
    if !begins_with(start, first) || !begins_with(end, last) {
        return false;
    }
    let mut rest = &start[first.len()..];
    pieces.all(|piece| {
        let found = find(piece, rest);
        rest = &rest[found.map_or(rest.len(), |at| at + piece.len())..];
        found.is_some()
    })
}

fn begins_with(text: &[Symbol], piece: &[Symbol]) -> bool {
    let fits = |(symbol, found): (&Symbol, &Symbol)| match symbol {
        Symbol::One => *found != Symbol::Many,
        Symbol::Char(_) | Symbol::Many => symbol == found,
    };
    piece.len() <= text.len() && piece.iter().zip(text).all(fits)
}

/// Returns the first position at which a piece matches.
fn find(piece: &[Symbol], text: &[Symbol]) -> Option<usize> {
    let parts = parts(piece);
    let mut begin = 0;
    // A piece cannot match across a `%` in the text.
    for stretch in text.split(|symbol| *symbol == Symbol::Many) {
        let mut from = 0;
        while from + piece.len() <= stretch.len() {
            // The window is large enough to amortise the piece's length, and small enough to read little beyond a
            // match.
            let window = &stretch[from..stretch.len().min(from + 3 * piece.len() + 64)];
            if let Some(at) = first_in_window(piece.len(), &parts, window) {
                return Some(begin + from + at);
            }
            from += window.len() - piece.len() + 1;
        }
        begin += stretch.len() + 1;
    }
    None
}

fn first_in_window(length: usize, parts: &[Part<'_>], window: &[Symbol]) -> Option<usize> {
    // For each candidate start, the number of parts that match so far.
    let mut in_place = vec![0; window.len() - length + 1];
    for (index, part) in parts.iter().enumerate() {
        let reach = &window[part.offset..part.offset + part.symbols.len() + in_place.len() - 1];
        let mut is_found = false;
        part.for_each_match(reach, |at| {
            if in_place[at] == index {
                in_place[at] += 1;
                is_found = true;
            }
        });
        if !is_found {
            return None;
        }
    }
    in_place.iter().position(|count| *count == parts.len())
}

struct Part<'a> {
    /// Offset in the piece.
    offset: usize,
    symbols: &'a [Symbol],
    is_literal: bool,
}

fn parts(piece: &[Symbol]) -> Vec<Part<'_>> {
    let mut literals = Vec::new();
    let mut offset = 0;
    for symbols in piece.split(|symbol| *symbol == Symbol::One) {
        if !symbols.is_empty() {
            literals.push(Part { offset, symbols, is_literal: true });
        }
        offset += symbols.len() + 1;
    }
    if literals.len() <= piece.len().div_ceil(Bits::COUNT) {
        return literals;
    }
    let chunks = piece.chunks(Bits::COUNT).enumerate();
    chunks.map(|(index, symbols)| Part { offset: index * Bits::COUNT, symbols, is_literal: false }).collect()
}

impl Part<'_> {
    /// Reports each position at which the part matches, in ascending order. The text must not contain `%`.
    fn for_each_match(&self, text: &[Symbol], found: impl FnMut(usize)) {
        if self.is_literal {
            kmp_search(self.symbols, text, found)
        } else {
            shift_and_search(self.symbols, text, found)
        }
    }
}

/// Knuth-Morris-Pratt search.
fn kmp_search(literal: &[Symbol], text: &[Symbol], mut found: impl FnMut(usize)) {
    // `borders[i]` is the length of the longest proper prefix of `literal[..=i]` that is also its suffix.
    let mut borders = vec![0; literal.len()];
    let grown = |borders: &[usize], mut read: usize, symbol: Symbol| {
        while read > 0 && literal.get(read) != Some(&symbol) {
            read = borders[read - 1];
        }
        read + usize::from(literal[read] == symbol)
    };
    for end in 1..literal.len() {
        borders[end] = grown(&borders, borders[end - 1], literal[end]);
    }
    let mut read = 0;
    for (index, &symbol) in text.iter().enumerate() {
        read = grown(&borders, read, symbol);
        if read == literal.len() {
            found(index + 1 - read);
        }
    }
}

/// A bit set with one bit per symbol of a chunk.
#[derive(Clone, Copy)]
struct Bits([u64; 8]);

impl Bits {
    const COUNT: usize = 8 * u64::BITS as usize;

    fn set(&mut self, index: usize) {
        self.0[index / 64] |= 1 << (index % 64);
    }

    fn has(&self, index: usize) -> bool {
        self.0[index / 64] >> (index % 64) & 1 != 0
    }

    /// Shifts left by one, sets the lowest bit, and applies the mask.
    fn advanced(&self, mask: &Bits) -> Bits {
        let below = |index: usize| if index == 0 { 1 } else { self.0[index - 1] >> 63 };
        Bits(std::array::from_fn(|index| (self.0[index] << 1 | below(index)) & mask.0[index]))
    }
}

/// Shift-and search (Baeza-Yates and Gonnet), which tracks the prefixes of the chunk that end at the current position.
fn shift_and_search(chunk: &[Symbol], text: &[Symbol], mut found: impl FnMut(usize)) {
    let mut ones = Bits([0; 8]);
    for index in (0..chunk.len()).filter(|&index| chunk[index] == Symbol::One) {
        ones.set(index);
    }
    // For each character, the chunk positions that it matches. ASCII characters use the array.
    let mut common = [ones; 128];
    let mut others: HashMap<char, Bits> = HashMap::new();
    for (index, symbol) in chunk.iter().enumerate() {
        if let Symbol::Char(char) = symbol {
            common.get_mut(*char as usize).unwrap_or_else(|| others.entry(*char).or_insert(ones)).set(index);
        }
    }
    let mask = |symbol: &Symbol| match symbol {
        Symbol::Char(char) => common.get(*char as usize).or_else(|| others.get(char)).unwrap_or(&ones),
        Symbol::One | Symbol::Many => &ones,
    };
    let mut read = Bits([0; 8]);
    for (index, symbol) in text.iter().enumerate() {
        read = read.advanced(mask(symbol));
        if read.has(chunk.len() - 1) {
            found(index + 1 - chunk.len());
        }
    }
}
