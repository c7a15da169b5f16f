//! The oracles, which check every delivery. This module judges best-effort events against the subscriptions in the
//! [`History`], and dispatches to the oracles of the other guarantees.
//!
//! Every occurrence in the world has a moment on the logical clock. An event's lifetime lasts until the last moment at
//! which one of its copies moved or left a broker's buffer, by being forwarded, discarded or lost in a crash.
//!
//! A required event that does not arrive is **lost** if a fault explains it, and **missed** otherwise. A missed event
//! is a bug in the brokers. Only these faults explain a loss:
//!
//! 1. The copy for the client's broker was on a link that broke or in a broker that crashed. For a leaf's client, this
//!    includes the copy for the leaf's core ancestor at publication, and a copy on its way down to the leaf. For every
//!    client, it includes a copy on its way up from a leaf.
//! 2. During the event's lifetime, there was temporarily no path from the publisher's broker, or from the broker that
//!    held the copy ([`Paths`]).
//! 3. The receipt said that the publisher's broker had not yet synchronised its subscriptions.
//!
//! No fault explains the loss of an event that has reached the client's broker.

mod ages;
mod archive;
pub(crate) mod backlogs;
pub(crate) mod bundles;
mod calls;
pub(crate) mod contract;
mod control_delay;
mod copies;
mod deletions;
pub(crate) mod durable;
pub(crate) mod fencing;
pub(crate) mod filter_sets;
mod fresh;
pub(crate) mod gaps;
pub(crate) mod groups;
pub mod history;
mod hubs;
mod leaves;
mod leftovers;
mod limits;
mod link_usage;
pub(crate) mod loss;
mod markers;
pub(crate) mod paths;
pub(crate) mod recovery;
mod regions;
pub(crate) mod reliable;
pub(crate) mod replays;
pub(crate) mod requests;
pub(crate) mod retained;
pub(crate) mod retention;
pub(crate) mod retries;
mod routes;
pub(crate) mod sessions;
pub(crate) mod shared;
mod sources;
pub(crate) mod undetectable;
pub(crate) mod unjudged;
mod uploads;
pub(crate) mod wills;

use crate::Bounds;
use crate::oracle::copies::{CopyTracker, Location};
use crate::oracle::durable::{Attempt, DurableId, DurableOracle};
use crate::oracle::groups::{GroupOracle, Member};
use crate::oracle::history::{Audience, Copies, History, number_of, numbered};
use crate::oracle::link_usage::LinkUsage;
use crate::oracle::loss::Log;
use crate::oracle::paths::Paths;
use crate::oracle::reliable::{Home, Recipient, ReliableEvent, ReliableOracle};
use crate::oracle::replays::Replays;
use crate::oracle::requests::Requests;
use crate::world::restrictions::is_permitted;
use enroute_broker::{invites_to, is_about_request, is_control};
use enroute_filter::{Event, Limits};
use enroute_types::{BrokerId, ClientId, Delivery, EventFrame, EventId, Receipt, Time};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// The outcome of a rule. A violation is a sentence without its subject.
pub(crate) type Checked = Result<(), &'static str>;

pub(crate) fn require(holds: bool, violation: &'static str) -> Checked {
    if holds { Ok(()) } else { Err(violation) }
}

/// The state of a publication.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    /// It has no reply. This is final if the broker crashed.
    Open,
    Refused,
    Published(Receipt),
}

/// A publication that has not been judged yet.
#[derive(Clone, Debug)]
struct Publication {
    number: usize,
    client: usize,
    host: usize,
    event: Event,
    /// Whether the network has been converged since the publication.
    calm: bool,
    asked: u64,
    asked_at: Time,
    last: u64,
    last_at: Time,
    outcome: Outcome,
    copies: Copies,
    /// The link crossings of all its copies.
    crossings: Vec<[usize; 2]>,
    /// The number of crossings under flooding.
    flooding: u64,
    /// The brokers that it has reached over a link between a leaf and its parent.
    visited: BTreeSet<usize>,
    /// Whether it was lost on its way up from a leaf, or in the buffer of a crashed leaf.
    lost_up: bool,
    /// The leaves below a link that lost a copy on its way down.
    lost_down: BTreeSet<usize>,
    /// The core ancestor of each leaf at publication.
    core_ancestors: BTreeMap<usize, BrokerId>,
}

