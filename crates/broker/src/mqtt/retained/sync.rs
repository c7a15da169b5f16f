//! Anti-entropy between two maps. Each direction is independent.
//!
//! 1. A broker **announces** the head and the digest of its map when it meets a peer, and some time after a change. It
//!    repeats that until the peer acknowledges it. The acknowledgement has the peer's own head and digest.
//! 2. A broker stores a **cursor** in each peer's changes. If the digests are equal, the cursor moves to the head.
//! 3. Otherwise it **pulls**. The peer **offers** the fingerprints of one page of changes after the cursor, and the
//!    next pull asks for the **entries** that are unknown. The cursor passes a page when all of those have arrived.
//! 4. A pull that times out is repeated from the cursor, without wanted entries. Its offer queues behind the entries
//!    that are still under way, so a slow link carries no entry twice.
//! 5. A peer is offered only what it may read, and only what it may publish is accepted from it.
//!
//! A cursor is logged after the entries that it covers. A crash or a restore therefore takes back both together, and
//! needs no special case: the changes of a new incarnation follow all earlier ones.

use crate::context::{Context, Timer};
use crate::envelope::{ChangeCursor, Forgotten, HorizonSummary, MapSummary, Occasion, Offer, RetainedMessage};
use crate::journal::{Dependent, Note, RetainedMap, RetainedRecord};
use crate::overlay::interest::Network;
use crate::stream_dispatch::Streams;
use crate::{BrokerId, LinkId, Position, Time};
use bytes::Bytes;
use enroute_filter::{Event, Filter};
use smallvec::SmallVec;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The delay before the first retry of an announcement or a pull. It doubles with each retry.
const INITIAL_RETRY_DELAY: Duration = Duration::from_secs(2);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(300);
/// The size of a page adapts to the link, so that one takes about this long beyond the round trips.
const PAGE_TIME: Duration = Duration::from_secs(1);
const MIN_PAGE_BYTES: u64 = 16 << 10;
const MAX_PAGE_BYTES: u64 = 1 << 20;
/// The most changes that one offer covers.
pub(super) const MAX_PAGE_CHANGES: usize = 2_048;
/// For at most this long, a broker pulls no entries from its leaves because a new peer has yet to say what it has forgotten.
const INTRODUCTION_TIME: Duration = Duration::from_secs(10);

/// The way to a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Path {
    Core,
    Parent,
    Leaf(LinkId),
}

impl Path {
    pub(super) fn send(self, to: BrokerId, message: &RetainedMessage, net: &mut Network) {
        match self {
            Path::Core => net.router.send_control(SmallVec::from([to]), message.to_bytes(), &mut net.cx),
            Path::Parent => _ = net.interest.send_control_to_parent(message.to_bytes(), &mut net.cx),
            Path::Leaf(link) => {
                let id = net.cx.next_control_id();
                net.interest.leaves.send_to_child(link, id, message.to_bytes(), &mut net.cx);
            }
        }
    }
}

/// A reachable broker that knows this protocol.
#[derive(Debug)]
pub(super) struct Peer {
    pub(super) id: BrokerId,
    pub(super) path: Path,
    pub(super) incarnation: u64,
    /// The filters that an event must all match for the peer to read it.
    readable: Vec<Filter>,
    /// A hash of those filters.
    rights: u64,
    /// Whether it keeps a map. `None` until it has said so.
    has_map: Option<bool>,
    met_at: Time,
    /// That part of its last summary.
    pub(super) horizon: Option<HorizonSummary>,
    /// The forgotten deletions that were last announced to it.
    told: Forgotten,
    /// The head that it has acknowledged.
    acked: Option<ChangeCursor>,
    /// The head of the unacknowledged announcement, and the delay before its next retry.
    announced: Option<(ChangeCursor, Duration)>,
    /// Whether another announcement follows that acknowledgement.
    is_announcement_due: bool,
    pull: Option<Pull>,
    last_request: u64,
    page_bytes: u64,
    /// Whether the leaf on this path [looks topics up](super::demand) instead of pulling.
    pub(super) is_on_demand: bool,
    /// The head in the last announcement, if later changes are held back from this peer.
    pub(super) shown: Option<Position>,
}

