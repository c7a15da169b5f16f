//! Idempotent producers.

use crate::client::{expect_stored, unexpected};
use crate::connection::request::Request;
use crate::{Client, ClientError, Publication, Response};
use enroute_filter::Event;
use enroute_protocol::{BrokerId, Command, CommandExt, ProducerInfo, Purpose, Receipt};
use enroute_protocol::{Refusal, RejectionKind, Reply, ReplyExt};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};
use tokio::sync::oneshot;

/// An idempotent producer: it publishes durable events exactly once, across reconnections and restarts. Create one with
/// [`Client::publisher`].
///
/// The producer numbers its events, and the broker stores the last number under the producer id. The broker therefore
/// ignores an event that is sent again, and a program that restarts can resume where it stopped:
///
/// ```no_run
/// # use {enroute_filter::Event, enroute_session::Client};
/// # async fn example(client: Client, readings: Vec<Event>) -> Result<(), Box<dyn std::error::Error>> {
/// let mut meter = client.publisher("meter-7").await?;
/// for reading in readings.into_iter().skip(meter.last() as usize) {
///     meter.publish(reading).await?;
/// }
/// # Ok(())
/// # }
/// ```
///
/// One client at a time holds a producer id, and a later client takes it over.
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
#[derive(Debug)]
pub struct Publisher {
    client: Client,
    name: Arc<str>,
    last: u64,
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
    /// The broker that has the producer id.
    home: Option<BrokerId>,
    allows_failover: bool,
    /// The highest number that is known to be stored.
    acknowledged: u64,
    /// Counts resynchronizations. A failure from before the last one is already accounted for.
    epoch: u64,
    needs_resync: bool,
    /// Publications that the application has dropped, oldest first, with their numbers and epochs.
    unobserved: VecDeque<(Publication, u64, u64)>,
}

/// Ties a [`Publication`] to its producer.
pub(crate) struct Sequenced {
    progress: Arc<Progress>,
    number: u64,
    epoch: u64,
}

/// The session's reference to its producer, if it has one.
#[derive(Default)]
pub(crate) struct CurrentProducer(Mutex<Weak<Progress>>);

impl Client {
    /// Returns the state of a producer id without claiming it, or `None` if this broker has no events of it.
    ///
    /// # Errors
    /// As [`Client::command_ext`].
    pub async fn describe_producer(&self, name: &str) -> Result<Option<ProducerInfo>, ClientError> {
        match self.command_ext(CommandExt::DescribeProducer { name: name.into() }).await? {
            Response::Data(ReplyExt::Producer(info)) => Ok(info),
            response => Err(ClientError::protocol(format!("unexpected reply: {response:?}"))),
        }
    }

    /// Deletes a producer id, so that its sequence starts again at 1. Its events stay in the log.
    ///
    /// # Errors
    /// As [`Client::command_ext`]. The broker refuses an unknown id.
    pub async fn delete_producer(&self, name: &str) -> Result<(), ClientError> {
        match self.command_ext(CommandExt::DeleteProducer { name: name.into() }).await? {
            Response::Reply(reply) => expect_stored(reply),
            response => Err(ClientError::protocol(format!("unexpected reply: {response:?}"))),
        }
    }
}

impl Publisher {
    pub(crate) async fn begin(client: Client, name: Arc<str>) -> Result<Publisher, ClientError> {
        let last = claim(&client, &name).await?;
        let state = State { home: Some(client.broker()), acknowledged: last, ..State::default() };
        let progress = Arc::new(Progress(Mutex::new(state)));
        *client.shared.requests.producer.0.lock() = Arc::downgrade(&progress);
        Ok(Publisher { client, name, last, next: last + 1, progress })
    }

    /// The number of events that the broker had stored under the producer id when this producer was created.
    pub fn last(&self) -> u64 {
        self.last
    }

