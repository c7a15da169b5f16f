//! The messages between source and reader. They are the bodies of event frames, which forwarding brokers do not decode.
//!
//! # Layout
//!
//! A message starts with a byte that no event starts with, and a byte for its kind. Its numbers follow, with eight
//! bytes each in little-endian order, and then the event if there is one. A [`Position`] is two numbers.
//!
//! | [kind](super::reserved::stream_kind) | numbers |
//! | --- | --- |
//! | prompt, proxy ended | prompt |
//! | fetch | prompt, fetch id, after, microseconds |
//! | live | previous |
//! | shared live | previous, number of other readers; for each, its id in eight bytes and its own XOR `previous` |
//! | shared response | previous, at XOR previous, microseconds; then the other readers, as in a shared live event |
//! | fetch response, replay response | fetch id, previous, at, microseconds |
//! | ack | upto |
//! | replay fetch | fetch id, after, microseconds; then the filter |
//! | offer | prompt, head |
//! | feed, relay | feed, microseconds, number of sources; the id and position of each; then the filter |
//! | feed event, shared feed event | feed, number, microseconds |
//! | shared replay responses | at, incarnation of the predecessors XOR that of `at`; then the members |
//! | shared feed events | 1 if it is also the plain copy; then the members |
//! | joined feed events | microseconds, number of members; for each, its leaf in eight bytes, its feed and its number |
//! | feed gap | feed, after, number; the microseconds of the lost events' least age may follow |
//! | relay ack | feed, number |
//! | relay status | feed, number, 1 if the relay has caught up |
//!
//! The **members** of a [`SharedReplay`] are the incarnation of their ids, microseconds and their count. Each then has
//! the number of its id minus that of the member before it, and the number of its predecessor or its message XOR that
//! of the member before it.
//!
//! A prompt and a fetch end with the sender's [`Statement`]. A gap in a response,
//! a feed or a relay may end with a [`LostRange`], or in the reliable feed with a [`RunScope`]. Likewise, a feed
//! request may have [starts](FeedStart) before its filter, each with microseconds, a length and a filter.
//!
//! These kinds refer to the reliable stream. Adding 16 selects the durable stream. Adding 32 means that a broker id of
//! eight bytes follows the kind: the leaf broker that owns the stream or, in a message from a leaf, the recipient.
//!
//! Messages to a paced broker are **packed**. Another byte then precedes the kind,
//! all numbers except the broker id are LEB128 varints, and `at` is given as its distance from `previous`.
//!
//! A response message that a leaf sends upstream unasked says how long its next events, up to that message's position,
//! have waited at the leaf.
//!
//! Position 0.0 names no event. Messages at that position carry other information: a response
//! [announces downtime](FetchResponse::downtime), and a feed has its [further items](super::FeedItem).

mod fields;
mod joined;
mod shared;
mod shared_replay;

pub(super) use fields::Numbers;
pub(crate) use joined::JoinedFeeds;
pub(crate) use shared::{SharedResponse, predecessor_of};
pub(crate) use shared_replay::SharedReplay;

use super::ArchiveMessage;
use super::Statement;
use super::reserved::CONTROL_MARKER;
use super::reserved::stream_kind::*;
use super::{LostRange, RunScope, Signal, for_request};
use crate::{BrokerId, EventFrame, Position};
use bytes::{Buf, Bytes};
use enroute_filter::{Event, Filter, Limit};
use fields::Header;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// The largest size of the header before an event.
const MAX_HEADER_BYTES: usize = 2 + 8 * 8;

/// The largest size of a feed's message without an event, if its numbers are plausible.
const MAX_EMPTY_FEED_EVENT_BYTES: usize = 48;

/// The largest size of a reliable or durable event, which leaves room for the header in a frame.
pub(crate) fn max_event_bytes() -> usize {
    let parts = [Limit::AttributeData, Limit::Payload];
    parts.iter().map(|part| part.default_maximum()).sum::<usize>() - MAX_HEADER_BYTES
}

