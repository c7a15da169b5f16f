//! The measurements that a world takes while it runs.

use super::cycles::Part;
use super::incidents::Incidents;
use super::latency::{LatencyTracker, Subscriber};
use super::load::Load;
use super::usage::Usage;
use crate::oracle::history::number_of;
use crate::wire::Volume;
use crate::world::network::link::Edge;
use crate::{Settle, Verdict};
use enroute_broker::{TrafficKind, archived_events_of, event_of, is_control};
use enroute_filter::{Event, Limits};
use enroute_types::{BrokerId, Delivery, EventFrame, LeafMessage, Message, Payload, RoutedBody, Time};
use serde::Serialize;
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

/// Messages and their bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Count {
    /// The number of messages.
    pub messages: u64,
    /// The bytes of their frames.
    pub bytes: u64,
}

impl Count {
    /// Counts one message.
    pub(crate) fn add(&mut self, bytes: u64) {
        self.messages += 1;
        self.bytes += bytes;
    }

    pub(crate) fn sum<'a>(counts: impl Iterator<Item = &'a Count> + Clone) -> Count {
        Count { messages: counts.clone().map(|it| it.messages).sum(), bytes: counts.map(|it| it.bytes).sum() }
    }

    /// The increase since an earlier count.
    pub(crate) fn minus(self, before: Count) -> Count {
        Count { messages: self.messages - before.messages, bytes: self.bytes - before.bytes }
    }
}

/// The traffic of one link, in both directions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct LinkTally {
    /// The events from the first end to the second, and in reverse.
    pub events: [u64; 2],
    /// The events that led to no subscriber. Only converged periods are checked.
    pub useless: u64,
    /// Bytes of events.
    pub event_bytes: u64,
    /// The events that a full queue dropped.
    pub dropped: u64,
    /// The longest queueing delay of an event, in microseconds.
    pub longest_wait_us: u64,
    /// Control messages.
    pub control: Count,
}

/// Everything that has crossed one link, in both directions.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Carried {
    pub(crate) volume: Volume,
    pub(crate) messages: u64,
}

/// All measurements of a run.
#[derive(Debug, Default)]
pub(crate) struct Metrics {
    /// The control messages by kind.
    pub(crate) control: BTreeMap<&'static str, Count>,
    pub(crate) events: Count,
    pub(crate) links: Vec<LinkTally>,
    pub(crate) carried: Vec<Carried>,
    /// The incomplete pages of archives, by link, side, sender and receiver.
    archive_pages: BTreeMap<(usize, usize, BrokerId, Option<BrokerId>), Vec<u8>>,
    /// The control and event bytes per second of virtual time.
    pub(crate) seconds: Vec<[u64; 2]>,
    /// The number of closed connections, by reason.
    pub(crate) closes: BTreeMap<String, u64>,
    pub(crate) load: Load,
    /// The figures for planning, if they are wanted.
    pub(crate) usage: Option<Usage>,
    pub(crate) latency: LatencyTracker,
    pub(crate) incidents: Incidents,
    /// The publications of converged periods, and their link crossings.
    pub(crate) calm_publications: u64,
    pub(crate) calm_crossings: u64,
    /// The links in the unions of their shortest paths.
    pub(crate) calm_union: u64,
    /// The links that one shared tree would have used for them.
    pub(crate) calm_tree: u64,
    /// Their paths, by cost in percent of the shortest.
    pub(crate) stretch: BTreeMap<u64, u64>,
    /// The subscriptions that were confirmed at their timeout.
    pub(crate) partial: u64,
    pub(super) settles: Vec<Settle>,
    /// The number of publications before the first convergence and the first fault.
    early_publications: usize,
    /// The lost deliveries of those, once the network has converged.
    pub(crate) early_losses: Option<u64>,
}

/// The number of seconds for which traffic is recorded individually.
const MAX_SECONDS: usize = 3_600;

impl Metrics {
    pub(crate) fn new(links: usize) -> Metrics {
        Metrics {
            links: vec![LinkTally::default(); links],
            carried: vec![Carried::default(); links],
            load: Load::new(links),
            ..Metrics::default()
        }
    }

    pub(crate) fn add_link(&mut self) {
        self.links.push(LinkTally::default());
        self.carried.push(Carried::default());
        self.load.links.push(Vec::new());
    }

