//! The MQTT clients of a gateway: admits them, describes them for the operator, and applies reloads to them.

mod counters;
mod description;
pub(crate) mod system;

pub(crate) use description::describe;

use crate::access::{Caller, Peer};
use crate::auth::{Credential, Denied, Login, authenticate};
use crate::auth_files::passwords::Verifier;
use crate::policy::{Policy, SharedPolicy};
use crate::quotas::{Permit, Quota, ReachedLimits, UserQuotas};
use crate::tls::Bytestream;
use counters::{Counter, Counters, Metered};
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use system::SystemTopics;
use tokio::time::Instant;

/// Sockets beyond the connection limit, so that a client can be told why it is refused.
const SPARE_SOCKETS: usize = 1_024;
const MAX_CONNECTIONS_SETTING: &str = "gateway.limits.max_connections";
/// Names are truncated to this many characters in the log.
const MAX_LOGGED_CHARS: usize = 200;

/// The connected clients of all listeners.
pub(crate) struct Devices {
    registry: Arc<Mutex<Registry>>,
    counters: Arc<Counters>,
    verifier: Verifier,
    /// The open sockets, authenticated or not.
    sockets: Quota,
    /// The highest `max_connections` so far. Clients stay connected when a reload lowers it.
    highest_limit: AtomicUsize,
    reached_limits: ReachedLimits,
    issued: UserQuotas,
    pub(crate) system: SystemTopics,
}

#[derive(Default)]
struct Registry {
    entries: HashMap<u64, Arc<Entry>>,
    last_number: u64,
    /// The number of entries by listener.
    by_listener: HashMap<usize, usize>,
    /// The largest number of entries so far.
    peak: usize,
}

/// One connected client.
struct Entry {
    client_id: Box<str>,
    credential: Credential,
    caller: Caller,
    peer: Peer,
    version: u8,
    keep_alive: u16,
    is_persistent: bool,
    since: Instant,
    /// The version of the policy that was last applied.
    policy_version: Mutex<u64>,
    /// The QoS by topic filter.
    subscriptions: Mutex<BTreeMap<String, u8>>,
    received: Counter,
    sent: Counter,
    in_flight: AtomicUsize,
    _permit: Option<Arc<Permit>>,
}

/// An admitted client. It is listed as connected until this is dropped.
pub(crate) struct Device {
    number: u64,
    entry: Arc<Entry>,
    registry: Arc<Mutex<Registry>>,
    counters: Arc<Counters>,
    /// The sent messages and their payload bytes that the counters, which all threads share, do not include yet.
    uncounted: Uncounted,
}

#[derive(Default)]
struct Uncounted {
    messages: usize,
    payload_bytes: usize,
}

impl Devices {
    pub(crate) fn new(reached_limits: ReachedLimits, issued: UserQuotas) -> Devices {
        Devices {
            registry: Arc::default(),
            counters: Arc::default(),
            verifier: Verifier::default(),
            sockets: Quota::default(),
            highest_limit: AtomicUsize::new(0),
            reached_limits,
            issued,
            system: SystemTopics::default(),
        }
    }

    pub(crate) fn sockets(&self) -> Quota {
        self.sockets.clone()
    }

    /// Admits a socket whose client is not authenticated yet.
    pub(crate) fn admit_socket(&self) -> Option<Permit> {
        let limit = self.highest_limit.load(Ordering::Relaxed);
        let permit = self.sockets.try_take(limit.saturating_add(SPARE_SOCKETS));
        if permit.is_none() {
            self.reached_limits.record(MAX_CONNECTIONS_SETTING, limit);
        }
        permit
    }

    /// Wraps a connection, so that its bytes are counted.
    pub(crate) fn meter(&self, stream: Box<dyn Bytestream>) -> Box<dyn Bytestream> {
        Box::new(Metered { stream, counters: Arc::clone(&self.counters) })
    }

    /// Counts messages that the gateway could not deliver to a client.
    pub(crate) fn count_dropped(&self, messages: usize) {
        self.counters.dropped.add(messages);
    }

    /// Applies a new policy to the connected clients, and disconnects those whom it would not admit.
    pub(crate) fn apply(&self, policy: &Policy) {
        self.highest_limit.fetch_max(policy.limits.max_connections, Ordering::Relaxed);
        for entry in self.entries() {
            entry.apply(policy);
        }
    }

    fn entries(&self) -> Vec<Arc<Entry>> {
        self.registry.lock().entries.values().cloned().collect()
    }

    /// Authenticates a CONNECT and checks it against the limits. Logs and counts a refusal.
    pub(crate) async fn admit(&self, policy: &SharedPolicy, peer: &Peer, login: Login<'_>) -> Result<Device, Denied> {
        let result = self.try_admit(policy, peer, &login).await;
        let client: String = login.client_id.chars().take(MAX_LOGGED_CHARS).collect();
        let address = peer.address;
        match &result {
            Ok(device) => {
                self.counters.accepted.add(1);
                tracing::debug!(%address, ?client, user = ?device.entry.credential.user(), "an MQTT client connected");
            }
            Err(denied) => {
                // The user name is left out, because it can be a token.
                self.counters.refused.add(1);
                tracing::info!(%address, ?client, "refused an MQTT connection: {}", denied.detail());
            }
        }
        result
    }

