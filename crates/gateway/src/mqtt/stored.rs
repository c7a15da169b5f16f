//! The format of an MQTT session in the broker's stored session: its name and its entries.
//!
//! | key | value |
//! | --- | --- |
//! | `client` | the user, the client id, the session expiry, the listener's port and a JWT's claims, as JSON |
//! | `will` | the will delay, then the will as an MQTT 5 PUBLISH |
//! | `will-token` | the identifier of the token that has registered the will, then a digest of `will`; eight bytes each |
//! | `sub/FILTER` | the options of a subscription, as JSON |
//! | `share/FILTER` | the name of the queue behind a shared subscription |
//! | `retained/FILTER` | the time of a subscription that has not received all its retained messages |
//! | `in/ID` | nothing; the client has not released this QoS 2 message |
//! | `out/ID` | a number that orders these entries, then the unacknowledged PUBLISH, or nothing after PUBREC |
//! | `incomplete` | nothing; the session was [converted](migrate), and its client has not subscribed since |
//! | `lost` | the number of lost messages that have been logged |
//!
//! Numbers are big-endian in binary values, and decimal in keys. These entries are in the log, so readers must keep
//! accepting them.

use super::migrate;
use super::packet::{self, Publish, QoS};
use super::will::Will;
use crate::auth::FormerClient;
use crate::jwt::StoredClaims;
use crate::token::TokenId;
use bytes::Bytes;
use enroute_client_core::{SessionChange, SessionEntry, SessionInfo};
use enroute_filter::Filter;
use enroute_wire::session_name::SessionName;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::BTreeSet;
use std::fmt::Display;
use std::num::{NonZeroU16, NonZeroU32};
use std::sync::Arc;
use std::time::Duration;

const CLIENT: &str = "client";
const LOST: &str = "lost";
const WILL_TOKEN: &str = "will-token";
pub(super) const INCOMPLETE: &str = "incomplete";
pub(super) const WILL: &str = "will";
pub(super) const SUBSCRIPTION: &str = "sub";
pub(super) const SHARE: &str = "share";
pub(super) const RETAINED: &str = "retained";
pub(super) const INBOUND: &str = "in";
pub(super) const OUTBOUND: &str = "out";

/// An entry with its key.
pub(super) type Put = (Arc<str>, SessionEntry);

/// The owner and lifetime of a session.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct ClientEntry {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) user: Option<String>,
    /// The user name that an anonymous client has stated to a listener which trusts it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) stated_user: Option<String>,
    pub(super) id: String,
    /// The session expiry interval in seconds.
    pub(super) expiry: u32,
    /// The configured port of the client's listener, whose ACL file applies to the will. The main listener has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) port: Option<u16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) claims: Option<Box<StoredClaims>>,
}

/// A subscription as the client has requested it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct SubscriptionEntry {
    pub(super) qos: u8,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) no_local: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) retain_as_published: bool,
    /// The client's subscription identifier.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) id: Option<NonZeroU32>,
    /// The `$where` filters.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) conditions: Vec<String>,
    /// The digest of the filter at the broker. It shows whether rights or views have changed since.
    pub(super) digest: String,
}

/// An unfinished delivery to the client.
#[derive(Debug)]
pub(super) struct OutboundEntry {
    pub(super) order: u64,
    pub(super) id: NonZeroU16,
    /// `None` if the client has sent PUBREC.
    pub(super) publish: Option<Publish>,
}

/// The decoded entries of a session.
#[derive(Debug, Default)]
pub(super) struct Entries {
    pub(super) client: Option<ClientEntry>,
    pub(super) will: Option<Will>,
    pub(super) subscriptions: Vec<(String, SubscriptionEntry)>,
    /// Topic filters, each with the name of its shared queue.
    pub(super) shares: Vec<(String, String)>,
    /// Topic filters, each with the time of its subscription in microseconds since 1970.
    pub(super) retained: Vec<(String, i64)>,
    pub(super) inbound: BTreeSet<NonZeroU16>,
    pub(super) outbound: Vec<OutboundEntry>,
    pub(super) lost: u64,
    pub(super) is_incomplete: bool,
}

