//! Reads JSON events the way `pub` does, so that every command sees the same attributes in the same text.

use crate::failure::Failure;
use crate::input::json_argument;
use crate::output::tell;
use clap::Args;
use enroute_client::Mode;
use enroute_client::conversion::topics;
use enroute_filter::{Class, Event, Filter, JsonEvents, JsonReader, JsonWarning, Test, ValueSet};

/// The options that control how JSON values become attributes.
#[derive(Args, Default)]
pub(crate) struct EventOptions {
    /// Read this attribute as a timestamp (RFC 3339, or seconds or milliseconds since 1970); repeatable
    #[arg(long = "time", value_name = "ATTR")]
    times: Vec<String>,
    /// Reject an event with a value that no attribute can hold, such as NaN, instead of warning
    #[arg(long)]
    strict: bool,
}

impl EventOptions {
    /// Returns a reader for a sequence of events.
    pub(crate) fn reader(&self) -> JsonEvents {
        JsonEvents::new(JsonReader { times: self.times.clone(), strict: self.strict, ..JsonReader::default() })
    }

    /// Reads one event from a command-line argument, and prints any warnings to standard error.
    pub(crate) fn read(&self, text: &str) -> Result<Event, Failure> {
        self.read_as(text, false)
    }

    /// Like [`EventOptions::read`], but reads a whole document if `document` is set.
    pub(crate) fn read_as(&self, text: &str, document: bool) -> Result<Event, Failure> {
        let mut reader = self.reader();
        let read = reader.read_as(text, document, None).map_err(|error| {
            let example = r#"an event is a JSON object, such as '{"dest":"SFO","dep_delay":75}'"#;
            Failure::usage("invalid event").because(&error).hint(example)
        })?;
        warn(&read.warnings);
        warn(&reader.unread_times());
        Ok(read.event)
    }
}

/// Reads a message to a topic. The argument is its payload, unless it is `-` or names a file.
pub(crate) fn read_message(topic: &str, argument: &str) -> Result<Event, Failure> {
    let text = match argument == "-" || std::path::Path::new(argument).is_file() {
        true => json_argument(argument, "payload")?,
        false => argument.to_owned(),
    };
    let message =
        topics::message(topic, text.into(), Mode::BestEffort).map_err(|error| Failure::usage(error.to_string()))?;
    if let Some(warning) = message.warning {
        tell(format_args!("warning: {warning}"));
    }
    Ok(message.event)
}

/// Prints a reader's warnings to standard error.
pub(crate) fn warn(warnings: &[JsonWarning]) {
    for warning in warnings {
        tell(format_args!("warning: {warning}"));
    }
}

/// Warns if the filter does arithmetic on a timestamp of this event, and returns whether it warned. The filter's own
/// warning about this can only guess from attribute names.
pub(crate) fn warn_of_timestamp_arithmetic(filter: &Filter, event: &Event) -> bool {
    let needs_number = Test::In(ValueSet::all_of(Class::Number));
    for conjunction in filter.conjunctions() {
        for name in conjunction.formulas().iter().flat_map(|test| test.formula().attributes()) {
            let is_timestamp = event.get(name).is_some_and(|value| value.class() == Class::Time);
            if is_timestamp && conjunction.test(name).is_some_and(|test| needs_number.covers(test)) {
                tell(format_args!(
                    "warning: {name:?} is a timestamp, but the only arithmetic on timestamps is their difference"
                ));
                return true;
            }
        }
    }
    false
}
