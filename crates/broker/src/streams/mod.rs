//! Reliable and durable events: delivered exactly once and in their publisher's order, despite failures of the links
//! and brokers in between.
//!
//! The broker at which the events are published, their **source**, retains them as a stream. Every other broker that
//! wants some of them is a **reader**. A reader has a cursor in the stream, and **fetches** the events after it
//! whenever it may have missed some. Brokers in between store nothing.
//!
//! Each event names the previous one for the same reader, so the reader detects a missing event immediately. The source
//! repeats the last position, without its event, until the reader acknowledges it.
//!
//! These rules provide the guarantee. The planted faults in `netsim/mutations` show why most of them are needed:
//!
//! 1. The source invites every broker that has answered its scope, until that broker fetches. It invites again when
//!    either side has a new incarnation or has forgotten the other.
//! 2. A reader fetches only when the source has acknowledged all its filters. The source accepts only fetches that name
//!    its latest invitation and are newer than the previous fetch.
//! 3. A reader accepts a response message if it has everything before that message and not the message itself. It
//!    accepts only responses to fetches sent since its last resync, and no live events until it has caught up.
//! 4. A reader resyncs when a subscription was confirmed without the source, and when the path to the source breaks.
//! 5. The source sends no live events to a reader that has not answered its current scope. That reader fetches again
//!    after it has answered.
//! 6. Before it evicts events, the source advances the readers that wanted none of them. A reader that lacks evicted
//!    events gets a gap.
//! 7. The source [validates](positions) each reader's position, and reports a gap for one that its log never had or has
//!    lost. The reader continues where the source says, even at a lower position.
//!    The log's [lineage] makes that position exact, and makes the loss a gap for all other readers too.
//! 8. A source that stays [unreachable] is reported as a gap without an end. The reader keeps its position.
//! 9. No wall clock decides what a durable subscription gets. After a restart, a reader fetches everything from a
//!    source that it has never read, and a source's downtime counts only towards an event's age.
//! 10. A source that restarts reports its [unconfirmed] reliable events, even to readers that never heard of them.
//!
//! On slow links, [pacing] keeps a backlog at its source, and [signals] ensure that no timeout sends an event twice.

mod audit;
mod durable;
mod feed;
mod leaf_fetch;
mod leaf_proxy;
mod lineage;
mod pacing;
mod positions;
mod publish;
mod reader;
mod relay;
mod replay;
mod response;
mod signals;
mod source;
mod standby;
mod statements;
mod transit;
mod unconfirmed;
mod unreachable;
mod upstream;

pub(crate) use durable::retained::{RetainedMap, RetainedRecord, SourcePositions, Urgency, retained_filter};
pub use durable::{BlockFilter, LOG_FORMAT, SummaryBuilder};
pub(crate) use response::Response;

use crate::capabilities::Capability;
use crate::common::PublicationQueue;
use crate::context::{Context, Timers};
use crate::envelope::{LostRange, Origin, Stream, StreamEnvelope, StreamMessage};
use crate::interest::Network;
use crate::recipients::Recipients;
use crate::routing::ScopeView;
use crate::{BrokerId, ClientId, EventId, Gap, Position, ReliableStatus, RequestId, Time};
use audit::Audits;
pub(crate) use durable::{Session, Step, Storage};
use feed::{Feed, HeldRequest};
use leaf_fetch::LeafFetches;
use leaf_proxy::LeafProxy;
use pacing::Pacer;
use reader::Cursor;
use relay::Relays;
use replay::Replays;
use smallvec::smallvec;
use source::Source;
use standby::Standby;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Index, IndexMut};
use std::time::Duration;
use transit::Transit;
use unconfirmed::Unconfirmed;
use upstream::Upstream;

/// A time span that reaches back before every event. Brokers of all releases can add to it without overflow.
const FOREVER: Duration = Duration::from_secs(1 << 32);

fn event_id(origin: BrokerId, at: Position) -> EventId {
    EventId { origin, incarnation: at.incarnation, sequence: at.number }
}

/// The gap of a message that moves a reader from `before` to `resume`, and may name the lost range.
fn gap_of(source: BrokerId, [before, resume]: [Position; 2], lost: Option<LostRange>) -> Gap {
    lost.map_or_else(|| gap_between(source, before, resume), |lost| lost.to_gap(source))
}

/// The gap when a reader's position moves from `before` to `resume` without the events in between.
fn gap_between(source: BrokerId, before: Position, resume: Position) -> Gap {
    if before <= resume {
        return Gap { after: event_id(source, before), until: event_id(source, resume) };
    }
    // The source has gone back, and the point where the two histories diverge is unknown.
    let until = Position { incarnation: before.incarnation.saturating_add(1).min(u64::MAX - 1), number: 0 };
    Gap { after: event_id(source, Position::default()), until: event_id(source, until) }
}

