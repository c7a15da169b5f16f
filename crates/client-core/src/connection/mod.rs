//! A session's connections to its broker.
//!
//! The [`task`] opens one [`Connection`] after another. Handles put requests into the [`request_queue`], the [`writer`]
//! sends them, and they are [`in_flight`] until the [`reader`] has their replies.

pub(crate) mod active;
mod claiming;
pub(crate) mod direct_write;
pub(crate) mod failover;
mod handles;
pub(crate) mod in_flight;
pub(crate) mod keepalive;
pub(crate) mod notices;
mod producer_gate;
pub(crate) mod reader;
pub(crate) mod request;
pub(crate) mod request_queue;
pub(crate) mod state;
pub(crate) mod task;
mod writer;

use crate::in_process::{BrokerQueue, DirectInbox, PendingQueue};
use crate::{ClientError, IdleTimeout, KEEP_ALIVE_RANGE, Options, ProgressCounter};
use bytes::{Bytes, BytesMut};
use enroute_filter::Limits;
use enroute_types::BrokerId;
use enroute_types::software::Software;
use enroute_wire::{
    self as wire, ClientFrame, ClientHello, FrameReader, Names, ReplicaHello, ServerFrame, ServerHello, ShortText,
};
use futures::FutureExt;
use handles::HandleTable;
use in_flight::InFlight;
use reader::{MIN_READ_BYTES, Reader};
use request::Waiter;
use std::sync::Arc;
use std::time::Duration;
use task::SessionState;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use writer::Writer;

/// The time limit for the broker's hello.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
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

/// A stream before its handshake.
pub(crate) struct Dialed<S> {
    pub(crate) stream: S,
    /// Present if the broker is in this process.
    pub(crate) queue: Option<PendingQueue>,
}

impl<S> Dialed<S> {
    pub(crate) fn new(stream: S) -> Dialed<S> {
        Dialed { stream, queue: None }
    }
}

/// A stream whose handshake is complete.
pub(crate) struct Connection<S> {
    stream: S,
    /// Replaces the inbound direction of the stream if the broker is in this process.
    queue: Option<Box<dyn BrokerQueue>>,
    frames: FrameReader,
    hello: ServerHello,
    /// `None` unless the broker is replicated.
    replicas: Option<ReplicaHello>,
    /// The heartbeat interval that a replicated broker suggests. Only a session that reconnects gains by it.
    suggested_interval: Option<Duration>,
    liveness: Liveness,
}

