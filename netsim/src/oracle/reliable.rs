//! The oracle for reliable and durable events. It is stricter than that for best-effort events, because no fault of a
//! link or an intermediate broker explains a loss.
//!
//! A client must receive every event that was published after its subscription was confirmed, even if only partially.
//! It must receive each once and in its publisher's order, or be notified of a gap that covers it. That also
//! holds at a leaf.
//!
//! The module [`loss`](crate::oracle::loss) has the rule for events that a log has lost, and
//! [`undetectable`](crate::oracle::undetectable) lists the losses that cause no gap. A durable event without a receipt is optional.
//!
//! While there is no path between the two brokers, an event is not yet missed, because it may arrive later.

use crate::Bounds;
use crate::oracle::archive::is_reported_by_archive;
use crate::oracle::gaps::ReportedGaps;
use crate::oracle::history::{History, Subscription};
use crate::oracle::hubs::Hubs;
use crate::oracle::loss::{Excuse, Log, covers};
use crate::oracle::undetectable::Undetectable;
use crate::world::restrictions::is_permitted;
use enroute_filter::Event;
use enroute_types::attribute::TTL;
use enroute_types::{BrokerId, Delivery, EventId, Gap, Time};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A reliable or durable publication.
#[derive(Clone, Debug)]
pub(crate) struct ReliableEvent {
    pub(super) client: usize,
    /// The broker at which it was published.
    pub(crate) host: usize,
    pub(crate) is_durable: bool,
    pub(crate) event: Event,
    /// The moment and the time of the publication.
    pub(super) asked: u64,
    pub(crate) time: Time,
    /// Whether the network had converged at that time.
    pub(crate) is_calm: bool,
    /// The moment of the receipt.
    pub(super) answered: u64,
    /// The moment at which a restore last brought it back. It can follow the events that were published in its absence.
    pub(crate) revived: Option<u64>,
    /// Whether the rule of a leaf's parent has stopped it.
    pub(crate) is_forbidden: bool,
    /// The event id from the receipt. It stays `None` if the broker crashed first.
    pub(crate) id: Option<EventId>,
}

impl ReliableEvent {
    pub(crate) fn was_acknowledged_by(&self, moment: u64) -> bool {
        self.answered < moment
    }

    /// Whether it was published before a moment.
    pub(crate) fn is_older(&self, moment: u64) -> bool {
        self.asked <= moment
    }

    /// Whether its time to live has ended.
    pub(crate) fn has_expired(&self, now: Time) -> bool {
        let ttl = self.event.get(TTL).and_then(|ttl| ttl.as_i64());
        ttl.is_some_and(|ttl| now.since(self.time).as_secs() as i64 >= ttl)
    }

    /// Whether it has a receipt and lies in a gap.
    pub(crate) fn is_in(&self, gap: &Gap) -> bool {
        self.id.is_some_and(|id| covers(gap, id.origin, id.into()))
    }

    /// The key of its ordering guarantee: the publisher, and whether the event is durable.
    pub(crate) fn order(&self) -> (usize, bool) {
        (self.client, self.is_durable)
    }

    /// The name of its guarantee in violations.
    pub(crate) fn kind(&self) -> &'static str {
        if self.is_durable { "durable" } else { "reliable" }
    }
}

/// The reliable and durable publications and their deliveries. Client connections are identified by number.
#[derive(Debug, Default)]
pub(crate) struct ReliableOracle {
    pub(crate) publications: BTreeMap<usize, ReliableEvent>,
    /// The pairs of connection and delivered publication.
    deliveries: BTreeSet<(u64, usize)>,
    /// The last publication per connection and publisher, with durable events tracked separately.
    last: BTreeMap<(u64, usize, bool), usize>,
    gaps: BTreeMap<u64, ReportedGaps>,
    /// The streams that brokers have learnt of, as the source, its incarnation and the receiving broker.
    known_streams: BTreeSet<(BrokerId, u64, BrokerId)>,
    /// The durable publications that each broker has delivered from its stream since it started.
    read: BTreeSet<(usize, usize)>,
    pub(crate) hubs: Hubs,
    /// The brokers that have been retired, each with the moment of the last request.
    pub(crate) retired: BTreeMap<usize, u64>,
    /// The pairs of client and publication whose verdict is final.
    judged: BTreeSet<(usize, usize)>,
}

/// A connected client at the time of convergence.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Home {
    pub(crate) client: usize,
    pub(crate) host: usize,
    pub(crate) on_leaf: bool,
    pub(crate) broker: BrokerId,
    pub(crate) connection: u64,
}

impl Home {
    /// Whether the client must receive an event that was published at a broker at a moment.
    pub(super) fn is_owed(&self, source: usize, event: &Event, asked: u64, bounds: &Bounds, history: &History) -> bool {
        let claims =
            |it: &Subscription| it.withdrawal_asked.is_none() && it.answered.is_some_and(|moment| moment < asked);
        history.matching(self.client, event).any(claims) && is_permitted(bounds, [source, self.host], event)
    }
}

