//! Conditions as search boxes, YAML and JSON have them: `dest: SFO`, `delay:>60`, `{"dest": "SFO"}`.

use super::super::lexer::is_bare_name;
use super::super::print::string_literal;
use super::pieces::{Dates, Piece, cut};
use super::spellings::{begins_condition, ends_condition, is};

/// Makes a piece of each colon that ends the first name of a condition. In `dc:title = 'x'` it stays a part of the name.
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
            split.extend(cut(value, dates));
        } else {
            split.push(piece.clone());
        }
    }
    split
}

/// Makes a comparison of each colon behind a name. The words behind it are a string.
pub(super) fn compare(pieces: &mut [Piece]) {
    for at in 0..pieces.len() {
        if let [Piece::Name(name) | Piece::DoubleQuoted(name), colon, value, ..] = &pieces[at..]
            && is(colon, ":")
        {
            let value = match value {
                // Several conditions with nothing between them: that may be AND or OR.
                Piece::Name(words) if words.contains(' ') && words.contains(':') => continue,
                Piece::Name(words) => Piece::Value(string_literal(words)),
                other => other.clone(),
            };
            let compared = [Piece::Name(name.clone()), Piece::Symbol("=".to_owned()), value];
            pieces[at..at + 3].clone_from_slice(&compared);
        }
    }
}
