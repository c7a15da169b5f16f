//! The values of filter parameters, in a query or in JSON. They are never parsed as filter text.

use crate::http::parameters::Parameters;
use crate::problem::Problem;
use enroute_filter::{Bindings, Limit, Limits, Timestamp, Value};
use serde_json::Value as Json;

/// The values of filter parameters in a JSON body.
pub(crate) type Params = serde_json::Map<String, Json>;

const TIMESTAMP_HINT: &str = r#"write a timestamp as {"timestamp": "2026-12-24T08:00:00Z"}"#;

/// `:name=text` always binds a string, and `:name:=25` binds any other value.
pub(super) fn of_query(parameters: &Parameters) -> Result<Bindings, Problem> {
    let mut bindings = Bindings::new();
    for (name, text) in parameters.bound() {
        match name.strip_suffix(':') {
            None => bindings.bind(name, text),
            Some(name) => bind_literal(&mut bindings, name, text).ok_or_else(|| {
                Problem::bad("parameter_value", format!("{text:?} is not a number, a boolean, a timestamp or a list"))
                    .hint(format!("for a string, write :{name}= instead of :{name}:="))
            })?,
        };
    }
    Ok(bindings)
}

pub(super) fn of_json(params: Option<&Params>) -> Result<Bindings, Problem> {
    let mut bindings = Bindings::new();
    for (name, json) in params.into_iter().flatten() {
        // The parser copies a value for each use, before it checks the size of the filter.
        if let Err(excess) = Limits::default().check(Limit::FilterBytes, json.as_str().map_or(0, str::len)) {
            return Err(Problem::bad("limit_filter_bytes", format!("params.{name} is too long: {excess}")));
        }
        bind_json(&mut bindings, name, json).ok_or_else(|| {
            if has_timestamp(json) {
                let detail = format!("params.{name} has a timestamp that is not in the format of RFC 3339");
                return Problem::bad("timestamp", detail).hint(TIMESTAMP_HINT);
            }
            let detail = format!("params.{name} must be a string, a number, a boolean, a timestamp or a list of those");
            Problem::bad("options", detail).hint(TIMESTAMP_HINT)
        })?;
    }
    Ok(bindings)
}

fn bind_literal<'b>(bindings: &'b mut Bindings, name: &str, text: &str) -> Option<&'b mut Bindings> {
    // JSON does not allow numbers such as `+1` and `.5`.
    match text.parse::<i64>().map(Value::from).or_else(|_| text.parse::<f64>().map(Value::from)) {
        Ok(number) => Some(bindings.bind(name, number)),
        Err(_) => bind_json(bindings, name, &serde_json::from_str(text).ok().filter(|json: &Json| !json.is_string())?),
    }
}

fn bind_json<'b>(bindings: &'b mut Bindings, name: &str, json: &Json) -> Option<&'b mut Bindings> {
    Some(match json {
        Json::Array(list) => bindings.bind_list(name, list.iter().map(scalar).collect::<Option<Vec<_>>>()?),
        json => bindings.bind(name, scalar(json)?),
    })
}

fn scalar(json: &Json) -> Option<Value> {
    match json {
        Json::Bool(value) => Some((*value).into()),
        Json::Number(number) => number.as_i64().map(Value::from).or_else(|| number.as_f64().map(Value::from)),
        Json::String(text) => Some(text.into()),
        Json::Object(fields) if fields.len() == 1 => {
            fields.get("timestamp")?.as_str()?.parse::<Timestamp>().ok().map(Value::from)
        }
        Json::Object(_) | Json::Array(_) | Json::Null => None,
    }
}

fn has_timestamp(json: &Json) -> bool {
    json["timestamp"].is_string() || json.as_array().is_some_and(|list| list.iter().any(has_timestamp))
}
