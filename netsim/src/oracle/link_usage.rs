//! Checks the use of slow links during a catch-up, from a `measure-links` step to a `check-links` step.
//!
//! The **needed** bytes of a link come from the deliveries, not from the brokers' messages. Each event that reaches a
//! replay, or the durable subscriptions of a broker, has to cross every link between its source and that broker once,
//! in a plain event frame. The network must be a tree, so that this path is unique.

use crate::World;
use crate::oracle::paths::Graph;
use enroute_broker::Input;
use enroute_types::{BrokerId, CloseReason, Delivery, EventFrame, EventId, Time};
use std::collections::BTreeMap;
use std::time::Duration;

/// The limit on the bytes that cross a link in both directions, as a multiple of the needed bytes.
const MAX_OVERHEAD: f64 = 1.2;
/// The bytes that each connection may use to synchronise link states, subscriptions and positions.
const BYTES_PER_CONNECTION: u64 = 3_000;
/// The smallest send window is probed after this many bytes.
const PROBE_SPACING: u64 = 2 << 10;
/// The bytes that may accompany a probe: the probe, its echo, an acknowledgement and a response without events.
const BYTES_PER_PROBE: u64 = 4 * 64;
/// The events that each cut may cause to be sent again in each direction. The smallest send window holds this many.
const EVENTS_PER_CUT: u64 = 2;
/// That window holds this many bytes of smaller events. They have crossed the links before the one that is cut.
const BYTES_PER_CUT: u64 = 4 << 10;
/// The limit on the time for which links are intact until the last delivery, as a multiple of the needed time.
const MAX_SLOWDOWN: f64 = 2.0;
/// The round trips that each connection may use before events fill it.
const ROUND_TRIPS_PER_CONNECTION: u32 = 16;
/// The time that each connection may lose to redialling, batching and retries.
const TIME_PER_CONNECTION: Duration = Duration::from_secs(4);

/// The broker of a durable subscription, and the client if it has a replay instead.
type Receiver = (usize, Option<usize>);

/// The measurements since a `measure-links` step.
#[derive(Debug, Default)]
pub(crate) struct LinkUsage {
    /// The bytes that have arrived over each link.
    bytes: BTreeMap<usize, u64>,
    /// The connections that were opened over each link.
    connections: BTreeMap<usize, u32>,
    /// The frame size of each delivered event.
    deliveries: BTreeMap<(EventId, Receiver), u64>,
    /// The start of the current period in which no link is cut.
    intact_since: Option<Time>,
    /// The total length of the earlier such periods, and their number.
    intact_before: (Duration, u32),
    /// The same at the last new delivery, including the current period.
    intact_at_last_delivery: (Duration, u32),
}

impl LinkUsage {
    pub(crate) fn count_arrival(&mut self, link: usize, input: &Input) {
        *self.bytes.entry(link).or_default() += match input {
            Input::Message { message, .. } => enroute_wire::message_size(message) as u64,
            Input::Event { frame, .. } => enroute_wire::event_frame_size(frame) as u64,
            _ => 0,
        };
    }

    pub(crate) fn count_connection(&mut self, link: usize) {
        *self.connections.entry(link).or_default() += 1;
    }

    pub(crate) fn count_delivery(&mut self, receiver: Receiver, delivery: &Delivery, now: Time) {
        let (id, event) = (delivery.id, delivery.event.clone());
        let frame = EventFrame { hop_limit: 1, destinations: [id.origin].into_iter().collect(), id, event };
        if self.deliveries.insert((id, receiver), enroute_wire::event_frame_size(&frame) as u64).is_none() {
            self.intact_at_last_delivery = self.intact(now);
        }
    }

    fn intact(&self, now: Time) -> (Duration, u32) {
        let (time, periods) = self.intact_before;
        self.intact_since.map_or((time, periods), |since| (time + now.since(since), periods + 1))
    }
}

impl World {
    /// Starts measuring.
    pub(crate) fn measure_links(&mut self) {
        self.oracle.link_usage = Some(LinkUsage::default());
        self.note_cuts();
    }

    /// Records that a link has been cut or repaired.
    pub(crate) fn note_cuts(&mut self) {
        let Some(usage) = &mut self.oracle.link_usage else { return };
        if self.net.edges.iter().any(|edge| edge.cut) {
            (usage.intact_before, usage.intact_since) = (usage.intact(self.now), None);
        } else {
            usage.intact_since.get_or_insert(self.now);
        }
    }

