//! The messages between source and reader. They are the bodies of event frames, which forwarding brokers do not decode.
//!
//! # Layout
//!
//! A message starts with a byte that no event starts with, and a byte for its kind. Its numbers follow, with eight
//! bytes each in little-endian order, and then the event if there is one. A [`Position`] is two numbers.
//!
//! | [kind](super::reserved::stream_kind) | numbers |
//! | --- | --- |
//! | invite, proxy ended | invitation |
//! | fetch | invitation, fetch id, after, microseconds |
//! | live | previous |
//! | fetch response, replay response | fetch id, previous, at, microseconds |
//! | ack | upto |
//! | replay fetch | fetch id, after, microseconds; then the filter |
//! | offer | invitation, head |
//! | feed, relay | feed, microseconds, number of sources; the id and position of each; then the filter |
//! | feed event | feed, number, microseconds |
//! | feed gap | feed, after, number |
//! | relay ack | feed, number |
//! | relay status | feed, number, 1 if the relay has caught up |
//!
//! These kinds refer to the reliable stream. Adding 16 selects the durable stream. Adding 32 means that a broker id of
//! eight bytes follows the kind: the leaf broker that owns the stream or, in a message from a leaf, the recipient.
//!
//! A response message that a leaf sends upstream unasked says how long its next events, up to that message's position,
//! have waited at the leaf.
//!
//! Position 0.0 names no event. Messages at that position carry information that release 0.1.1 ignores:
//!
//! | message at 0.0 | meaning |
//! | --- | --- |
//! | response "continues" | The microseconds are the source's downtime since the following events of the response. |
//! | feed event, from another broker | The same, for the following events of the feed. |
//! | feed event, from the leaf itself | The leaf has been sent a position for every reachable source. |
//! | feed gap | The source is unreachable. |

use super::for_request;
use super::reserved::CONTROL_MARKER;
use super::reserved::stream_kind::*;
use crate::{BrokerId, EventFrame, Position};
use bytes::Bytes;
use enroute_filter::{Event, Filter, Limit};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// The largest size of the header before an event.
const MAX_HEADER_BYTES: usize = 2 + 8 * 8;

/// The largest size of a reliable or durable event, which leaves room for the header in a frame.
pub(crate) fn max_event_bytes() -> usize {
    let parts = [Limit::AttributeData, Limit::Payload];
    parts.iter().map(|part| part.default_maximum()).sum::<usize>() - MAX_HEADER_BYTES
}

/// The body of a frame that carries a durable event down to a leaf broker.
pub(crate) fn encode_durable_event(event: &Event) -> Bytes {
    StreamMessage::Live { previous: Position::default(), event: event.as_bytes().clone() }
        .to_bytes(Stream::Durable, None)
}

/// Whether the body of an event frame is a control message between two brokers, and not a plain event.
pub fn is_control(body: &[u8]) -> bool {
    body.first() == Some(&CONTROL_MARKER)
}

/// Old name of [`is_control`].
pub fn is_parcel(body: &[u8]) -> bool {
    is_control(body)
}

/// If a frame is an invitation to a reliable stream, returns the stream's source and its incarnation.
pub fn invites_to(frame: &EventFrame) -> Option<(BrokerId, u64)> {
    match StreamMessage::read(&frame.event)? {
        StreamEnvelope { stream: Stream::Reliable, named, message: StreamMessage::Invite { invitation } } => {
            Some((named.unwrap_or(frame.id.origin), invitation.incarnation))
        }
        _ => None,
    }
}

/// Splits a stream message into its event and the same message without it. A reader that gets the latter skips the
/// event.
pub(crate) fn split_event(body: &Bytes) -> Option<(Bytes, Bytes)> {
    let StreamEnvelope { stream, named, mut message } = StreamMessage::read(body)?;
    let event = match &mut message {
        StreamMessage::Live { event, .. } | StreamMessage::FeedEvent { event, .. } => event,
        StreamMessage::FetchResponse(part) | StreamMessage::ReplayResponse(part) => &mut part.event,
        _ => return None,
    };
    let event = std::mem::take(event);
    Some((event, message.to_bytes(stream, named)))
}

