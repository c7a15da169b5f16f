//! Filter sets: durable subscriptions with many named filters.

use crate::{DurableOptions, Position, Refusal, RejectionKind};
use enroute_filter::{Event, Filter};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

const MAX_NAME_BYTES: usize = 255;

/// An operation on the filters of one set. [`DurableCommand`](crate::DurableCommand) operates on its queue.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
#[non_exhaustive]
pub enum SetCommand {
    /// Creates the set, unless it exists. The reply is that of a subscription.
    ///
    /// Without `within` and options, a new set is provisional: until its first filter, another `Create` can give it both.
    Create {
        /// The filter that must cover all filters of the set. By default, it matches what the client may read.
        within: Option<Filter>,
        /// The delivery options.
        options: DurableOptions,
    },
    /// Adds or replaces filters, and creates the set if needed. The reply is `RefusedFilters`.
    Put(FilterBatch),
    /// Waits until all earlier edits have propagated. The reply is that of a subscription.
    Confirm,
    /// Removes a filter. The reply is a `Count` of 0 or 1.
    Remove {
        /// The filter's name.
        name: Arc<str>,
    },
    /// Lists filters in name order. The reply is `FilterPage`.
    List {
        /// The start of their names.
        prefix: String,
        /// The last name of the previous page.
        after: Option<Arc<str>>,
        /// The most filters to return.
        limit: u32,
    },
    /// Lists the names of the filters that match an event. The reply is `Matched`.
    Match {
        /// The event. It travels in a frame of its own.
        #[serde(skip)]
        event: Option<Event>,
        /// The last name of the previous page.
        after: Option<Arc<str>>,
    },
    /// Like `Create` without options, for a client whose rights only a gateway knows.
    Open {
        /// The events that the client may read.
        readable: Filter,
    },
    /// Rejects a message for some of its names, and acknowledges the others. The reply is `Stored`.
    Fail {
        /// The position of the message.
        at: Position,
        /// The names that have failed.
        names: Vec<NameHash>,
        /// The reason for a dead letter.
        reason: String,
    },
}

/// Identifies a name among those of one message. A collision only causes a needless retry.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct NameHash(u64);

impl NameHash {
    /// Hashes a name. Logs store the result, so it never changes.
    pub fn of(name: &str) -> NameHash {
        NameHash(xxhash_rust::xxh3::xxh3_64(name.as_bytes()))
    }
}

/// The filters of one [`SetCommand::Put`].
#[doc(hidden)]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct FilterBatch {
    /// The filters, at most 1,000.
    pub filters: Vec<NamedFilter>,
    /// The filters that the broker's driver has taken out of the batch.
    #[serde(skip)]
    pub refused: Vec<RefusedFilter>,
    /// The size to which the client may grow the set. The broker's driver sets it.
    #[serde(skip)]
    pub max_filters: Option<usize>,
}

impl From<Vec<NamedFilter>> for FilterBatch {
    fn from(filters: Vec<NamedFilter>) -> FilterBatch {
        FilterBatch { filters, ..FilterBatch::default() }
    }
}

/// A filter of a set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct NamedFilter {
    /// The name, which deliveries list.
    pub name: Arc<str>,
    /// The filter.
    #[serde(with = "hexadecimal")]
    pub filter: Filter,
}

impl NamedFilter {
    /// Names a filter.
    pub fn new(name: impl Into<Arc<str>>, filter: Filter) -> NamedFilter {
        NamedFilter { name: name.into(), filter }
    }

    /// Checks the length of the name.
    #[doc(hidden)]
    pub fn check_name(&self) -> Result<(), Refusal> {
        match self.name.len() {
            1..=MAX_NAME_BYTES => Ok(()),
            _ => Err(RejectionKind::InvalidArgument.refusal("the name of a filter must have 1 to 255 bytes")),
        }
    }

    /// Describes the refusal of this filter.
    #[doc(hidden)]
    pub fn refused(self, reason: Refusal) -> RefusedFilter {
        RefusedFilter { name: self.name, reason }
    }
}

/// A filter that was not stored. An earlier filter of its name stays in the set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RefusedFilter {
    /// The filter's name.
    pub name: Arc<str>,
    /// The reason.
    pub reason: Refusal,
}

/// One page of a set's filters.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct FilterPage {
    /// The filters, in name order.
    pub filters: Vec<NamedFilter>,
    /// The value of `after` that returns the next page, or `None` on the last page.
    pub next: Option<Arc<str>>,
}

/// A filter travels as its canonical bytes, because its canonical text may exceed the limits of the parser.
mod hexadecimal {
    use enroute_filter::Filter;
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(filter: &Filter, serializer: S) -> Result<S::Ok, S::Error> {
        let digits = filter.to_bytes().into_iter().flat_map(|byte| [byte >> 4, byte & 15]);
        serializer.serialize_str(&digits.map(|it| char::from(b"0123456789abcdef"[usize::from(it)])).collect::<String>())
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Filter, D::Error> {
        let digit = |digit: &u8| char::from(*digit).to_digit(16);
        let byte = |pair: &[u8]| Some((16 * digit(&pair[0])? + digit(pair.get(1)?)?) as u8);
        let bytes: Option<Vec<u8>> = String::deserialize(deserializer)?.as_bytes().chunks(2).map(byte).collect();
        Filter::from_bytes(&bytes.ok_or_else(|| Error::custom("a filter is not hexadecimal"))?).map_err(Error::custom)
    }
}
