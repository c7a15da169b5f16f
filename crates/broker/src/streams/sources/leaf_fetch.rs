//! A proxy's fetches from a leaf broker, for the responses that its cache of pushed events cannot serve.
//!
//! Each event is passed on as it arrives, so a link that breaks loses only the events in flight. The uplink carries a
//! backlog once for all readers: a response joins any fetch that has reached its position, and the latest events of a
//! fetch are kept for readers that are a little behind. The fastest reader determines the credit.
//!
//! While no reader is live, the leaf is asked to hold back its new events. They would overflow the cache before any
//! reader could use them, and then cross the uplink again.
//!
//! Each [forbidden](crate::forbidden_as_gap) event arrives as a gap of its own. A gap therefore waits for the next
//! message, so that adjacent ones reach the readers as one.

use super::Sources;
use super::outlets::Outlets;
use super::response::Response;
use super::source::ReaderState;
use crate::context::Timer;
use crate::envelope::{
    Age, FetchResponse, FetchStatus, LostRange, Origin, PositionKind, Request, Signal, Stream, StreamMessage,
};
use crate::overlay::interest::Network;
use crate::streams::fetch::{Fetch, RESPONSE_SILENCE};
use crate::streams::pacing::{Flow, Pacer};
use crate::{BrokerId, LinkId, Position, Time};
use enroute_filter::{Event, Filter};
use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

/// The most fetches that are remembered. The requester of a further one retries.
const MAX_FETCHES: usize = 16_384;
/// Each stream may have this many even then, so that the ended fetches of a large fleet hold up no leaf.
const RESERVED_FETCHES: usize = 2 * MAX_ENDED_FETCHES;
/// The most ended fetches of one stream whose events are kept.
const MAX_ENDED_FETCHES: usize = 4;
/// The bytes that a fetch keeps of the events that its fastest reader has been sent.
const KEPT_BYTES: usize = 1 << 20;
/// The limit while no reader keeps up. A leaf ends its response before that, for lack of credit.
const MAX_KEPT_BYTES: usize = 4 << 20;
/// The interval at which a fetch checks whether the leaf has acknowledged the interest.
const INTEREST_POLL_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    origin: Origin,
    has_filter: bool,
    number: u64,
}

fn keys_of(origin: Origin) -> RangeInclusive<Key> {
    Key { origin, has_filter: false, number: 0 }..=Key { origin, has_filter: true, number: u64::MAX }
}

fn unfiltered_keys_of(origin: Origin) -> RangeInclusive<Key> {
    Key { origin, has_filter: false, number: 0 }..=Key { origin, has_filter: false, number: u64::MAX }
}

/// The events that a leaf selects for a fetch. Only responses with the same selection can share it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Selection {
    All,
    /// The stream is partial, and the leaf has this version of the interest.
    Interest(u64),
    /// The selection has changed since, so no further response may join.
    Expired,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// The request waits until the leaf knows the interest. It reaches back this far if it has no position.
    Unsent(Duration),
    Open,
    Ended {
        is_caught_up: bool,
    },
}

/// A position in a leaf's response, with its event if it has one.
#[derive(Clone, Debug)]
struct Item {
    at: Position,
    event: Option<(Event, Age)>,
    arrived_at: Time,
}

impl Item {
    fn bytes(&self) -> usize {
        size_of::<Item>() + self.event.as_ref().map_or(0, |(event, _)| event.as_bytes().len())
    }
}

#[derive(Debug)]
struct LeafFetch {
    state: State,
    filter: Option<Arc<Filter>>,
    selection: Selection,
    requested_at: Time,
    queried_at: Time,
    sent: Fetch,
    /// The downtime that the leaf has last announced.
    downtime: Duration,
    /// The last gap, while the next message may extend it.
    gap: Option<FetchResponse>,
    /// The position before `items`.
    after: Position,
    items: VecDeque<Item>,
    bytes: usize,
    /// The responses that have been sent all items.
    waiting: Vec<Response>,
}

