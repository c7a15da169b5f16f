//! A connection over a byte stream, with its frames, credit and heartbeats.

use super::reader::{ReadBatch, Reader};
use super::request::{Outgoing, Request};
use super::writer::Outlet;
use super::{Terms, Transport, closed_by_broker};
use crate::consume::inbox::Inbox;
use crate::{ClientError, IdleTimeout, Keepalive, Options};
use bytes::{Bytes, BytesMut};
use enroute_filter::Limits;
use enroute_types::RequestId;
use enroute_wire::{
    self as wire, ClientFrame, ClientHello, FrameReader, Goodbye, Names, ReplicaHello, ServerFrame, ServerHello,
    ShortText, WireError,
};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadHalf, WriteHalf};

/// The time limit for the broker's hello.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The bounds of the read size. It starts small, because a process may have thousands of idle sessions, and doubles
/// whenever a read fills the buffer.
const MIN_READ_BYTES: usize = 4 << 10;
const MAX_READ_BYTES: usize = 64 << 10;
/// While reads have at least this size, deliveries are batched across reads, up to the maximum number.
const LARGE_READ_BYTES: usize = MAX_READ_BYTES / 8;
const MAX_BATCHED_DELIVERIES: usize = 1_024;
/// The buffer is written when it reaches this size. With the frame that crosses the threshold, it usually still fits
/// into one encryption pass.
const WRITE_THRESHOLD: usize = 60 << 10;

/// A byte stream to a broker.
pub(crate) struct Stream<S> {
    stream: S,
    frames: FrameReader,
}

impl<S> Stream<S> {
    pub(crate) fn new(stream: S) -> Stream<S> {
        Stream { stream, frames: FrameReader::new(wire::Traffic::ToClient) }
    }
}

