//! Converts the text of a variable to the TOML value of its setting. Errors omit the text, which may be a secret.

use super::schema::{Setting, Type};
use toml::{Table, Value};

/// The lists that restrict access only while they have an item.
const ADMISSION_LISTS: [&[&str]; 4] = [&["allow"], &["access", "rule"], &["gateway", "users"], &["gateway", "issuers"]];

pub(super) fn parse(text: &str, setting: &Setting) -> Result<Value, &'static str> {
    let text = clean(text);
    match setting.value_type {
        Type::List if text != "[]" && ADMISSION_LISTS.contains(&&setting.path[..]) => {
            let has_items = |list: &Value| list.as_array().is_some_and(|items| !items.is_empty());
            let list = Some(list(&text, &setting.path)?).filter(has_items);
            list.ok_or("it is empty, which could admit everybody: write [] if you mean that")
        }
        Type::List => list(&text, &setting.path),
        // An empty variable usually comes from a failed substitution. Ignoring it could leave a broker open.
        _ if text.is_empty() => Err("it is empty: give it a value, or remove it"),
        Type::Map => (text.parse().ok().or_else(|| serde_json::from_str(&text).ok()).filter(Value::is_table))
            .ok_or(r#"expected a table in TOML or JSON, such as {"hub.example.org:7440": 500}"#),
        _ if text.contains('\n') => Err("it has several lines, but the setting takes one value or one path"),
        Type::Boolean => match text.to_ascii_lowercase().as_str() {
            "true" | "1" | "yes" | "on" => Ok(true.into()),
            "false" | "0" | "no" | "off" => Ok(false.into()),
            _ => Err("expected true or false"),
        },
        Type::Integer => text.parse().map(Value::Integer).map_err(|_| "expected a whole number"),
        Type::Float => text.parse().map(Value::Float).map_err(|_| "expected a number"),
        Type::Quantity => Ok(text.parse().map_or(Value::String(text), Value::Integer)),
        Type::Text => Ok(Value::String(text)),
    }
}

/// Removes line ends and enclosing quotes, which `docker run --env-file` and secret files pass on.
pub(super) fn clean(text: &str) -> String {
    let text = text.trim();
    match text.parse() {
        Ok(Value::String(unquoted)) => unquoted,
        _ => text.to_owned(),
    }
}

fn list(text: &str, path: &[&str]) -> Result<Value, &'static str> {
    // The output of `enroute token` is a part of a configuration file.
    let from_document = || {
        let document = Value::Table(text.parse::<Table>().ok()?);
        let only_entry = |value: Value, name: &&str| value.as_table().filter(|it| it.len() == 1)?.get(*name).cloned();
        path.iter().try_fold(document, only_entry)
    };
    match text.parse().ok().or_else(|| serde_json::from_str(text).ok()).or_else(from_document) {
        Some(array @ Value::Array(_)) => Ok(array),
        Some(table @ Value::Table(_)) => Ok(Value::Array(vec![table])),
        _ if text.starts_with("[[") || text.trim_start_matches(['[', ' ', '\n']).starts_with('{') => {
            Err("expected values with commas between them, or an array in TOML or JSON")
        }
        _ => {
            // An IPv6 address also begins with a bracket, but it ends with a port.
            let text = text.strip_prefix('[').and_then(|text| text.strip_suffix(']')).unwrap_or(text);
            let items = text.split(|c: char| c == ',' || c.is_whitespace()).filter(|item| !item.is_empty());
            Ok(Value::Array(items.map(|item| clean(item).into()).collect()))
        }
    }
}