impl LeafFetch {
    fn has_ended(&self) -> bool {
        matches!(self.state, State::Ended { .. })
    }

    /// The index of the next item for a response, if this fetch can serve it. The position must match exactly, because
    /// only the leaf can validate any other.
    fn next_index(&self, response: &Response, selection: Selection) -> Option<usize> {
        let filter = response.filter.as_ref().map(|filter| &filter.requested);
        let fits = self.filter.as_ref().map_or_else(|| !response.wants_expired(), |own| Some(own) == filter);
        let has_position = response.at.is_set() && !response.is_barrier();
        if !fits || !has_position || self.selection != selection {
            return None;
        }
        let found = self.items.binary_search_by_key(&response.at, |item| item.at).ok().map(|index| index + 1);
        let index = found.or((response.at == self.after).then_some(0))?;
        (index < self.items.len() || !self.has_ended()).then_some(index)
    }

    /// The position that the leaf's response has reached.
    fn position(&self) -> Position {
        self.items.back().map_or(self.after, |last| last.at)
    }

    /// Takes the next message of the leaf, and returns those that can be passed on.
    fn join_gaps(&mut self, part: FetchResponse) -> [Option<FetchResponse>; 2] {
        let held = self.gap.take();
        let has_other_range = part.lost.is_some_and(|it| it.after != part.previous || it.until != part.at);
        if part.status != FetchStatus::Gap || has_other_range || part.at < part.previous {
            return [held, Some(part)];
        }
        // A reader's trail has to name each run.
        let is_adjacent = |held: &FetchResponse| held.at == part.previous && held.at.incarnation == part.at.incarnation;
        match held {
            Some(held) if is_adjacent(&held) && held.lost.is_some() == part.lost.is_some() => {
                let lost = part.lost.map(|lost| LostRange { after: held.previous, ..lost });
                self.gap = Some(FetchResponse { previous: held.previous, lost, ..part });
                [None, None]
            }
            held => {
                self.gap = Some(part);
                [held, None]
            }
        }
    }

    fn keep(&mut self, item: Item) {
        if item.at <= self.position() {
            return;
        }
        self.bytes += item.bytes();
        self.items.push_back(item);
        let limit = if self.waiting.is_empty() { MAX_KEPT_BYTES } else { KEPT_BYTES };
        while self.bytes > limit
            && let Some(oldest) = self.items.pop_front()
        {
            (self.bytes, self.after) = (self.bytes - oldest.bytes(), oldest.at);
        }
    }
}

/// All fetches of this broker from its leaves.
#[derive(Debug, Default)]
pub(super) struct LeafFetches {
    fetches: BTreeMap<Key, LeafFetch>,
    pub(super) last_number: u64,
}

impl LeafFetches {
    /// The responses that wait for a leaf's stream.
    pub(super) fn waiting(&mut self, origin: Origin) -> impl Iterator<Item = &mut Response> {
        self.fetches.range_mut(keys_of(origin)).flat_map(|(_, fetch)| &mut fetch.waiting)
    }

    /// Discards all but the latest `kept` ended fetches of a stream.
    pub(super) fn drop_ended(&mut self, origin: Origin, kept: usize) {
        let ended = self.fetches.range(keys_of(origin)).filter(|(_, fetch)| fetch.has_ended());
        let mut ended: Vec<Key> = ended.map(|(key, _)| *key).collect();
        ended.sort_by_key(|key| key.number);
        for key in &ended[..ended.len().saturating_sub(kept)] {
            self.fetches.remove(key);
        }
    }

    /// The open fetch with this id.
    fn key_of(&self, origin: Origin, id: Position, net: &Network) -> Option<Key> {
        let is_open = |key: &Key| self.fetches.get(key).is_some_and(|fetch| fetch.state == State::Open);
        let key =
            [false, true].map(|has_filter| Key { origin, has_filter, number: id.number }).into_iter().find(is_open);
        key.filter(|_| id.incarnation == net.cx.identity.incarnation)
    }

