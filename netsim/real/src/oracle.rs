//! The oracle for real brokers, which decides which events must, may and must not reach each client.
//!
//! The simulator's oracle sees every copy on every link. This one sees only the clients' requests and deliveries. Both
//! record them in a [`History`]. Here, an event counts as in flight until the network next converges.
//!
//! A required event that does not arrive is **lost** if a fault explains it, and **missed** otherwise. A fault explains
//! it if there was no path between the two brokers at publication, if the network had not yet converged after the last
//! fault, or if another fault occurred before it next converged. A converged network without faults loses nothing,
//! unless a link has a limited bandwidth, and the publisher has had only incomplete receipts since the convergence.
//!
//! The loss of a reliable event is explained only if its publisher's broker was killed, or if there is still no path
//! between the two brokers. After a fault, a subscriber at a leaf may also get a gap that covers it.
//!
//! Brokers keep reliable and durable events during a partition, and a leaf keeps all of its own. Such an event may
//! therefore arrive after it has been judged, once, at a client that had no path then. It then no longer counts as lost.

use crate::durable::{Attachment, DurableOracle};
use enroute_client::{EventId, Gap, Mode};
use enroute_filter::Event;
use enroute_netsim::history::{Audience, Copies, History, number_of, numbered};
use enroute_netsim::{Bounds, Histogram, Verdict, is_permitted};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

/// The state of a publication.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    /// It has no reply. This is final if the broker was killed.
    Open,
    Refused,
    Published {
        complete: bool,
    },
}

#[derive(Debug)]
struct Publication {
    event: Event,
    /// Whether the network had converged and has had no fault since.
    calm: bool,
    /// Whether it has preceded the first `settle` and the first fault.
    is_early: bool,
    publisher: usize,
    host: usize,
    /// The value of [`Oracle::parts`] at publication.
    parts: Arc<[usize]>,
    mode: Mode,
    /// Whether its broker has been killed since.
    killed: bool,
    asked: u64,
    outcome: Outcome,
    /// The id from its receipt.
    id: Option<EventId>,
    copies: Copies,
    published_at: Instant,
    /// The clients that have received it.
    receivers: BTreeSet<usize>,
}

/// Selects the count of a verdict to which a loss was added.
type Loss = fn(&mut Verdict) -> &mut u64;

/// A judged publication that a broker may still hold.
#[derive(Debug)]
struct Held {
    publication: Publication,
    /// The clients that it may still reach, with the loss if it was required.
    clients: BTreeMap<usize, Option<Loss>>,
}

/// The deliveries that are expected of real brokers.
#[derive(Debug, Default)]
pub(crate) struct Oracle {
    pub(crate) history: History,
    pub(crate) durable: DurableOracle,
    pub(crate) bounds: Bounds,
    calm: bool,
    /// The connected component of each broker.
    pub(crate) parts: Arc<[usize]>,
    pub(crate) leaves: BTreeSet<usize>,
    /// Whether a link has a bandwidth, so that a publisher's wait for the subscriptions may time out.
    pub(crate) has_limited_link: bool,
    /// The clients that have had a complete receipt since the last convergence.
    synchronised: BTreeSet<usize>,
    /// The broker of each client.
    homes: Vec<usize>,
    publications: BTreeMap<usize, Publication>,
    published: usize,
    held: BTreeMap<usize, Held>,
    /// The gaps that each client has received.
    pub(crate) gaps: BTreeMap<usize, Vec<Gap>>,
    /// The deliveries that arrived after they had counted as lost.
    recovered: u64,
    pub(crate) latency: Histogram,
    pub(crate) client_latencies: Vec<Histogram>,
    pub(crate) refused: u64,
    pub(crate) unanswered: u64,
    pub(crate) partial: u64,
    /// Whether there has been a `settle` or a fault.
    is_past_start: bool,
    /// The deliveries that were lost before that.
    pub(crate) early_losses: u64,
    /// The publications that were not made, because their client was disconnected.
    pub(crate) skipped: u64,
    /// The deliveries that were not made, because the subscriber was disconnected at the publication.
    pub(crate) while_disconnected: u64,
}