/// A pull that waits for its offer or for a retry.
#[derive(Debug)]
struct Pull {
    sent_at: Time,
    timeout: Duration,
    wanted: BTreeSet<u64>,
    /// The cursor once the wanted entries have arrived.
    upto: Option<ChangeCursor>,
    received: u64,
    /// Whether the peer has announced something since, which the offer may not cover.
    is_outdated: bool,
}

impl Peer {
    pub(super) fn new(id: BrokerId, path: Path, incarnation: u64, cx: &Context) -> Peer {
        Peer {
            id,
            path,
            incarnation,
            readable: Vec::new(),
            rights: 0,
            has_map: None,
            met_at: cx.now,
            horizon: None,
            told: Forgotten::default(),
            acked: None,
            announced: None,
            is_announcement_due: false,
            pull: None,
            // Responses to an earlier `Peer` for the same broker may still arrive, and must match no request.
            last_request: xxh3_64_with_seed(&cx.now.0.to_le_bytes(), cx.identity.incarnation),
            page_bytes: MIN_PAGE_BYTES,
            is_on_demand: false,
            shown: None,
        }
    }

    pub(super) fn set_readable(&mut self, readable: Vec<Filter>) {
        self.rights = readable.iter().fold(0, |hash, filter| xxh3_64_with_seed(&filter.to_bytes(), hash));
        self.readable = readable;
    }

    pub(super) fn has_map(&self) -> bool {
        self.has_map == Some(true)
    }

    /// Whether this broker has everything that the peer has announced.
    pub(super) fn is_synced(&self) -> bool {
        self.has_map.is_some() && self.pull.is_none()
    }

    pub(super) fn may_read(&self, event: &Event) -> bool {
        self.readable.iter().all(|filter| filter.matches(event))
    }

    pub(super) fn is_on_demand_leaf(&self) -> bool {
        self.is_on_demand && self.path != Path::Parent
    }

    /// Whether it is a leaf that may hold back messages.
    pub(super) fn may_withhold(&self) -> bool {
        self.is_on_demand_leaf() && self.horizon.is_none_or(|it| it.withholds)
    }

    /// Sends an entry, if the peer may read it.
    pub(super) fn send_unasked(&self, occasion: Occasion, version: u64, event: &Event, net: &mut Network) {
        if self.may_read(event) {
            let event = event.as_bytes().clone();
            self.path.send(self.id, &RetainedMessage::Entry { occasion, version, event }, net);
        }
    }

    /// The position of a cursor that this peer has sent. One beyond the head belongs to a lost history.
    pub(super) fn position_of(&self, cursor: ChangeCursor, map: &RetainedMap) -> Position {
        if cursor.rights == self.rights && cursor.at <= map.head() { cursor.at } else { RetainedMap::START }
    }

    pub(super) fn head(&self, map: &RetainedMap) -> ChangeCursor {
        ChangeCursor { rights: self.rights, at: map.head() }
    }

    /// The last change of this map that the peer, and every broker that relies on it, is known to have.
    pub(super) fn passed(&self, map: &RetainedMap) -> Position {
        let horizon = self.horizon.filter(|it| !it.knows_earlier_release && it.passed <= map.head());
        horizon.map_or(RetainedMap::START, |it| it.passed)
    }

    /// Stores whether the peer depends on this map's tombstones, once it may have copied anything.
    pub(super) fn note_dependence(&self, streams: &mut Streams, cx: &mut Context) {
        let dependent = match (self.path, self.horizon) {
            (Path::Parent, _) => None,
            (Path::Core, Some(_)) => Some(Dependent::Core),
            (Path::Leaf(_), Some(horizon)) if !horizon.knows_earlier_release => None,
            (Path::Core | Path::Leaf(_), _) => Some(Dependent::EarlierRelease),
        };
        let map = streams.journal.retained();
        let is_noted =
            map.progress.cursors.contains_key(&self.id) && map.horizon.dependents.get(&self.id) == dependent.as_ref();
        if !is_noted && self.has_map() && map.has_changed() {
            streams.durables.retained.note(&Note::Peer(self.id, dependent), &mut streams.journal, cx);
        }
    }