/// The receiver of a delivery.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Recipient {
    pub(crate) client: usize,
    pub(crate) host: usize,
    pub(crate) connection: u64,
}

/// The outcome of a publication for a client that must receive it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    Delivered,
    Reported,
    Undetectable(Undetectable),
    Missing,
}

impl ReliableOracle {
    pub(crate) fn get(&self, number: usize) -> Option<&ReliableEvent> {
        self.publications.get(&number)
    }

    /// The numbers of all reliable and durable publications.
    pub(crate) fn numbers(&self) -> impl Iterator<Item = usize> {
        self.publications.keys().copied()
    }

    /// The durable publications that have a receipt.
    pub(crate) fn acknowledged(&self) -> impl Iterator<Item = (usize, &ReliableEvent)> {
        let acknowledged = self.publications.iter().filter(|(_, it)| it.is_durable && it.id.is_some());
        acknowledged.map(|(&number, it)| (number, it))
    }

    pub(crate) fn answered(&mut self, number: usize, id: EventId, moment: u64) {
        if let Some(publication) = self.publications.get_mut(&number) {
            (publication.id, publication.answered) = (Some(id), moment);
        }
    }

    /// Notes the events that a restore of their broker has brought back.
    pub(crate) fn revive(&mut self, host: usize, moment: u64, is_back: impl Fn(&ReliableEvent) -> bool) {
        for publication in self.publications.values_mut().filter(|it| it.host == host && it.is_durable) {
            if is_back(publication) {
                publication.revived = Some(moment);
            }
        }
    }

    pub(crate) fn refused(&mut self, number: usize) {
        self.publications.remove(&number);
    }

    /// Notes that the rule of a leaf's parent has stopped a publication.
    pub(crate) fn forbid(&mut self, number: usize) {
        if let Some(publication) = self.publications.get_mut(&number) {
            publication.is_forbidden = true;
        }
    }

    /// Whether an event precedes the retirement of its source, and a gap reports its loss.
    pub(super) fn is_given_up(&self, event: &ReliableEvent, gaps: &[Gap]) -> bool {
        self.retired.get(&event.host).is_some_and(|moment| event.is_older(*moment))
            && gaps.iter().any(|gap| !gap.is_unreachable() && event.is_in(gap))
    }

    pub(crate) fn has_delivered(&self, connection: u64, number: usize) -> bool {
        self.deliveries.contains(&(connection, number))
    }

    /// The brokers at which durable events were published.
    pub(crate) fn durable_sources(&self) -> BTreeSet<usize> {
        let durable = self.publications.values().filter(|publication| publication.is_durable);
        durable.map(|publication| publication.host).collect()
    }

    /// Records that a broker learns of a stream. It ignores the stream if it knows a later incarnation of the source.
    pub(crate) fn hear(&mut self, at: BrokerId, (source, incarnation): (BrokerId, u64)) {
        let later = self.known_streams.range((source, incarnation + 1, BrokerId(0))..);
        if !later.take_while(|(origin, ..)| *origin == source).any(|(_, _, by)| *by == at) {
            self.known_streams.insert((source, incarnation, at));
        }
    }

    /// Whether a broker has learnt of the reliable stream that has an event.
    pub(crate) fn has_heard(&self, at: BrokerId, id: EventId) -> bool {
        self.known_streams.contains(&(id.origin, id.incarnation, at))
    }

    /// Whether any broker remembers the reliable stream that has an event.
    pub(super) fn is_stream_known(&self, id: EventId) -> bool {
        self.known_streams.iter().any(|(source, run, _)| (*source, *run) == (id.origin, id.incarnation))
    }

    /// Records a broker's crash, in which it forgets all streams.
    pub(crate) fn crash(&mut self, host: usize, broker: BrokerId) {
        self.read.retain(|(at, _)| *at != host);
        self.known_streams.retain(|(_, _, at)| *at != broker);
    }

    /// Whether a broker has delivered a durable publication since it started.
    pub(crate) fn has_read(&self, host: usize, number: usize) -> bool {
        self.read.contains(&(host, number))
    }

    /// Records a gap notification.
    pub(crate) fn gap(&mut self, connection: u64, gap: Gap, moment: u64) {
        self.gaps.entry(connection).or_default().add(gap, moment);
    }