    pub(crate) fn count_control(&mut self, now: Time, link: usize, message: &Message, bytes: u64) {
        self.at(now, [bytes, 0]);
        self.carried[link].messages += 1;
        self.control.entry(kind(message)).or_default().add(bytes);
        self.links[link].control.add(bytes);
    }

    /// Counts a frame of the event channel. One without a client's event is a control message of the streams.
    pub(crate) fn count_frame(&mut self, now: Time, link: usize, side: usize, frame: &EventFrame, bytes: u64) {
        self.carried[link].messages += 1;
        let Some(events) = self.published_events(link, side, frame) else {
            self.at(now, [bytes, 0]);
            self.control.entry("stream").or_default().add(bytes);
            return self.links[link].control.add(bytes);
        };
        self.at(now, [0, bytes]);
        self.events.messages += events;
        self.events.bytes += bytes;
        self.links[link].events[side] += events;
        self.links[link].event_bytes += bytes;
    }

    /// The number of clients' events that a frame carries, if it has any or a part of one. Those in a page of an archive
    /// count with its last chunk.
    fn published_events(&mut self, link: usize, side: usize, frame: &EventFrame) -> Option<u64> {
        if !is_control(&frame.event) || event_of(&frame.event, &Limits::default()).is_some() {
            return Some(1);
        }
        let way = (link, side, frame.id.origin, frame.destinations.first().copied());
        let mut page = self.archive_pages.remove(&way).unwrap_or_default();
        let collected = page.len();
        let events = archived_events_of(&frame.event, &mut page).len() as u64;
        let has_grown = page.len() > collected;
        if !page.is_empty() {
            self.archive_pages.insert(way, page);
        }
        (events > 0 || has_grown).then_some(events)
    }

    /// Counts bytes that leave one side of a link.
    pub(crate) fn count_traffic(&mut self, link: usize, side: usize, at: Time, volume: Volume, kind: TrafficKind) {
        self.carried[link].volume += volume;
        self.load.add(link, side, at, volume.bytes);
        if let Some(usage) = &mut self.usage {
            usage.count(link, side, at, volume, kind);
        }
    }

    /// The kind of a frame. Only the usage of links needs it, so other runs do not decode the frame.
    pub(crate) fn kind_of(&self, frame: &EventFrame) -> TrafficKind {
        if self.usage.is_some() { TrafficKind::of_frame(frame) } else { TrafficKind::Events }
    }

    /// Records the time that a frame spends in a link's queue.
    pub(crate) fn count_wait(
        &mut self,
        (link, edge): (usize, &Edge),
        side: usize,
        frame: &EventFrame,
        wait: Range<Time>,
    ) {
        let longest = &mut self.links[link].longest_wait_us;
        *longest = wait.end.0.saturating_sub(wait.start.0).max(*longest);
        if let Some(usage) = self.usage.as_mut().filter(|_| !can_wait_in_broker(edge, side, frame)) {
            usage.count_wait(link, side, wait.start, wait);
        }
    }

    /// Records the arrival of a frame from one side of a link.
    pub(crate) fn count_arrival(
        &mut self,
        (link, edge): (usize, &Edge),
        side: usize,
        frame: &EventFrame,
        transit: Range<Time>,
    ) {
        if let Some(usage) = self.usage.as_mut().filter(|_| can_wait_in_broker(edge, side, frame))
            && let Some(event) = event_of(&frame.event, &Limits::default())
            && let Some((number, published)) = self.latency.publication(&event)
            && usage.reach(edge.hosts[1 - side], number, transit.end)
        {
            let reached = usage.reached(edge.hosts[side], number).unwrap_or(published);
            usage.count_wait(link, side, published, reached..transit.start);
        }
    }

    pub(crate) fn count_publication(&mut self, event: &Event, now: Time) {
        self.latency.published(event, now);
        self.change_usage(|usage| usage.note_publication(now));
        if self.early_losses.is_none() && self.incidents.list.is_empty() {
            self.early_publications = number_of(event).map_or(self.early_publications, |number| number + 1);
        }
    }

