//! The content of event frames.
//!
//! Six protocols travel in event frames, so that brokers which do not know them still route them: streams, groups,
//! lookups, replies, stored sessions and retained messages. A broker that only forwards a frame decodes nothing. The
//! destination decodes it into an [`Envelope`]. [`reserved`] lists the values that tell the protocols apart.

mod archive;
pub(crate) mod content;
mod feed;
mod group;
mod lane;
mod lookup;
mod marker;
mod numbers;
mod overflow;
mod position;
mod profile;
mod reply;
pub(crate) mod reserved;
mod retained;
mod revocations;
mod roster;
mod run_scope;
pub(crate) mod session;
mod signal;
mod statement;
mod stored;
mod stream;
mod test_marks;
mod traffic;
mod trail;
mod unknown_ages;

pub(crate) use archive::{
    ArchiveEntry, ArchiveMessage, EntryKind, Page, Progress, bookmark_source, from_bookmark, is_bookmark, to_bookmark,
};
pub(crate) use feed::{Absence, FeedGap, FeedItem, FeedKind};
pub use group::group_event_of;
pub(crate) use group::{
    Assignment, AssignmentKind, GroupMessage, MAX_UNWANTED, Probe, Run, Ticket, max_group_event_bytes,
};
pub use lane::{Lane, is_recoverable, is_urgent};
pub(crate) use lookup::{Announcement, Location, LookupMessage, SESSIONS_NAME, asks_for_sessions, name_hash};
pub(crate) use marker::{
    GroupMarker, MAX_GROUP_NAME_BYTES, has_group_marker, has_reserved_constraint, round_member_count,
    uses_reserved_attribute, without_marker,
};
pub(crate) use numbers::{
    LeaseRequest, Pushes, barrier, is_barrier, is_control_id, is_core_owner, is_intake, response_limit,
    with_response_limit,
};
pub use overflow::{DroppedCopies, Overflow};
pub(crate) use position::{PositionKind, event_id};
pub(crate) use profile::{Credentials, InvitationTerms, LastRefusal, Profile, PublishBound, Stamped};
pub use reply::is_about_request;
pub(crate) use reply::{ReplyKind, ReplyMessage, ResponderCount};
pub(crate) use reserved::LOCAL_CHAIN;
pub use retained::without_retained;
pub(crate) use retained::{
    ChangeCursor, Forgotten, HorizonSummary, Lacking, MapSummary, Occasion, Offer, RetainedMessage,
};
pub(crate) use revocations::{is_for_other_recipient, is_for_revocations, is_revocation_request};
pub(crate) use roster::{EndedRun, Goodbye, Revision, RosterEntry, RosterMessage, RosterState, printable};
pub(crate) use run_scope::{MAX_RUN_SCOPE_BYTES, RunScope};
pub(crate) use signal::{Clocks, Inquiry, LagReport, Missed, Request, Signal};
pub(crate) use statement::Statement;
pub(crate) use stored::{AskStored, Asker, Awaited, Stored, call_name};
pub(crate) use stream::{
    Age, FeedRequest, FeedStart, FetchResponse, FetchStatus, JoinedFeeds, MAX_FEED_STARTS, Origin, SharedReplay,
    SharedResponse, Stream, StreamEnvelope, StreamMessage, chain_of_copy, encode_copy_for_leaf, is_durable_copy,
    max_event_bytes, predecessor_of,
};
pub use stream::{announced_run, invites_to, invites_to_durable, is_control, is_housekeeping, is_statement};
pub use test_marks::restore_tests;
pub(crate) use test_marks::{
    and_tests, as_written, for_request, has_tests, is_mark, marked_tests, may_be_widened, plain_part, with_marks,
    without_implied, without_tests,
};
pub use traffic::TrafficKind;
pub(crate) use trail::{BASE_SHIFT, LostRange, Trail, Verdict, Witness, is_same_run, random_base};
pub(crate) use unknown_ages::{EventRange, UnknownAges};

