//! Parses scenario files in common encodings, and adds line numbers to errors.

use crate::scenario::Step;
use crate::scenario::error::ensure;
use crate::{Runner, Scenario, ScenarioError};
use enroute_input::Decoder;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IntoDeserializer};
use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use toml::Spanned;
use toml::de::{DeArray, DeTable, DeValue};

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
    fn of(text: &str, table: &DeTable<'_>) -> Lines {
        let mut lines = Lines::default();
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
        for (name, value) in table {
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

/// A step as the file has it.
type Written<'a> = Spanned<DeValue<'a>>;

/// Reads a scenario for the simulator.
pub(crate) fn parse(text: &str) -> Result<Scenario, ScenarioError> {
    // No step is a fault, so the type of the faults does not matter.
    parse_steps::<()>(text, |_| false).map(|(scenario, _)| scenario)
}

/// Reads a scenario whose file a program has changed, so that an error has no line.
pub(crate) fn from_table(table: &toml::Table) -> Result<Scenario, ScenarioError> {
    let text = table.to_string();
    let mut document = DeTable::parse(&text)?;
    super::repeat::expand(&text, document.get_mut()).map_err(ScenarioError::without_line)?;
    Ok(Scenario::deserialize(toml::Deserializer::from(document))?)
}

/// Reads a scenario for real brokers. The steps that only they accept are read as `F`, and returned with their places
/// among all steps. This accepts the simulator's steps too, because `netsim up` skips them.
///
/// # Errors
/// As [`Scenario::parse`].
pub fn parse_with_faults<F: DeserializeOwned>(text: &str) -> Result<(Scenario, Vec<(usize, F)>), ScenarioError> {
    parse_steps(text, |name| Runner::Real.accepts(name) && !Runner::Run.accepts(name))
}

fn parse_steps<F: DeserializeOwned>(
    text: &str,
    is_fault: impl Fn(&str) -> bool,
) -> Result<(Scenario, Vec<(usize, F)>), ScenarioError> {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let mut document = DeTable::parse(text)?;
    super::repeat::expand(text, document.get_mut())?;
    let lines = Lines::of(text, document.get_ref());
    let mut faults = Vec::new();
    if let Some(DeValue::Array(steps)) = document.get_mut().get_mut("step").map(Spanned::get_mut) {
        for (place, step) in std::mem::replace(steps, DeArray::new()).into_iter().enumerate() {
            refuse_legacy(&step, place, &lines)?;
            if name_of(&step).is_some_and(&is_fault) {
                faults.push((place, read_step(&step, place, &lines)?));
                continue;
            }
            check_names(&step, place, &lines)?;
            // The error of the whole scenario would not have the line of the wrong field.
            read_step::<Step>(&step, place, &lines)?;
            if let Some(warning) = ignored_fields(&step) {
                eprintln!("netsim: warning: {}", lines.name(("step", place, ""), ScenarioError::value(warning)));
            }
            steps.push(step);
        }
    }
    // Later errors count the steps without the faults.
    let lines = Lines::of(text, document.get_ref());
    let scenario = Scenario::deserialize(toml::Deserializer::from(document)).map_err(|mut error| {
        error.set_input(Some(text));
        error
    })?;
    Ok((Scenario { lines, ..scenario }, faults))
}

fn name_of<'a>(step: &'a Written<'_>) -> Option<&'a str> {
    step.get_ref().get("do")?.get_ref().as_str()
}

/// Explains the removed field `legacy`, in a step or in one that it schedules.
fn refuse_legacy(step: &Written<'_>, place: usize, lines: &Lines) -> Result<(), ScenarioError> {
    let mut steps = std::iter::successors(Some(step), |step| step.get_ref().get("step"));
    let has_legacy = steps.any(|step| name_of(step) == Some("configure") && step.get_ref().get("legacy").is_some());
    let advice = "`configure` no longer has `legacy`, because brokers refuse peers of releases before 0.1.7. \
                  Remove `legacy` from your scenarios.";
    ensure(!has_legacy, advice).map_err(|error| lines.name(("step", place, "legacy"), error))
}

/// Checks that a step, and each step within it, is a variant of [`Step`].
fn check_names(step: &Written<'_>, place: usize, lines: &Lines) -> Result<(), ScenarioError> {
    let Some(name) = name_of(step) else { return Ok(()) };
    Runner::Run.check(name).map_err(|error| lines.name(("step", place, "do"), error))?;
    let scheduled = std::iter::successors(Some(step), |step| step.get_ref().get("step")).skip(1);
    // The script refuses the simulator's steps that `later` does not accept. A file for `netsim up` may have those.
    match scheduled.filter_map(name_of).find(|name| !Runner::Run.accepts(name)) {
        Some(name) => Runner::Later.check(name).map_err(|error| lines.name(("step", place, "step"), error)),
        None => Ok(()),
    }
}

/// The steps that have no fields, each with the step that acts on one thing. They have always ignored any field.
const FIELDLESS: [(&str, Option<&str>); 6] = [
    ("unsubscribe-all", Some("unsubscribe")),
    ("connect-all", Some("connect")),
    ("heal-all", Some("heal")),
    ("restart-all", Some("restart")),
    ("check-fresh", None),
    ("check-empty", None),
];

/// A warning if a step, or the one that it schedules, ignores a field.
fn ignored_fields(step: &Written<'_>) -> Option<String> {
    std::iter::successors(Some(step), |step| step.get_ref().get("step")).find_map(|step| {
        let (name, single) = FIELDLESS.into_iter().find(|(name, _)| name_of(step) == Some(name))?;
        let fields = step.get_ref().as_table()?.keys().map(|field| field.get_ref().escape_debug().to_string());
        let fields = Vec::from_iter(fields.filter(|field| field != "do"));
        let advice = single.map(|single| format!("; did you mean `{single}`?")).unwrap_or_default();
        (!fields.is_empty())
            .then(|| format!("`{name}` ignores `{}` and acts on everything{advice}", fields.join("`, `")))
    })
}

/// Reads a step. An error has the line of the wrong field.
fn read_step<T: DeserializeOwned>(step: &Written<'_>, place: usize, lines: &Lines) -> Result<T, ScenarioError> {
    T::deserialize(step.clone().into_deserializer()).map_err(|error| {
        let field = culprit::<T>(step, error.message()).unwrap_or_default();
        lines.name(("step", place, field), ScenarioError::value(error.message()))
    })
}

/// Finds the invalid field of a step: the one whose removal changes the error. Serde buffers a step's fields before it
/// knows the variant, and does not report which one failed.
fn culprit<'a, T: DeserializeOwned>(step: &'a Written<'_>, message: &str) -> Option<&'a str> {
    let fields = step.get_ref().as_table().filter(|_| !message.starts_with("missing field"))?;
    let changes = |name: &&str| {
        let mut fewer = fields.clone();
        fewer.remove(*name);
        let read = T::deserialize(Spanned::new(step.span(), DeValue::Table(fewer)).into_deserializer());
        read.err().is_none_or(|error| error.message() != message)
    };
    let names = fields.keys().map(|name| name.get_ref().as_ref());
    names.filter(|&name| name != "do").find(changes).or(Some("do"))
}

/// Reads a file as text: UTF-8, or UTF-16 with a byte-order mark, as some editors save it.
///
/// # Errors
/// [`ScenarioError::Read`].
pub fn read_text(path: &Path) -> Result<String, ScenarioError> {
    if path.is_dir() {
        let hint = "this is a directory; `netsim import` turns that of a fleet into a scenario";
        return Err(ScenarioError::Read(io::Error::other(hint)));
    }
    let text = Decoder::default().decode_all(&std::fs::read(path).map_err(ScenarioError::Read)?);
    text.map_err(|error| ScenarioError::Read(io::Error::other(format!("{error}; save the file as UTF-8"))))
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
        assert!(read(b"name = 'Z\xfcrich'").unwrap_err().contains("not valid UTF-8; save the file as UTF-8"));
    }

    fn error_of(step: &str) -> String {
        let text = format!("topology = {{ brokers = 1 }}\n[[step]]\ndo = 'settle'\n[[step]]\n{step}");
        Scenario::parse(&text).expect_err(step).to_string()
    }

    #[test]
    fn an_error_names_the_line_and_the_field() {
        let error = error_of("do = 'damage-log'\nbroker = 'b00'\ndamage = 'fire'");
        assert!(error.starts_with("line 7") && error.contains("segment-missing"), "{error}");
        let error = error_of("do = 'later'\nafter_ms = 1\nstep = { do = 'stop', brokr = 'b00' }");
        assert_eq!(error, "line 7: unknown field `brokr`, expected `broker`");
    }

    #[test]
    fn the_error_for_legacy_says_to_remove_it() {
        let direct = "do = 'configure'\nbroker = 'b00'\nlegacy = false";
        let scheduled = "do = 'later'\nafter_ms = 1\nstep = { do = 'configure', broker = 'b00', legacy = true }";
        for (step, line) in [(direct, "line 7: "), (scheduled, "line 4: ")] {
            let error = error_of(step);
            assert!(error.starts_with(line) && error.ends_with("Remove `legacy` from your scenarios."), "{error}");
        }
    }

    #[test]
    fn a_misspelt_field_is_named_in_every_step() {
        let lenient = FIELDLESS.map(|(name, _)| name);
        for name in Runner::Run.steps().into_iter().filter(|name| !lenient.contains(name)) {
            let error = error_of(&format!("do = '{name}'\nbrokr = 'b00'"));
            assert!(error.starts_with("line 6: unknown field `brokr`"), "{name}: {error}");
        }
    }

    #[test]
    fn a_field_that_a_step_ignores_draws_a_warning() {
        let warning = |text| ignored_fields(&DeValue::parse(text).expect("a table"));
        let expected = "`heal-all` ignores `link` and acts on everything; did you mean `heal`?";
        assert_eq!(warning("{ do = 'heal-all', link = ['a', 'b'] }").as_deref(), Some(expected));
        assert!(warning("{ do = 'later', after_ms = 1, step = { do = 'restart-all', broker = 'a' } }").is_some());
        assert_eq!(warning("{ do = 'later', after_ms = 1, step = { do = 'restart-all' } }"), None);
        assert_eq!(warning("{ do = 'heal', link = ['a', 'b'] }"), None);
    }

    #[test]
    fn a_client_takes_one_filter_without_a_name() {
        let client = |fields: &str| {
            let text = format!("topology.brokers = 1\nclient = [{{ name = 'c', broker = 'b00', {fields} }}]");
            Scenario::parse(&text).map(|scenario| scenario.clients).map_err(|error| error.to_string())
        };
        let named = client("subscribe = { s1 = 'a > 1' }, advertise = { s1 = 'b = 1' }").expect("a client");
        assert_eq!(client("subscribe = 'a > 1', advertise = 'b = 1'"), Ok(named));
        assert!(client("subscribe = 7").unwrap_err().contains("a filter, or a table of names and filters"));
    }

    #[test]
    fn a_misspelt_setting_gets_one_suggestion() {
        let error = |text| Scenario::parse(text).expect_err(text).to_string();
        assert!(error("steps = []").trim_end().ends_with("unknown field `steps`; did you mean `step`?"));
        assert!(error("times.keepalive_ms = 1").trim_end().ends_with("did you mean `keep_alive_ms`?"));
        assert!(error("colour = 1").contains("expected one of `name`"));
    }

    #[test]
    fn a_step_that_the_simulator_lacks_is_refused_in_one_line() {
        let later = |step: &str| error_of(&format!("do = 'later'\nafter_ms = 1\nstep = {{ do = '{step}' }}"));
        let freeze = "does not accept the step `freeze`, which works only with `real` and `do`";
        assert_eq!(error_of("do = 'freeze'"), format!("line 5: `run` {freeze}"));
        assert_eq!(later("freeze"), format!("line 7: `later` {freeze}"));
        assert_eq!(error_of("do = 'restor'"), "line 5: there is no step `restor`; did you mean `restore`?");
        assert_eq!(later("stpo"), "line 7: there is no step `stpo`; did you mean `stop`?");
    }

    #[test]
    fn errors_say_what_is_wrong() {
        let parse = |text: &str| Scenario::parse(text).map(|_| ()).map_err(|error| error.to_string());
        let good = "topology = { shape = 'line', brokers = 3 }\n[[step]]\ndo = 'settle'\n";
        assert_eq!(parse(good), Ok(()));
        let unknown = parse("topology = { shape = 'line', brokers = 3, colour = 1 }\nstep = []").expect_err("a field");
        assert!(unknown.contains("colour") && unknown.contains("line 1"), "{unknown}");
        let step = parse("topology = { brokers = 3 }\n[[step]]\ndo = 'dance'").expect_err("a step");
        assert!(step.contains("dance"), "{step}");
        assert!(read_filter("a = ").expect_err("a filter").to_string().contains('^'));
    }
}
