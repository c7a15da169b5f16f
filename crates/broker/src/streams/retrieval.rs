//! The **retrieval** of the MQTT messages with QoS 1 or 2 that plain subscriptions have missed while their leaf had no
//! path. It serves only the subscriptions that have asked for it, and uses neither the log nor the feed. Durable events
//! from other protocols count as such messages.
//!
//! 1. One replay serves all those subscriptions. It starts when the [audit](super::leaf) finds a missed event, or when
//!    a new message arrives before the audit has ended. Changes of subscriptions never restart it.
//! 2. New messages are held back from those clients until the replay brings them or has caught up, so each source's
//!    messages stay in order. Other events and other clients do not wait.
//! 3. If the map has a newer retained message for a retrieved topic, that message follows at the end.
//! 4. If messages cannot be retrieved, the clients get a gap that names this leaf, after all the other messages.

use super::base::Base;
use super::journal::{Journal, retained_topic, stated_time};
use super::replay::{Key, Replays, Selection};
use super::shared::event_id;
use crate::capabilities::Capability;
use crate::common::{MAX_COVER_BYTES, cover};
use crate::context::Context;
use crate::envelope::is_same_run;
use crate::envelope::reserved::RETRIEVAL_CLIENT;
use crate::envelope::reserved::attribute::{MQTT_QOS, MQTT_RETAIN};
use crate::interest::Network;
use crate::output::Output;
use crate::streams::gaps::{Audience, Cause, report};
use crate::subscribers::Clients;
use crate::{BrokerId, ClientId, EventId, Gap, Position, Time};
use enroute_filter::{Event, Filter, Limits, ValueRef};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The most bytes of held messages. Of further ones only the last position is kept, and the replay has to bring them.
const MAX_HELD_BYTES: usize = 16 << 20;
/// The most ids, and the most topics, that are remembered to avoid duplicates.
const MAX_REMEMBERED: usize = 16_384;

/// See the [module documentation](self).
#[derive(Debug, Default)]
pub(super) struct Retrieval {
    /// The last message that was delivered in order from each source, and when.
    positions: BTreeMap<BrokerId, (Position, Time)>,
    /// For each source, the first message on a path that was delivered before a replay had caught up, and when.
    /// An audit may still find an earlier one, which can no longer be delivered in order.
    overtaking: BTreeMap<BrokerId, (Position, Time)>,
    outage: Outage,
    path: Path,
}

/// The state of the latest outage. It survives further outages until the retrieval is complete.
#[derive(Debug, Default)]
struct Outage {
    start: Time,
    /// Whether no replay is due or running. The time before the first path has no audit, so it always needs one.
    is_idle: bool,
    /// The new messages that wait, each with the time of its arrival.
    held: BTreeMap<EventId, (Event, Time)>,
    held_bytes: usize,
    /// The last message of each source for which there was no room.
    overflow: BTreeMap<BrokerId, Position>,
    /// The messages that were delivered during a replay.
    delivered: BTreeSet<EventId>,
    /// The stated time of the last delivered message of each retained topic, or 0 if its repair was deferred.
    topics: BTreeMap<String, u64>,
    /// The sources of the events that an audit has found.
    missed: BTreeSet<BrokerId>,
    has_loss: bool,
}

/// The progress on the current path.
#[derive(Debug, Default)]
struct Path {
    found_at: Time,
    /// The version of the interest that the parent must acknowledge before a replay starts.
    interest_version: u64,
    /// The filter of the running replay.
    filter: Option<Filter>,
    /// The sources whose messages no longer wait, and whether a replay has caught up with each.
    released: BTreeMap<BrokerId, bool>,
    /// The sources that a replay has reported as unreachable.
    unreachable: BTreeSet<BrokerId>,
}

fn key() -> Key {
    (RETRIEVAL_CLIENT, "missed messages".into())
}

/// Whether a durable event is retrieved. A retained message with QoS 0 is durable only for the map.
fn is_retrievable(event: &Event) -> bool {
    event.get(MQTT_QOS).is_some() || matches!(event.get(MQTT_RETAIN), None | Some(ValueRef::Bool(false)))
}

