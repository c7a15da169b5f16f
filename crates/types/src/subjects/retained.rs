//! Lookups in a broker's map of retained messages.

use bytes::Bytes;
use data_encoding::BASE64;
use enroute_filter::Filter;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// A request for one page of retained messages.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct RetainedQuery {
    /// The filter that the messages must match.
    #[serde(serialize_with = "write_filter", deserialize_with = "read_filter")]
    pub filter: Filter,
    /// An MQTT topic filter that all wanted messages match. With it, the broker need not examine other topics.
    pub pattern: Option<String>,
    /// [`RetainedPage::next`] of the previous page, or 0 for the first page.
    pub from: u64,
}

impl RetainedQuery {
    /// The query for the first page.
    pub fn new(filter: Filter, pattern: Option<&str>) -> RetainedQuery {
        RetainedQuery { filter, pattern: pattern.map(str::to_owned), from: 0 }
    }
}

/// One page of retained messages. A page can be empty even if more follow.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct RetainedPage {
    /// The encoded events, for `Event::from_bytes`.
    #[serde(serialize_with = "write_events", deserialize_with = "read_events")]
    pub events: Vec<Bytes>,
    /// The start of the next page, or `None` after the last one.
    pub next: Option<u64>,
}

/// The state of a broker's map of retained messages. The last three fields count since the broker started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct RetainedStatus {
    /// The topics that have a retained message.
    pub messages: u64,
    /// The topics whose message is known to be deleted or expired.
    pub tombstones: u64,
    /// The size of the messages and the tombstones, which counts towards the limit.
    pub bytes: u64,
    /// An estimate of the memory that they take with their indexes.
    pub memory_bytes: u64,
    /// Publications that were refused because the map was full.
    pub refused: u64,
    /// Messages that were accepted, usually by another broker, and could not be stored here.
    pub dropped: u64,
    /// Tombstones that were evicted to make room.
    pub evicted_tombstones: u64,
}

/// Uses the binary form, because a filter's text is subject to the limits of the parser.
fn write_filter<S: Serializer>(filter: &Filter, to: S) -> Result<S::Ok, S::Error> {
    to.serialize_str(&BASE64.encode(&filter.to_bytes()))
}

fn read_filter<'de, D: Deserializer<'de>>(from: D) -> Result<Filter, D::Error> {
    let bytes = BASE64.decode(String::deserialize(from)?.as_bytes()).map_err(D::Error::custom)?;
    Filter::from_bytes(&bytes).map_err(D::Error::custom)
}

fn write_events<S: Serializer>(events: &[Bytes], to: S) -> Result<S::Ok, S::Error> {
    to.collect_seq(events.iter().map(|event| BASE64.encode(event)))
}

fn read_events<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<Bytes>, D::Error> {
    let decode = |text: String| BASE64.decode(text.as_bytes()).map(Bytes::from).map_err(D::Error::custom);
    Vec::deserialize(from)?.into_iter().map(decode).collect()
}