impl<S: AsyncRead + AsyncWrite + Send + Unpin + 'static> Transport for Stream<S> {
    type Outlet = Encoder<S>;

    async fn greet(
        &mut self,
        options: &Options,
        invitation: Option<&str>,
    ) -> Result<(ServerHello, Option<ReplicaHello>), ClientError> {
        let hellos = exchange_hellos(&mut self.stream, &mut self.frames, options, invitation);
        let hellos = tokio::time::timeout(HANDSHAKE_TIMEOUT, hellos).await;
        hellos.map_err(|_| ClientError::protocol("the handshake timed out"))?
    }

    fn split(self, reader: Reader<'_>, terms: Terms) -> (Encoder<S>, impl Future<Output = ClientError> + Send) {
        let Terms { limits, liveness, suggested_interval } = terms;
        let (read_half, writer) = tokio::io::split(self.stream);
        let mut encoder = Encoder { writer, buffer: BytesMut::new(), keepalive: Keepalive::new(true) };
        let interval = liveness.interval_for(suggested_interval);
        if let Some(interval) = interval {
            encoder.keepalive.set_interval(interval);
            ClientFrame::HeartbeatInterval(interval).encode(&mut encoder.buffer).expect("this frame has a fixed size");
        }
        let is_suggested = liveness.interval.is_none();
        let mut idle = liveness.idle_timeout(interval);
        if is_suggested && interval.is_some() {
            idle.shorten_first_check();
        }
        (encoder, read(read_half, self.frames, limits, idle, reader))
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

/// Dispatches frames until the stream ends, fails or times out.
async fn read<S: AsyncRead>(
    mut stream: ReadHalf<S>,
    mut frames: FrameReader,
    limits: Limits,
    mut idle: IdleTimeout,
    mut reader: Reader<'_>,
) -> ClientError {
    let mut names = Names::default();
    let mut batch = ReadBatch::default();
    let reads = AtomicU64::new(0);
    let mut chunk = MIN_READ_BYTES;
    let mut last_read = Ok(0);
    loop {
        let taken = last_read
            .and_then(|count| reader.dispatch_frames(&mut frames, &mut names, &limits, &mut batch).map(|()| count));
        // After a large read, more data is probably ready, and batching it wakes the application's thread only
        // once. Without cooperative budget the task would yield at the `select!`, and could be dropped with the
        // batch.
        let batches = matches!(taken, Ok(LARGE_READ_BYTES..))
            && (1..MAX_BATCHED_DELIVERIES).contains(&batch.deliveries.len())
            && tokio::task::coop::has_budget_remaining();
        if !batches && let Err(error) = reader.flush(&mut batch) {
            return error;
        }
        if let Err(error) = taken {
            return error;
        }
        let room = frames.room(chunk);
        let most = room.len();
        last_read = tokio::select! {
            biased;
            read = stream.read(room) => match read {
                Ok(0) => Err(closed_by_broker()),
                read => read.map_err(connection_lost),
            },
            () = std::future::ready(()), if batches => Ok(0),
            () = idle.expired(&reads) => {
                Err(ClientError::disconnected("the connection timed out: no heartbeat from the broker"))
            }
        };
        if let Ok(count @ 1..) = last_read {
            if count == most {
                chunk = (2 * chunk).min(MAX_READ_BYTES);
            }
            frames.filled(count);
            reads.fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// The sending half of a [`Stream`].
pub(crate) struct Encoder<S> {
    writer: WriteHalf<S>,
    buffer: BytesMut,
    keepalive: Keepalive,
}

impl<S: AsyncWrite + Send + 'static> Outlet for Encoder<S> {
    #[inline]
    fn is_full(&self) -> bool {
        self.buffer.len() >= WRITE_THRESHOLD
    }

    #[inline]
    fn put(&mut self, number: RequestId, request: &Request) -> Result<(), WireError> {
        match request {
            Request::Publish(Outgoing { purpose, event, .. }) => {
                wire::encode_publish_as(number, *purpose, event.as_bytes(), &mut self.buffer)
            }
            Request::Command { command, .. } | Request::Restore { command } | Request::Reattach { command } => {
                wire::encode_command(number, command, &mut self.buffer)
            }
            Request::Status { event: None, .. } => {
                ClientFrame::StatusRequest { request: number }.encode(&mut self.buffer)
            }
            Request::Status { event: Some(event), .. } => {
                ClientFrame::Trace { request: number, event: event.as_bytes().clone() }.encode(&mut self.buffer)
            }
            Request::Close { .. } | Request::Claim { .. } | Request::Batch(_) => Ok(()),
        }
    }

    #[inline]
    fn put_short(&mut self, number: RequestId, event: &[u8]) {
        wire::encode_publish(number, event, &mut self.buffer).expect("a short event fits into a frame");
    }

    async fn flush(&mut self) -> Result<(), ClientError> {
        if !self.buffer.is_empty() {
            self.writer.write_all(&self.buffer).await.map_err(connection_lost)?;
            // A gateway has a session for each user, and they must not all keep room for their largest event.
            if self.buffer.len() > 4 * WRITE_THRESHOLD {
                self.buffer = BytesMut::new();
            }
            self.buffer.clear();
            self.writer.flush().await.map_err(connection_lost)?;
        }
        Ok(())
    }

    async fn upkeep(&mut self, inbox: &Inbox) -> Result<(), ClientError> {
        let frame = tokio::select! {
            deliveries = inbox.grant() => ClientFrame::Credit { deliveries },
            () = self.keepalive.due() => ClientFrame::KeepAlive,
        };
        frame.encode(&mut self.buffer).map_err(ClientError::Unsendable)
    }

    async fn close(&mut self) -> bool {
        let goodbye = ClientFrame::Goodbye(Goodbye::ShuttingDown).encode(&mut self.buffer);
        goodbye.is_ok() && self.flush().await.is_ok() && self.writer.shutdown().await.is_ok()
    }
}

fn connection_lost(error: std::io::Error) -> ClientError {
    ClientError::disconnected(format!("lost the connection to the broker: {error}"))
}