/// The true state of the network, against which losses are judged.
#[derive(Clone, Copy, Debug)]
pub(crate) struct GroundTruth<'a> {
    pub(crate) paths: &'a Paths,
    /// The broker of each client.
    pub(crate) homes: &'a [(usize, BrokerId)],
    /// The ids of all brokers, by index.
    pub(crate) brokers: &'a [BrokerId],
    /// The indices of the leaves.
    pub(crate) leaves: &'a BTreeSet<usize>,
    /// The time for which a broker holds an event without a route.
    pub(crate) park: Duration,
}

impl GroundTruth<'_> {
    /// Whether the publisher's broker, and the broker that holds the copy, always had a path to the client's broker.
    fn had_path(&self, publication: &Publication, home: usize, place: Option<Location>) -> bool {
        let holder = match place {
            Some(Location::At(broker)) => self.brokers.iter().position(|&known| known == broker),
            Some(Location::OnLink | Location::Arrived | Location::Lost) | None => None,
        };
        let until = publication.last_at + self.park;
        self.paths.joined(publication.host, home, publication.asked_at, publication.last_at)
            && holder.is_none_or(|holder| self.paths.joined(holder, home, publication.asked_at, until))
    }
}

/// A publication in a converged network, whose link crossings are checked.
#[derive(Clone, Debug)]
pub(crate) struct EventPath {
    pub(crate) number: usize,
    pub(crate) host: usize,
    /// The other brokers with clients that must receive it.
    pub(crate) interested: BTreeSet<usize>,
    pub(crate) crossings: Vec<[usize; 2]>,
}

/// The expected behaviour of the whole network.
#[derive(Debug, Default)]
pub(crate) struct Oracle {
    pub(crate) history: History,
    bounds: Bounds,
    publications: BTreeMap<usize, Publication>,
    published: usize,
    numbers: BTreeMap<EventId, usize>,
    copies: CopyTracker,
    ages: Option<Vec<ages::StatedAge>>,
    pub(crate) reliable: ReliableOracle,
    pub(crate) durable: DurableOracle,
    pub(crate) replays: Replays,
    pub(crate) gap_causes: gaps::GapCauses,
    pub(crate) uploads: uploads::Uploads,
    pub(crate) groups: GroupOracle,
    pub(crate) requests: Requests,
    pub(crate) retained: retained::RetainedOracle,
    /// Set while the use of links is measured.
    pub(crate) link_usage: Option<LinkUsage>,
    pub(crate) recovery: Option<recovery::Recovery>,
    region_copies: regions::RegionCopies,
    pub(crate) refused: u64,
    pub(crate) unanswered: u64,
    /// See [`Unjudged::skipped`](unjudged::Unjudged::skipped).
    pub(crate) skipped: u64,
    /// The clients that lack each publication because they were disconnected, unless their verdicts count it.
    disconnected: BTreeMap<usize, BTreeSet<usize>>,
    pub(crate) flooding: u64,
    /// Whether the network has converged and nothing has changed since.
    pub(crate) settled: bool,
    /// Like `settled`, but only if every round trip fits into the publish timeout, so that no event may be lost.
    pub(crate) calm: bool,
    pub(crate) control_delay: control_delay::ControlDelay,
    /// The index of each broker id, as of the last convergence.
    indices: BTreeMap<BrokerId, usize>,
    pub(crate) absences: crate::world::absence::Absences,
    /// The crashed brokers, with the time of the crash.
    pub(crate) down: BTreeMap<BrokerId, Time>,
    pub(crate) failovers: BTreeMap<usize, fencing::CalmFailover>,
    /// The number of brokers that have stopped because their identity is in use.
    pub(crate) in_use: u64,
    /// Whether a message was forged, after which brokers may report impersonation.
    pub(crate) forged: bool,
}