    /// A fetch among `keys` that can serve a response, and the index of the next item there.
    fn serving(
        &self,
        response: &Response,
        selection: Selection,
        keys: RangeInclusive<Key>,
        except: Option<Key>,
    ) -> Option<(Key, usize)> {
        let mut others = self.fetches.range(keys).filter(|(key, _)| Some(**key) != except);
        others.find_map(|(key, fetch)| Some((*key, fetch.next_index(response, selection)?)))
    }
}

impl Sources {
    fn selection_for(&self, origin: Origin, net: &Network) -> Selection {
        if self.streams[origin].is_partial { Selection::Interest(net.interest.version()) } else { Selection::All }
    }

    /// Keeps later responses from sharing the fetches that the partial streams below a link have begun to answer. A
    /// [lower reader](super::lower_readers) changes what those select, without a change of this broker's interest.
    pub(crate) fn expire_selections(&mut self, link: LinkId, net: &Network) {
        for leaf in net.interest.leaves.sources.leaves_on(link) {
            let origin = (leaf, Stream::Durable);
            for (_, fetch) in self.leaf_fetches.fetches.range_mut(keys_of(origin)) {
                if self.streams[origin].is_partial && !matches!(fetch.state, State::Unsent(_)) {
                    fetch.selection = Selection::Expired;
                }
            }
        }
    }

    /// Continues a response with events from a leaf broker. `since` applies if the response has no position yet.
    pub(super) fn fetch_from_leaf(
        &mut self,
        response: Response,
        since: Duration,
        outlets: &mut Outlets,
        net: &mut Network,
    ) {
        let (origin, now) = (response.origin, net.cx.now);
        self.check_leaf_fetches(origin, outlets.pacer, net);
        let selection = self.selection_for(origin, net);
        // A reader has one fetch at a time.
        let may_be_retry = response.filter.is_none();
        let all = self.leaf_fetches.fetches.range_mut(keys_of(origin)).map(|(_, fetch)| fetch);
        let mut waiting = all.filter(|it| may_be_retry && it.selection == selection).flat_map(|it| &mut it.waiting);
        if let Some(earlier) = waiting.find(|earlier| earlier.needs_same_page(&response)) {
            *earlier = response;
            return;
        }
        if let Some((key, index)) = self.leaf_fetches.serving(&response, selection, keys_of(origin), None) {
            return self.follow_fetch(response, key, index, outlets, net);
        }
        let fetches = &self.leaf_fetches.fetches;
        if fetches.len() >= MAX_FETCHES && fetches.range(keys_of(origin)).count() >= RESERVED_FETCHES {
            return;
        }
        self.leaf_fetches.last_number += 1;
        let filter = response.filter.as_ref().map(|filter| filter.requested.clone());
        let key = Key { origin, has_filter: filter.is_some(), number: self.leaf_fetches.last_number };
        let fetch = LeafFetch {
            state: State::Unsent(since),
            filter,
            selection,
            requested_at: now,
            queried_at: now,
            sent: Fetch::with_filter(key.number),
            downtime: Duration::ZERO,
            gap: None,
            after: response.at,
            items: VecDeque::new(),
            bytes: 0,
            waiting: vec![response],
        };
        self.leaf_fetches.fetches.insert(key, fetch);
        self.send_leaf_fetches(origin, outlets.pacer, net);
    }