/// The body of a frame that carries an event of a stream down to a leaf broker. Its chain takes the place of the
/// previous position.
pub(crate) fn encode_copy_for_leaf(event: &Event, stream: Stream, chain: Option<Position>) -> Bytes {
    let message = StreamMessage::Live { previous: chain.unwrap_or_default(), event: event.as_bytes().clone() };
    message.encode(stream, None, stream == Stream::Reliable)
}

/// The chain that a copy from [`encode_copy_for_leaf`] names.
pub(crate) fn chain_of_copy(previous: Position) -> Option<Position> {
    (previous != Position::default()).then_some(previous)
}

/// Whether a body on a link to a leaf broker is a durable event from [`encode_copy_for_leaf`].
pub(crate) fn is_durable_copy(body: &[u8]) -> bool {
    body.starts_with(&[CONTROL_MARKER, LIVE + DURABLE_FLAG])
}

/// Whether the body of an event frame is a control message between two brokers, and not a plain event.
pub fn is_control(body: &[u8]) -> bool {
    body.first() == Some(&CONTROL_MARKER)
}

/// Whether a control message has the packed form.
fn is_packed(body: &[u8]) -> bool {
    matches!(body, [_, PACKED_RELIABLE | PACKED_DURABLE, ..])
}

/// Whether a body is the signal with a broker's statement of its protocols.
pub fn is_statement(body: &Bytes) -> bool {
    is_housekeeping(body)
        && StreamMessage::read(body)
            .is_some_and(|it| matches!(it.message, StreamMessage::Signal(Signal::Statement { .. })))
}

/// Whether a body is a statement, a message of the roster, or one of a feed without an event. A network without events
/// has those too, so they are not counted as events.
#[inline]
pub fn is_housekeeping(body: &Bytes) -> bool {
    let ([CONTROL_MARKER, PACKED_RELIABLE | PACKED_DURABLE, kind, ..] | [CONTROL_MARKER, kind, ..]) = body[..] else {
        return false;
    };
    let may_be = match kind & !(DURABLE_FLAG | NAMED_FLAG) {
        PROMPT | FEED => true,
        FEED_EVENT => body.len() <= MAX_EMPTY_FEED_EVENT_BYTES,
        _ => false,
    };
    may_be
        && StreamMessage::read(body).is_some_and(|it| match it.message {
            StreamMessage::Signal(Signal::Statement { .. } | Signal::Roster(_)) => true,
            // The unpacked form of the reliable stream would be a message of a group.
            StreamMessage::Feed(_) => it.stream == Stream::Durable || is_packed(body),
            StreamMessage::FeedEvent { event, .. } => event.is_empty(),
            _ => false,
        })
}

/// If a frame is a source's prompt to fetch from a reliable stream, returns that source and its incarnation.
pub fn invites_to(frame: &EventFrame) -> Option<(BrokerId, u64)> {
    prompt_in(frame, Stream::Reliable)
}

/// If a frame is a source's prompt to fetch from a durable stream, returns that source. Only the simulator needs this.
pub fn invites_to_durable(frame: &EventFrame) -> Option<BrokerId> {
    prompt_in(frame, Stream::Durable).map(|(source, _)| source)
}

/// If a frame tells a broker of a stream, by a prompt or a leaf's offer, returns the source, its incarnation and
/// whether the stream is durable.
pub fn announced_run(frame: &EventFrame, to: BrokerId) -> Option<(BrokerId, u64, bool)> {
    let StreamEnvelope { stream, named, message } = StreamMessage::read(&frame.event)?;
    let prompt = match message {
        StreamMessage::Prompt { prompt, .. } if frame.destinations.contains(&to) => prompt,
        StreamMessage::Offer { prompt, .. } => prompt,
        _ => return None,
    };
    Some((named.unwrap_or(frame.id.origin), prompt.incarnation, stream == Stream::Durable))
}

fn prompt_in(frame: &EventFrame, kind: Stream) -> Option<(BrokerId, u64)> {
    match StreamMessage::read(&frame.event)? {
        StreamEnvelope { stream, named, message: StreamMessage::Prompt { prompt, .. } } if stream == kind => {
            Some((named.unwrap_or(frame.id.origin), prompt.incarnation))
        }
        _ => None,
    }
}