use crate::{EventFrame, MAX_PATH};
use bytes::Bytes;
use enroute_filter::{Event, Limits};
use reserved::{CONTROL_MARKER, group_kind, lookup_kind, retained_kind};

/// The hop limit of a frame that travels up from a leaf broker. Leaves can form a cycle while their paths change.
pub(crate) const MAX_UPSTREAM_HOPS: u16 = 2 * MAX_PATH as u16;

/// The content of an event frame that has reached its destination.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Envelope {
    /// The body is an event, which the caller decodes.
    Event,
    Stream(StreamEnvelope),
    Group(GroupMessage),
    Lookup(LookupMessage),
    Reply(ReplyMessage),
    Session(session::Packet),
    Retained(RetainedMessage),
    /// A group message or lookup that cannot be decoded.
    Malformed,
    /// A control message that this release does not know, or a truncated stream message.
    Unknown,
}

impl Envelope {
    #[inline]
    pub(crate) fn read(frame: &EventFrame, limits: &Limits) -> Envelope {
        match reply::read_id(frame.id) {
            Some((request, kind)) => Envelope::Reply(ReplyMessage { request, kind, body: frame.event.clone() }),
            None if is_control(&frame.event) => Envelope::read_control(&frame.event, limits),
            None => Envelope::Event,
        }
    }

    fn read_control(body: &Bytes, limits: &Limits) -> Envelope {
        match body[..] {
            [CONTROL_MARKER, reserved::session_kind::SEGMENT | reserved::session_kind::DECLINED, ..] => {
                session::Packet::read(body).map_or(Envelope::Malformed, Envelope::Session)
            }
            [CONTROL_MARKER, group_kind::DELIVER..=group_kind::ABSENT, ..] => {
                GroupMessage::read(body, limits).map_or(Envelope::Malformed, Envelope::Group)
            }
            [CONTROL_MARKER, kind @ (lookup_kind::QUERY | lookup_kind::ANSWER), ref rest @ ..] => {
                LookupMessage::read(kind, rest).map_or(Envelope::Malformed, Envelope::Lookup)
            }
            [CONTROL_MARKER, retained_kind::ANNOUNCE..=retained_kind::LACKING, ..] => {
                RetainedMessage::read(body).map_or(Envelope::Malformed, Envelope::Retained)
            }
            _ => StreamMessage::read(body).map_or(Envelope::Unknown, Envelope::Stream),
        }
    }
}

/// The event in the body of a frame between brokers: the body itself, or the event inside a stream or group message.
pub fn event_of(body: &Bytes, limits: &Limits) -> Option<Event> {
    let plain = Event::from_bytes(body.clone(), limits).ok();
    let in_stream = || Event::from_bytes(split_event(body)?.0, limits).ok();
    plain.or_else(in_stream).or_else(|| Assignment::read(body, limits).map(|(_, assignment)| assignment.event))
}

/// The same stream message without its event, or `None` if the body is not a stream message with an event. A driver
/// sends it to a broker that may not read the event, so that the position of that broker still advances.
pub fn without_event(body: &Bytes) -> Option<Bytes> {
    split_event(body).map(|(_, rest)| rest)
}

/// The body that replaces a leaf's stream message whose event the leaf may not publish, so that the readers get a gap.
/// Returns `None` for any other body, which the driver drops.
pub fn forbidden_as_gap(body: &Bytes) -> Option<Bytes> {
    let StreamEnvelope { stream, named, message } = StreamMessage::read(body)?;
    let replacement = match message {
        StreamMessage::ReplayResponse(part) if !part.event.is_empty() => {
            // Without a range, a reader from the start would take a first gap for the source's retention.
            let lost = (stream == Stream::Durable).then_some(LostRange { after: part.previous, until: part.at });
            StreamMessage::ReplayResponse(FetchResponse { status: FetchStatus::Gap, event: Bytes::new(), lost, ..part })
        }
        // Only a response can have a gap. Without a predecessor, the proxy lets all readers fetch.
        StreamMessage::Live { event, .. } if !event.is_empty() => {
            StreamMessage::Live { previous: crate::Position::default(), event: Bytes::new() }
        }
        _ => return None,
    };
    Some(replacement.to_bytes(stream, named))
}

