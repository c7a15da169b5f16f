//! Replays, which are subscriptions that start in the past, and the oracle's rule for them.
//!
//! A replay delivers each acknowledged durable event that matches and is not older than its start, once and in the
//! order of the event's source. It resumes after a reconnect without duplicates. When it reports that it has caught up,
//! each earlier event has been delivered or is covered by a gap, which may be the gap of an unreachable source. That holds
//! for every source with a log that has been connected, except for a first event on its way from another hub's leaf.
//! One that resumes from a bookmark asks no leaf, so it is owed only what its hub's archive had stored at the request.
//! A leaf that cannot reach the core does not know the sources there, so a gap that
//! reports its core broker or the leaf itself as unreachable covers them all. The module [`loss`](crate::oracle::loss)
//! has the rule for events that a log has lost.
//!
//! A retired source is no longer known. A replay that has read up to a source's goodbye is not told about the events that
//! the source has published offline since then, but must still deliver them when the source returns.

use super::sources::{self, Sources};
use crate::World;
use crate::oracle::archive::is_reported_by_archive;
use crate::oracle::history::History;
use crate::oracle::loss::{Excuse, Log};
use crate::oracle::reliable::{ReliableEvent, ReliableOracle};
use crate::oracle::undetectable::Undetectable;
use crate::oracle::unjudged::Awaited;
use crate::world::clients::PendingRequest;
use enroute_filter::{Event, Filter};
use enroute_types::{BrokerId, ClientId, Command, Delivery, EventId, Gap, Position, Time};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The subscription name of a client's replay. Scenarios cannot mistake it for a durable subscription.
pub(crate) const REPLAY: &str = "(replay)";

/// The log stores times in milliseconds, so an event this close to the start of the window is optional.
const START_TOLERANCE: Duration = Duration::from_millis(2);

/// A first event may be on its way from a leaf for this long after the leaf has lost its hub.
const TRANSIT_TIME: Duration = Duration::from_secs(30);

/// The replay of one client, across its connections.
#[derive(Debug)]
struct Replay {
    host: usize,
    filter: Filter,
    /// The time at which the client asked for it, and how far it reached back then.
    placed: Time,
    since: Duration,
    /// The moment of the request on the current connection, or `None` while the client is disconnected.
    requested: Option<u64>,
    /// The moment of its first confirmation.
    confirmed: Option<u64>,
    /// The sources that its broker knew at the request.
    known_sources: BTreeSet<usize>,
    /// The sources whose streams had reached its broker by then, and the time of that request.
    known_streams: BTreeSet<usize>,
    requested_at: Time,
    /// The time of its first bookmark.
    bookmarked_at: Option<Time>,
    received: BTreeSet<usize>,
    /// The part of those that only earlier connections have received.
    received_earlier: BTreeSet<usize>,
    /// The events that have come ahead of their order, each with its connection.
    early: BTreeMap<usize, ClientId>,
    /// The last event from each source.
    last: BTreeMap<BrokerId, EventId>,
    /// The last events of earlier runs, which the client library presents too after a gap.
    run_ends: Vec<EventId>,
    gaps: Vec<Gap>,
    /// The number of gaps that earlier connections have received.
    earlier_gaps: usize,
    /// The publications that the client's verdict counts.
    judged: BTreeSet<usize>,
}

impl Replay {
    /// Whether an event matches and lies in the window, even by the clock of its source.
    fn wants(&self, event: &ReliableEvent, clock_jumps: &[ClockJump]) -> bool {
        let jumps =
            clock_jumps.iter().filter(|jump| (jump.host == event.host || jump.has_archive) && jump.at >= event.time);
        let is_live = self.confirmed.is_some_and(|moment| !event.is_older(moment));
        let tolerance = if is_live { Duration::ZERO } else { START_TOLERANCE };
        let error = tolerance + jumps.map(|jump| jump.by).sum::<Duration>();
        event.time + self.since >= self.placed + error && self.filter.matches(&event.event)
    }
}

/// A forward step of a broker's wall clock.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClockJump {
    pub(crate) host: usize,
    pub(crate) at: Time,
    pub(crate) by: Duration,
    /// Whether the broker keeps copies of the events of others, whose ages include its downtime.
    pub(crate) has_archive: bool,
}

