//! Requests to the broker, and the waiters for their replies.

use super::active::offline_reply;
use super::request_queue::RequestQueue;
use super::task::SessionState;
use crate::ClientError;
use crate::publish::batch::PublishBatch;
use crate::publish::claim::Claim;
use crate::publish::receipts::Ticket;
use enroute_filter::Event;
use enroute_types::{Command, ProducerClaim, Purpose, Reply};
use enroute_wire::{ServerFrame, decode_reply};
use std::sync::Arc;
use tokio::sync::oneshot;

pub(crate) type ClaimAnswer = oneshot::Sender<Result<ProducerClaim, ClientError>>;

/// An event to publish.
#[derive(Clone, Debug)]
pub(crate) struct Outgoing {
    pub(crate) purpose: Purpose,
    pub(crate) event: Event,
    pub(crate) ticket: Ticket,
    /// The claim of the producer that has numbered it.
    pub(crate) claim: Option<Arc<Claim>>,
}

impl Outgoing {
    /// Whether it belongs to an idempotent producer, so that sending it again is safe.
    pub(crate) fn is_numbered(&self) -> bool {
        matches!(self.purpose, Purpose::Numbered(_))
    }
}

/// A request from a handle to the session's task. Commands are boxed to keep the enum small for publications.
pub(crate) enum Request {
    Command {
        command: Box<Command>,
        answer: oneshot::Sender<Result<Reply, ClientError>>,
    },
    /// A command that restores state after a reconnect.
    Restore {
        command: Box<Command>,
    },
    /// Attaches a durable consumer again on a new connection.
    Reattach {
        command: Box<Command>,
    },
    /// Obtains or restores a claim on a producer id.
    Claim {
        claim: Arc<Claim>,
        answer: ClaimAnswer,
    },
    Publish(Outgoing),
    Batch(PublishBatch),
    /// A request for the broker's status, or for the trace of `event`.
    Status {
        event: Option<Event>,
        answer: oneshot::Sender<Result<String, ClientError>>,
    },
    Close {
        done: oneshot::Sender<()>,
    },
}

impl Request {
    /// Splits a batch into single publications, and yields any other request unchanged.
    pub(crate) fn unbatch(self) -> impl Iterator<Item = Request> {
        let (batch, single) = match self {
            Request::Batch(batch) => (Some(batch), None),
            single => (None, Some(single)),
        };
        batch.into_iter().flat_map(PublishBatch::unbatch).map(Request::Publish).chain(single)
    }

    /// The waiter for the reply to an [unbatched](Request::unbatch) request other than `Close`.
    #[inline(always)]
    pub(crate) fn into_waiter(self) -> Waiter {
        match self {
            Request::Command { command, answer } => Waiter::Command { command, answer: Some(answer) },
            Request::Restore { command } => Waiter::Command { command, answer: None },
            Request::Publish(outgoing) => {
                Waiter::Publish { ticket: outgoing.ticket, again: outgoing.is_numbered().then(|| Box::new(outgoing)) }
            }
            Request::Status { event: _, answer } => Waiter::Status { answer },
            Request::Reattach { command } => Waiter::Reattach { name: command.name().into() },
            Request::Claim { claim: _, answer } => Waiter::Claim { answer },
            Request::Close { .. } | Request::Batch(_) => unreachable!("the caller handles these"),
        }
    }
}

/// The recipient of a reply.
pub(crate) enum Waiter {
    /// Without `answer`, the reply becomes a notice.
    Command {
        command: Box<Command>,
        answer: Option<oneshot::Sender<Result<Reply, ClientError>>>,
    },
    Reattach {
        name: Arc<str>,
    },
    Claim {
        answer: ClaimAnswer,
    },
    Publish {
        ticket: Ticket,
        /// The event to publish on the next connection if this one is lost before the receipt.
        again: Option<Box<Outgoing>>,
    },
    Status {
        answer: oneshot::Sender<Result<String, ClientError>>,
    },
}

impl Waiter {
    /// Whether its command changes nothing and can take long, so that a close does not wait for the reply.
    pub(super) fn is_dispensable(&self) -> bool {
        matches!(self, Waiter::Command { command, .. } if matches!(**command, Command::WaitUploaded { .. } | Command::Sync { .. } | Command::SiteStatus { .. }))
    }

    /// Fails the request. Its sender may have stopped waiting.
    pub(crate) fn fail(self, requests: &RequestQueue, error: ClientError) {
        match self {
            Waiter::Publish { ticket, .. } => requests.answer([(ticket, Err(error))]),
            Waiter::Command { answer: Some(answer), .. } => drop(answer.send(Err(error))),
            Waiter::Status { answer } => drop(answer.send(Err(error))),
            Waiter::Claim { answer } => drop(answer.send(Err(error))),
            Waiter::Command { answer: None, .. } | Waiter::Reattach { .. } => {}
        }
    }

    /// Handles the loss of the connection. If the session `reconnects`, commands take effect on the next connection.
    pub(super) fn abandon(self, session: &SessionState, reconnects: bool, error: &ClientError) {
        match self {
            Waiter::Command { command, answer: Some(answer) } if reconnects => {
                let broker = session.status.borrow().broker;
                let _ = answer.send(offline_reply(broker, &command).ok_or_else(|| error.clone()));
            }
            Waiter::Publish { again: Some(outgoing), .. } if reconnects => {
                session.handle_offline(Request::Publish(*outgoing), error);
            }
            waiter => waiter.fail(&session.requests, error.clone()),
        }
    }
}

/// The reply to a command in a frame.
pub(crate) fn reply_in(frame: ServerFrame) -> Result<Reply, ClientError> {
    match frame {
        ServerFrame::Reply { reply, .. } => Ok(reply),
        ServerFrame::Status { json, .. } => decode_reply(&json).map_err(ClientError::protocol),
        _ => Err(ClientError::protocol("unexpected kind of reply")),
    }
}

/// Converts a refusal to an error.
pub(crate) fn unless_refused(reply: Reply) -> Result<Reply, ClientError> {
    match reply {
        Reply::Refused(refusal) => Err(refusal.into()),
        reply => Ok(reply),
    }
}
