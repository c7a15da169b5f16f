//! The table of foreign spellings and their replacements.

use super::pieces::Piece;
use crate::language::lexer::is_bare_name;
use crate::language::print::string_literal;

/// Pairs of a typed spelling and its replacement. `name`, `value` and `cmp` match any attribute, literal and comparison
/// operator. `$1` is the first matched piece, and `'$1'` is that piece as a string. A spelling must precede its
/// prefixes.
const SPELLINGS: [(&str, &str); 72] = [
    // Other keyboards and word processors.
    ("≥", ">="),
    ("≤", "<="),
    ("≠", "<>"),
    ("＝", "="),
    ("＜", "<"),
    ("＞", ">"),
    ("（", "("),
    ("）", ")"),
    ("，", ","),
    ("、", ","),
    ("−", "-"),
    ("–", "-"),
    ("∧", "AND"),
    ("∨", "OR"),
    ("¬", "NOT"),
    ("∈", "IN"),
    // Typos, and operators of other languages.
    ("=>", ">="),
    ("=<", "<="),
    ("=!", "<>"),
    ("><", "<>"),
    ("~=", "<>"),
    ("===", "="),
    ("!==", "<>"),
    (":=", "="),
    ("&", "AND"),
    ("|", "OR"),
    (";", ""),
    ("[", "("),
    ("]", ")"),
    ("{", "("),
    ("}", ")"),
    // NULL and booleans.
    // In SQL these two are also true if the value is absent.
    ("name IS NOT TRUE", "( $1 <> $4 OR $1 IS NULL )"),
    ("name IS NOT FALSE", "( $1 <> $4 OR $1 IS NULL )"),
    ("IS NOT value", "<> $3"),
    ("IS value", "= $2"),
    ("IS NOT NONE", "IS NOT NULL"),
    ("IS NONE", "IS NULL"),
    ("IS NIL", "IS NULL"),
    ("IS NOT EMPTY", "<> ''"),
    ("IS EMPTY", "= ''"),
    ("= NULL", "IS NULL"),
    ("== NULL", "IS NULL"),
    ("!= NULL", "IS NOT NULL"),
    ("<> NULL", "IS NOT NULL"),
    ("name EXISTS", "EXISTS $1"),
    // Words for operators.
    ("XOR", "<>"),
    ("name EQUALS value", "$1 = $3"),
    ("name EQ value", "$1 = $3"),
    ("name NE value", "$1 <> $3"),
    ("name NEQ value", "$1 <> $3"),
    ("name GT value", "$1 > $3"),
    ("name GE value", "$1 >= $3"),
    ("name GTE value", "$1 >= $3"),
    ("name LT value", "$1 < $3"),
    ("name LE value", "$1 <= $3"),
    ("name LTE value", "$1 <= $3"),
    ("name STARTSWITH value", "$1 PREFIX $3"),
    ("name STARTS WITH value", "$1 PREFIX $4"),
    ("name BEGINS WITH value", "$1 PREFIX $4"),
    ("name ENDSWITH value", "$1 SUFFIX $3"),
    ("name ENDS WITH value", "$1 SUFFIX $4"),
    ("name INCLUDES value", "$1 CONTAINS $3"),
    // Arrays and missing values in other dialects of SQL.
    ("value = ANY ( name )", "$1 IN $5"),
    ("value <> ALL ( name )", "$1 NOT IN $5"),
    ("name HAS value", "$3 IN $1"),
    ("ARRAY_CONTAINS ( name , value )", "$5 IN $3"),
    ("ARRAY_LENGTH (", "SIZE ("),
    ("CARDINALITY (", "SIZE ("),
    ("IFNULL (", "COALESCE ("),
    ("NVL (", "COALESCE ("),
    ("<=>", "IS NOT DISTINCT FROM"),
    // Two comparisons in one.
    ("value cmp name cmp value", "$1 $2 $3 AND $3 $4 $5"),
];