/// All replays.
#[derive(Debug, Default)]
pub(crate) struct Replays {
    by_client: BTreeMap<usize, Replay>,
    /// The events that replays have delivered, without repetitions.
    pub(super) deliveries: u64,
    /// For each broker, the sources with a log that it could reach in a settled network since its start.
    known_sources: BTreeMap<usize, Sources>,
    /// For each broker, the sources that had durable events when it could reach them in a settled network.
    known_streams: BTreeMap<usize, BTreeSet<usize>>,
    /// The part of those that its log has recorded, which a crash does not take.
    recorded_sources: BTreeMap<usize, Sources>,
    pub(crate) clock_jumps: Vec<ClockJump>,
    /// The incarnations that have ended with a goodbye.
    pub(crate) goodbyes: BTreeSet<(BrokerId, u64)>,
    /// The brokers that have said goodbye, and have not been in a settled and connected network since.
    pub(crate) sleepers: BTreeSet<usize>,
}

impl Replays {
    /// The clients with an active replay, and their filters.
    pub(crate) fn active(&self) -> impl Iterator<Item = (usize, &Filter)> {
        self.by_client.iter().filter(|(_, it)| it.requested.is_some()).map(|(client, it)| (*client, &it.filter))
    }

    /// The brokers at which an active replay wants an event.
    pub(crate) fn homes(&self, event: &Event) -> impl Iterator<Item = usize> {
        let active = self.by_client.values().filter(|it| it.requested.is_some());
        active.filter(|it| it.filter.matches(event)).map(|it| it.host)
    }

    pub(super) fn has_any_at(&self, host: usize) -> bool {
        self.by_client.values().any(|it| it.host == host)
    }

    /// Notes that the brokers of a settled network know the sources that they can reach.
    pub(crate) fn meet_sources(&mut self, brokers: usize, sources: &[usize], joins: impl Fn(usize, usize) -> bool) {
        for host in 0..brokers {
            self.known_sources.entry(host).or_default();
        }
        sources::extend(self.known_sources.values_mut().zip(sources::reachable(brokers, sources, joins)));
    }

    /// The sources that a broker is sure to know.
    fn known_sources(&self, host: usize) -> BTreeSet<usize> {
        self.known_sources.get(&host).map(|known| BTreeSet::clone(known)).unwrap_or_default()
    }

    pub(crate) fn has(&self, client: usize) -> bool {
        self.by_client.contains_key(&client)
    }

    pub(crate) fn confirm(&mut self, client: usize, placed: Time, moment: u64) {
        if let Some(replay) = self.by_client.get_mut(&client).filter(|replay| replay.placed == placed) {
            replay.confirmed.get_or_insert(moment);
        }
    }

    pub(crate) fn disconnect(&mut self, client: usize) {
        if let Some(replay) = self.by_client.get_mut(&client) {
            replay.requested = None;
        }
    }

    pub(crate) fn crash(&mut self, host: usize) {
        self.known_sources.insert(host, self.recorded_sources.get(&host).cloned().unwrap_or_default());
    }

    /// Notes that later replays need not expect a source.
    pub(crate) fn retire(&mut self, source: usize) {
        sources::remove(self.known_sources.values_mut().chain(self.recorded_sources.values_mut()), source);
    }

    /// Notes that a core broker's log has the sources that it knows.
    pub(crate) fn record_sources(&mut self, host: usize) {
        self.recorded_sources.insert(host, self.known_sources(host).into());
    }

    /// Keeps a replay's positions in the archives with its last events, as the client library does.
    pub(crate) fn bookmark(&mut self, client: usize, ids: &[EventId], now: Time) {
        if let Some(replay) = self.by_client.get_mut(&client) {
            replay.last.extend(ids.iter().map(|id| (id.origin, *id)));
            replay.bookmarked_at.get_or_insert(now);
        }
    }

    pub(crate) fn gap(&mut self, client: usize, gap: Gap) {
        if let Some(replay) = self.by_client.get_mut(&client) {
            replay.gaps.push(gap);
        }
    }

    /// The promised deliveries that have neither happened nor been judged.
    pub(super) fn awaited(&self, reliable: &ReliableOracle) -> impl Iterator<Item = Awaited> {
        self.by_client.values().flat_map(move |it| {
            let is_open = move |number: &usize| !it.received.contains(number) && !it.judged.contains(number);
            let awaited =
                reliable.acknowledged().filter(move |(number, event)| is_open(number) && it.wants(event, &[]));
            awaited.map(move |(_, event)| Awaited { ends: [event.host, it.host], has_consumer: it.requested.is_some() })
        })
    }

