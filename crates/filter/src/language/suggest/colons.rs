//! Conditions in the style of search boxes, YAML and JSON: `dest: SFO`, `delay:>60`, `{"dest": "SFO"}`.

use super::pieces::{Dates, Piece, tokenise};
use super::spellings::{begins_condition, ends_condition, is};
use crate::language::lexer::is_bare_name;
use crate::language::print::string_literal;

/// Splits off each colon that ends the first name of a condition. In `dc:title = 'x'` the colon stays in the name.
pub(super) fn split(pieces: &[Piece], dates: Dates) -> Vec<Piece> {
    let mut split = Vec::with_capacity(pieces.len());
    for (at, piece) in pieces.iter().enumerate() {
        if let Piece::Name(text) = piece
            && let Some((name, value)) = text.split_once(':')
            && is_bare_name(&name.replace('-', "_"))
            && begins_condition(pieces, at)
            && (value.is_empty() || ends_condition(pieces, at))
        {
            split.push(Piece::Name(name.to_owned()));
            if !pieces.get(at + 1).is_some_and(|next| is(next, "cmp")) {
                split.push(Piece::Symbol(":".to_owned()));
            }
            split.extend(tokenise(value, dates));
        } else {
            split.push(piece.clone());
        }
    }
    split
}

/// Turns each colon after a name into `=`, and the words that follow it into a string.
pub(super) fn compare(pieces: &mut [Piece]) {
    for at in 0..pieces.len() {
        if let [Piece::Name(name) | Piece::DoubleQuoted(name), colon, value, ..] = &pieces[at..]
            && is(colon, ":")
        {
            let value = match value {
                // Several conditions without a connective are ambiguous: they could mean AND or OR.
                Piece::Name(words) if words.contains(' ') && words.contains(':') => continue,
                Piece::Name(words) => Piece::Value(string_literal(words)),
                other => other.clone(),
            };
            let compared = [Piece::Name(name.clone()), Piece::Symbol("=".to_owned()), value];
            pieces[at..at + 3].clone_from_slice(&compared);
        }
    }
}
