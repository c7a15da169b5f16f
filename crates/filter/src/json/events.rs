//! Many events from JSON, with warnings in place of errors where something can be taken in.

use super::{Found, JsonError, JsonReader, Leaf, Manner, shortened};
use crate::event::ENTRY;
use crate::{Event, Limit, Limits, Timestamp, TimestampError, ValueRef};
use std::collections::HashSet;
use std::mem::{Discriminant, discriminant};

/// Warnings that are remembered, so as not to be given again. When there are so many, no more are given.
const REMEMBERED: usize = 100;

/// The shortest string, in bytes, that is left out to make room for the rest of an event.
const LONG: usize = 4 << 10;

/// Reads many events from JSON, one after the other. What is no attribute as it is written is taken as the nearest one that
/// there is, or left out, and a warning names it; under [`JsonReader::strict`] it is an error. Each thing is said once.
///
/// Attributes that are [times](JsonReader::times) may also count from the epoch; see [`Timestamp::from_epoch`].
///
/// ```
/// # use enroute_filter::{JsonEvents, JsonReader};
/// let mut events = JsonEvents::new(JsonReader { times: vec!["at".to_owned()], ..JsonReader::default() });
/// let read = events.read(r#"{"at":1357020000,"celsius":NaN,"tags":["a","b"]}"#)?;
/// assert_eq!(read.event.to_json(), r#"{"at":"2013-01-01T06:00:00Z"}"#);
/// let warnings: Vec<_> = read.warnings.iter().map(|warning| warning.to_string()).collect();
/// assert_eq!(warnings, [
///     r#""celsius" is NaN, which is no number: it is left out"#,
///     r#""tags" is an array, which is no attribute: it is left out"#,
/// ]);
/// assert!(events.unread_times().is_empty());
/// # Ok::<(), enroute_filter::JsonError>(())
/// ```
#[derive(Clone, Debug)]
pub struct JsonEvents {
    reader: JsonReader,
    told: HashSet<(Discriminant<JsonWarning>, String)>,
    /// Of the reader's times: whether one was there, and whether one was read.
    times: Vec<(bool, bool)>,
}

/// What has come of a text.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct JsonEvent {
    /// The event, without payload.
    pub event: Event,
    /// How many arrays were left out.
    pub arrays: usize,
    /// How many other values were left out, such as NaN and what is too long.
    pub left_out: usize,
    /// What was not taken as it was written, unless that was said of an event before.
    pub warnings: Vec<JsonWarning>,
}

/// Something that was not taken as it was written. `Display` says what has become of it.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum JsonWarning {
    /// An array.
    #[error("{0:?} is an array, which is no attribute: it is left out")]
    Array(String),
    /// NaN or an infinity.
    #[error("{attribute:?} is {value}, which is no number: it is left out")]
    #[non_exhaustive]
    NoNumber {
        /// Where.
        attribute: String,
        /// As it was written.
        value: String,
    },
    /// An integer outside i64.
    #[error(
        "{attribute:?}: integer {value} is beyond 64 bits and is read as {read:e}; written as a string it keeps all digits"
    )]
    #[non_exhaustive]
    LargeInteger {
        /// Where.
        attribute: String,
        /// As it was written, shortened.
        value: String,
        /// As it was read.
        read: f64,
    },
    /// A number beyond the largest float.
    #[error("{attribute:?}: number {value} is out of range: it is left out")]
    #[non_exhaustive]
    LargeNumber {
        /// Where.
        attribute: String,
        /// As it was written, shortened.
        value: String,
    },
    /// A value of a time attribute that is no time.
    #[error("{attribute:?} is no time but {value}: {error}")]
    #[non_exhaustive]
    NoTime {
        /// Where.
        attribute: String,
        /// As it was written, shortened.
        value: String,
        /// Why.
        error: TimestampError,
    },
    /// A time before 1677 or after 2262.
    #[error("{attribute:?}: time {value} is out of range and is read as {read}")]
    #[non_exhaustive]
    FarTime {
        /// Where.
        attribute: String,
        /// As it was written, shortened.
        value: String,
        /// As it was read: an end of the range.
        read: Timestamp,
    },
    /// A string with half a character in it, as it comes of cutting a text short.
    #[error("{0:?} has half a character in it, which is replaced")]
    HalfCharacter(String),
    /// A name that is too long.
    #[error("{0:?} is too long for an attribute's name: it is left out")]
    LongName(String),
    /// A string too long for the event.
    #[error("{attribute:?} has {bytes} bytes, too many for an event's attributes: it is left out")]
    #[non_exhaustive]
    LongString {
        /// Where.
        attribute: String,
        /// How long it is.
        bytes: usize,
    },
    /// An attribute that was asked for as time and is in no event.
    #[error("no event has an attribute {0:?}, which was to be read as a time")]
    TimeNowhere(String),
    /// An attribute that was asked for as time and never was one.
    #[error("no value of {0:?} could be read as a time")]
    TimeNever(String),
    /// There are too many warnings.
    #[error("there is more that is not taken as it is written; no further warnings")]
    More,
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

    /// Whether it is about a value that was left out, and no array.
    pub(super) fn is_left_out(&self) -> bool {
        match self {
            JsonWarning::NoNumber { .. }
            | JsonWarning::LargeNumber { .. }
            | JsonWarning::LongName(_)
            | JsonWarning::LongString { .. } => true,
            JsonWarning::Array(_)
            | JsonWarning::LargeInteger { .. }
            | JsonWarning::NoTime { .. }
            | JsonWarning::FarTime { .. }
            | JsonWarning::HalfCharacter(_)
            | JsonWarning::TimeNowhere(_)
            | JsonWarning::TimeNever(_)
            | JsonWarning::More => false,
        }
    }

    /// The attribute that it is about.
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
            | JsonWarning::TimeNowhere(attribute)
            | JsonWarning::TimeNever(attribute) => attribute,
            JsonWarning::More => "",
        }
    }
}

