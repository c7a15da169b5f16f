//! Reads the sessions that earlier releases have stored.
//!
//! Release 0.1.1 stored one durable subscription for each topic filter of a persistent session, as [`super::local`]
//! does. A start converts those.
//!
//! The name of such a subscription has the user, the client id and the topic filter, and its filter has the `$where`
//! conditions. The release stored no options, so a converted subscription has QoS 1, which every client that has one
//! supports. The broker moves the backlogs and deletes the subscriptions in one step, so an interrupted conversion is
//! completed at the next start. If the client has another session in the network, the brokers merge the two.
//!
//! The release did not store QoS 0 and shared subscriptions, so a converted session is marked as incomplete.

use crate::access::Caller;
use crate::config::View;
use crate::mqtt::packet::QoS;
use crate::mqtt::shared::with_qos;
use crate::mqtt::stored::{ClientEntry, Entries, INCOMPLETE, SubscriptionEntry, digest, seconds};
use crate::mqtt::subscription::{Selection, Subscription};
use crate::policy::Policy;
use crate::token::TokenId;
use enroute_client_core::{Client, ClientError, DurableInfo, OpenMode, OpenSession, SessionChange, SessionEntry};
use enroute_filter::Filter;
use enroute_types::Refusal;
use enroute_types::attribute::MQTT_QOS;
use enroute_wire::session_name::SessionName;
use futures::{StreamExt, stream};
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

/// Maximum sessions that are converted at a time. They share one scan of the log.
const MAX_CONCURRENT: usize = 4_096;
/// Maximum subscriptions in one request to the broker.
const MAX_PER_REQUEST: usize = 128;
/// Maximum attempts to convert a session while its client claims it at another broker.
const MAX_ATTEMPTS: usize = 3;

/// The durable subscriptions whose clients are unknown, because their names are digests. Each is converted when its
/// client subscribes again.
#[derive(Default)]
pub(super) struct Unconverted(Mutex<HashSet<String>>);

impl Unconverted {
    /// Returns whether there is an unconverted durable subscription for a topic filter.
    pub(super) fn contains(&self, owner: &ClientEntry, pattern: &str) -> bool {
        let names = self.0.lock();
        !names.is_empty() && names.contains(&owner.name().encode_subscription(pattern))
    }

    /// Returns the name of the unconverted durable subscription for a topic filter, if there is one, only once.
    pub(super) fn take(&self, owner: &ClientEntry, pattern: &str) -> Option<String> {
        let mut names = self.0.lock();
        if names.is_empty() { None } else { names.take(&owner.name().encode_subscription(pattern)) }
    }
}

/// Converts the sessions at this broker.
pub(super) async fn convert_sessions(client: &Client, policy: &Policy) -> Result<Unconverted, ClientError> {
    let listing = client.list_durable().await;
    if let Some(error) = listing.error {
        return Err(error);
    }
    let (mut sessions, mut remaining) = (BTreeMap::<_, Vec<_>>::new(), HashSet::new());
    for durable in listing.subscriptions.into_iter().filter(|durable| SessionName::is_reserved(&durable.name)) {
        match SessionName::decode_subscription(&durable.name) {
            Some([user, id, pattern]) => sessions.entry((user, id)).or_default().push((pattern, durable)),
            None => drop(remaining.insert(durable.name)),
        }
    }
    if !sessions.is_empty() {
        tracing::info!(sessions = sessions.len(), "converting the persistent MQTT sessions of an earlier release");
    }
    let expiry = u32::try_from(policy.limits.max_session_expiry.as_secs()).unwrap_or(u32::MAX);
    let conversions = stream::iter(sessions).map(|((user, id), subscriptions)| async move {
        let owner =
            ClientEntry { user: Some(user).filter(|user| !user.is_empty()), id, expiry, ..ClientEntry::default() };
        let read = |(pattern, durable): (String, DurableInfo)| {
            let subscription = subscription(&pattern, &durable.filter, &policy.views);
            if subscription.is_none() {
                tracing::warn!(subscription = durable.name, "cannot convert an MQTT subscription: invalid filter");
            }
            Some((subscription?, durable.name))
        };
        import(client, &owner, &subscriptions.into_iter().filter_map(read).collect::<Vec<_>>()).await;
    });
    conversions.buffer_unordered(MAX_CONCURRENT).collect::<()>().await;
    Ok(Unconverted(Mutex::new(remaining)))
}

/// Adds subscriptions to the client's session at this broker, each with the backlog of the named durable subscription.
pub(super) async fn import(client: &Client, owner: &ClientEntry, subscriptions: &[(Subscription, String)]) {
    for attempt in 1..=MAX_ATTEMPTS {
        match try_import(client, owner, subscriptions).await {
            Ok(()) => return,
            Err(ClientError::Refused(Refusal::TakenOver { .. })) if attempt < MAX_ATTEMPTS => {}
            Err(error) => {
                let message = "cannot convert an MQTT session; the next start tries again";
                return tracing::warn!(client = owner.id, %error, "{message}");
            }
        }
    }
}

async fn try_import(
    client: &Client,
    owner: &ClientEntry,
    subscriptions: &[(Subscription, String)],
) -> Result<(), ClientError> {
    let mut options = OpenSession::default();
    options.mode = OpenMode::Import;
    let session = client.open_session(&owner.session_name(), options).await?;
    let existing = Entries::read(&session.state().entries);
    for subscriptions in subscriptions.chunks(MAX_PER_REQUEST) {
        let mut change = SessionChange::default();
        if existing.client.is_none() {
            change.put.extend([owner.entry(), (INCOMPLETE.into(), SessionEntry::default())]);
            (change.is_persistent, change.alarm) = (Some(true), Some(Some(seconds(owner.expiry))));
        }
        for (subscription, durable) in subscriptions {
            if !existing.subscriptions.iter().any(|(known, _)| *known == subscription.pattern) {
                change.put.push(subscription.entry());
            }
            change.adopt.push(durable.as_str().into());
        }
        session.update(change).await?;
    }
    session.release(SessionChange::default()).await
}

/// Reconstructs a subscription from the filter of its durable subscription.
fn subscription(pattern: &str, filter: &str, views: &[View]) -> Option<Subscription> {
    let anybody = Caller::default();
    let plain = Selection::of(pattern, &[], &anybody, views).ok()?;
    let mut options = SubscriptionEntry { qos: 1, ..SubscriptionEntry::default() };
    let has_qos = format!("{MQTT_QOS} IS NOT NULL");
    if with_qos(&plain.filter, "IS NOT NULL") != Filter::parse(filter).ok()? {
        // The old filter excluded QoS 0 messages, which came through a second subscription.
        options.conditions.push(filter.replace(&has_qos, "TRUE"));
    }
    let selection = Selection::of(pattern, &options.conditions, &anybody, views).ok()?;
    Some(Subscription::new(pattern.to_owned(), options, selection))
}

/// Returns the token in the entry `will-token`, if that belongs to this will. Releases before 0.1.6 stored wills
/// without a token, and left the entry of the previous will in place.
pub(super) fn token_of_will(will: &[u8], entry: &[u8]) -> Option<TokenId> {
    let (token, will_digest) = entry.split_first_chunk()?;
    (*will_digest == digest(will).to_be_bytes()).then_some(TokenId(*token))
}

/// Whether a message of an offline backlog has QoS 0 and is older than the connection. Release 0.1.2 queued such
/// messages if they were retained, but a client does not expect those that it has missed.
pub(super) fn is_missed_qos_0(qos: QoS, age: Duration, connected_for: Duration) -> bool {
    qos == QoS::AtMostOnce && age > connected_for
}
