//! The latency from publication to delivery.

use crate::oracle::history::number_of;
use enroute_filter::{Event, Limits};
use enroute_types::{Delivery, EventId, Time};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The significant bits that a histogram keeps, which gives an error below 1 %.
const BITS: u32 = 8;

/// A histogram of durations in microseconds, with logarithmic buckets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Histogram {
    counts: BTreeMap<u64, u64>,
    count: u64,
    sum: u64,
    max: u64,
}

impl Histogram {
    /// Adds a duration.
    pub fn add(&mut self, microseconds: u64) {
        let shift = (u64::BITS - microseconds.leading_zeros()).saturating_sub(BITS);
        *self.counts.entry(microseconds >> shift << shift).or_default() += 1;
        self.count += 1;
        self.sum = self.sum.saturating_add(microseconds);
        self.max = self.max.max(microseconds);
    }

    /// The quantile at `share` / 1000.
    fn quantile(&self, share: u64) -> u64 {
        let mut left = (self.count * share).div_ceil(1_000).max(1);
        for (&duration, &count) in &self.counts {
            match left.checked_sub(count) {
                Some(rest @ 1..) => left = rest,
                Some(0) | None => return duration,
            }
        }
        self.max
    }

    /// The count of each bucket. Buckets are less than 1 % wide.
    pub fn counts(&self) -> &BTreeMap<u64, u64> {
        &self.counts
    }

    /// The number of durations whose bucket lies above a limit.
    pub(crate) fn count_above(&self, microseconds: u64) -> u64 {
        self.counts.range(microseconds.saturating_add(1)..).map(|(_, count)| count).sum()
    }

    /// The summary statistics.
    pub fn delays(&self) -> Delays {
        if self.count == 0 {
            return Delays::default();
        }
        Delays {
            deliveries: self.count,
            mean_us: self.sum / self.count,
            p50_us: self.quantile(500),
            p90_us: self.quantile(900),
            p99_us: self.quantile(990),
            max_us: self.max,
        }
    }
}

/// The latency from publication to delivery. All fields are 0 if there was no delivery.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delays {
    /// The number of measured deliveries.
    pub deliveries: u64,
    /// The mean, in microseconds.
    pub mean_us: u64,
    /// The median.
    pub p50_us: u64,
    /// The 90th percentile.
    pub p90_us: u64,
    /// The 99th percentile.
    pub p99_us: u64,
    /// The maximum.
    pub max_us: u64,
}

/// The party for which an event is meant, whichever consumer receives it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Subscriber {
    /// The plain subscriptions of a client.
    Client(usize),
    /// A durable subscription or a reader at a broker.
    Named(usize, Arc<str>),
    Group(Arc<str>),
}

/// Measures delivery latencies from the recorded publication times.
#[derive(Debug, Default)]
pub(crate) struct LatencyTracker {
    /// The time of each publication that may still be in flight, by number.
    published: BTreeMap<usize, Time>,
    /// The times of the earlier publications, because durable events can wait for longer.
    earlier: Vec<Option<Time>>,
    /// The numbers and times by event id, for events that have been delivered since the last convergence.
    known: BTreeMap<EventId, (usize, Time)>,
    /// The publications that each subscriber with acknowledgements has had, so that a redelivery is not measured.
    consumed: BTreeMap<Subscriber, BTreeSet<usize>>,
    pub(crate) last_delivery: Time,
    pub(crate) all: Histogram,
    /// The histogram of each client that has received an event.
    pub(crate) clients: BTreeMap<usize, Histogram>,
    /// The same for each subscriber, if it is wanted.
    pub(crate) subscribers: Option<BTreeMap<Subscriber, Histogram>>,
}

impl LatencyTracker {
    /// Records the publication time of a numbered event.
    pub(crate) fn published(&mut self, event: &Event, now: Time) {
        if let Some(number) = number_of(event) {
            self.published.insert(number, now);
        }
    }

    /// The time of a publication since the last convergence.
    pub(crate) fn moment(&self, number: usize) -> Option<Time> {
        self.published.get(&number).copied()
    }

    /// The number and the time of any publication.
    pub(crate) fn publication(&self, event: &Event) -> Option<(usize, Time)> {
        let number = number_of(event)?;
        Some((number, self.moment(number).or_else(|| *self.earlier.get(number)?)?))
    }

    /// The number of publications that are not yet judged.
    pub(crate) fn in_flight(&self) -> usize {
        self.published.len()
    }

    /// Records a delivery, and returns the time of the event's publication unless it is a redelivery.
    pub(crate) fn delivered(
        &mut self,
        subscriber: Subscriber,
        client: Option<usize>,
        delivery: &Delivery,
        at: Time,
    ) -> Option<Time> {
        let (number, published) = match self.known.get(&delivery.id) {
            Some(&known) => known,
            None => {
                let found = self.publication(&Event::from_bytes(delivery.event.clone(), &Limits::default()).ok()?)?;
                *self.known.entry(delivery.id).or_insert(found)
            }
        };
        let is_plain = matches!(subscriber, Subscriber::Client(_));
        if !is_plain && !self.consumed.entry(subscriber.clone()).or_default().insert(number) {
            return None;
        }
        self.last_delivery = self.last_delivery.max(at);
        let of_client = client.map(|client| self.clients.entry(client).or_default());
        let of_subscriber = self.subscribers.as_mut().map(|all| all.entry(subscriber).or_default());
        for histogram in [Some(&mut self.all), of_client, of_subscriber].into_iter().flatten() {
            histogram.add(at.since(published).as_micros() as u64);
        }
        Some(published)
    }

    /// Starts a new period after the network has converged, when the oracle has numbered so many publications.
    pub(crate) fn end_period(&mut self, publications: usize) {
        let published = std::mem::take(&mut self.published);
        self.earlier.extend((self.earlier.len()..publications).map(|number| published.get(&number).copied()));
        self.known.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_right_to_a_percent() {
        let mut histogram = Histogram::default();
        assert_eq!(histogram.delays(), Delays::default());
        for number in 1..=10_000 {
            histogram.add(number * 100);
        }
        let delays = histogram.delays();
        assert_eq!((delays.deliveries, delays.mean_us, delays.max_us), (10_000, 500_050, 1_000_000));
        for (found, right) in [(delays.p50_us, 500_000.0), (delays.p90_us, 900_000.0), (delays.p99_us, 990_000.0)] {
            assert!((found as f64 / right - 1.0).abs() < 0.01, "{found} instead of {right}");
        }
        let mut one = Histogram::default();
        one.add(7);
        assert_eq!((one.delays().p50_us, one.delays().p99_us), (7, 7));
    }
}