/// The kind of a stream. Each broker has one stream for each delivery guarantee.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Stream {
    /// Kept in memory, and ends with the broker's incarnation.
    Reliable,
    /// Stored in the log, and continues after a restart.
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
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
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

/// A leaf broker's request for the durable events that match a filter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FeedRequest {
    /// Identifies the request.
    pub(crate) feed: Position,
    /// How far to reach back for the sources that `after` does not name.
    pub(crate) since: Duration,
    pub(crate) after: Vec<(BrokerId, Position)>,
    pub(crate) filter: Filter,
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
}

impl FetchResponse {
    /// A message without an event or an age.
    pub(crate) fn empty(fetch_id: Position, previous: Position, at: Position, status: FetchStatus) -> FetchResponse {
        FetchResponse { fetch_id, previous, at, age: Duration::ZERO, status, event: Bytes::new() }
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
    Invite { invitation: Position },
    /// The reader requests its events after a position. A first fetch has no position and reaches back by `since`.
    Fetch { invitation: Position, fetch_id: Position, after: Position, since: Duration },
    /// A new event. The frame carries its id.
    Live { previous: Position, event: Bytes },
    /// One message of a response, or a reminder.
    FetchResponse(FetchResponse),
    /// The reader has all its events up to a position.
    Ack { upto: Position },
    /// A replay requests the events that match its filter, after a position or reaching back by `since`.
    ReplayFetch { fetch_id: Position, after: Position, since: Duration, filter: Arc<Filter> },
    /// One message of the response to a replay's fetch.
    ReplayResponse(FetchResponse),
    /// A leaf broker has a stream with events up to `head`. Its proxy numbers invitations starting from `invitation`.
    Offer { invitation: Position, head: Position },
    /// The sender of this invitation is no longer the leaf broker's proxy.
    ProxyEnded { invitation: Position },
    /// A leaf broker requests a feed for its durable subscriptions.
    Feed(FeedRequest),
    /// A numbered event of a feed or relay. The frame carries the event's id.
    FeedEvent { feed: Position, number: u64, age: Duration, event: Bytes },
    /// A numbered gap in a feed or relay. The frame carries the id of the last lost event.
    FeedGap { feed: Position, number: u64, after: Position },
    /// A leaf broker requests a relay, which is served like a feed. A filter that matches nothing ends
    /// it.
    Relay(FeedRequest),
    /// The leaf has room for more than the messages of a relay up to this number.
    RelayAck { feed: Position, number: u64 },
    /// A relay has started, or has caught up.
    RelayStatus { feed: Position, number: u64, is_caught_up: bool },
}

impl StreamMessage {
    /// Encodes the message. It refers to the stream of the `named` broker, or else to that of the sender or recipient.
    pub(crate) fn to_bytes(&self, stream: Stream, named: Option<BrokerId>) -> Bytes {
        let head = Header { named, stream_flag: if stream == Stream::Durable { DURABLE_FLAG } else { 0 } };
        match self {
            StreamMessage::Invite { invitation } => head.write(INVITE, &[*invitation], [], &[]),
            StreamMessage::Fetch { invitation, fetch_id, after, since } => {
                head.write(FETCH, &[*invitation, *fetch_id, *after], [micros(*since)], &[])
            }
            StreamMessage::Live { previous, event } => head.write(LIVE, &[*previous], [], event),
            StreamMessage::FetchResponse(part) => head.write_response(FETCH_RESPONSE, part),
            StreamMessage::Ack { upto } => head.write(ACK, &[*upto], [], &[]),
            StreamMessage::ReplayFetch { fetch_id, after, since, filter } => {
                head.write(REPLAY, &[*fetch_id, *after], [micros(*since)], &for_request(filter).to_bytes())
            }
            StreamMessage::ReplayResponse(part) => head.write_response(REPLAY_RESPONSE, part),
            StreamMessage::Offer { invitation, head: upto } => head.write(OFFER, &[*invitation, *upto], [], &[]),
            StreamMessage::ProxyEnded { invitation } => head.write(PROXY_ENDED, &[*invitation], [], &[]),
            StreamMessage::Feed(request) => head.write_request(FEED, request),
            StreamMessage::Relay(request) => head.write_request(RELAY, request),
            StreamMessage::RelayAck { feed, number } => head.write(RELAY_ACK, &[*feed], [*number], &[]),
            StreamMessage::RelayStatus { feed, number, is_caught_up } => {
                head.write(RELAY_STATUS, &[*feed], [*number, u64::from(*is_caught_up)], &[])
            }
            StreamMessage::FeedEvent { feed, number, age, event } => {
                head.write(FEED_EVENT, &[*feed], [*number, micros(*age)], event)
            }
            StreamMessage::FeedGap { feed, number, after } => head.write(FEED_GAP, &[*feed, *after], [*number], &[]),
        }
    }