    /// Sends the requests that need not wait any longer. A leaf with a partial stream must know all filters first, or
    /// it would skip events that the response should have, or that follow it.
    pub(super) fn send_leaf_fetches(&mut self, origin: Origin, pacer: &mut Pacer, net: &mut Network) {
        let (leaf, stream) = origin;
        let mut requests = Vec::new();
        let leaves = &net.interest.leaves;
        let child = leaves.link_to_source(leaf).and_then(|link| leaves.leaf_on(link));
        for (&Key { number, .. }, fetch) in self.leaf_fetches.fetches.range_mut(keys_of(origin)) {
            let State::Unsent(since) = fetch.state else { continue };
            if let Selection::Interest(version) = fetch.selection
                && child.and_then(|child| leaves.has_acked(child, version, net.cx.now)) == Some(false)
            {
                net.cx.timers.start(Timer::Resume(leaf, stream), net.cx.now + INTEREST_POLL_INTERVAL);
                continue;
            }
            let since = since.saturating_add(net.cx.now.since(fetch.requested_at));
            (fetch.state, fetch.queried_at) = (State::Open, net.cx.now);
            let filter = fetch.filter.clone().unwrap_or_else(|| Arc::new(Filter::always()));
            let (fetch_id, after) = (net.cx.own_position(number), fetch.after);
            requests.push((StreamMessage::ReplayFetch { fetch_id, after, since, filter }, fetch.filter.is_none()));
        }
        for (request, is_for_reader) in requests {
            pacer.send_message(leaf, origin, &request, net);
            let source = &mut self.streams[origin];
            if is_for_reader && source.readers.values().all(|reader| reader.state != ReaderState::Live) {
                source.is_held = true;
                pacer.send_signal(leaf, origin, Signal::Hold(true), net);
            }
        }
    }

    /// Sends a response the items of a fetch from an index on, and lets it wait there for more.
    fn follow_fetch(
        &mut self,
        mut response: Response,
        key: Key,
        index: usize,
        outlets: &mut Outlets,
        net: &mut Network,
    ) {
        for index in index.. {
            let Some(fetch) = self.leaf_fetches.fetches.get(&key) else { break };
            let Some(item) = fetch.items.get(index).cloned().filter(|_| !response.is_full()) else { break };
            let is_last = index + 1 == fetch.items.len();
            response.has_leaf_head |= is_last && fetch.state == State::Ended { is_caught_up: true };
            self.respond_with_item(&mut response, &item, outlets, net);
            if self.continues_in_memory(&response) {
                return self.respond_after_position(response, outlets, net);
            }
        }
        self.wait_for_leaf(response, key, outlets, net);
    }

    fn respond_with_item(&mut self, response: &mut Response, item: &Item, outlets: &mut Outlets, net: &mut Network) {
        match &item.event {
            _ if item.at <= response.at => {}
            Some((event, age)) => {
                let age = Age { running: age.running + net.cx.now.since(item.arrived_at), ..*age };
                self.respond_with_event(response, item.at, event, age, outlets, net);
            }
            None => self.advance_response(response, item.at, outlets, net),
        }
    }

    fn wait_for_leaf(&mut self, response: Response, key: Key, outlets: &mut Outlets, net: &mut Network) {
        match self.leaf_fetches.fetches.get_mut(&key) {
            _ if response.is_full() => self.pause_or_end(response, FetchStatus::HasMore, outlets, net),
            Some(fetch) if !fetch.has_ended() => fetch.waiting.push(response),
            _ => self.read_next_page(response, outlets, net),
        }
    }

    /// Passes a message of a leaf broker's response on to the responses that wait for it.
    pub(crate) fn on_leaf_response(
        &mut self,
        origin: Origin,
        incarnation: u64,
        part: FetchResponse,
        outlets: &mut Outlets,
        net: &mut Network,
    ) {
        let Some(key) = self.leaf_fetches.key_of(origin, part.fetch_id, net) else { return };
        if self.streams[origin].leaf_incarnation.is_some_and(|offered_in| offered_in != incarnation) {
            // The leaf has restarted, and returned on a new path before its old one was found to be broken. It may no
            // longer have the events that it offered, so fetching them would never end. It offers what it has again.
            return self.stop_serving(origin, outlets, net);
        }
        let Some(fetch) = self.leaf_fetches.fetches.get_mut(&key) else { return };
        let is_first = fetch.sent.heard_at().is_none();
        fetch.sent.note(&part, net.cx.now);
        let starting = if is_first && part.downtime().is_some() { fetch.waiting.clone() } else { Vec::new() };
        for part in fetch.join_gaps(part).into_iter().flatten() {
            self.pass_on_from_leaf(key, part, outlets, net);
        }
        for response in starting {
            self.confirm_start(&response, outlets, net);
        }
    }