/// Whether a frame is not followed as a copy of an event. A broker may drop housekeeping without counting a loss.
fn is_untracked(frame: &EventFrame) -> bool {
    is_about_request(frame.id) || enroute_broker::is_housekeeping(&frame.event)
}

impl Oracle {
    /// Creates the oracle for a network with these restricted brokers.
    pub(crate) fn new(bounds: Bounds) -> Oracle {
        Oracle { bounds, ..Oracle::default() }
    }

    pub(crate) fn publications(&self) -> usize {
        self.published
    }

    /// Records and numbers a best-effort publication. `core_ancestors` has the core ancestor of each leaf.
    pub(crate) fn publish(
        &mut self,
        client: usize,
        host: usize,
        now: Time,
        calm: bool,
        core_ancestors: BTreeMap<usize, BrokerId>,
        event: &Event,
    ) -> (usize, Event) {
        let (number, event) = self.number_next(event);
        let publication = Publication {
            number,
            client,
            host,
            event: event.clone(),
            calm,
            asked: self.history.moment(),
            asked_at: now,
            last: self.history.moment(),
            last_at: now,
            outcome: Outcome::Open,
            copies: Copies::default(),
            crossings: Vec::new(),
            flooding: 0,
            visited: BTreeSet::new(),
            lost_up: false,
            lost_down: BTreeSet::new(),
            core_ancestors,
        };
        self.publications.insert(number, publication);
        (number, event)
    }

    pub(crate) fn number_next(&mut self, event: &Event) -> (usize, Event) {
        let number = self.published;
        self.published += 1;
        (number, numbered(event, number))
    }

    /// Like [`Oracle::publish`], for a reliable or durable event.
    pub(crate) fn publish_reliably(
        &mut self,
        client: usize,
        host: usize,
        is_durable: bool,
        now: Time,
        event: &Event,
    ) -> (usize, Event) {
        let (number, event) = self.number_next(event);
        self.record_reliable(number, client, host, is_durable, now, event.clone());
        (number, event)
    }

    /// Records a reliable or durable publication that already has its number.
    pub(crate) fn record_reliable(
        &mut self,
        number: usize,
        client: usize,
        host: usize,
        is_durable: bool,
        now: Time,
        event: Event,
    ) {
        let (asked, answered) = (self.history.moment(), u64::MAX);
        let promised = ReliableEvent {
            client,
            host,
            is_durable,
            event,
            asked,
            time: now,
            is_calm: self.settled,
            answered,
            revived: None,
            is_forbidden: false,
            id: None,
        };
        self.reliable.publications.insert(number, promised);
    }

    /// Records the number of copies that flooding would send for a publication.
    pub(crate) fn record_flooding(&mut self, number: usize, copies: u64) {
        if let Some(publication) = self.publications.get_mut(&number) {
            publication.flooding = copies;
        }
    }

    pub(crate) fn answered(&mut self, number: usize, receipt: Receipt, now: Time) {
        let known = self.numbers.insert(receipt.id, number);
        if known.is_some_and(|known| known != number) {
            self.history.complain(format!("the id {} was assigned to two publications", receipt.id));
        }
        self.reliable.answered(number, receipt.id, self.history.moment());
        self.requests.name(receipt.id, number);
        let has_timed_out = !receipt.complete && self.control_delay.explains_timeout(now);
        if let Some(publication) = self.moved(number, now) {
            publication.outcome = Outcome::Published(receipt);
            publication.calm &= !has_timed_out;
        }
    }

    /// Whether a best-effort publication is outside the bound of its broker.
    pub(crate) fn is_forbidden(&self, number: usize) -> bool {
        let forbids = |it: &Publication| self.bounds.get(&it.host).is_some_and(|bound| !bound.may_publish(&it.event));
        self.publications.get(&number).is_some_and(forbids)
    }

    /// Records that a broker has refused a publication.
    pub(crate) fn refused(&mut self, number: usize, now: Time) {
        self.refused += 1;
        self.disconnected.remove(&number);
        self.reliable.refused(number);
        self.retained.refused(number);
        if let Some(publication) = self.moved(number, now) {
            publication.outcome = Outcome::Refused;
        }
    }

