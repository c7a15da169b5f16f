//! The replay of a retrieval: its requests, its messages, and the sources that it fails to reach.

use super::{CHECK_INTERVAL, Finding, Phase, RECOVERY_TIME, Retrieval, is_retrievable, key, local_time, retrievable};
use crate::common::{MAX_COVER_BYTES, cover};
use crate::context::{Context, Received, Receiver, Subsystem, Timer};
use crate::envelope::event_id;
use crate::envelope::{PositionKind, Stream};
use crate::journal::{Journal, before, expected_time, stated_time};
use crate::overlay::interest::Network;
use crate::overlay::subscribers::Clients;
use crate::streams::base::Base;
use crate::streams::gaps::{Audience, Cause, report};
use crate::streams::replay::{AsksLeaves, Relay, RelayState, ReplayOptions, ReplayRequest, Replays, Selection};
use crate::streams::shared::core_of;
use crate::{BrokerId, ClientId, EventId, Gap, Position, Time};
use enroute_covering::filter_covers;
use enroute_filter::{Event, Filter, Limits};
use std::collections::BTreeSet;
use std::time::Duration;

/// If the replay brings nothing for this long or three round trips while a copy is held, it asks the leaves.
const STALL_TIME: Duration = Duration::from_secs(2);

/// The request for a replay.
#[derive(Debug)]
pub(super) struct Request {
    pub(super) filter: Filter,
    /// The cover of the subscriptions at that time, from which `filter` is derived.
    wanted: Filter,
    /// The time of the first later subscription that `wanted` does not cover.
    outgrown_at: Option<Time>,
    pub(super) sent_at: Time,
    /// Whether it waits for the events that leaves have not sent yet, or keep for themselves.
    asks_leaves: bool,
    /// The sources that continue without a hole. `None` stands for all: the window is as old as the subscriptions.
    continued: Option<BTreeSet<BrokerId>>,
    /// The time at which it caught up, or last brought a message that was missing.
    active_at: Time,
}

impl Retrieval {
    /// Notes a subscription that begins to retrieve.
    pub(crate) fn on_subscribed(&mut self, filter: &Filter, now: Time) {
        let is_replaying = self.is_replaying();
        if let Some(request) = self.path.request.as_mut().filter(|it| is_replaying && it.outgrown_at.is_none()) {
            request.outgrown_at = (!filter_covers(&request.wanted, filter)).then_some(now);
        }
    }

    /// Takes the replay's results, and starts or ends it. Returns whether it has done anything.
    pub(crate) fn run(
        &mut self,
        awaits_audit: bool,
        clients: &mut Clients,
        replays: &mut Replays,
        base: &mut Base,
        net: &mut Network,
    ) -> bool {
        if self.take_results(clients, replays, base, net) {
            return true;
        }
        match (self.phase, replays.relay_of(&key()).map(Relay::state)) {
            (Phase::Due, _) if self.path.unplaced.is_some_and(|it| self.lacks_start(it, awaits_audit, net.cx.now)) => {
                net.cx.timers.start(Timer::CheckRetrieval, self.path.recovers_until);
                return false;
            }
            (Phase::Due, _)
                if net.interest.has_path_to_core() && net.interest.parent_has_acked(self.path.interest_version) =>
            {
                self.request(false, clients, replays, base, net)
            }
            (Phase::Idle | Phase::Due, _) => return false,
            (_, Some(RelayState::Refused)) => self.end(clients, replays, base, net),
            (Phase::Fetching, Some(RelayState::CaughtUp)) => {
                if let Some(request) = &mut self.path.request {
                    // A source that has left before the end may have sent its held copies without the interest.
                    let has_left = |(source, _)| replays.relay_of(&key()).is_some_and(|it| it.has_reported(source));
                    let since = if self.inbox.stalled().any(has_left) { net.cx.now } else { request.sent_at };
                    self.path.trusted_since.get_or_insert(since);
                    request.active_at = net.cx.now;
                }
                self.phase = Phase::Concluding;
                self.check(clients, replays, base, net);
            }
            (_, Some(RelayState::CaughtUp)) if net.cx.now >= self.path.next_check => {
                self.check(clients, replays, base, net)
            }
            _ => return false,
        }
        true
    }

    /// Whether the position is still unknown at which the messages of a source continue. The audit names the first one
    /// that has passed the core broker. If it finds none, the first copy is that message.
    fn lacks_start(&self, source: BrokerId, awaits_audit: bool, now: Time) -> bool {
        now < self.path.recovers_until
            && !self.findings.contains_key(&source)
            && (awaits_audit || !self.inbox.is_holding(source))
    }