    /// Records and checks a delivery.
    pub(crate) fn delivered(
        &mut self,
        to: Recipient,
        number: usize,
        Delivery { id, subscriptions: names, .. }: &Delivery,
        history: &mut History,
    ) {
        let Some(publication) = self.publications.get(&number) else { return };
        let Recipient { client, host, connection } = to;
        if publication.is_durable {
            self.read.insert((host, number));
        }
        if let Some(gaps) = self.gaps.get_mut(&connection) {
            gaps.note_delivery(id.origin, publication);
        }
        let kind = publication.kind();
        if !self.deliveries.insert((connection, number)) {
            history.verdict_mut(client).duplicates += 1;
            history.complain(format!("client {client} received {kind} publication {number} twice"));
        }
        let last = self.last.insert((connection, publication.client, publication.is_durable), number);
        if let Some(last) = last.filter(|&last| last > number && publication.revived.is_none()) {
            history.complain(format!("client {client} received {kind} publication {number} after {last}"));
        }
        let current = history.matching(client, &publication.event).filter(|it| it.withdrawn.is_none());
        let current: BTreeSet<Arc<str>> = current.map(|subscription| subscription.name.clone()).collect();
        if names.is_empty() || !names.iter().all(|name| current.contains(name)) {
            history.complain(format!(
                "client {client} received {kind} publication {number} for {names:?}, not {current:?}"
            ));
        }
    }

    /// Judges the publications of a converged network. `joins` says whether there is a path between two brokers.
    pub(crate) fn judge(
        &mut self,
        homes: &[Home],
        bounds: &Bounds,
        joins: impl Fn(usize, usize) -> bool,
        logs: &[Log<'_>],
        history: &mut History,
    ) {
        // A client that only publishes has nothing to be judged.
        let has_received =
            |it: &Home| self.deliveries.range((it.connection, 0)..=(it.connection, usize::MAX)).next().is_some();
        let subscribers =
            Vec::from_iter(homes.iter().filter(|it| history.has_subscribed(it.client) || has_received(it)));
        for (&number, publication) in &self.publications {
            let Some(id) = publication.id else { continue };
            for &home in &subscribers {
                if self.judged.contains(&(home.client, number)) || !joins(publication.host, home.host) {
                    continue;
                }
                let may_get = is_permitted(bounds, [publication.host, home.host], &publication.event);
                let must = home.is_owed(publication.host, &publication.event, publication.asked, bounds, history);
                if !must && !self.deliveries.contains(&(home.connection, number)) {
                    self.judged.insert((home.client, number));
                    continue;
                }
                let outcome = self.outcome(home, number, publication, id, logs);
                if let Outcome::Undetectable(loss) = outcome {
                    history.excuse(loss, must.into());
                }
                let must = must && !matches!(outcome, Outcome::Undetectable(_));
                let verdict = history.verdict_mut(home.client);
                verdict.expected += u64::from(must);
                match outcome {
                    Outcome::Delivered if !may_get => verdict.wrong += 1,
                    Outcome::Delivered if must => verdict.received += 1,
                    Outcome::Delivered => verdict.optional += 1,
                    _ if !must => {}
                    Outcome::Undetectable(_) => {}
                    Outcome::Reported => verdict.lost_and_told += 1,
                    Outcome::Missing => {
                        verdict.missed += 1;
                        let (client, kind) = (home.client, publication.kind());
                        history.complain(format!("client {client} missed {kind} publication {number}, event {id}"));
                    }
                }
                self.judged.insert((home.client, number));
            }
        }
        for home in homes {
            let is_reachable = |source| (0..logs.len()).any(|it| logs[it].broker == source && joins(it, home.host));
            if let Some(gaps) = self.gaps.get_mut(&home.connection) {
                gaps.note_convergence(is_reachable, history.moment());
            }
        }
    }

    /// The publications that a client must receive, and that are neither delivered nor judged.
    pub(super) fn awaited_by(
        &self,
        home: Home,
        bounds: &Bounds,
        history: &History,
    ) -> impl Iterator<Item = (usize, &ReliableEvent)> {
        self.publications.iter().map(|(number, it)| (*number, it)).filter(move |(number, it)| {
            home.is_owed(it.host, &it.event, it.asked, bounds, history)
                && !self.judged.contains(&(home.client, *number))
                && !self.deliveries.contains(&(home.connection, *number))
        })
    }

    fn outcome(
        &self,
        home: &Home,
        number: usize,
        publication: &ReliableEvent,
        id: EventId,
        logs: &[Log<'_>],
    ) -> Outcome {
        let gaps: Vec<Gap> = self.gaps.get(&home.connection).iter().flat_map(|it| it.open_for(publication)).collect();
        let (log, received) = (&logs[publication.host], |number| self.deliveries.contains(&(home.connection, number)));
        if received(number) {
            Outcome::Delivered
        } else if home.on_leaf
            && (self.is_given_up(publication, &gaps) || is_reported_by_archive(publication, &gaps, logs))
        {
            // A leaf's feed may come from an archive, and does not wait for a retired source.
            Outcome::Reported
        } else if publication.is_durable {
            match log.excuse(publication, &gaps, self, received) {
                Some(Excuse::Reported) => Outcome::Reported,
                Some(Excuse::Undetectable(loss)) => Outcome::Undetectable(loss),
                None => Outcome::Missing,
            }
        } else if gaps.iter().any(|gap| publication.is_in(gap)) {
            Outcome::Reported
        } else if !self.has_heard(home.broker, id) && log.lacks_marker(publication) {
            Outcome::Undetectable(Undetectable::MissingMarker)
        } else {
            Outcome::Missing
        }
    }
}
