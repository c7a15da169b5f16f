//! One connection to NATS: the login, the keepalive, and the server's errors.

use super::Nats;
use crate::export::MAX_IN_FLIGHT;
use crate::failure::{Context, Failure, log};
use crate::silence::Activity;
use crate::tls;
use async_nats::{Client, ConnectErrorKind, ConnectOptions, Event, ServerError, Statistics, Subscriber};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

/// The interval of pings, and of the heartbeats that reveal a deleted consumer.
pub(super) const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(10);
/// The time after which a silent server counts as lost.
pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// The library's own keepalive notices only whole messages, and would interrupt a long download.
const LIBRARY_PING_INTERVAL: Duration = Duration::from_secs(24 * 3600);
/// The library reports received bytes only through a counter, which is read at these intervals.
const KEEPALIVE_POLL: Duration = Duration::from_secs(1);
const ROUND_TRIP_POLL: Duration = Duration::from_millis(3);
/// The subject of the subscription that [`keep_alive`] needs. The server need not permit it.
const PING_SUBJECT: &str = "_INBOX.enroute-bridge.ping";

/// A client that is used only until its first disconnect. The route then retries, as it does for other systems.
pub(super) struct Connection {
    pub(super) client: Client,
    pub(super) lost: CancellationToken,
    pub(super) activity: Activity,
    /// The subjects to which the server has refused a message.
    pub(super) forbidden: mpsc::Receiver<String>,
    ping: Arc<Notify>,
    _keepalive: AbortOnDropHandle<()>,
}

impl Connection {
    pub(super) async fn open(bridge: &Nats, direction: &str) -> Result<Connection, Failure> {
        let (lost, label) = (CancellationToken::new(), format!("{} {direction}", bridge.name));
        let on_lost = lost.clone();
        let (on_forbidden, forbidden) = mpsc::channel(MAX_IN_FLIGHT.into());
        let options = bridge.login.options()?.name(format!("enroute-{}-{direction}", bridge.name));
        let options = options.max_reconnects(1).ping_interval(LIBRARY_PING_INTERVAL).event_callback(move |event| {
            match event {
                Event::Disconnected | Event::Closed => on_lost.cancel(),
                Event::ServerError(ServerError::Other(text)) if text.contains(PING_SUBJECT) => {}
                Event::ServerError(error) => {
                    log(&label, format_args!("warning: {error}"));
                    if let Some(subject) = forbidden_subject(&error) {
                        let _ = on_forbidden.try_send(subject);
                    }
                }
                Event::SlowConsumer(_) => log(&label, "error: dropped a message that arrived too fast"),
                _ => {}
            }
            std::future::ready(())
        });
        // The queue holds a whole window, so that sending does not wait for the network.
        let client = dial(bridge, options.client_capacity(usize::from(MAX_IN_FLIGHT) * 2)).await?;
        let subscriber = client.subscribe(PING_SUBJECT).await.context("cannot subscribe")?;
        let (activity, ping) = (Activity::default(), Arc::new(Notify::new()));
        let pinging = keep_alive(subscriber, client.statistics(), activity.clone(), Arc::clone(&ping));
        let (watched, on_silence) = (activity.clone(), lost.clone());
        let keepalive = tokio::spawn(async move {
            watched.unless_silent(RESPONSE_TIMEOUT, pinging).await;
            on_silence.cancel();
        });
        Ok(Connection { client, lost, activity, forbidden, ping, _keepalive: AbortOnDropHandle::new(keepalive) })
    }

    pub(super) async fn unless_lost<T>(&self, future: impl Future<Output = T>) -> Result<T, Failure> {
        self.lost.run_until_cancelled(future).await.ok_or_else(lost)
    }

    /// Sends a ping, and waits until the server has sent something and then paused. The library does not report the
    /// pong itself, so other traffic from the server can end the wait early.
    pub(super) fn round_trip(&self) -> impl Future<Output = ()> + use<> {
        let statistics = self.client.statistics();
        let before = statistics.in_bytes.load(Relaxed);
        self.ping.notify_one();
        async move {
            let mut received = before;
            loop {
                tokio::time::sleep(ROUND_TRIP_POLL).await; // sleep: the polling interval
                let previous = std::mem::replace(&mut received, statistics.in_bytes.load(Relaxed));
                if received > before && received == previous {
                    return;
                }
            }
        }
    }
}

async fn dial(bridge: &Nats, mut options: ConnectOptions) -> Result<Client, Failure> {
    if let Some(config) = &bridge.endpoint.tls {
        options = options.require_tls(true).tls_client_config(config.clone());
    }
    options.connect(bridge.endpoint.url.to_string()).await.map_err(|error| {
        let failure =
            Failure::temporary(format_args!("cannot connect to {}", bridge.endpoint.server())).because(&error);
        let io_error = std::error::Error::source(&error).and_then(|source| source.downcast_ref());
        match error.kind() {
            ConnectErrorKind::Authentication | ConnectErrorKind::AuthorizationViolation => {
                failure.permanent_if(true).hint("check `username` and `password`, `token` or `credentials`")
            }
            kind if kind == ConnectErrorKind::Tls || io_error.is_some_and(tls::is_tls_error) => {
                failure.permanent_if(true).hint(tls::HINT)
            }
            _ => failure,
        }
    })
}

/// Records received bytes as activity, and pings the server regularly and on request. Returns if the client has ended.
async fn keep_alive(mut subscriber: Subscriber, statistics: Arc<Statistics>, activity: Activity, ping: Arc<Notify>) {
    let mut received = 0;
    // The library has no method for a ping, but it sends one whenever a subscription is drained.
    while subscriber.drain().await.is_ok() {
        let (pinged, mut is_requested) = (Instant::now(), false);
        while !is_requested && pinged.elapsed() < HEARTBEAT_INTERVAL {
            is_requested = timeout(KEEPALIVE_POLL, ping.notified()).await.is_ok();
            if std::mem::replace(&mut received, statistics.in_bytes.load(Relaxed)) != received {
                activity.record();
            }
        }
    }
}

fn forbidden_subject(error: &ServerError) -> Option<String> {
    let ServerError::Other(text) = error else { return None };
    let subject = text.strip_prefix("Permissions Violation for Publish to ")?;
    Some(serde_json::from_str(subject).unwrap_or_else(|_| subject.to_owned()))
}

pub(super) fn lost() -> Failure {
    Failure::temporary("lost the connection to the NATS server")
}
