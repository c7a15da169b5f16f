//! Prints canonical forms and syntax trees as text that parses back to an equal value.
//!
//! A canonical form has many spellings, and the printer picks the one a person would write: `x > 5` rather than `>=`
//! the successor of 5, BETWEEN, IN, PREFIX, and `<>` for a range with single points missing.

mod formula;
mod tree;

use super::condition::Condition;
use super::expression::Expression;
use super::lexer::is_bare_name;
use crate::formula::Formula;
use crate::pattern::{Pattern, PatternKind, Symbol};
use crate::set::{DiscreteOrder, Interval, Intervals, StringTerm, prefix_interval};
use crate::{Conjunction, Constraint, Filter, FormulaTest, Limit, Number, Test, Timestamp, ValueRef, ValueSet};
use std::fmt;

/// A fragment of output with its operator precedence.
struct Piece {
    text: String,
    binding: Binding,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Binding {
    Or,
    And,
    /// Needs no parentheses anywhere.
    Tight,
}

impl Piece {
    fn tight(text: String) -> Piece {
        Piece { text, binding: Binding::Tight }
    }

    fn parenthesised_if(self, needed: bool) -> String {
        if needed { format!("({})", self.text) } else { self.text }
    }

    /// Joins pieces with OR, or returns FALSE if there are none. An AND inside gets parentheses for readability.
    fn any(pieces: Vec<Piece>) -> Piece {
        Piece::joined(pieces, " OR ", Binding::Or, "FALSE")
    }

    /// Joins pieces with AND, or returns TRUE if there are none.
    fn all(pieces: Vec<Piece>) -> Piece {
        Piece::joined(pieces, " AND ", Binding::And, "TRUE")
    }

    fn joined(mut pieces: Vec<Piece>, word: &str, binding: Binding, nothing: &str) -> Piece {
        match pieces.len() {
            0 => Piece::tight(nothing.to_owned()),
            1 => pieces.remove(0),
            _ => {
                let loose = |piece: &Piece| piece.binding != Binding::Tight && piece.binding != binding;
                let texts = pieces.into_iter().map(|piece| {
                    let needed = loose(&piece);
                    piece.parenthesised_if(needed)
                });
                Piece { text: texts.collect::<Vec<_>>().join(word), binding }
            }
        }
    }
}

impl fmt::Display for Filter {
    /// Prints the canonical form. [`Filter::parse`] reads it back as an equal filter. A form that would exceed
    /// the limits of a text is printed as `ENCODED '…'`, except with `{:#}`, which suits messages and stored digests.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let written = Piece::any(self.conjunctions().iter().map(|one| conjunction(one, constraint)).collect()).text;
        f.write_str(&if f.alternate() { written } else { super::encoded::unless_readable(self, written) })
    }
}

impl fmt::Display for Conjunction {
    /// A precision, as in `{:.500}`, truncates the text to that many characters and omits the contents of long sets,
    /// which keeps formatting fast for any conjunction.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let constraint = if f.precision().is_some() { abbreviated } else { constraint };
        write_up_to_precision(&conjunction(self, constraint).text, f)
    }
}

impl fmt::Display for Constraint {
    /// A precision truncates the text, as it does for a [`Conjunction`].
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let constraint = if f.precision().is_some() { abbreviated } else { constraint };
        write_up_to_precision(&constraint(self).text, f)
    }
}

fn write_up_to_precision(text: &str, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    match f.precision().and_then(|most| text.char_indices().nth(most)) {
        Some((end, _)) => write!(f, "{}…", &text[..end]),
        None => f.write_str(text),
    }
}

/// Maximum number of ranges, values and patterns that abbreviated output lists for one attribute.
const MAX_ABBREVIATED_ITEMS: usize = 64;
/// Maximum length of a pattern in abbreviated output.
const MAX_ABBREVIATED_PATTERN_LENGTH: usize = 1_000;

