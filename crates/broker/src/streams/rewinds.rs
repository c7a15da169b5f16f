//! Rewinds, which bring slow clients their [postponed](crate::overlay::subscribers::Postponed) durable events.
//!
//! 1. A rewind is one replay of the client's ranges, with a cover of its filters. It begins when the client reads again.
//! 2. The client gets one **batch** for each request of the driver, so no queue has to drop any of these events.
//! 3. A range ends when the replay has reached its last event. Nothing beyond that is delivered, so each source keeps its
//!    order without duplicates.
//! 4. The replay's gaps and delays go to the client if they concern a range. The rest of a retired source is a gap.
//!    MQTT has no message for a gap, so such a client's connection is closed.
//! 5. Each rewind holds events in memory, so only a limited number run. If more clients need one, they take turns.

use super::base::Base;
use super::gaps::{Audience, Cause, report};
use super::replay::{Key, Namespace, Reach, Relay, ReplayOptions, ReplayRequest, Replays, Selection};
use crate::context::{Context, Crossing, Received, Receiver, Subsystem, Timer, Waiter};
use crate::envelope::{Stream, event_id};
use crate::output::Output;
use crate::overlay::interest::Network;
use crate::overlay::subscribers::{Clients, Postponed};
use crate::{ClientId, EventId, Gap, Position, RequestId, Time};
use enroute_covering::filter_covers;
use enroute_filter::{Event, Filter};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

/// The size of a batch. Its last event may exceed that.
const BATCH_BYTES: usize = 64 << 10;
/// The size that a delivery has besides its event.
const DELIVERY_BYTES: usize = 64;
/// The interval at which rewinds notice retired sources and refused relays, and the shortest turn.
const REVIEW_INTERVAL: Duration = Duration::from_secs(10);
const MAX_RUNNING: usize = 256;

/// The client's subscriptions are its interest, and its ranges need no question to any leaf.
const OPTIONS: ReplayOptions =
    ReplayOptions { reads_archive: true, only_durable: true, holds_events: true, ..ReplayOptions::MINIMAL };

/// The rewinds of all clients.
#[derive(Debug, Default)]
pub(crate) struct Rewinds {
    running: BTreeMap<ClientId, Rewind>,
    /// The clients that wait for their turn, in order.
    waiting: VecDeque<ClientId>,
    /// The clients that wait for a batch, each with the bytes that it still has room for.
    room: BTreeMap<ClientId, usize>,
    /// The clients for which something has changed in the current input.
    due: BTreeSet<ClientId>,
}

#[derive(Debug)]
struct Rewind {
    filter: Filter,
    /// The results of the replay that the client has not got yet.
    results: VecDeque<Received>,
    is_caught_up: bool,
    /// Whether its ranges are to be compared with the replay's positions, which takes time for each source.
    is_comparison_due: bool,
    begun_at: Time,
}

/// The owners that a rewind uses.
pub(crate) struct Lower<'a, 'b> {
    pub(crate) clients: &'a mut Clients,
    pub(crate) replays: &'a mut Replays,
    pub(crate) base: &'a mut Base<'b>,
}

fn key_of(client: ClientId) -> Key {
    (Namespace::of_subsystem(Subsystem::Rewind(client)), client.0.to_string().into())
}

impl Rewinds {
    /// Handles the events that a client's queue has given back. A running replay may have passed them.
    pub(crate) fn on_postponed(
        &mut self,
        client: ClientId,
        events: &[(EventId, Time)],
        lower: &mut Lower,
        net: &mut Network,
    ) {
        if lower.clients.postpone(client, events, net.cx.now) {
            self.restart(client, lower, net);
        }
    }

    /// Handles the request for a client's next batch.
    pub(crate) fn on_reading(&mut self, client: ClientId) {
        self.room.insert(client, BATCH_BYTES);
        self.due.insert(client);
    }

