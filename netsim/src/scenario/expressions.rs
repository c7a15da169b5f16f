//! Rewrites random comparisons as equivalent expression tests, so that schedules exercise the whole filter language.
//!
//! An array test reads `NAME_list`, which holds the value of the attribute `NAME` twice.

use crate::Random;
use enroute_filter::{Event, ValueRef};
use rand::RngExt;
use serde_json::json;

/// Adds the array of each attribute to an event.
pub(super) fn with_arrays(event: &Event) -> Event {
    let mut builder = event.to_builder();
    for (name, value) in event.attributes() {
        let array = match value {
            ValueRef::Int(int) => json!([int, int]),
            ValueRef::Float(float) => json!([float, float]),
            ValueRef::String(text) => json!([text, text]),
            ValueRef::Bool(_) | ValueRef::Time(_) => continue,
        };
        builder = builder.attribute(format!("{name}_list[]"), array.to_string().as_str());
    }
    builder.build().expect("short arrays are within all limits")
}

/// Draws a test that matches the same events as `name operator value`. Numbers in events are never negative, and
/// strings are in lower case.
pub(super) fn equivalent(name: &str, operator: &str, value: &str, random: &mut Random) -> String {
    let is_string = value.starts_with('\'');
    let mut forms = vec![
        format!("{}({name}) {operator} {value}", if is_string { "LOWER" } else { "ABS" }),
        format!("COALESCE(missing, {name}) {operator} {value}"),
        format!("ANY(x IN {name}_list WHERE x {operator} {value})"),
        format!("ALL(x IN {name}_list WHERE x {operator} {value})"),
        format!("{name}_list[-1] {operator} {value}"),
    ];
    if let "=" | "<>" = operator {
        let not = if operator == "=" { "" } else { "NOT " };
        forms.push(format!("{value} {not}IN {name}_list"));
        if is_string {
            forms.push(format!("{name} {not}ILIKE {}", value.to_uppercase()));
            // This test is too long for one mark.
            forms.push(format!("{not}({name} MATCHES '{}|{}')", value.trim_matches('\''), "z".repeat(200)));
        }
    }
    forms.swap_remove(random.random_range(0..forms.len()))
}