    /// Judges the replays of a settled network. `joins` says whether there is a path between two brokers.
    pub(crate) fn judge(
        &mut self,
        reliable: &ReliableOracle,
        joins: impl Fn(usize, usize) -> bool,
        logs: &[Log<'_>],
        history: &mut History,
    ) {
        self.sleepers.retain(|&sleeper| !(0..logs.len()).all(|host| joins(sleeper, host)));
        // A broker that has lost all its events may have no stream that others could know.
        let retained = reliable.acknowledged().filter(|(_, event)| logs[event.host].lost(event).is_none());
        let sources: BTreeSet<usize> = retained.map(|(_, event)| event.host).collect();
        for host in (0..logs.len()).filter(|_| !sources.is_empty()) {
            let reachable = sources.iter().filter(|&&source| joins(source, host));
            self.known_streams.entry(host).or_default().extend(reachable);
        }
        for (&client, replay) in self.by_client.iter_mut().filter(|(_, it)| it.requested.is_some()) {
            for (number, event) in reliable.acknowledged() {
                if !replay.wants(event, &[]) || !joins(event.host, replay.host) || !replay.judged.insert(number) {
                    continue;
                }
                let received = |number| replay.received.contains(&number);
                let has_left_window = !replay.wants(event, &self.clock_jumps);
                let excuse = logs[event.host].excuse(event, &replay.gaps, reliable, received);
                let excuse = if !received(number) && is_reported_by_archive(event, &replay.gaps, logs) {
                    Some(Excuse::Reported)
                } else {
                    excuse
                };
                let by_clock = has_left_window.then_some(Excuse::Undetectable(Undetectable::ClockSetForward));
                if let Some(Excuse::Undetectable(loss)) = excuse.or(by_clock).filter(|_| !received(number)) {
                    history.excuse(loss, 1);
                    continue;
                }
                let verdict = history.verdict_mut(client);
                verdict.expected += 1;
                if received(number) {
                    verdict.received += 1;
                } else if excuse.is_some() {
                    verdict.lost_and_told += 1;
                } else {
                    verdict.missed += 1;
                    history.complain(format!("the replay of client {client} missed durable publication {number}"));
                }
            }
        }
    }
}

impl World {
    /// Starts a client's replay, in place of its previous one.
    pub(crate) fn subscribe_since(&mut self, client: usize, filter: Filter, since: Duration) {
        self.end_replay(client);
        let replay = Replay {
            host: self.clients[client].host,
            filter,
            placed: self.now,
            since,
            requested: None,
            confirmed: None,
            known_sources: BTreeSet::new(),
            known_streams: BTreeSet::new(),
            requested_at: self.now,
            bookmarked_at: None,
            received: BTreeSet::new(),
            received_earlier: BTreeSet::new(),
            early: BTreeMap::new(),
            last: BTreeMap::new(),
            run_ends: Vec::new(),
            gaps: Vec::new(),
            earlier_gaps: 0,
            judged: BTreeSet::new(),
        };
        self.oracle.replays.by_client.insert(client, replay);
        self.resume_replay(client);
    }

    /// Requests a client's replay on its current connection, after the events that it has already received.
    pub(crate) fn resume_replay(&mut self, client: usize) {
        if self.clients[client].session.is_none() || !self.oracle.replays.has(client) {
            return;
        }
        self.oracle.disturb();
        let known_sources = self.sources_known_to(self.clients[client].host);
        let Replays { by_client, known_streams, .. } = &mut self.oracle.replays;
        let Some(replay) = by_client.get_mut(&client) else { return };
        replay.requested = Some(self.oracle.history.moment());
        replay.earlier_gaps = replay.gaps.len();
        replay.received_earlier.clone_from(&replay.received);
        replay.known_sources = known_sources;
        replay.known_streams = known_streams.get(&replay.host).cloned().unwrap_or_default();
        replay.requested_at = self.now;
        let since = replay.since + self.now.since(replay.placed);
        let after = replay
            .run_ends
            .iter()
            .filter(|end| replay.gaps.iter().any(|gap| gap.until.origin == end.origin))
            .chain(replay.last.values())
            .copied()
            .collect();
        let command = Command::Replay { name: REPLAY.into(), filter: replay.filter.clone(), since, after };
        let answer = PendingRequest::Replay { client, placed: replay.placed };
        self.ask(client, answer, command);
    }

    /// The sources that a broker knows. A leaf also has those that each of its possible hubs knows.
    fn sources_known_to(&self, host: usize) -> BTreeSet<usize> {
        let replays = &self.oracle.replays;
        let hubs = self.upstream_of(host).into_iter().filter(|it| !self.net.is_leaf(*it));
        let common = hubs.map(|hub| replays.known_sources(hub)).reduce(|all, own| &all & &own);
        &replays.known_sources(host) | &common.unwrap_or_default()
    }