    /// The summary for the next message to this peer, which states `passed` as the cursor.
    fn summary(&mut self, passed: ChangeCursor, streams: &Streams, cx: &Context) -> MapSummary {
        let journal = &streams.journal;
        let map = journal.retained();
        // A leaf cannot tell a lower leaf from a former parent, which it may never meet again.
        let is_earlier =
            |it: &Dependent| *it == Dependent::EarlierRelease || *it == Dependent::Unknown && !cx.config.leaf;
        let knows_earlier_release = map.horizon.dependents.values().any(is_earlier);
        let mut horizon = HorizonSummary { knows_earlier_release, ..HorizonSummary::default() };
        self.told = map.horizon.forgotten;
        match self.path {
            Path::Parent => horizon.withholds = cx.withholds_retained(),
            Path::Leaf(_) => horizon.time = cx.unix_micros(),
            Path::Core => {}
        }
        if self.path != Path::Parent {
            horizon.is_stored = !is_volatile(streams, cx)
                && streams.durables.retained.last_entry(journal).is_some_and(|at| at <= journal.last_stored());
            horizon.began = map.horizon.began;
            horizon.passed = passed.at;
            horizon.forgotten = self.told;
        }
        let is_on_demand = if self.path == Path::Parent { cx.retains_on_demand() } else { self.is_on_demand };
        MapSummary { head: self.head(map), digest: map.digest(), is_on_demand, horizon }
    }

    pub(super) fn first_retry_delay(&self, net: &Network) -> Duration {
        net.retry_delay(self.id, INITIAL_RETRY_DELAY)
    }

    /// Announces the map, unless the peer has no use for that or an announcement is under way.
    pub(super) fn announce(&mut self, streams: &Streams, net: &mut Network) {
        self.is_announcement_due = self.announced.is_some();
        if self.has_map == Some(false) || self.is_on_demand_leaf() || self.is_announcement_due {
            return;
        }
        let map = streams.journal.retained();
        if let Some(acked) =
            self.acked.filter(|acked| acked.rights == self.rights && map.horizon.forgotten.at <= acked.at)
        {
            let mut changes = map.changes_after(acked.at);
            if !changes.by_ref().take(MAX_PAGE_CHANGES).any(|it| self.may_read(&it.event)) && changes.next().is_none() {
                self.acked = Some(self.head(map));
                return;
            }
        }
        self.announce_now(streams, net);
    }

    /// Announces the map in any case. The acknowledgement has the peer's summary.
    pub(super) fn announce_now(&mut self, streams: &Streams, net: &mut Network) {
        self.send_announcement(self.first_retry_delay(net), streams, net);
    }

    pub(super) fn retry_announcement(&mut self, streams: &Streams, net: &mut Network) {
        if let Some((_, delay)) = self.announced {
            self.send_announcement((2 * delay).min(MAX_RETRY_DELAY), streams, net);
        }
    }

    fn send_announcement(&mut self, retry_delay: Duration, streams: &Streams, net: &mut Network) {
        let summary = self.summary(self.cursor(streams), streams, &net.cx);
        self.shown = (self.path == Path::Parent && net.cx.withholds_retained()).then_some(summary.head.at);
        self.announced = Some((summary.head, retry_delay));
        net.cx.timers.set(Timer::RetryRetainedAnnouncement(self.id), Some(net.cx.now + retry_delay));
        self.path.send(self.id, &RetainedMessage::Announce(summary), net);
    }

    fn on_announcement(&mut self, summary: MapSummary, streams: &mut Streams, net: &mut Network) {
        self.note_summary(summary, streams, net);
        let passed =
            if summary.digest == streams.journal.retained().digest() { summary.head } else { self.cursor(streams) };
        let own = Some(self.summary(passed, streams, &net.cx));
        self.path.send(self.id, &RetainedMessage::Ack { head: summary.head, own }, net);
        self.on_summary(summary, streams, net);
    }

