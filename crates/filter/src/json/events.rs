//! Lenient reading of many JSON events, with warnings instead of errors wherever the event can still be used.

use super::array::is_nan;
use super::hidden::Candidates;
use super::layout::FastPath;
use super::{Fields, JsonError, JsonReader, Leaf, Strictness, Target, shortened};
use crate::event::ENTRY_BYTES;
use crate::{Event, EventError, Limit, Limits, Timestamp, TimestampError, ValueRef};
use std::collections::HashSet;
use std::mem::{Discriminant, discriminant};

/// Maximum number of distinct warnings, which are remembered to suppress repeats. Further ones are not reported.
const MAX_WARNINGS: usize = 100;

/// Minimum length in bytes of a string that may be dropped to make the rest of an event fit.
const MIN_DROPPABLE_STRING_BYTES: usize = 4 << 10;

/// Reads a sequence of JSON objects as events, the way `enroute pub` does. A value that an attribute cannot represent
/// is approximated or dropped, with one warning per attribute and cause. With [`JsonReader::strict`] it is an error
/// instead.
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
    /// The event. It has a payload only if it is a document that its attributes cannot hold.
    pub event: Event,
    /// The number of arrays that were dropped because they do not fit.
    pub arrays: usize,
    /// The number of other dropped values, such as NaN and oversized strings.
    pub left_out: usize,
    /// The warnings that were not already reported for an earlier event.
    pub warnings: Vec<JsonWarning>,
    /// The names of the dropped values, which need markers if the text becomes the payload.
    pub(super) hidden: Vec<String>,
}

impl JsonEvent {
    /// Returns the event with the text that it was read from as its payload. Unlike [`Event::with_payload`], this
    /// [marks](Event::HIDDEN) the dropped values, so that access rules do not treat them as absent. A document that has
    /// a payload already keeps it. This is internal to Enroute's crates.
    ///
    /// # Errors
    /// Returns [`EventError::Limit`] if the text is too long.
    #[doc(hidden)]
    pub fn with_text(&self, text: &[u8]) -> Result<Event, EventError> {
        if !self.event.payload().is_empty() {
            return Ok(self.event.clone());
        }
        if self.hidden.is_empty() {
            return self.event.with_payload(text, &Limits::default());
        }
        let (optional, hidden) = (self.event.attributes().collect(), self.hidden.iter().map(String::as_str).collect());
        let candidates = Candidates { optional, hidden, prefers_scalars: true, ..Candidates::default() };
        Ok(candidates.encode(text, &Limits::default())?.0)
    }
}