    /// Whether the first event of a source may have been on its way from a leaf of another hub at a replay's request.
    fn may_be_in_transit(&self, replay: &Replay, source: usize) -> bool {
        let hubs = &self.oracle.reliable.hubs;
        let since = Time(replay.requested_at.0.saturating_sub(TRANSIT_TIME.as_micros() as u64));
        let own = hubs.last(replay.host).unwrap_or(self.hosts[replay.host].id);
        !replay.known_streams.contains(&source) && hubs.since(source, since).any(|hub| hub != own)
    }

    /// Whether a replay has resumed from a bookmark, and an event of a leaf had yet to reach its hub's archive.
    fn awaits_archive(&self, replay: &Replay, event: &ReliableEvent) -> bool {
        let Some(hub) = self.net.chain(replay.host).last().copied() else { return false };
        let was_stored = |at: Position| self.hosts[hub].disk.was_committed_before(at, replay.requested_at);
        replay.bookmarked_at.is_some_and(|it| it <= replay.requested_at)
            && self.net.is_leaf(event.host)
            && self.hosts[hub].has_archive
            && !self.log(hub).archived_at(&event.event).is_some_and(was_stored)
    }

    /// Ends a client's replay, if it has one.
    pub(crate) fn end_replay(&mut self, client: usize) {
        if self.oracle.replays.by_client.remove(&client).is_some() {
            self.oracle.disturb();
            self.ask(client, PendingRequest::Done, Command::Unsubscribe { name: REPLAY.into() });
        }
    }

    /// Checks and acknowledges an event that a replay delivers.
    pub(crate) fn on_replayed(&mut self, session: ClientId, at: Position, delivery: &Delivery, is_resumable: bool) {
        let client = self.clients.of(session);
        let Some((client, number)) = client.zip(self.oracle.number(delivery.id, &delivery.event)) else {
            return self.complain(format!("a replay delivered event {}, which was not requested", delivery.id));
        };
        let acknowledge = move |world: &mut World| {
            if world.clients[client].session == Some(session) {
                world.ask(client, PendingRequest::Done, Command::Acknowledge { name: REPLAY.into(), upto: at });
            }
        };
        self.later(Duration::from_millis(1), Box::new(acknowledge));
        let Some(event) = self.oracle.reliable.get(number).filter(|event| event.is_durable) else { return };
        let Some(replay) = self.oracle.replays.by_client.get_mut(&client) else { return };
        // A leaf that has reported its lost path passes the new events of other leaves on as not durable. A client does
        // not resume after those, so its next connection gets them again.
        let is_early = !is_resumable && self.net.is_leaf(replay.host) && self.net.is_leaf(event.host);
        let may_repeat = replay.early.remove(&number).is_some_and(|earlier| earlier != session);
        replay.early.extend(is_early.then_some((number, session)));
        let previous = if is_early { None } else { replay.last.insert(delivery.id.origin, delivery.id) };
        let run_of = |id: EventId| (id.incarnation, id.sequence >> 32);
        replay.run_ends.extend(previous.filter(|it| run_of(*it) != run_of(delivery.id)));
        // The positions of an abandoned branch have no order among those of the log that replaced it, or of another branch.
        let in_log = |id: EventId| self.hosts[event.host].disk.log.entries().any(|entry| entry.at == id.into());
        let is_lower = previous.filter(|previous| Position::from(*previous) > Position::from(delivery.id));
        let may_branch = |id: EventId| self.hosts[event.host].was_restored && run_of(id) != run_of(delivery.id);
        let is_disordered = is_lower.is_some_and(|previous| match in_log(previous) {
            true => in_log(delivery.id),
            false => !in_log(delivery.id) && !may_branch(previous),
        });
        // A restored source does not know where a resume token has left its log, so it may repeat its gap's events.
        let is_announced = |gap: &Gap| !gap.is_unreachable() && event.is_in(gap);
        let is_read_again = replay.received_earlier.remove(&number)
            && self.hosts[event.host].was_restored
            && replay.gaps[replay.earlier_gaps..].iter().any(is_announced);
        self.oracle.replays.deliveries += u64::from(!replay.received.contains(&number));
        let fault = if !replay.received.insert(number) && !is_read_again && !may_repeat {
            "twice"
        } else if is_disordered {
            "out of order"
        } else if !replay.filter.matches(&event.event) {
            "although it does not match"
        } else {
            return;
        };
        self.complain(format!("a replay delivered publication {number} {fault} to client {client}"));
    }