/// This broker's own streams, and those of the leaf brokers whose proxy it is. An absent stream reads as empty.
#[derive(Debug, Default)]
struct Sources {
    streams: BTreeMap<Origin, Source>,
    none: Source,
}

impl Sources {
    fn forget(&mut self, origin: Origin) {
        self.streams.remove(&origin);
    }

    fn origins(&self) -> impl Iterator<Item = Origin> {
        self.streams.keys().copied()
    }
}

impl Index<Origin> for Sources {
    type Output = Source;

    fn index(&self, origin: Origin) -> &Source {
        self.streams.get(&origin).unwrap_or(&self.none)
    }
}

impl IndexMut<Origin> for Sources {
    fn index_mut(&mut self, origin: Origin) -> &mut Source {
        self.streams.entry(origin).or_default()
    }
}

/// The streams that this broker serves, and its cursors in the streams of others.
#[derive(Debug, Default)]
pub(crate) struct Streams {
    /// The log and the durable subscriptions.
    pub(crate) storage: Storage,
    sources: Sources,
    pacer: Pacer,
    leaf_proxy: LeafProxy,
    leaf_fetches: LeafFetches,
    standby: Standby,
    /// At a leaf broker: the state of each of its streams on the current path.
    upstreams: [Upstream; 2],
    audits: Audits,
    transit: Transit,
    feed: Feed,
    /// The feed requests that have not been sent upstream yet, by the leaf that made them.
    held_feed_requests: BTreeMap<BrokerId, HeldRequest>,
    cursors: BTreeMap<Origin, Cursor>,
    /// The streams of leaf brokers, indexed by their proxies.
    by_proxy: BTreeSet<(BrokerId, Origin)>,
    replays: Replays,
    /// Reliable publications that wait until readers have acknowledged enough of the stream.
    publications: PublicationQueue<(ClientId, RequestId)>,
    relays: Relays,
    unconfirmed: Unconfirmed,
    /// The time of the next reminder for each reader that has not fetched or acknowledged.
    reminders: Timers<(BrokerId, Origin)>,
}

impl Streams {
    /// The time of the next reminder to any reader.
    pub(crate) fn next_reminder(&self) -> Option<Time> {
        self.reminders.next()
    }

    /// Sets the cursor of a stream to a position that was recovered from the log.
    pub(crate) fn set_cursor(&mut self, origin: Origin, offset: Position) {
        self.cursors.insert(origin, Cursor::after(offset));
    }

    /// Whether some durable subscriptions are older than this run of the broker.
    fn has_subscriptions_from_earlier_runs(&self, cx: &Context) -> bool {
        self.storage.interested_since(cx) > cx.now.since(cx.started_at)
    }

    /// Continues this broker's durable stream after a position up to which its events are in the log.
    pub(crate) fn resume_after(&mut self, stored: Position, cx: &Context) {
        let (own, running) = (cx.own_stream(Stream::Durable), cx.uptime());
        self.sources[own].evicted = Some((stored, running));
    }

    /// Offers this broker's durable stream even if the log has no event of it, so that its readers get a gap.
    pub(crate) fn resume_own_stream(&mut self, net: &mut Network) {
        let own = net.cx.own_stream(Stream::Durable);
        if self.sources[own].evicted.is_none() {
            self.resume_after(self.storage.last_stored(), &net.cx);
            self.move_past_log_gaps(&net.cx);
            net.interest.widen_scope_to_anything(&mut net.router, &mut net.cx);
            self.invite_all(own, net);
        }
    }

