//! The settings of a user.

use crate::token::TokenHash;
use enroute_filter::{Bindings, Filter, Limits, ParseError};
use enroute_protocol::attribute::ROWS;
use serde::{Deserialize, Deserializer, de::Error};

/// A user of the gateway, identified by a token.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(from = "Entry")]
#[non_exhaustive]
pub struct User {
    /// The name in access rules, status and logs.
    pub name: String,
    /// The hash of the token.
    pub token: TokenHash,
    /// The events that the user may publish. Default: all.
    pub publish: Option<Filter>,
    /// The events that the user may receive. Default: all.
    pub subscribe: Option<Filter>,
    /// `subscribe` as it was parsed.
    parsed: Option<ReadRight>,
}

impl User {
    pub(crate) fn new(name: String, token: TokenHash, publish: Option<Filter>, read: Option<ReadRight>) -> User {
        let subscribe = read.as_ref().map(|right| right.events.clone());
        User { name, token, publish, subscribe, parsed: read.filter(|right| right.rows.is_some()) }
    }

    /// The alternatives of `subscribe` that grant rows, unless a program has replaced that filter.
    pub(crate) fn row_grants(&self) -> Option<&Filter> {
        self.parsed.as_ref().filter(|right| Some(&right.events) == self.subscribe.as_ref())?.rows.as_ref()
    }
}

/// A user as the configuration states it.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename = "User", expecting = "struct User")]
struct Entry {
    name: String,
    token: TokenHash,
    #[serde(default, deserialize_with = "publish_right")]
    publish: Option<Filter>,
    #[serde(default)]
    subscribe: Option<ReadRight>,
}

/// The guards of a right cannot narrow a nested filter, so both rights are parsed alike.
fn publish_right<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Filter>, D::Error> {
    Ok(Option::<ReadRight>::deserialize(from)?.map(|right| right.events))
}

impl From<Entry> for User {
    fn from(entry: Entry) -> User {
        User::new(entry.name, entry.token, entry.publish, entry.subscribe)
    }
}

/// A right to subscribe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ReadRight {
    pub(crate) events: Filter,
    /// The alternatives with `enroute.rows`, which `events` may have absorbed.
    pub(crate) rows: Option<Filter>,
}

impl ReadRight {
    pub(crate) fn parse(bindings: &Bindings, text: &str) -> Result<ReadRight, ParseError> {
        Ok(ReadRight {
            events: bindings.parse_multiplied(text, &Limits::default())?,
            rows: bindings.alternatives_with(ROWS, text),
        })
    }
}

impl From<Filter> for ReadRight {
    fn from(events: Filter) -> ReadRight {
        ReadRight { events, rows: None }
    }
}

impl<'de> Deserialize<'de> for ReadRight {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<ReadRight, D::Error> {
        if !from.is_human_readable() {
            return Filter::deserialize(from).map(ReadRight::from);
        }
        ReadRight::parse(&Bindings::new(), &String::deserialize(from)?).map_err(D::Error::custom)
    }
}