impl Oracle {
    pub(crate) fn publications(&self) -> usize {
        self.published
    }

    pub(crate) fn unjudged(&self) -> usize {
        self.publications.len()
    }

    /// The total in which recovered deliveries still count as lost, so that the losses never decrease.
    pub(crate) fn total_as_judged(&self) -> Verdict {
        let total = self.history.total();
        Verdict { lost_without_path: total.lost_without_path + self.recovered, ..total }
    }

    pub(crate) fn add_client(&mut self, home: usize) {
        self.homes.push(home);
        self.client_latencies.push(Histogram::default());
        self.history.add_client();
    }

    /// Records a publication. Returns its number, and the event with that number as its payload.
    pub(crate) fn publish(&mut self, client: usize, mode: Mode, event: &Event) -> (usize, Event) {
        let number = self.published;
        self.published += 1;
        let event = numbered(event, number);
        self.durable.publish(client, self.homes[client], mode, &event, &self.bounds);
        let publication = Publication {
            event: event.clone(),
            calm: self.calm,
            is_early: !self.is_past_start,
            publisher: client,
            host: self.homes[client],
            parts: Arc::clone(&self.parts),
            mode,
            killed: false,
            asked: self.history.moment(),
            outcome: Outcome::Open,
            id: None,
            copies: Copies::default(),
            published_at: Instant::now(),
            receivers: BTreeSet::new(),
        };
        self.publications.insert(number, publication);
        (number, event)
    }

    pub(crate) fn answered(&mut self, number: usize, id: EventId, complete: bool) {
        self.durable.answered(number, id);
        if let Some(publication) = self.publications.get_mut(&number) {
            publication.outcome = Outcome::Published { complete };
            publication.id = Some(id);
            if complete {
                self.synchronised.insert(publication.publisher);
            } else if self.has_limited_link && !self.synchronised.contains(&publication.publisher) {
                publication.calm = false;
            }
        }
    }

    /// Records that a publication was refused because it matches none of the client's advertisements.
    pub(crate) fn refused(&mut self, number: usize) {
        self.refused += 1;
        if let Some(publication) = self.publications.get_mut(&number) {
            publication.outcome = Outcome::Refused;
        }
    }

    /// Records and checks a delivery.
    pub(crate) fn delivered(&mut self, client: usize, session: u64, event: &Event, given: &[Arc<str>]) {
        let Some(number) = number_of(event) else {
            let complaint = format!("client {client} received an event that was never published: {event:?}");
            return self.history.complain(complaint);
        };
        let held = self.held.get_mut(&number).and_then(|held| {
            let verdict = self.history.verdict_mut(client);
            match held.clients.remove(&client)? {
                Some(loss) => {
                    *loss(verdict) -= 1;
                    verdict.received += 1;
                    self.recovered += 1;
                }
                None => verdict.optional += 1,
            }
            Some(&mut held.publication)
        });
        let Some(publication) = held.or(self.publications.get_mut(&number)) else {
            self.history.verdict_mut(client).wrong += 1;
            let complaint = format!("client {client} received publication {number} after the network converged");
            return self.history.complain(complaint);
        };
        publication.copies.add(client, session);
        if publication.receivers.insert(client) {
            let took = publication.published_at.elapsed().as_micros() as u64;
            self.latency.add(took);
            self.client_latencies[client].add(took);
        }
        let same = publication.event.as_bytes() == event.as_bytes();
        let matching = self.history.matching(client, &publication.event);
        let names: BTreeSet<Arc<str>> = matching.map(|subscription| Arc::clone(&subscription.name)).collect();
        let fits = given.iter().all(|name| names.contains(name));
        if !fits || given.is_empty() || !given.is_sorted() {
            let complaint = format!("client {client} received publication {number} for {given:?} instead of {names:?}");
            self.history.complain(complaint);
        }
        if !same {
            self.history.complain(format!("client {client} received publication {number} with changed content"));
        }
    }