    /// Decodes a message. Returns `None` if its kind is unknown or it is truncated.
    pub(crate) fn read(body: &Bytes) -> Option<StreamEnvelope> {
        let kind = *body.get(1)?;
        let stream = if kind & DURABLE_FLAG == 0 { Stream::Reliable } else { Stream::Durable };
        let mut rest = body.slice(2..);
        let mut number = || {
            let bytes = rest.first_chunk::<8>().copied()?;
            rest = rest.slice(8..);
            Some(u64::from_le_bytes(bytes))
        };
        let named = if kind & NAMED_FLAG == 0 { None } else { Some(BrokerId(number()?)) };
        let mut position = || Some(Position { incarnation: number()?, number: number()? });
        let message = match kind & !(DURABLE_FLAG | NAMED_FLAG) {
            INVITE => StreamMessage::Invite { invitation: position()? },
            FETCH => StreamMessage::Fetch {
                invitation: position()?,
                fetch_id: position()?,
                after: position()?,
                since: Duration::from_micros(number()?),
            },
            LIVE => StreamMessage::Live { previous: position()?, event: rest },
            kind @ (FETCH_RESPONSE..ACK | REPLAY_RESPONSE..OFFER) => {
                let first = if kind < REPLAY_RESPONSE { FETCH_RESPONSE } else { REPLAY_RESPONSE };
                let part = FetchResponse {
                    fetch_id: position()?,
                    previous: position()?,
                    at: position()?,
                    age: Duration::from_micros(number()?),
                    status: FetchStatus::ALL[usize::from(kind - first)],
                    event: rest,
                };
                if first == FETCH_RESPONSE {
                    StreamMessage::FetchResponse(part)
                } else {
                    StreamMessage::ReplayResponse(part)
                }
            }
            ACK => StreamMessage::Ack { upto: position()? },
            REPLAY => StreamMessage::ReplayFetch {
                fetch_id: position()?,
                after: position()?,
                since: Duration::from_micros(number()?),
                filter: Arc::new(Filter::from_bytes(&rest).ok()?),
            },
            OFFER => StreamMessage::Offer { invitation: position()?, head: position()? },
            PROXY_ENDED => StreamMessage::ProxyEnded { invitation: position()? },
            kind @ (FEED | RELAY) => {
                let (feed, since) = (position()?, Duration::from_micros(number()?));
                let count = number()?;
                // Each source takes 24 bytes, so the length of the body limits this allocation.
                let mut after = Vec::new();
                for _ in 0..count {
                    let (source, incarnation) = (BrokerId(number()?), number()?);
                    after.push((source, Position { incarnation, number: number()? }));
                }
                let request = FeedRequest { feed, since, after, filter: Filter::from_bytes(&rest).ok()? };
                if kind == FEED { StreamMessage::Feed(request) } else { StreamMessage::Relay(request) }
            }
            FEED_EVENT => StreamMessage::FeedEvent {
                feed: position()?,
                number: number()?,
                age: Duration::from_micros(number()?),
                event: rest,
            },
            FEED_GAP => {
                let (feed, after) = (position()?, position()?);
                StreamMessage::FeedGap { feed, number: number()?, after }
            }
            RELAY_ACK => StreamMessage::RelayAck { feed: position()?, number: number()? },
            RELAY_STATUS => {
                StreamMessage::RelayStatus { feed: position()?, number: number()?, is_caught_up: number()? != 0 }
            }
            _ => return None,
        };
        Some(StreamEnvelope { stream, named, message })
    }
}

/// The part of the header that all kinds share.
struct Header {
    named: Option<BrokerId>,
    stream_flag: u8,
}

impl Header {
    /// Encodes a message from its positions, further numbers and trailing bytes.
    fn write(&self, kind: u8, positions: &[Position], more: impl IntoIterator<Item = u64>, rest: &[u8]) -> Bytes {
        let mut bytes = Vec::with_capacity(MAX_HEADER_BYTES + rest.len());
        bytes.extend([CONTROL_MARKER, kind + self.stream_flag + if self.named.is_some() { NAMED_FLAG } else { 0 }]);
        let numbers = positions.iter().flat_map(|position| [position.incarnation, position.number]);
        let named = self.named.map(|broker| broker.0).into_iter();
        for number in named.chain(numbers).chain(more) {
            bytes.extend(number.to_le_bytes());
        }
        bytes.extend(rest);
        bytes.into()
    }