/// The filter for [`is_retrievable`].
fn retrievable() -> Filter {
    Filter::parse(&format!("{MQTT_QOS} IS NOT NULL OR {MQTT_RETAIN} IS NULL OR {MQTT_RETAIN} = FALSE"))
        .expect("the filter is a constant")
}

fn held_size(event: &Event) -> usize {
    event.as_bytes().len() + size_of::<(EventId, Event, Time)>()
}

/// The local time of a publication, from its time in microseconds since 1970.
fn local_time(stated: u64, cx: &Context) -> Time {
    cx.latest_publish_time(Duration::from_micros(cx.unix_micros().saturating_sub(stated)))
}

fn is_for_retrieval(output: &Output) -> bool {
    matches!(
        output,
        Output::DeliverDurably { client: RETRIEVAL_CLIENT, .. }
            | Output::Gap { client: RETRIEVAL_CLIENT, .. }
            | Output::Dropped { client: RETRIEVAL_CLIENT, .. }
            | Output::CaughtUp { client: RETRIEVAL_CLIENT, .. }
    )
}

/// Paths, audits and new messages.
impl Retrieval {
    /// Whether a replay is due or running.
    #[inline]
    pub(super) fn is_active(&self, cx: &Context) -> bool {
        cx.config.leaf && !self.outage.is_idle
    }

    /// Ends the replay, because the path is lost or new. `unaudited` is the start of the outage, if it awaits an audit.
    pub(super) fn on_path_changed(
        &mut self,
        unaudited: Option<Time>,
        replays: &mut Replays,
        base: &mut Base,
        net: &mut Network,
    ) {
        replays.end_replay(&key(), base, net);
        self.path = Path { found_at: net.cx.now, interest_version: net.interest.version(), ..Path::default() };
        match unaudited {
            Some(start) if self.outage.is_idle => {
                let delivered = std::mem::take(&mut self.outage.delivered);
                self.outage = Outage { start, is_idle: true, delivered, ..Outage::default() };
            }
            Some(start) => self.outage.start = self.outage.start.min(start),
            None => {}
        }
    }

    /// Handles an audit's finding. `first` is the first missed event, or 0.0 if the audit could not name one.
    pub(super) fn on_missed(&mut self, source: BrokerId, first: Position) {
        let is_named = first != Position::default();
        let is_overtaken = self.overtaking.get(&source).is_some_and(|(at, _)| first < *at);
        if is_named && is_overtaken && !self.outage.delivered.contains(&event_id(source, first)) {
            self.overtaking.remove(&source);
            self.outage.has_loss = true;
        } else if self.path.released.get(&source) == Some(&true) {
            return;
        }
        self.outage.missed.extend(is_named.then_some(source));
        self.outage.is_idle = false;
    }

    /// Handles a new durable event, and returns the clients that must not get it now.
    pub(super) fn on_live_event(
        &mut self,
        id: EventId,
        event: &Event,
        awaits_audit: bool,
        clients: &mut Clients,
        net: &Network,
    ) -> BTreeSet<ClientId> {
        let waiting = if is_retrievable(event) { clients.retrieving_for(event, net.cx.now) } else { BTreeSet::new() };
        if waiting.is_empty() || self.outage.delivered.contains(&id) {
            return waiting;
        }
        let may_overtake = (awaits_audit || !self.outage.is_idle)
            && net.interest.has_path_to_core()
            && net.interest.leaves.link_to_source(id.origin).is_none()
            && !self.path.released.contains_key(&id.origin);
        if may_overtake && self.path.filter.as_ref().is_none_or(|filter| filter.matches(event)) {
            self.outage.hold(id, event, net.cx.now);
            return waiting;
        }
        if !may_overtake {
            self.note_overtaking(id, &net.cx);
            self.advance(id, &net.cx);
        }
        if !self.outage.is_idle {
            self.outage.remember(id, event);
        }
        BTreeSet::new()
    }