fn abbreviated(of: &Constraint) -> Piece {
    let Test::In(set) = of.test() else { return constraint(of) };
    let terms = set.strings().terms();
    let patterns = || terms.iter().flat_map(|term| term.all_of().iter().chain(term.none_of()));
    let intervals = set.numbers().intervals().len() + set.times().intervals().len() + set.strings().intervals().len();
    let within = terms.iter().map(|term| term.within().len()).sum::<usize>();
    let is_long = |pattern: &Pattern| match pattern.kind() {
        PatternKind::Suffix(text) | PatternKind::Contains(text) => text.len() > MAX_ABBREVIATED_PATTERN_LENGTH,
        PatternKind::Like(symbols) => symbols.len() > MAX_ABBREVIATED_PATTERN_LENGTH,
    };
    if intervals + within + patterns().count() > MAX_ABBREVIATED_ITEMS || patterns().any(is_long) {
        return Piece::tight(format!("{} …", attribute(of.attribute())));
    }
    constraint(of)
}

impl fmt::Display for Expression {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Condition::from(self).fmt(f)
    }
}

impl fmt::Display for Condition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&tree::condition(self).text)
    }
}

impl fmt::Display for Formula {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&formula::text(self))
    }
}

impl fmt::Display for FormulaTest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_up_to_precision(&formula::test(self).text, f)
    }
}

/// Prints a conjunction, omitting the constraints that its formulas imply.
fn conjunction(conjunction: &Conjunction, constraint: fn(&Constraint) -> Piece) -> Piece {
    let implied = conjunction.implied();
    let constraints = conjunction.constraints().iter().filter(|one| !implied.contains(one)).map(constraint);
    Piece::all(constraints.chain(conjunction.formulas().iter().map(formula::test)).collect())
}

fn constraint(constraint: &Constraint) -> Piece {
    let attribute = attribute(constraint.attribute());
    match constraint.test() {
        Test::Absent => Piece::tight(format!("{attribute} IS NULL")),
        Test::Present => Piece::tight(format!("{attribute} IS NOT NULL")),
        Test::In(set) => value_set(&attribute, set),
    }
}

/// Prints a set. Here and below, `attribute` is already quoted as needed.
fn value_set(attribute: &str, set: &ValueSet) -> Piece {
    let mut points = Vec::new();
    for value in [true, false] {
        if set.bools().contains(value) {
            points.extend(literal(ValueRef::Bool(value)));
        }
    }
    let numbers = line(attribute, &set.numbers().0, &mut points);
    let strings = line(attribute, &set.strings().intervals, &mut points);
    let terms: Vec<_> = set.strings().terms().iter().map(|term| string_term(attribute, term)).collect();
    let times = line(attribute, &set.times().0, &mut points);

    let mut pieces = one_of(attribute, &points);
    pieces.extend(numbers.into_iter().chain(strings).chain(terms).chain(times));
    Piece::any(pieces)
}

/// Prints `=` or IN, split into as few lists as the limit allows.
fn one_of(attribute: &str, literals: &[String]) -> Vec<Piece> {
    listed(attribute, literals, ["=", "IN"])
}

/// Prints `<>` or NOT IN, split into as few lists as the limit allows.
fn none_of(attribute: &str, literals: &[String]) -> Vec<Piece> {
    listed(attribute, literals, ["<>", "NOT IN"])
}

/// Prints lists of literals, using `single` as the operator for one value and `several` for more.
fn listed(attribute: &str, literals: &[String], [single, several]: [&str; 2]) -> Vec<Piece> {
    let list = |literals: &[String]| match literals {
        [literal] => format!("{attribute} {single} {literal}"),
        _ => format!("{attribute} {several} ({})", literals.join(", ")),
    };
    literals.chunks(Limit::InValues.default_maximum()).map(|literals| Piece::tight(list(literals))).collect()
}

/// An ordered domain whose intervals can be printed.
trait Printable: DiscreteOrder {
    /// Returns the point as a literal, or `None` for an infinity, which has none.
    fn literal(&self) -> Option<String>;
    /// Returns the preceding point, if there is one.
    fn before(&self) -> Option<Self>;
    /// Returns a dedicated operator for the interval, such as PREFIX, if there is one.
    fn named(interval: &Interval<Self>) -> Option<Named>;
    /// Prints a test that accepts the whole domain.
    fn everything(attribute: &str) -> Piece;
}

