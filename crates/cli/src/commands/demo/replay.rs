//! The clients of the demo: six subscribers, and a publisher at each airport.

use super::network::Network;
use super::scenario::{self, AIRPORTS, BROKERS, END_KIND, Entry, SUBSCRIPTIONS};
use crate::failure::{Context, Failure};
use crate::output::Progress;
use enroute_client::{Client, ClientError, Delivery, Publication, Subscribed};
use enroute_filter::{Event, Filter, ValueRef};
use enroute_types::EventId;
use std::collections::{BTreeSet, VecDeque};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

/// The limit on unacknowledged events per airport.
const MAX_IN_FLIGHT: usize = 1024;
/// The time that a subscriber waits for the end markers after publishing has finished.
const END_MARKER_TIMEOUT: Duration = Duration::from_secs(30);

/// The result of a replay.
#[derive(Default)]
pub(super) struct ReplayResult {
    /// Events published, excluding the end markers.
    pub(super) published: u64,
    /// Events published before subscriptions were synchronized.
    pub(super) incomplete: u64,
    pub(super) received: [Received; SUBSCRIPTIONS.len()],
    /// The time from the first publication to the last delivery.
    pub(super) elapsed: Duration,
}

/// A subscriber's event counts.
#[derive(Clone, Copy, Default)]
pub(super) struct Received {
    /// Distinct events that its filter matches.
    pub(super) matching: u64,
    /// Events received more than once.
    pub(super) duplicates: u64,
    /// Events that its filter does not match.
    pub(super) unwanted: u64,
}

/// Subscribes all clients, then publishes. Returns when all events have arrived or the wait for them times out.
pub(super) async fn replay(
    network: &Network,
    entries: &[Entry],
    filters: &[Filter; SUBSCRIPTIONS.len()],
    speed: Option<f64>,
) -> Result<ReplayResult, Failure> {
    let mut publishers = Vec::new();
    for airport in AIRPORTS {
        publishers.push(publisher(network, airport, entries, speed).await?);
    }
    let (all_published, published) = watch::channel(false);
    let mut subscribers = JoinSet::new();
    for (index, filter) in filters.iter().enumerate() {
        let subscriber = subscriber(network, index, filter.clone()).await?;
        subscribers.spawn(subscriber.receive(published.clone()));
    }

    let progress = Arc::new(Progress::new(Some(entries.len() as u64)));
    let start = Instant::now();
    let mut publishing = JoinSet::new();
    for publisher in publishers {
        publishing.spawn(publisher.publish_all(start, Arc::clone(&progress)));
    }
    let mut replayed = ReplayResult::default();
    while let Some(done) = publishing.join_next().await {
        let (published, incomplete) = done.context("a publisher failed")??;
        replayed.published += published;
        replayed.incomplete += incomplete;
    }
    drop(progress);
    all_published.send_replace(true);
    let mut done = Vec::new();
    while let Some(subscriber) = subscribers.join_next().await {
        done.push(subscriber.context("a subscriber failed")?);
    }
    replayed.elapsed = start.elapsed();
    for mut subscriber in done {
        subscriber.drain_buffered();
        replayed.received[subscriber.index] = subscriber.received;
    }
    Ok(replayed)
}

/// A client that has advertised the events of one airport.
struct Publisher {
    client: Client,
    /// Each event with its publication time, relative to the start.
    events: Vec<(Duration, Event)>,
    end_marker: Event,
}

async fn publisher(
    network: &Network,
    airport: usize,
    entries: &[Entry],
    speed: Option<f64>,
) -> Result<Publisher, Failure> {
    let client = network.client(airport).await?;
    let what = crate::filter_text::parse(&format!("origin = '{}'", BROKERS[airport]))?;
    require_active(client.advertise("airport", what).await)?;
    let first = entries.first().map_or(0, |entry| entry.hour.0);
    let due = |entry: &Entry| match speed {
        // Cap the delay at a century, so that a tiny speed cannot overflow an `Instant`.
        Some(speed) => {
            let seconds = (entry.hour.0 - first) as f64 / 1e9 / speed;
            Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX).min(Duration::from_secs(100 * 365 * 86_400))
        }
        None => Duration::ZERO,
    };
    let own = entries.iter().filter(|entry| entry.airport == airport);
    let events = own.map(|entry| (due(entry), entry.event.clone())).collect();
    Ok(Publisher { client, events, end_marker: scenario::end_marker(airport)? })
}

