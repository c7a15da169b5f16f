//! The settings of a user.

use crate::token::TokenHash;
use enroute_filter::{Bindings, Filter, Limits, ParseError};
use enroute_types::attribute::ROWS;
use serde::de::value::MapAccessDeserializer;
use serde::de::{Error, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use std::fmt;

/// The value of a right that restricts nothing. It is not a filter, and grants more than `TRUE`: any filter also hides
/// other clients, or confines the user to its own durable subscriptions.
const UNRESTRICTED: &str = "*";

/// A user of the gateway, identified by a token. Its entry states both rights, or neither for a user with all rights.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct User {
    /// The name in access rules, status and logs.
    pub name: String,
    /// The hash of the token.
    pub token: TokenHash,
    /// The events that the user may publish, or `None` if that right is unrestricted.
    pub publish: Option<Filter>,
    /// The events that the user may receive, or `None` if that right is unrestricted.
    pub subscribe: Option<Filter>,
    /// Whether the user may read all reports of the broker, and do nothing else.
    pub(crate) monitor: bool,
    /// Whether the entry states both rights, so that one may be unrestricted beside a filter.
    states_rights: bool,
    /// `subscribe` as it was parsed.
    parsed: Option<ReadRight>,
}

impl User {
    pub(crate) fn new(name: String, token: TokenHash, publish: Option<Filter>, read: Option<ReadRight>) -> User {
        let subscribe = read.as_ref().map(|right| right.events.clone());
        let parsed = read.filter(|right| right.rows.is_some());
        User { name, token, publish, subscribe, monitor: false, states_rights: true, parsed }
    }

    /// The alternatives of `subscribe` that grant rows, unless a program has replaced that filter.
    pub(crate) fn row_grants(&self) -> Option<&Filter> {
        self.parsed.as_ref().filter(|right| Some(&right.events) == self.subscribe.as_ref())?.rows.as_ref()
    }

    /// Checks that a program has not given only one filter to a user whose entry has none.
    pub(super) fn check_rights(&self) -> Result<(), String> {
        if self.states_rights { Ok(()) } else { both_or_neither(&self.name, &self.publish, &self.subscribe) }
    }
}

/// Replicas compare their users by this text, so it has only the fields of release 0.1.7 unless `monitor` is set.
impl fmt::Debug for User {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = f.debug_struct("User");
        text.field("name", &self.name).field("token", &self.token);
        text.field("publish", &self.publish).field("subscribe", &self.subscribe).field("parsed", &self.parsed);
        if self.monitor {
            text.field("monitor", &self.monitor);
        }
        text.finish()
    }
}

/// With `try_from`, an error would have the position of the first user, and a line might be added to the wrong entry.
impl<'de> Deserialize<'de> for User {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<User, D::Error> {
        struct EntryVisitor;
        impl<'de> Visitor<'de> for EntryVisitor {
            type Value = User;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a user's entry")
            }

            fn visit_map<A: MapAccess<'de>>(self, fields: A) -> Result<User, A::Error> {
                Entry::deserialize(MapAccessDeserializer::new(fields))?.into_user().map_err(A::Error::custom)
            }
        }
        from.deserialize_map(EntryVisitor)
    }
}

/// A user as the configuration states it.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    name: String,
    token: TokenHash,
    #[serde(default)]
    publish: Option<StatedRight>,
    #[serde(default)]
    subscribe: Option<StatedRight>,
    #[serde(default)]
    monitor: bool,
}

impl Entry {
    fn into_user(self) -> Result<User, String> {
        if self.monitor {
            return self.into_monitor();
        }
        both_or_neither(&self.name, &self.publish, &self.subscribe)?;
        let states_rights = self.publish.is_some();
        let publish = self.publish.and_then(StatedRight::into_filter).map(|right| right.events);
        let subscribe = self.subscribe.and_then(StatedRight::into_filter);
        Ok(User { states_rights, ..User::new(self.name, self.token, publish, subscribe) })
    }

    fn into_monitor(self) -> Result<User, String> {
        if self.publish.iter().chain(&self.subscribe).any(StatedRight::grants_events) {
            return Err(format!(
                "the user {:?} is for monitoring, so it can neither publish nor subscribe: remove its `publish` and \
                 `subscribe`",
                self.name
            ));
        }
        let user = User::new(self.name, self.token, Some(Filter::never()), Some(Filter::never().into()));
        Ok(User { monitor: true, ..user })
    }
}