    async fn try_admit(&self, shared: &SharedPolicy, peer: &Peer, login: &Login<'_>) -> Result<Device, Denied> {
        let policy = shared.get();
        let listener = policy.listener(peer);
        let credential = authenticate(&policy, &self.verifier, peer, login).await?;
        if !matches!(credential, Credential::Token(_))
            && credential.user().is_some_and(|user| policy.access.issuers.reserves(user))
        {
            return Err(Denied::NotAuthorized("the user name is reserved for an issuer of JWTs"));
        }
        let client_id = match (listener.settings.client_id_from_user, credential.user()) {
            (false, _) => login.client_id,
            (true, Some(user)) => user,
            (true, None) => return Err(Denied::NotAuthorized("this listener requires a user name")),
        };
        if !client_id.starts_with(listener.settings.client_id_prefix.as_deref().unwrap_or_default()) {
            return Err(Denied::NotAuthorized("the client id does not have the required prefix"));
        }
        // Only MQTT 5 lets the server choose the interval.
        let longest = policy.limits.max_keep_alive.filter(|longest| !(1..=*longest).contains(&login.keep_alive));
        if longest.is_some() && login.version < 5 {
            return Err(Denied::BadClientId("the keep-alive interval is 0 or longer than max_keep_alive"));
        }
        let caller = credential.caller().for_connection(peer.address.ip(), credential.rules(listener, client_id));
        if login.is_persistent && !caller.may_store_session(client_id) {
            return Err(Denied::NotAuthorized(
                "a persistent session needs max_queues, and the token's sub as client id",
            ));
        }
        let permit = self
            .issued
            .admit_device(&caller, client_id)
            .map_err(|_| Denied::OverQuota("the user has reached max_streams"))?;
        let entry = Entry {
            client_id: client_id.into(),
            caller,
            credential,
            peer: peer.clone(),
            version: login.version,
            keep_alive: longest.unwrap_or(login.keep_alive),
            is_persistent: login.is_persistent,
            since: Instant::now(),
            policy_version: Mutex::new(policy.version),
            subscriptions: Mutex::default(),
            received: Counter::default(),
            sent: Counter::default(),
            in_flight: AtomicUsize::new(0),
            _permit: permit,
        };
        let device = self.register(Arc::new(entry), &policy)?;
        // A reload while the password was being hashed did not see this client.
        device.entry.apply(&shared.get());
        if device.caller().revoked().is_cancelled() {
            return Err(Denied::NotAuthorized("the user was changed or removed"));
        }
        Ok(device)
    }

    fn register(&self, entry: Arc<Entry>, policy: &Policy) -> Result<Device, Denied> {
        let mut registry = self.registry.lock();
        if registry.entries.len() >= policy.limits.max_connections {
            self.reached_limits.record(MAX_CONNECTIONS_SETTING, policy.limits.max_connections);
            return Err(Denied::Busy("the gateway has reached max_connections"));
        }
        let at_listener = registry.by_listener.entry(entry.peer.listener).or_default();
        if let Some(limit) = policy.listener(&entry.peer).settings.max_connections
            && *at_listener >= limit.get()
        {
            self.reached_limits.record("gateway.listeners.max_connections", limit.get());
            return Err(Denied::Busy("the listener has reached max_connections"));
        }
        *at_listener += 1;
        registry.last_number += 1;
        let number = registry.last_number;
        registry.entries.insert(number, Arc::clone(&entry));
        registry.peak = registry.peak.max(registry.entries.len());
        let (registry, counters) = (Arc::clone(&self.registry), Arc::clone(&self.counters));
        Ok(Device { number, entry, registry, counters, uncounted: Uncounted::default() })
    }
}

impl Entry {
    fn apply(&self, policy: &Policy) {
        let mut version = self.policy_version.lock();
        if *version >= policy.version {
            return;
        }
        *version = policy.version;
        let listener = policy.listener(&self.peer);
        if !self.credential.holds(policy, &self.peer)
            || !self.caller.replace_rules(self.credential.rules(listener, &self.client_id))
        {
            self.caller.revoked().cancel();
        }
    }
}

impl Device {
    pub(crate) fn caller(&self) -> &Caller {
        &self.entry.caller
    }

    /// Returns the user name that an anonymous client has stated, if its listener trusts that.
    pub(crate) fn stated_user(&self) -> Option<&str> {
        self.entry.credential.user().filter(|_| !self.caller().is_known())
    }

    /// Returns the client id, which the listener may have replaced with the user name.
    pub(crate) fn client_id(&self) -> &str {
        &self.entry.client_id
    }

    /// Counts a PUBLISH from the client.
    pub(crate) fn count_received(&self, payload_bytes: usize) {
        self.entry.received.add(1);
        self.counters.received.count_messages(1, payload_bytes);
    }

    /// Counts a PUBLISH to the client. The operator sees it after [`Device::update_counts`].
    pub(crate) fn count_sent(&mut self, payload_bytes: usize) {
        self.uncounted.messages += 1;
        self.uncounted.payload_bytes += payload_bytes;
    }

    pub(crate) fn subscribed(&self, pattern: &str, qos: u8) {
        self.entry.subscriptions.lock().insert(pattern.to_owned(), qos);
    }

    pub(crate) fn unsubscribed(&self, pattern: &str) {
        self.entry.subscriptions.lock().remove(pattern);
    }

    /// Records the sent messages, and the number that the client has not acknowledged.
    pub(crate) fn update_counts(&mut self, in_flight: usize) {
        self.entry.in_flight.store(in_flight, Ordering::Relaxed);
        let Uncounted { messages, payload_bytes } = std::mem::take(&mut self.uncounted);
        if messages > 0 {
            self.entry.sent.add(messages);
            self.counters.sent.count_messages(messages, payload_bytes);
        }
    }
}

impl Drop for Device {
    fn drop(&mut self) {
        self.update_counts(0);
        let mut registry = self.registry.lock();
        registry.entries.remove(&self.number);
        registry.by_listener.entry(self.entry.peer.listener).and_modify(|count| *count -= 1);
    }
}
