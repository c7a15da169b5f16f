//! A remote client's connection: the handshake, a reader for requests, and a writer for replies and deliveries.

use super::intake::{ConnectionEnd, Intake};
use super::requests::RequestReader;
use super::{ClientContext, MAX_REQUESTS};
use crate::channels::event_loop::ControlInput;
use crate::endpoints::client::ClientEntry;
use crate::frames::{FramedReader, ReadError, send_and_close, write};
use crate::membership::expiry;
use crate::queues::outbox::WriteBatch;
use crate::security::access::Principal;
use bytes::BytesMut;
use enroute_client_core::{IdleTimeout, Keepalive, ProgressCounter};
use enroute_transport::ConnectionMeter;
use enroute_wire::{ClientFrame, ClientHello, HelloRefused, RefusalCode, ReplicaHello, ServerFrame, refuse_old_client};
use futures::FutureExt;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, WriteHalf};
use tokio::sync::{Semaphore, watch};
use tracing::Instrument;

/// The timeout for a client's hello.
const HELLO_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout for each step of closing a client's connection.
const STEP_TIMEOUT: Duration = Duration::from_secs(5);
/// The heartbeat interval that a replicated broker suggests, so that its clients notice a silent leader within 3 s.
const FAILOVER_KEEP_ALIVE: Duration = Duration::from_secs(1);

/// Serves one client, from the handshake until its stream closes. `meter` is `None` if the transport has no byte stream.
pub(crate) fn serve<S: AsyncRead + AsyncWrite + Send + Unpin>(
    context: Arc<ClientContext>,
    principal: Principal,
    stream: S,
    meter: Option<ConnectionMeter>,
) -> impl Future<Output = ()> {
    // Each step is boxed, so that an admitted client does not keep the memory of its handshake.
    let admitting = Box::pin(admit(context, principal, stream, meter));
    async move {
        let Some(running) = admitting.await else { return };
        running.await;
    }
}

/// Reads the hello. If the client is admitted, returns the future that serves it.
async fn admit<S: AsyncRead + AsyncWrite + Send + Unpin>(
    context: Arc<ClientContext>,
    principal: Principal,
    stream: S,
    meter: Option<ConnectionMeter>,
) -> Option<impl Future<Output = ()>> {
    let peer_id = principal.peer_id().to_owned();
    let mut frames = FramedReader::new(stream, enroute_wire::Traffic::FromClient);
    let hello = match tokio::time::timeout(HELLO_TIMEOUT, read_hello(&mut frames)).await {
        Ok(Some(hello)) => hello,
        Ok(None) => {
            tracing::debug!(%peer_id, "a client disconnected before the handshake");
            return None;
        }
        Err(_) => {
            tracing::debug!(%peer_id, "the handshake of a client timed out");
            return None;
        }
    };
    match hello.and_then(|hello| context.admit(principal, &hello)) {
        Ok((intake, expires)) => {
            let span = intake.entry.span();
            Some(Box::pin(run(Box::new(intake), frames, expires, meter).instrument(span)))
        }
        Err(refused) => {
            context.record_refusal(peer_id, &refused);
            let mut bytes = BytesMut::new();
            if ServerFrame::HelloRefused(refused).encode(&mut bytes).is_ok() {
                send_and_close(frames.get_mut(), &bytes).await;
            }
            None
        }
    }
}

/// Reads the hello. Returns `None` if the client is gone.
async fn read_hello<S: AsyncRead + Unpin>(frames: &mut FramedReader<S>) -> Option<Result<ClientHello, HelloRefused>> {
    let frame = match frames.hello().await {
        Ok(frame) => frame?,
        Err(ReadError::Wire(error)) => return Some(Err((&error).into())),
        Err(ReadError::Io(_) | ReadError::Truncated) => return None,
    };
    if let Some(refused) = refuse_old_client(&frame) {
        return Some(Err(refused));
    }
    let kind = frame.kind;
    Some(match ClientFrame::decode(frame) {
        Ok(ClientFrame::Hello(hello)) => Ok(hello),
        Ok(_) => Err(HelloRefused::new(RefusalCode::Unreadable, format!("a {kind} frame before the hello"))),
        Err(error) => Err((&error).into()),
    })
}

