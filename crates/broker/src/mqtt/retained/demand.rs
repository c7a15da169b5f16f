//! Retained messages on demand. The map of such a leaf is a cache, which serves while the uplink is down.
//!
//! 1. The leaf records the messages that arrive for its clients, and pulls nothing. Its parent announces nothing to it.
//! 2. A client's lookup first asks the parent for its topic filter. The parent sends the entries that the leaf lacks.
//! 3. The client is answered from the cache if there is no parent, or once the parent has been silent for [`WAIT`].
//! 4. A new parent is asked again for the topic filters that still have subscribers.
//! 5. The parent forwards the copies that it pulls from other maps, if the leaf subscribes to them.
//! 6. A newer value from rules 3 to 5 is **repaired**: it is delivered to the clean sessions, and to the stored ones
//!    that have subscribed since it was published. The others get the original events from the feed.
//! 7. The end of a response may make a [check](super::check) due. The client's lookup then waits for that too.

use super::sync::{Path, Peer};
use crate::context::{Context, Timer, stretch};
use crate::envelope::{ChangeCursor, Occasion, RetainedMessage};
use crate::journal::RetainedMap;
use crate::overlay::interest::Network;
use crate::overlay::subscribers::ANY_TIME;
use crate::recipients::Recipients;
use crate::stream_dispatch::Streams;
use crate::{BrokerId, ClientId, Position, Reply, RequestId, RetainedQuery, Time};
use enroute_filter::{Event, Filter};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const WAIT: Duration = Duration::from_secs(3);
/// Lookups are repeated after this much silence. It is long, so that a slow link carries no entry twice.
const RETRY_DELAY: Duration = Duration::from_secs(300);
const MAX_IN_FLIGHT: usize = 16;
/// The most topic filters that are remembered, and the most clients' lookups that wait for each.
const MAX_PATTERNS: usize = 4_096;
const MAX_WAITING: usize = 256;
/// A response ends after this many bytes of entries.
const PAGE_BYTES: usize = 64 << 10;

/// A client's lookup.
#[derive(Debug)]
pub(crate) struct Find {
    pub(crate) client: ClientId,
    pub(crate) request: RequestId,
    pub(crate) query: RetainedQuery,
    /// The filter of the events that the client may read, or `None` for all.
    pub(crate) readable: Option<Filter>,
}

impl Find {
    fn pattern(&self) -> &str {
        self.query.pattern.as_deref().unwrap_or("#")
    }

    /// Replies with a page of this broker's map.
    pub(super) fn answer(self, streams: &mut Streams, cx: &mut Context) {
        let is_wanted = |event: &Event| self.readable.iter().chain([&self.query.filter]).all(|it| it.matches(event));
        let page = streams.journal.retained().find(self.pattern(), self.query.from, cx.unix_micros(), is_wanted);
        streams.journal.reply_with_data_fenced(self.client, self.request, Reply::Retained(page), cx);
    }
}

/// The request for one page.
#[derive(Debug, Default)]
struct Lookup {
    pattern: String,
    from: u64,
    received: u64,
    /// The parent's head when it answered the first page.
    head: Option<ChangeCursor>,
}

/// A topic filter that has been looked up.
#[derive(Debug)]
struct Pattern {
    /// The filter of its latest subscriber.
    filter: Filter,
    /// The parent that last answered it, that parent's head, and the head of this map afterwards.
    answered: Option<(BrokerId, ChangeCursor, Position)>,
    /// Whether its subscribers may have missed values.
    needs_repair: bool,
}

/// The leaf's side. See the [module documentation](self).
#[derive(Debug, Default)]
pub(super) struct Demand {
    /// The parent, once it has agreed to serve lookups.
    parent: Option<BrokerId>,
    is_parent_silent: bool,
    patterns: BTreeMap<String, Pattern>,
    /// The topic filters that have yet to be sent.
    due: BTreeSet<String>,
    in_flight: BTreeMap<u64, Lookup>,
    last_request: u64,
    waiting: BTreeMap<String, Vec<Find>>,
    /// The topic filters whose responses are complete, and whose clients have yet to be answered.
    finished: BTreeSet<String>,
    /// The time at which the first of them became complete.
    finished_at: Time,
}

impl Demand {
    pub(super) fn find(&mut self, find: Find, streams: &mut Streams, net: &mut Network) {
        let is_asked = self.want(find.pattern(), &find.query.filter, streams, net);
        let has_room = self.waiting.get(find.pattern()).is_none_or(|others| others.len() < MAX_WAITING);
        if is_asked && has_room && self.parent.is_some() && !self.is_parent_silent {
            self.waiting.entry(find.pattern().to_owned()).or_default().push(find);
        } else {
            find.answer(streams, &mut net.cx);
        }
    }

