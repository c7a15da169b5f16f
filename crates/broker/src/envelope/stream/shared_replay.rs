//! The message that carries one event to several replays, feeds or relays of one broker.

use super::fields::{Header, Numbers};
use super::{FetchResponse, FetchStatus, StreamMessage, max_event_bytes, micros};
use crate::Position;
use crate::envelope::reserved::stream_kind::{SHARED_FEED_EVENTS, SHARED_REPLAY_RESPONSES};
use bytes::Bytes;
use enroute_collections::Order;
use smallvec::SmallVec;
use std::time::Duration;

/// The most bytes that a member takes, and the usual number.
const MAX_MEMBER_BYTES: usize = 20;
const MEMBER_BYTES: usize = 3;
/// A list is short if its event is this many times larger.
const SHORT_LIST_RATIO: usize = 8;

/// Stands for one message of each of its members. Those messages have the same event, and get the same age.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SharedReplay {
    kind: Kind,
    /// The incarnation of all the members' ids.
    incarnation: u64,
    members: SmallVec<Member, 1>,
    age: Duration,
    pub(crate) event: Bytes,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// Responses to the fetches of replays. Their predecessors are all in one incarnation.
    Responses { at: Position, previous_incarnation: u64 },
    /// Events of a leaf's feed and relays. The frame carries the event's id.
    Feeds { is_plain_copy: bool },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Member {
    /// The number of a fetch, a feed or a relay.
    id: u64,
    /// The number of the predecessor in a response, or that of the message in a feed or relay.
    place: u64,
}

/// The fields of a message that can be shared.
struct Part<'a> {
    kind: Kind,
    id: Position,
    place: u64,
    age: Duration,
    event: &'a Bytes,
}

impl Part<'_> {
    fn of(message: &StreamMessage) -> Option<Part<'_>> {
        let part = match message {
            StreamMessage::ReplayResponse(part) if part.status == FetchStatus::Continues => Part {
                kind: Kind::Responses { at: part.at, previous_incarnation: part.previous.incarnation },
                id: part.fetch_id,
                place: part.previous.number,
                age: part.age,
                event: &part.event,
            },
            StreamMessage::FeedEvent { feed, number, age, event } => {
                Part { kind: Kind::Feeds { is_plain_copy: false }, id: *feed, place: *number, age: *age, event }
            }
            _ => return None,
        };
        (!part.event.is_empty()).then_some(part)
    }
}

impl SharedReplay {
    /// Begins with one member. Returns `None` for a message that cannot be shared.
    pub(crate) fn of(message: &StreamMessage) -> Option<SharedReplay> {
        let Part { kind, id, place, age, event } = Part::of(message)?;
        let members = SmallVec::from([Member { id: id.number, place }]);
        Some(SharedReplay { kind, incarnation: id.incarnation, members, age, event: event.clone() })
    }

    /// The age in a message that can be shared.
    pub(crate) fn age_in(message: &StreamMessage) -> Option<Duration> {
        Part::of(message).map(|part| part.age)
    }

    /// Adds a message that has waited for some time, and returns whether the frame can stand for it too.
    pub(crate) fn add(&mut self, message: &StreamMessage, waited: Duration) -> bool {
        let Some(Part { kind, id, place, age, event }) = Part::of(message) else { return false };
        let has_room = self.event.len() + MAX_MEMBER_BYTES * (self.members.len() + 1) <= max_event_bytes();
        // A restored source can use one id for two events.
        let has_same_event = || std::ptr::eq(&**event, &*self.event) || *event == self.event;
        let fits = has_room && kind == self.kind && id.incarnation == self.incarnation && has_same_event();
        if fits {
            self.members.push(Member { id: id.number, place });
            // An age that is too long would withhold the event from a new subscription.
            self.age = self.age.min(age.saturating_add(waited));
        }
        fits
    }

    pub(crate) fn member_count(&self) -> usize {
        self.members.len()
    }

