//! A session's connections to its broker.
//!
//! The [`task`] opens one [`Connection`] after another. Handles put requests into the [`request_queue`], the [`writer`]
//! sends them, and they are [`in_flight`] until the [`reader`] has their replies. The [`Transport`] below them is a byte
//! [`stream`], or a [`local`] broker.

pub(crate) mod active;
mod claiming;
pub(crate) mod direct_write;
pub(crate) mod failover;
mod handles;
pub(crate) mod in_flight;
pub(crate) mod keepalive;
mod local;
pub(crate) mod notices;
mod producer_gate;
pub(crate) mod reader;
pub(crate) mod request;
pub(crate) mod request_queue;
pub(crate) mod state;
pub(crate) mod stream;
pub(crate) mod task;
mod writer;

use crate::{ClientError, IdleTimeout, KEEP_ALIVE_RANGE, Options, ProgressCounter};
use enroute_filter::Limits;
use enroute_types::BrokerId;
use enroute_types::software::Software;
use enroute_wire::{ReplicaHello, ServerHello};
use in_flight::InFlight;
use reader::Reader;
use std::sync::Arc;
use std::time::Duration;
use task::SessionState;
use writer::{Outlet, Writer};

/// The time for which a closing session waits for outstanding replies.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(12);

/// How a session detects a failed connection.
#[derive(Clone)]
pub(crate) struct Liveness {
    /// Whether a stream can fail silently, so that only missing heartbeats reveal it.
    needs_heartbeats: bool,
    /// The heartbeat interval, unless it is the default.
    pub(crate) interval: Option<Duration>,
    pub(crate) progress: Option<ProgressCounter>,
}

impl Liveness {
    /// The interval to request from a broker, which may have suggested one.
    fn interval_for(&self, suggested: Option<Duration>) -> Option<Duration> {
        let interval = self.interval.or(suggested.filter(|_| self.needs_heartbeats))?;
        Some(interval.clamp(*KEEP_ALIVE_RANGE.start(), *KEEP_ALIVE_RANGE.end()))
    }

    fn idle_timeout(self, interval: Option<Duration>) -> IdleTimeout {
        let mut timeout = IdleTimeout::new(self.needs_heartbeats);
        if let Some(interval) = interval {
            timeout.set_interval(interval);
        }
        if let Some(progress) = self.progress {
            timeout.count_progress(progress);
        }
        timeout
    }
}

/// The way to a broker and back.
pub(crate) trait Transport: Send + Sized + 'static {
    type Outlet: Outlet;

    /// Exchanges the hellos. Only a replicated broker has the second part of the result.
    fn greet(
        &mut self,
        options: &Options,
        invitation: Option<&str>,
    ) -> impl Future<Output = Result<(ServerHello, Option<ReplicaHello>), ClientError>> + Send;

    /// Returns the sending half, and the future that receives until the connection ends.
    fn split(self, reader: Reader<'_>, terms: Terms) -> (Self::Outlet, impl Future<Output = ClientError> + Send);
}

/// The results of a handshake that a transport needs.
pub(crate) struct Terms {
    limits: Limits,
    liveness: Liveness,
    /// The heartbeat interval that a replicated broker suggests. Only a session that reconnects gains by it.
    suggested_interval: Option<Duration>,
}

/// A transport whose handshake is complete.
pub(crate) struct Connection<T> {
    transport: T,
    hello: ServerHello,
    /// `None` unless the broker is replicated.
    replicas: Option<ReplicaHello>,
    terms: Terms,
}

impl<T: Transport> Connection<T> {
    /// Performs the handshake. The result is boxed, because each future that it passes through would keep a copy.
    pub(crate) async fn open(
        mut transport: T,
        liveness: Liveness,
        options: &Options,
        invitation: Option<&str>,
    ) -> Result<Box<Connection<T>>, ClientError> {
        let (hello, replicas) = transport.greet(options, invitation).await?;
        let suggested_interval = replicas.as_ref().filter(|_| options.reconnect).map(|replicas| replicas.keep_alive);
        let terms = Terms { limits: hello.limits.clone(), liveness, suggested_interval };
        Ok(Box::new(Connection { transport, hello, replicas, terms }))
    }

    pub(crate) fn broker(&self) -> BrokerId {
        self.hello.broker
    }

    pub(crate) fn is_replicated(&self) -> bool {
        self.replicas.is_some()
    }

    pub(crate) fn limits(&self) -> &Limits {
        &self.hello.limits
    }

    /// The hello has the broker's name after the name of its software.
    pub(crate) fn broker_name(&self) -> Option<String> {
        let software = self.hello.software.to_string();
        Software::parse_broker(&software).name.filter(|name| !name.is_empty()).map(str::to_owned)
    }

    /// Runs until the connection fails, or returns `Ok` when the session is closed. The unsent requests in `pending` go
    /// first.
    #[expect(clippy::boxed_local, reason = "the caller would keep room for an unboxed connection")]
    pub(crate) fn run<'a>(
        self: Box<Self>,
        session: &'a SessionState,
        pending: &'a Arc<InFlight>,
    ) -> impl Future<Output = Result<(), ClientError>> + Send + 'a {
        // An `async fn` would keep room for the parts of `self` as long as the connection lasts.
        session.inbox.reset_credit();
        let broker = self.broker();
        let (outlet, reading) = self.transport.split(Reader::new(broker, session, pending), self.terms);
        let mut reading = Box::pin(reading);
        let mut writer = Box::new(Writer::new(outlet, broker));
        let shared = (Arc::clone(&session.requests), Arc::clone(pending), Arc::clone(&session.inbox));
        let writing = Box::pin(async move { writer.run(&shared.0, &shared.1, &shared.2).await.map(|()| writer) });
        async move {
            let mut writer = tokio::select! {
                writer = session.requests.writing.run(writing) => writer?,
                error = &mut reading => return Err(error),
                () = stalled_close(session, pending), if T::Outlet::IS_UNBUFFERED => return Ok(()),
            };
            // The session is closing. Wait for the outstanding replies, send a goodbye, and let the broker close the
            // stream.
            let settled = async {
                tokio::select! {
                    () = pending.settled() => {}
                    _ = &mut reading => return,
                    never = writer.outlet.linger() => match never {},
                }
                if writer.outlet.close().await {
                    reading.await;
                }
            };
            let _ = Box::pin(tokio::time::timeout(CLOSE_TIMEOUT, settled)).await;
            Ok(())
        }
    }

    pub(crate) fn max_requests(&self) -> usize {
        (self.hello.max_requests as usize).clamp(1, 1 << 20)
    }
}

/// Waits until a closing session has had no reply for [`CLOSE_TIMEOUT`], for example because the broker's disk is full.
async fn stalled_close(session: &SessionState, pending: &InFlight) {
    session.requests.closing().await;
    loop {
        let progress = pending.lock().progress();
        Box::pin(tokio::time::sleep(CLOSE_TIMEOUT)).await; // sleep: the time limit of a close
        if pending.lock().progress() == progress {
            return;
        }
    }
}

fn closed_by_broker() -> ClientError {
    ClientError::disconnected("the broker closed the connection")
}