/// A stored session in the list of devices.
#[derive(Debug)]
pub(crate) struct SessionSummary {
    pub(crate) user: Option<String>,
    pub(crate) client_id: String,
    /// Topic filters, each with its QoS.
    pub(crate) subscriptions: Vec<(String, u8)>,
}

/// Describes a listed session. Returns `None` if it is not that of an MQTT client.
pub(crate) fn describe_session(info: &SessionInfo) -> Option<SessionSummary> {
    let Entries { client, subscriptions, .. } = Entries::read(&info.entries);
    let ClientEntry { user, stated_user, id, .. } = client?;
    Some(SessionSummary {
        user: user.or(stated_user),
        // A listing omits long values.
        client_id: if id.is_empty() { info.name.to_string() } else { id },
        subscriptions: subscriptions.into_iter().map(|(pattern, entry)| (pattern, entry.qos)).collect(),
    })
}

impl Entries {
    /// Decodes the entries that this release knows.
    pub(super) fn read(entries: &[(Arc<str>, Bytes)]) -> Entries {
        let mut all = Entries::default();
        for (key, value) in entries {
            let (kind, name) = key.split_once('/').unwrap_or((key, ""));
            match kind {
                CLIENT => all.client = Some(serde_json::from_slice(value).unwrap_or_default()),
                WILL => all.will = read_will(value, entries),
                SUBSCRIPTION => {
                    all.subscriptions.push((name.to_owned(), serde_json::from_slice(value).unwrap_or_default()));
                }
                SHARE => all.shares.push((name.to_owned(), String::from_utf8_lossy(value).into_owned())),
                RETAINED => all
                    .retained
                    .push((name.to_owned(), value.first_chunk().copied().map_or(i64::MAX, i64::from_be_bytes))),
                INBOUND => all.inbound.extend(name.parse::<NonZeroU16>()),
                OUTBOUND => all.outbound.extend(read_outbound(name, value)),
                INCOMPLETE => all.is_incomplete = true,
                LOST => all.lost = value.first_chunk().copied().map_or(0, u64::from_be_bytes),
                _ => {}
            }
        }
        all.outbound.sort_by_key(|entry| entry.order);
        if let Some(will) = &mut all.will
            && all.subscriptions.iter().any(|(_, subscription)| subscription.no_local)
        {
            will.sender = all.client.as_ref().map(ClientEntry::mark);
        }
        all
    }
}

/// Decodes only the owner among the entries of a session.
pub(super) fn client(entries: &[(Arc<str>, Bytes)]) -> Option<ClientEntry> {
    serde_json::from_slice(&entries.iter().find(|(key, _)| **key == *CLIENT)?.1).ok()
}

fn read_will(value: &[u8], entries: &[(Arc<str>, Bytes)]) -> Option<Will> {
    let (delay, publish) = value.split_first_chunk()?;
    Some(Will {
        delay: u32::from_be_bytes(*delay),
        publish: packet::decode_publish(publish)?,
        sender: None,
        silence: Duration::ZERO,
        token: read_will_token(value, entries),
    })
}

fn read_will_token(will: &[u8], entries: &[(Arc<str>, Bytes)]) -> Option<TokenId> {
    let (_, value) = entries.iter().find(|(key, _)| **key == *WILL_TOKEN)?;
    migrate::token_of_will(will, value)
}

fn read_outbound(id: &str, value: &[u8]) -> Option<OutboundEntry> {
    let (order, publish) = value.split_first_chunk()?;
    Some(OutboundEntry {
        order: u64::from_be_bytes(*order),
        id: id.parse().ok()?,
        publish: packet::decode_publish(publish),
    })
}

/// Returns whether an entry is a step of a QoS 2 exchange.
pub(super) fn is_exactly_once(key: &str, value: &[u8]) -> bool {
    match key.split_once('/') {
        Some((INBOUND, _)) => true,
        Some((OUTBOUND, id)) => {
            read_outbound(id, value).is_some_and(|entry| entry.publish.is_none_or(|it| it.qos == QoS::ExactlyOnce))
        }
        _ => false,
    }
}