/// Splits a stream message into its event and the same message without it. A reader that gets the latter skips the
/// event.
pub(crate) fn split_event(body: &Bytes) -> Option<(Bytes, Bytes)> {
    let StreamEnvelope { stream, named, mut message } = StreamMessage::read(body)?;
    let event = std::mem::take(message.event_mut()?);
    Some((event, message.to_bytes(stream, named)))
}

/// The kind of a stream. Each broker has one stream for each delivery guarantee.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Stream {
    /// Kept in memory, and ends with the broker's incarnation.
    Reliable,
    /// Stored in the log, and continues after a restart.
    #[default]
    Durable,
}

impl Stream {
    pub(crate) const ALL: [Stream; 2] = [Stream::Reliable, Stream::Durable];
}

/// Identifies a stream by its source and kind.
pub(crate) type Origin = (BrokerId, Stream);

/// A stream message with the stream that it concerns.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct StreamEnvelope {
    pub(crate) stream: Stream,
    /// The leaf broker that owns the stream, or the broker that a leaf addresses.
    pub(crate) named: Option<BrokerId>,
    pub(crate) message: StreamMessage,
}

/// The time since an event was published.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Age {
    /// The part during which its source was running. A monotonic clock measures it, so it is never too long.
    pub(crate) running: Duration,
    /// The part during which its source was down. The wall clock measures it, so it can be wrong either way.
    /// The time that an event waited at an offline leaf counts here too.
    pub(crate) downtime: Duration,
}

impl Age {
    pub(crate) fn uptime(running: Duration) -> Age {
        Age { running, downtime: Duration::ZERO }
    }

    pub(crate) fn total(self) -> Duration {
        self.running.saturating_add(self.downtime)
    }
}

/// A leaf broker's request for the events of one kind of stream that match a filter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FeedRequest {
    /// Identifies the request.
    pub(crate) feed: Position,
    /// How far to reach back for the sources that `after` does not name.
    pub(crate) since: Duration,
    pub(crate) after: Vec<(BrokerId, Position)>,
    pub(crate) filter: Filter,
    /// Further filters, which want only recent events. Only a feed has any.
    pub(crate) starts: Vec<FeedStart>,
}

/// A filter of a feed, and the greatest age of the events that it wants.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FeedStart {
    pub(crate) age: Duration,
    pub(crate) filter: Filter,
}

impl FeedStart {
    fn write_all(starts: &[FeedStart]) -> Vec<u8> {
        let mut bytes = Vec::new();
        for FeedStart { age, filter } in starts {
            let filter = for_request(filter).to_bytes();
            bytes.extend([micros(*age), filter.len() as u64].into_iter().flat_map(u64::to_le_bytes));
            bytes.extend_from_slice(&filter);
        }
        bytes
    }

    fn read_all(count: u64, numbers: &mut Numbers) -> Option<Vec<FeedStart>> {
        let mut starts = Vec::new();
        for _ in 0..Some(count).filter(|count| *count <= MAX_FEED_STARTS)? {
            let age = Duration::from_micros(numbers.fixed()?);
            let length = usize::try_from(numbers.fixed()?).ok()?;
            starts.push(FeedStart { age, filter: Filter::from_bytes(numbers.rest.get(..length)?).ok()? });
            numbers.rest.advance(length);
        }
        Some(starts)
    }
}

pub(crate) const MAX_FEED_STARTS: u64 = 12;
/// The number of starts is in the upper half of the number of sources.
const STARTS_SHIFT: u32 = 32;

impl FeedRequest {
    /// The numbers that precede the filter.
    pub(super) fn numbers(&self) -> impl Iterator<Item = u64> {
        let FeedRequest { feed, since, after, starts, .. } = self;
        let counts = (starts.len() as u64) << STARTS_SHIFT | after.len() as u64;
        let positions = after.iter().flat_map(|(source, at)| [source.0, at.incarnation, at.number]);
        [feed.incarnation, feed.number, micros(*since), counts].into_iter().chain(positions)
    }