    /// The [`chain_digest`](crate::chain_digest) of all events that the broker has stored under the producer id.
    ///
    /// Before you resume, compare it with the digest of the events that you skip, to detect a different input. It is
    /// `None` if the broker does not know it, as for events that a release before 0.1.2 has stored.
    ///
    /// # Errors
    /// [`ClientError::Refused`], [`ClientError::Disconnected`].
    pub async fn digest(&self) -> Result<Option<u64>, ClientError> {
        match self.client.describe_producer(&self.name).await {
            Ok(info) => Ok(info.map_or(Some(0), |info| info.digest)),
            Err(ClientError::Unsendable(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Lets the client fail over to a broker that lacks this producer's events, and continue the sequence there.
    ///
    /// Events that were unacknowledged at the failover may then be published twice, and a program that later resumes at
    /// the first broker repeats those that the second one has stored.
    pub fn allow_failover(&mut self) {
        self.progress.0.lock().allows_failover = true;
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
        if self.progress.check()? {
            Box::pin(self.resync()).await?;
        }
        let mut publication = self.client.publish_for(Purpose::Numbered(self.next), event).await?;
        let epoch = self.progress.0.lock().epoch;
        publication.sequenced = Some(Box::new(Sequenced { progress: self.progress.clone(), number: self.next, epoch }));
        self.next += 1;
        Ok(publication)
    }

    /// Asks the broker for its last number. It answers after everything that was sent before.
    async fn resync(&mut self) -> Result<(), ClientError> {
        let last = loop {
            match claim(&self.client, &self.name).await {
                Err(ClientError::Disconnected { .. }) => drop(self.client.connected().await?),
                result => break result?,
            }
        };
        let mut state = self.progress.0.lock();
        let has_failed_over = state.home != Some(self.client.broker());
        if last < state.acknowledged && !has_failed_over {
            let message = format!(
                "the broker has only {last} of the {} events that it acknowledged to the producer '{}'; it may have been \
                 restored from a backup",
                state.acknowledged, self.name
            );
            return Err(RejectionKind::OutOfSequence.refusal(message).into());
        }
        state.acknowledged = state.acknowledged.max(last);
        (state.epoch, state.needs_resync) = (state.epoch + 1, false);
        self.next = state.acknowledged + 1;
        Ok(())
    }
}

async fn claim(client: &Client, name: &Arc<str>) -> Result<u64, ClientError> {
    match client.command(Command::Publisher { name: name.clone() }).await? {
        Reply::Publisher { last } => Ok(last),
        reply => Err(unexpected(reply)),
    }
}

impl Progress {
    /// Returns whether the producer has to resynchronize, or the first failure that the application has not seen.
    fn check(&self) -> Result<bool, ClientError> {
        let mut state = self.0.lock();
        while let Some((publication, number, epoch)) = state.unobserved.front_mut()
            && let Poll::Ready(result) = Pin::new(publication).poll(&mut Context::from_waker(Waker::noop()))
        {
            let (number, epoch) = (*number, *epoch);
            state.unobserved.pop_front();
            if state.observe(number, epoch, &result) {
                result?;
            }
        }
        Ok(state.needs_resync)
    }
}

impl State {
    /// Returns whether the result is a failure that does not follow from a known one.
    fn observe(&mut self, number: u64, epoch: u64, result: &Result<Receipt, ClientError>) -> bool {
        match result {
            Ok(_) => {
                self.acknowledged = self.acknowledged.max(number);
                false
            }
            // Resynchronizing would take the id back from its new holder.
            Err(ClientError::Refused(Refusal::TakenOver { .. })) => true,
            Err(_) => epoch == self.epoch && !std::mem::replace(&mut self.needs_resync, true),
        }
    }
}

impl Sequenced {
    /// The application has received the result.
    pub(crate) fn observe(&self, result: &Result<Receipt, ClientError>) {
        self.progress.0.lock().observe(self.number, self.epoch, result);
    }

    /// The application will not wait for the result, so the producer does.
    pub(crate) fn adopt(&self, publication: Publication) {
        self.progress.0.lock().unobserved.push_back((publication, self.number, self.epoch));
    }
}

impl CurrentProducer {
    /// Refuses a new connection to a broker that lacks the producer's events.
    pub(crate) fn admit(&self, broker: BrokerId) -> Result<(), ClientError> {
        match self.home_elsewhere(broker) {
            Some((home, false)) => {
                let message =
                    format!("the producer id is stored at broker {home}, so broker {broker} cannot take over");
                Err(RejectionKind::HomeUnreachable.refusal(message).into())
            }
            Some((_, true)) | None => Ok(()),
        }
    }

    /// The request that lets the sequence continue after a failover to this broker.
    pub(crate) fn failover_request(&self, broker: BrokerId) -> Option<Request> {
        let progress = self.0.lock().upgrade()?;
        let mut state = progress.0.lock();
        // After a failover no broker has the whole sequence, not even the first one.
        state.home = state.home.filter(|home| *home == broker);
        let command = state.home.is_none().then(|| Box::new(CommandExt::AllowSequenceGaps))?;
        Some(Request::Extension { command, answer: oneshot::channel().0 })
    }

    /// The producer's broker if it is not this one, and whether failover is allowed.
    fn home_elsewhere(&self, broker: BrokerId) -> Option<(BrokerId, bool)> {
        let progress = self.0.lock().upgrade()?;
        let state = progress.0.lock();
        state.home.filter(|home| *home != broker).map(|home| (home, state.allows_failover))
    }
}