/// Returns the replacement for a character that cannot start a token.
pub(in crate::language) fn character(typed: char) -> Option<&'static str> {
    let mut encoded = [0; 4];
    let typed = typed.encode_utf8(&mut encoded);
    SPELLINGS.iter().find(|(spelling, meant)| *spelling == typed && !meant.is_empty()).map(|(_, meant)| *meant)
}

/// Rewrites the pieces in filter syntax.
pub(super) fn replace(mut pieces: Vec<Piece>) -> Vec<Piece> {
    recognise_unreserved_words(&mut pieces);
    // Keep only the condition of an SQL query.
    if let Some(at) = pieces.iter().position(|piece| is(piece, "name") && is(piece, "WHERE")) {
        pieces.drain(..=at);
    }
    recognise_names(&mut pieces);
    for (typed, meant) in SPELLINGS {
        let typed: Vec<&str> = typed.split(' ').collect();
        let mut rest = pieces.as_slice();
        let mut replaced = Vec::with_capacity(pieces.len());
        while let Some(first) = rest.first() {
            if rest.len() >= typed.len() && rest.iter().zip(&typed).all(|(piece, word)| is(piece, word)) {
                replaced.extend(meant.split_whitespace().map(|word| expand(word, rest)));
                rest = &rest[typed.len()..];
            } else {
                replaced.push(first.clone());
                rest = &rest[1..];
            }
        }
        pieces = replaced;
    }
    let mut pieces = join_names(pieces);
    quote_values(&mut pieces);
    pieces
}

/// Returns whether a piece matches a word of the table.
pub(super) fn is(piece: &Piece, word: &str) -> bool {
    match (word, piece) {
        ("name", Piece::Name(_)) | ("value", Piece::Value(_) | Piece::DoubleQuoted(_)) => true,
        ("cmp", Piece::Symbol(symbol)) => ["=", "==", "<>", "!=", "<", "<=", ">", ">="].contains(&symbol.as_str()),
        (_, Piece::Symbol(text) | Piece::Name(text) | Piece::Value(text)) => text.eq_ignore_ascii_case(word),
        _ => false,
    }
}

/// Returns whether the piece at this index starts a condition.
pub(super) fn begins_condition(pieces: &[Piece], at: usize) -> bool {
    let before = pieces[..at].iter().rfind(|piece| !is(piece, "(") && !is(piece, "{"));
    before.is_none_or(|before| joins(before) || ["NOT", "!", "WHERE"].iter().any(|word| is(before, word)))
}

/// Returns whether the piece at this index ends a condition.
pub(super) fn ends_condition(pieces: &[Piece], at: usize) -> bool {
    pieces[at + 1..].iter().find(|piece| !is(piece, ")") && !is(piece, "}")).is_none_or(joins)
}

fn joins(piece: &Piece) -> bool {
    ["AND", "OR", "&&", "||", "&", "|"].iter().any(|word| is(piece, word))
}

/// Expands one word of a replacement, given the matched pieces.
fn expand(word: &str, typed: &[Piece]) -> Piece {
    let place = word.trim_matches('\'').strip_prefix('$').and_then(|place| place.parse::<usize>().ok());
    match place.map(|place| &typed[place - 1]) {
        Some(Piece::Name(name)) if word.starts_with('\'') => Piece::Value(string_literal(name)),
        Some(piece) => piece.clone(),
        None => Piece::Symbol(word.to_owned()),
    }
}