impl JsonEvents {
    /// Reads as `reader` says.
    pub fn new(reader: JsonReader) -> JsonEvents {
        let times = vec![(false, false); reader.times.len()];
        JsonEvents { reader, told: HashSet::new(), times }
    }

    /// Reads one JSON object.
    ///
    /// # Errors
    /// See [`JsonError`].
    pub fn read(&mut self, text: &str) -> Result<JsonEvent, JsonError> {
        let manner = if self.reader.strict { Manner::Strict } else { Manner::Mending };
        let mut read = self.reader.read_in(text, manner)?;
        for (name, (was_there, was_read)) in self.reader.times.iter().zip(&mut self.times) {
            if !*was_read && let Some(value) = read.event.get(name) {
                *was_there = true;
                *was_read = matches!(value, ValueRef::Time(_));
            }
        }
        self.drop_told(&mut read.warnings);
        Ok(read)
    }

    /// Keeps those that are new.
    fn drop_told(&mut self, warnings: &mut Vec<JsonWarning>) {
        warnings.retain_mut(|warning| {
            if self.told.len() > REMEMBERED
                || !self.told.insert((discriminant(warning), warning.attribute().to_owned()))
            {
                return false;
            }
            if self.told.len() > REMEMBERED {
                *warning = JsonWarning::More;
            }
            true
        });
    }

    /// Which of the [times](JsonReader::times) asked for have not been read so far, in any event: a misspelt name, or values of
    /// another form. None before there was an event.
    pub fn unread_times(&self) -> Vec<JsonWarning> {
        let unread = self.reader.times.iter().zip(&self.times).filter(|(_, (_, was_read))| !was_read);
        let warning = |name: String, was_there| {
            if was_there { JsonWarning::TimeNever(name) } else { JsonWarning::TimeNowhere(name) }
        };
        unread.map(|(name, (was_there, _))| warning(name.clone(), *was_there)).collect()
    }
}

impl Found<'_> {
    /// Leaves out the longest strings of what is too much for an event, as few as will do.
    pub(super) fn fit(&mut self, limits: &Limits) {
        let text = |leaf: &Leaf<'_>| if let Leaf::String(string) = leaf { string.len() } else { 0 };
        let mut sum: usize = self.leaves.iter().map(|(name, leaf)| ENTRY + name.len() + text(leaf)).sum();
        while limits.check(Limit::Attributes, self.leaves.len()).is_ok()
            && limits.check(Limit::AttributeData, sum).is_err()
        {
            let lengths = self.leaves.iter().map(|(_, leaf)| text(leaf)).enumerate();
            let Some((longest, bytes)) = lengths.max_by_key(|&(_, bytes)| bytes).filter(|&(_, bytes)| bytes >= LONG)
            else {
                return;
            };
            let (name, _) = self.leaves.swap_remove(longest);
            sum -= ENTRY + name.len() + bytes;
            self.warnings.push(JsonWarning::LongString { attribute: name.to_string(), bytes });
            self.valueless.push(name);
        }
    }
}
