//! The producers and consumers of a run.
//!
//! Most clients rely on the library to reconnect. One producer and two shared consumers restart after each lost
//! connection instead, as a program does that restarts. The exclusive consumer comes only every few seconds, so it
//! reads events that an earlier leader has stored.

use super::history::{Anomaly, History, KEYS, Numbered, Session, Subscription};
use enroute_client::consumer::{Consumer, ConsumerError, Message};
use enroute_client::{Builder, Client, ClientError, Delivery, DurableOptions, Event, Multiaddr, StartPosition};
use futures::stream::{FuturesOrdered, FuturesUnordered};
use futures::{FutureExt, StreamExt};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

pub(super) const PRODUCERS: usize = 3;
const SHARED_CONSUMERS: usize = 3;
const PUBLISH_INTERVAL: Duration = Duration::from_millis(25);
const MAX_UNACKNOWLEDGED: usize = 64;
const PAYLOAD_BYTES: usize = 1_000;
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
const AUDIT_INTERVAL: Duration = Duration::from_secs(5);

/// Everything that the clients have seen.
#[derive(Debug)]
pub(super) struct Observations {
    pub(super) history: History,
    /// The time of each producer's last acknowledgement.
    pub(super) last_acknowledged: [Instant; PRODUCERS],
    /// The longest time between two acknowledgements to one producer, since this was last reset.
    pub(super) longest_stall: Duration,
    /// How often each error has ended a session.
    pub(super) errors: BTreeMap<String, u64>,
}

/// The clients' common state.
#[derive(Clone, Debug)]
pub(super) struct Workload {
    brokers: Vec<Multiaddr>,
    pub(super) observations: Arc<Mutex<Observations>>,
}

impl Subscription {
    fn name(self) -> &'static str {
        match self {
            Subscription::Shared => "shared",
            Subscription::Exclusive => "exclusive",
        }
    }
}

impl Workload {
    pub(super) fn new(brokers: Vec<Multiaddr>, history: History) -> Workload {
        let (last_acknowledged, longest_stall) = ([Instant::now(); PRODUCERS], Duration::ZERO);
        let observations = Observations { history, last_acknowledged, longest_stall, errors: BTreeMap::new() };
        Workload { brokers, observations: Arc::new(Mutex::new(observations)) }
    }

    pub(super) fn history<T>(&self, observe: impl FnOnce(&mut History) -> T) -> T {
        observe(&mut self.observations.lock().history)
    }

    /// Creates both subscriptions. Consumers never create them, so a lost subscription stays lost.
    pub(super) async fn create_subscriptions(&self) -> Result<(), ClientError> {
        let (client, _) = self.connect(0, false).await?;
        let mut keyed = DurableOptions::default();
        keyed.key = Some("key".into());
        for (subscription, options) in [(Subscription::Shared, keyed), (Subscription::Exclusive, Default::default())] {
            let filter = "number > 0".parse().expect("a valid filter");
            client.durable_handle(subscription.name()).await?.create(filter, StartPosition::End, options).await?;
        }
        Ok(())
    }

    /// Starts the producers and the exclusive consumer. They run until the set is dropped.
    pub(super) fn start_producers_and_auditor(&self) -> JoinSet<()> {
        let mut tasks = JoinSet::new();
        for index in 0..PRODUCERS {
            let workload = self.clone();
            tasks.spawn(async move {
                loop {
                    workload.pause_after(workload.produce(index).await, RETRY_INTERVAL).await;
                }
            });
        }
        let workload = self.clone();
        tasks.spawn(async move {
            for turn in 0..usize::MAX {
                workload.pause_after(workload.audit(turn).await, AUDIT_INTERVAL).await;
            }
        });
        tasks
    }

    /// Starts the shared consumers. They run until the set is dropped.
    pub(super) fn start_consumers(&self) -> JoinSet<()> {
        let mut tasks = JoinSet::new();
        for index in 0..SHARED_CONSUMERS {
            let workload = self.clone();
            tasks.spawn(async move {
                loop {
                    workload.pause_after(workload.consume(index).await, RETRY_INTERVAL).await;
                }
            });
        }
        tasks
    }

    /// Checks the state of a broker whose producers have stopped.
    pub(super) async fn check_final_state(&self) -> Result<(), ClientError> {
        let (client, _) = self.connect(0, false).await?;
        for producer in 0..PRODUCERS as u64 {
            let number = client.publisher(&format!("producer-{producer}")).await?.last();
            self.history(|history| history.claimed(Numbered { producer, number }));
        }
        self.audit(0).await?;
        self.history(|history| history.drained(Subscription::Exclusive));
        Ok(())
    }

    async fn pause_after(&self, result: Result<(), ClientError>, pause: Duration) {
        if let Err(error) = result {
            *self.observations.lock().errors.entry(error.to_string()).or_default() += 1;
        }
        sleep(pause).await; // sleep: before the next session
    }

    /// Connects to the first broker that answers, starting with the one at this index.
    async fn connect(&self, first: usize, reconnect: bool) -> Result<(Client, Session), ClientError> {
        let session = self.history(History::begin_session);
        let address = |step: usize| self.brokers[(first + step) % self.brokers.len()].clone();
        let builder = (1..self.brokers.len()).map(address).fold(Builder::new(address(0)), Builder::add_broker);
        Ok((builder.reconnect(reconnect).connect().await?, session))
    }

