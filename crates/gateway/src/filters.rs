//! Filters in requests: `?filter=owner = :owner&:owner=ann`.

use crate::parameters::Parameters;
use crate::problem::Problem;
use enroute_filter::{Explanation, Filter, Limits, ParseError, Value};

/// Values of a request's parameters that stand in its filters as `:name`. What users type is never text of a filter.
pub(crate) struct Values<'p>(Vec<(&'p str, Value)>);

impl<'p> Values<'p> {
    /// `:name=text` is a text whatever is in it, `:name:=25` a number, true or false.
    pub(crate) fn of(parameters: &'p Parameters) -> Result<Values<'p>, Problem> {
        let value = |(name, value): (&'p str, &'p str)| match name.strip_suffix(':') {
            None => Ok((name, value.into())),
            Some(name) => literal(value).map(|value| (name, value)).ok_or_else(|| {
                Problem::bad("parameter_value", format!("{value:?} is not a number or a boolean"))
                    .cure(format!("for a string, write :{name}= instead of :{name}:="))
            }),
        };
        parameters.bound().map(value).collect::<Result<_, _>>().map(Values)
    }

    pub(crate) fn parse(&self, text: &str) -> Result<Filter, Problem> {
        Filter::parse_bound(text, self.iter()).map_err(|error| wrong(&error, text))
    }

    /// Why a filter may match less than was meant, if so.
    pub(crate) fn doubts(&self, text: &str) -> Vec<String> {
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

/// What is wrong with the text of a filter.
pub(crate) fn wrong(error: &ParseError, text: &str) -> Problem {
    Problem::from(error).with("filter", text)
}