    /// Handles a new filter of a client, whose later events extend the ranges too.
    pub(crate) fn on_subscribed(&mut self, client: ClientId, name: &str, lower: &mut Lower, net: &mut Network) {
        let filters = self.running.get(&client).zip(lower.clients.filter_of(client, name));
        if filters.is_some_and(|(rewind, filter)| !filter_covers(&rewind.filter, filter)) {
            self.restart(client, lower, net);
        }
    }

    /// Forgets a client's postponed events, because it has no subscription any more.
    pub(crate) fn end(&mut self, client: ClientId, lower: &mut Lower, net: &mut Network) {
        lower.clients.postponed.remove(&client);
        self.room.remove(&client);
        self.waiting.retain(|waiting| *waiting != client);
        self.stop(client, lower, net);
    }

    fn restart(&mut self, client: ClientId, lower: &mut Lower, net: &mut Network) {
        self.stop(client, lower, net);
        self.due.insert(client);
    }

    fn stop(&mut self, client: ClientId, lower: &mut Lower, net: &mut Network) {
        if self.running.remove(&client).is_some() {
            net.interest.drop_waits_of_subsystem(Subsystem::Rewind(client), &mut net.cx);
            lower.replays.end_replay(&key_of(client), lower.base, net);
            net.cx.queues.rewinds.retain(|(of, _)| *of != client);
        }
    }

    #[inline]
    pub(crate) fn has_work(&self, cx: &Context) -> bool {
        !self.due.is_empty()
            || cx.queues.has_any_for_rewinds()
            || !self.waiting.is_empty() && self.running.len() < MAX_RUNNING
    }

    /// Takes the results of the replays, and serves the clients that have room.
    pub(crate) fn run(&mut self, lower: &mut Lower, net: &mut Network) {
        for gap in std::mem::take(&mut net.cx.queues.durable_gaps) {
            for (client, rest) in lower.clients.note_durable_gap(gap, &mut net.cx) {
                report_loss(client, rest, lower.clients, &mut net.cx);
            }
        }
        self.due.extend(net.cx.queues.abandoned_ranges.drain(..));
        for (client, received) in std::mem::take(&mut net.cx.queues.rewinds) {
            if let Some(rewind) = self.running.get_mut(&client) {
                rewind.results.push_back(received);
                self.due.insert(client);
            }
        }
        for client in std::mem::take(&mut self.due) {
            self.serve(client, lower, net);
        }
        while self.running.len() < MAX_RUNNING
            && let Some(client) = self.waiting.pop_front()
        {
            self.serve(client, lower, net);
        }
    }

    fn serve(&mut self, client: ClientId, lower: &mut Lower, net: &mut Network) {
        let Some(mut postponed) = lower.clients.postponed.remove(&client) else { return self.end(client, lower, net) };
        if !postponed.abandoned.is_empty() {
            self.stop(client, lower, net);
        }
        for gap in postponed.abandoned.drain(..) {
            report_loss(client, gap, lower.clients, &mut net.cx);
        }
        if let Some(room) = self.room.get_mut(&client).filter(|room| **room > 0) {
            if self.running.len() < MAX_RUNNING || self.running.contains_key(&client) {
                let begin = || Rewind::begin(client, &postponed, lower, net);
                if !self.running.entry(client).or_insert_with(begin).deliver(client, &mut postponed, room, lower, net) {
                    self.restart(client, lower, net);
                }
            } else if !self.waiting.contains(&client) {
                self.waiting.push_back(client);
            }
        }
        for rest in postponed.skipped.drain(..) {
            lower.clients.note_skipped(client, rest);
        }
        if postponed.ranges.is_empty() {
            net.cx.check_delays_soon();
            self.end(client, lower, net);
        } else {
            lower.clients.postponed.insert(client, postponed);
        }
    }