    pub(super) fn read(mut numbers: Numbers) -> Option<FeedRequest> {
        let feed = numbers.position()?;
        let since = numbers.duration()?;
        let counts = numbers.number()?;
        // The length of the body limits this allocation.
        let mut after = Vec::new();
        for _ in 0..counts as u32 {
            after.push((BrokerId(numbers.number()?), numbers.position()?));
        }
        let starts = FeedStart::read_all(counts >> STARTS_SHIFT, &mut numbers)?;
        Some(FeedRequest { feed, since, after, starts, filter: Filter::from_bytes(&numbers.rest).ok()? })
    }
}

/// The state of a response after one of its messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FetchStatus {
    /// Another message of the same response follows.
    Continues,
    /// The response ends, and the reader has to fetch again for more.
    HasMore,
    /// The response ends, and live events follow.
    CaughtUp,
    /// The events up to this message's position are lost. The response continues.
    Gap,
}

impl FetchStatus {
    const ALL: [FetchStatus; 4] =
        [FetchStatus::Continues, FetchStatus::HasMore, FetchStatus::CaughtUp, FetchStatus::Gap];
}

/// One message of a response. It moves the reader from `previous` to `at`, with no matching event in between.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FetchResponse {
    /// The fetch that this responds to.
    pub(crate) fetch_id: Position,
    pub(crate) previous: Position,
    pub(crate) at: Position,
    /// The time since the event was published.
    pub(crate) age: Duration,
    pub(crate) status: FetchStatus,
    /// The event at this position, or empty if there is none for the reader.
    pub(crate) event: Bytes,
    /// In a gap, the loss that the source's log has on record.
    pub(crate) lost: Option<LostRange>,
}

impl FetchResponse {
    /// A message without an event or an age.
    pub(crate) fn empty(fetch_id: Position, previous: Position, at: Position, status: FetchStatus) -> FetchResponse {
        FetchResponse { fetch_id, previous, at, age: Duration::ZERO, status, event: Bytes::new(), lost: None }
    }

    /// A message without a position, which announces the source's downtime since the following events.
    pub(crate) fn of_downtime(fetch_id: Position, downtime: Duration) -> FetchResponse {
        let nowhere = Position::default();
        FetchResponse { age: downtime, ..FetchResponse::empty(fetch_id, nowhere, nowhere, FetchStatus::Continues) }
    }

    /// The inverse of [`FetchResponse::of_downtime`].
    pub(crate) fn downtime(&self) -> Option<Duration> {
        (self.at == Position::default() && self.status == FetchStatus::Continues).then_some(self.age)
    }

    /// Announces how long the live events up to a position have waited at their leaf.
    pub(crate) fn of_delay(upto: Position, delay: Duration) -> FetchResponse {
        FetchResponse { at: upto, ..FetchResponse::of_downtime(Position::default(), delay) }
    }

    /// The delay, if this is such an announcement.
    pub(crate) fn delay(&self) -> Option<Duration> {
        (self.fetch_id == Position::default() && !self.age.is_zero()).then_some(self.age)
    }

    /// Whether a reader at this position accepts the message. A gap can lead back to a lower position.
    pub(crate) fn follows(&self, offset: Position) -> bool {
        let leads_back = self.status == FetchStatus::Gap && self.previous == offset && self.at < offset;
        leads_back || (self.previous <= offset && offset < self.at)
    }
}

