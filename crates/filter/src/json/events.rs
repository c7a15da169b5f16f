//! Lenient reading of many JSON events, with warnings instead of errors wherever the event can still be used.

use super::layout::FastPath;
use super::{JsonError, JsonReader, Strictness, Target};
use crate::{Event, Timestamp, TimestampError, ValueRef};
use std::collections::HashSet;
use std::mem::{Discriminant, discriminant};

/// Maximum number of distinct warnings, which are remembered to suppress repeats. Further ones are not reported.
const MAX_WARNINGS: usize = 100;

/// Reads a sequence of JSON objects as events, the way `enroute pub` does. If attributes cannot hold a record whole,
/// its text becomes the payload, as that of a large [document](Event::from_document) does. There is one warning for each
/// attribute whose exact value filters cannot see. With [`JsonReader::strict`], that is an error instead.
///
/// [Timestamp attributes](JsonReader::times) may also be epoch numbers; see [`Timestamp::from_epoch`].
///
/// Use one reader for a whole stream. It remembers up to 1,024 keys, and reads records that repeat them several times
/// faster.
///
/// ```
/// # use enroute_filter::{JsonEvents, JsonReader};
/// let mut events = JsonEvents::new(JsonReader { times: vec!["at".to_owned()], ..JsonReader::default() });
/// let read = events.read(r#"{"at":1357020000,"celsius":NaN,"tags":["a","b"]}"#)?;
/// assert_eq!(read.event.to_json(), r#"{"at":"2013-01-01T06:00:00Z","tags":["a","b"]}"#);
/// let warnings: Vec<_> = read.warnings.iter().map(|warning| warning.to_string()).collect();
/// assert_eq!(warnings, [r#""celsius" is NaN and was dropped: JSON numbers must be finite"#]);
/// assert!(events.unread_times().is_empty());
/// # Ok::<(), enroute_filter::JsonError>(())
/// ```
#[derive(Clone, Debug)]
pub struct JsonEvents {
    reader: JsonReader,
    reported: HashSet<(Discriminant<JsonWarning>, String)>,
    /// For each timestamp attribute: whether it has appeared, and whether it has been converted.
    times: Vec<(bool, bool)>,
    pub(super) fast_path: FastPath,
}

/// The result of reading one JSON object.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct JsonEvent {
    /// The event. It has a payload only if its attributes cannot hold the record.
    pub event: Event,
    /// The warnings that were not already reported for an earlier event.
    pub warnings: Vec<JsonWarning>,
}

/// A value that filters do not see as it was written. `Display` describes the difference.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum JsonWarning {
    /// NaN or an infinity was dropped.
    #[error("{attribute:?} is {value} and was dropped: JSON numbers must be finite")]
    #[non_exhaustive]
    NoNumber {
        /// The attribute's name.
        attribute: String,
        /// The value as written.
        value: String,
    },
    /// The value of a timestamp attribute is not a valid timestamp, and was left unconverted.
    #[error("{attribute:?} is {value}, which was not read as a timestamp: {error}")]
    #[non_exhaustive]
    NoTime {
        /// The attribute's name.
        attribute: String,
        /// The value as written, truncated if long.
        value: String,
        /// The cause.
        error: TimestampError,
    },
    /// A timestamp before 1677 or after 2262 was clamped.
    #[error("{attribute:?}: time {value} is out of range and is read as {read}")]
    #[non_exhaustive]
    FarTime {
        /// The attribute's name.
        attribute: String,
        /// The value as written, truncated if long.
        value: String,
        /// The clamped value.
        read: Timestamp,
    },
    /// A timestamp attribute appeared in no event.
    #[error("the timestamp attribute {0:?} is not in any event; check its spelling")]
    TimeNowhere(String),
    /// No value of a timestamp attribute was a valid timestamp.
    #[error("no value of {0:?} could be read as a timestamp")]
    TimeNever(String),
    /// Further warnings are suppressed.
    #[error("more values have no exact attribute; no further warnings are shown")]
    More,
    /// NaN or an infinity was replaced with null inside an array.
    #[error("{attribute:?} contains {value}, which was replaced with null: JSON numbers must be finite")]
    #[non_exhaustive]
    NullElement {
        /// The array's name.
        attribute: String,
        /// The value as written, truncated if long.
        value: String,
    },
    /// A value has no exact attribute. The record is in the payload, so subscribers still receive it.
    #[error("filters cannot see the exact value of {attribute:?}: {cause}; the whole document is sent as the payload")]
    #[non_exhaustive]
    PayloadOnly {
        /// The value's dotted name.
        attribute: String,
        /// The cause.
        cause: &'static str,
    },
}