/// An interval expressed by a dedicated operator.
struct Named {
    operator: &'static str,
    operand: String,
}

impl Printable for Number {
    fn literal(&self) -> Option<String> {
        literal(self.to_value())
    }
    fn before(&self) -> Option<Number> {
        self.predecessor()
    }
    fn named(_: &Interval<Number>) -> Option<Named> {
        None
    }
    fn everything(attribute: &str) -> Piece {
        let pieces = [format!("{attribute} < 0"), format!("{attribute} >= 0")];
        Piece::any(pieces.map(Piece::tight).into())
    }
}

impl Printable for Timestamp {
    fn literal(&self) -> Option<String> {
        literal(ValueRef::Time(*self))
    }
    fn before(&self) -> Option<Timestamp> {
        self.0.checked_sub(1).map(Timestamp)
    }
    fn named(_: &Interval<Timestamp>) -> Option<Named> {
        None
    }
    fn everything(attribute: &str) -> Piece {
        Piece::tight(format!("{attribute} >= {}", time_literal(Timestamp::least())))
    }
}

impl Printable for Box<str> {
    fn literal(&self) -> Option<String> {
        literal(ValueRef::String(self))
    }
    fn before(&self) -> Option<Box<str>> {
        self.strip_suffix('\0').map(Box::from)
    }
    fn named(interval: &Interval<Box<str>>) -> Option<Named> {
        let is_prefix = !interval.start.is_empty() && interval.is_prefix();
        is_prefix.then(|| Named { operator: "PREFIX", operand: string_literal(&interval.start) })
    }
    fn everything(attribute: &str) -> Piece {
        Piece::tight(format!("{attribute} LIKE '%'"))
    }
}

/// Prints the intervals of one type. Single points go to `points`, so that all types share one IN list.
fn line<P: Printable>(attribute: &str, intervals: &Intervals<P>, points: &mut Vec<String>) -> Vec<Piece> {
    if let Some(all_but) = all_but(attribute, &intervals.complement()) {
        return vec![all_but];
    }
    let (single, wide): (Vec<_>, Vec<_>) =
        intervals.iter().partition(|interval| interval.is_point() && interval.start.literal().is_some());
    points.extend(single.into_iter().filter_map(|interval| interval.start.literal()));

    // Intervals separated by single points are printed as one range that excludes those points.
    let missing = |last: &Interval<P>, next: &Interval<P>| {
        last.end.as_ref().filter(|end| end.successor().as_ref() == Some(&next.start)).and_then(Printable::literal)
    };
    let mut pieces = Vec::new();
    for group in wide.chunk_by(|last, next| missing(last, next).is_some()) {
        let [first, .., last] = group else {
            pieces.extend(group.iter().map(|interval| range(attribute, interval)));
            continue;
        };
        let hull = Interval { start: first.start.clone(), end: last.end.clone() };
        let mut all = vec![range(attribute, &hull)];
        let gaps: Vec<_> = group.windows(2).filter_map(|pair| missing(pair[0], pair[1])).collect();
        all.append(&mut none_of(attribute, &gaps));
        pieces.push(Piece::all(all));
    }
    pieces
}

/// Prints the whole domain except for `missing`. Returns `None` unless that consists of points and named intervals.
fn all_but<P: Printable>(attribute: &str, missing: &Intervals<P>) -> Option<Piece> {
    if missing.is_empty() {
        return Some(P::everything(attribute));
    }
    let mut points = Vec::new();
    let mut pieces = Vec::new();
    for interval in missing.iter() {
        if interval.is_point() {
            points.push(interval.start.literal()?);
        } else {
            let Named { operator, operand } = P::named(interval)?;
            pieces.push(Piece::tight(format!("{attribute} NOT {operator} {operand}")));
        }
    }
    let mut all = none_of(attribute, &points);
    all.append(&mut pieces);
    Some(Piece::all(all))
}

/// A bound of an interval: its literal, and whether it is inclusive.
type End = (String, bool);

