//! Repeats the entries of a scenario for lists of names, so that a thousand sites take as many lines as one.
//!
//! This works on the document, before it is read as a [`Scenario`](crate::Scenario). Any entry of a list can therefore
//! be repeated, and each copy keeps the line of its original.

use super::error::ensure;
use crate::ScenarioError;
use std::collections::BTreeMap;
use toml::Spanned;
use toml::de::{DeArray, DeTable, DeValue};

/// The text that stands for the name in a repeated entry.
pub(crate) const PLACEHOLDER: &str = "{name}";

/// The limit on the names, and on the copies of all entries together, which protects the machine's memory.
const MAX_COPIES: usize = 2_000_000;

type Value<'a> = Spanned<DeValue<'a>>;

/// Removes the table `names` from a document, and replaces each entry that has a `for` by its copies.
pub(super) fn expand(text: &str, document: &mut DeTable<'_>) -> Result<(), ScenarioError> {
    let mut repeater = Repeater { text, lists: BTreeMap::new(), copies: 0 };
    if let Some(names) = document.remove("names") {
        repeater.read_lists(&names)?;
    }
    document.iter_mut().try_for_each(|(_, value)| repeater.expand(value.get_mut()))
}

struct Repeater<'a> {
    text: &'a str,
    lists: BTreeMap<String, Vec<String>>,
    copies: usize,
}

impl Repeater<'_> {
    fn read_lists(&mut self, table: &Value<'_>) -> Result<(), ScenarioError> {
        let not_a_table =
            || ScenarioError::value("`names` must be a table of lists, such as names.vans = \"van-{1..9}\"");
        let lists = table.get_ref().as_table().ok_or_else(|| self.at(table, not_a_table()))?;
        let mut room = MAX_COPIES;
        for (list, patterns) in lists {
            let mut names = Vec::new();
            for pattern in texts(patterns).map_err(|error| self.at(patterns, error))? {
                let more = names_of(pattern, room).map_err(|error| self.at(patterns, error))?;
                room = room.saturating_sub(more.len());
                names.extend(more);
            }
            self.lists.insert(list.get_ref().to_string(), names);
        }
        Ok(())
    }

    fn expand(&mut self, value: &mut DeValue<'_>) -> Result<(), ScenarioError> {
        match value {
            DeValue::Table(table) => table.iter_mut().try_for_each(|(_, value)| self.expand(value.get_mut())),
            DeValue::Array(entries) => {
                let written = std::mem::replace(entries, DeArray::new());
                written.into_iter().try_for_each(|entry| self.copy(entry, entries))
            }
            _ => Ok(()),
        }
    }

    /// Adds an entry to a list, or its copies if it has a `for`.
    fn copy<'i>(&mut self, mut entry: Value<'i>, entries: &mut DeArray<'i>) -> Result<(), ScenarioError> {
        let (lists, rounds) = match entry.get_mut() {
            DeValue::Table(fields) if fields.contains_key("for") => (fields.remove("for"), take_rounds(fields)),
            _ => (None, None),
        };
        let Some(lists) = lists else {
            entries.push(entry);
            return Ok(());
        };
        let rounds = rounds.as_ref().map_or(Ok(1), |rounds| count(rounds).map_err(|error| self.at(rounds, error)))?;
        let names = self.names(&lists).map_err(|error| self.at(&lists, error))?;
        let copies = names.len().saturating_mul(rounds);
        let all = self.copies.saturating_add(copies);
        let limit = format!("`for` may make at most {MAX_COPIES} entries in a scenario");
        ensure(all <= MAX_COPIES, limit).map_err(|error| self.at(&lists, error))?;
        for name in names.iter().cycle().take(copies) {
            let mut copy = entry.clone();
            fill(copy.get_mut(), name);
            entries.push(copy);
        }
        self.copies = all;
        Ok(())
    }

    /// The names in the lists that a `for` has.
    fn names(&self, lists: &Value<'_>) -> Result<Vec<&String>, ScenarioError> {
        let unknown = |list: &str| ScenarioError::value(format!("`names` has no list `{}`", list.escape_debug()));
        let mut names = Vec::new();
        for list in texts(lists)? {
            names.extend(self.lists.get(list).ok_or_else(|| unknown(list))?);
        }
        Ok(names)
    }

    fn at(&self, value: &Value<'_>, error: ScenarioError) -> ScenarioError {
        let line = self.text.bytes().take(value.span().start).filter(|byte| *byte == b'\n').count() + 1;
        ScenarioError::At { line, error: error.into() }
    }
}

