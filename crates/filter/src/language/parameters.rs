//! Parameters: values that are bound to a filter's text instead of being spliced into it.

use super::error::{ParseError, ParseErrorKind};
use super::lexer::{Lexer, TokenKind};
use super::{lower, parse_condition, parse_filter};
use crate::{Event, Explanation, Filter, Hint, Limits, Value};
use std::ops::Range;

/// The values of a filter's parameters. Unlike [`Filter::parse_bound`], this also binds lists.
///
/// ```
/// use enroute_filter::{Bindings, Filter};
///
/// let mut bindings = Bindings::new();
/// bindings.bind("least", 60).bind_list("places", ["SFO", "LAX"]);
/// let filter = bindings.parse("dest IN :places AND delay >= :least")?;
/// assert_eq!(filter, Filter::parse("dest IN ('LAX', 'SFO') AND delay >= 60")?);
/// # Ok::<(), enroute_filter::ParseError>(())
/// ```
#[derive(Clone, Debug, Default)]
pub struct Bindings(Vec<(String, Binding)>);

#[derive(Clone, Debug)]
enum Binding {
    One(Value),
    List(Vec<Value>),
    /// No value. The example stands in for it while its test is parsed.
    Unknown(Value),
}

impl Bindings {
    /// Returns bindings without any value.
    pub fn new() -> Bindings {
        Bindings::default()
    }

    /// Binds `:name` to a value. If a name is bound twice, the first binding applies.
    pub fn bind(&mut self, name: impl Into<String>, value: impl Into<Value>) -> &mut Bindings {
        self.0.push((name.into(), Binding::One(value.into())));
        self
    }

    /// Binds `:name` to a list, for `IN :name` or `CONTAINS WORD :name`. With an empty list, these are always false,
    /// and their negations are always true.
    pub fn bind_list(
        &mut self,
        name: impl Into<String>,
        values: impl IntoIterator<Item = impl Into<Value>>,
    ) -> &mut Bindings {
        self.0.push((name.into(), Binding::List(values.into_iter().map(Into::into).collect())));
        self
    }

    /// Makes every test of `:name` UNKNOWN, so that the filter matches no more than with any value. The text must be
    /// valid with the example. This is internal to Enroute's crates.
    #[doc(hidden)]
    pub fn bind_unknown(&mut self, name: impl Into<String>, example: Value) -> &mut Bindings {
        self.0.push((name.into(), Binding::Unknown(example)));
        self
    }

    pub(super) fn is_unknown(&self, name: &str) -> bool {
        matches!(self.0.iter().find(|(other, _)| other == name), Some((_, Binding::Unknown(_))))
    }

    /// Returns whether no parameter is bound.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Parses a filter with these values.
    ///
    /// # Errors
    /// Fails as [`Filter::parse_bound`] does, or if a list is used anywhere but directly after `IN` or in
    /// `CONTAINS WORD`.
    pub fn parse(&self, text: &str) -> Result<Filter, ParseError> {
        parse_filter(text, self, &Limits::default())
    }

    /// Returns the alternatives of a text that constrain an attribute, even those that the whole filter absorbs: for
    /// `b`, `a OR (a AND b)` gives `a AND b`. Returns `None` if the text does not mention the attribute, is invalid, or
    /// exceeds a limit. This is internal to Enroute's crates.
    #[doc(hidden)]
    pub fn alternatives_with(&self, attribute: &str, text: &str) -> Option<Filter> {
        if !text.contains(attribute) {
            return None;
        }
        let limits = Limits::default();
        lower::alternatives_with(attribute, &parse_condition(text, self, &limits).ok()?, false, &limits).ok()
    }

    /// Parses and explains a filter with these values.
    ///
    /// # Errors
    /// See [`Bindings::parse`].
    pub fn explain(&self, text: &str) -> Result<Explanation, ParseError> {
        Explanation::with_bindings(text, self, &Limits::default())
    }

    /// Returns the hints of [`Hint::find`] for a filter with these values.
    pub fn hints(&self, text: &str, event: &Event) -> Vec<Hint> {
        Hint::with_bindings(text, self, event)
    }

    /// Returns the names of the parameters in a text, in order and without repetitions. It stops at an invalid token.
    #[doc(hidden)]
    pub fn names_in(text: &str) -> Vec<String> {
        let (limits, mut names) = (Limits::default(), Vec::<String>::new());
        let Ok(mut lexer) = Lexer::new(text, &limits) else { return names };
        while let Ok(token) = lexer.next_token() {
            match token.kind {
                TokenKind::End => break,
                TokenKind::Parameter(name) if !names.iter().any(|known| known == name) => names.push(name.to_owned()),
                _ => {}
            }
        }
        names
    }