/// A message of the stream protocol. The module's page has the encoding.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum StreamMessage {
    /// The source has a stream that the reader has not fetched from yet.
    Prompt {
        prompt: Position,
        stated: Statement,
        scope: Option<Arc<RunScope>>,
    },
    /// The reader requests its events after a position. A first fetch has no position and reaches back by `since`.
    Fetch {
        prompt: Position,
        fetch_id: Position,
        after: Position,
        since: Duration,
        stated: Statement,
    },
    /// A new event. The frame carries its id.
    Live {
        previous: Position,
        event: Bytes,
    },
    /// A new event for several readers. Those in `others` have a predecessor of their own.
    SharedLive {
        previous: Position,
        others: Vec<(BrokerId, Position)>,
        event: Bytes,
    },
    /// One message of a response, or a reminder.
    FetchResponse(FetchResponse),
    SharedResponse(SharedResponse),
    /// The reader has all its events up to a position.
    Ack {
        upto: Position,
    },
    /// A replay requests the events that match its filter, after a position or reaching back by `since`.
    ReplayFetch {
        fetch_id: Position,
        after: Position,
        since: Duration,
        filter: Arc<Filter>,
    },
    /// One message of the response to a replay's fetch.
    ReplayResponse(FetchResponse),
    SharedReplay(SharedReplay),
    /// A leaf broker has a stream with events up to `head`. Its proxy numbers prompts starting from `prompt`.
    Offer {
        prompt: Position,
        head: Position,
        scope: Option<Arc<RunScope>>,
    },
    /// The sender of this prompt is no longer the leaf broker's proxy.
    ProxyEnded {
        /// `None` between leaves and their parents, where the leaf's path has ended. The leaf then repeats its offers.
        prompt: Option<Position>,
    },
    /// A leaf broker requests a feed for its readers.
    Feed(FeedRequest),
    /// A numbered event of a feed or relay. The frame carries the event's id.
    FeedEvent {
        feed: Position,
        number: u64,
        age: Duration,
        event: Bytes,
    },
    /// A feed event that is also the copy for the plain subscriptions of the leaf and of those below it.
    SharedFeedEvent {
        feed: Position,
        number: u64,
        age: Duration,
        event: Bytes,
    },
    JoinedFeeds(JoinedFeeds),
    /// A numbered gap in a feed or relay. The frame carries the id of the last lost event.
    FeedGap {
        feed: Position,
        number: u64,
        after: Position,
        /// The least age of the lost events, or zero if it is unknown.
        age: Duration,
        lost: Option<LostRange>,
        scope: Option<Arc<RunScope>>,
    },
    /// A leaf broker requests a relay, which is served like a feed. A filter that matches nothing ends
    /// it.
    Relay(FeedRequest),
    /// The leaf has room for more than the messages of a relay up to this number.
    RelayAck {
        feed: Position,
        number: u64,
    },
    /// A relay has started, or has caught up.
    RelayStatus {
        feed: Position,
        number: u64,
        is_caught_up: bool,
    },
    Signal(Signal),
}

impl StreamMessage {
    /// The event of a message that can have one. It is empty if this one has none.
    pub(crate) fn event_mut(&mut self) -> Option<&mut Bytes> {
        match self {
            StreamMessage::Live { event, .. }
            | StreamMessage::SharedLive { event, .. }
            | StreamMessage::SharedResponse(SharedResponse { event, .. })
            | StreamMessage::SharedReplay(SharedReplay { event, .. })
            | StreamMessage::JoinedFeeds(JoinedFeeds { event, .. })
            | StreamMessage::FeedEvent { event, .. }
            | StreamMessage::SharedFeedEvent { event, .. } => Some(event),
            StreamMessage::FetchResponse(part) | StreamMessage::ReplayResponse(part) => Some(&mut part.event),
            _ => None,
        }
    }

    /// Whether the message carries events, and so has to wait for the window.
    pub(crate) fn is_bulk(&mut self) -> bool {
        match self {
            StreamMessage::Signal(Signal::Archive(message)) => matches!(**message, ArchiveMessage::Chunk { .. }),
            _ => self.event_mut().is_some_and(|event| !event.is_empty()),
        }
    }

    /// Adds the time that a message has waited to the age of its event or gap.
    pub(crate) fn add_age(&mut self, waited: Duration) {
        let age = match self {
            StreamMessage::FeedEvent { age, event, .. } if !event.is_empty() => age,
            StreamMessage::FetchResponse(part) | StreamMessage::ReplayResponse(part)
                if !part.event.is_empty() || part.status == FetchStatus::Gap =>
            {
                &mut part.age
            }
            _ => return,
        };
        *age = age.saturating_add(waited);
    }

    /// Encodes the message. It refers to the stream of the `named` broker, or else to that of the sender or recipient.
    pub(crate) fn to_bytes(&self, stream: Stream, named: Option<BrokerId>) -> Bytes {
        self.encode(stream, named, false)
    }

