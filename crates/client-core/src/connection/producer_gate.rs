//! Sends a producer's events only while the connection holds that producer's claim.
//!
//! On the wire an event has only its number, and counts under the id that the connection has claimed last. A new
//! connection restores a claim before the first event that needs it, so an idle producer disturbs no other.

use super::claiming::Claiming;
use super::in_flight::InFlight;
use super::request::{Outgoing, Request};
use super::request_queue::RequestQueue;
use crate::ClientError;
use crate::publish::claim::{Claim, Stage};
use enroute_types::{BrokerId, ProducerClaim, Purpose, Refusal};
use futures::future::BoxFuture;
use std::sync::{Arc, Weak};
use tokio::sync::mpsc;

pub(super) struct ProducerGate {
    broker: BrokerId,
    state: State,
}

enum State {
    Unclaimed,
    Claiming(Attempt),
    Held(Weak<Claim>),
    /// The producer's events fail with this error, until it asks for its claim again.
    Refused(Weak<Claim>, Box<ClientError>),
}

struct Attempt {
    claim: Arc<Claim>,
    requests: mpsc::UnboundedReceiver<Request>,
    result: BoxFuture<'static, Result<ProducerClaim, ClientError>>,
}

/// The gate's decision about a request.
pub(super) enum Admission {
    Send,
    /// The request waits until [`ProducerGate::advance`] returns.
    Wait,
    Fail(ClientError),
}

impl ProducerGate {
    pub(super) fn new(broker: BrokerId) -> ProducerGate {
        ProducerGate { broker, state: State::Unclaimed }
    }

    #[inline]
    pub(super) fn admit(&mut self, request: &Request) -> Admission {
        match request {
            Request::Publish(Outgoing { claim: Some(claim), purpose: Purpose::Numbered(number), event, .. }) => {
                let admission = self.admit_event(claim);
                if matches!(admission, Admission::Send) {
                    claim.on_sent(self.broker, *number, event);
                }
                admission
            }
            Request::Claim { .. } if matches!(self.state, State::Claiming(_)) => Admission::Wait,
            _ => Admission::Send,
        }
    }

    fn admit_event(&mut self, claim: &Arc<Claim>) -> Admission {
        let is_same = |other: &Weak<Claim>| other.as_ptr() == Arc::as_ptr(claim);
        match &self.state {
            _ if claim.stage() == Stage::Replaced => Admission::Fail(claim.taken_over()),
            State::Held(held) if is_same(held) => Admission::Send,
            State::Refused(refused, error) if is_same(refused) => Admission::Fail((**error).clone()),
            State::Claiming(_) => Admission::Wait,
            State::Unclaimed | State::Held(_) | State::Refused(..) => {
                self.begin(claim.clone());
                Admission::Wait
            }
        }
    }

    /// Begins to obtain or restore a claim.
    pub(super) fn begin(&mut self, claim: Arc<Claim>) {
        let (sender, requests) = mpsc::unbounded_channel();
        let result = Box::pin(Claiming { claim: claim.clone(), broker: self.broker, requests: sender }.run());
        self.state = State::Claiming(Attempt { claim, requests, result });
    }

    /// Waits until a claim has queued its next request or has its result. Cancel safe.
    pub(super) async fn advance(&mut self, session: &RequestQueue, pending: &InFlight) {
        let State::Claiming(Attempt { claim, requests, result }) = &mut self.state else {
            return std::future::pending().await;
        };
        let result = tokio::select! {
            biased;
            result = result => result,
            Some(request) = requests.recv() => return pending.lock().unsent.push_front(request),
        };
        self.state = match &result {
            Ok(_) => {
                session.producer.set(claim);
                State::Held(Arc::downgrade(claim))
            }
            Err(error) => {
                if matches!(error, ClientError::Refused(Refusal::TakenOver { .. })) {
                    claim.end();
                }
                State::Refused(Arc::downgrade(claim), Box::new(error.clone()))
            }
        };
        let claimant = pending.lock().claimant.take();
        if let Some(answer) = claimant {
            let _ = answer.send(result);
        }
    }
}
