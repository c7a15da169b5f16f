//! State shared by all MQTT connections.

use super::local::LocalSessions;
use super::losses::log_losses;
use super::packet::{Publish, QoS};
use super::refusals::Refusals;
use super::retained::Retained;
use super::session::Sessions;
use super::stored::ClientEntry;
use super::will::Will;
use super::{expiry, migration};
use crate::access::Caller;
use crate::app::App;
use crate::policy::SharedPolicy;
use crate::task::{spawn, spawn_until};
use enroute_filter::Event;
use enroute_protocol::{Refusal, RejectionKind};
use enroute_session::{Client, ClientError, Mode};
use parking_lot::Mutex;
use std::collections::HashSet;
use std::sync::Arc;

/// Events buffered in a client's session. The broker queues the rest, within its limits.
const DELIVERY_WINDOW: usize = 256;
/// A listing that starts after this name is empty.
const LAST_NAME: &str = "\u{10ffff}";

/// The MQTT part of a gateway.
pub(super) struct Service {
    pub(super) app: App,
    pub(super) policy: SharedPolicy,
    pub(super) sessions: Sessions,
    pub(super) retained: Retained,
    pub(super) refusals: Refusals,
    /// Whether the broker accepts durable events.
    has_log: bool,
    /// The durable subscriptions of release 0.1.1 that have not been converted, because their clients are unknown.
    legacy: Mutex<HashSet<String>>,
}

impl Service {
    pub(super) async fn start(app: App, policy: SharedPolicy) -> Result<Arc<Service>, ClientError> {
        let mut has_log = app.has_log().await;
        let (sessions, retained, legacy) = match app.own().list_sessions(Some(LAST_NAME)).await {
            Ok(_) => {
                let legacy = migration::migrate(app.own(), &policy.get()).await?;
                (Sessions::Stored, Retained::start(&app).await?, legacy)
            }
            Err(error @ (ClientError::Unsendable(_) | ClientError::Refused(Refusal::NotPermitted(_)))) => {
                tracing::warn!(%error, "the broker cannot store MQTT sessions, so they end with this gateway");
                let local = Arc::new(LocalSessions::start(&app, has_log).await?);
                has_log = local.mode == Mode::Durable;
                let retained = Retained::of_copy(&app, Arc::clone(&local.retained));
                (Sessions::Local(local), retained, HashSet::new())
            }
            Err(error) => return Err(error),
        };
        let (stopping, refusals, legacy) = (app.stopping(), Refusals::default(), Mutex::new(legacy));
        let service = Arc::new(Service { app, policy, sessions, retained, refusals, has_log, legacy });
        spawn_until(stopping.clone(), expiry::apply_limit(Arc::clone(&service)));
        spawn_until(stopping, expiry::run(Arc::clone(&service)));
        Ok(service)
    }

    /// Connects a broker session for one MQTT client.
    pub(super) async fn client(&self, caller: &Caller, software: &str) -> Result<Client, ClientError> {
        let client = self.app.client(caller.behalf(), software, DELIVERY_WINDOW).await?;
        spawn(log_losses(client.connection(), software.to_owned()));
        Ok(client)
    }

    /// Returns the delivery guarantee for a message. Retained messages are durable so that they survive a restart.
    pub(super) fn mode(&self, publish: &Publish) -> Mode {
        let is_to_last = publish.retain || publish.qos > QoS::AtMostOnce;
        if is_to_last && self.has_log { Mode::Durable } else { Mode::BestEffort }
    }

    /// Publishes a will as an ordinary message.
    pub(super) async fn publish_will(&self, publisher: &Client, will: &Will, event: Event) {
        let mut result = publisher.publish_as(self.mode(&will.publish), event.clone()).await;
        let has_no_room = |refusal: &Refusal| refusal.rejection().is_some_and(|it| it.kind == RejectionKind::LogFull);
        if let Err(ClientError::Refused(refusal)) = &result
            && (matches!(refusal, Refusal::StorageFailed { .. }) || has_no_room(refusal))
        {
            result = publisher.publish(event).await;
        }
        if let Err(error) = result {
            tracing::warn!(topic = &*will.publish.topic, reason = %error, "cannot publish an MQTT will");
        }
    }

    /// Returns whether there is an unconverted durable subscription for a topic filter.
    pub(super) fn has_legacy(&self, owner: &ClientEntry, pattern: &str) -> bool {
        let legacy = self.legacy.lock();
        !legacy.is_empty() && legacy.contains(&owner.name().encode_subscription(pattern))
    }

    /// Returns the name of the unconverted durable subscription for a topic filter, if there is one, only once.
    pub(super) fn take_legacy(&self, owner: &ClientEntry, pattern: &str) -> Option<String> {
        let mut legacy = self.legacy.lock();
        if legacy.is_empty() { None } else { legacy.take(&owner.name().encode_subscription(pattern)) }
    }
}
