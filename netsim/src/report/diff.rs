//! Compares two JSON reports.

use crate::report::print::table;
use serde::Serialize;
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt;

/// The differences between two reports.
#[derive(Clone, Debug, Serialize)]
pub struct Difference {
    /// The values that differ, with the largest change first.
    pub changes: Vec<Change>,
    /// The number of equal values.
    pub same: usize,
}

/// A value that differs.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Change {
    /// The path of the value.
    pub what: String,
    /// The value in the first report, if it has one.
    pub before: Option<Value>,
    /// The value in the second report, if it has one.
    pub after: Option<Value>,
}

/// The time series and histograms, whose individual entries are not worth comparing.
const TIME_SERIES: [&str; 5] = ["seconds", "load", "backlog", "steps", "delay_counts"];

/// Compares two reports.
pub fn diff(before: &Value, after: &Value) -> Difference {
    let (mut old, mut new) = (BTreeMap::new(), BTreeMap::new());
    flatten(before, String::new(), &mut old);
    flatten(after, String::new(), &mut new);
    let names: std::collections::BTreeSet<&String> = old.keys().chain(new.keys()).collect();
    let change = |what: &&String| Change {
        what: (*what).clone(),
        before: old.get(*what).cloned(),
        after: new.get(*what).cloned(),
    };
    let all = names.len();
    let mut changes: Vec<Change> = names.iter().map(change).filter(|it| it.before != it.after).collect();
    changes.sort_by(|a, b| b.size().total_cmp(&a.size()));
    Difference { same: all - changes.len(), changes }
}

/// Collects all scalar values by path. List entries are identified by their subject rather than their index.
fn flatten(value: &Value, name: String, into: &mut BTreeMap<String, Value>) {
    let inner = |more: &str| if name.is_empty() { more.to_owned() } else { format!("{name} {more}") };
    match value {
        Value::Object(fields) => {
            let told = |(field, _): &(&String, &Value)| !TIME_SERIES.contains(&field.as_str());
            for (field, value) in fields.iter().filter(told) {
                flatten(value, inner(field), into);
            }
        }
        Value::Array(list) => {
            for (place, entry) in list.iter().enumerate() {
                let word = |field: &str| match entry.get(field)? {
                    Value::Array(words) => Some(words.iter().filter_map(Value::as_str).collect::<Vec<_>>().join(" - ")),
                    Value::String(word) => Some(word.clone()),
                    Value::Number(number) => Some(number.to_string()),
                    _ => None,
                };
                let own = ["client", "ends", "broker", "what", "step"].into_iter().find_map(word);
                flatten(entry, inner(&own.unwrap_or_else(|| place.to_string())), into);
            }
        }
        other => drop(into.insert(name, other.clone())),
    }
}

impl Change {
    fn numbers(&self) -> Option<[f64; 2]> {
        Some([self.before.as_ref()?.as_f64()?, self.after.as_ref()?.as_f64()?])
    }

    /// The size of the change relative to the larger number. Other changes sort first.
    fn size(&self) -> f64 {
        self.numbers().map_or(2.0, |[before, after]| (after - before).abs() / before.abs().max(after.abs()).max(1e-9))
    }
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = |value: &Option<Value>| match value {
            Some(Value::String(text)) => text.clone(),
            Some(other) => other.to_string(),
            None => "-".to_owned(),
        };
        let cells = |change: &Change| {
            let share = match change.numbers() {
                Some([before, after]) if before != 0.0 => format!("{:+.1} %", 100.0 * (after - before) / before),
                Some(_) | None => String::new(),
            };
            vec![change.what.clone(), text(&change.before), text(&change.after), share]
        };
        // List the totals before individual clients, links and brokers.
        let (single, whole): (Vec<&Change>, Vec<&Change>) = self.changes.iter().partition(|change| {
            ["clients ", "links ", "tables ", "incidents ", "failures "]
                .iter()
                .any(|list| change.what.starts_with(list))
        });
        let left_out = single.len().saturating_sub(MAX_ROWS);
        let lines: Vec<Vec<String>> = whole.into_iter().chain(single.into_iter().take(MAX_ROWS)).map(cells).collect();
        if !lines.is_empty() {
            table(f, &["", "first", "second", "change"], &lines)?;
        }
        if left_out > 0 {
            writeln!(f, "  and {left_out} more differences for clients, links and brokers (use --json to list them)")?;
        }
        writeln!(f, "{} values differ, {} are equal", self.changes.len(), self.same)
    }
}

/// The most changes of individual clients, links and brokers to print.
const MAX_ROWS: usize = 40;

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn list_entries_are_matched_by_subject() {
        let before =
            json!({ "seed": 1, "links": [{ "ends": ["a", "b"], "bytes": 5 }, { "ends": ["b", "c"], "bytes": 7 }] });
        let after =
            json!({ "seed": 1, "links": [{ "ends": ["b", "c"], "bytes": 14 }, { "ends": ["a", "b"], "bytes": 5 }] });
        let difference = diff(&before, &after);
        assert_eq!(difference.changes.len(), 1, "{difference}");
        assert_eq!(difference.changes[0].what, "links b - c bytes");
        assert!(difference.to_string().contains("+100.0 %"), "{difference}");
        assert!(diff(&before, &before).changes.is_empty());
    }
}