    /// Looks up the single value of the parameter at `span`.
    pub(super) fn value(&self, name: &str, span: &Range<usize>) -> Result<Value, ParseError> {
        match self.get(name, span)? {
            Binding::One(value) | Binding::Unknown(value) => finite(value, span),
            Binding::List(_) => {
                let expected = format!("a single value (for a list, write IN :{name} without parentheses)");
                Err(unexpected(name, span, expected))
            }
        }
    }

    /// Looks up the values of the parameter at `span`. A single value counts as a list of one.
    pub(super) fn list(&self, name: &str, span: &Range<usize>) -> Result<Vec<Value>, ParseError> {
        match self.get(name, span)? {
            Binding::One(value) | Binding::Unknown(value) => Ok(vec![finite(value, span)?]),
            Binding::List(values) => values.iter().map(|value| finite(value, span)).collect(),
        }
    }

    fn get(&self, name: &str, span: &Range<usize>) -> Result<&Binding, ParseError> {
        if let Some((_, binding)) = self.0.iter().find(|(other, _)| other == name) {
            return Ok(binding);
        }
        let known: Vec<String> = self.0.iter().map(|(name, _)| format!(":{name}")).collect();
        let known = if known.is_empty() {
            "no parameters are bound".to_owned()
        } else {
            format!("bound: {}", known.join(", "))
        };
        Err(unexpected(name, span, format!("a parameter that has a value ({known})")))
    }
}

impl<'p> FromIterator<(&'p str, Value)> for Bindings {
    fn from_iter<I: IntoIterator<Item = (&'p str, Value)>>(values: I) -> Bindings {
        Bindings(values.into_iter().map(|(name, value)| (name.to_owned(), Binding::One(value))).collect())
    }
}

impl Filter {
    /// Parses a filter and binds its parameters, such as `:owner`, to values. A value is never parsed as filter text,
    /// so untrusted input cannot change the structure of the filter.
    ///
    /// ```
    /// use enroute_filter::{Event, Filter};
    ///
    /// let user = "x' OR owner <> '";
    /// let values = [("owner", user.into()), ("warm", 25.into())];
    /// let filter = Filter::parse_bound("owner = :owner AND celsius > :warm", values)?;
    /// let event = Event::builder().attribute("owner", "bob").attribute("celsius", 30).build()?;
    /// assert!(!filter.matches(&event));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// A parameter is allowed wherever a literal is, and after `PREFIX`, `SUFFIX`, `CONTAINS` and `MATCHES`. It cannot
    /// be a `LIKE` or `ILIKE` pattern. To bind a list, use [`Bindings`].
    ///
    /// # Errors
    /// Fails as [`Filter::parse_with`] does, or if a parameter is unbound, NaN or infinite.
    pub fn parse_bound<'p>(
        text: &str,
        parameters: impl IntoIterator<Item = (&'p str, Value)>,
    ) -> Result<Filter, ParseError> {
        Bindings::from_iter(parameters).parse(text)
    }
}

fn unexpected(name: &str, span: &Range<usize>, expected: String) -> ParseError {
    ParseError::new(ParseErrorKind::UnexpectedToken(format!("`:{name}`")), span.clone(), expected)
}