impl<S: AsyncRead + AsyncWrite + Send + Unpin + 'static> Connection<S> {
    /// Performs the handshake. The result is boxed, because each future that it passes through would keep a copy.
    pub(crate) async fn open(
        Dialed { mut stream, queue }: Dialed<S>,
        liveness: Liveness,
        options: &Options,
        invitation: Option<&str>,
    ) -> Result<Box<Connection<S>>, ClientError> {
        let mut frames = FrameReader::new(wire::Traffic::ToClient);
        let hello =
            tokio::time::timeout(HANDSHAKE_TIMEOUT, exchange_hellos(&mut stream, &mut frames, options, invitation));
        let (hello, replicas) = hello.await.map_err(|_| ClientError::protocol("the handshake timed out"))??;
        let suggested_interval = replicas.as_ref().filter(|_| options.reconnect).map(|replicas| replicas.keep_alive);
        let queue = match queue {
            Some(queue) => Some(queue.await.map_err(|_| closed_by_broker())?),
            None => None,
        };
        Ok(Box::new(Connection { stream, queue, frames, hello, replicas, suggested_interval, liveness }))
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
    pub(crate) async fn run(
        self: Box<Self>,
        session: &SessionState,
        pending: &Arc<InFlight>,
        mut on_reply: impl FnMut(Waiter, ServerFrame),
    ) -> Result<(), ClientError> {
        session.inbox.reset_credit();
        if let Some(queue) = &self.queue {
            queue.attach(DirectInbox {
                inbox: Arc::clone(&session.inbox),
                requests: Arc::clone(&session.requests),
                pending: Arc::clone(pending),
                broker: self.hello.broker,
            });
        }
        let ServerHello { broker, limits, .. } = self.hello;
        let (read_half, write_half) = tokio::io::split(self.stream);
        let mut writer = Writer::new(write_half, broker, self.queue.is_none());
        let interval = self.liveness.interval_for(self.suggested_interval);
        if let Some(interval) = interval {
            writer.set_keep_alive(interval)?;
        }
        let is_suggested = self.liveness.interval.is_none();
        let mut idle = self.liveness.idle_timeout(interval);
        if is_suggested && interval.is_some() {
            idle.shorten_first_check();
        }
        let (names, handles) = (Names::default(), HandleTable::default());
        let reader = Reader { broker, frames: self.frames, names, handles, limits: &limits, session, pending };
        let mut reading = std::pin::pin!(match self.queue {
            Some(queue) => reader.read_queue(queue, &mut on_reply).left_future(),
            None => Box::pin(reader.read(read_half, idle, &mut on_reply)).right_future(),
        });
        let shared = (Arc::clone(&session.requests), Arc::clone(pending), Arc::clone(&session.inbox));
        let writing = Box::pin(async move { writer.run(&shared.0, &shared.1, &shared.2).await.map(|()| writer) });
        let mut writer = tokio::select! {
            writer = session.requests.writing.run(writing) => writer?,
            error = &mut reading => return Err(error),
        };
        // The session is closing. Wait for the outstanding replies, send a goodbye, and let the broker close the
        // stream.
        let settled = async {
            tokio::select! {
                () = pending.settled() => {}
                _ = &mut reading => return,
            }
            if writer.close().await {
                reading.await;
            }
        };
        let _ = Box::pin(tokio::time::timeout(CLOSE_TIMEOUT, settled)).await;
        Ok(())
    }

    pub(crate) fn max_requests(&self) -> usize {
        (self.hello.max_requests as usize).clamp(1, 1 << 20)
    }
}

async fn exchange_hellos<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut S,
    frames: &mut FrameReader,
    options: &Options,
    invitation: Option<&str>,
) -> Result<(ServerHello, Option<ReplicaHello>), ClientError> {
    let mut out = BytesMut::new();
    let hello = ClientHello {
        versions: wire::CLIENT_VERSIONS,
        slow_subscriber: options.slow_subscriber,
        software: ShortText::clip(&*options.software),
        invitation: invitation.map(|line| Bytes::copy_from_slice(line.trim().as_bytes())),
    };
    ClientFrame::Hello(hello).encode(&mut out).map_err(ClientError::Unsendable)?;
    stream.write_all(&out).await.map_err(connection_lost)?;
    stream.flush().await.map_err(connection_lost)?;
    loop {
        if let Some(frame) = frames.next_frame().map_err(ClientError::protocol)? {
            let kind = frame.kind;
            return match ServerFrame::decode(frame.clone()).map_err(ClientError::protocol)? {
                ServerFrame::Hello(hello) => Ok((hello, ReplicaHello::decode(&frame).map_err(ClientError::protocol)?)),
                ServerFrame::HelloRefused(refused) => Err(ClientError::HelloRefused(wire::explain_old_broker(refused))),
                ServerFrame::Goodbye(goodbye) => {
                    Err(ClientError::disconnected(format!("the broker closed the connection: {goodbye}")))
                }
                _ => Err(ClientError::protocol(format!("a {kind} frame before the hello"))),
            };
        }
        let count = stream.read(frames.room(MIN_READ_BYTES)).await.map_err(connection_lost)?;
        if count == 0 {
            return Err(ClientError::disconnected("the broker closed the connection during the handshake"));
        }
        frames.filled(count);
    }
}

fn closed_by_broker() -> ClientError {
    ClientError::disconnected("the broker closed the connection")
}

fn connection_lost(error: std::io::Error) -> ClientError {
    ClientError::disconnected(format!("lost the connection to the broker: {error}"))
}