    fn write_request(&self, kind: u8, request: &FeedRequest) -> Bytes {
        let FeedRequest { feed, since, after, filter } = request;
        let count = after.len() as u64;
        let after = after.iter().flat_map(|(source, at)| [source.0, at.incarnation, at.number]);
        self.write(kind, &[*feed], [micros(*since), count].into_iter().chain(after), &for_request(filter).to_bytes())
    }

    fn write_response(&self, kind: u8, part: &FetchResponse) -> Bytes {
        let FetchResponse { fetch_id, previous, at, age, status, event } = part;
        self.write(kind + *status as u8, &[*fetch_id, *previous, *at], [micros(*age)], event)
    }
}

fn micros(span: Duration) -> u64 {
    u64::try_from(span.as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_round_trip_and_truncated_ones_are_rejected() {
        let [a, b, c] = [1, 2, 3].map(|number| Position { incarnation: number << 40, number });
        let span = Duration::from_micros(77);
        let part = |status| FetchResponse {
            fetch_id: a,
            previous: b,
            at: c,
            age: span,
            status,
            event: Bytes::from_static(b"event"),
        };
        let mut messages = vec![
            StreamMessage::Invite { invitation: a },
            StreamMessage::Fetch { invitation: a, fetch_id: b, after: c, since: span },
            StreamMessage::Live { previous: a, event: Bytes::from_static(b"event") },
            StreamMessage::Ack { upto: a },
        ];
        messages.extend(FetchStatus::ALL.map(|status| StreamMessage::FetchResponse(part(status))));
        messages.extend(FetchStatus::ALL.map(|status| StreamMessage::ReplayResponse(part(status))));
        messages.push(StreamMessage::ReplayFetch {
            fetch_id: a,
            after: b,
            since: span,
            filter: Arc::new(Filter::always()),
        });
        messages.push(StreamMessage::Offer { invitation: a, head: b });
        messages.push(StreamMessage::ProxyEnded { invitation: a });
        messages.push(StreamMessage::FeedEvent { feed: a, number: 5, age: span, event: Bytes::from_static(b"event") });
        messages.push(StreamMessage::FeedGap { feed: a, number: 5, after: b });
        let after = vec![(BrokerId(1), a), (BrokerId(2), b)];
        let request = FeedRequest { feed: a, since: span, after, filter: Filter::always() };
        messages.extend([StreamMessage::Feed(request.clone()), StreamMessage::Relay(request)]);
        messages.push(StreamMessage::RelayAck { feed: a, number: 5 });
        messages.push(StreamMessage::RelayStatus { feed: a, number: 5, is_caught_up: true });
        for (stream, message) in Stream::ALL.into_iter().flat_map(|stream| messages.iter().map(move |it| (stream, it)))
        {
            for named in [None, Some(BrokerId(7))] {
                let bytes = message.to_bytes(stream, named);
                assert!(is_control(&bytes));
                assert_eq!(
                    StreamMessage::read(&bytes),
                    Some(StreamEnvelope { stream, named, message: message.clone() })
                );
                for length in 0..18 {
                    assert_eq!(StreamMessage::read(&bytes.slice(..length)), None);
                }
            }
        }
        assert_eq!(StreamMessage::read(&Bytes::from_static(&[CONTROL_MARKER, 15, 0, 0, 0, 0, 0, 0, 0, 0])), None);
    }
}