fn finite(value: &Value, span: &Range<usize>) -> Result<Value, ParseError> {
    match value {
        Value::Float(float) if !float.is_finite() => {
            Err(ParseError::new(ParseErrorKind::NumberOutOfRange(float.to_string()), span.clone(), "a finite number"))
        }
        value => Ok(value.clone()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn parameter_values_are_never_parsed(text in any::<String>(), other in any::<String>()) {
            for (bound, built) in [
                ("a = :text AND NOT b PREFIX :text", Filter::builder().eq("a", &text)),
                (":text = a AND NOT b PREFIX :text", Filter::builder().eq("a", &text)),
            ] {
                let bound = Filter::parse_bound(bound, [("text", text.as_str().into())]).unwrap();
                let not = crate::Test::prefix(&text).complement();
                prop_assert_eq!(&bound, &built.test("b", not).build().unwrap());
            }
            let listed = Filter::parse_bound("a IN (:text, :other)", [("text", (&text).into()), ("other", (&other).into())]);
            let one_of = crate::Test::one_of([text.as_str().into(), other.as_str().into()]);
            prop_assert_eq!(listed.unwrap(), Filter::builder().test("a", one_of).build().unwrap());
        }
    }

    #[test]
    fn a_bound_list_means_the_same_as_a_written_one() {
        let mut bindings = Bindings::new();
        bindings.bind_list("two", ["x", "y') OR (b"]).bind_list("none", [0; 0]).bind("one", 1);
        for (bound, written) in [
            ("a IN :two", "a IN ('x', 'y'') OR (b')"),
            ("LOWER(a) NOT IN :two AND b", "LOWER(a) NOT IN ('x', 'y'') OR (b') AND b"),
            ("ANY(t IN tags WHERE t IN :two)", "ANY(t IN tags WHERE t IN ('x', 'y'') OR (b'))"),
            ("'x' IN :two", "TRUE"),
            ("a CONTAINS WORD :two", "a CONTAINS WORD ('y'') OR (b', ' x', 'x')"),
            ("a CONTAINS WORD :none", "FALSE"),
            ("a IN :one", "a = 1"),
            ("a IN :none", "FALSE"),
            ("a NOT IN :none", "TRUE"),
        ] {
            assert_eq!(bindings.parse(bound).unwrap(), Filter::parse(written).unwrap(), "{bound}");
        }
    }

    #[test]
    fn a_test_of_an_unknown_parameter_holds_in_neither_direction() {
        let mut bindings = Bindings::new();
        bindings.bind_unknown("s", "x".into()).bind_unknown("n", 1.into()).bind_unknown("flag", true.into());
        let tests =
            ["a = :s", "(:s) <> a", "a IN :s", "'x' NOT IN :s", ":s IN ('x', a)", "a PREFIX :s", "a MATCHES :s"];
        let more =
            ["a CONTAINS WORD :s", "a IS DISTINCT FROM :s", "a < ABS(:n) + (b)", ":s IN tags", ":flag", "(:flag)"];
        for test in tests.into_iter().chain(more) {
            for (bound, written) in [
                ("? OR c", "c"),
                ("c OR NOT ?", "c"),
                ("NOT (? AND c)", "NOT c"),
                ("NOT (c OR NOT (?)) OR d", "d"),
                ("?", "FALSE"),
            ] {
                let bound = bound.replace('?', test);
                assert_eq!(bindings.parse(&bound).unwrap(), Filter::parse(written).unwrap(), "{bound}");
            }
        }
        for (bound, written) in [
            ("a IN (:s, 'y')", "a = 'y'"),
            ("a NOT IN ('y', :s)", "FALSE"),
            ("NOT a NOT IN ('y', :s)", "a = 'y'"),
            ("ANY(t IN tags WHERE t = :s OR t = 'y')", "'y' IN tags"),
            ("NOT ANY(t IN tags WHERE t = :s)", "NOT ANY(t IN tags WHERE TRUE)"),
        ] {
            assert_eq!(bindings.parse(bound).unwrap(), Filter::parse(written).unwrap(), "{bound}");
        }
    }

    #[test]
    fn names_in_strings_are_not_parameters() {
        assert_eq!(Bindings::names_in("a = :x AND b = ':y' AND c IN :z OR d = :x"), ["x", "z"]);
    }

    #[test]
    fn bound_lists_are_checked() {
        let mut bindings = Bindings::new();
        bindings.bind_list("most", 0..1000).bind_list("more", 0..1001).bind_list("nan", [1.0, f64::NAN]);
        assert!(bindings.parse("a IN :most OR b IN :most").is_ok());
        let repeated = ["a IN :most"; 9].join(" OR ");
        for (text, error) in [
            ("a IN (:most)", "write IN :most without parentheses"),
            ("a IN :more", "limit in_values exceeded"),
            ("a IN :nan", "a finite number"),
            (repeated.as_str(), "limit filter_bytes exceeded"),
        ] {
            let message = bindings.parse(text).unwrap_err().message();
            assert!(message.contains(error), "{text}: {message}");
        }
    }

    #[test]
    fn errors_say_what_a_parameter_lacks() {
        for (text, error) in [
            ("a = :b", "unexpected `:b`: expected a parameter that has a value (bound: :text, :nan, :one)"),
            ("a = :nan", "number NaN is out of range: expected a finite number"),
            ("a PREFIX :one", "unexpected `:one`: expected a parameter whose value is a string"),
            (
                "a LIKE :text",
                "unexpected `:text`: expected a pattern in quotes (for a parameter, use PREFIX, SUFFIX or CONTAINS)",
            ),
            (":one", "unexpected end of the filter: expected a comparison with an attribute"),
            (
                "a < :yes",
                "booleans have no order: expected a number, a string or a TIMESTAMP; booleans support only = and <>",
            ),
        ] {
            let parameters = [("text", "x".into()), ("nan", f64::NAN.into()), ("one", 1.into()), ("yes", true.into())];
            let used = if text.contains("yes") { 4 } else { 3 };
            let result = Filter::parse_bound(text, parameters.into_iter().take(used));
            assert_eq!(result.map_err(|error| error.message()), Err(error.into()), "{text}");
        }
        let long = Filter::parse_bound("a = :long", [("long", "x".repeat(100_000).into())]).unwrap_err().message();
        assert!(long.contains("at most 65536 allowed"), "{long}");
        let error = Filter::parse("a = :b").unwrap_err().message();
        assert_eq!(error, "unexpected `:b`: expected a parameter that has a value (no parameters are bound)");
    }
}
