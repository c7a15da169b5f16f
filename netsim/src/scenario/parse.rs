//! Parses scenario files in common encodings, and adds line numbers to errors.

use crate::scenario::Step;
use crate::{Scenario, ScenarioError};
use serde::Deserialize;
use serde::de::IntoDeserializer;
use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

/// A field in a scenario, as the list's name, the entry's index and the field's name.
pub(crate) type Field<'a> = (&'a str, usize, &'a str);

/// The line numbers of a scenario's list entries. All values compare equal, so that layout does not affect a scenario's
/// equality.
#[derive(Clone, Debug, Default)]
pub struct Lines(BTreeMap<(String, usize, String), usize>);

impl PartialEq for Lines {
    fn eq(&self, _: &Lines) -> bool {
        true
    }
}

impl Lines {
    fn of(text: &str) -> Lines {
        let mut lines = Lines::default();
        let Ok(table) = DeTable::parse(text) else { return lines };
        let mut starts = vec![0];
        starts.extend(text.match_indices('\n').map(|(place, _)| place + 1));
        let mut note = |name: &str, list: &Spanned<DeValue<'_>>| {
            for (place, entry) in list.get_ref().as_array().into_iter().flatten().enumerate() {
                let mut at = |field: &str, start: usize| {
                    let line = starts.partition_point(|&known| known <= start);
                    lines.0.insert((name.to_owned(), place, field.to_owned()), line);
                };
                at("", entry.span().start);
                for (field, value) in entry.get_ref().as_table().into_iter().flatten() {
                    at(field.get_ref(), value.span().start);
                }
            }
        };
        for (name, value) in table.get_ref() {
            note(name.get_ref(), value);
            if let Some(links) = value.get_ref().get("links").or_else(|| value.get_ref().get("each")) {
                note(name.get_ref(), links);
            }
        }
        lines
    }

    /// Adds a field's line to an error, if it is known.
    pub(crate) fn name(&self, (list, place, field): Field<'_>, error: ScenarioError) -> ScenarioError {
        let line = |field: &str| self.0.get(&(list.to_owned(), place, field.to_owned()));
        match line(field).or_else(|| line("")) {
            Some(&line) if !matches!(error, ScenarioError::At { .. }) => {
                ScenarioError::At { line, error: error.into() }
            }
            Some(_) | None => error,
        }
    }

    /// Like [`Lines::name`] for a step, with the field that this kind of error is about.
    pub(crate) fn name_step(&self, number: usize, error: ScenarioError) -> ScenarioError {
        let fields: &[&str] = match error {
            ScenarioError::UnknownClient { .. } | ScenarioError::NoClients => &["client", "file", "by"],
            ScenarioError::UnknownBroker { .. } | ScenarioError::UnknownLink { .. } => {
                &["link", "broker", "groups", "step"]
            }
            ScenarioError::Filter(_) => &["filter"],
            ScenarioError::Event(_) => &["event"],
            _ => &["count", "rate", "step", "file"],
        };
        let is_there = |field: &&str| self.0.contains_key(&("step".to_owned(), number, (*field).to_owned()));
        let field = fields.iter().copied().find(is_there).unwrap_or_default();
        self.name(("step", number, field), error)
    }
}

/// Reads a scenario from text.
pub(crate) fn parse(text: &str) -> Result<Scenario, ScenarioError> {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    match toml::from_str::<Scenario>(text) {
        Ok(scenario) => Ok(Scenario { lines: Lines::of(text), ..scenario }),
        Err(error) => Err(wrong_step::<Step>(text, |_| true).unwrap_or(ScenarioError::Syntax(error))),
    }
}

/// The error of the first invalid step, with its line. `is_one` selects by name the steps that must parse as `T`.
pub fn wrong_step<T: for<'de> Deserialize<'de>>(text: &str, is_one: impl Fn(&str) -> bool) -> Option<ScenarioError> {
    let table = DeTable::parse(text).ok()?;
    let steps = table.get_ref().get("step")?.get_ref().as_array()?;
    steps.iter().enumerate().find_map(|(place, step)| {
        let fields = step.get_ref().as_table()?;
        let name = fields.get("do").and_then(|name| name.get_ref().as_str()).unwrap_or_default();
        let error = is_one(name).then(|| read::<T>(fields, step.span()).err())??;
        let error = ScenarioError::value(error.message());
        Some(Lines::of(text).name(("step", place, &culprit::<T>(fields, step.span())), error))
    })
}