    /// Asks for a topic filter as soon as possible. Returns false if too many others are due.
    pub(super) fn want(&mut self, pattern: &str, filter: &Filter, streams: &Streams, net: &mut Network) -> bool {
        if self.due.len() >= MAX_PATTERNS {
            return false;
        }
        let new = || Pattern { filter: Filter::never(), answered: None, needs_repair: false };
        self.patterns.entry(pattern.to_owned()).or_insert_with(new).filter = filter.clone();
        if self.patterns.len() > MAX_PATTERNS {
            self.patterns.pop_first();
        }
        if self.in_flight.values().all(|lookup| lookup.pattern != pattern) {
            self.due.insert(pattern.to_owned());
            self.send_due(streams, net);
        }
        true
    }

    pub(super) fn on_parent_ready(&mut self, parent: BrokerId, streams: &Streams, net: &mut Network) {
        if self.parent.replace(parent).is_none() {
            self.patterns.retain(|_, pattern| net.interest.announces_part_of(&pattern.filter));
            self.patterns.values_mut().for_each(|pattern| pattern.needs_repair = true);
            self.due = BTreeSet::new();
            self.due.extend(self.patterns.keys().chain(self.waiting.keys()).cloned());
            self.note_progress(streams, net);
        }
    }

    /// The running timer answers the clients that wait.
    pub(super) fn on_parent_gone(&mut self) {
        self.parent = None;
        self.in_flight.clear();
    }

    pub(super) fn on_timeout(&mut self, streams: &mut Streams, net: &mut Network) {
        // A slow check does not mean that the parent is silent.
        if self.is_idle() && self.parent.is_some() && !self.finished.is_empty() {
            return self.answer_finished(streams, net);
        }
        self.finished.clear();
        for find in std::mem::take(&mut self.waiting).into_values().flatten() {
            find.answer(streams, &mut net.cx);
        }
        if std::mem::replace(&mut self.is_parent_silent, true) {
            for lookup in std::mem::take(&mut self.in_flight).into_values() {
                self.send(lookup, streams, net);
            }
        }
        net.cx.timers.set(Timer::RetainedLookup, self.parent.map(|_| net.cx.now + RETRY_DELAY));
    }

    /// Handles a response to a lookup, and returns any other message.
    pub(super) fn on_message(
        &mut self,
        message: RetainedMessage,
        streams: &mut Streams,
        local: &mut Recipients,
        net: &mut Network,
    ) -> Option<RetainedMessage> {
        match message {
            RetainedMessage::Entry { occasion, version, event } if self.parent.is_some() => {
                let lookup = match occasion {
                    Occasion::Request(request) => self.in_flight.get_mut(&request),
                    Occasion::Unasked | Occasion::UnaskedWithEvent => None,
                };
                let is_awaited = lookup.is_some_and(|lookup| {
                    lookup.received += 1;
                    self.waiting.contains_key(&lookup.pattern)
                        && !self.patterns.get(&lookup.pattern).is_some_and(|it| it.needs_repair)
                });
                if let Ok(event) = Event::from_bytes(event, &net.cx.config.limits) {
                    let head = streams.journal.retained().head();
                    streams.durables.retained.retain_copy(version, &event, &mut streams.journal, &mut net.cx);
                    streams.durables.retained.share(version, &event, &mut streams.journal, &mut net.cx);
                    if !is_awaited && streams.journal.retained().has_unexpired_change(head, net.cx.unix_micros()) {
                        let id = net.cx.next_event_id();
                        streams.deliver_repaired(id, &event, local, net);
                        let age = Duration::from_micros(net.cx.unix_micros().saturating_sub(version));
                        streams.durables.sessions.pass_to_later_subscribers(
                            id,
                            &event,
                            [net.cx.latest_publish_time(age), ANY_TIME],
                            &streams.journal,
                            &mut net.cx,
                        );
                    }
                }
            }
            RetainedMessage::Found { request, sent, next, head, .. } => {
                let mut lookup = self.in_flight.remove(&request)?;
                // The link is ordered, so earlier lookups have been lost.
                while let Some(lost) = self.in_flight.first_entry().filter(|it| *it.key() < request) {
                    let lost = lost.remove();
                    self.send(lost, streams, net);
                }
                let head = *lookup.head.get_or_insert(head);
                match if lookup.received == sent { next } else { Some(lookup.from) } {
                    Some(from) => self.send(Lookup { from, ..lookup }, streams, net),
                    None => self.finish(&lookup.pattern, head, streams, net.cx.now),
                }
            }
            other => return Some(other),
        }
        self.note_progress(streams, net);
        None
    }