    /// The usual size of a list with this many members.
    pub(crate) fn list_bytes(&self) -> usize {
        MEMBER_BYTES * self.members.len()
    }

    pub(crate) fn has_long_list(&self) -> bool {
        self.member_count() > 1 && SHORT_LIST_RATIO * self.list_bytes() > self.event.len()
    }

    /// The message to send. A single member gets its own.
    pub(crate) fn into_message(mut self) -> StreamMessage {
        if let [only] = self.members[..] {
            return self.message_for(only);
        }
        self.members.order();
        StreamMessage::SharedReplay(self)
    }

    /// The same for a leaf's feed and relays, if the frame is also the copy for the leaf's plain subscriptions.
    pub(crate) fn into_plain_copy(self) -> StreamMessage {
        let shared = SharedReplay { kind: Kind::Feeds { is_plain_copy: true }, ..self };
        match shared.into_message() {
            StreamMessage::FeedEvent { feed, number, age, event } => {
                StreamMessage::SharedFeedEvent { feed, number, age, event }
            }
            shared => shared,
        }
    }

    pub(crate) fn is_plain_copy(&self) -> bool {
        self.kind == Kind::Feeds { is_plain_copy: true }
    }

    /// The ids of its fetches, feeds or relays.
    pub(crate) fn member_ids(&self) -> impl Iterator<Item = Position> {
        self.members.iter().map(|member| Position { incarnation: self.incarnation, number: member.id })
    }

    /// The messages for which it stands.
    pub(crate) fn messages(&self) -> impl Iterator<Item = StreamMessage> {
        self.members.iter().map(|member| self.message_for(*member))
    }

    fn message_for(&self, member: Member) -> StreamMessage {
        let id = Position { incarnation: self.incarnation, number: member.id };
        let event = self.event.clone();
        match self.kind {
            Kind::Responses { at, previous_incarnation } => {
                let previous = Position { incarnation: previous_incarnation, number: member.place };
                let empty = FetchResponse::empty(id, previous, at, FetchStatus::Continues);
                StreamMessage::ReplayResponse(FetchResponse { age: self.age, event, ..empty })
            }
            Kind::Feeds { .. } => StreamMessage::FeedEvent { feed: id, number: member.place, age: self.age, event },
        }
    }
}

impl Header {
    pub(super) fn write_shared_replay(&self, shared: &SharedReplay) -> Bytes {
        let mut rest = Vec::with_capacity(shared.list_bytes() + shared.event.len());
        let mut last = Member { id: 0, place: 0 };
        for &member in &shared.members {
            self.put(member.id.wrapping_sub(last.id), &mut rest);
            self.put(member.place ^ last.place, &mut rest);
            last = member;
        }
        rest.extend_from_slice(&shared.event);
        let common = [shared.incarnation, micros(shared.age), shared.members.len() as u64];
        match shared.kind {
            Kind::Responses { at, previous_incarnation } => {
                let numbers = [previous_incarnation ^ at.incarnation].into_iter().chain(common);
                self.write(SHARED_REPLAY_RESPONSES, &[at], numbers, &rest)
            }
            Kind::Feeds { is_plain_copy } => {
                self.write(SHARED_FEED_EVENTS, &[], [u64::from(is_plain_copy)].into_iter().chain(common), &rest)
            }
        }
    }
}

impl Numbers {
    pub(super) fn shared_replay_responses(mut self) -> Option<SharedReplay> {
        let at = self.position()?;
        let previous_incarnation = self.number()? ^ at.incarnation;
        self.shared_replay(Kind::Responses { at, previous_incarnation })
    }

    pub(super) fn shared_feed_events(mut self) -> Option<SharedReplay> {
        let is_plain_copy = self.number()? != 0;
        self.shared_replay(Kind::Feeds { is_plain_copy })
    }

