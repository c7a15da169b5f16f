//! The classes of event frames that a driver may reorder on a link.

use super::reply;
use super::reserved::CONTROL_MARKER;
use super::reserved::kind_range::{FEEDS, NAMED_FEEDS_AND_PACKED, RETAINED, STREAMS};
use super::reserved::lookup_kind::{ANSWER, QUERY};
use super::reserved::session_kind::{DECLINED, SEGMENT};
use super::reserved::stream_kind::{DURABLE_FLAG, PACKED_RELIABLE};
use crate::EventFrame;
use enroute_filter::{Event, Limits};
use enroute_types::attribute::{FLEET_LEVEL, MQTT_RETAIN, is_about_fleet};

/// A class of event frames whose order on a link matters. A frame may overtake those of other lanes, so a driver can
/// keep a fresh event from waiting behind a stream's backlog.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Lane {
    /// Best-effort events, requests and replies, groups and lookups.
    Live,
    /// The messages of reliable streams.
    Reliable,
    /// The messages of durable streams, feeds and relays, and the replication of retained messages.
    Durable,
}

impl Lane {
    /// The number of lanes. `lane as usize` is below it.
    pub const COUNT: usize = 3;

    /// The lane of a frame, by the kind of its message.
    pub fn of(frame: &EventFrame) -> Lane {
        match frame.event[..] {
            _ if reply::read_id(frame.id).is_some() => Lane::Live,
            [CONTROL_MARKER, kind, ..] => Lane::of_kind(kind),
            _ => Lane::Live,
        }
    }

    fn of_kind(kind: u8) -> Lane {
        if kind == PACKED_RELIABLE || (STREAMS.contains(&kind) && kind & DURABLE_FLAG == 0) {
            Lane::Reliable
        } else if [STREAMS, FEEDS, NAMED_FEEDS_AND_PACKED, RETAINED].iter().any(|range| range.contains(&kind)) {
            Lane::Durable
        } else {
            Lane::Live
        }
    }
}

/// Whether dropping a frame loses no event. Streams, sessions and lookups repeat their messages or report the failure.
pub fn is_recoverable(frame: &EventFrame) -> bool {
    Lane::of(frame) != Lane::Live || is_urgent(frame) || is_fleet_message(frame)
}

/// Whether a frame has a site's state or an order for it, which the hubs' retained messages restore.
fn is_fleet_message(frame: &EventFrame) -> bool {
    // Every forwarded event comes here, so it is decoded only if it has the text.
    Event::peek_for_text(&frame.event, FLEET_LEVEL)
        && Event::from_bytes(frame.event.clone(), &Limits::default())
            .is_ok_and(|event| is_about_fleet(&event) && event.get(MQTT_RETAIN).is_some())
}

/// Whether a frame belongs to a lookup or to the channel of stored sessions, which carries their locks. Clients wait for
/// these frames, so they may overtake all others, also those of their own lane.
#[inline]
pub fn is_urgent(frame: &EventFrame) -> bool {
    matches!(frame.event[..], [CONTROL_MARKER, QUERY | ANSWER | SEGMENT | DECLINED, ..])
        && reply::read_id(frame.id).is_none()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::envelope::{LookupMessage, Stream, StreamMessage};
    use crate::{BrokerId, EventId, Position};
    use bytes::Bytes;

    fn frame(event: Bytes) -> EventFrame {
        let id = EventId { origin: BrokerId(1), incarnation: 2, sequence: 3 };
        EventFrame { hop_limit: 0, destinations: Default::default(), id, event }
    }

    fn lane(event: Bytes) -> Lane {
        Lane::of(&frame(event))
    }

    #[test]
    fn a_dropped_state_of_a_site_is_no_loss() {
        let recoverable = |topic: &str, flag: &str| {
            let event = Event::builder().attribute("topic", topic).attribute(flag, true).build().unwrap();
            is_recoverable(&frame(event.as_bytes().clone()))
        };
        assert!(recoverable("$fleet/1/state", MQTT_RETAIN));
        assert!(!recoverable("$fleet/1/state", "other"));
        assert!(!recoverable("price/$fleet", MQTT_RETAIN));
    }

    #[test]
    fn each_stream_has_its_lane() {
        let at = Position::default();
        for named in [None, Some(BrokerId(7))] {
            let live = StreamMessage::Live { previous: at, event: Bytes::new() };
            assert_eq!(lane(live.to_bytes(Stream::Reliable, named)), Lane::Reliable);
            assert_eq!(lane(live.to_bytes(Stream::Durable, named)), Lane::Durable);
            assert_eq!(lane(live.encode(Stream::Reliable, named, true)), Lane::Reliable);
            assert_eq!(lane(live.encode(Stream::Durable, named, true)), Lane::Durable);
            let gap = StreamMessage::FeedGap {
                feed: at,
                number: 1,
                after: at,
                age: Default::default(),
                lost: None,
                scope: None,
            };
            assert_eq!(lane(gap.to_bytes(Stream::Durable, named)), Lane::Durable);
            assert_eq!(lane(gap.to_bytes(Stream::Reliable, named)), Lane::Reliable);
        }
        assert_eq!(lane(LookupMessage::Query { number: 7, name: "orders".into() }.to_bytes()), Lane::Live);
        assert_eq!(lane(Bytes::from_static(&[1, 0])), Lane::Live);
    }

    /// Released brokers choose these lanes, also for the kinds that they do not know.
    #[test]
    fn each_kind_keeps_its_lane() {
        for kind in 0..=u8::MAX {
            let expected = match kind {
                0..=15 | 32..=47 | 128 => Lane::Reliable,
                16..=31 | 48..=63 | 88..=95 | 120..=127 | 129..=143 | 192..=207 => Lane::Durable,
                64..=87 | 96..=119 | 144..=191 | 208..=255 => Lane::Live,
            };
            assert_eq!(lane(vec![CONTROL_MARKER, kind].into()), expected, "kind {kind}");
        }
    }
}