/// Serves an admitted client, and then releases its slot.
async fn run<S: AsyncRead + AsyncWrite + Send + Unpin>(
    intake: Box<Intake>,
    frames: FramedReader<S>,
    expires: Option<u64>,
    meter: Option<ConnectionMeter>,
) {
    let context = &Arc::clone(&intake.context);
    let entry = &Arc::clone(&intake.entry);
    let permits = Arc::clone(&intake.permits);
    let _tracked = context.health.track_client(entry);
    let (mut frames, mut writer) = frames.split();
    frames.take_turns(&context.account);
    if !greet(context, &mut writer).await
        || context.core.control.send(ControlInput::ClientConnected(Arc::clone(entry))).await.is_err()
    {
        return context.release_slot();
    }
    entry.log_connection();
    let window = Semaphore::new(MAX_REQUESTS);
    let mut idle_timeout = IdleTimeout::new(true);
    if let Some(meter) = meter.clone() {
        // A connection that carries bytes is alive.
        idle_timeout.count_progress(ProgressCounter::new(move || Some(meter.progress())));
    }
    let (interval, intervals) = watch::channel(Duration::ZERO);
    let mut output = write_all(entry, writer, intervals, meter, &window).boxed();
    let mut input = Box::pin(RequestReader::new(intake, &window, &interval).run(&mut frames, &mut idle_timeout));
    let end = tokio::select! {
        Err(end) = &mut input => end,
        never = end_at_expiry(entry, expires) => match never {},
        written = &mut output => match written {
            Ok(()) => {
                // Wait for the client to close the stream. If the connection went first, the client could miss the
                // goodbye.
                let _ = tokio::time::timeout(STEP_TIMEOUT, &mut input).await;
                ConnectionEnd::Gone("the broker closed the connection".into())
            }
            Err(reason) => ConnectionEnd::Gone(reason),
        },
    };
    drop(input);
    drop(frames);
    context.record_end(entry, &end);
    if let ConnectionEnd::Unreadable(_) = end {
        entry.outbox.finish(end.goodbye());
        // It no longer matters whether the client receives the goodbye.
        let _ = tokio::time::timeout(STEP_TIMEOUT, output).await;
    }
    entry.outbox.close();
    context.release(entry.id, &permits).await;
}

/// Sends the broker's hello. Returns whether that has worked.
async fn greet<S: AsyncWrite>(context: &ClientContext, writer: &mut WriteHalf<S>) -> bool {
    let hello = context.hello();
    let mut bytes = BytesMut::new();
    let encoded = if enroute_types::is_replicated(context.local.start_nonce) {
        ReplicaHello::new(FAILOVER_KEEP_ALIVE, context.local.announced_addresses()).encode(&hello, &mut bytes)
    } else {
        ServerFrame::Hello(hello).encode(&mut bytes)
    };
    encoded.is_ok() && write(writer, &bytes).await.is_ok()
}

/// Says goodbye to the client when its invitation expires, which ends the writer and with it the connection.
async fn end_at_expiry(entry: &ClientEntry, expires: Option<u64>) -> std::convert::Infallible {
    if let Some(until) = expires {
        expiry::passed(until).await;
        tracing::warn!(peer_id = %entry.peer_id, "disconnecting a client whose invitation has expired");
        entry.dismiss("the client's invitation has expired");
    }
    std::future::pending().await
}

/// Writes the client's outbox, up to and including the goodbye. `intervals` has the heartbeat intervals that the
/// client requests. An error is the reason for an earlier end.
async fn write_all<S: AsyncWrite>(
    entry: &ClientEntry,
    mut writer: WriteHalf<S>,
    mut intervals: watch::Receiver<Duration>,
    meter: Option<ConnectionMeter>,
    window: &Semaphore,
) -> Result<(), String> {
    let mut keepalive = Keepalive::new(true);
    let mut heartbeat = BytesMut::new();
    ServerFrame::KeepAlive.encode(&mut heartbeat).map_err(|error| error.to_string())?;
    loop {
        let taken = tokio::select! {
            biased;
            taken = entry.outbox.take() => taken,
            Ok(()) = intervals.changed() => {
                keepalive.set_interval(*intervals.borrow_and_update());
                if let Some(meter) = &meter {
                    meter.set_quiet();
                }
                continue;
            }
            () = keepalive.due() => Ok(Some(WriteBatch { replies: heartbeat.clone(), ..WriteBatch::default() })),
        };
        let batch = match taken {
            Ok(Some(batch)) => batch,
            Ok(None) => break,
            Err(error) => {
                tracing::error!(%error, "cannot encode a frame for this client");
                return Err(error.to_string());
            }
        };
        write_batch(&mut writer, &batch).await.map_err(|error| error.to_string())?;
        window.add_permits(batch.answered);
    }
    // The connection ends whether or not this succeeds.
    let _ = tokio::time::timeout(STEP_TIMEOUT, writer.shutdown()).await;
    Ok(())
}

async fn write_batch<S: AsyncWrite>(writer: &mut WriteHalf<S>, batch: &WriteBatch) -> std::io::Result<()> {
    if !batch.replies.is_empty() {
        writer.write_all(&batch.replies).await?;
    }
    write(writer, &batch.deliveries).await
}
