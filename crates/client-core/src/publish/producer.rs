//! Idempotent producers.

use super::claim::Claim;
use crate::client::expect_stored;
use crate::connection::request::Request;
use crate::{Client, ClientError, Publication};
use enroute_filter::Event;
use enroute_types::{Command, ProducerClaim, ProducerInfo, Purpose, Receipt};
use enroute_types::{Refusal, Reply};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

/// An idempotent producer: it publishes durable events exactly once, across reconnections and restarts. Create one with
/// [`Client::publisher`].
///
/// The producer numbers its events, and the broker stores the last number under the producer id. The broker therefore
/// ignores an event that is sent again, and a program that restarts can resume where it stopped:
///
/// ```no_run
/// # use {enroute_filter::Event, enroute_client_core::Client};
/// # async fn example(client: Client, readings: Vec<Event>) -> Result<(), Box<dyn std::error::Error>> {
/// let mut meter = client.publisher("meter-7").await?;
/// for reading in readings.into_iter().skip(meter.last() as usize) {
///     meter.publish(reading).await?;
/// }
/// # Ok(())
/// # }
/// ```
///
/// One client at a time holds a producer id, and a later client takes it over. From then on, the events of the
/// replaced producer fail with [`Refusal::TakenOver`], also if it was disconnected at that time. A second
/// [`Client::publisher`] of the same client replaces the first in the same way, whatever its id.
///
/// The receipt of an event that the broker already had has the sequence 0 in its id.
///
/// # Refused events
///
/// The broker accepts only the next number. After it refuses an event, it also refuses those that were already sent
/// after it, with [`RejectionKind::OutOfSequence`]. Once you have seen the error, the producer continues with the first
/// unused number, so you can publish those events again.
///
/// # Failover and restored brokers
///
/// Only one broker knows a producer id. While the producer exists, its client therefore reconnects only to that broker,
/// unless you call [`Publisher::allow_failover`]. If the broker has lost acknowledged events, as after a restore from a
/// backup, publishing fails with [`RejectionKind::OutOfSequence`]. Call [`Client::publisher`] again, and resume from
/// the new [`Publisher::last`].
///
/// [`RejectionKind::OutOfSequence`]: enroute_types::RejectionKind::OutOfSequence
#[derive(Debug)]
pub struct Publisher {
    client: Client,
    claim: Arc<Claim>,
    last: u64,
    prefixes: Vec<(u64, u64)>,
    next: u64,
    progress: Arc<Progress>,
}

/// The state that a producer derives from the results of its publications.
#[derive(Debug, Default)]
struct Progress(Mutex<State>);

// `Publication` is unwind safe, as part of the public API.
impl std::panic::RefUnwindSafe for Progress {}

#[derive(Debug, Default)]
struct State {
    /// Counts resynchronizations. A failure from before the last one is already accounted for.
    epoch: u64,
    needs_resync: bool,
    /// Publications that the application has dropped, oldest first, with their numbers and epochs.
    unobserved: VecDeque<(Publication, u64, u64)>,
}

/// Ties a [`Publication`] to its producer.
pub(crate) struct Sequenced {
    claim: Arc<Claim>,
    progress: Arc<Progress>,
    number: u64,
    epoch: u64,
}

impl Client {
    /// Returns the state of a producer id without claiming it, or `None` if this broker has no events of it.
    ///
    /// # Errors
    /// As [`Client::execute`].
    pub async fn describe_producer(&self, name: &str) -> Result<Option<ProducerInfo>, ClientError> {
        match self.execute(Command::DescribeProducer { name: name.into() }).await? {
            Reply::Producer(info) => Ok(info),
            response => Err(ClientError::protocol(format!("unexpected reply: {response:?}"))),
        }
    }

    /// Deletes a producer id, so that its sequence starts again at 1. Its events stay in the log.
    ///
    /// # Errors
    /// As [`Client::execute`]. The broker refuses an unknown id.
    pub async fn delete_producer(&self, name: &str) -> Result<(), ClientError> {
        expect_stored(self.execute(Command::DeleteProducer { name: name.into() }).await?)
    }
}

impl Publisher {
    pub(crate) async fn begin(client: Client, name: Arc<str>) -> Result<Publisher, ClientError> {
        let claim = Arc::new(Claim::new(name));
        let ProducerClaim { stored, prefixes, .. } = request_claim(&client, &claim).await?;
        Ok(Publisher { client, claim, last: stored.last, prefixes, next: stored.last + 1, progress: Arc::default() })
    }

    /// The number of events that the broker had stored under the producer id when this producer was created.
    pub fn last(&self) -> u64 {
        self.last
    }