    /// Ends turns, and looks for what no result of a replay announces.
    pub(crate) fn review(&mut self, lower: &mut Lower, net: &mut Network) {
        let mut running = Vec::from_iter(self.running.iter().map(|(client, it)| (it.begun_at, *client)));
        running.sort_unstable();
        let successors = self.waiting.len();
        for (place, (begun_at, client)) in running.into_iter().enumerate() {
            let key = key_of(client);
            if place < successors && net.cx.now.since(begun_at) >= REVIEW_INTERVAL {
                self.stop(client, lower, net);
                self.waiting.push_back(client);
                continue;
            }
            if lower.replays.relay_of(&key).is_some_and(Relay::needs_new_request) {
                lower.replays.ask_relay_about(&key, [], net);
            }
            self.running.entry(client).and_modify(|rewind| rewind.is_comparison_due = true);
            self.due.insert(client);
        }
        net.cx.timers.set(Timer::ReviewRewinds, (!self.running.is_empty()).then_some(net.cx.now + REVIEW_INTERVAL));
    }

    /// The replay that is to bring a client's postponed events, if it runs.
    pub(crate) fn replay_of(&self, client: ClientId) -> Option<Key> {
        self.running.contains_key(&client).then(|| key_of(client))
    }
}

impl Rewind {
    fn begin(client: ClientId, postponed: &Postponed, lower: &mut Lower, net: &mut Network) -> Rewind {
        let filter = lower.clients.cover_of(client);
        let after = postponed.ranges.iter().map(|(source, range)| (*source, range.after)).collect();
        let request = ReplayRequest {
            receiver: Receiver::Internal(Subsystem::Rewind(client)),
            name: key_of(client).1,
            selection: Selection { filter: filter.clone(), since: Duration::ZERO, after },
            options: OPTIONS,
        };
        if postponed.ranges.keys().all(|source| *source == net.cx.identity.id) {
            lower.replays.replay_without_relay(request, lower.base, net);
        } else {
            lower.replays.on_replay(request, RequestId(0), lower.base, net);
        }
        net.cx.timers.start(Timer::ReviewRewinds, net.cx.now + REVIEW_INTERVAL);
        Rewind { filter, results: VecDeque::new(), is_caught_up: false, is_comparison_due: false, begun_at: net.cx.now }
    }

    /// Passes results on while the client has room, and ends the ranges that are complete. Returns false if the replay
    /// has to start again.
    fn deliver(
        &mut self,
        client: ClientId,
        postponed: &mut Postponed,
        room: &mut usize,
        lower: &mut Lower,
        net: &mut Network,
    ) -> bool {
        let mut taken = None;
        while *room > 0
            && let Some(received) = self.results.pop_front()
        {
            match received {
                Received::Event { at, id, event, age, .. } => {
                    taken = Some(at);
                    let Some(dated) = pass(postponed, id) else { continue };
                    let Ok(event) = Event::from_bytes(event, &net.cx.config.limits) else { continue };
                    let names = lower.clients.matching_names(client, &event, dated);
                    if !names.is_empty() {
                        let bytes = event.as_bytes().len() + names.iter().map(|name| name.len()).sum::<usize>();
                        *room = room.saturating_sub(DELIVERY_BYTES + bytes);
                        // The original counts as this reader's memory until it is dropped.
                        let event = event.unshared();
                        net.cx.out.push(Output::Rewound { client, id, event, subscriptions: names.into(), age });
                    }
                }
                // A replay that has chosen to ask a source does not return to the archive, but a new one reads that.
                Received::Gap(gap, _) if gap.is_unreachable() && is_newly_absent(postponed, gap) => {
                    // One new replay serves all sources that are absent now.
                    for received in &self.results {
                        if let Received::Gap(gap, _) = received
                            && gap.is_unreachable()
                        {
                            is_newly_absent(postponed, *gap);
                        }
                    }
                    return false;
                }
                Received::Gap(gap, crossing) => pass_gap(client, postponed, gap, crossing, lower.clients, &mut net.cx),
                Received::CaughtUp => {
                    self.is_caught_up = true;
                    self.is_comparison_due = true;
                }
                Received::Copy { .. } | Received::Reply => {}
            }
        }
        // The replay's positions include the results that still wait.
        if self.is_comparison_due
            && self.results.is_empty()
            && !net.cx.queues.rewinds.iter().any(|(of, _)| *of == client)
        {
            self.is_comparison_due = false;
            postponed.ranges.retain(|&source, range| {
                let rest = range.rest(source);
                let is_over = self.is_over(client, rest, range.extended_at, lower, net);
                postponed.skipped.extend(is_over.then_some(rest));
                !is_over
            });
        }
        if let Some(upto) = taken.filter(|_| !postponed.ranges.is_empty()) {
            lower.replays.acknowledge_replay(&key_of(client), upto, lower.base, net);
        }
        true
    }