/// Recognises the words that are not reserved by their position, so that they are not joined with a name beside them.
fn recognise_unreserved_words(pieces: &mut [Piece]) {
    /// Each phrase with the index of its word.
    const PHRASES: [(&str, usize); 6] = [
        ("ANY ( name IN name WHERE", 5),
        ("ALL ( name IN name WHERE", 5),
        ("name ILIKE value", 1),
        ("name MATCHES value", 1),
        ("IS DISTINCT FROM", 2),
        ("IS NOT DISTINCT FROM", 3),
    ];
    // The words from AS to the closing parenthesis of a cast are its type.
    let (mut has_cast, mut is_type) = (false, false);
    for at in 1..pieces.len() {
        has_cast |= is(&pieces[at], "(") && (is(&pieces[at - 1], "CAST") || is(&pieces[at - 1], "TRY_CAST"));
        let follows_value = !matches!(pieces[at - 1], Piece::Symbol(_)) || is(&pieces[at - 1], ")");
        is_type = is(&pieces[at], "name") && (is_type || has_cast && follows_value && is(&pieces[at], "AS"));
        if is_type && let Piece::Name(word) = &pieces[at] {
            pieces[at] = Piece::Symbol(word.clone());
        }
    }
    for (phrase, offset) in PHRASES {
        let words: Vec<&str> = phrase.split(' ').collect();
        for at in 0..(pieces.len() + 1).saturating_sub(words.len()) {
            if pieces[at..].iter().zip(&words).all(|(piece, word)| is(piece, word)) {
                pieces[at + offset] = Piece::Symbol(words[offset].to_owned());
            }
        }
    }
}

/// Recognises names by their position. SQL puts names in double quotes, and JSON names may be keywords.
fn recognise_names(pieces: &mut [Piece]) {
    for at in 0..pieces.len().saturating_sub(1) {
        let (before, after) = (at.checked_sub(1).map(|before| &pieces[before]), &pieces[at + 1]);
        let is_first = before.is_none_or(|before| ["AND", "OR", "NOT", "("].iter().any(|word| is(before, word)));
        let is_compared = is(after, "cmp") && pieces.get(at + 2).is_some_and(|other| is(other, "value"));
        let is_subject = |piece: &Piece| ["IN", "BETWEEN", "LIKE"].iter().any(|word| is(piece, word));
        match &pieces[at] {
            Piece::DoubleQuoted(text) | Piece::Symbol(text) if is_first && is_compared => {
                pieces[at] = Piece::Name(text.clone());
            }
            Piece::DoubleQuoted(text) if is_first && is_subject(after) => pieces[at] = Piece::Name(text.clone()),
            Piece::Value(_) if is_first && is(after, "cmp") => {
                if let Some(Piece::DoubleQuoted(text)) = pieces.get(at + 2) {
                    pieces[at + 2] = Piece::Name(text.clone());
                }
            }
            _ => {}
        }
    }
}

/// Adds missing quotes. If the right side of any comparison is not a valid bare name, as in `flight = UA-123`, all
/// names on right sides are treated as strings. Names in a list always are.
fn quote_values(pieces: &mut [Piece]) {
    let is_compared = |at: usize| at > 1 && is(&pieces[at - 2], "name") && is(&pieces[at - 1], "cmp");
    let is_odd = |at: &usize| matches!(&pieces[*at], Piece::Name(name) if !is_bare_name(name));
    let mut values: Vec<usize> = (0..pieces.len()).filter(|at| is_compared(*at)).collect();
    if !values.iter().any(is_odd) {
        values.clear();
    }
    let mut is_list = false;
    for at in 1..pieces.len() {
        is_list = (is_list && !is(&pieces[at], ")")) || (is(&pieces[at - 1], "IN") && is(&pieces[at], "("));
        values.extend(is_list.then_some(at));
    }
    for at in values {
        if let Piece::Name(text) = &pieces[at] {
            pieces[at] = Piece::Value(string_literal(text));
        }
    }
}

/// Joins adjacent names into one name with spaces.
fn join_names(pieces: Vec<Piece>) -> Vec<Piece> {
    let mut joined: Vec<Piece> = Vec::with_capacity(pieces.len());
    for piece in pieces {
        match (joined.last_mut(), piece) {
            (Some(Piece::Name(name)), Piece::Name(more)) => *name = format!("{name} {more}"),
            (_, piece) => joined.push(piece),
        }
    }
    joined
}
