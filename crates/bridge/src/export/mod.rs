//! Sends the events of a durable subscription to another system.

mod pacer;
#[cfg(test)]
mod tests;
mod unconfirmed;
mod window;

use crate::failure::Failure;
use crate::message::Outgoing;
use crate::route::Route;
use crate::template::Template;
use enroute_client::Filter;
use enroute_client::consumer::{Consumer, Message};
use futures::future::OptionFuture;
use std::convert::Infallible;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};
pub(crate) use unconfirmed::Unconfirmed;
use window::{Settled, Window};

/// The most unacknowledged events that a broker gives to one consumer.
pub(crate) const MAX_IN_FLIGHT: u16 = 4096;
/// The number of events that an export holds beyond `max_in_flight`. Only the success of another event shows that the
/// fault lies with the failing ones, so without these a full window of them would block the export.
const LOOKAHEAD: u16 = 64;
/// The time without a failure after which a busy export logs its recovery. A rate limit would otherwise flood the log.
const RECOVERY_TIME: Duration = Duration::from_secs(5);

/// The events to export, and their form.
pub(crate) struct Export {
    pub(crate) selection: Selection,
    pub(crate) max_in_flight: u16,
    pub(crate) envelope: bool,
    /// Whether an empty message stays empty. A webhook has no topic, so it gets the attributes instead.
    pub(crate) keeps_empty: bool,
    /// The destination, if it is a Kafka topic. It may get what the same bridge has imported from another topic.
    pub(crate) kafka_topic: Option<String>,
}

pub(crate) enum Selection {
    /// The filter of the bridge's own durable subscription.
    Filter(Filter),
    /// The name of a filter set.
    #[cfg_attr(not(feature = "kafka"), expect(dead_code))]
    Set(String),
}

/// Identifies one attempt to send an event. Later attempts have greater tickets.
pub(crate) type Ticket = u64;

/// A connection to a system that accepts messages.
pub(crate) trait Destination {
    /// The most messages that the server accepts at a time.
    fn capacity(&self) -> usize {
        usize::MAX
    }

    /// Queues a message after the earlier ones. The error is the reason why it can never be sent.
    async fn send(&mut self, ticket: Ticket, message: &Outgoing) -> Result<(), String>;

    /// Waits for the outcome of any message. This method is cancel safe.
    async fn next(&mut self) -> Result<(Ticket, Outcome), Lost>;
}

#[derive(Clone, Debug)]
pub(crate) enum Outcome {
    /// The destination has confirmed the message.
    Delivered,
    /// The destination will never accept this message.
    Rejected(String),
    /// The server forbids this message's address, and may permit others.
    Forbidden(Failure),
    /// The cause may be the message or the destination.
    Failed(Failure),
    /// The destination asks for fewer messages, and for none during this time.
    Throttled(Failure, Duration),
    /// The destination accepts nothing now.
    Unavailable(Failure),
    /// The destination works, but has refused the content of the event's batch. It is retried in order and without a
    /// pause, in a smaller window.
    #[cfg_attr(not(feature = "kafka"), allow(dead_code))]
    BatchRefused(Failure),
}

impl Outcome {
    /// The outcome of a message whose address the server forbids. If all events have the same address, that is a
    /// mistake in the configuration, which must not turn the backlog into dead letters.
    pub(crate) fn forbidden(failure: Failure, address: &Template) -> Outcome {
        if address.is_constant() { Outcome::Failed(failure) } else { Outcome::Forbidden(failure) }
    }
}

/// The end of a connection.
pub(crate) struct Lost {
    pub(crate) failure: Failure,
    /// The outcomes that follow from it. The other messages in flight are sent again.
    pub(crate) outcomes: Vec<(Ticket, Outcome)>,
}

/// Runs until the program stops or the subscription ends.
pub(crate) async fn run<D: Destination>(
    route: Route<'_>,
    options: &Export,
    connect: impl AsyncFn() -> Result<D, Failure>,
) -> Result<Infallible, Failure> {
    let (label, now) = (route.label(), Instant::now());
    let window = Window::new(options.max_in_flight.into(), now);
    let mut forwarder = Forwarder { route, options, window, destination: None, last_failure: now };
    forwarder.run(connect).await.map_err(|failure| failure.at(label))
}

/// Connects a window to the subscription and the destination.
struct Forwarder<'a, D> {
    route: Route<'a>,
    options: &'a Export,
    window: Window<(Message, Outgoing)>,
    /// A lost connection is replaced when there is something to send.
    destination: Option<D>,
    last_failure: Instant,
}