    /// Notes that a broker's log has gone back. The replays of a leaf ask only the sources that its core broker knows.
    pub(crate) fn forget_known_sources(&mut self, host: usize) {
        let is_below = |leaf: &usize| !self.net.is_leaf(host) && self.upstream_of(*leaf)[1..].contains(&host);
        let leaves: Vec<usize> = (0..self.hosts.len()).filter(is_below).collect();
        let Replays { by_client, known_sources, recorded_sources, .. } = &mut self.oracle.replays;
        recorded_sources.remove(&host);
        known_sources.remove(&host);
        let known = known_sources.iter_mut().map(|(it, known)| (it, std::sync::Arc::make_mut(known)));
        let requested = by_client.values_mut().map(|it| (&it.host, &mut it.known_sources));
        for (leaf, sources) in known.chain(requested).filter(|(it, _)| leaves.contains(it)) {
            sources.retain(|source| source == leaf);
        }
    }

    /// A broker, followed by all brokers that its path to the core can include.
    pub(crate) fn upstream_of(&self, leaf: usize) -> Vec<usize> {
        let mut above = vec![leaf];
        let mut next = 0;
        while let Some(&host) = above.get(next) {
            for edge in self.hosts[host].uplinks.edges.iter().map(|&edge| &self.net.edges[edge]) {
                if !above.contains(&edge.hosts[1]) {
                    above.push(edge.hosts[1]);
                }
            }
            next += 1;
        }
        above
    }

    /// Whether a gap reports that a leaf cannot reach the core: it names the leaf or a broker above it as unreachable.
    fn reports_no_core(&self, leaf: usize, gap: &Gap) -> bool {
        self.net.is_leaf(leaf)
            && gap.is_unreachable()
            && self.upstream_of(leaf).iter().any(|&host| self.hosts[host].id == gap.after.origin)
    }

    /// Whether a leaf has published an event in a run that follows a goodbye, and the reader's archive ends at that goodbye.
    fn is_published_asleep(&self, event: &ReliableEvent, reader: usize) -> bool {
        let Some((id, hub)) = event.id.zip(self.net.chain(reader).last().copied()) else { return false };
        self.log(hub)
            .last_archived_run(id.origin)
            .is_some_and(|run| run != id.incarnation && self.oracle.replays.goodbyes.contains(&(id.origin, run)))
    }

    /// Checks that a replay which has caught up has delivered or reported the earlier events.
    pub(crate) fn on_caught_up(&mut self, session: ClientId) {
        let client = self.clients.of(session);
        let Some((client, replay)) = client.and_then(|it| Some((it, self.oracle.replays.by_client.get(&it)?))) else {
            return self.complain(format!("connection {} has caught up without a replay", session.0));
        };
        let is_cut_off = replay.gaps[replay.earlier_gaps..].iter().any(|gap| self.reports_no_core(replay.host, gap));
        let was_away = |host: usize| self.oracle.replays.sleepers.contains(&host);
        let logs: Vec<Log> = (0..self.hosts.len()).map(|host| self.log(host)).collect();
        let is_missing = |(number, event): &(usize, &ReliableEvent)| {
            let is_due = event.was_acknowledged_by(replay.requested.unwrap_or(0))
                && replay.wants(event, &self.oracle.replays.clock_jumps);
            // Nobody can know that an unreachable source was restored, and has continued below the replay's position.
            let source = &logs[event.host];
            let is_on_lost_branch = |gap: &Gap| {
                gap.is_unreachable() && gap.after.origin == source.broker && source.losses.is_damaged(gap.after.into())
            };
            let is_reported = replay.gaps.iter().any(|gap| event.is_in(gap) || is_on_lost_branch(gap))
                || is_cut_off && event.host != replay.host;
            // The next settle judges the events that their source has lost.
            let is_available = replay.known_sources.contains(&event.host) && self.log(event.host).lost(event).is_none();
            let follows_goodbye =
                event.id.zip(replay.last.get(&self.hosts[event.host].id)).is_some_and(|(id, last)| {
                    id.incarnation != last.incarnation
                        && self.oracle.replays.goodbyes.contains(&(last.origin, last.incarnation))
                });
            is_due
                && is_available
                && !is_reported
                && !self.may_be_in_transit(replay, event.host)
                && !replay.received.contains(number)
                && !(was_away(event.host) && (follows_goodbye || self.is_published_asleep(event, replay.host)))
                && !is_reported_by_archive(event, &replay.gaps, &logs)
                && !self.awaits_archive(replay, event)
        };
        let missing = self.oracle.reliable.acknowledged().find(is_missing).map(|(number, _)| number);
        if let Some(number) = missing {
            self.complain(format!("a replay caught up without publication {number} or a gap for client {client}"));
        }
    }
}
