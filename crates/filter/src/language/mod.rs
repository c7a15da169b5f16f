//! The filter language: text to syntax tree to canonical form, and back to text.
//!
//! ```text
//! filter     = ( or | "ENCODED" string ) EOF ;
//! or         = and { ("OR" | "||") and } ;
//! and        = unary { ("AND" | "&&") unary } ;
//! unary      = { "NOT" | "!" } primary ;
//! primary    = "(" or ")" | value | test | quantifier
//!            | "EXISTS" ( attr [".*"] | "(" attr [".*"] ")" )
//!            | "IN_CIDR" "(" value "," string ")" | "IN_POLYGON" "(" value "," value "," string ")" ;
//! test       = value cmp value
//!            | value ["NOT"] "IN" ( "(" value { "," value } ")" | parameter ) | literal ["NOT"] "IN" attr
//!            | value ["NOT"] "BETWEEN" value "AND" value
//!            | value ["NOT"] ("LIKE" | "ILIKE") string [ "ESCAPE" string ]
//!            | value ["NOT"] ("PREFIX" | "SUFFIX" | "CONTAINS" | "MATCHES") string
//!            | value ["NOT"] "CONTAINS" "WORD" ( string | "(" string { "," string } ")" )
//!            | (attr | cast) "IS" ["NOT"] "NULL" | value "IS" ["NOT"] "DISTINCT" "FROM" ( value | "NULL" ) ;
//! quantifier = ("ANY" | "ALL") "(" name "IN" attr "WHERE" or ")" ;
//! cmp        = "=" | "==" | "<>" | "!=" | "<" | "<=" | ">" | ">=" ;
//! value      = product { ("+" | "-") product } ;
//! product    = signed { ("*" | "/" | "%") signed } ;
//! signed     = { "+" | "-" } ( literal | attr { index } | name "(" value { "," value } ")" | "(" value ")" | cast ) ;
//! cast       = ("CAST" | "TRY_CAST") "(" value "AS" type ")" ;
//! index      = "[" ["-"] int "]" [ "." ( part { "." part } | "`" { any | "``" } "`" ) ] ;
//! attr       = ( name { "." part } | "`" { any | "``" } "`" | "[" { any | "]]" } "]" ) ["[]"] ;
//! part       = name { "-" name } ;
//! name       = (letter | "_" | "$") { letter | digit | "_" | "$" } ;
//! literal    = ["-" | "+"] (int | float) | string | "TRUE" | "FALSE" | "TIMESTAMP" string | parameter ;
//! parameter  = ":" (letter | "_" | "$") { letter | digit | "_" | "$" } ;
//! string     = "'" { any | "''" } "'" | '"' { any | '""' } '"' ;
//! ```
//!
//! Keywords are case-insensitive; names and strings are case-sensitive. A bare attribute means `= TRUE`. A dotted name
//! has no spaces, and its segments may be keywords. A name that is itself a keyword needs backticks or brackets, except
//! for `timestamp` and `exists`, which are keywords only before a string and a name respectively. The words of
//! functions, quantifiers, `ILIKE`, `MATCHES`, `WORD`, `ENCODED`, `DISTINCT FROM` and casts are not keywords: their
//! position identifies them.
//!
//! A parameter refers to a value supplied with the text. It may also replace the string after PREFIX, SUFFIX,
//! CONTAINS, WORD and MATCHES, and in IN_CIDR and IN_POLYGON.
//!
//! A constraint is UNKNOWN if its attribute is absent, NaN, or of a different type than its literal. AND, OR and NOT
//! follow Kleene logic, and an event matches only if the whole filter is TRUE. So `a <> 1` and `NOT (a = 1)` both skip
//! events without `a`. `IS NULL` is never UNKNOWN.

mod condition;
mod encoded;
mod error;
mod eventbridge;
mod explain;
mod expression;
mod hints;
mod join;
mod lexer;
mod lints;
mod lower;
mod parameters;
mod parser;
mod print;
mod reference;
mod rewrite;
mod suggest;

pub use error::{ParseError, ParseErrorKind};
pub use eventbridge::{EventBridgeError, EventBridgeFilter};
pub use explain::{Explanation, Warning, WarningKind};
#[cfg(test)]
pub(crate) use expression::order_of_int_and_float;
pub use expression::{Expression, Operator};
pub use hints::Hint;
pub use parameters::Bindings;

use crate::formula::{MAX_COMPILED_BYTES, MAX_REGEXES, MAX_WIDTH};
use crate::{Filter, Limit, LimitExceeded, Limits};
use condition::Condition;
use std::str::FromStr;

impl Filter {
    /// Parses a filter's text within the default limits.
    ///
    /// # Errors
    /// As [`Filter::parse_with`].
    pub fn parse(text: &str) -> Result<Filter, ParseError> {
        Filter::parse_with(text, &Limits::default())
    }