    /// Records and checks a delivery from a durable subscription.
    pub(crate) fn delivered_durably(&mut self, to: &Attachment, event: &Event, is_flagged: bool) {
        if let Some(took) = self.durable.delivered(to, event, is_flagged, &self.bounds, &mut self.history) {
            self.latency.add(took.as_micros() as u64);
            self.client_latencies[to.client].add(took.as_micros() as u64);
        }
    }

    /// Records a fault or a repair, which may lose events until the network converges. `parts` has the new connected
    /// component of each broker.
    pub(crate) fn disturb(&mut self, parts: Vec<usize>) {
        self.calm = false;
        // The first disturbance is the start of the brokers.
        self.is_past_start |= !self.parts.is_empty();
        self.parts = parts.into();
        for publication in self.publications.values_mut() {
            publication.calm = false;
        }
    }

    /// Records that a broker was killed.
    pub(crate) fn kill(&mut self, host: usize) {
        self.durable.kill(host);
        let here = self.publications.values_mut().filter(|publication| publication.host == host);
        for publication in here {
            publication.killed = true;
        }
    }

    /// Whether the network has converged and has had no fault since.
    pub(crate) fn is_calm(&self) -> bool {
        self.calm
    }

    /// Judges and forgets all publications, after the network has converged.
    ///
    /// The cost is proportional to publications x (subscriptions + clients).
    pub(crate) fn judge(&mut self) {
        self.durable.judge(&self.parts, &mut self.history);
        for (number, publication) in std::mem::take(&mut self.publications) {
            let audience = self.audience(&publication);
            let is_kept = publication.outcome != Outcome::Refused
                && (publication.mode != Mode::BestEffort || self.leaves.contains(&publication.host));
            let mut clients = BTreeMap::new();
            for client in 0..self.history.clients() {
                let is_absent = self.history.judge(client, number, &audience, &publication.copies);
                let loss = is_absent.then(|| self.explain(number, &publication, client));
                if let Some(loss) = loss {
                    *loss(self.history.verdict_mut(client)) += 1;
                    // A fault also loses the earlier events that are in flight, but these have complete receipts.
                    let is_incomplete = publication.outcome == Outcome::Published { complete: false };
                    self.early_losses += u64::from(publication.is_early && (is_incomplete || !self.is_past_start));
                }
                let may_come = is_kept && self.may_get(&publication, client);
                if may_come && !self.is_joined(&publication, client) && !publication.receivers.contains(&client) {
                    clients.insert(client, loss);
                }
            }
            if !clients.is_empty() {
                self.held.insert(number, Held { publication, clients });
            }
        }
        self.calm = true;
        self.is_past_start = true;
        self.synchronised.clear();
        self.history.close();
    }

    fn audience(&mut self, publication: &Publication) -> Audience {
        let mut audience = self.history.audience(&publication.event, [publication.asked, self.history.moment()]);
        audience.must.retain(|client| self.may_get(publication, *client));
        audience.may.retain(|client| self.may_get(publication, *client));
        match publication.outcome {
            Outcome::Refused => Audience::default(),
            Outcome::Open => {
                self.unanswered += 1;
                Audience { must: BTreeSet::new(), ..audience }
            }
            Outcome::Published { .. } => audience,
        }
    }

    /// Whether the rights of the two brokers let a publication reach a client.
    fn may_get(&self, publication: &Publication, client: usize) -> bool {
        is_permitted(&self.bounds, [publication.host, self.homes[client]], &publication.event)
    }

    /// Whether there is now a path from a publication's broker to a client.
    fn is_joined(&self, publication: &Publication, client: usize) -> bool {
        self.parts[publication.host] == self.parts[self.homes[client]]
    }

