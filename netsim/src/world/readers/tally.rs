//! The readers' lines in a report. They only count; the step `check-readers` decides what is a violation.

use super::Readers;
use super::check::is_reported_lost;
use super::session::Reader;
use crate::oracle::unjudged::Awaited;
use crate::{ClientLine, Histogram, Verdict, World};
use enroute_types::ClientId;
use std::collections::BTreeMap;
use std::time::Duration;

/// What has become of an event that a reader must receive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    Awaited,
    Received,
    Lost,
}

/// The deliveries to one reader, across all its connections and seeks.
#[derive(Debug, Default)]
pub(super) struct Tally {
    /// The outcome of each expected publication, by number.
    expected: BTreeMap<usize, Outcome>,
    latency: Histogram,
}

impl Tally {
    fn verdict(&self) -> Verdict {
        let count = |outcome| self.expected.values().filter(|it| **it == outcome).count() as u64;
        let received = count(Outcome::Received);
        Verdict {
            expected: self.expected.len() as u64,
            received,
            optional: self.latency.delays().deliveries.saturating_sub(received),
            lost_and_told: count(Outcome::Lost),
            ..Verdict::default()
        }
    }
}

impl Readers {
    /// Records the first delivery of an event over a connection, if that belongs to a reader.
    pub(crate) fn count_delivery(&mut self, client: ClientId, latency: Duration) {
        if !self.are_unlisted
            && let Some(reader) = self.on(client)
        {
            reader.tally.latency.add(latency.as_micros() as u64);
        }
    }

    fn listed(&self) -> impl Iterator<Item = &Reader> {
        self.by_name.values().filter(|_| !self.are_unlisted)
    }
}

impl World {
    /// Counts the events that the readers of a converged network should have. As for a client, an event that cannot
    /// arrive yet is not expected yet.
    pub(crate) fn count_readers(&mut self) {
        if self.readers.listed().next().is_none() {
            return;
        }
        let parts = self.net.graph_with_leaves().parts();
        let mut readers = std::mem::take(&mut self.readers);
        for reader in readers.by_name.values_mut() {
            let is_connected = reader.connection.id.is_some() && self.hosts[reader.host].is_serving();
            let mut expected = std::mem::take(&mut reader.tally.expected);
            for (number, event) in self.promised(reader) {
                let outcome = if reader.model.has(number) {
                    Outcome::Received
                } else if is_reported_lost(reader, event) {
                    Outcome::Lost
                } else if is_connected && parts[event.host] == parts[reader.host] {
                    Outcome::Awaited
                } else {
                    continue;
                };
                let known = expected.entry(number).or_insert(outcome);
                if *known == Outcome::Awaited {
                    *known = outcome;
                }
            }
            reader.tally.expected = expected;
        }
        self.readers = readers;
    }

    /// The promised events that the readers have neither received nor been told to be lost.
    pub(crate) fn awaited_by_readers(&self) -> impl Iterator<Item = Awaited> {
        self.readers.by_name.values().flat_map(move |reader| {
            let has_consumer = reader.connection.id.is_some() && self.hosts[reader.host].is_serving();
            self.promised(reader)
                .filter(move |(number, event)| !reader.model.has(*number) && !is_reported_lost(reader, event))
                .map(move |(_, event)| Awaited { ends: [event.host, reader.host], has_consumer })
        })
    }

    /// The sum of the verdicts of all clients and readers.
    pub(crate) fn total_with_readers(&self) -> Verdict {
        let mut total = self.total();
        for reader in self.readers.listed() {
            total.add(&reader.tally.verdict());
        }
        total
    }

    pub(crate) fn reader_lines(&self) -> impl Iterator<Item = ClientLine> {
        self.readers.listed().map(|reader| ClientLine {
            client: reader.plan.name.to_string(),
            broker: self.hosts[reader.host].name.to_string(),
            dropped: 0,
            verdict: reader.tally.verdict(),
            delays: reader.tally.latency.delays(),
        })
    }
}