    /// As [`StreamMessage::to_bytes`], with a choice of the packed form.
    pub(crate) fn encode(&self, stream: Stream, named: Option<BrokerId>, is_packed: bool) -> Bytes {
        let is_of_feed =
            matches!(self, StreamMessage::Feed(_) | StreamMessage::FeedEvent { .. } | StreamMessage::FeedGap { .. });
        let head = Header { named, stream, is_packed: is_packed || is_of_feed && stream == Stream::Reliable };
        match self {
            StreamMessage::Prompt { prompt, stated, scope } => {
                let stated = statement(*stated);
                head.write(PROMPT, &[*prompt], stated, &RunScope::write(stated.and(scope.as_deref())))
            }
            StreamMessage::Fetch { prompt, fetch_id, after, since, stated } => {
                let more = [micros(*since)].into_iter().chain(statement(*stated));
                head.write(FETCH, &[*prompt, *fetch_id, *after], more, &[])
            }
            StreamMessage::Live { previous, event } => head.write(LIVE, &[*previous], [], event),
            StreamMessage::SharedLive { previous, others, event } => head.write_shared_live(*previous, others, event),
            StreamMessage::FetchResponse(part) => head.write_response(FETCH_RESPONSE, part),
            StreamMessage::SharedResponse(shared) => Header { is_packed: true, ..head }.write_shared_response(shared),
            StreamMessage::Ack { upto } => head.write(ACK, &[*upto], [], &[]),
            StreamMessage::ReplayFetch { fetch_id, after, since, filter } => {
                head.write(REPLAY, &[*fetch_id, *after], [micros(*since)], &for_request(filter).to_bytes())
            }
            StreamMessage::ReplayResponse(part) => head.write_response(REPLAY_RESPONSE, part),
            StreamMessage::SharedReplay(shared) => Header { is_packed: true, ..head }.write_shared_replay(shared),
            StreamMessage::JoinedFeeds(joined) => Header { is_packed: true, ..head }.write_joined_feeds(joined),
            StreamMessage::Offer { prompt, head: upto, scope } => {
                head.write(OFFER, &[*prompt, *upto], [], &RunScope::write(scope.as_deref()))
            }
            StreamMessage::ProxyEnded { prompt } => head.write(PROXY_ENDED, &[prompt.unwrap_or_default()], [], &[]),
            StreamMessage::Feed(request) => head.write_request(FEED, request),
            StreamMessage::Relay(request) => head.write_request(RELAY, request),
            StreamMessage::RelayAck { feed, number } => head.write(RELAY_ACK, &[*feed], [*number], &[]),
            StreamMessage::RelayStatus { feed, number, is_caught_up } => {
                head.write(RELAY_STATUS, &[*feed], [*number, u64::from(*is_caught_up)], &[])
            }
            StreamMessage::FeedEvent { feed, number, age, event } => {
                head.write(FEED_EVENT, &[*feed], [*number, micros(*age)], event)
            }
            StreamMessage::SharedFeedEvent { feed, number, age, event } => {
                head.write(SHARED_FEED_EVENT, &[*feed], [*number, micros(*age)], event)
            }
            StreamMessage::FeedGap { feed, number, after, age, lost, scope } => {
                let age = (!age.is_zero() || lost.is_some() || scope.is_some()).then(|| micros(*age));
                let more = [*number].into_iter().chain(age).chain(lost.iter().flat_map(|it| it.numbers()));
                head.write(FEED_GAP, &[*feed, *after], more, &RunScope::write(scope.as_deref()))
            }
            StreamMessage::Signal(signal) => {
                let (kind, numbers) = signal.numbers();
                let rest = match signal {
                    Signal::Missed(_, scope) => RunScope::write(scope.as_deref()),
                    Signal::Stored(answer) => answer.rest(),
                    Signal::Roster(message) => message.to_bytes(),
                    Signal::Archive(message) => message.to_bytes(),
                    Signal::Audit(request) => for_request(&request.filter).to_bytes().to_vec(),
                    _ => Vec::new(),
                };
                head.write(PROMPT, &[Position::default()], [kind].into_iter().chain(numbers), &rest)
            }
        }
    }