    /// Records a delivery, and returns its latency unless it is a redelivery.
    pub(crate) fn count_delivery(
        &mut self,
        to: Subscriber,
        client: Option<usize>,
        delivery: &Delivery,
        at: Time,
    ) -> Option<Duration> {
        let published = self.latency.delivered(to, client, delivery, at)?;
        self.incidents.delivered(published, at);
        Some(at.since(published))
    }

    /// Changes the usage of links, if that is measured.
    pub(crate) fn change_usage(&mut self, change: impl FnOnce(&mut Usage)) {
        if let Some(usage) = &mut self.usage {
            change(usage);
        }
    }

    /// Records that a broker or a link goes down.
    pub(crate) fn note_outage(&mut self, part: Part, now: Time) {
        self.change_usage(|usage| usage.cycles.note_outage(part, now));
    }

    /// Records that a broker or a link works again, which a `settle` step may have waited for.
    pub(crate) fn note_repair(&mut self, now: Time) {
        self.change_usage(|usage| usage.cycles.include(now..now));
    }

    /// Attributes the missing publications of a period to its faults, and starts the next period. `total` has the
    /// deliveries of the whole run so far.
    pub(crate) fn end_period(&mut self, missing: Vec<usize>, publications: usize, total: Verdict) {
        if self.early_losses.is_none() {
            let early = missing.iter().filter(|number| **number < self.early_publications).count() as u64;
            // A fault also loses the earlier events that are in flight, but these have complete receipts.
            let explained = if self.incidents.list.is_empty() { total.lost() } else { total.lost_incomplete };
            self.early_losses = Some(early.min(explained));
        }
        for published in missing.into_iter().filter_map(|number| self.latency.moment(number)) {
            self.incidents.lost(published);
        }
        self.latency.end_period(publications);
        self.incidents.settled();
    }

    /// Records the result of a `settle` step. `total` has the deliveries of the whole run so far.
    pub(crate) fn record_settle(&mut self, step: usize, took: Duration, total: Verdict) {
        self.settles.push(Settle::since(&self.settles, step, took, Count::sum(self.control.values()), total));
    }

    /// Adds control and event bytes to the current second.
    fn at(&mut self, now: Time, bytes: [u64; 2]) {
        let second = (now.0 / 1_000_000) as usize;
        if second < MAX_SECONDS {
            if self.seconds.len() <= second {
                self.seconds.resize(second + 1, [0; 2]);
            }
            self.seconds[second][0] += bytes[0];
            self.seconds[second][1] += bytes[1];
        }
    }
}

/// Whether an event can wait for a link outside the link's queue: in a stream, in a log or in a leaf's offline buffer.
fn can_wait_in_broker(edge: &Edge, side: usize, frame: &EventFrame) -> bool {
    is_control(&frame.event) || edge.uplink && side == 0
}

/// The name of a control message's kind. A batch of different kinds is called "letters".
fn kind(message: &Message) -> &'static str {
    match message {
        Message::Offer { .. } => "offer",
        Message::Synced => "synced",
        Message::SyncedAck => "synced-ack",
        Message::LinkState(_) => "link-state",
        Message::Scope(_) => "scope",
        Message::Routed(batch) => {
            let mut kinds = batch.0.iter().map(|routed| kind_of_routed(&routed.body));
            let first = kinds.next().unwrap_or("letters");
            if kinds.all(|kind| kind == first) { first } else { "letters" }
        }
        Message::Leaf(message) => match message {
            LeafMessage::Attach(_) => "leaf-attach",
            LeafMessage::Path(_) => "leaf-path",
            LeafMessage::Interest(_) => "leaf-interest",
            LeafMessage::Held { .. } => "leaf-held",
            LeafMessage::Scope { .. } => "leaf-scope",
            LeafMessage::Renew { .. } | LeafMessage::Lease { .. } | LeafMessage::Revoke => "lease",
            LeafMessage::Detach(_) => "detach",
        },
    }
}

fn kind_of_routed(body: &RoutedBody) -> &'static str {
    match body {
        RoutedBody::Data { payload: Payload::Interest(_), .. } => "interest",
        RoutedBody::Data { payload: Payload::Resync { .. }, .. } => "resync",
        RoutedBody::Data { payload: Payload::Detach(_), .. } => "detach",
        RoutedBody::Ack { .. } => "ack",
        RoutedBody::Restart { .. } => "restart",
    }
}