    fn on_ack(&mut self, head: ChangeCursor, own: Option<MapSummary>, streams: &mut Streams, net: &mut Network) {
        if self.announced.take().is_some() {
            net.cx.timers.set(Timer::RetryRetainedAnnouncement(self.id), None);
            self.acked = Some(head);
        }
        match own {
            Some(summary) => {
                self.note_summary(summary, streams, net);
                self.on_summary(summary, streams, net);
            }
            // The peer announces its map when it starts to keep one, and that may have overtaken this message.
            None => _ = self.has_map.get_or_insert(false),
        }
        if std::mem::take(&mut self.is_announcement_due) {
            self.announce(streams, net);
        }
    }

    fn note_summary(&mut self, summary: MapSummary, streams: &mut Streams, net: &mut Network) {
        let cx = &mut net.cx;
        self.has_map = Some(true);
        self.horizon = Some(summary.horizon);
        if self.path == Path::Parent {
            cx.wall_clock.set_parent(summary.horizon.time, cx.now);
        }
        self.note_dependence(streams, cx);
        // A restricted broker may not decide what the leaves of other brokers remove.
        if self.path == Path::Core && net.interest.bounds().of(self.id).is_none() {
            streams.durables.retained.inherit_forgotten(summary.horizon.forgotten, &mut streams.journal, cx);
        }
        self.is_on_demand = summary.is_on_demand
            && match self.path {
                Path::Core => false,
                Path::Parent => cx.retains_on_demand(),
                Path::Leaf(_) => true,
            };
    }

    fn on_summary(&mut self, summary: MapSummary, streams: &mut Streams, net: &mut Network) {
        if self.is_on_demand && self.path == Path::Parent {
            self.pull = None;
            return;
        }
        if summary.digest == streams.journal.retained().digest() {
            self.move_cursor(summary.head, streams, &mut net.cx);
        } else if let Some(pull) = &mut self.pull {
            pull.is_outdated = true;
        } else if summary.head != self.cursor(streams) {
            self.send_pull(None, BTreeSet::new(), self.first_retry_delay(net), streams, net);
        }
    }

    pub(super) fn cursor(&self, streams: &Streams) -> ChangeCursor {
        streams.journal.retained().progress.cursors.get(&self.id).copied().unwrap_or_default()
    }

    fn move_cursor(&self, cursor: ChangeCursor, streams: &mut Streams, cx: &mut Context) {
        if cursor != self.cursor(streams) {
            streams.durables.retained.record_retained(
                RetainedRecord::Synced { peer: self.id, cursor },
                None,
                &mut streams.journal,
                cx,
            );
            self.note_dependence(streams, cx);
        }
    }

    /// Makes the next pull begin with the peer's first change.
    pub(super) fn void_cursor(&self, streams: &mut Streams, cx: &mut Context) {
        self.move_cursor(ChangeCursor::default(), streams, cx);
    }

    /// Starts such a pull, in place of any other.
    pub(super) fn pull_everything(&mut self, streams: &mut Streams, net: &mut Network) {
        self.void_cursor(streams, &mut net.cx);
        self.send_pull(None, BTreeSet::new(), self.first_retry_delay(net), streams, net);
    }

    /// Asks for the wanted entries of the page that ends at `upto`, and for the next page.
    fn send_pull(
        &mut self,
        upto: Option<ChangeCursor>,
        wanted: BTreeSet<u64>,
        timeout: Duration,
        streams: &Streams,
        net: &mut Network,
    ) {
        // An entry may be wanted only because its deletion has just been forgotten, which the leaf has to know.
        let checks = matches!(self.path, Path::Leaf(_)) && self.horizon.is_some();
        if checks && !wanted.is_empty() && self.told != streams.journal.retained().horizon.forgotten {
            self.announce_now(streams, net);
        }
        self.last_request = self.last_request.wrapping_add(1);
        let message = RetainedMessage::Pull {
            request: self.last_request,
            after: upto.unwrap_or(self.cursor(streams)),
            max_bytes: self.page_bytes,
            wanted: wanted.iter().copied().collect(),
        };
        self.path.send(self.id, &message, net);
        self.wait(upto, wanted, timeout, &mut net.cx);
    }