    fn shared_replay(mut self, kind: Kind) -> Option<SharedReplay> {
        let incarnation = self.number()?;
        let age = self.duration()?;
        let count = self.number().filter(|count| *count <= (max_event_bytes() / MAX_MEMBER_BYTES) as u64)?;
        let mut members = SmallVec::new();
        let mut last = Member { id: 0, place: 0 };
        for _ in 0..count {
            last.id = last.id.wrapping_add(self.number()?);
            last.place ^= self.number()?;
            members.push(last);
        }
        Some(SharedReplay { kind, incarnation, members, age, event: self.rest })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::envelope::{FeedKind, Stream, without_event};

    fn at(number: u64) -> Position {
        Position { incarnation: 7, number }
    }

    fn response(fetch: u64, previous: Position, event: &Bytes) -> StreamMessage {
        let empty = FetchResponse::empty(at(fetch), previous, at(90), FetchStatus::Continues);
        StreamMessage::ReplayResponse(FetchResponse { event: event.clone(), ..empty })
    }

    fn feed_event(feed: u64, number: u64, event: &Bytes) -> StreamMessage {
        StreamMessage::FeedEvent { feed: at(feed), number, age: Duration::ZERO, event: event.clone() }
    }

    fn share(messages: &[StreamMessage]) -> Bytes {
        let mut shared = SharedReplay::of(&messages[0]).expect("a message with an event");
        assert!(messages[1..].iter().all(|message| shared.add(message, Duration::ZERO)));
        shared.into_message().to_bytes(Stream::Durable, None)
    }

    fn expand(body: &Bytes) -> Vec<StreamMessage> {
        match StreamMessage::read(body).expect("a message").message {
            StreamMessage::SharedReplay(shared) => shared.messages().collect(),
            single => vec![single],
        }
    }

    #[test]
    fn a_frame_stands_for_the_messages_of_its_members_also_without_its_event() {
        let responses = |event| vec![response(3, at(89), event), response(4, at(5), event)];
        let feeds = |event| vec![feed_event(1, 300, event), feed_event(FeedKind::LiveRelay.number(2), 4, event)];
        let [event, nothing] = [Bytes::from_static(b"event"), Bytes::new()];
        for (messages, positions) in [(responses(&event), responses(&nothing)), (feeds(&event), feeds(&nothing))] {
            let body = share(&messages);
            assert_eq!(expand(&body), messages);
            assert_eq!(expand(&without_event(&body).expect("an event")), positions);
            assert_eq!(share(&messages[..1]), messages[0].to_bytes(Stream::Durable, None));
            for length in 0..body.len() - event.len() {
                assert_eq!(StreamMessage::read(&body.slice(..length)), None);
            }
        }
    }

    #[test]
    fn both_kinds_keep_their_encodings() {
        let event = Bytes::from_static(b"e");
        let responses = share(&[response(4, at(5), &event), response(3, at(6), &event)]);
        assert_eq!(responses[..], [0xe5, 129, 86, 7, 90, 0, 7, 0, 2, 3, 6, 1, 3, b'e']);
        let feeds = share(&[feed_event(3, 6, &event), feed_event(4, 5, &event)]);
        assert_eq!(feeds[..], [0xe5, 129, 87, 0, 7, 0, 2, 3, 6, 1, 3, b'e']);
    }

    #[test]
    fn a_frame_admits_only_the_same_event_and_only_while_it_has_room() {
        let event = Bytes::from(vec![1; max_event_bytes() - 2 * MAX_MEMBER_BYTES]);
        let mut shared = SharedReplay::of(&response(1, at(89), &event)).expect("a message with an event");
        let other_event = Bytes::from(vec![2; event.len()]);
        let candidates = [
            response(2, at(89), &other_event),
            response(3, Position::default(), &event),
            feed_event(4, 1, &event),
            response(5, at(89), &event),
            response(6, at(89), &event),
        ];
        assert_eq!(candidates.map(|it| shared.add(&it, Duration::ZERO)), [false, false, false, true, false]);
    }
}
