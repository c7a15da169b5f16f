//! Parses filters from command-line arguments.

use crate::failure::Failure;
use crate::output::tell;
use clap::Args;
use enroute_filter::{Bindings, Comparison, Explanation, Expression, Filter, Operator, ParseError, Value};

/// Values for the parameters of filters.
#[derive(Args)]
pub(crate) struct Parameters {
    /// Bind the filter parameter :NAME to a string, or to a literal with NAME:=60; repeatable
    ///
    /// NAME=TEXT needs no quoting or escaping. After := comes a number, a quoted string, TRUE, FALSE, TIMESTAMP '…'
    /// or a list such as ('a', 'b').
    #[arg(long = "set", value_name = "NAME=TEXT", value_parser = parameter)]
    values: Vec<(String, Vec<Value>)>,
}

fn parameter(text: &str) -> Result<(String, Vec<Value>), String> {
    let (name, value) =
        text.split_once('=').ok_or("expected NAME=TEXT or NAME:=LITERAL, such as owner=ann or warm:=25.5")?;
    let Some(name) = name.strip_suffix(':') else { return Ok((name.to_owned(), vec![value.into()])) };
    // Parse it as a comparison, which any text other than a literal or a list would not yield.
    let parse = |operator| Expression::parse(&format!("{name} {operator} {value}"));
    match parse("=").or_else(|_| parse("IN")) {
        Ok(Expression::Constraint { operator: Operator::In(values), .. }) => Ok((name.to_owned(), values)),
        Ok(Expression::Constraint { operator: Operator::Compare(Comparison::Eq, value), .. }) => {
            Ok((name.to_owned(), vec![value]))
        }
        Ok(_) | Err(_) => Err(format!(
            "{value} is not a number, a quoted string, TRUE, FALSE, TIMESTAMP '…' or a list such as ('a', 'b')"
        )),
    }
}

impl Parameters {
    /// Binds one parameter to a string.
    #[cfg(feature = "gateway")]
    pub(crate) fn one(name: &str, text: &str) -> Parameters {
        Parameters { values: vec![(name.to_owned(), vec![text.into()])] }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.values.is_empty()
    }

    /// Parses filters given as arguments, and warns of those that are unlikely to match.
    pub(crate) fn parse_all(&self, texts: &[String]) -> Result<Vec<Filter>, Failure> {
        let filters = texts.iter().map(|text| self.parse(text)).collect::<Result<_, _>>()?;
        for warning in texts.iter().flat_map(|text| self.warnings(text)) {
            tell(format_args!("warning: {warning}"));
        }
        Ok(filters)
    }

    /// Returns the warnings that suggest that a filter will miss events.
    pub(crate) fn warnings(&self, text: &str) -> Vec<String> {
        let warnings = self.explain(text).map_or_else(|_| Vec::new(), |it| it.warnings);
        warnings.into_iter().filter(|it| it.kind.may_miss()).map(|warning| warning.message).collect()
    }

    /// Parses a filter given as an argument.
    pub(crate) fn parse(&self, text: &str) -> Result<Filter, Failure> {
        self.bindings().parse(text).map_err(|error| explain(&error, text))
    }

    /// Explains a filter given as an argument.
    pub(crate) fn explain(&self, text: &str) -> Result<Explanation, Failure> {
        self.bindings().explain(text).map_err(|error| explain(&error, text))
    }

    pub(crate) fn bindings(&self) -> Bindings {
        let mut bindings = Bindings::new();
        for (name, values) in &self.values {
            match &values[..] {
                [value] => bindings.bind(name, value.clone()),
                list => bindings.bind_list(name, list.iter().cloned()),
            };
        }
        bindings
    }
}

/// Returns the [warnings](Parameters::warnings) for a right, which may have parameters for the claims of a token.
pub(crate) fn right_warnings(text: &str) -> Vec<String> {
    // This is how a right is withheld.
    if text.trim().eq_ignore_ascii_case("FALSE") {
        return Vec::new();
    }
    // The claims are unknown, so only a warning that holds for very different values is true.
    let names = Bindings::names_in(text);
    let count = names.len() as i64;
    let examples: [&dyn Fn(i64) -> Value; 4] =
        [&|_| "a".into(), &|_| 1.into(), &|index| (10 * index).into(), &|index| (10 * (count - index)).into()];
    let with = |example: &dyn Fn(i64) -> Value| {
        let values = names.iter().zip(0..).map(|(name, index)| (name.clone(), vec![example(index)]));
        let parameters = Parameters { values: values.collect() };
        parameters.explain(text).is_ok().then(|| parameters.warnings(text))
    };
    let tries = if names.is_empty() { 1 } else { examples.len() };
    examples.into_iter().take(tries).filter_map(with).min_by_key(Vec::len).unwrap_or_default()
}

/// Parses a filter without parameters.
pub(crate) fn parse(text: &str) -> Result<Filter, Failure> {
    Filter::parse(text).map_err(|error| explain(&error, text))
}

/// Converts a parse error to a usage error with a caret under its position.
fn explain(error: &ParseError, text: &str) -> Failure {
    let rendered = error.render(text);
    let (what, excerpt) = rendered.split_once('\n').unwrap_or((&rendered, ""));
    Failure::usage(what.strip_prefix("error: ").unwrap_or(what)).showing(excerpt)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_parameter_may_be_a_list() {
        let parameters = Parameters { values: ["t:=('a', 'b*')", "n:=(1)"].map(|it| parameter(it).unwrap()).into() };
        let written = Filter::parse("x CONTAINS WORD ('a', 'b*') AND y = 1").unwrap();
        assert_eq!(parameters.parse("x CONTAINS WORD :t AND y = :n").ok(), Some(written));
    }

    #[test]
    fn filters_that_are_unlikely_to_match_cause_warnings() {
        let parameters = Parameters { values: Vec::new() };
        for (text, warns) in
            [("dep_delay >= '60'", true), ("n = 1 AND n = 2", true), ("NOT n = 1", false), ("TRUE", false)]
        {
            let explanation = parameters.explain(text).ok();
            let warned = explanation.map(|it| it.warnings.iter().any(|warning| warning.kind.may_miss()));
            assert_eq!(warned, Some(warns), "{text}");
        }
    }
}