    /// Handles a repaired retained message, and returns the clients that get it from a replay instead, or have got it.
    pub(super) fn on_repair(
        &mut self,
        event: &Event,
        awaits_audit: bool,
        clients: &mut Clients,
        cx: &Context,
    ) -> BTreeSet<ClientId> {
        let (Some(topic), Some(stated)) = (retained_topic(event), stated_time(event)) else {
            return BTreeSet::new();
        };
        let (waiting, outage) = (clients.retrieving_for(event, local_time(stated, cx)), &mut self.outage);
        if waiting.is_empty() || outage.topics.get(topic) == Some(&stated) {
            return waiting;
        } else if outage.is_idle && !awaits_audit || outage.topics.len() >= MAX_REMEMBERED {
            return BTreeSet::new();
        }
        outage.topics.entry(topic.to_owned()).or_default();
        outage.is_idle = false;
        waiting
    }

    fn note_overtaking(&mut self, id: EventId, cx: &Context) {
        let is_first = self.overtaking.get(&id.origin).is_none_or(|(_, time)| *time <= self.path.found_at);
        if is_first && self.path.released.get(&id.origin) != Some(&true) {
            self.overtaking.insert(id.origin, (id.into(), cx.now));
        }
        if self.overtaking.len() > cx.config.brokers {
            self.overtaking.pop_first();
        }
    }

    fn advance(&mut self, id: EventId, cx: &Context) {
        if !self.has_passed(id.origin, id.into()) {
            self.positions.insert(id.origin, (id.into(), cx.now));
        }
        if self.positions.len() > cx.config.brokers {
            self.positions.pop_first();
        }
    }

    fn has_passed(&self, source: BrokerId, at: Position) -> bool {
        self.positions.get(&source).is_some_and(|(last, _)| at <= *last && is_same_run(at, *last))
    }
}

/// The replay.
impl Retrieval {
    /// Starts a replay that is due, and takes its outputs from index `first` on. Returns whether it has done anything.
    pub(super) fn run(
        &mut self,
        first: usize,
        clients: &mut Clients,
        replays: &mut Replays,
        base: &mut Base,
        net: &mut Network,
    ) -> bool {
        let outputs: Vec<Output> = net.cx.out.extract_if(first.., |output| is_for_retrieval(output)).collect();
        if self.path.filter.is_none() {
            let is_ready = net.interest.has_path_to_core() && net.interest.parent_has_acked(self.path.interest_version);
            if is_ready {
                self.start(clients, replays, base, net);
            }
            return is_ready;
        }
        let (has_outputs, mut upto, mut is_caught_up) = (!outputs.is_empty(), None, false);
        for output in outputs {
            match output {
                Output::DeliverDurably { at, delivery, durable: true, age, .. } => {
                    upto = Some(at);
                    if let Ok(event) = Event::from_bytes(delivery.event, &net.cx.config.limits) {
                        self.on_replayed(delivery.id, &event, age, clients, net);
                    }
                }
                // The audit asks an unreachable source when it returns.
                Output::Gap { gap, .. } if gap.is_unreachable() => _ = self.path.unreachable.insert(gap.until.origin),
                Output::Gap { gap, .. } => self.outage.has_loss |= gap.until.origin != net.cx.identity.id,
                Output::CaughtUp { .. } => is_caught_up = true,
                _ => {}
            }
        }
        if is_caught_up {
            if replays.relays_archive(&key()) {
                self.path
                    .released
                    .extend(self.outage.missed.difference(&self.path.unreachable).map(|source| (*source, true)));
            }
            self.path.released.extend(replays.relayed_sources(&key()).map(|source| (source, true)));
            replays.end_replay(&key(), base, net);
            net.cx.out.retain(|output| !is_for_retrieval(output));
            self.finish(clients, base.journal, &mut net.cx);
        } else if let Some(upto) = upto {
            replays.acknowledge_replay(&key(), upto, base, net);
        }
        has_outputs
    }