    fn pass_on_from_leaf(&mut self, key: Key, part: FetchResponse, outlets: &mut Outlets, net: &mut Network) {
        let origin = key.origin;
        let selection = self.selection_for(origin, net);
        let Some(fetch) = self.leaf_fetches.fetches.get_mut(&key).filter(|it| it.state == State::Open) else { return };
        if let Some(announced) = part.downtime() {
            fetch.downtime = announced;
            return;
        }
        if part.previous > fetch.position() {
            // A message was lost on the way. The requesters learn from their next query that they must fetch again.
            return self.end_leaf_fetch(key, outlets.pacer, net);
        }
        let (status, age) = (part.status, Age { running: part.age, downtime: fetch.downtime });
        let event = Event::from_bytes(part.event, &net.cx.config.limits).ok().map(|event| (event, age));
        let item = Item { at: part.at, event, arrived_at: net.cx.now };
        if status == FetchStatus::Gap {
            // A response that joins later must not pass the gap without a report.
            fetch.after = item.at;
            fetch.items = VecDeque::new();
            fetch.bytes = 0;
        }
        fetch.keep(item.clone());
        if matches!(status, FetchStatus::HasMore | FetchStatus::CaughtUp) {
            fetch.state = State::Ended { is_caught_up: status == FetchStatus::CaughtUp };
        }
        let waiting = std::mem::take(&mut fetch.waiting);
        // A response that is full returns when it has credit.
        let mut is_expected = waiting.is_empty();
        for mut response in waiting {
            if !self.may_continue(&response, outlets, net) {
                continue;
            } else if status == FetchStatus::Gap {
                self.respond_with_loss(&mut response, item.at, part.lost, age, outlets, net);
                self.wait_for_leaf(response, key, outlets, net);
                continue;
            }
            self.respond_with_item(&mut response, &item, outlets, net);
            response.has_leaf_head |= status == FetchStatus::CaughtUp;
            let unfiltered = unfiltered_keys_of(origin);
            if self.continues_in_memory(&response) {
                self.respond_after_position(response, outlets, net);
            } else if let Some((other, index)) = self.leaf_fetches.serving(&response, selection, unfiltered, Some(key))
            {
                self.follow_fetch(response, other, index, outlets, net);
            } else {
                is_expected |= response.is_full();
                self.wait_for_leaf(response, key, outlets, net);
            }
        }
        let Some(fetch) = self.leaf_fetches.fetches.get_mut(&key) else { return };
        if fetch.has_ended() || fetch.waiting.is_empty() && !is_expected {
            self.end_leaf_fetch(key, outlets.pacer, net);
        } else if !fetch.waiting.is_empty()
            && let Some(credit) = fetch.sent.take_credit(part.fetch_id)
        {
            credit.grant(origin.0, origin, outlets.pacer, net);
        }
    }

    /// Ends a fetch, and keeps its events for a while. The responses that still wait for it are dropped.
    fn end_leaf_fetch(&mut self, key: Key, pacer: &mut Pacer, net: &mut Network) {
        let Key { origin, number, .. } = key;
        let Some(fetch) = self.leaf_fetches.fetches.get_mut(&key) else { return };
        let was_open = fetch.state == State::Open;
        if !fetch.has_ended() {
            fetch.state = State::Ended { is_caught_up: false };
        }
        fetch.waiting.clear();
        if fetch.items.is_empty() {
            self.leaf_fetches.fetches.remove(&key);
        }
        self.leaf_fetches.drop_ended(origin, MAX_ENDED_FETCHES);
        net.cx.timers.start(Timer::EvictEvents(origin), net.cx.now + net.cx.config.stream_age / 2);
        if was_open {
            pacer.send_signal(origin.0, origin, Signal::Cancel(Request::Replay(net.cx.own_position(number))), net);
        }
    }

