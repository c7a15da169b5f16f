//! Parameters: values that are bound to a filter's text instead of being spliced into it.

use super::error::{ParseError, ParseErrorKind};
use super::{canonical, parse_condition};
use crate::{Filter, Limits, Value};
use std::ops::Range;

/// Parameter names with their values.
pub(super) type Parameters<'p> = &'p [(&'p str, Value)];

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
    /// be a `LIKE` or `ILIKE` pattern.
    ///
    /// # Errors
    /// Fails as [`Filter::parse_with`] does, or if a parameter is unbound, NaN or infinite.
    pub fn parse_bound<'p>(
        text: &str,
        parameters: impl IntoIterator<Item = (&'p str, Value)>,
    ) -> Result<Filter, ParseError> {
        let (parameters, limits): (Vec<_>, _) = (parameters.into_iter().collect(), Limits::default());
        let condition = parse_condition(text, &parameters, &limits)?;
        canonical(&condition, text, &limits)
    }
}

/// Looks up the value of the parameter at `span`.
pub(super) fn value(parameters: Parameters<'_>, name: &str, span: &Range<usize>) -> Result<Value, ParseError> {
    let Some((_, value)) = parameters.iter().find(|(other, _)| *other == name) else {
        let known: Vec<String> = parameters.iter().map(|(name, _)| format!(":{name}")).collect();
        let known = if known.is_empty() {
            "no parameters are bound".to_owned()
        } else {
            format!("bound: {}", known.join(", "))
        };
        let kind = ParseErrorKind::UnexpectedToken(format!("`:{name}`"));
        return Err(ParseError::new(kind, span.clone(), format!("a parameter that has a value ({known})")));
    };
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