    /// Whether a client has been notified that a publication is lost, and not only delayed.
    fn has_gap(&self, publication: &Publication, client: usize) -> bool {
        let mut losses = self.gaps.get(&client).into_iter().flatten().filter(|gap| !gap.is_unreachable());
        publication.id.is_some_and(|id| losses.any(|gap| gap.after < id && id <= gap.until))
    }

    /// Classifies the absence of a required event.
    fn explain(&mut self, number: usize, publication: &Publication, client: usize) -> Loss {
        let at_leaf = self.leaves.contains(&self.homes[client]);
        if at_leaf && !publication.calm && publication.mode != Mode::BestEffort && self.has_gap(publication, client) {
            |verdict| &mut verdict.lost_and_told
        } else if publication.mode == Mode::Reliable && self.is_joined(publication, client) && !publication.killed {
            self.history.complain(format!("client {client} missed reliable publication {number}"));
            |verdict| &mut verdict.missed
        } else if publication.parts[publication.host] != publication.parts[self.homes[client]] {
            |verdict| &mut verdict.lost_without_path
        } else if publication.calm {
            let outcome = publication.outcome;
            self.history.complain(format!("client {client} missed publication {number}, which is {outcome:?}"));
            |verdict| &mut verdict.missed
        } else if publication.outcome == (Outcome::Published { complete: false }) {
            |verdict| &mut verdict.lost_incomplete
        } else {
            |verdict| &mut verdict.lost_with_link
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use enroute_filter::Filter;

    /// Advances the logical clock for the next call.
    fn then(oracle: &mut Oracle) -> &mut Oracle {
        oracle.history.tick();
        oracle
    }

    /// A converged network in which client 0 publishes at broker 0, and client 1 has an active subscription at broker
    /// 1.
    fn settled() -> Oracle {
        let mut oracle = Oracle::default();
        then(&mut oracle).disturb(vec![0, 0]);
        oracle.add_client(0);
        oracle.add_client(1);
        let number = then(&mut oracle).history.subscribe(1, "s".into(), Filter::parse("a = 1").expect("a filter"));
        then(&mut oracle).history.answer(number, true);
        then(&mut oracle).judge();
        oracle
    }

    /// Publishes a matching event, acknowledges it and delivers `copies` copies.
    fn publish(oracle: &mut Oracle, complete: bool, copies: usize) -> usize {
        let event = Event::builder().attribute("a", 1).build().expect("an event");
        let (number, event) = then(oracle).publish(0, Mode::BestEffort, &event);
        then(oracle).answered(number, id(number as u64 + 1), complete);
        for _ in 0..copies {
            deliver(oracle, &event);
        }
        number
    }

    fn id(sequence: u64) -> EventId {
        EventId { origin: enroute_client::BrokerId(1), incarnation: 1, sequence }
    }

    fn deliver(oracle: &mut Oracle, event: &Event) {
        then(oracle).delivered(1, 1, event, &[Arc::from("s")]);
    }

    #[test]
    fn duplicates_and_misses_are_violations() {
        let mut oracle = settled();
        publish(&mut oracle, true, 1);
        then(&mut oracle).judge();
        assert_eq!((oracle.history.verdicts()[1].expected, oracle.history.verdicts()[1].received), (1, 1));
        assert_eq!(oracle.history.complaints(), [""; 0]);
        publish(&mut oracle, true, 2);
        publish(&mut oracle, true, 0);
        then(&mut oracle).judge();
        assert_eq!(
            (
                oracle.history.verdicts()[1].duplicates,
                oracle.history.verdicts()[1].missed,
                oracle.history.complaints().len()
            ),
            (1, 1, 2)
        );
    }

    #[test]
    fn only_a_leaf_may_deliver_a_best_effort_event_after_a_partition_and_only_once() {
        for (leaves, received_lost_wrong) in [(vec![0], (1, 0, 1)), (vec![], (0, 1, 2))] {
            let mut oracle = Oracle { leaves: leaves.into_iter().collect(), ..settled() };
            then(&mut oracle).disturb(vec![0, 1]);
            let number = publish(&mut oracle, true, 0);
            let event = oracle.publications[&number].event.clone();
            then(&mut oracle).judge();
            then(&mut oracle).disturb(vec![0, 0]);
            deliver(&mut oracle, &event);
            deliver(&mut oracle, &event);
            let total = oracle.history.total();
            assert_eq!((total.received, total.lost(), total.wrong), received_lost_wrong);
            assert_eq!(oracle.total_as_judged().lost(), 1);
        }
    }

    #[test]
    fn a_gap_excuses_only_the_reliable_events_that_it_covers_and_only_at_a_leaf() {
        for (leaves, told_and_missed) in [(vec![1], (1, 2)), (vec![], (0, 3))] {
            let mut oracle = Oracle { leaves: leaves.into_iter().collect(), ..settled() };
            then(&mut oracle).disturb(vec![0, 0]);
            for _ in 0..3 {
                let number = publish(&mut oracle, true, 0);
                oracle.publications.get_mut(&number).expect("not judged").mode = Mode::Reliable;
            }
            oracle.gaps.insert(1, vec![Gap { after: id(1), until: id(2) }, Gap::unreachable(id(0))]);
            then(&mut oracle).judge();
            let total = oracle.history.total();
            assert_eq!((total.lost_and_told, total.missed), told_and_missed);
        }
    }

    #[test]
    fn only_a_limited_link_excuses_the_first_incomplete_receipts_in_a_converged_network() {
        for (has_limited_link, incomplete_and_missed) in [(true, (1, 2)), (false, (0, 3))] {
            let mut oracle = Oracle { has_limited_link, ..settled() };
            publish(&mut oracle, false, 0);
            publish(&mut oracle, true, 0);
            publish(&mut oracle, false, 0);
            then(&mut oracle).judge();
            let total = oracle.history.total();
            assert_eq!((total.lost_incomplete, total.missed), incomplete_and_missed);
        }
    }

    #[test]
    fn faults_excuse_losses_until_the_network_converges() {
        let mut oracle = settled();
        publish(&mut oracle, true, 0);
        then(&mut oracle).disturb(vec![0, 0]);
        publish(&mut oracle, true, 0);
        publish(&mut oracle, false, 0);
        then(&mut oracle).judge();
        let verdict = oracle.history.verdicts()[1];
        assert_eq!((verdict.lost_with_link, verdict.lost_incomplete, verdict.missed), (2, 1, 0));
        publish(&mut oracle, true, 0);
        then(&mut oracle).judge();
        assert_eq!(oracle.history.verdicts()[1].missed, 1);
        then(&mut oracle).disturb(vec![0, 1]);
        then(&mut oracle).judge();
        publish(&mut oracle, true, 0);
        then(&mut oracle).judge();
        assert_eq!((oracle.history.verdicts()[1].lost_without_path, oracle.history.verdicts()[1].missed), (1, 1));
    }

    #[test]
    fn a_subscription_that_ends_or_begins_meanwhile_may_get_the_event_and_an_earlier_one_must_not() {
        let mut oracle = settled();
        publish(&mut oracle, true, 1);
        publish(&mut oracle, true, 0);
        then(&mut oracle).history.withdraw(1, "s");
        then(&mut oracle).history.withdrawn(1, "s");
        publish(&mut oracle, true, 1);
        then(&mut oracle).judge();
        let verdict = oracle.history.verdicts()[1];
        assert_eq!((verdict.expected, verdict.optional, verdict.wrong), (0, 1, 1));
        then(&mut oracle).history.subscribe(1, "s".into(), Filter::parse("a = 1").expect("a filter"));
        publish(&mut oracle, true, 0);
        then(&mut oracle).judge();
        assert_eq!((oracle.history.verdicts()[1].expected, oracle.history.verdicts()[1].missed), (0, 0));
    }
}