    fn wait(&mut self, upto: Option<ChangeCursor>, wanted: BTreeSet<u64>, timeout: Duration, cx: &mut Context) {
        self.pull = Some(Pull { sent_at: cx.now, timeout, wanted, upto, received: 0, is_outdated: false });
        cx.timers.set(Timer::RetryRetainedPull(self.id), Some(cx.now + timeout));
    }

    pub(super) fn retry_pull(&mut self, streams: &Streams, net: &mut Network) {
        if let Some(pull) = &self.pull {
            let timeout = (2 * pull.timeout).clamp(self.first_retry_delay(net).min(MAX_RETRY_DELAY), MAX_RETRY_DELAY);
            self.page_bytes = MIN_PAGE_BYTES;
            self.send_pull(None, BTreeSet::new(), timeout, streams, net);
        }
    }

    /// Returns the fingerprints that it has offered.
    pub(super) fn on_pull(
        &self,
        request: u64,
        after: ChangeCursor,
        max_bytes: u64,
        wanted: &[u64],
        map: &RetainedMap,
        net: &mut Network,
    ) -> Vec<u64> {
        let mut sent = 0;
        let mut bytes = 0;
        let entries = wanted.iter().take(MAX_PAGE_CHANGES).filter_map(|wanted| map.with_fingerprint(*wanted));
        for entry in entries.filter(|entry| self.may_read(&entry.event)) {
            // No page is larger, so this limits only a pull that repeats or invents fingerprints.
            if bytes >= MAX_PAGE_BYTES {
                break;
            }
            let event = entry.event.as_bytes().clone();
            sent += 1;
            bytes += event.len() as u64;
            let occasion = Occasion::Request(request);
            self.path.send(self.id, &RetainedMessage::Entry { occasion, version: entry.version, event }, net);
        }
        let offer = self.offer(request, sent, after, max_bytes, map);
        let offered = offer.fingerprints.clone();
        self.path.send(self.id, &RetainedMessage::Offer(offer), net);
        offered
    }

    fn offer(&self, request: u64, sent: u64, after: ChangeCursor, max_bytes: u64, map: &RetainedMap) -> Offer {
        let mut at = self.position_of(after, map);
        let head = self.shown.unwrap_or(map.head());
        let changes = map.changes_after(at).take_while(|entry| entry.changed <= head);
        let mut changes = changes.peekable();
        let mut fingerprints = Vec::new();
        let mut bytes = 0;
        for entry in changes.by_ref().take(MAX_PAGE_CHANGES) {
            at = entry.changed;
            if self.may_read(&entry.event) {
                fingerprints.push(entry.fingerprint);
                bytes += entry.event.as_bytes().len() as u64;
            }
            if bytes >= max_bytes.min(MAX_PAGE_BYTES) {
                break;
            }
        }
        let is_end = changes.peek().is_none();
        let upto = ChangeCursor { rights: self.rights, at: if is_end { head } else { at } };
        Offer { request, sent, fingerprints, upto, is_end }
    }

    fn on_entry(&mut self, occasion: Occasion, version: u64, event: Bytes, streams: &mut Streams, net: &mut Network) {
        if let Some(pull) = &mut self.pull {
            pull.received += u64::from(occasion == Occasion::Request(self.last_request));
            net.cx.timers.set(Timer::RetryRetainedPull(self.id), Some(net.cx.now + pull.timeout));
        }
        // A restricted broker also offers what it has only read, so this is not counted as a violation.
        let bound = net.interest.bounds().of(self.id).filter(|_| self.path == Path::Core);
        if let Ok(event) = Event::from_bytes(event, &net.cx.config.limits)
            && bound.is_none_or(|bound| bound.may_publish(&event))
        {
            streams.durables.retained.retain_copy(version, &event, &mut streams.journal, &mut net.cx);
            if self.path == Path::Parent {
                streams.durables.retained.share(version, &event, &mut streams.journal, &mut net.cx);
            }
        }
    }