    /// Decodes a message. Returns `None` if its kind is unknown or it is truncated.
    pub(crate) fn read(body: &Bytes) -> Option<StreamEnvelope> {
        let is_packed = is_packed(body);
        let start = 2 + usize::from(is_packed);
        let kind = *body.get(start - 1)?;
        let stream = if kind & DURABLE_FLAG == 0 { Stream::Reliable } else { Stream::Durable };
        let mut numbers = Numbers { rest: body.slice(start..), is_packed };
        let named = if kind & NAMED_FLAG == 0 { None } else { Some(BrokerId(numbers.fixed()?)) };
        let message = match kind & !(DURABLE_FLAG | NAMED_FLAG) {
            PROMPT => match numbers.position()? {
                prompt if prompt != Position::default() => {
                    StreamMessage::Prompt { prompt, stated: numbers.statement(), scope: RunScope::read(&numbers.rest) }
                }
                _ => StreamMessage::Signal(Signal::read(numbers.number()?, numbers)?),
            },
            FETCH => StreamMessage::Fetch {
                prompt: numbers.position()?,
                fetch_id: numbers.position()?,
                after: numbers.position()?,
                since: numbers.duration()?,
                stated: numbers.statement(),
            },
            LIVE => StreamMessage::Live { previous: numbers.position()?, event: numbers.rest },
            SHARED_LIVE => {
                let previous = numbers.position()?;
                StreamMessage::SharedLive { previous, others: numbers.predecessors(previous)?, event: numbers.rest }
            }
            SHARED_RESPONSE => StreamMessage::SharedResponse(numbers.shared_response()?),
            SHARED_REPLAY_RESPONSES if is_packed => StreamMessage::SharedReplay(numbers.shared_replay_responses()?),
            JOINED_FEED_EVENTS if is_packed => StreamMessage::JoinedFeeds(numbers.joined_feeds()?),
            SHARED_FEED_EVENTS if is_packed => StreamMessage::SharedReplay(numbers.shared_feed_events()?),
            kind @ FETCH_RESPONSE..ACK => StreamMessage::FetchResponse(numbers.response(kind - FETCH_RESPONSE)?),
            kind @ REPLAY_RESPONSE..OFFER => StreamMessage::ReplayResponse(numbers.response(kind - REPLAY_RESPONSE)?),
            ACK => StreamMessage::Ack { upto: numbers.position()? },
            REPLAY => StreamMessage::ReplayFetch {
                fetch_id: numbers.position()?,
                after: numbers.position()?,
                since: numbers.duration()?,
                filter: Arc::new(Filter::from_bytes(&numbers.rest).ok()?),
            },
            OFFER => StreamMessage::Offer {
                prompt: numbers.position()?,
                head: numbers.position()?,
                scope: RunScope::read(&numbers.rest),
            },
            PROXY_ENDED => StreamMessage::ProxyEnded { prompt: numbers.optional_position()? },
            FEED => StreamMessage::Feed(FeedRequest::read(numbers)?),
            RELAY => StreamMessage::Relay(FeedRequest::read(numbers)?),
            FEED_EVENT => StreamMessage::FeedEvent {
                feed: numbers.position()?,
                number: numbers.number()?,
                age: numbers.duration()?,
                event: numbers.rest,
            },
            SHARED_FEED_EVENT => StreamMessage::SharedFeedEvent {
                feed: numbers.position()?,
                number: numbers.number()?,
                age: numbers.duration()?,
                event: numbers.rest,
            },
            FEED_GAP => {
                let feed = numbers.position()?;
                let after = numbers.position()?;
                let number = numbers.number()?;
                let age = numbers.duration().unwrap_or_default();
                let (lost, scope) = match stream {
                    Stream::Reliable => (None, RunScope::read(&numbers.rest)),
                    Stream::Durable => (LostRange::read(&mut numbers), None),
                };
                StreamMessage::FeedGap { feed, number, after, age, lost, scope }
            }
            RELAY_ACK => StreamMessage::RelayAck { feed: numbers.position()?, number: numbers.number()? },
            RELAY_STATUS => StreamMessage::RelayStatus {
                feed: numbers.position()?,
                number: numbers.number()?,
                is_caught_up: numbers.number()? != 0,
            },
            _ => return None,
        };
        Some(StreamEnvelope { stream, named, message })
    }
}

fn statement(stated: Statement) -> Option<u64> {
    (stated != Statement::NONE).then_some(stated.0)
}

pub(super) fn micros(span: Duration) -> u64 {
    u64::try_from(span.as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests;