impl Publisher {
    /// Returns the number of events published, and how many of them were sent before subscriptions were synchronized.
    async fn publish_all(self, start: Instant, progress: Arc<Progress>) -> Result<(u64, u64), Failure> {
        let Publisher { client, events, end_marker } = self;
        let published = events.len() as u64;
        let mut receipts = Receipts { waiting: VecDeque::new(), incomplete: 0, progress };
        for (due, event) in events {
            if start.elapsed() < due {
                receipts.drain(0).await?;
                sleep_until(start + due).await;
            }
            receipts.waiting.push_back(client.publish_nowait(event).await.map_err(not_published)?);
            receipts.drain(MAX_IN_FLIGHT).await?;
        }
        receipts.drain(0).await?;
        client.publish(end_marker).await.map_err(not_published)?;
        client.close().await;
        Ok((published, receipts.incomplete))
    }
}

/// A publisher's outstanding receipts.
struct Receipts {
    waiting: VecDeque<Publication>,
    incomplete: u64,
    progress: Arc<Progress>,
}

impl Receipts {
    /// Waits until at most `at_most` receipts are outstanding.
    async fn drain(&mut self, at_most: usize) -> Result<(), Failure> {
        while self.waiting.len() > at_most {
            let Some(publication) = self.waiting.pop_front() else { break };
            let receipt = publication.await.map_err(not_published)?;
            self.incomplete += u64::from(!receipt.complete);
            self.progress.advance();
        }
        Ok(())
    }
}

/// A client with one subscription for the demo's events and one for the end markers.
struct Subscriber {
    index: usize,
    client: Client,
    filter: Filter,
    seen: BTreeSet<EventId>,
    received: Received,
    end_markers: usize,
}

async fn subscriber(network: &Network, index: usize, filter: Filter) -> Result<Subscriber, Failure> {
    let client = network.client(SUBSCRIPTIONS[index].0).await?;
    require_active(client.subscribe("demo", filter.clone()).await)?;
    let end_marker = crate::filter_text::parse(&format!("kind = '{END_KIND}'"))?;
    require_active(client.subscribe("end-marker", end_marker).await)?;
    let received = Received::default();
    Ok(Subscriber { index, client, filter, seen: BTreeSet::new(), received, end_markers: 0 })
}

impl Subscriber {
    /// Receives events until all end markers have arrived, or [`END_MARKER_TIMEOUT`] after publishing has finished.
    async fn receive(mut self, mut published: watch::Receiver<bool>) -> Subscriber {
        let mut deadline = pin!(async move {
            // An error means that the publishers have failed, so no more events will arrive either.
            let _ = published.wait_for(|published| *published).await;
            sleep(END_MARKER_TIMEOUT).await;
        });
        while self.end_markers < AIRPORTS.len() {
            tokio::select! {
                Some(delivery) = self.client.next() => self.take(&delivery),
                () = &mut deadline => break,
            }
        }
        self
    }

    fn drain_buffered(&mut self) {
        while let Some(delivery) = self.client.try_next() {
            self.take(&delivery);
        }
    }

    fn take(&mut self, delivery: &Delivery) {
        if !self.seen.insert(delivery.id) {
            self.received.duplicates += 1;
        } else if delivery.event.get("kind") == Some(ValueRef::String(END_KIND)) {
            self.end_markers += 1;
        } else if self.filter.matches(&delivery.event) {
            self.received.matching += 1;
        } else {
            self.received.unwanted += 1;
        }
    }
}

/// Fails unless all brokers have confirmed the subscription or advertisement.
fn require_active(answer: Result<Subscribed, ClientError>) -> Result<(), Failure> {
    match answer {
        Ok(Subscribed::InForce { .. }) => Ok(()),
        Ok(Subscribed::Partial { missing }) => {
            Err(Failure::new(format!("{} brokers did not acknowledge a subscription in time", missing.len())))
        }
        Err(error) => Err(Failure::new("cannot subscribe or advertise").because(&error)),
    }
}

fn not_published(error: ClientError) -> Failure {
    Failure::new("cannot publish an event").because(&error)
}