    /// `must_wait` tells whether it is too early to ask for the entry with a fingerprint.
    fn on_offer(&mut self, offer: Offer, must_wait: impl Fn(u64) -> bool, streams: &mut Streams, net: &mut Network) {
        let Some(pull) = self.pull.take_if(|_| offer.request == self.last_request) else { return };
        if pull.received != offer.sent {
            return self.wait(None, BTreeSet::new(), pull.timeout, &mut net.cx);
        }
        let took = net.cx.now.since(pull.sent_at);
        self.page_bytes = match took < PAGE_TIME + 2 * net.round_trip(self.id) {
            true => (self.page_bytes * 2).min(MAX_PAGE_BYTES),
            false => (self.page_bytes / 2).max(MIN_PAGE_BYTES),
        };
        let map = streams.journal.retained();
        let offered = offer.fingerprints.into_iter().take(MAX_PAGE_CHANGES);
        let wanted: BTreeSet<u64> = offered.filter(|offered| map.with_fingerprint(*offered).is_none()).collect();
        if let Some(cursor) = if wanted.is_empty() { Some(offer.upto) } else { pull.upto } {
            self.move_cursor(cursor, streams, &mut net.cx);
        }
        if wanted.iter().any(|wanted| must_wait(*wanted)) {
            self.wait(None, BTreeSet::new(), PAGE_TIME, &mut net.cx);
        } else if wanted.is_empty() && offer.is_end && !pull.is_outdated {
            net.cx.timers.set(Timer::RetryRetainedPull(self.id), None);
        } else {
            self.send_pull(Some(offer.upto), wanted, self.first_retry_delay(net).max(2 * took), streams, net);
        }
    }
}

/// Whether this broker may lose a message of its leaves before any core broker has it.
pub(super) fn is_volatile(streams: &Streams, cx: &Context) -> bool {
    cx.config.leaf && !streams.journal.has_log()
}

/// The peers that are not leaves of this broker. The cost does not depend on the number of those.
pub(super) fn upstream_peers<'a>(peers: &'a BTreeMap<BrokerId, Peer>, net: &Network) -> impl Iterator<Item = &'a Peer> {
    let parent = net.interest.uplink.as_ref().and_then(|uplink| uplink.parent());
    let known = net.router.topology().reachable().chain(parent).filter_map(|id| peers.get(&id));
    known.filter(|peer| !matches!(peer.path, Path::Leaf(_)))
}

/// Handles a message from a peer.
pub(super) fn on_message(
    peers: &mut BTreeMap<BrokerId, Peer>,
    from: BrokerId,
    message: RetainedMessage,
    streams: &mut Streams,
    net: &mut Network,
) {
    let Some(mut peer) = peers.remove(&from) else { return };
    match message {
        RetainedMessage::Announce(summary) => peer.on_announcement(summary, streams, net),
        RetainedMessage::Ack { head, own } => peer.on_ack(head, own, streams, net),
        RetainedMessage::Pull { request, after, max_bytes, wanted } => {
            peer.on_pull(request, after, max_bytes, &wanted, streams.journal.retained(), net);
        }
        RetainedMessage::Entry { occasion, version, event } => peer.on_entry(occasion, version, event, streams, net),
        RetainedMessage::Lookup { .. }
        | RetainedMessage::Found { .. }
        | RetainedMessage::Check { .. }
        | RetainedMessage::Lacking(_) => {}
        RetainedMessage::Offer(offer) => {
            // A new broker would otherwise download the whole map from every peer. It does not wait for a leaf, whose
            // link may be slow.
            let pulls: Vec<&Pull> = upstream_peers(peers, net).filter_map(|other| other.pull.as_ref()).collect();
            let is_new = |other: &Peer| other.has_map.is_none() && net.cx.now.since(other.met_at) < INTRODUCTION_TIME;
            let is_early = matches!(peer.path, Path::Leaf(_)) && upstream_peers(peers, net).any(is_new);
            let must_wait = |wanted| is_early || pulls.iter().any(|pull| pull.wanted.contains(&wanted));
            peer.on_offer(offer, must_wait, streams, net);
        }
    }
    peers.insert(from, peer);
}