    /// The [`chain_digest`](crate::chain_digest) of all events that the broker has stored under the producer id.
    ///
    /// Before you resume, compare it with the digest of the events that you skip, to detect a different input. It is
    /// `None` if the broker does not know it, because its log has no digests of those events.
    ///
    /// # Errors
    /// [`ClientError::Refused`], [`ClientError::Disconnected`].
    pub async fn digest(&self) -> Result<Option<u64>, ClientError> {
        let info = self.client.describe_producer(&self.claim.name).await?;
        Ok(info.map_or(Some(0), |info| info.digest))
    }

    /// Some numbers up to [`Publisher::last`], each with the digest of the events up to it. Only this project's program
    /// uses it, and it may change.
    #[doc(hidden)]
    pub fn prefix_digests(&self) -> &[(u64, u64)] {
        &self.prefixes
    }

    /// Lets the client fail over to a broker that lacks this producer's events, and continue the sequence there.
    ///
    /// Events that were unacknowledged at the failover may then be published twice, and a program that later resumes at
    /// the first broker repeats those that the second one has stored.
    pub fn allow_failover(&mut self) {
        self.claim.allow_failover();
    }

    /// Publishes an event, and returns when the broker has stored it.
    ///
    /// # Errors
    /// [`ClientError::Refused`], [`ClientError::Unsendable`]; [`ClientError::Disconnected`] if the client is closed.
    pub async fn publish(&mut self, event: Event) -> Result<Receipt, ClientError> {
        self.publish_nowait(event).await?.await
    }

    /// Queues an event without waiting for its acknowledgement. It is sent again if the connection is lost.
    ///
    /// # Errors
    /// [`ClientError::Disconnected`] if the client is closed, and [`ClientError::Refused`] if the broker has lost
    /// acknowledged events. If an earlier [`Publication`] failed and you dropped it, its error is returned here, once.
    /// After any error, this event is not published.
    pub async fn publish_nowait(&mut self, event: Event) -> Result<Publication, ClientError> {
        if self.progress.check(&self.claim)? {
            Box::pin(self.resync()).await?;
        }
        let mut publication = self.client.publish_for(Purpose::Numbered(self.next), Some(&self.claim), event).await?;
        let epoch = self.progress.0.lock().epoch;
        let (claim, progress) = (self.claim.clone(), self.progress.clone());
        publication.sequenced = Some(Box::new(Sequenced { claim, progress, number: self.next, epoch }));
        self.next += 1;
        Ok(publication)
    }

    /// Asks the broker for its last number. It answers after everything that was sent before.
    async fn resync(&mut self) -> Result<(), ClientError> {
        let last = loop {
            match request_claim(&self.client, &self.claim).await {
                Err(ClientError::Disconnected { .. }) => drop(self.client.connected().await?),
                result => break result?.stored.last,
            }
        };
        let mut state = self.progress.0.lock();
        (state.epoch, state.needs_resync) = (state.epoch + 1, false);
        self.next = self.claim.rewind(last);
        Ok(())
    }
}

async fn request_claim(client: &Client, claim: &Arc<Claim>) -> Result<ProducerClaim, ClientError> {
    client.call(|answer| Request::Claim { claim: claim.clone(), answer }).await
}

impl Progress {
    /// Returns whether the producer has to resynchronize, or the first failure that the application has not seen.
    fn check(&self, claim: &Claim) -> Result<bool, ClientError> {
        let mut state = self.0.lock();
        while let Some((publication, number, epoch)) = state.unobserved.front_mut()
            && let Poll::Ready(result) = Pin::new(publication).poll(&mut Context::from_waker(Waker::noop()))
        {
            let (number, epoch) = (*number, *epoch);
            state.unobserved.pop_front();
            if state.observe(claim, number, epoch, &result) {
                result?;
            }
        }
        Ok(state.needs_resync)
    }
}

impl State {
    /// Returns whether the result is a failure that does not follow from a known one.
    fn observe(&mut self, claim: &Claim, number: u64, epoch: u64, result: &Result<Receipt, ClientError>) -> bool {
        match result {
            Ok(_) => {
                claim.on_acknowledged(number);
                false
            }
            // The claim has ended, so there is nothing to resynchronize.
            Err(ClientError::Refused(Refusal::TakenOver { .. })) => true,
            Err(_) => epoch == self.epoch && !std::mem::replace(&mut self.needs_resync, true),
        }
    }
}

impl Sequenced {
    /// The application has received the result.
    pub(crate) fn observe(&self, result: &Result<Receipt, ClientError>) {
        self.progress.0.lock().observe(&self.claim, self.number, self.epoch, result);
    }

    /// The application will not wait for the result, so the producer does.
    pub(crate) fn adopt(&self, publication: Publication) {
        self.progress.0.lock().unobserved.push_back((publication, self.number, self.epoch));
    }
}
