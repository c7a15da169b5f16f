//! Filters in requests: `?filter=owner = :owner&:owner=ann`.

use crate::http::parameters::Parameters;
use crate::problem::Problem;
use enroute_filter::{Explanation, Filter, Limits, ParseError, Value};

/// The values bound to `:name` parameters in a request's filters. They are never parsed as filter text.
pub(crate) struct Values<'p>(Vec<(&'p str, Value)>);

impl<'p> Values<'p> {
    /// `:name=text` always binds a string, and `:name:=25` binds a number or a boolean.
    pub(crate) fn of(parameters: &'p Parameters) -> Result<Values<'p>, Problem> {
        let value = |(name, value): (&'p str, &'p str)| match name.strip_suffix(':') {
            None => Ok((name, value.into())),
            Some(name) => literal(value).map(|value| (name, value)).ok_or_else(|| {
                Problem::bad("parameter_value", format!("{value:?} is not a number or a boolean"))
                    .hint(format!("for a string, write :{name}= instead of :{name}:="))
            }),
        };
        parameters.bound().map(value).collect::<Result<_, _>>().map(Values)
    }

    pub(crate) fn parse(&self, text: &str) -> Result<Filter, Problem> {
        Filter::parse_bound(text, self.iter()).map_err(|error| invalid_filter(error, text))
    }

    /// Returns the warnings that a filter may match fewer events than intended.
    pub(crate) fn warnings(&self, text: &str) -> Vec<String> {
        let explanation = Explanation::of_bound(text, self.iter(), &Limits::default());
        let warnings = explanation.map_or_else(|_| Vec::new(), |it| it.warnings);
        warnings.into_iter().filter(|it| it.kind.may_miss()).map(|warning| warning.message).collect()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&'p str, Value)> {
        self.0.iter().cloned()
    }
}

fn literal(text: &str) -> Option<Value> {
    match text {
        "true" => Some(true.into()),
        "false" => Some(false.into()),
        _ => text.parse::<i64>().map(Value::from).or_else(|_| text.parse::<f64>().map(Value::from)).ok(),
    }
}

/// Converts a parse error to a problem that includes the filter's text.
pub(crate) fn invalid_filter(error: ParseError, text: &str) -> Problem {
    Problem::from(error).with("filter", text)
}