    /// Whether the running replay reads a source by time, in a window that is younger than a subscription.
    pub(super) fn may_start_late(&self, source: BrokerId) -> bool {
        let continued = self.path.request.as_ref().and_then(|it| it.continued.as_ref());
        self.is_replaying() && continued.is_some_and(|it| !it.contains(&source))
    }

    /// Whether this leaf can lack messages of a source. Without an outage of its own, it lacks only those of lower leaves.
    fn may_lack(&self, source: BrokerId) -> bool {
        self.start < self.path.found_at || self.holes.contains_key(&source) || self.findings.contains_key(&source)
    }

    /// Whether the first message that the replay has found by time may overtake older ones that pass late, as the backlog
    /// of a source does. The next replay then starts at a position.
    fn may_skip_backlog(&self, id: EventId, is_wanted: impl FnOnce() -> bool, cx: &Context) -> bool {
        if id.origin == cx.identity.id || !self.may_start_late(id.origin) {
            return false;
        } else if let Some(finding) = self.findings.get(&id.origin) {
            return !finding.is_requested && finding.first < id.into();
        }
        let is_missed = self.inbox.arrival_of(id).is_none() && !self.inbox.has_passed(id) && !self.inbox.remembers(id);
        let was_away = cx.delays.outages.contains_key(&(id.origin, Stream::Durable));
        cx.now < self.path.recovers_until
            && !self.path.joined.contains(&id.origin)
            && (is_missed || was_away)
            && is_wanted()
    }

    fn take_results(
        &mut self,
        clients: &mut Clients,
        replays: &mut Replays,
        base: &mut Base,
        net: &mut Network,
    ) -> bool {
        let results = std::mem::take(&mut net.cx.queues.retrieval);
        let (has_results, mut upto) = (!results.is_empty(), None);
        for received in results {
            match received {
                Received::Event { at, id, event, is_durable: true, age } => {
                    upto = Some(at);
                    let Ok(event) = Event::from_bytes(event, &net.cx.config.limits) else { continue };
                    let latest = net.cx.latest_publish_time(age);
                    let is_wanted = || is_retrievable(&event) && !clients.retrieving_for(&event, latest).is_empty();
                    if self.may_skip_backlog(id, is_wanted, &net.cx) {
                        (self.phase, self.path.unplaced) = (Phase::Due, Some(id.origin));
                    } else {
                        self.on_replayed(id, &event, age, clients, &mut net.cx);
                    }
                }
                Received::Gap(gap, _)
                    if !gap.is_unreachable()
                        && gap.until.origin != net.cx.identity.id
                        && self.may_lack(gap.until.origin) =>
                {
                    self.note_loss(&mut net.cx)
                }
                Received::Event { .. }
                | Received::Gap(..)
                | Received::Copy { .. }
                | Received::CaughtUp
                | Received::Reply => {}
            }
        }
        if let Some(upto) = upto {
            replays.acknowledge_replay(&key(), upto, base, net);
        }
        has_results
    }

    /// Starts a replay in place of the previous one.
    fn request(
        &mut self,
        asks_leaves: bool,
        clients: &mut Clients,
        replays: &mut Replays,
        base: &mut Base,
        net: &mut Network,
    ) {
        let oldest = clients.retrieving().map(|(_, since, _)| since).min();
        let Some(oldest) = oldest.filter(|_| net.interest.has_parent()) else {
            return self.end(clients, replays, base, net);
        };
        let wanted = cover(clients.retrieving().flat_map(|(.., filter)| filter.conjunctions()), MAX_COVER_BYTES);
        let filter = wanted.and(&retrievable(), &Limits::default()).unwrap_or_else(|_| wanted.clone());
        let is_unbounded = self.inbox.stalled().any(|(source, _)| self.has_unbounded_hole(source));
        let (start, now) = (if is_unbounded { oldest } else { self.start.max(oldest) }, net.cx.now);
        // Retention may have passed an older position without deleting any message of the outage.
        let mut after = self.inbox.positions_since(start);
        after.extend(self.holes.keys().filter_map(|&source| Some((source, self.inbox.last(source)?))));
        for (&source, Finding { first, is_requested, .. }) in &mut self.findings {
            *is_requested = true;
            // A message that a site has uploaded late can be older than the window.
            let is_earliest = oldest < start && self.inbox.first_held(source).is_none_or(|(held, _)| *first <= held);
            if self.inbox.is_overtaken(event_id(source, *first)) || is_earliest && !after.contains_key(&source) {
                after.insert(source, before(*first));
            }
        }
        if let Some(source) = self.path.unplaced
            && let Some((first, _)) = self.inbox.first_held(source)
        {
            after.entry(source).or_insert(before(first));
        }
        let continued = (oldest < start).then(|| after.keys().copied().collect());
        // A core broker reports a source that it has never met only if the request names it.
        for source in self.findings.keys().copied().chain(self.inbox.stalled().map(|(source, _)| source)) {
            after.entry(source).or_default();
        }
        self.path.request = Some(Request {
            filter: filter.clone(),
            wanted,
            outgrown_at: None,
            sent_at: now,
            asks_leaves,
            continued,
            active_at: now,
        });
        (self.phase, self.path.unplaced) = (Phase::Fetching, None);
        let selection = Selection { filter, since: now.since(start), after: after.into_iter().collect() };
        let options = ReplayOptions {
            asks_leaves: AsksLeaves::until_caught_up_if(asks_leaves),
            ignores_downtime: true,
            ..ReplayOptions::for_client(&selection)
        };
        let (receiver, (_, name)) = (Receiver::Internal(Subsystem::Retrieval), key());
        replays.replay_only_relay(ReplayRequest { receiver, name, selection, options }, base, net);
    }

