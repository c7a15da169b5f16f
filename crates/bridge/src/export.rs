//! Sends the events of a durable subscription to another system.

use crate::failure::Failure;
use crate::message::Outgoing;
use crate::route::Route;
use enroute_client::Filter;
use enroute_client::consumer::Message;
use std::convert::Infallible;
use std::time::Duration;

/// The most unacknowledged events that a broker gives to one consumer.
pub(crate) const MAX_IN_FLIGHT: u16 = 4096;
/// The number of events beyond `max_in_flight` that a failing batch can take in. Only the success of another event shows
/// that the fault lies with the failing ones, so without these a full batch of them would block the export.
const LOOKAHEAD: u16 = 64;

/// The events to export, and their form.
pub(crate) struct Export {
    pub(crate) filter: Filter,
    pub(crate) max_in_flight: u16,
    pub(crate) envelope: bool,
}

/// A connection to a system that accepts messages.
pub(crate) trait Destination {
    /// Sends the messages in order, and returns the outcome of each.
    async fn send(&mut self, batch: &[&Outgoing]) -> Vec<Outcome>;
}

#[derive(Clone, Debug)]
pub(crate) enum Outcome {
    /// The destination has confirmed the message.
    Delivered,
    /// The destination will never accept this message.
    Rejected(String),
    /// The cause may be the message or the destination.
    Failed(Failure),
    /// The destination accepts nothing now, and for at least this long.
    Unavailable(Failure, Duration),
}

impl Outcome {
    pub(crate) fn unavailable(failure: Failure) -> Outcome {
        Outcome::Unavailable(failure, Duration::ZERO)
    }

    fn is_unavailable(&self) -> bool {
        matches!(self, Outcome::Unavailable(..))
    }
}

/// The events in flight. If the route ends, they are redelivered without counting as rejected.
#[derive(Default)]
struct Batch(Vec<(Message, Outgoing)>);

impl Batch {
    fn add(&mut self, message: Message, route: &Route<'_>, options: &Export) -> Result<(), Failure> {
        match Outgoing::new(&message, route.name, options.envelope) {
            Some(outgoing) => self.0.push((message, outgoing)),
            None => message.ack_nowait()?,
        }
        Ok(())
    }

    /// Sends the events in order, at most `max_in_flight` at a time, and returns the outcome of each.
    async fn send(&self, destination: &mut impl Destination, route: &Route<'_>, options: &Export) -> Vec<Outcome> {
        let messages: Vec<_> = self.0.iter().map(|(_, outgoing)| outgoing).collect();
        let mut outcomes = Vec::new();
        for part in messages.chunks(options.max_in_flight.into()) {
            outcomes.extend(destination.send(part).await);
            if outcomes.iter().any(Outcome::is_unavailable) || route.is_stopping() {
                break;
            }
        }
        outcomes.resize_with(messages.len(), || Outcome::unavailable(Failure::temporary("the event was not sent")));
        outcomes
    }

    /// Acknowledges or rejects the events whose outcome is final. Returns the reason to retry those that remain.
    fn settle(&mut self, outcomes: Vec<Outcome>, route: &Route<'_>) -> Result<Option<(Failure, Duration)>, Failure> {
        assert_eq!(outcomes.len(), self.0.len(), "every message has an outcome");
        let is_working = outcomes.iter().any(|outcome| matches!(outcome, Outcome::Delivered));
        let reject = |message: Message, reason: &str| {
            route.log(format_args!("warning: event {} was rejected: {reason}", message.id));
            message.nack(reason)
        };
        let mut retry: Option<(Failure, Duration)> = None;
        for ((message, outgoing), outcome) in std::mem::take(&mut self.0).into_iter().zip(outcomes) {
            let (failure, delay) = match outcome {
                Outcome::Delivered => {
                    message.ack_nowait()?;
                    continue;
                }
                Outcome::Rejected(reason) => {
                    reject(message, &reason)?;
                    continue;
                }
                // The destination accepts other events, so the fault lies with this one.
                Outcome::Failed(failure) if is_working => {
                    reject(message, &failure.to_string())?;
                    continue;
                }
                Outcome::Failed(failure) => (failure, Duration::ZERO),
                Outcome::Unavailable(failure, delay) => (failure, delay),
            };
            self.0.push((message, outgoing));
            if retry.as_ref().is_none_or(|(_, longest)| delay > *longest) {
                retry = Some((failure, delay));
            }
        }
        Ok(retry)
    }
}

impl Drop for Batch {
    fn drop(&mut self) {
        for (message, _) in self.0.drain(..) {
            message.release();
        }
    }
}

/// Runs until the program stops or the subscription ends.
pub(crate) async fn run<D: Destination>(
    mut route: Route<'_>,
    options: &Export,
    connect: impl AsyncFn() -> Result<D, Failure>,
) -> Result<Infallible, Failure> {
    forward(&mut route, options, connect).await.map_err(|failure| failure.at(route.label()))
}

async fn forward<D: Destination>(
    route: &mut Route<'_>,
    options: &Export,
    connect: impl AsyncFn() -> Result<D, Failure>,
) -> Result<Infallible, Failure> {
    // Subscribing comes first, so that the broker stores events even if the destination is down from the start.
    let (client, name) = (route.client, route.subscription());
    let window = (options.max_in_flight + LOOKAHEAD).min(MAX_IN_FLIGHT);
    let attach = async || {
        client.connected().await?;
        let consumer = client.consumer(options.filter.clone()).durable(&name).shared();
        Ok(consumer.max_in_flight(window).ignore_losses().await?)
    };
    let mut consumer = route.connect(attach).await?;
    let mut destination = route.connect(&connect).await?;
    route.log("ready");
    let mut batch = Batch::default();
    let mut batch_limit = usize::from(options.max_in_flight);
    loop {
        while batch.0.is_empty() {
            let Some(Ok(message)) = route.unless_stopped(consumer.next()).await? else {
                let ended = || Failure::permanent(format_args!("the subscription '{name}' has ended"));
                return Err(consumer.ended().map_or_else(ended, Failure::from));
            };
            batch.add(message, route, options)?;
        }
        while batch.0.len() < batch_limit
            && let Some(Ok(message)) = consumer.try_next()
        {
            batch.add(message, route, options)?;
        }
        let outcomes = batch.send(&mut destination, route, options).await;
        let is_lost = outcomes.iter().any(Outcome::is_unavailable);
        // An outage must not use up delivery attempts, so the batch is retried here instead of being rejected.
        match batch.settle(outcomes, route)? {
            Some((failure, delay)) => route.back_off(&failure, delay).await?,
            None => route.recovered(),
        }
        if is_lost {
            drop(destination);
            destination = route.reconnect(&connect).await?;
        } else {
            // The events that remain have all failed, so the next attempt includes as many others.
            batch_limit = (batch.0.len() * 2).clamp(options.max_in_flight.into(), window.into());
        }
    }
}
