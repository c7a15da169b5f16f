//! Counts the bytes of a leaf's uplink, across its connections.

use super::Frame;
use crate::fleet::Plan;
use crate::fleet::plan::KEEP_ALIVE;
use crate::wire::{HANDSHAKE, INVITATION, Line, Sent, Sink, Terms, Volume, Wire};
use crate::{Compression, seeded};
use enroute_broker::TrafficKind;
use enroute_link::keep_alive::KeepAlive;
use enroute_types::Time;
use enroute_wire::message_size;
use std::time::Duration;

#[derive(Default)]
pub(super) struct Meter {
    /// Both directions together.
    volume: Volume,
    wire: Option<Box<Wire>>,
}

impl Meter {
    pub(super) fn connect(&mut self, plan: &Plan, now: Time) {
        let invitations = if plan.is_closed() { 2 * INVITATION.bytes } else { 0 };
        self.volume += Volume::new(2 * HANDSHAKE.bytes + invitations, 2 * HANDSHAKE.packets);
        let keep_alive = KeepAlive::new(KEEP_ALIVE, KEEP_ALIVE, false);
        let terms = Terms { compression: Compression::On, has_own_contexts: true, keep_alive, dialler: 0 };
        let line = Line { delay_us: [plan.delay().as_micros() as u64; 2], ..Line::default() };
        self.wire = Some(Box::new(Wire::new(terms, line, now + plan.delay(), seeded(plan.seed, "wire"))));
    }

    pub(super) fn disconnect(&mut self, now: Time) {
        self.drive(|wire, sink| (0..2).for_each(|side| wire.finish(side, now, sink)));
        self.wire = None;
    }

    /// Counts no heartbeats for time that passes in an instant.
    pub(super) fn skip(&mut self, span: Duration, now: Time) {
        self.drive(|wire, sink| wire.skip(span, now, sink));
    }

    pub(super) fn count(&mut self, side: usize, frame: &Frame, now: Time) {
        self.drive(|wire, sink| match frame {
            Frame::Control(message) => {
                wire.send_control(side, message_size(message) as u64, TrafficKind::of_message(message), now, sink);
            }
            Frame::Event(frame) => wire.send_event(side, frame.clone(), now),
        });
    }

    /// The traffic so far.
    pub(super) fn read(&mut self, now: Time) -> Volume {
        self.drive(|wire, sink| wire.run_until(now, sink));
        self.volume
    }

    fn drive(&mut self, act: impl FnOnce(&mut Wire, Sink<'_>)) {
        let Some(wire) = &mut self.wire else { return };
        act(wire, &mut |_, sent| {
            if let Sent::Traffic(_, volume, _) = sent {
                self.volume += volume;
            }
        });
    }
}