    fn start(&mut self, clients: &mut Clients, replays: &mut Replays, base: &mut Base, net: &mut Network) {
        let oldest = clients.retrieving().map(|(_, since, _)| since).min();
        let Some(oldest) = oldest.filter(|_| net.parent_supports(Capability::ReplayRelay)) else {
            return self.finish(clients, base.journal, &mut net.cx);
        };
        let wanted = cover(clients.retrieving().flat_map(|(.., filter)| filter.conjunctions()), MAX_COVER_BYTES);
        let filter = wanted.and(&retrievable(), &Limits::default()).unwrap_or(wanted);
        let start = self.outage.start.max(oldest);
        // Retention may have passed an older position without deleting any message of the outage.
        let recent = self.positions.iter().filter(|(_, (_, time))| *time >= start);
        let after = recent.map(|(source, (at, _))| (*source, *at)).collect();
        self.path.filter = Some(filter.clone());
        replays.replay_only_relay(&key(), Selection { filter, since: net.cx.now.since(start), after }, base, net);
    }

    fn on_replayed(&mut self, id: EventId, event: &Event, age: Duration, clients: &mut Clients, net: &mut Network) {
        // The messages of this site have not crossed the uplink.
        let is_local = id.origin == net.cx.identity.id || net.interest.leaves.link_to_source(id.origin).is_some();
        let is_known = self.has_passed(id.origin, id.into()) || self.outage.delivered.contains(&id);
        if let Some((held, arrived)) = self.outage.held.remove(&id) {
            self.outage.held_bytes -= held_size(&held);
            self.deliver(id, event, arrived, clients, &mut net.cx);
        } else if !is_local && !is_known && is_retrievable(event) {
            self.deliver(id, event, net.cx.latest_publish_time(age), clients, &mut net.cx);
        }
    }

    fn deliver(&mut self, id: EventId, event: &Event, latest: Time, clients: &mut Clients, cx: &mut Context) {
        clients.deliver_retrieved(id, event, latest, cx);
        self.advance(id, cx);
        self.outage.remember(id, event);
    }

    fn finish(&mut self, clients: &mut Clients, journal: &Journal, cx: &mut Context) {
        let (missed, overflow) = (std::mem::take(&mut self.outage.missed), std::mem::take(&mut self.outage.overflow));
        let has_loss = std::mem::take(&mut self.outage.has_loss)
            || missed.iter().any(|source| self.path.released.get(source) != Some(&true))
            || overflow.into_iter().any(|(source, at)| !self.has_passed(source, at));
        for (id, (event, arrived)) in std::mem::take(&mut self.outage.held) {
            self.path.released.entry(id.origin).or_default();
            self.note_overtaking(id, cx);
            self.deliver(id, &event, arrived, clients, cx);
        }
        for (topic, delivered) in &mut self.outage.topics {
            if let Some(current) = journal.retained().get(topic)
                && let Some(stated) = stated_time(&current.event).filter(|stated| stated > delivered)
            {
                *delivered = stated;
                clients.deliver_retrieved(cx.next_event_id(), &current.event, local_time(stated, cx), cx);
            }
        }
        if has_loss {
            let older = clients.retrieving().filter(|(_, since, _)| *since <= self.path.found_at);
            let older: BTreeSet<ClientId> = older.map(|(client, ..)| client).collect();
            let gap = Gap::unreachable(cx.own_id(Position::default()));
            report(gap, Cause::Loss, Audience::of(older), cx);
        }
        (self.outage.is_idle, self.outage.held_bytes, self.path.filter) = (true, 0, None);
    }
}

impl Outage {
    fn hold(&mut self, id: EventId, event: &Event, now: Time) {
        self.is_idle = false;
        if self.held_bytes >= MAX_HELD_BYTES {
            self.overflow.insert(id.origin, id.into());
        } else if self.held.insert(id, (event.unshared(), now)).is_none() {
            self.held_bytes += held_size(event);
        }
    }

    fn remember(&mut self, id: EventId, event: &Event) {
        if self.delivered.len() >= MAX_REMEMBERED {
            self.delivered.pop_first();
        }
        self.delivered.insert(id);
        if let Some((topic, stated)) = retained_topic(event).zip(stated_time(event))
            && (self.topics.len() < MAX_REMEMBERED || self.topics.contains_key(topic))
        {
            self.topics.insert(topic.to_owned(), stated);
        }
    }
}
