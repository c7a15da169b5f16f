//! The reason why a message crosses a link. The simulator needs it to extrapolate a link's volume.

use super::reserved::MATCH_ALL_BIT;
use super::{Envelope, RetainedMessage, Signal, StreamMessage};
use crate::{EventFrame, LeafMessage, Message};
use enroute_filter::Limits;

/// What makes the bytes of a message recur.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TrafficKind {
    /// It carries or answers an event.
    Events,
    /// It recurs while a network runs, as leases and the positions of streams do.
    Upkeep,
    /// It follows a start, a fault or a change of subscriptions. A leaf's question of how far its events are stored
    /// counts here too, because it recurs only once in a whole segment of the log.
    Setup,
}

impl TrafficKind {
    /// The kind of a control message.
    pub fn of_message(message: &Message) -> TrafficKind {
        match message {
            // The low bits count the requests, and the first lease belongs to the start.
            Message::Leaf(LeafMessage::Renew { number } | LeafMessage::Lease { number, .. })
                if number % MATCH_ALL_BIT > 1 =>
            {
                TrafficKind::Upkeep
            }
            _ => TrafficKind::Setup,
        }
    }

    /// The kind of an event frame. This decodes the frame if it is not a plain event.
    pub fn of_frame(frame: &EventFrame) -> TrafficKind {
        match Envelope::read(frame, &Limits::default()) {
            Envelope::Event | Envelope::Reply(_) | Envelope::Group(_) | Envelope::Session(_) => TrafficKind::Events,
            Envelope::Stream(envelope) => TrafficKind::of_stream(envelope.message),
            Envelope::Retained(RetainedMessage::Entry { .. }) => TrafficKind::Events,
            Envelope::Retained(_) => TrafficKind::Upkeep,
            Envelope::Lookup(_) | Envelope::Malformed | Envelope::Unknown => TrafficKind::Setup,
        }
    }

    fn of_stream(mut message: StreamMessage) -> TrafficKind {
        if message.is_bulk() {
            return TrafficKind::Events;
        }
        // A message that could have an event, but has none, only advances a position.
        let is_position = message.event_mut().is_some();
        // The first probe belongs to the opening of a stream.
        let is_flow_control = matches!(
            message,
            StreamMessage::Ack { .. }
                | StreamMessage::RelayAck { .. }
                | StreamMessage::Signal(
                    Signal::Probe(2..)
                        | Signal::Echo(2..)
                        | Signal::Credit(..)
                        | Signal::Hold(_)
                        | Signal::Lag(_)
                        | Signal::Archive(_)
                )
        );
        if is_position || is_flow_control { TrafficKind::Upkeep } else { TrafficKind::Setup }
    }
}
