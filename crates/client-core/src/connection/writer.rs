//! Encodes a connection's requests, credit and heartbeats, and writes them.

use super::connection_lost;
use super::in_flight::{InFlight, Window};
use super::producer_gate::{Admission, ProducerGate};
use super::request::{Outgoing, Request, Waiter};
use super::request_queue::RequestQueue;
use crate::consume::inbox::Inbox;
use crate::publish::batch::PublishBatch;
use crate::{ClientError, Keepalive};
use bytes::BytesMut;
use enroute_types::BrokerId;
use enroute_wire::{self as wire, ClientFrame, Goodbye};
use std::collections::VecDeque;
use std::time::Duration;
use tokio::io::{AsyncWrite, AsyncWriteExt, WriteHalf};
use tokio::sync::oneshot;

/// The buffer is written when it reaches this size. With the frame that crosses the threshold, it usually still fits
/// into one encryption pass.
const WRITE_THRESHOLD: usize = 60 << 10;

/// The sending half of a connection.
pub(super) struct Writer<S> {
    writer: WriteHalf<S>,
    buffer: BytesMut,
    keepalive: Keepalive,
    gate: ProducerGate,
    /// Dropping it notifies [`Client::close`](crate::Client::close) that the session has ended.
    closing: Option<oneshot::Sender<()>>,
}

/// The reason why encoding requests has stopped.
enum Progress {
    /// All requests are in the buffer.
    Done,
    /// The buffer has enough for a write.
    BufferFull,
    /// The broker accepts no more requests until it has replied to some.
    WindowFull,
    /// The next request waits for a claim on a producer id.
    Claiming,
    /// The session is closing.
    Close(oneshot::Sender<()>),
}

impl<S: AsyncWrite> Writer<S> {
    pub(super) fn new(writer: WriteHalf<S>, broker: BrokerId, sends_heartbeats: bool) -> Writer<S> {
        let keepalive = Keepalive::new(sends_heartbeats);
        Writer { writer, buffer: BytesMut::new(), keepalive, gate: ProducerGate::new(broker), closing: None }
    }

    /// Changes the heartbeat interval, and asks the broker to do the same.
    pub(super) fn set_keep_alive(&mut self, interval: Duration) -> Result<(), ClientError> {
        self.keepalive.set_interval(interval);
        wire::ClientFrame::HeartbeatInterval(interval).encode(&mut self.buffer).map_err(ClientError::Unsendable)
    }

    /// Sends a goodbye and shuts the stream down. Returns whether that has worked.
    pub(super) async fn close(&mut self) -> bool {
        let goodbye = self.put(&ClientFrame::Goodbye(Goodbye::ShuttingDown));
        goodbye.is_ok() && self.flush().await.is_ok() && self.writer.shutdown().await.is_ok()
    }

    /// Sends credit, heartbeats and requests. Returns `Ok` when the session is closing.
    pub(super) async fn run(
        &mut self,
        requests: &RequestQueue,
        pending: &InFlight,
        inbox: &Inbox,
    ) -> Result<(), ClientError> {
        let mut taken = VecDeque::new();
        loop {
            loop {
                let progress = self.put_requests(requests, pending);
                self.flush().await?;
                match progress {
                    Progress::Done => break,
                    Progress::BufferFull => {}
                    // Keep granting credit, because the broker may not reply until its queued deliveries have left.
                    Progress::WindowFull => tokio::select! {
                        () = pending.room() => {}
                        frame = next_control_frame(&mut self.keepalive, inbox) => self.put(&frame)?,
                    },
                    Progress::Claiming => tokio::select! {
                        () = self.gate.advance(requests, pending) => {}
                        frame = next_control_frame(&mut self.keepalive, inbox) => self.put(&frame)?,
                    },
                    Progress::Close(done) => {
                        self.closing = Some(done);
                        return Ok(());
                    }
                }
            }
            tokio::select! {
                frame = next_control_frame(&mut self.keepalive, inbox) => self.put(&frame)?,
                () = self.gate.advance(requests, pending) => {}
                any = requests.take(&mut taken) => {
                    if !any {
                        return Ok(());
                    }
                    // `unsent` is empty here, so swapping loses nothing.
                    std::mem::swap(&mut pending.lock().unsent, &mut taken);
                }
            }
        }
    }

    /// Encodes as many requests as the buffer and the window allow.
    fn put_requests(&mut self, requests: &RequestQueue, pending: &InFlight) -> Progress {
        let mut sent = pending.lock();
        while let Some(request) = sent.unsent.pop_front() {
            if self.buffer.len() >= WRITE_THRESHOLD || !pending.has_room(&sent) {
                sent.unsent.push_front(request);
                return if pending.has_room(&sent) { Progress::BufferFull } else { Progress::WindowFull };
            }
            if let Request::Batch(mut batch) = request {
                self.put_batch(&mut batch, pending, &mut sent);
                if !batch.is_empty() {
                    sent.unsent.push_front(Request::Batch(batch));
                }
                continue;
            }
            match self.gate.admit(&request) {
                Admission::Send => {}
                Admission::Wait => {
                    sent.unsent.push_front(request);
                    return Progress::Claiming;
                }
                Admission::Fail(error) => {
                    request.into_waiter().fail(requests, error);
                    continue;
                }
            }
            let number = sent.next();
            let encoded = match &request {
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
            };
            match (request, encoded) {
                (Request::Close { done }, _) => return Progress::Close(done),
                (Request::Claim { claim, answer }, _) => {
                    sent.claimant = Some(answer);
                    self.gate.begin(claim);
                }
                (request, Ok(())) => sent.push(request.into_waiter()),
                (request, Err(error)) => {
                    if let Request::Command { command, .. } | Request::Restore { command } = &request {
                        requests.active.refused(command);
                    }
                    request.into_waiter().fail(requests, ClientError::Unsendable(error));
                }
            }
        }
        Progress::Done
    }

    /// Encodes as many publications of a batch as the buffer and the window allow.
    fn put_batch(&mut self, batch: &mut PublishBatch, pending: &InFlight, sent: &mut Window) {
        while self.buffer.len() < WRITE_THRESHOLD
            && pending.has_room(sent)
            && let Some((ticket, event)) = batch.pop()
        {
            wire::encode_publish(sent.next(), event, &mut self.buffer).expect("a short event fits into a frame");
            sent.push(Waiter::Publish { ticket, again: None });
        }
    }

    fn put(&mut self, frame: &ClientFrame) -> Result<(), ClientError> {
        frame.encode(&mut self.buffer).map_err(ClientError::Unsendable)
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
}

/// Waits until credit or a heartbeat is due. Cancel safe.
async fn next_control_frame(keepalive: &mut Keepalive, inbox: &Inbox) -> ClientFrame {
    tokio::select! {
        deliveries = inbox.grant() => ClientFrame::Credit { deliveries },
        () = keepalive.due() => ClientFrame::KeepAlive,
    }
}
