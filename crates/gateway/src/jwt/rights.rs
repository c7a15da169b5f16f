//! Rights whose parameters are the claims of a token.

use super::token::Token;
use crate::config::{Issuer, ReadRight};
use enroute_filter::{Bindings, Filter, Limits, ParseError, Value};
use serde_json::Value as Json;
use std::collections::BTreeMap;

/// The claims that a right uses, by the name of their parameter.
pub(super) type Arguments = BTreeMap<String, Json>;

/// A filter with parameters. A test of a parameter without a claim is unknown.
pub(super) struct Right {
    text: String,
    /// Each parameter, with a value for which the text is valid.
    parameters: BTreeMap<String, Value>,
}

impl Right {
    /// Fails unless some values make the text a valid filter.
    pub(super) fn new(text: &str) -> Result<Right, ParseError> {
        let parameters = examples(text, &Bindings::names_in(text), &Bindings::new())?;
        Ok(Right { text: text.to_owned(), parameters })
    }

    pub(super) fn parameters(&self) -> impl Iterator<Item = &String> {
        self.parameters.keys()
    }

    /// Selects the claims for the parameters.
    pub(super) fn arguments(&self, token: &Token<'_>, issuer: &Issuer) -> Arguments {
        self.parameters().filter_map(|name| Some((name.clone(), token.argument(name, issuer)?.clone()))).collect()
    }

    pub(super) fn bind(&self, arguments: &Arguments) -> Result<Filter, String> {
        self.bindings(arguments)?.parse_multiplied(&self.text, &Limits::default()).map_err(|error| error.message())
    }

    pub(super) fn bind_to_read(&self, arguments: &Arguments) -> Result<ReadRight, String> {
        ReadRight::parse(&self.bindings(arguments)?, &self.text).map_err(|error| error.message())
    }

    fn bindings(&self, arguments: &Arguments) -> Result<Bindings, String> {
        let mut bindings = Bindings::new();
        for (name, example) in &self.parameters {
            let invalid = || format!("the claim for :{name} must be a string, a number, a boolean or a list of them");
            match arguments.get(name) {
                None => bindings.bind_unknown(name, example.clone()),
                Some(Json::Array(list)) => {
                    bindings.bind_list(name, list.iter().map(scalar).collect::<Option<Vec<_>>>().ok_or_else(invalid)?)
                }
                Some(value) => bindings.bind(name, scalar(value).ok_or_else(invalid)?),
            };
        }
        Ok(bindings)
    }
}

/// The types of the claims are unknown, so this tries each unbound parameter with a value of each type.
fn examples(text: &str, unbound: &[String], bindings: &Bindings) -> Result<BTreeMap<String, Value>, ParseError> {
    let Some((name, others)) = unbound.split_first() else {
        return bindings.parse_multiplied(text, &Limits::default()).map(|_| BTreeMap::new());
    };
    let with = |value: Value| -> Result<_, ParseError> {
        let mut found = examples(text, others, bindings.clone().bind(name, value.clone()))?;
        found.insert(name.clone(), value);
        Ok(found)
    };
    // This string is also valid as a network.
    with("10.0.0.0/8".into()).or_else(|first| with(1.into()).or_else(|_| with(true.into())).map_err(|_| first))
}

/// Refuses an integer that would be rounded, because it could then equal the id of another user.
fn scalar(json: &Json) -> Option<Value> {
    const EXACT: f64 = (1_u64 << f64::MANTISSA_DIGITS) as f64;
    match json {
        Json::String(text) => Some(text.as_str().into()),
        Json::Bool(flag) => Some((*flag).into()),
        _ => json.as_i64().map(Value::from).or_else(|| json.as_f64().filter(|it| it.abs() < EXACT).map(Value::from)),
    }
}