    fn moved(&mut self, number: usize, now: Time) -> Option<&mut Publication> {
        let publication = self.publications.get_mut(&number)?;
        publication.last = self.history.moment();
        publication.last_at = now;
        Some(publication)
    }

    /// The publication number of an event, which is in its payload.
    pub(crate) fn number(&mut self, id: EventId, bytes: &bytes::Bytes) -> Option<usize> {
        if let Some(&number) = self.numbers.get(&id) {
            return Some(number);
        }
        let event = Event::from_bytes(bytes.clone(), &Limits::default()).ok()?;
        let number = number_of(&event)?;
        self.numbers.insert(id, number);
        Some(number)
    }

    /// Records that a broker sends a copy to a neighbour.
    pub(crate) fn forwarded(&mut self, broker: BrokerId, hop: [usize; 2], frame: &EventFrame, now: Time) {
        if is_untracked(frame) {
            return;
        }
        if let Err(complaint) = self.copies.forwarded(broker, frame) {
            self.history.complain(complaint);
        }
        if is_control(&frame.event) {
            return;
        }
        let Some(number) = self.number(frame.id, &frame.event) else {
            return self.history.complain(format!("a broker forwarded event {}, which was never published", frame.id));
        };
        if let Some(publication) = self.moved(number, now) {
            publication.crossings.push(hop);
        }
    }

    /// Records the arrival of a copy at a broker.
    pub(crate) fn arrived(&mut self, at: BrokerId, frame: &EventFrame, now: Time) {
        if is_untracked(frame) {
            return;
        }
        self.copies.arrived(at, frame);
        self.reliable.hubs.note_announcement(at, frame, now);
        if let Some(stream) = invites_to(frame).filter(|_| frame.destinations.contains(&at)) {
            self.reliable.hear(at, stream);
        }
        self.touch(frame.id, now);
    }

    /// Records that a copy was lost with a link.
    pub(crate) fn lost(&mut self, frame: &EventFrame, now: Time) {
        if !is_untracked(frame) {
            self.copies.set(frame, Location::Lost);
            self.touch(frame.id, now);
        }
    }

    /// Records that a dead link has returned an unsent copy to its broker.
    pub(crate) fn returned(&mut self, to: BrokerId, frame: &EventFrame, now: Time) {
        if !is_untracked(frame) {
            self.copies.set(frame, Location::At(to));
            self.touch(frame.id, now);
        }
    }

    /// Records a broker's crash, which loses its copies and the events that it buffered for its uplink.
    pub(crate) fn crashed(&mut self, host: usize, broker: BrokerId, waiting: &BTreeSet<EventId>, now: Time) {
        self.down.insert(broker, now);
        self.reliable.crash(host, broker);
        self.replays.crash(host);
        for id in self.copies.crashed(host, broker) {
            self.touch(id, now);
        }
        for &id in waiting {
            self.lost_waiting(id, now);
        }
    }

    /// Extends the lifetime of an event, and returns its publication if that is still open.
    fn touch(&mut self, id: EventId, now: Time) -> Option<&mut Publication> {
        self.moved(*self.numbers.get(&id)?, now)
    }