/// Refuses a single right, because it reads as a restriction although the other would be unrestricted.
fn both_or_neither<T>(user: &str, publish: &Option<T>, subscribe: &Option<T>) -> Result<(), String> {
    let missing = match (publish, subscribe) {
        (Some(_), None) => "subscribe",
        (None, Some(_)) => "publish",
        (Some(_), Some(_)) | (None, None) => return Ok(()),
    };
    Err(format!(
        "the user {user:?} states only one of its two rights. Give `{missing}` a filter too, such as \"FALSE\" for no \
         events, or add this line to leave it unrestricted:\n{missing} = \"{UNRESTRICTED}\""
    ))
}

/// The value of `publish` or `subscribe`. The guards of a right cannot narrow a nested filter, so both are parsed alike.
enum StatedRight {
    Unrestricted,
    Filter(ReadRight),
}

impl StatedRight {
    fn into_filter(self) -> Option<ReadRight> {
        match self {
            StatedRight::Unrestricted => None,
            StatedRight::Filter(right) => Some(right),
        }
    }

    fn grants_events(&self) -> bool {
        match self {
            StatedRight::Unrestricted => true,
            StatedRight::Filter(right) => right.events != Filter::never(),
        }
    }
}

impl<'de> Deserialize<'de> for StatedRight {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<StatedRight, D::Error> {
        match String::deserialize(from)?.as_str() {
            UNRESTRICTED => Ok(StatedRight::Unrestricted),
            text => ReadRight::parse(&Bindings::new(), text).map(StatedRight::Filter).map_err(D::Error::custom),
        }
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::GatewayConfig;

    fn read(rights: &str) -> Result<User, String> {
        let entry = format!("name = 'ann'\ntoken = '{}'\n{rights}", TokenHash::of("secret"));
        toml::from_str(&entry).map_err(|error: toml::de::Error| error.message().to_owned())
    }

    #[test]
    fn one_right_is_refused_with_the_line_that_leaves_the_other_unrestricted() {
        for (right, line, filters) in [
            ("subscribe = 'FALSE'", r#"publish = "*""#, [None, Some(Filter::never())]),
            ("publish = 'FALSE'", r#"subscribe = "*""#, [Some(Filter::never()), None]),
            ("publish = '*'", r#"subscribe = "*""#, [None, None]),
        ] {
            assert_eq!(read(right).unwrap_err().lines().last(), Some(line));
            let user = read(&format!("{right}\n{line}")).unwrap();
            assert_eq!([user.publish, user.subscribe], filters);
        }
    }

    #[test]
    fn the_error_points_at_the_entry_that_lacks_the_right() {
        let entry = |name| format!("[[users]]\nname = '{name}'\ntoken = '{}'\n", TokenHash::of(name));
        let error = toml::from_str::<GatewayConfig>(&(entry("ann") + &entry("bob") + "publish = 'FALSE'")).unwrap_err();
        assert_eq!(error.span().map(|span| span.start), Some(entry("ann").len()), "{error}");
    }

    #[test]
    fn only_an_asterisk_or_the_absence_of_both_rights_is_unrestricted() {
        for (rights, filter) in [
            ("", None),
            ("publish = '*'\nsubscribe = '*'", None),
            ("publish = 'TRUE'\nsubscribe = 'TRUE'", Some(Filter::always())),
        ] {
            let user = read(rights).unwrap();
            assert_eq!([user.publish, user.subscribe], [filter.clone(), filter], "{rights}");
        }
        assert!(Filter::parse(UNRESTRICTED).is_err(), "an existing filter would gain a right");
    }

    #[test]
    fn a_program_cannot_set_only_one_right() {
        for (rights, is_accepted) in [("", false), ("publish = '*'\nsubscribe = '*'", true)] {
            let user = User { subscribe: Some(Filter::never()), ..read(rights).unwrap() };
            let config = GatewayConfig { users: vec![user], ..GatewayConfig::default() };
            assert_eq!(config.check_files().is_ok(), is_accepted, "{rights}");
        }
    }

    #[test]
    fn a_user_for_monitoring_has_no_right_to_events() {
        for rights in ["", "publish = 'FALSE'", "publish = 'FALSE'\nsubscribe = 'FALSE'"] {
            let user = read(&format!("monitor = true\n{rights}")).unwrap();
            assert_eq!([user.publish, user.subscribe], [Some(Filter::never()), Some(Filter::never())]);
        }
        for rights in ["publish = '*'", "publish = 'FALSE'\nsubscribe = 'n = 1'"] {
            assert!(read(&format!("monitor = true\n{rights}")).unwrap_err().contains("for monitoring"));
        }
    }

    #[test]
    fn a_replica_describes_an_upgraded_user_as_the_previous_release_does() {
        let user = read("publish = 'FALSE'\nsubscribe = '*'").unwrap();
        let fields = format!("name: \"ann\", token: {:?}, publish: {:?}", user.token, Some(Filter::never()));
        assert_eq!(format!("{user:?}"), format!("User {{ {fields}, subscribe: None, parsed: None }}"));
    }
}