    /// Checks that a broker closes no link once the network has had time to recover from the last cut.
    pub(crate) fn check_link_stays_up(&mut self, link: usize, reason: &CloseReason) {
        let intact_since = self.oracle.link_usage.as_ref().and_then(|usage| usage.intact_since);
        let is_recovered = intact_since.is_some_and(|since| self.now.since(since) > self.connection_time());
        if is_recovered && !matches!(reason, CloseReason::Duplicate | CloseReason::Oneself) {
            self.complain(format!("a broker closed the intact link {}: {reason}", self.link_name(link)));
        }
    }

    /// Stops measuring, and checks the bytes and the time that the deliveries have taken.
    pub(crate) fn check_links(&mut self) {
        let Some(usage) = self.oracle.link_usage.take() else { return };
        let (took, periods) = usage.intact_at_last_delivery;
        let mut needed_time = Duration::ZERO;
        // The synchronisation after a new connection crosses the other links too.
        let connections = u64::from(usage.connections.values().copied().max().unwrap_or(1));
        let cuts = u64::from(periods.saturating_sub(1));
        let largest = usage.deliveries.values().copied().max().unwrap_or(0);
        let repeated = cuts * BYTES_PER_CUT.max(EVENTS_PER_CUT * largest);
        for link in 0..self.link_count() {
            let Some(bandwidth) = self.net.edges[link].bandwidth else { continue };
            let directions = self.needed_bytes(link, &usage);
            let transfer_time = Duration::from_secs_f64(directions[0].max(directions[1]) as f64 / bandwidth as f64);
            needed_time = needed_time.max(transfer_time);
            let (needed, sent) = (directions[0] + directions[1], usage.bytes.get(&link).copied().unwrap_or(0));
            let used_directions = directions.iter().filter(|bytes| **bytes > 0).count() as u64;
            let signals = needed / PROBE_SPACING * BYTES_PER_PROBE;
            let allowance = connections * BYTES_PER_CONNECTION + used_directions * repeated + signals;
            if needed > 0 && sent > (needed as f64 * MAX_OVERHEAD) as u64 + allowance {
                let name = self.link_name(link);
                self.complain(format!("too many bytes crossed a slow link: {sent} on {name}, which needed {needed}"));
            }
        }
        if took > needed_time.mul_f64(MAX_SLOWDOWN) + self.connection_time() * periods {
            let [took, needed] = [took, needed_time].map(|time| time.as_secs_f64());
            self.complain(format!(
                "the catch-up was too slow for its links: {took:.1} s in {periods} periods, but they needed {needed:.1} s"
            ));
        }
    }

    /// Stops measuring, and checks the bytes that have crossed a link.
    pub(crate) fn expect_bytes(&mut self, link: usize, at_most: u64) {
        let Some(usage) = self.oracle.link_usage.take() else { return };
        if let Some(sent) = usage.bytes.get(&link).filter(|sent| **sent > at_most) {
            self.complain(format!("too many bytes crossed {}: {sent} instead of {at_most}", self.link_name(link)));
        }
    }

    /// The needed bytes of a link, from its first end and from its second.
    fn needed_bytes(&self, link: usize, usage: &LinkUsage) -> [u64; 2] {
        let others = self.net.edges.iter().enumerate().filter(|(number, _)| *number != link);
        let parts = Graph::new(self.hosts.len(), others.map(|(_, edge)| (edge.hosts, 1))).parts();
        let side = |host: usize| usize::from(parts[host] != parts[self.net.edges[link].hosts[0]]);
        let sides: BTreeMap<BrokerId, usize> = (0..self.hosts.len()).map(|it| (self.hosts[it].id, side(it))).collect();
        let mut needed = [0; 2];
        for ((id, (host, _)), bytes) in &usage.deliveries {
            if let Some(&from) = sides.get(&id.origin).filter(|from| **from != side(*host)) {
                needed[from] += bytes;
            }
        }
        needed
    }

    /// The time that a repaired network may take until events fill its links.
    fn connection_time(&self) -> Duration {
        let round_trip = Duration::from_micros(2 * self.net.edges.iter().map(|edge| edge.delay).sum::<u64>());
        TIME_PER_CONNECTION + round_trip * ROUND_TRIPS_PER_CONNECTION
    }

    pub(super) fn link_name(&self, link: usize) -> String {
        let [from, to] = self.net.edges[link].hosts.map(|host| &self.hosts[host].name);
        format!("{from} - {to}")
    }
}