fn read<T: for<'de> Deserialize<'de>>(
    fields: &DeTable<'_>,
    span: std::ops::Range<usize>,
) -> Result<T, toml::de::Error> {
    T::deserialize(Spanned::new(span, DeValue::Table(fields.clone())).into_deserializer())
}

/// Finds the invalid field of a step: the one whose removal changes the error. Serde buffers a step's fields before it
/// knows the variant, and does not report which one failed.
fn culprit<T: for<'de> Deserialize<'de>>(fields: &DeTable<'_>, span: std::ops::Range<usize>) -> String {
    let message = |fields: &DeTable<'_>| read::<T>(fields, span.clone()).err().map(|error| error.message().to_owned());
    let wrong = message(fields);
    let changes = |name: &&str| {
        let mut fewer = fields.clone();
        fewer.remove(*name);
        message(&fewer) != wrong
    };
    let is_missing = wrong.as_ref().is_some_and(|wrong| wrong.starts_with("missing field"));
    let names = || fields.keys().map(|name| name.get_ref().as_ref());
    let found = names().filter(|&name| name != "do").find(changes).or_else(|| names().find(|&name| name == "do"));
    found.filter(|_| !is_missing).unwrap_or_default().to_owned()
}

/// Reads a file as text: UTF-8, or UTF-16 with a byte-order mark, as some editors save it.
///
/// # Errors
/// [`ScenarioError::Read`].
pub fn read_text(path: &Path) -> Result<String, ScenarioError> {
    decode(std::fs::read(path).map_err(ScenarioError::Read)?)
}

/// Decodes a file's bytes as text.
pub(crate) fn decode(bytes: Vec<u8>) -> Result<String, ScenarioError> {
    let units = |read: fn([u8; 2]) -> u16| bytes[2..].chunks_exact(2).map(|pair| read([pair[0], pair[1]])).collect();
    let units: Vec<u16> = match bytes.get(..2) {
        Some([0xff, 0xfe]) => units(u16::from_le_bytes),
        Some([0xfe, 0xff]) => units(u16::from_be_bytes),
        _ => return String::from_utf8(bytes).map_err(|_| not_text("UTF-8; save it in that encoding")),
    };
    String::from_utf16(&units).map_err(|_| not_text("valid UTF-16, although it has a UTF-16 byte-order mark"))
}

fn not_text(what: &str) -> ScenarioError {
    ScenarioError::Read(io::Error::new(io::ErrorKind::InvalidData, format!("the file is not {what}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::read_filter;

    #[test]
    fn utf16_is_decoded_and_other_encodings_are_refused() {
        let directory = enroute_testkit::TempDir::new("text");
        let path = directory.join("scenario.toml");
        let read = |bytes: &[u8]| {
            std::fs::write(&path, bytes).expect("a file");
            read_text(&path).map_err(|error| error.to_string())
        };
        let utf16: Vec<u8> = "\u{feff}name = 'Zürich'".encode_utf16().flat_map(u16::to_be_bytes).collect();
        assert_eq!(read(&utf16).as_deref(), Ok("name = 'Zürich'"));
        assert!(read(b"name = 'Z\xfcrich'").unwrap_err().contains("not UTF-8; save it in that encoding"));
    }

    #[test]
    fn errors_say_what_is_wrong() {
        let parse = |text: &str| Scenario::parse(text).map(|_| ()).map_err(|error| error.to_string());
        let good = "topology = { shape = 'line', brokers = 3 }\n[[step]]\ndo = 'settle'\n";
        assert_eq!(parse(good), Ok(()));
        let unknown = parse("topology = { shape = 'line', brokers = 3, colour = 1 }\nstep = []").expect_err("a field");
        assert!(unknown.contains("colour"), "{unknown}");
        let step = parse("topology = { brokers = 3 }\n[[step]]\ndo = 'dance'").expect_err("a step");
        assert!(step.contains("dance"), "{step}");
        assert!(read_filter("a = ").expect_err("a filter").to_string().contains('^'));
    }
}