    /// Handles the leaf's answer that a fetch or the end of its response was lost. The requesters learn the same from
    /// their next query.
    pub(crate) fn on_leaf_fetch_ended(&mut self, origin: Origin, id: Position, pacer: &mut Pacer, net: &mut Network) {
        if let Some(key) = self.leaf_fetches.key_of(origin, id, net) {
            self.end_leaf_fetch(key, pacer, net);
        }
    }

    /// Removes a cancelled response, and cancels the fetch if no other one waits for it.
    pub(super) fn stop_waiting_for_leaf(
        &mut self,
        to: BrokerId,
        origin: Origin,
        request: Request,
        pacer: &mut Pacer,
        net: &mut Network,
    ) {
        let mut fetches = self.leaf_fetches.fetches.range_mut(keys_of(origin));
        let abandoned = fetches.find_map(|(key, fetch)| {
            let index = fetch.waiting.iter().position(|response| response.answers(to, origin, request))?;
            fetch.waiting.remove(index);
            fetch.waiting.is_empty().then_some(*key)
        });
        if let Some(key) = abandoned {
            self.end_leaf_fetch(key, pacer, net);
        }
    }

    /// Queries the fetches from a stream that have been silent. It runs when a requester asks, so it needs no timer.
    pub(super) fn check_leaf_fetches(&mut self, origin: Origin, pacer: &mut Pacer, net: &mut Network) {
        let leaf = origin.0;
        let now = net.cx.now;
        let timeout = net.retry_delay(leaf, RESPONSE_SILENCE);
        for (_, fetch) in self.leaf_fetches.fetches.range_mut(keys_of(origin)) {
            let active_at = fetch.queried_at.max(fetch.sent.heard_at().unwrap_or_default());
            if fetch.state == State::Open && now.since(active_at) >= timeout {
                fetch.queried_at = now;
                fetch.sent.query(leaf, origin, pacer, net);
            }
        }
    }

    /// Tells a replay that its barrier is delayed only by the leaf's backlog, if events have arrived since it asked.
    pub(super) fn report_barrier_progress(
        &mut self,
        to: BrokerId,
        origin: Origin,
        request: Request,
        outlets: &mut Outlets,
        net: &mut Network,
    ) {
        let heard_at = self.streams[origin].heard_at;
        let is_recent = net.cx.now.since(heard_at) < net.cx.config.subscribe_wait / 2;
        let fetches = self.leaf_fetches.fetches.range(keys_of(origin)).map(|(_, fetch)| fetch);
        let mut waiting = fetches.filter(|it| is_recent && it.requested_at < heard_at).flat_map(|it| &it.waiting);
        if let Some(response) = waiting.find(|it| it.is_barrier() && it.answers(to, origin, request)).cloned() {
            self.send_position(&response, FetchStatus::Continues, outlets, net);
        }
    }

    /// Ends all fetches from a stream whose path has ended or changed. The requesters get their positions first, so
    /// that no range crosses the uplink again because it had no event for them.
    pub(super) fn end_leaf_fetches(&mut self, origin: Origin, outlets: &mut Outlets, net: &mut Network) {
        for reader in self.streams[origin].readers.keys() {
            outlets.pacer.leave_convoy((*reader, origin.1), Flow::Stream(origin.0));
        }
        for paused in self.paused.values_mut() {
            paused.retain(|_, response| response.origin != origin);
        }
        let ended: Vec<_> = self.leaf_fetches.fetches.extract_if(keys_of(origin), |_, _| true).collect();
        for mut response in ended.into_iter().flat_map(|(_, fetch)| fetch.waiting) {
            if !self.is_superseded(&response) {
                self.send_progress(&mut response, outlets, net);
            }
        }
    }
}