impl<D: Destination> Forwarder<'_, D> {
    async fn run(&mut self, connect: impl AsyncFn() -> Result<D, Failure>) -> Result<Infallible, Failure> {
        // Subscribing comes first, so that the broker stores events even if the destination is down from the start.
        let mut consumer = self.subscribe().await?;
        self.route.allow_imports();
        self.destination = Some(self.route.connect(&connect).await?);
        self.route.log("ready");
        loop {
            let deadline = self.send_due(&connect).await?;
            tokio::select! {
                biased;
                failure = self.route.stopped() => {
                    self.finish_in_flight().await?;
                    return Err(failure);
                }
                Some(answer) = OptionFuture::from(self.destination.as_mut().map(D::next)) => self.answered(answer)?,
                next = consumer.next() => {
                    let Some(Ok(message)) = next else { break };
                    self.accept(message)?;
                    while let Some(Ok(message)) = consumer.try_next() {
                        self.accept(message)?;
                    }
                }
                Some(()) = OptionFuture::from(deadline.map(sleep_until)) => {}
            }
        }
        let ended = || Failure::permanent(format_args!("the subscription '{}' has ended", consumer.name()));
        Err(consumer.ended().map_or_else(ended, Failure::from))
    }

    async fn subscribe(&mut self) -> Result<Consumer, Failure> {
        let client = self.route.client;
        let name = self.route.subscription();
        let options = self.options;
        let attach = async || {
            client.connected().await?;
            let consumer = match &options.selection {
                Selection::Filter(filter) => client.consumer(filter.clone()).durable(&name).shared(),
                Selection::Set(set) => client.filter_set(set).await?.consumer(),
            };
            Ok(consumer.max_in_flight((options.max_in_flight + LOOKAHEAD).min(MAX_IN_FLIGHT)).ignore_losses().await?)
        };
        let consumer = self.route.connect(attach).await?;
        // Attaching creates a set, so a misspelt name has no other symptom.
        if let Selection::Set(name) = &options.selection {
            let first = async { client.filter_set(name).await?.list("", None, 1).await };
            if self.route.unless_stopped(first).await?.is_ok_and(|page| page.filters.is_empty()) {
                self.route.log(format_args!("warning: the filter set {name:?} has no filters yet"));
            }
        }
        Ok(consumer)
    }

    fn accept(&mut self, message: Message) -> Result<(), Failure> {
        match Outgoing::new(&message, self.route.name, self.options) {
            Some(outgoing) => self.window.push((message, outgoing), Instant::now()),
            None => message.ack_nowait()?,
        }
        Ok(())
    }

    /// Sends the events that are due, and returns the time at which the next one may be.
    async fn send_due(&mut self, connect: impl AsyncFn() -> Result<D, Failure>) -> Result<Option<Instant>, Failure> {
        if self.destination.is_none() {
            if !self.window.is_due(Instant::now()) {
                return Ok(self.window.deadline());
            }
            self.destination = Some(self.route.reconnect(connect).await?);
        }
        let now = Instant::now();
        while let Some(destination) = self.destination.as_mut().filter(|it| self.window.in_flight() < it.capacity()) {
            let Some((ticket, (_, outgoing))) = self.window.start(now) else { return Ok(self.window.deadline()) };
            if let Err(reason) = destination.send(ticket, outgoing).await {
                self.finish(ticket, Outcome::Rejected(reason))?;
            }
        }
        Ok(None)
    }

    async fn finish_in_flight(&mut self) -> Result<(), Failure> {
        while let Some(destination) = self.destination.as_mut().filter(|_| self.window.in_flight() > 0) {
            let answer = destination.next().await;
            self.answered(answer)?;
        }
        Ok(())
    }

    fn answered(&mut self, answer: Result<(Ticket, Outcome), Lost>) -> Result<(), Failure> {
        match answer {
            Ok((ticket, outcome)) => self.finish(ticket, outcome),
            Err(Lost { failure, outcomes }) => {
                outcomes.into_iter().try_for_each(|(ticket, outcome)| self.finish(ticket, outcome))?;
                self.warn(&failure);
                self.destination = None;
                self.window.restart(Instant::now());
                Ok(())
            }
        }
    }

    fn finish(&mut self, ticket: Ticket, outcome: Outcome) -> Result<(), Failure> {
        if let Outcome::Forbidden(failure)
        | Outcome::Failed(failure)
        | Outcome::Throttled(failure, _)
        | Outcome::BatchRefused(failure)
        | Outcome::Unavailable(failure) = &outcome
        {
            self.warn(failure);
        }
        match self.window.finish(ticket, outcome, Instant::now()) {
            Some(Settled::Delivered((message, _))) => {
                message.ack_nowait()?;
                self.route.progressed();
                if self.window.is_empty() || self.last_failure.elapsed() > RECOVERY_TIME {
                    self.route.recovered();
                }
            }
            Some(Settled::Rejected((message, _), reason)) => {
                self.route.log(format_args!("warning: event {} was rejected: {reason}", message.id));
                message.nack(&reason)?;
            }
            None => {}
        }
        Ok(())
    }

    fn warn(&mut self, failure: &Failure) {
        self.last_failure = Instant::now();
        self.route.warn(failure);
    }
}

/// If the route ends, its events are redelivered without counting as rejected.
impl<D> Drop for Forwarder<'_, D> {
    fn drop(&mut self) {
        self.window.drain().for_each(|(message, _)| message.release());
    }
}