/// The step `random-faults` has a field `rounds` of its own.
fn take_rounds<'i>(fields: &mut DeTable<'i>) -> Option<Value<'i>> {
    let is_own = fields.get("do").is_some_and(|step| step.get_ref().as_str() == Some("random-faults"));
    if is_own { None } else { fields.remove("rounds") }
}

fn count(value: &Value<'_>) -> Result<usize, ScenarioError> {
    let number = value.get_ref().as_integer().and_then(|it| usize::from_str_radix(it.as_str(), it.radix()).ok());
    number.ok_or_else(|| ScenarioError::value("`rounds` must be a whole number, and not negative"))
}

/// Reads a string or a list of strings.
fn texts<'a>(value: &'a Value<'_>) -> Result<Vec<&'a str>, ScenarioError> {
    let texts = match value.get_ref().as_array() {
        Some(items) => items.iter().map(|item| item.get_ref().as_str()).collect(),
        None => value.get_ref().as_str().map(|text| vec![text]),
    };
    texts.ok_or_else(|| ScenarioError::value("expected a string, or a list of strings"))
}

fn fill(value: &mut DeValue<'_>, name: &str) {
    match value {
        DeValue::String(text) if text.contains(PLACEHOLDER) => *text = text.replace(PLACEHOLDER, name).into(),
        DeValue::Array(items) => items.iter_mut().for_each(|item| fill(item.get_mut(), name)),
        DeValue::Table(fields) => fields.iter_mut().for_each(|(_, field)| fill(field.get_mut(), name)),
        _ => {}
    }
}

/// Checks that a name stays text inside a filter and inside JSON, and that it is not a pattern.
pub(crate) fn check_name(name: &str) -> Result<(), ScenarioError> {
    let is_plain = !name.is_empty() && !name.contains(|it: char| it.is_control() || "'\"\\{}".contains(it));
    ensure(is_plain, format!("the name {name:?} is empty, or has a quote, a backslash, a brace or a control character"))
}

/// The names of a pattern, which has at most one range. The numbers have at least as many digits as the first.
fn names_of(pattern: &str, room: usize) -> Result<Vec<String>, ScenarioError> {
    let Some((prefix, rest)) = pattern.split_once('{') else {
        return check_name(pattern).map(|()| vec![pattern.to_owned()]);
    };
    let invalid = || ScenarioError::value(format!("{pattern:?} needs an ascending range, as in \"van-{{01..30}}\""));
    let (range, suffix) = rest.split_once('}').ok_or_else(invalid)?;
    let (first, last) = range.split_once("..").ok_or_else(invalid)?;
    let width = first.len();
    let number = |digits: &str| digits.parse::<u64>().ok().filter(|_| digits.len() <= MAX_DIGITS);
    let (first, last) = number(first).zip(number(last)).filter(|(first, last)| first <= last).ok_or_else(invalid)?;
    ensure(last - first < room as u64, format!("`names` may have at most {MAX_COPIES} names"))?;
    check_name(&format!("{prefix}{first}{suffix}"))?;
    Ok((first..=last).map(|number| format!("{prefix}{number:0width$}{suffix}")).collect())
}

/// The most digits of a number in a range.
const MAX_DIGITS: usize = 18;

/// Writes names as patterns, with a range for each run of consecutive numbers.
pub(crate) fn patterns(names: &[String]) -> Vec<String> {
    let mut patterns = Vec::new();
    let mut rest = names;
    while let [first, ..] = rest {
        let (prefix, digits) = split_number(first);
        let width = digits.len();
        let start = digits.parse::<u64>().ok().filter(|_| width < MAX_DIGITS);
        let follows = |(name, number): &(&String, u64)| **name == format!("{prefix}{number:0width$}");
        let length = start.map_or(1, |start| rest.iter().zip(start..).take_while(follows).count());
        patterns.push(match length {
            1 => first.clone(),
            _ => format!("{prefix}{{{digits}..{}}}", split_number(&rest[length - 1]).1),
        });
        rest = &rest[length..];
    }
    patterns
}