    async fn produce(&self, index: usize) -> Result<(), ClientError> {
        let (client, session) = self.connect(index, index > 0).await?;
        let mut publisher = client.publisher(&format!("producer-{index}")).await?;
        let mut last = Numbered { producer: index as u64, number: publisher.last() };
        self.history(|history| history.claimed(last));
        let (mut unacknowledged, mut ticks) = (FuturesOrdered::new(), interval(PUBLISH_INTERVAL));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                biased;
                Some(result) = unacknowledged.next() => {
                    let result: Result<Numbered, ClientError> = result;
                    let event = result?;
                    let mut observations = self.observations.lock();
                    let now = Instant::now();
                    observations.history.acknowledged(event, session);
                    let stall = now - std::mem::replace(&mut observations.last_acknowledged[index], now);
                    observations.longest_stall = observations.longest_stall.max(stall);
                }
                _ = ticks.tick(), if unacknowledged.len() < MAX_UNACKNOWLEDGED => {
                    last.number += 1;
                    self.history(|history| history.sent(last));
                    let (event, publication) = (last, publisher.publish_nowait(encode(last, session)).await?);
                    unacknowledged.push_back(publication.map(move |receipt| receipt.map(|_| event)));
                }
            }
        }
    }

    async fn consume(&self, index: usize) -> Result<(), ClientError> {
        let subscription = Subscription::Shared;
        let (client, session) = self.connect(index, index == 0).await?;
        let handle = client.durable_handle(subscription.name()).await?;
        let mut consumer = handle.consumer(None).shared().await?;
        let mut unconfirmed = FuturesUnordered::new();
        loop {
            tokio::select! {
                            biased;
                            Some(result) = unconfirmed.next() => {
                                let result: Result<Numbered, ClientError> = result;
                                let event = result?;
                                self.history(|history| history.confirmed(subscription, event));
                            }
                            message = self.next_message(&mut consumer) => {
            let Some(message) = message? else { return Ok(()) };
                                if let Some(event) = self.record_delivery((subscription, session), &message) {
                                    unconfirmed.push(message.ack().map(move |confirmation| confirmation.map(|()| event)));
                                }
                            }
                        }
        }
    }

    /// Consumes the backlog of the exclusive subscription.
    async fn audit(&self, first: usize) -> Result<(), ClientError> {
        let subscription = Subscription::Exclusive;
        let (client, session) = self.connect(first, false).await?;
        let handle = client.durable_handle(subscription.name()).await?;
        let backlog = handle.show().await?.waiting;
        let mut consumer = handle.consumer(None).await?;
        let mut unconfirmed = Vec::new();
        for remaining in (0..backlog).rev() {
            let Some(message) = self.next_message(&mut consumer).await? else { return Ok(()) };
            unconfirmed.extend(self.record_delivery((subscription, session), &message));
            if remaining % 256 == 0 {
                message.ack_cumulative().await?;
                for event in unconfirmed.drain(..) {
                    self.history(|history| history.confirmed(subscription, event));
                }
            }
        }
        Ok(())
    }

    /// Waits for a consumer's next message, and records the gaps before it. This method is cancel safe.
    async fn next_message(&self, consumer: &mut Consumer) -> Result<Option<Message>, ClientError> {
        while let Some(next) = consumer.next().await {
            match next {
                Ok(message) => return Ok(Some(message)),
                Err(ConsumerError::Gap(gap)) => self.history(|history| history.gap(gap)),
                Err(ConsumerError::Ended(reason)) => return Err(reason),
                Err(other) => unreachable!("a durable consumer has no other errors: {other}"),
            }
        }
        Ok(None)
    }

    fn record_delivery(&self, to: (Subscription, Session), delivery: &Delivery) -> Option<Numbered> {
        let decoded = decode(&delivery.event);
        self.history(|history| match decoded {
            Some((event, sender)) => history.delivered(to, event, delivery.id, sender),
            None => history.report(Anomaly::Invented, format!("the event {} has changed", delivery.id)),
        });
        decoded.map(|(event, _)| event)
    }
}

fn encode(Numbered { producer, number }: Numbered, sender: Session) -> Event {
    let key = producer * KEYS + number % KEYS;
    let attributes = [("producer", producer), ("number", number), ("key", key), ("sender", sender.0)];
    let builder = attributes.into_iter().fold(Event::builder(), |it, (name, value)| it.attribute(name, value as i64));
    let pattern = format!("{producer}-{number} ");
    builder.payload(pattern.repeat(PAYLOAD_BYTES / pattern.len())).build().expect("the event is within the limits")
}

/// Returns `None` unless a producer could have sent exactly these bytes.
fn decode(event: &Event) -> Option<(Numbered, Session)> {
    let get = |name| u64::try_from(event.get(name)?.as_i64()?).ok();
    let (numbered, sender) = (Numbered { producer: get("producer")?, number: get("number")? }, Session(get("sender")?));
    (encode(numbered, sender).as_bytes() == event.as_bytes()).then_some((numbered, sender))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_changed_event_is_recognized() {
        let sent = (Numbered { producer: 2, number: 17 }, Session(5));
        let event = encode(sent.0, sent.1);
        assert_eq!(decode(&event), Some(sent));
        assert_eq!(decode(&event.to_builder().payload("other").build().unwrap()), None);
    }
}
