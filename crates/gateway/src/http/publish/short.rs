//! The parameter `response=short`, which keeps a response and its headers under 4 KB.
//!
//! Fluent Bit reads no more than that. It takes a longer response for a failure, and sends its batch again.

use crate::http::parameters::Parameters;
use crate::problem::Problem;
use serde_json::Value;

pub(super) const PARAMETER: &str = "response";
pub(super) const MAX_WARNINGS: usize = 5;
/// The maximum size of one text, with the escapes of JSON.
const MAX_TEXT_BYTES: usize = 400;

pub(crate) fn is_requested(parameters: &Parameters) -> Result<bool, Problem> {
    match parameters.single(PARAMETER)? {
        None | Some("full") => Ok(false),
        Some("short") => Ok(true),
        Some(other) => Err(Problem::bad("parameter_value", format!("response must be full or short, not {other:?}"))),
    }
}

/// Returns the start of a text, which may quote any amount of input.
pub(super) fn clip(text: &str) -> String {
    let mut bytes = 0;
    for (index, character) in text.char_indices() {
        bytes += match character {
            '\0'..' ' => r"\u0000".len(),
            '"' | '\\' => 2,
            _ => character.len_utf8(),
        };
        if bytes > MAX_TEXT_BYTES {
            return format!("{}…", &text[..index]);
        }
    }
    text.to_owned()
}

/// Returns the members of an error, with the start of each text.
pub(crate) fn problem(problem: Problem) -> Value {
    let mut problem = Value::from(problem);
    for member in problem.as_object_mut().into_iter().flat_map(|members| members.values_mut()) {
        if let Value::String(text) = member {
            *text = clip(text);
        }
    }
    problem
}