/// Divides a name before its final digits.
pub(crate) fn split_number(name: &str) -> (&str, &str) {
    name.split_at(name.trim_end_matches(|it: char| it.is_ascii_digit()).len())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Scenario, Script};

    const NAMES: &str = "topology.names = ['hub']\nnames = { vans = 'van-{09..10}', ships = ['Åland'] }\n";

    fn read(text: &str) -> Result<Scenario, String> {
        let scenario = Scenario::parse(text).map_err(|error| error.to_string())?;
        Script::new(&scenario, 1).map_err(|error| error.to_string())?;
        Ok(scenario)
    }

    #[test]
    fn repeated_entries_equal_those_that_are_written_out() {
        let repeated = "leaf = [{ for = ['vans', 'ships'], name = '{name}', uplinks = ['hub'] }]
            links.each = [{ for = 'ships', ends = ['{name}', 'hub'], delay_us = 5 }]
            client = [{ for = 'vans', name = '{name}', broker = '{name}', subscribe.own = \"to = '{name}'\" }]
            step = [
                { for = 'vans', rounds = 2, do = 'publish', client = '{name}' },
                { for = 'ships', do = 'later', after_ms = 1, step = { do = 'crash', broker = '{name}' } },
            ]";
        let written = "topology.names = ['hub']
            leaf = [
                { name = 'van-09', uplinks = ['hub'] },
                { name = 'van-10', uplinks = ['hub'] },
                { name = 'Åland', uplinks = ['hub'] },
            ]
            links.each = [{ ends = ['Åland', 'hub'], delay_us = 5 }]
            client = [
                { name = 'van-09', broker = 'van-09', subscribe.own = \"to = 'van-09'\" },
                { name = 'van-10', broker = 'van-10', subscribe.own = \"to = 'van-10'\" },
            ]
            step = [
                { do = 'publish', client = 'van-09' },
                { do = 'publish', client = 'van-10' },
                { do = 'publish', client = 'van-09' },
                { do = 'publish', client = 'van-10' },
                { do = 'later', after_ms = 1, step = { do = 'crash', broker = 'Åland' } },
            ]";
        assert_eq!(read(&format!("{NAMES}{repeated}")).unwrap(), read(written).unwrap());
    }

    #[test]
    fn an_error_names_the_line_of_the_original() {
        for (step, expected) in [
            ("for = 'vans'\nbroker = '{name}'", "line 6: there is no broker 'van-09'"),
            ("for = 'van'\nbroker = 'hub'", "line 5: `names` has no list `van`"),
            ("for = 7\nbroker = 'hub'", "line 5: expected a string, or a list of strings"),
            ("for = 'vans'\nrounds = -1\nbroker = 'hub'", "line 6: `rounds` must be a whole number"),
            ("for = 'vans'\nrounds = 9_000_000_000_000_000_000", "line 5: `for` may make at most"),
            ("rounds = 2\nbroker = 'hub'", "line 5: unknown field `rounds`"),
        ] {
            let error = read(&format!("{NAMES}[[step]]\ndo = 'crash'\n{step}")).unwrap_err();
            assert!(error.starts_with(expected), "{error}");
        }
    }

    #[test]
    fn a_bad_pattern_is_refused() {
        for pattern in ["", "a{1..", "a{2..1}", "a{x..y}", "a{1..2}{1..2}", "o'hara", "a\"{1..2}", "{0..99999999999}"] {
            assert!(names_of(pattern, MAX_COPIES).is_err(), "{pattern}");
        }
    }

    #[test]
    fn patterns_give_back_their_names() {
        let names = ["a8", "a9", "a10", "a12", "b", "c-08", "c-09", "c-010", "7", "8"].map(String::from);
        let patterns = patterns(&names);
        assert_eq!(patterns, ["a{8..10}", "a12", "b", "c-{08..09}", "c-010", "{7..8}"]);
        assert_eq!(Vec::from_iter(patterns.iter().flat_map(|it| names_of(it, MAX_COPIES).unwrap())), names);
    }
}