/// The events in a page of an archive, if the body has the last chunk of that page. `page` collects the earlier chunks.
/// Only the simulator uses it, and it may change.
pub fn archived_events_of(body: &Bytes, page: &mut Vec<u8>) -> Vec<Bytes> {
    let message = StreamMessage::read(body).map(|it| it.message);
    let Some(StreamMessage::Signal(Signal::Archive(message))) = message else { return Vec::new() };
    let ArchiveMessage::Chunk { offset, is_last, bytes, .. } = *message else { return Vec::new() };
    if offset > page.len() {
        return Vec::new();
    }
    page.truncate(offset);
    page.extend_from_slice(&bytes);
    if !is_last {
        return Vec::new();
    }
    let bytes = Bytes::from(std::mem::take(page));
    let entries = Page::read(&bytes).into_iter().flat_map(|page| page.entries);
    entries.map(|(_, event)| event).filter(|event| !event.is_empty()).collect()
}

fn split_event(body: &Bytes) -> Option<(Bytes, Bytes)> {
    retained::split_entry(body).or_else(|| stream::split_event(body))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{BrokerId, EventId, Position};
    use enroute_filter::Filter;
    use std::time::Duration;

    const ID: EventId = EventId { origin: BrokerId(1), incarnation: 2, sequence: 3 };

    fn body(kind: u8, numbers: &[u64], rest: &[u8]) -> Bytes {
        let numbers = numbers.iter().flat_map(|number| number.to_le_bytes());
        [0xe5, kind].into_iter().chain(numbers).chain(rest.iter().copied()).collect()
    }

    fn read(id: EventId, event: Bytes) -> Envelope {
        Envelope::read(&EventFrame { hop_limit: 0, destinations: Default::default(), id, event }, &Limits::default())
    }

    #[test]
    fn stream_messages_keep_their_released_encodings() {
        let [a, b, c] = [1, 3, 5].map(|incarnation| Position { incarnation, number: incarnation + 1 });
        let (age, event, filter) = (Duration::from_micros(9), Bytes::from_static(b"e"), Filter::always());
        let part =
            |status| FetchResponse { fetch_id: a, previous: b, at: c, age, status, event: event.clone(), lost: None };
        let stated = Statement::NONE;
        let request = FeedRequest {
            feed: a,
            since: age,
            after: vec![(BrokerId(7), b)],
            filter: filter.clone(),
            starts: Vec::new(),
        };
        let (seven, all) = ([1, 2, 3, 4, 5, 6, 9], filter.to_bytes());
        let cases: [(StreamMessage, u8, &[u64], &[u8]); _] = [
            (StreamMessage::Prompt { prompt: a, stated, scope: None }, 16, &[1, 2], b""),
            (StreamMessage::Fetch { prompt: a, fetch_id: b, after: c, since: age, stated }, 17, &seven, b""),
            (StreamMessage::Live { previous: a, event: event.clone() }, 18, &[1, 2], b"e"),
            (StreamMessage::FetchResponse(part(FetchStatus::Continues)), 19, &seven, b"e"),
            (StreamMessage::FetchResponse(part(FetchStatus::HasMore)), 20, &seven, b"e"),
            (StreamMessage::FetchResponse(part(FetchStatus::Gap)), 22, &seven, b"e"),
            (StreamMessage::Ack { upto: a }, 23, &[1, 2], b""),
            (
                StreamMessage::ReplayFetch { fetch_id: a, after: b, since: age, filter: filter.into() },
                24,
                &[1, 2, 3, 4, 9],
                &all,
            ),
            (StreamMessage::ReplayResponse(part(FetchStatus::CaughtUp)), 27, &seven, b"e"),
            (StreamMessage::Offer { prompt: a, head: b, scope: None }, 29, &[1, 2, 3, 4], b""),
            (StreamMessage::ProxyEnded { prompt: Some(a) }, 30, &[1, 2], b""),
            (StreamMessage::ProxyEnded { prompt: None }, 30, &[0, 0], b""),
            (StreamMessage::Feed(request.clone()), 88, &[1, 2, 9, 1, 7, 3, 4], &all),
            (StreamMessage::FeedEvent { feed: a, number: 8, age, event: event.clone() }, 89, &[1, 2, 8, 9], b"e"),
            (
                StreamMessage::FeedGap { feed: a, number: 8, after: b, age: Duration::ZERO, lost: None, scope: None },
                90,
                &[1, 2, 3, 4, 8],
                b"",
            ),
            (StreamMessage::Relay(request), 91, &[1, 2, 9, 1, 7, 3, 4], &all),
            (StreamMessage::RelayAck { feed: a, number: 8 }, 92, &[1, 2, 8], b""),
            (StreamMessage::RelayStatus { feed: a, number: 8, is_caught_up: true }, 93, &[1, 2, 8, 1], b""),
        ];
        for (message, kind, numbers, rest) in cases {
            let (stream, bytes) = (Stream::Durable, body(kind, numbers, rest));
            assert_eq!(message.to_bytes(stream, None), bytes);
            // No release has sent the messages of a reliable feed, which are always packed.
            let (other, named_kind) =
                if (88..=90).contains(&kind) { (stream, kind + 32) } else { (Stream::Reliable, kind + 16) };
            assert_eq!(message.to_bytes(other, Some(BrokerId(7))), body(named_kind, &[&[7], numbers].concat(), rest));
            assert_eq!(read(ID, bytes), Envelope::Stream(StreamEnvelope { stream, named: None, message }));
        }
    }

    #[test]
    fn group_messages_keep_their_released_encodings() {
        let event = Event::builder().attribute("n", 1).build().expect("an event");
        let rest = [&[6, 1, b'g', 0], &event.as_bytes()[..]].concat();
        let (chooser, chosen, group) = (BrokerId(4), BrokerId(5), "g".into());
        let assignment = Assignment {
            id: ID,
            group,
            chooser,
            chosen,
            attempts: 6,
            unwanted_at: vec![],
            event,
            key: None,
            run: None,
            age: None,
        };
        for (assignment_kind, kind) in [
            (AssignmentKind::Deliver, 64),
            (AssignmentKind::Full, 65),
            (AssignmentKind::Gone, 66),
            (AssignmentKind::Unwanted, 67),
        ] {
            assert_eq!(assignment.to_bytes(assignment_kind), body(kind, &[1, 2, 3, 4, 5], &rest));
            assert_eq!(
                read(ID, assignment.to_bytes(assignment_kind)),
                Envelope::Group(GroupMessage::Assignment(assignment_kind, assignment.clone()))
            );
        }
        assert_eq!(
            read(ID, body(70, &[1, 2, 3, 4], b"g")),
            Envelope::Group(GroupMessage::Confirmation(assignment.ticket()))
        );
    }

    #[test]
    fn lookups_replies_and_damaged_messages_are_told_apart() {
        let query = LookupMessage::Query { number: 7, name: "orders".into() };
        let answer = LookupMessage::Answer { number: 7, location: Location::Soon };
        for (message, bytes) in [(query, body(80, &[7], b"orders")), (answer, body(81, &[7], &[2]))] {
            assert_eq!(message.to_bytes(), bytes);
            assert_eq!(read(ID, bytes), Envelope::Lookup(message));
        }
        let request = EventId::of_request(BrokerId(1), 2);
        for (kind, distance) in [(ReplyKind::Answer, 1), (ReplyKind::Responders, 2), (ReplyKind::GroupResponders, 3)] {
            let id = EventId { sequence: request.sequence + distance, ..request };
            assert_eq!(read(id, Bytes::new()), Envelope::Reply(ReplyMessage { request, kind, body: Bytes::new() }));
        }
        assert_eq!(read(request, Bytes::new()), Envelope::Event);
        let damaged = [64, 80, 15].map(|kind| read(ID, body(kind, &[], b"")));
        assert_eq!(damaged, [Envelope::Malformed, Envelope::Malformed, Envelope::Unknown]);
    }
}
