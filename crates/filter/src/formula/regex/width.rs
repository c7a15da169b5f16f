//! Bounds the states of an expression that can be active together, which is the work for one byte in the worst case.
//!
//! The number of all states would be far too high for a list of words: a further match of a word can be under way only
//! where the word repeats its first letter.

use super::syntax::sequence;
use regex_syntax::hir::{Class, Hir, HirKind};

pub(super) fn of(hir: &Hir) -> usize {
    // The first byte of the word that is being read, in lowercase.
    let mut first = None;
    let mut width = 1_usize;
    for part in sequence(hir) {
        let mut of_letter = |byte: u8| usize::from(*first.get_or_insert(byte | 0x20) == byte | 0x20);
        let more = match part.kind() {
            HirKind::Literal(literal) => literal.0.iter().copied().map(of_letter).sum(),
            HirKind::Class(Class::Bytes(class))
                if let [upper, lower] = class.ranges()
                    && upper.len() + lower.len() == 2
                    && upper.start() | 0x20 == lower.start() =>
            {
                of_letter(lower.start())
            }
            other => usize::from(first.take().is_some()).saturating_add(of_other(other)),
        };
        width = width.saturating_add(more);
    }
    width
}

fn of_other(kind: &HirKind) -> usize {
    match kind {
        HirKind::Class(Class::Unicode(class)) => 1 + class.ranges().len() / 8,
        HirKind::Repetition(it) => of(&it.sub).saturating_mul(it.max.unwrap_or(it.min).max(1) as usize),
        HirKind::Capture(capture) => of(&capture.sub),
        HirKind::Alternation(parts) | HirKind::Concat(parts) => parts.iter().map(of).fold(0, usize::saturating_add),
        HirKind::Empty | HirKind::Literal(_) | HirKind::Class(Class::Bytes(_)) | HirKind::Look(_) => 1,
    }
}