    /// Parses a filter's text within the given limits.
    ///
    /// # Errors
    /// Fails if the text is invalid, or if the text or its canonical form exceeds a limit.
    pub fn parse_with(text: &str, limits: &Limits) -> Result<Filter, ParseError> {
        parse_filter(text, &Bindings::new(), limits)
    }
}

impl crate::Formula {
    /// Parses a list such as `site, LOWER(device)`. This is internal to Enroute's crates.
    #[doc(hidden)]
    pub fn parse_list(text: &str) -> Result<Vec<Self>, ParseError> {
        parser::parse_values(text)
    }
}

fn parse_filter(text: &str, parameters: &Bindings, limits: &Limits) -> Result<Filter, ParseError> {
    encoded::parse(text, limits).unwrap_or_else(|| canonical(&parse_condition(text, parameters, limits)?, text, limits))
}

/// Parses a text into a syntax tree, substituting parameters. Errors include a suggested correction if there is one.
fn parse_condition(text: &str, parameters: &Bindings, limits: &Limits) -> Result<Condition, ParseError> {
    parser::parse(text, parameters, limits).map_err(|error| suggest::add(error, text, parameters, limits))
}

/// Lowers the syntax tree of `text` to the canonical form. Each later form applies only to a filter that the earlier
/// ones would refuse, so all others keep theirs.
fn canonical(condition: &Condition, text: &str, limits: &Limits) -> Result<Filter, ParseError> {
    let lowered = multiplied(condition, limits).or_else(|excess| {
        if is_lowered(excess.limit, limits) {
            return Err(excess);
        }
        let nest = |condition: &Condition| lower::lower_nested(condition, limits);
        nest(condition).or_else(|| nest(&joined(condition, join::Target::Encoding4)?)).ok_or(excess)
    });
    lowered.map_err(|excess| too_large(excess, text, limits))
}

/// Returns the canonical form if it needs no nested filters.
fn multiplied(condition: &Condition, limits: &Limits) -> Result<Filter, LimitExceeded> {
    lower::lower(condition, false, limits).or_else(|excess| {
        let lower_joined = |target| lower::lower(&joined(condition, target)?, false, limits).ok();
        let targets = [join::Target::Encoding3, join::Target::Encoding4];
        targets.into_iter().filter(|_| !is_lowered(excess.limit, limits)).find_map(lower_joined).ok_or(excess)
    })
}

fn joined(condition: &Condition, target: join::Target) -> Option<Condition> {
    let mut joined = condition.clone();
    join::alternatives(&mut joined, target).then_some(joined)
}

/// A limit that an operator has set is not evaded by rewriting.
fn is_lowered(limit: Limit, limits: &Limits) -> bool {
    limits.maximum(limit) < limit.default_maximum()
}

impl Bindings {
    /// Like [`Bindings::parse`], but refuses a filter that needs [nested filters](Filter::has_nested). This method is
    /// internal to Enroute.
    #[doc(hidden)]
    pub fn parse_multiplied(&self, text: &str, limits: &Limits) -> Result<Filter, ParseError> {
        match encoded::parse(text, limits).transpose()? {
            Some(filter) if !filter.has_nested() => Ok(filter),
            Some(_) => Err(encoded::unexpected(text, "a filter with fewer exceptions or alternatives under AND")),
            None => multiplied(&parse_condition(text, self, limits)?, limits).map_err(|it| too_large(it, text, limits)),
        }
    }
}

/// Returns the error for a canonical form that exceeds a limit.
fn too_large(excess: LimitExceeded, text: &str, limits: &Limits) -> ParseError {
    let expected = match excess.limit {
        Limit::Tokens => "fewer expressions (each counts once per conjunction after normalisation)",
        Limit::Patterns if excess.maximum == MAX_REGEXES && limits.maximum(Limit::Patterns) != MAX_REGEXES => {
            "fewer regular expressions (join alternatives with |)"
        }
        Limit::Patterns if excess.maximum == MAX_WIDTH => "smaller counts (replace large repetitions with + or *)",
        Limit::Patterns => "fewer patterns (alternatives multiply under AND, except in CONTAINS WORD ('one', 'two'))",
        Limit::FilterBytes if excess.maximum == MAX_COMPILED_BYTES => {
            "regular expressions that are smaller when compiled (replace large repetitions with + or *)"
        }
        Limit::Conjunctions | Limit::FilterBytes => "a smaller filter (divide it among several subscriptions)",
        _ => "",
    };
    ParseError::new(ParseErrorKind::Limit(excess), 0..text.len(), expected)
}

impl FromStr for Filter {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Filter, ParseError> {
        Filter::parse(text)
    }
}

#[cfg(test)]
mod tests;