    fn on_replayed(&mut self, id: EventId, event: &Event, age: Duration, clients: &mut Clients, cx: &mut Context) {
        let (source, latest) = (id.origin, cx.latest_publish_time(age));
        // The next replay brings the rest again.
        if source == cx.identity.id || !is_retrievable(event) || self.phase == Phase::Due {
            return;
        } else if self.inbox.is_overtaken(id) {
            // An age omits the time in transit, so a message from before a subscription can seem younger than that.
            let latest = latest.min(self.inbox.overtaken_for(source));
            if !cx.has_seen_event(id) && !clients.retrieving_for(event, latest).is_empty() {
                self.inbox.remember_id(id);
                self.note_loss(cx);
            }
            return;
        }
        let Some(request) = &mut self.path.request else { return };
        let is_missing = !self.inbox.has_passed(id) && !self.inbox.remembers(id);
        if is_missing && request.outgrown_at.is_some_and(|at| at <= latest) {
            self.phase = Phase::Due;
            return;
        }
        // Even a joined source can have lost copies on another route, which only its next copy would show.
        if !self.path.joined.contains(&source) {
            request.active_at = cx.now;
        }
        // A message that no subscription wants says nothing about the backlog that they may lack.
        let mut is_wanted = || !clients.retrieving_for(event, latest).is_empty();
        if request.continued.as_mut().is_some_and(|it| !it.contains(&source) && is_wanted() && it.insert(source)) {
            self.inbox.skip_to(id, cx.now);
        }
        let arrived = self.inbox.arrival_of(id);
        self.inbox.release(source, id.into(), &request.filter, clients, cx);
        match arrived {
            Some(arrived) => self.try_join(id, arrived, clients, cx),
            None if self.inbox.has_passed(id) || self.inbox.remembers(id) => {}
            None => self.inbox.deliver(id, event, latest, clients, cx),
        }
    }

    fn note_loss(&mut self, cx: &mut Context) {
        self.has_loss = true;
        if self.phase == Phase::Following {
            self.phase = Phase::Concluding;
            self.wake(cx);
        }
    }

    /// Decides how to continue with a replay that has caught up.
    fn check(&mut self, clients: &mut Clients, replays: &mut Replays, base: &mut Base, net: &mut Network) {
        let Some((relay, request)) = replays.relay_of(&key()).zip(self.path.request.as_ref()) else { return };
        let (&Request { sent_at, asks_leaves, active_at, .. }, now) = (request, net.cx.now);
        let mut has_stalled = false;
        let stalled: Vec<_> = self.inbox.stalled().collect();
        for &(source, _) in &stalled {
            // The replay skips the messages that have expired or precede its window.
            self.inbox.release(source, relay.position(source), &request.filter, clients, &mut net.cx);
        }
        for (source, since) in stalled {
            // A further copy suggests that the source is back, and its backlog may need time on a slow link.
            let began = since.max(self.path.found_at);
            let waits_since = self.inbox.heard_at(source).clamp(began, began + RECOVERY_TIME);
            if now.since(waits_since) >= RECOVERY_TIME && now.since(active_at) >= STALL_TIME {
                let last = self.inbox.last(source).unwrap_or_default();
                self.give_up(source, clients, &mut net.cx);
                self.await_skipped(source, last, now);
            }
            has_stalled |= self.inbox.is_holding(source)
                && !relay.is_absent(source)
                && !(asks_leaves && since <= sent_at)
                && now.since(since.max(active_at)) >= net.retry_delay(core_of(net), STALL_TIME);
        }
        self.holes.retain(|source, until| relay.position(*source) < *until);
        if self.settle_findings(relay, &mut net.cx) || has_stalled {
            return self.request(has_stalled, clients, replays, base, net);
        }
        if self.phase == Phase::Concluding && self.inbox.stalled().next().is_none() {
            self.conclude(clients, base.journal, &mut net.cx);
        }
        match active_at + RECOVERY_TIME {
            _ if self.is_waiting() => self.check_at(now + CHECK_INTERVAL, &mut net.cx),
            end if now < end => self.check_at(end, &mut net.cx),
            _ => self.end(clients, replays, base, net),
        }
    }

