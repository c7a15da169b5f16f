//! Filters in requests: `?filter=owner = :owner&:owner=ann`.

use crate::http::parameters::Parameters;
use crate::problem::Problem;
use enroute_filter::{Explanation, Filter, Limits, ParseError, Value};

/// The values of filter parameters in a JSON body.
pub(crate) type Params = serde_json::Map<String, serde_json::Value>;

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

    pub(crate) fn of_json(params: Option<&'p Params>) -> Result<Values<'p>, Problem> {
        let mut values = Vec::new();
        for (name, json) in params.into_iter().flatten() {
            let number = || json.as_i64().map(Value::from).or_else(|| json.as_f64().map(Value::from));
            let value = json.as_str().map(Value::from).or_else(|| json.as_bool().map(Value::from)).or_else(number);
            let invalid = || Problem::bad("options", format!("params.{name} must be a string, a number or a boolean"));
            values.push((name.as_str(), value.ok_or_else(invalid)?));
        }
        Ok(Values(values))
    }

    /// Parses a filter that a request may omit, unless it binds values.
    pub(crate) fn parse_optional(&self, text: Option<&str>) -> Result<Option<Filter>, Problem> {
        match text {
            None if !self.0.is_empty() => Err(Problem::no_filter()),
            text => text.map(|text| self.parse(text)).transpose(),
        }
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