/// Prints an interval that is not the whole domain.
fn range<P: Printable>(attribute: &str, interval: &Interval<P>) -> Piece {
    if let Some(Named { operator, operand }) = P::named(interval) {
        return Piece::tight(format!("{attribute} {operator} {operand}"));
    }
    // Each bound can be written as inclusive or exclusive. The shorter literal is most likely the original one.
    let low: Option<End> = if interval.start == P::least() {
        None
    } else {
        shorter(interval.start.literal(), interval.start.before().and_then(|point| point.literal()))
    };
    let high: Option<End> =
        interval.end.as_ref().and_then(|end| shorter(end.before().and_then(|point| point.literal()), end.literal()));
    match (low, high) {
        (Some((low, true)), Some((high, true))) => Piece::tight(format!("{attribute} BETWEEN {low} AND {high}")),
        (low, high) => {
            let low = low.map(|(literal, within)| format!("{attribute} {} {literal}", if within { ">=" } else { ">" }));
            let high =
                high.map(|(literal, within)| format!("{attribute} {} {literal}", if within { "<=" } else { "<" }));
            Piece::all(low.into_iter().chain(high).map(Piece::tight).collect())
        }
    }
}

fn shorter(within: Option<String>, beyond: Option<String>) -> Option<End> {
    match (within, beyond) {
        (Some(within), Some(beyond)) if beyond.len() < within.len() => Some((beyond, false)),
        (Some(within), _) => Some((within, true)),
        (None, beyond) => beyond.map(|beyond| (beyond, false)),
    }
}

fn string_term(attribute: &str, term: &StringTerm) -> Piece {
    let implied = term.all_of().iter().fold(Intervals::all(), |implied: Intervals<Box<str>>, pattern| {
        implied.intersection(&prefix_interval(&pattern.literal_prefix()))
    });
    let mut pieces = Vec::new();
    if term.within != implied {
        let mut points = Vec::new();
        let intervals = line(attribute, &term.within, &mut points);
        pieces.push(Piece::any(one_of(attribute, &points).into_iter().chain(intervals).collect()));
    }
    pieces.extend(term.all_of().iter().map(|pattern| like(attribute, "", pattern)));
    pieces.extend(term.none_of().iter().map(|pattern| like(attribute, "NOT ", pattern)));
    Piece::all(pieces)
}

fn like(attribute: &str, not: &str, pattern: &Pattern) -> Piece {
    Piece::tight(match pattern.kind() {
        PatternKind::Suffix(suffix) => format!("{attribute} {not}SUFFIX {}", string_literal(suffix)),
        PatternKind::Contains(part) => format!("{attribute} {not}CONTAINS {}", string_literal(part)),
        PatternKind::Like(symbols) => {
            let needs_escape = symbols.iter().any(|symbol| matches!(symbol, Symbol::Char('%' | '_')));
            // `Display` always escapes backslashes, which are ordinary characters without an ESCAPE clause.
            let text = if needs_escape { pattern.to_string() } else { pattern.to_string().replace(r"\\", r"\") };
            let escape = if needs_escape { " ESCAPE '\\'" } else { "" };
            format!("{attribute} {not}LIKE {}{escape}", string_literal(&text))
        }
    })
}

/// Prints a literal. Returns `None` for infinities and NaN, which the language cannot express.
fn literal(value: ValueRef<'_>) -> Option<String> {
    match value {
        ValueRef::Bool(value) => Some(if value { "TRUE" } else { "FALSE" }.to_owned()),
        ValueRef::Int(value) => Some(value.to_string()),
        // `Debug` prints the shortest form that has a decimal point or an exponent.
        ValueRef::Float(value) => value.is_finite().then(|| format!("{value:?}")),
        ValueRef::String(value) => Some(string_literal(value)),
        ValueRef::Time(value) => Some(time_literal(value)),
    }
}

pub(super) fn string_literal(string: &str) -> String {
    format!("'{}'", string.replace('\'', "''"))
}

fn time_literal(time: Timestamp) -> String {
    format!("TIMESTAMP '{time}'")
}

/// Prints an attribute name, with backticks if it needs them.
pub(super) fn attribute(name: &str) -> String {
    if is_bare_name(name) { name.to_owned() } else { format!("`{}`", name.replace('`', "``")) }
}