    /// Handles a stream message from a core broker. A message about a leaf broker's stream names that leaf.
    pub(crate) fn on_message(
        &mut self,
        id: EventId,
        StreamEnvelope { stream, named, message }: StreamEnvelope,
        local: &mut Recipients,
        net: &mut Network,
    ) {
        let from = id.origin;
        if from != net.cx.identity.id && net.router.topology().route(from).is_some() {
            self.note_release_of_sender(id, net);
            if let StreamMessage::Invite { stated, .. } | StreamMessage::Fetch { stated, .. } = message {
                net.cx.statements.set(from, stated);
            }
        }
        let theirs = (named.unwrap_or(from), stream);
        let requested = (named.unwrap_or(net.cx.identity.id), stream);
        let is_request = matches!(
            message,
            StreamMessage::Fetch { .. } | StreamMessage::Ack { .. } | StreamMessage::ReplayFetch { .. }
        );
        if is_request && named.is_some() && self.sources[requested].evicted.is_none() {
            if let StreamMessage::Fetch { invitation, .. } = message {
                self.send_message(from, requested, &StreamMessage::ProxyEnded { invitation }, net);
            }
            return;
        }
        if matches!(message, StreamMessage::Fetch { .. }) && requested == net.cx.own_stream(Stream::Durable) {
            // The reader knows a stream that this log does not: it was restored from before the stream's first event.
            self.resume_own_stream(net);
        }
        match message {
            StreamMessage::Invite { invitation, .. } => self.on_invitation(theirs, from, invitation, local, net),
            StreamMessage::Fetch { invitation, fetch_id, after, since, .. } => {
                self.on_fetch(Response::new(from, requested, fetch_id, None, after), invitation, since, net);
            }
            StreamMessage::Live { previous, event } => self.on_live_event(id, stream, previous, event, local, net),
            StreamMessage::FetchResponse(part) => self.on_fetch_response(theirs, part, local, net),
            StreamMessage::Ack { upto } => self.on_ack(from, requested, upto, local, net),
            StreamMessage::ReplayFetch { fetch_id, after, since, filter } => {
                self.begin_response(Response::new(from, requested, fetch_id, Some(filter), after), since, net);
            }
            StreamMessage::ReplayResponse(part) => self.on_replay_response(part, net),
            StreamMessage::ProxyEnded { invitation } => self.on_proxy_ended(theirs, invitation, net),
            StreamMessage::Signal(signal) => self.on_signal(from, [requested, theirs], signal, local, net),
            // These travel only between leaf brokers and their parents.
            StreamMessage::Offer { .. }
            | StreamMessage::Feed(_)
            | StreamMessage::FeedEvent { .. }
            | StreamMessage::SharedFeedEvent { .. }
            | StreamMessage::FeedGap { .. }
            | StreamMessage::Relay(_)
            | StreamMessage::RelayAck { .. }
            | StreamMessage::RelayStatus { .. } => net.cx.counters.strays += 1,
        }
    }

    pub(crate) fn reliable_status(&self, net: &Network) -> ReliableStatus {
        let is_reachable = |broker: &BrokerId| net.router.topology().route(*broker).is_some();
        // A broker without publishers or retained events has nothing to fetch until that changes.
        let publishes = |broker: BrokerId| *net.router.topology().scope(broker) != ScopeView::Nobody;
        let asking = |(origin, cursor): &(&Origin, &Cursor)| {
            let proxy = cursor.proxy().unwrap_or(origin.0);
            cursor.needs_fetch(origin.0, net) && is_reachable(&proxy) && publishes(proxy)
        };
        let asking = self.cursors.iter().filter(asking).count() as u64;
        let [reliable, durable] =
            Stream::ALL.map(|stream| self.sources[net.cx.own_stream(stream)].status(is_reachable));
        ReliableStatus { asking, behind: reliable.behind + durable.behind, ..reliable }
    }

    /// Sends a message without a new event to one broker. Without a route it is dropped, and a retry recovers it.
    fn send_message(&mut self, to: BrokerId, origin: Origin, message: &StreamMessage, net: &mut Network) {
        let id = net.cx.next_control_id();
        self.send_to_one(to, id, origin, message, net);
    }

    /// Sends a message to a core broker, or to a leaf broker below. Returns the size of its encoding.
    fn send_to_one(
        &mut self,
        to: BrokerId,
        id: EventId,
        (source, stream): Origin,
        message: &StreamMessage,
        net: &mut Network,
    ) -> usize {
        let (own, is_paced) = (net.cx.identity.id, self.pacer.is_paced(to));
        if net.interest.uplink.is_some() {
            let body = message.encode(stream, Some(to), is_paced && net.parent_supports(Capability::Signals));
            let bytes = body.len();
            net.interest.send_stream_frame_up(id, body, &mut net.cx);
            return bytes;
        }
        let (leaves, has_route) = (&net.interest.leaves, net.router.topology().route(to).is_some());
        let link = if has_route { None } else { leaves.link_to_source(to) };
        let body = match link {
            Some(link) => {
                message.encode(stream, Some(to), is_paced && leaves.capabilities(link).supports(Capability::Signals))
            }
            None => message.encode(stream, (source != own && source != to).then_some(source), is_paced),
        };
        let bytes = body.len();
        match link {
            _ if to == own => self.leaf_proxy.loopback.push_back((id, body)),
            Some(link) => leaves.send_to_child(link, id, body, &mut net.cx),
            None if has_route => _ = net.router.send_to(smallvec![to], id, body, &mut net.cx),
            None => {}
        }
        bytes
    }
}