/// A value that was dropped or altered during conversion. `Display` describes what happened to it.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum JsonWarning {
    /// An array was dropped because it does not fit in the event.
    #[error("the array {0:?} was dropped: it does not fit in the attributes of an event")]
    Array(String),
    /// NaN or an infinity was dropped.
    #[error("{attribute:?} is {value} and was dropped: JSON numbers must be finite")]
    #[non_exhaustive]
    NoNumber {
        /// The attribute's name.
        attribute: String,
        /// The value as written.
        value: String,
    },
    /// An integer that does not fit in an `i64` was rounded to a float.
    #[error(
        "{attribute:?}: integer {value} does not fit in 64 bits and was rounded to {read:e}; write it as a string to keep all digits"
    )]
    #[non_exhaustive]
    LargeInteger {
        /// The attribute's name.
        attribute: String,
        /// The value as written, truncated if long.
        value: String,
        /// The rounded value.
        read: f64,
    },
    /// A number that does not fit in an `f64` was dropped.
    #[error("{attribute:?}: number {value} is out of range and was dropped")]
    #[non_exhaustive]
    LargeNumber {
        /// The attribute's name.
        attribute: String,
        /// The value as written, truncated if long.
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
    /// An unpaired surrogate, as left by truncating a UTF-16 string, was replaced with U+FFFD.
    #[error("{0:?} contains an unpaired surrogate, which was replaced")]
    HalfCharacter(String),
    /// A field was dropped because its name is too long.
    #[error("{0:?} was dropped: the name is too long for an attribute")]
    LongName(String),
    /// A string was dropped because it does not fit in the event.
    #[error("{attribute:?} was dropped: its {bytes} bytes do not fit in the attributes of an event")]
    #[non_exhaustive]
    LongString {
        /// The attribute's name.
        attribute: String,
        /// The string's length in bytes.
        bytes: usize,
    },
    /// A timestamp attribute appeared in no event.
    #[error("the timestamp attribute {0:?} is not in any event; check its spelling")]
    TimeNowhere(String),
    /// No value of a timestamp attribute was a valid timestamp.
    #[error("no value of {0:?} could be read as a timestamp")]
    TimeNever(String),
    /// Further warnings are suppressed.
    #[error("more values were dropped or altered; no further warnings are shown")]
    More,
    /// NaN, an infinity or a number that does not fit in an `f64` was replaced with null inside an array.
    #[error("{attribute:?} contains {value}, which was replaced with null: JSON numbers must be finite")]
    #[non_exhaustive]
    NullElement {
        /// The array's name.
        attribute: String,
        /// The value as written, truncated if long.
        value: String,
    },
    /// A value of a document has no exact attribute. The document is in the payload, so subscribers still receive it.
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

    pub(super) fn large_integer(attribute: &str, value: &str, read: f64) -> JsonWarning {
        JsonWarning::LargeInteger { attribute: attribute.to_owned(), value: shortened(value), read }
    }

    pub(super) fn large_number(attribute: &str, value: &str) -> JsonWarning {
        JsonWarning::LargeNumber { attribute: attribute.to_owned(), value: shortened(value) }
    }

    pub(super) fn no_time(attribute: &str, value: &str, error: TimestampError) -> JsonWarning {
        JsonWarning::NoTime { attribute: attribute.to_owned(), value: shortened(value), error }
    }

    /// Returns whether the warning reports a dropped value other than an array.
    pub(super) fn is_dropped(&self) -> bool {
        use JsonWarning::{LargeNumber, LongName, LongString, NoNumber};
        matches!(self, NoNumber { .. } | LargeNumber { .. } | LongName(_) | LongString { .. })
    }

    /// Rewords a warning about a value that a document keeps in its payload, and returns whether it is such a value.
    pub(super) fn restate_for_document(&mut self) -> bool {
        let cause = match self {
            JsonWarning::LargeInteger { .. } => "it does not fit in 64 bits and is rounded",
            JsonWarning::LargeNumber { .. } => "the number is out of range",
            JsonWarning::HalfCharacter(_) => "it contains an unpaired surrogate",
            JsonWarning::LongName(_) => "the name is too long for an attribute",
            other => return matches!(other, JsonWarning::FarTime { .. } | JsonWarning::PayloadOnly { .. }),
        };
        *self = JsonWarning::PayloadOnly { attribute: self.attribute().to_owned(), cause };
        true
    }

    /// Returns the name of the affected attribute.
    pub fn attribute(&self) -> &str {
        match self {
            JsonWarning::Array(attribute)
            | JsonWarning::NoNumber { attribute, .. }
            | JsonWarning::LargeInteger { attribute, .. }
            | JsonWarning::LargeNumber { attribute, .. }
            | JsonWarning::NoTime { attribute, .. }
            | JsonWarning::FarTime { attribute, .. }
            | JsonWarning::HalfCharacter(attribute)
            | JsonWarning::LongName(attribute)
            | JsonWarning::LongString { attribute, .. }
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
        self.read_as(text, Target::Event)
    }

    /// Reads one JSON object as a document; see [`Event::from_document`]. NaN and infinities become null, and timestamp
    /// attributes are restored in RFC 3339. With [`JsonReader::strict`], a value without an exact attribute is an
    /// error.
    ///
    /// # Errors
    /// See [`JsonError`].
    pub fn read_document(&mut self, text: &str) -> Result<JsonEvent, JsonError> {
        self.read_as(text, Target::Document)
    }

    fn read_as(&mut self, text: &str, target: Target) -> Result<JsonEvent, JsonError> {
        let strictness = if self.reader.strict { Strictness::Strict } else { Strictness::Lenient };
        let mut read = match self.fast_path.read(&self.reader, text, target) {
            Some(event) => JsonEvent { event, arrays: 0, left_out: 0, warnings: Vec::new(), hidden: Vec::new() },
            None => self.reader.read_in(text, strictness, target)?,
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

impl Fields<'_> {
    /// Returns the names of the values that have no attribute. NaN stands for a missing value, like null.
    pub(super) fn hidden_names(&self) -> Vec<String> {
        let hidden_name = |warning: &JsonWarning| match warning {
            JsonWarning::NoNumber { value, .. } | JsonWarning::NullElement { value, .. } if is_nan(value) => None,
            // The array itself has an attribute, so this names a part of it.
            JsonWarning::NullElement { attribute, .. } => Some(format!("{attribute}.*")),
            JsonWarning::Array(attribute) | JsonWarning::PayloadOnly { attribute, .. } => Some(attribute.clone()),
            other => other.is_dropped().then(|| other.attribute().to_owned()),
        };
        self.warnings.iter().filter_map(hidden_name).collect()
    }

    /// Drops the longest strings, as few as necessary, if the attributes exceed the size limit.
    pub(super) fn drop_long_strings(&mut self, limits: &Limits) {
        let text = |leaf: &Leaf<'_>| if let Leaf::String(string) = leaf { string.len() } else { 0 };
        let mut sum: usize = self.leaves.iter().map(|(name, leaf)| ENTRY_BYTES + name.len() + text(leaf)).sum();
        while limits.check(Limit::Attributes, self.leaves.len()).is_ok()
            && limits.check(Limit::AttributeData, sum).is_err()
        {
            let lengths = self.leaves.iter().map(|(_, leaf)| text(leaf)).enumerate();
            let Some((longest, bytes)) =
                lengths.max_by_key(|&(_, bytes)| bytes).filter(|&(_, bytes)| bytes >= MIN_DROPPABLE_STRING_BYTES)
            else {
                return;
            };
            let (name, _) = self.leaves.swap_remove(longest);
            sum -= ENTRY_BYTES + name.len() + bytes;
            self.warnings.push(JsonWarning::LongString { attribute: name.to_string(), bytes });
            self.valueless.push(name);
        }
    }
}