impl JsonWarning {
    pub(super) fn no_number(attribute: &str, value: &str) -> JsonWarning {
        JsonWarning::NoNumber { attribute: attribute.to_owned(), value: value.to_owned() }
    }

    /// Returns the name of the affected attribute.
    pub fn attribute(&self) -> &str {
        match self {
            JsonWarning::NoNumber { attribute, .. }
            | JsonWarning::NoTime { attribute, .. }
            | JsonWarning::FarTime { attribute, .. }
            | JsonWarning::NullElement { attribute, .. }
            | JsonWarning::PayloadOnly { attribute, .. }
            | JsonWarning::TimeNowhere(attribute)
            | JsonWarning::TimeNever(attribute) => attribute,
            JsonWarning::More => "",
        }
    }
}

impl JsonEvents {
    /// Creates a reader with the given settings.
    pub fn new(reader: JsonReader) -> JsonEvents {
        let times = vec![(false, false); reader.times.len()];
        JsonEvents { reader, reported: HashSet::new(), times, fast_path: FastPath::new() }
    }

    /// Reads one JSON object.
    ///
    /// # Errors
    /// See [`JsonError`].
    pub fn read(&mut self, text: &str) -> Result<JsonEvent, JsonError> {
        self.read_as(text, false, None)
    }

    /// Reads one JSON object as a document; see [`Event::from_document`]. NaN and infinities become null, and timestamp
    /// attributes are restored in RFC 3339. With [`JsonReader::strict`], a value without an exact attribute is an
    /// error.
    ///
    /// # Errors
    /// See [`JsonError`].
    pub fn read_document(&mut self, text: &str) -> Result<JsonEvent, JsonError> {
        self.read_as(text, true, None)
    }

    /// Reads one JSON object as a document or not. If there is a `payload`, it must be the record as it was received.
    /// The event gets it, unless it is a document that needs its JSON. This is internal to Enroute's crates.
    ///
    /// # Errors
    /// See [`JsonError`].
    #[doc(hidden)]
    pub fn read_as(&mut self, text: &str, is_document: bool, payload: Option<&[u8]>) -> Result<JsonEvent, JsonError> {
        let strictness = if self.reader.strict { Strictness::Strict } else { Strictness::Lenient };
        let target = if is_document { Target::Document } else { Target::Event };
        let mut read = match (self.fast_path.read(&self.reader, text, target), payload) {
            (Some(event), None) => JsonEvent { event, warnings: Vec::new() },
            (Some(event), Some(payload)) => {
                JsonEvent { event: event.with_payload(payload, &self.reader.limits)?, warnings: Vec::new() }
            }
            (None, _) => self.reader.read_in(text, strictness, target, payload)?,
        };
        for (name, (was_there, was_read)) in self.reader.times.iter().zip(&mut self.times) {
            if !*was_read && let Some(value) = read.event.get(name) {
                *was_there = true;
                *was_read = matches!(value, ValueRef::Time(_));
            }
        }
        self.remove_reported(&mut read.warnings);
        Ok(read)
    }

    /// Reads a record only if that is quick, and its attributes hold it whole. This is internal to Enroute's crates.
    #[doc(hidden)]
    pub fn read_ordinary(&mut self, text: &str) -> Option<Event> {
        self.fast_path.read(&self.reader, text, Target::Event)
    }

    /// Removes the warnings that have already been reported.
    fn remove_reported(&mut self, warnings: &mut Vec<JsonWarning>) {
        warnings.retain_mut(|warning| {
            if self.reported.len() > MAX_WARNINGS
                || !self.reported.insert((discriminant(warning), warning.attribute().to_owned()))
            {
                return false;
            }
            if self.reported.len() > MAX_WARNINGS {
                *warning = JsonWarning::More;
            }
            true
        });
    }

    /// Returns a warning for each [timestamp attribute](JsonReader::times) that has not been converted in any event so
    /// far, because its name is misspelt or its values have another format. Call it after reading at least one event.
    pub fn unread_times(&self) -> Vec<JsonWarning> {
        let unread = self.reader.times.iter().zip(&self.times).filter(|(_, (_, was_read))| !was_read);
        let warning = |name: String, was_there| {
            if was_there { JsonWarning::TimeNever(name) } else { JsonWarning::TimeNowhere(name) }
        };
        unread.map(|(name, (was_there, _))| warning(name.clone(), *was_there)).collect()
    }
}