    /// Whether the replay brings nothing more of a range, whose last event may have expired or lost its subscription.
    fn is_over(&self, client: ClientId, rest: Gap, since: Time, lower: &mut Lower, net: &mut Network) -> bool {
        let (key, Base { journal, pacer, sources, readers }) = (key_of(client), &mut *lower.base);
        if lower.replays.has_passed_in_archive(&key, rest.until, journal) {
            return true;
        }
        match lower.replays.reach(&key, rest.until, since, (readers, sources, journal), net) {
            Reach::Reached => return true,
            // The archive may be about to bring the last events of a retired leaf.
            Reach::Retired(_) if self.is_caught_up && !lower.replays.archive.is_catching_up() => {
                report_loss(client, rest, lower.clients, &mut net.cx);
                return true;
            }
            Reach::Absent(_) => lower.replays.inquire_about(&key, rest.until.origin, pacer, net),
            Reach::Retired(_) | Reach::Behind | Reach::Unknown => {}
        }
        false
    }
}

/// Moves a range to an event of the replay. If the event is part of that range, returns its date.
fn pass(postponed: &mut Postponed, id: EventId) -> Option<Time> {
    let at = Position::from(id);
    let range = postponed.ranges.get_mut(&id.origin).filter(|range| range.after < at)?;
    let dated = (at <= range.last).then(|| range.date_of(at));
    postponed.skipped.extend(dated.is_none().then(|| range.rest(id.origin)));
    range.after = at;
    if range.last <= at {
        postponed.ranges.remove(&id.origin);
    }
    dated
}

/// Notes that the source of a range is unreachable. Returns false if an earlier replay has stopped at the same position.
fn is_newly_absent(postponed: &mut Postponed, gap: Gap) -> bool {
    let range = postponed.ranges.get_mut(&gap.after.origin);
    range.is_some_and(|range| range.absent_at.replace(range.after) != Some(range.after))
}

/// Reports a gap of the replay, as far as it concerns a range. The client gets all others as if it had kept up.
fn pass_gap(
    client: ClientId,
    postponed: &mut Postponed,
    gap: Gap,
    crossing: Option<Crossing>,
    clients: &Clients,
    cx: &mut Context,
) {
    let source = gap.until.origin;
    let Some(range) = postponed.ranges.get(&source).filter(|range| Position::from(gap.after) < range.last) else {
        return;
    };
    if !gap.is_unreachable() {
        let until = gap.until.min(event_id(source, range.last));
        report_loss(client, Gap { until, ..gap }, clients, cx);
        if let Some(crossing) = crossing {
            pass(postponed, crossing.resume);
        }
    } else if !cx.delays.is_open(&Waiter::Client(client), (source, Stream::Durable)) {
        report(Gap::unreachable(event_id(source, range.after)), Cause::Absence, Audience::of([client]), cx);
    }
}

/// Reports events that a client would have got if its queue had not been full.
fn report_loss(client: ClientId, gap: Gap, clients: &Clients, cx: &mut Context) {
    report(gap, Cause::Loss, Audience::of([client]), cx);
    cx.out.extend(clients.any_retrieving(client).map(|subscription| Output::RewindFailed { client, subscription }));
}