    /// Judges the reliable and durable publications.
    pub(crate) fn judge_reliable(&mut self, homes: &[Home], joins: impl Fn(usize, usize) -> bool, logs: &[Log<'_>]) {
        self.reliable.judge(homes, &self.bounds, &joins, logs, &mut self.history);
        self.replays.judge(&self.reliable, &joins, logs, &mut self.history);
    }

    /// Records and checks a delivery.
    pub(crate) fn delivered(&mut self, to: Recipient, delivery: &Delivery, now: Time) {
        let client = to.client;
        let Some(number) = self.number(delivery.id, &delivery.event) else {
            let complaint = format!("client {client} received event {}, which was never published", delivery.id);
            return self.history.complain(complaint);
        };
        if let Some(clients) = self.disconnected.get_mut(&number) {
            clients.remove(&client);
        }
        if self.reliable.get(number).is_some() {
            return self.reliable.delivered(to, number, delivery, &mut self.history);
        }
        let Some(publication) = self.moved(number, now) else {
            self.history.verdict_mut(client).wrong += 1;
            let complaint = format!("client {client} received publication {number} after the network converged");
            return self.history.complain(complaint);
        };
        publication.copies.add(client, to.connection);
        if publication.event.as_bytes() != &delivery.event {
            self.history.complain(format!("client {client} received publication {number} with changed content"));
        }
        self.check_names(client, number, &delivery.subscriptions);
    }

    /// Records and checks a delivery from a durable subscription.
    pub(crate) fn delivered_durably(
        &mut self,
        place: &DurableId,
        client: ClientId,
        attempt: Attempt,
        delivery: &Delivery,
    ) {
        let Some(number) = self.number(delivery.id, &delivery.event) else {
            return self
                .history
                .complain(format!("a consumer received event {}, which was never published", delivery.id));
        };

        self.durable.delivered(place, client.0, number, self.reliable.get(number), attempt, &mut self.history);
    }

    /// Records and checks a delivery to a group member.
    pub(crate) fn delivered_to_group(&mut self, member: &Member, delivery: &Delivery, event: &Event) -> Option<usize> {
        let number = self.number(delivery.id, &delivery.event);
        match number {
            Some(number) => self.groups.delivered(member, number, event, &mut self.history),
            None => self.history.complain(format!("a group received event {}, which was never published", delivery.id)),
        }
        number
    }

    /// Checks that a delivery names exactly the client's current matching subscriptions.
    fn check_names(&mut self, client: usize, number: usize, given: &[Arc<str>]) {
        let Some(publication) = self.publications.get(&number) else { return };
        let mut must = BTreeSet::new();
        let mut may = BTreeSet::new();
        for subscription in self.history.matching(client, &publication.event) {
            if subscription.withdrawn.is_none() {
                may.insert(&subscription.name);
                if subscription.withdrawal_asked.is_none() {
                    must.insert(&subscription.name);
                }
            }
        }
        let names: BTreeSet<_> = given.iter().collect();
        if !names.is_superset(&must) || !names.is_subset(&may) || !given.is_sorted() {
            let complaint = format!("client {client} received publication {number} for {names:?} instead of {must:?}");
            self.history.complain(complaint);
        }
    }

    /// Records a change of the network, after which the pending publications no longer count as converged.
    pub(crate) fn disturb(&mut self) {
        (self.calm, self.settled) = (false, false);
        self.history.tick();
        for publication in self.publications.values_mut() {
            publication.calm = false;
        }
    }

    /// Judges and forgets all publications, which must no longer be in flight. Returns those of converged periods.
    ///
    /// The cost is proportional to publications x subscriptions since the last call.
    pub(crate) fn judge(&mut self, truth: GroundTruth<'_>) -> Vec<EventPath> {
        let mut crossed = Vec::new();
        for publication in std::mem::take(&mut self.publications).into_values() {
            self.flooding += publication.flooding;
            let audience = self.audience(&publication, truth);
            if let Some(clients) = self.disconnected.get_mut(&publication.number) {
                clients.retain(|client| !audience.must.contains(client));
            }
            for client in 0..self.history.clients() {
                if self.history.judge(client, publication.number, &audience, &publication.copies) {
                    self.explain(&publication, client, truth);
                }
            }
            if publication.calm {
                let Publication { number, ref event, asked, .. } = publication;
                let joined = |client: usize| truth.had_path(&publication, truth.homes[client].0, None);
                if matches!(publication.outcome, Outcome::Published(_)) {
                    self.groups.judge(number, event, asked, joined, &mut self.history);
                    // A durable subscription's consumer may reply much later, and an unreachable responder has not
                    // reported at all.
                    let is_stored = self.storing_homes(&publication.event).next().is_some();
                    if !is_stored && (0..truth.homes.len()).all(joined) {
                        self.requests.judge(publication.number, &mut self.history);
                    }
                }
                // A restricted broker sends a forbidden event in vain, so its path is not checked.
                let bound = self.bounds.get(&publication.host).cloned();
                if bound.is_none_or(|bound| bound.may_publish(&publication.event)) {
                    crossed.push(self.crossed(publication, &audience.must, truth));
                }
            }
        }
        self.history.close();
        self.region_copies.end_period();
        self.numbers.clear();
        self.copies = CopyTracker::default();
        crossed
    }

    /// The brokers at which a durable subscription or a replay wants an event.
    fn storing_homes(&self, event: &Event) -> impl Iterator<Item = usize> {
        self.durable.homes(event).chain(self.replays.homes(event))
    }

    fn crossed(&mut self, publication: Publication, must: &BTreeSet<usize>, truth: GroundTruth<'_>) -> EventPath {
        let Publication { number, host, outcome, crossings, event, core_ancestors, .. } = publication;
        if matches!(outcome, Outcome::Published(Receipt { complete: false, .. })) {
            self.history.complain(format!("publication {number} has an incomplete receipt in a converged network"));
        }
        let durable = matches!(outcome, Outcome::Published(_)).then(|| self.storing_homes(&event));
        // An event for a group travels up to the core, which assigns it to a member.
        let goes_up = matches!(outcome, Outcome::Published(_)) && truth.leaves.contains(&host);
        let top = core_ancestors.get(&host).filter(|_| goes_up && self.groups.wants(&event));
        let top = top.and_then(|top| truth.brokers.iter().position(|broker| broker == top));
        let interested = must.iter().map(|&client| truth.homes[client].0).chain(durable.into_iter().flatten());
        let interested = interested.chain(top);
        let interested = interested.filter(|&home| home != host).collect();
        EventPath { number, host, interested, crossings }
    }

    fn audience(&mut self, publication: &Publication, truth: GroundTruth<'_>) -> Audience {
        let mut audience = self.history.audience(&publication.event, [publication.asked, publication.last]);
        let may_get =
            |client: &usize| is_permitted(&self.bounds, [publication.host, truth.homes[*client].0], &publication.event);
        audience.must.retain(may_get);
        audience.may.retain(may_get);
        match publication.outcome {
            Outcome::Refused => Audience::default(),
            Outcome::Open => {
                self.unanswered += 1;
                Audience { must: BTreeSet::new(), ..audience }
            }
            // An offline leaf does not buffer requests.
            Outcome::Published(receipt)
                if receipt.id.is_request() && !publication.calm && truth.leaves.contains(&publication.host) =>
            {
                Audience { must: BTreeSet::new(), ..audience }
            }
            Outcome::Published(_) => audience,
        }
    }

    /// Classifies the absence of a required event.
    fn explain(&mut self, publication: &Publication, client: usize, truth: GroundTruth<'_>) {
        let (home, broker) = truth.homes[client];
        let Outcome::Published(receipt) = publication.outcome else { return };
        let place = match truth.leaves.contains(&home) {
            false => self.copies.place(receipt.id, broker),
            true => publication.core_ancestors.get(&home).and_then(|&top| self.copies.place(receipt.id, top)),
        };
        let was_here = home == publication.host
            || publication.visited.contains(&home)
            || self.copies.place(receipt.id, broker) == Some(Location::Arrived);
        // A loss on the way up affects every broker that the event had not reached. A loss on the way down affects the
        // leaves below.
        let lost_below = publication.lost_up || publication.lost_down.contains(&home);
        let verdict = self.history.verdict_mut(client);
        if !was_here && (place == Some(Location::Lost) || lost_below) {
            verdict.lost_with_link += 1;
        } else if !was_here && !receipt.complete {
            verdict.lost_incomplete += 1;
        } else if !was_here && !truth.had_path(publication, home, place) {
            verdict.lost_without_path += 1;
        } else {
            verdict.missed += 1;
            let (number, from) = (publication.number, publication.client);
            let asked = publication.asked_at.0;
            let last = publication.last_at.0;
            let id = receipt.id;
            self.history.complain(format!(
                "client {client} missed publication {number} of client {from}, event {id}: sent at {asked} us, last seen \
                 at {last} us, {} destinations; the copy for broker {broker} is {place:?}",
                receipt.destinations
            ));
        }
    }
}