    /// Removes the findings that the replay has covered, or never will. Returns whether any needs a new replay.
    fn settle_findings(&mut self, relay: &Relay, cx: &mut Context) -> bool {
        let (mut needs_replay, mut has_loss) = (false, false);
        self.findings.retain(|&source, finding| {
            let has_first = self.inbox.has_passed(event_id(source, finding.first));
            if has_first && self.path.joined.contains(&source) {
                false
            } else if relay.is_absent(source) {
                let is_awaited = cx.now.since(finding.found_at.max(self.path.found_at)) < expected_time(cx);
                has_loss |= !is_awaited;
                is_awaited
            } else if relay.has_reported(source) || !finding.is_requested && !has_first {
                needs_replay = true;
                true
            } else {
                // A source that has been read up to its goodbye is omitted too.
                has_loss |= relay.has_omitted(source) && !has_first;
                false
            }
        });
        if has_loss {
            self.note_loss(cx);
        }
        needs_replay
    }

    /// Delivers the held copies of a source without its earlier messages. Those become a gap if an audit has found one,
    /// or when a replay does.
    fn give_up(&mut self, source: BrokerId, clients: &mut Clients, cx: &mut Context) {
        if self.inbox.has_overflow(source) {
            self.note_loss(cx);
        }
        if let Some(last) = self.inbox.last_held(source) {
            // The inbox keeps one skipped range, which a later path can replace before the source returns.
            let is_skipped = |it: &Finding| {
                it.first.is_set()
                    && self.inbox.first_held(source).is_some_and(|(held, _)| it.first < held)
                    && !self.inbox.has_passed(event_id(source, it.first))
            };
            if self.findings.get(&source).is_some_and(is_skipped) {
                self.findings.remove(&source);
                self.note_loss(cx);
            }
            self.inbox.skip_to(event_id(source, last), cx.now);
        }
        self.join(source, clients, cx);
    }

    /// Keeps the replay open until a source has shown whether it has messages that were skipped after `last`.
    fn await_skipped(&mut self, source: BrokerId, last: Position, now: Time) {
        let first = Position { number: last.number.saturating_add(1), ..last };
        let is_awaited =
            self.findings.get(&source).is_some_and(|it| !self.inbox.has_passed(event_id(source, it.first)));
        if !self.has_loss && !is_awaited && self.inbox.is_overtaken(event_id(source, first)) {
            self.findings.insert(source, Finding { first, found_at: now, is_requested: false });
        }
    }

    fn conclude(&mut self, clients: &mut Clients, journal: &Journal, cx: &mut Context) {
        for (topic, delivered) in &mut self.inbox.topics {
            if let Some(current) = journal.retained().get(topic)
                && let Some(stated) = stated_time(&current.event).filter(|stated| stated > delivered)
            {
                *delivered = stated;
                clients.deliver_retrieved(cx.next_event_id(), &current.event, local_time(stated, cx), cx);
            }
        }
        if std::mem::take(&mut self.has_loss) {
            let started = self.path.request.as_ref().map_or(self.path.found_at, |it| it.sent_at);
            let older = clients.retrieving().filter(|(_, since, _)| *since <= started);
            let older: BTreeSet<ClientId> = older.map(|(client, ..)| client).collect();
            let gap = Gap::unreachable(cx.own_id(Default::default()));
            report(gap, Cause::Loss, Audience::of(older), cx);
        }
        self.phase = Phase::Following;
    }

    /// Ends the retrieval, and reports what it still lacks.
    fn end(&mut self, clients: &mut Clients, replays: &mut Replays, base: &mut Base, net: &mut Network) {
        replays.end_replay(&key(), base, net);
        let cx = &mut net.cx;
        cx.queues.retrieval.clear();
        for (source, _) in self.inbox.stalled().collect::<Vec<_>>() {
            self.give_up(source, clients, cx);
        }
        if !std::mem::take(&mut self.findings).is_empty() {
            self.note_loss(cx);
        }
        if self.phase != Phase::Following {
            self.conclude(clients, base.journal, cx);
        }
        cx.timers.set(Timer::CheckRetrieval, None);
        (self.phase, self.path.recovers_until) = (Phase::Idle, cx.now);
    }
}
