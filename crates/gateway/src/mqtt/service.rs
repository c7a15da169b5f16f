//! State shared by all MQTT connections.

use super::losses::log_losses;
use super::message::MessageConverter;
use super::packet::{Publish, QoS};
use super::refusals::Refusals;
use super::registry::Registry;
use super::retained::Retained;
use super::session::Session;
use crate::access::Caller;
use crate::app::App;
use crate::policy::SharedPolicy;
use enroute_filter::Event;
use enroute_protocol::Refusal;
use enroute_session::{Client, ClientError, Mode};
use std::sync::Arc;

/// Events buffered in a client's session. The broker queues the rest, within its limits.
const DELIVERY_WINDOW: usize = 256;

/// The MQTT part of a gateway.
pub(super) struct Service {
    pub(super) app: App,
    pub(super) policy: SharedPolicy,
    pub(super) sessions: Arc<Registry>,
    pub(super) retained: Retained,
    pub(super) refusals: Refusals,
    /// Whether the broker accepts durable events, and whether it supports durable subscriptions.
    accepts_durable: bool,
    pub(super) supports_durable: bool,
}

impl Service {
    pub(super) async fn start(app: App, policy: SharedPolicy) -> Result<Arc<Service>, ClientError> {
        // No subscription has this name, but a broker without storage reports that first.
        let probe = app.own().forget_durable("mqtt").await;
        let supports_durable = !matches!(probe, Err(ClientError::Refused(Refusal::NothingStored)));
        let is_leaf = app.own().status().await?.broker.uplink.is_some();
        let retained = Retained::start(&app).await?;
        Ok(Arc::new(Service {
            app,
            policy,
            sessions: Arc::default(),
            retained,
            refusals: Refusals::default(),
            accepts_durable: supports_durable && !is_leaf,
            supports_durable,
        }))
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
        if is_to_last && self.accepts_durable { Mode::Durable } else { Mode::BestEffort }
    }

    /// Deletes the durable subscriptions of a session.
    pub(super) async fn delete(&self, session: &Session) {
        for consumer in session.subscriptions.iter().filter_map(|(_, subscription)| subscription.consumer.as_ref()) {
            consumer.delete(self.app.own()).await;
        }
    }

    async fn publish(&self, will: &Publish, caller: &Caller, event: Event) -> Result<(), ClientError> {
        let sessions = self.app.sessions(caller).await?;
        sessions.publisher.publish_as(self.mode(will), event).await?;
        Ok(())
    }

    /// Publishes a will.
    pub(super) async fn publish_will(&self, will: &Publish, caller: &Caller) {
        let published = match MessageConverter::default().event(will).map(|converted| converted.event) {
            Ok(event) if caller.authorize_publish(&event).is_ok() => {
                self.publish(will, caller, event).await.map_err(|error| error.to_string())
            }
            Ok(_) => Err("the user may not publish it".to_owned()),
            Err(problem) => Err(problem.detail().to_owned()),
        };
        if let Err(reason) = published {
            tracing::warn!(%caller, reason, "cannot publish an MQTT will");
        }
    }
}
