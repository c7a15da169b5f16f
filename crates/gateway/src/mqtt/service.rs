//! State shared by all MQTT connections.

use super::expiry;
use super::local::LocalSessions;
use super::losses::log_losses;
use super::migrate::{self, Unconverted};
use super::packet::{Publish, QoS};
use super::retained::Retained;
use super::session::{Session, Sessions};
use super::will::Will;
use crate::access::Caller;
use crate::app::App;
use crate::policy::SharedPolicy;
use crate::publisher::Publisher;
use crate::refusals::MqttRefusals;
use crate::task::{spawn, spawn_until};
use enroute_client_core::{Client, ClientError, Mode, SessionChange};
use enroute_filter::Event;
use enroute_types::{Refusal, RejectionKind};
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
    pub(super) refusals: MqttRefusals,
    /// Whether the broker accepts durable events.
    has_log: bool,
    pub(super) unconverted: Unconverted,
}

impl Service {
    pub(super) async fn start(app: App, policy: SharedPolicy) -> Result<Arc<Service>, ClientError> {
        let has_log = app.has_log().await;
        let (sessions, retained, unconverted) = match app.own().list_sessions(Some(LAST_NAME)).await {
            Ok(_) => {
                let unconverted = migrate::convert_sessions(app.own(), &policy.get()).await?;
                (Sessions::Stored, Retained::start(&app).await?, unconverted)
            }
            Err(error @ ClientError::Refused(Refusal::NotPermitted(_))) => {
                tracing::warn!(%error, "the broker cannot store MQTT sessions, so they end with this gateway");
                let local = Arc::new(LocalSessions::start(&app, has_log).await?);
                let retained = Retained::of_copy(&app, Arc::clone(&local.retained));
                (Sessions::Local(local), retained, Unconverted::default())
            }
            Err(error) => return Err(error),
        };
        let (stopping, refusals) = (app.stopping(), MqttRefusals::default());
        let service = Arc::new(Service { app, policy, sessions, retained, refusals, has_log, unconverted });
        spawn_until(stopping.clone(), expiry::apply_limit(Arc::clone(&service)));
        spawn_until(stopping, expiry::run(Arc::clone(&service)));
        Ok(service)
    }

    /// Connects a broker session for one MQTT client.
    pub(super) async fn client(&self, caller: &Caller, software: &str) -> Result<Client, ClientError> {
        let client = self.app.client(caller.behalf(), software, DELIVERY_WINDOW).await?;
        client.narrow_window();
        let status = client.connection();
        let software = software.to_owned();
        client.on_first_loss(move || _ = spawn(log_losses(status, software)));
        Ok(client)
    }

    /// Returns the delivery guarantee for a message.
    pub(super) fn mode(&self, publish: &Publish) -> Mode {
        let is_to_last =
            publish.qos > QoS::AtMostOnce || publish.retain && self.policy.get().limits.durable_retained_qos_0;
        if is_to_last && self.has_log { Mode::Durable } else { Mode::BestEffort }
    }

    /// Publishes a will as an ordinary message.
    pub(super) async fn publish_will(&self, publisher: &Publisher, session: &Session, will: &Will, event: Event) {
        let mut result = self.try_publish_will(publisher, session, will, event.clone()).await;
        let has_no_room = |refusal: &Refusal| refusal.rejection().is_some_and(|it| it.kind == RejectionKind::LogFull);
        if let Err(ClientError::Refused(refusal)) = &result
            && (matches!(refusal, Refusal::StorageFailed { .. }) || has_no_room(refusal))
        {
            result = publisher.client.publish(event).await.map(drop);
        }
        if let Err(error) = result {
            tracing::warn!(topic = &*will.publish.topic, reason = %error, "cannot publish an MQTT will");
        }
    }

    /// Publishes a will under the rights of `publisher`. A broker that is short of memory refuses a new retained
    /// message, but accepts it as the will of a session.
    pub(super) async fn try_publish_will(
        &self,
        publisher: &Publisher,
        session: &Session,
        will: &Will,
        event: Event,
    ) -> Result<(), ClientError> {
        publisher.admit(&event).await?;
        match publisher.client.publish_as(self.mode(&will.publish), event.clone()).await {
            Err(ClientError::Refused(Refusal::Limit { what, .. })) if what.contains("memory_limit") => {
                let mut change = SessionChange::default();
                change.publish = Some(event);
                session.update(change).await
            }
            result => result.map(drop),
        }
    }
}
