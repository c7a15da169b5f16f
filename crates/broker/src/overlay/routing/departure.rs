//! The router's part of an orderly stop: it steers routes away from this broker, which keeps forwarding meanwhile.
//!
//! A leaving broker adds [`LEAVING`] to all its links, so every release prefers any other path. Its last link state
//! also shows the others that it has stopped on purpose.
//!
//! Its own events keep their routes, because on another one they would overtake those in flight. Routes use the higher
//! cost of a link's ends, so it adds to that one, as it was when the departure began.

use super::Router;
use super::links::LONG_WAY;
use crate::context::{Context, Timer};
use crate::envelope::is_recoverable;
use crate::{BrokerId, EventFrame, LinkState, Time};
use std::collections::BTreeMap;
use std::time::Duration;

/// The extra cost of a leaving broker's links. It exceeds that of a path through many restricted brokers. As a multiple
/// of [`LONG_WAY`], it lengthens no timeout.
pub(crate) const LEAVING: u32 = 64 * LONG_WAY;

/// No event must have passed for this long, and for three round trips to the most distant broker.
const QUIET_TIME: Duration = Duration::from_millis(100);

/// Whether the origin of a link state is leaving, or has left.
pub(crate) fn is_leaving(record: &LinkState) -> bool {
    !record.links.is_empty() && record.links.iter().all(|link| link.cost >= LEAVING)
}

/// The state of this broker's departure.
#[derive(Debug)]
pub(super) struct Departure {
    /// The cost by which routes used the link to each neighbour, without [`LONG_WAY`] and [`LEAVING`].
    costs: BTreeMap<BrokerId, u32>,
    began_at: Time,
    /// Whether it began without a neighbour in the core and without a leaf.
    is_alone: bool,
    /// The arrival of the last event that its sender would not repeat, and that was in transit or for an ended subscription.
    passed_at: Time,
}

impl Departure {
    /// The cost to list for the link to a neighbour. `current` applies to a link that no route has used.
    pub(super) fn cost_to(&self, neighbour: BrokerId, current: u32) -> u32 {
        self.costs.get(&neighbour).copied().unwrap_or(current).saturating_add(LEAVING)
    }
}

impl Router {
    pub(crate) fn begin_departure(&mut self, has_leaves: bool, cx: &Context) {
        let plain = |(neighbour, cost): (BrokerId, u64)| (neighbour, (cost % u64::from(LONG_WAY)) as u32);
        let costs = self.topology.links_of(cx.identity.id).map(plain).collect();
        let is_alone = self.neighbours().next().is_none() && !has_leaves;
        self.departure.get_or_insert(Departure { costs, began_at: cx.now, is_alone, passed_at: cx.now });
        self.links_changed();
    }

    /// The time at which this broker began to leave.
    pub(crate) fn leaving_since(&self) -> Option<Time> {
        self.departure.as_ref().map(|departure| departure.began_at)
    }

    /// Whether this broker began to leave when no other relied on it.
    pub(crate) fn leaves_alone(&self) -> bool {
        self.departure.as_ref().is_some_and(|departure| departure.is_alone)
    }

    /// Notes a frame that has arrived for other brokers.
    #[inline]
    pub(crate) fn note_transit(&mut self, frame: &EventFrame, cx: &Context) {
        if let Some(departure) = &mut self.departure
            && !is_recoverable(frame)
        {
            departure.passed_at = cx.now;
        }
    }

    /// Notes an event for an ended subscription. Brokers on the way would count those behind it as lost.
    pub(crate) fn note_unwanted(&mut self, cx: &Context) {
        if let Some(departure) = &mut self.departure {
            departure.passed_at = cx.now;
        }
    }

    /// Whether the other brokers have had time to change their routes, and have stopped sending events through here.
    pub(crate) fn is_bypassed(&self, cx: &Context) -> bool {
        let quiet_time = QUIET_TIME.max(3 * cx.round_trips.across_core());
        let is_dead_end = self.links.neighbours().nth(1).is_none() && !cx.timers.is_running(Timer::FloodLinkState);
        self.departure.as_ref().is_some_and(|&Departure { began_at, passed_at, .. }| {
            is_dead_end && passed_at == began_at || cx.now.since(passed_at) >= quiet_time
        })
    }

    /// Whether an unreachable broker has stopped in order, so that nothing needs to wait for its return.
    pub(crate) fn has_left(&self, broker: BrokerId) -> bool {
        self.topology.route(broker).is_none() && self.topology.link_state(broker).is_some_and(|it| is_leaving(it))
    }
}
