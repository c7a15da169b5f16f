//! Reads a file of events with the reader of `enroute pub`.

use crate::ScenarioError;
use enroute_filter::{Event, JsonEvent, JsonEvents, JsonReader};
use enroute_input::files::{InputError, RecordOptions, Records, Source};
use std::collections::BTreeSet;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

const DELIMITER_HINT: &str = "name the delimiter in a first line such as `sep=;`";

/// The content of a file of events.
#[derive(Debug, Default)]
pub(crate) struct Recording {
    /// The events, each with its first line.
    pub(crate) events: Vec<(usize, Event)>,
    warnings: Vec<String>,
}

/// Reads events from a file as `enroute pub` does: JSON objects, or CSV or TSV with a header, plain or gzip-compressed.
///
/// # Errors
/// If the file cannot be read or a record is not a valid event.
pub fn read_events(path: &Path) -> Result<Vec<Event>, ScenarioError> {
    Ok(Recording::read(path)?.events.into_iter().map(|(_, event)| event).collect())
}

impl Recording {
    pub(crate) fn read(path: &Path) -> Result<Recording, ScenarioError> {
        let failed = |line: usize, reason: String| ScenarioError::Events { path: path.to_owned(), line, reason };
        let mut source = Source::new(File::open(path).map_err(|error| failed(0, error.to_string()))?);
        let records = Records::begin(&mut source, &RecordOptions::of_file(Some(path)));
        let mut records = records.map_err(|error| failed(1, describe(error)))?;
        let mut reader = JsonEvents::new(JsonReader::default());
        let mut recording = Recording::default();
        let mut line = 0;
        while let Some(record) = records.next(&mut || ()).map_err(|error| failed(line + 1, error.to_string()))? {
            line = record.line as usize;
            let json = record.json.map_err(|reason| failed(line, without_options(&reason).to_owned()))?;
            let JsonEvent { event, warnings: altered, .. } =
                reader.read(json).map_err(|error| failed(line, error.to_string()))?;
            let guessed = record.warnings.iter().map(|(line, text)| format!("line {line}: {}", without_options(text)));
            recording.warnings.extend(guessed.chain(altered.iter().map(|text| format!("line {line}: {text}"))));
            recording.events.push((line, event));
        }
        if recording.events.is_empty() {
            recording.warnings.push(records.empty_reason());
        }
        Ok(recording)
    }

    /// Prints the warnings to standard error. An experiment reads a file for each run, but warns only once.
    pub(crate) fn warn(&self, path: &Path) {
        static WARNED: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());
        if !self.warnings.is_empty() && WARNED.lock().is_ok_and(|mut warned| warned.insert(path.to_owned())) {
            for warning in &self.warnings {
                eprintln!("netsim: warning: {}: {warning}", path.display());
            }
        }
    }
}

/// Words an error for a scenario, which has neither the options of `enroute pub` nor its standard input.
fn describe(InputError { what, cause, hint }: InputError) -> String {
    let cause = cause.map(|cause| format!(": {cause}")).unwrap_or_default();
    let hint = hint.map(|hint| if hint.contains("--delimiter") { DELIMITER_HINT.to_owned() } else { hint });
    let hint = hint.filter(|hint| !hint.contains("--format")).map(|hint| format!("; {hint}")).unwrap_or_default();
    format!("{what}{cause}{}", hint.replace("| enroute pub -", "> NEW_FILE"))
}

/// Removes the advice on options of `enroute pub` from the end of a message.
fn without_options(message: &str) -> &str {
    message.split_once("; --").map_or(message, |(message, _)| message)
}
