//! Numbers a connection's requests and sends them, as far as the broker's window and a producer's claim allow.

use super::in_flight::{InFlight, Window};
use super::producer_gate::{Admission, ProducerGate};
use super::request::{Request, Waiter};
use super::request_queue::RequestQueue;
use crate::ClientError;
use crate::consume::inbox::Inbox;
use crate::publish::batch::PublishBatch;
use enroute_types::{BrokerId, RequestId};
use enroute_wire::WireError;
use std::collections::VecDeque;
use std::convert::Infallible;
use tokio::sync::oneshot;

/// The sending half of a [transport](super::Transport). It collects requests until it is flushed.
pub(crate) trait Outlet: Send + 'static {
    /// Whether a flush lasts until the broker has taken the requests, because no buffer is between the two.
    const IS_UNBUFFERED: bool = false;

    /// Whether it has collected enough for one flush.
    fn is_full(&self) -> bool;

    /// Adds a request. It ignores those that the broker does not receive.
    fn put(&mut self, number: RequestId, request: &Request) -> Result<(), WireError>;

    /// Adds a best-effort event of a [`PublishBatch`].
    fn put_short(&mut self, number: RequestId, event: &[u8]);

    fn flush(&mut self) -> impl Future<Output = Result<(), ClientError>> + Send;

    /// Waits until the transport itself needs a flush. Cancel safe.
    fn upkeep(&mut self, inbox: &Inbox) -> impl Future<Output = Result<(), ClientError>> + Send;

    /// Does the upkeep that a closing session still needs.
    fn linger(&mut self) -> impl Future<Output = Infallible> + Send {
        std::future::pending()
    }

    /// Says goodbye. Returns whether to wait for the broker to end the connection.
    fn close(&mut self) -> impl Future<Output = bool> + Send;
}

/// The sending half of a connection.
pub(super) struct Writer<O> {
    pub(super) outlet: O,
    gate: ProducerGate,
    /// Dropping it notifies [`Client::close`](crate::Client::close) that the session has ended.
    closing: Option<oneshot::Sender<()>>,
}

/// The reason why adding requests has stopped.
enum Progress {
    /// All requests are in the outlet.
    Done,
    /// The outlet has enough for a flush.
    BufferFull,
    /// The broker accepts no more requests until it has replied to some.
    WindowFull,
    /// The next request waits for a claim on a producer id.
    Claiming,
    /// The session is closing.
    Close(oneshot::Sender<()>),
}

impl<O: Outlet> Writer<O> {
    pub(super) fn new(outlet: O, broker: BrokerId) -> Writer<O> {
        Writer { outlet, gate: ProducerGate::new(broker), closing: None }
    }

    /// Sends requests, and keeps the transport up. Returns `Ok` when the session is closing.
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
                self.outlet.flush().await?;
                match progress {
                    Progress::Done => break,
                    Progress::BufferFull => {}
                    // Keep granting credit, because the broker may not reply until its queued deliveries have left.
                    Progress::WindowFull => tokio::select! {
                        () = pending.room() => {}
                        result = self.outlet.upkeep(inbox) => result?,
                    },
                    Progress::Claiming => tokio::select! {
                        () = self.gate.advance(requests, pending) => {}
                        result = self.outlet.upkeep(inbox) => result?,
                    },
                    Progress::Close(done) => {
                        self.closing = Some(done);
                        return Ok(());
                    }
                }
            }
            tokio::select! {
                result = self.outlet.upkeep(inbox) => result?,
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

    /// Adds as many requests as the outlet and the window allow.
    fn put_requests(&mut self, requests: &RequestQueue, pending: &InFlight) -> Progress {
        let mut sent = pending.lock();
        while let Some(request) = sent.unsent.pop_front() {
            if self.outlet.is_full() || !pending.has_room(&sent) {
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
            let added = self.outlet.put(sent.next(), &request);
            match (request, added) {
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

    /// Adds as many publications of a batch as the outlet and the window allow.
    fn put_batch(&mut self, batch: &mut PublishBatch, pending: &InFlight, sent: &mut Window) {
        while !self.outlet.is_full()
            && pending.has_room(sent)
            && let Some((ticket, event)) = batch.pop()
        {
            self.outlet.put_short(sent.next(), event);
            sent.push(Waiter::Publish { ticket, again: None });
        }
    }
}
