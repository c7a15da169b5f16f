//! State shared by all MQTT connections.

use super::losses::log_losses;
use super::packet::{Publish, QoS};
use super::refusals::Refusals;
use super::retained::Retained;
use super::stored::ClientEntry;
use super::will::Will;
use super::{expiry, migration};
use crate::access::Caller;
use crate::app::App;
use crate::policy::SharedPolicy;
use enroute_filter::Event;
use enroute_protocol::Refusal;
use enroute_session::{Client, ClientError, Mode};
use parking_lot::Mutex;
use std::collections::HashSet;
use std::sync::Arc;

/// Events buffered in a client's session. The broker queues the rest, within its limits.
const DELIVERY_WINDOW: usize = 256;

/// The MQTT part of a gateway.
pub(super) struct Service {
    pub(super) app: App,
    pub(super) policy: SharedPolicy,
    pub(super) retained: Retained,
    pub(super) refusals: Refusals,
    /// Whether the broker accepts durable events.
    has_log: bool,
    /// The durable subscriptions of release 0.1.1 that have not been converted, because their clients are unknown.
    legacy: Mutex<HashSet<String>>,
}

impl Service {
    pub(super) async fn start(app: App, policy: SharedPolicy) -> Result<Arc<Service>, ClientError> {
        // No subscription has this name, but a broker without storage reports that first.
        let probe = app.own().forget_durable("mqtt").await;
        let has_log = !matches!(probe, Err(ClientError::Refused(Refusal::NothingStored)));
        let legacy = Mutex::new(migration::migrate(app.own(), &policy.get()).await?);
        let (retained, stopping) = (Retained::start(&app).await?, app.stopping());
        let service = Arc::new(Service { app, policy, retained, refusals: Refusals::default(), has_log, legacy });
        tokio::spawn(stopping.run_until_cancelled_owned(expiry::run(Arc::clone(&service))));
        Ok(service)
    }

    /// Connects a broker session for one MQTT client.
    pub(super) async fn client(&self, caller: &Caller, software: &str) -> Result<Client, ClientError> {
        let client = self.app.client(caller.behalf(), software, DELIVERY_WINDOW).await?;
        tokio::spawn(log_losses(client.connection(), software.to_owned()));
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
        if matches!(result, Err(ClientError::Refused(Refusal::StorageFailed { .. }))) {
            result = publisher.publish(event).await;
        }
        if let Err(error) = result {
            tracing::warn!(topic = &*will.publish.topic, reason = %error, "cannot publish an MQTT will");
        }
    }

    /// Returns the name of the unconverted durable subscription for a topic filter, if there is one, only once.
    pub(super) fn take_legacy(&self, owner: &ClientEntry, pattern: &str) -> Option<String> {
        let mut legacy = self.legacy.lock();
        if legacy.is_empty() { None } else { legacy.take(&owner.legacy_name(pattern)) }
    }
}