    fn finish(&mut self, pattern: &str, head: ChangeCursor, streams: &Streams, now: Time) {
        if let Some(pattern) = self.patterns.get_mut(pattern) {
            pattern.answered = self.parent.map(|parent| (parent, head, streams.journal.retained().head()));
            pattern.needs_repair = false;
        }
        if self.waiting.contains_key(pattern) {
            if self.finished.is_empty() {
                self.finished_at = now;
            }
            self.finished.insert(pattern.to_owned());
        }
    }

    /// Whether a client has waited too long for a check. Other lookups can keep the timer from firing.
    pub(super) fn is_overdue(&self, net: &Network) -> bool {
        net.cx.now.since(self.finished_at) >= stretch(WAIT, net.uplink_round_trip())
    }

    /// Answers the clients whose responses are complete.
    pub(super) fn answer_finished(&mut self, streams: &mut Streams, net: &mut Network) {
        while let Some(pattern) = self.finished.pop_first() {
            for find in self.waiting.remove(&pattern).unwrap_or_default() {
                find.answer(streams, &mut net.cx);
            }
            self.note_progress(streams, net);
        }
    }

    /// Whether the parent has answered all lookups.
    pub(super) fn is_idle(&self) -> bool {
        self.in_flight.is_empty()
    }

    /// Makes the next lookup of each topic filter compare all of its entries.
    pub(super) fn forget_answers(&mut self) {
        self.patterns.values_mut().for_each(|pattern| pattern.answered = None);
    }

    fn note_progress(&mut self, streams: &Streams, net: &mut Network) {
        self.is_parent_silent = false;
        net.cx.timers.set(Timer::RetainedLookup, None);
        self.send_due(streams, net);
    }

    fn send_due(&mut self, streams: &Streams, net: &mut Network) {
        while self.parent.is_some()
            && self.in_flight.len() < MAX_IN_FLIGHT
            && let Some(pattern) = self.due.pop_first()
        {
            self.send(Lookup { pattern, ..Lookup::default() }, streams, net);
        }
        if !self.in_flight.is_empty() || !self.finished.is_empty() {
            let wait = stretch(WAIT, net.uplink_round_trip());
            net.cx.timers.start(Timer::RetainedLookup, net.cx.now + wait);
        }
    }

    fn send(&mut self, lookup: Lookup, streams: &Streams, net: &mut Network) {
        let Some(parent) = self.parent else { return };
        let pattern = lookup.pattern.clone();
        let from = lookup.from;
        let answered = self.patterns.get(&pattern).and_then(|it| it.answered).filter(|(by, ..)| *by == parent);
        let (after, own_head) = answered.map(|(_, after, own_head)| (after, own_head)).unwrap_or_default();
        let mut known = Vec::new();
        streams.journal.retained().visit(&pattern, 0, |entry| {
            known.extend((entry.changed > own_head).then_some(entry.fingerprint));
            true
        });
        self.last_request += 1;
        let request = self.last_request;
        Path::Parent.send(parent, &RetainedMessage::Lookup { request, from, after, known, pattern }, net);
        self.in_flight.insert(request, Lookup { received: 0, ..lookup });
    }
}

/// The parent's side: sends one page of the entries that a peer may read and does not know.
pub(super) fn serve(
    peer: &Peer,
    request: u64,
    (pattern, from): (&str, u64),
    (after, known): (ChangeCursor, &[u64]),
    map: &RetainedMap,
    net: &mut Network,
) {
    let known: BTreeSet<u64> = known.iter().copied().collect();
    let mut sent = 0;
    let mut bytes = 0;
    let after = peer.position_of(after, map);
    let head = peer.head(map);
    let next = map.visit(pattern, from, |entry| {
        if entry.changed > after && !known.contains(&entry.fingerprint) && peer.may_read(&entry.event) {
            let event = entry.event.as_bytes().clone();
            sent += 1;
            bytes += event.len();
            let occasion = Occasion::Request(request);
            peer.path.send(peer.id, &RetainedMessage::Entry { occasion, version: entry.version, event }, net);
        }
        bytes < PAGE_BYTES
    });
    let forgotten = map.horizon.forgotten;
    peer.path.send(peer.id, &RetainedMessage::Found { request, sent, next, head, forgotten }, net);
}

/// Applies rule 5 to the entries that have changed after a position.
pub(super) fn forward_copies(after: Position, peers: &BTreeMap<BrokerId, Peer>, map: &RetainedMap, net: &mut Network) {
    for entry in map.changes_after(after) {
        for link in net.interest.leaves.matcher.links(&entry.event) {
            let peer = net.interest.leaves.leaf_on(link).and_then(|leaf| peers.get(&leaf));
            if let Some(peer) = peer.filter(|peer| peer.is_on_demand) {
                peer.send_unasked(Occasion::Unasked, entry.version, &entry.event, net);
            }
        }
    }
}
