//! A producer's claim on its id, and the evidence that no other producer has used the id since.
//!
//! A broker acknowledges every number that it already has, so a producer that continued after another one would lose
//! events. Two checks prevent that:
//!
//! 1. The broker refuses a fencing token that a later claim has replaced.
//! 2. The client verifies that the broker's events are its own. This covers the brokers that it reaches by a failover,
//!    which have no token of it.

use crate::ClientError;
use enroute_filter::Event;
use enroute_types::{BrokerId, Position, ProducerClaim, ProducerInfo, Refusal, RejectionKind, chain_digest};
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Weak};

/// The claim of one [`Publisher`](crate::Publisher), which each of its events refers to.
#[derive(Debug)]
pub(crate) struct Claim {
    pub(crate) name: Arc<str>,
    state: Mutex<State>,
}

// `Publication` is unwind safe, as part of the public API.
impl std::panic::RefUnwindSafe for Claim {}

#[derive(Debug, Default)]
struct State {
    stage: Stage,
    allows_failover: bool,
    brokers: BTreeMap<BrokerId, AtBroker>,
    /// The highest number that is known to be stored.
    acknowledged: u64,
    /// The digests up to that number and up to each later one that has been sent. It is empty if they are unknown.
    digests: VecDeque<u64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Stage {
    /// No broker has granted the claim yet.
    #[default]
    New,
    /// This broker has all of the producer's events.
    Home(BrokerId),
    /// No broker has the whole sequence, not even the first one.
    FailedOver,
    /// Another producer has taken the id or the session over. This is final.
    Replaced,
}

#[derive(Debug, Default)]
struct AtBroker {
    token: Option<Position>,
    /// The highest number that this producer may have stored there.
    sent: u64,
}

impl Claim {
    pub(crate) fn new(name: Arc<str>) -> Claim {
        Claim { name, state: Mutex::default() }
    }

    pub(crate) fn stage(&self) -> Stage {
        self.state.lock().stage
    }

    pub(crate) fn token(&self, broker: BrokerId) -> Option<Position> {
        self.state.lock().brokers.get(&broker)?.token
    }

    pub(crate) fn allow_failover(&self) {
        self.state.lock().allows_failover = true;
    }

    /// Ends the claim, so that it never takes the id back.
    pub(crate) fn end(&self) {
        self.state.lock().stage = Stage::Replaced;
    }

    pub(crate) fn taken_over(&self) -> ClientError {
        Refusal::TakenOver { name: self.name.clone() }.into()
    }

    /// Checks that the producer can continue after the events that a broker has.
    pub(crate) fn verify(&self, broker: BrokerId, stored: ProducerInfo) -> Result<(), ClientError> {
        let state = self.state.lock();
        if stored.last < state.acknowledged && state.stage == Stage::Home(broker) {
            let message = format!(
                "the broker has only {} of the {} events that it acknowledged to the producer '{}'; it may have been \
                 restored from a backup",
                stored.last, state.acknowledged, self.name
            );
            return Err(RejectionKind::OutOfSequence.refusal(message).into());
        }
        let are_own = match state.digest_upto(stored.last).zip(stored.digest) {
            Some((own, stored)) => own == stored,
            None => stored.last <= state.brokers.get(&broker).map_or(0, |at| at.sent).max(state.acknowledged),
        };
        if are_own { Ok(()) } else { Err(self.taken_over()) }
    }

    pub(crate) fn on_granted(&self, broker: BrokerId, granted: &ProducerClaim) {
        let mut state = self.state.lock();
        match state.stage {
            Stage::New => {
                (state.stage, state.acknowledged) = (Stage::Home(broker), granted.stored.last);
                state.digests.extend(if granted.stored.last == 0 { Some(0) } else { granted.stored.digest });
            }
            Stage::Home(home) if home != broker => state.stage = Stage::FailedOver,
            Stage::Home(_) | Stage::FailedOver | Stage::Replaced => {}
        }
        state.brokers.entry(broker).or_default().token = granted.token;
    }

    pub(crate) fn on_sent(&self, broker: BrokerId, number: u64, event: &Event) {
        let mut state = self.state.lock();
        let at = state.brokers.entry(broker).or_default();
        at.sent = at.sent.max(number);
        if let Some(&previous) = state.digests.back()
            && number == state.acknowledged + state.digests.len() as u64
        {
            state.digests.push_back(chain_digest(previous, event.as_bytes()));
        }
    }

    pub(crate) fn on_acknowledged(&self, number: u64) {
        self.state.lock().acknowledge(number);
    }

    /// Forgets the refused events after the broker's last one, and returns the first unused number.
    pub(crate) fn rewind(&self, last: u64) -> u64 {
        let state = &mut *self.state.lock();
        state.acknowledge(last);
        state.digests.truncate(1);
        for at in state.brokers.values_mut() {
            at.sent = at.sent.min(state.acknowledged);
        }
        state.acknowledged + 1
    }
}

impl State {
    fn digest_upto(&self, number: u64) -> Option<u64> {
        self.digests.get(usize::try_from(number.checked_sub(self.acknowledged)?).ok()?).copied()
    }

    fn acknowledge(&mut self, number: u64) {
        let count = number.saturating_sub(self.acknowledged);
        self.digests.drain(..count.min(self.digests.len() as u64) as usize);
        self.acknowledged += count;
    }
}

/// The session's reference to its producer, if it has one.
#[derive(Default)]
pub(crate) struct CurrentProducer(Mutex<Weak<Claim>>);

impl CurrentProducer {
    /// Makes a claim the session's only one.
    pub(crate) fn set(&self, claim: &Arc<Claim>) {
        let previous = std::mem::replace(&mut *self.0.lock(), Arc::downgrade(claim)).upgrade();
        if let Some(previous) = previous.filter(|previous| !Arc::ptr_eq(previous, claim)) {
            previous.end();
        }
    }

    /// Refuses a new connection to a broker that lacks the producer's events.
    pub(crate) fn admit(&self, broker: BrokerId) -> Result<(), ClientError> {
        let Some(claim) = self.0.lock().upgrade() else { return Ok(()) };
        match *claim.state.lock() {
            State { stage: Stage::Home(home), allows_failover: false, .. } if home != broker => {
                let message =
                    format!("the producer id is stored at broker {home}, so broker {broker} cannot take over");
                Err(RejectionKind::HomeUnreachable.refusal(message).into())
            }
            _ => Ok(()),
        }
    }
}