impl ClientEntry {
    /// Returns the name of the stored session. The broker reserves the names that start like this for the user.
    pub(super) fn session_name(&self) -> String {
        self.name().encode()
    }

    pub(super) fn name(&self) -> SessionName<'_> {
        SessionName { user: self.user.as_deref(), client_id: &self.id, stated_user: self.stated_user.as_deref() }
    }

    pub(super) fn as_former_client(&self) -> FormerClient<'_> {
        let (user, stated_user) = (self.user.as_deref(), self.stated_user.as_deref());
        FormerClient { client_id: &self.id, user, stated_user, port: self.port, claims: self.claims.as_deref() }
    }

    /// Returns the number that marks the client's messages for No Local. It is the same for every connection of the
    /// session, and small enough for JSON.
    pub(super) fn mark(&self) -> i64 {
        (digest(&self.session_name()) >> 16).cast_signed()
    }

    pub(super) fn entry(&self) -> Put {
        (CLIENT.into(), SessionEntry::value(json(self)))
    }
}

impl SubscriptionEntry {
    /// Returns the entry. A shared subscription has no filter in it, because its messages are in the group's queue.
    pub(super) fn entry(&self, pattern: &str, filter: Option<&Filter>) -> Put {
        let entry = match filter {
            Some(filter) => SessionEntry::subscription(json(self), filter.clone(), self.qos > 0),
            None => SessionEntry::value(json(self)),
        };
        (key(SUBSCRIPTION, pattern), entry)
    }
}

pub(super) fn put_will(will: &Will, change: &mut SessionChange) {
    let value = [&will.delay.to_be_bytes()[..], &packet::encode_publish(&will.publish)].concat();
    match will.token {
        Some(TokenId(token)) => {
            let entry = SessionEntry::value([token, digest(&value).to_be_bytes()].concat());
            change.put.push((WILL_TOKEN.into(), entry));
        }
        None => change.remove.push(WILL_TOKEN.into()),
    }
    change.put.push((WILL.into(), SessionEntry::value(value)));
}

pub(super) fn remove_will(change: &mut SessionChange) {
    change.remove.extend([WILL.into(), WILL_TOKEN.into()]);
}

pub(super) fn outbound_entry(id: NonZeroU16, order: u64, publish: Option<&Publish>) -> Put {
    let value = [&order.to_be_bytes()[..], &publish.map(packet::encode_publish).unwrap_or_default()].concat();
    (key(OUTBOUND, id), SessionEntry::value(value))
}

pub(super) fn retained_entry(pattern: &str, subscribed_at: i64) -> Put {
    (key(RETAINED, pattern), SessionEntry::value(subscribed_at.to_be_bytes().to_vec()))
}

pub(super) fn lost_entry(lost: u64) -> Put {
    (LOST.into(), SessionEntry::value(lost.to_be_bytes().to_vec()))
}

/// Returns an entry whose key is all that matters.
pub(super) fn marker(kind: &str, name: impl Display) -> Put {
    (key(kind, name), SessionEntry::default())
}

pub(super) fn key(kind: &str, name: impl Display) -> Arc<str> {
    format!("{kind}/{name}").into()
}

/// Returns a 64-bit digest.
pub(super) fn digest(content: &(impl AsRef<[u8]> + ?Sized)) -> u64 {
    Sha256::digest(content).first_chunk().copied().map_or(0, u64::from_be_bytes)
}

pub(super) fn seconds(seconds: u32) -> Duration {
    Duration::from_secs(seconds.into())
}

fn json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_applies_only_to_the_will_with_which_it_was_stored() {
        let value = [[7; 8], digest("first").to_be_bytes()].concat();
        let entries = [(WILL_TOKEN.into(), value.into())];
        assert_eq!(read_will_token(b"first", &entries), Some(TokenId([7; 8])));
        assert_eq!(read_will_token(b"second", &entries), None);
        assert_eq!(read_will_token(b"first", &[]), None);
    }
}
