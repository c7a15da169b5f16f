//! Links and the connections over them.
//!
//! An [`Edge`] is a configured link, and a [`Connection`] is one session over it, as the two brokers' drivers would
//! hold it. A connection has four ordered [`Pipe`]s: control and events, in both directions. Only the break of a
//! connection loses data. Everything in flight is then lost, except for the events that the sender's driver had not
//! started to send.

use crate::scenario::error::ensure;
use crate::scenario::link_plan::MAX_DELAY_US;
use crate::scenario::units::{rate, whole};
use crate::wire::{Channel, Passage};
use crate::world::network::impairments::Impairments;
use crate::world::network::transport::TimedWire;
use crate::{Compression, LinkPlan, Random, ScenarioError};
use enroute_broker::DroppedCopies;
use enroute_types::{EventFrame, LinkId, Message, Time};
use rand::RngExt;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::time::Duration;

/// The ends of a link that dial.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Dial {
    /// Only the first broker dials.
    #[default]
    One,
    /// Both dial at about the same time, which opens two connections.
    Both,
}

/// The default properties of links. A pair is an inclusive range from which values are drawn.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct LinkSettings {
    /// The brokers' setting `compression`. With it, the report counts the bytes on the wire.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub compression: Option<Compression>,
    /// The one-way delay in microseconds, drawn once per link.
    pub delay_us: [u64; 2],
    /// The maximum extra delay per message, in microseconds. Messages stay in order.
    pub jitter_us: u64,
    /// The time until an end detects a break, in microseconds, drawn per end.
    pub detection_us: [u64; 2],
    /// The delay before a lost or failed link is dialled again, in microseconds.
    pub redial_us: [u64; 2],
    /// The routing cost, drawn per end.
    pub cost: [u32; 2],
    /// Whether measured round trips replace `cost`. A round trip has no jitter, because brokers use the minimum of many
    /// samples.
    pub measured: bool,
    /// Bytes per second, or a string such as `"10 Gbit/s"`, in each direction. Default: no limit.
    #[serde(deserialize_with = "rate")]
    pub bandwidth: Option<u64>,
    /// The most event bytes that may wait for the link. Further events are dropped. Default: 64 MiB, as in a real
    /// broker.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "whole")]
    pub queue: Option<u64>,
    /// The packet loss rate, from 0 to 0.5. Each retransmission takes a round trip and delays everything after it.
    #[serde(skip_serializing_if = "crate::is_default")]
    pub loss: f64,
    /// The share of the statements between leaves and their hubs that an uplink drops, as a full queue would.
    #[serde(skip_serializing_if = "crate::is_default")]
    pub lost_statements: f64,
    /// Links with their own properties, or in addition to the topology.
    #[serde(skip_serializing_if = "Vec::is_empty", with = "crate::scenario::link_plan")]
    pub each: Vec<LinkPlan>,
    /// The ends that dial.
    pub dial: Dial,
    /// Whether each broker also dials itself when it starts.
    pub self_dials: bool,
}

impl Default for LinkSettings {
    fn default() -> LinkSettings {
        LinkSettings {
            compression: None,
            delay_us: [1_000, 10_000],
            jitter_us: 0,
            detection_us: [1_000, 500_000],
            redial_us: [10_000, 1_000_000],
            cost: [1, 1],
            measured: false,
            bandwidth: None,
            queue: None,
            loss: 0.0,
            lost_statements: 0.0,
            each: Vec::new(),
            dial: Dial::One,
            self_dials: false,
        }
    }
}

impl LinkSettings {
    /// Validates the defaults. Individual links are validated with the topology.
    pub(crate) fn check(&self) -> Result<(), ScenarioError> {
        let longest = self.delay_us[0].max(self.delay_us[1]);
        ensure(longest < MAX_DELAY_US, "links.delay_us must be below 60000000 (one minute)")?;
        ensure((0.0..=0.5).contains(&self.lost_statements), "links.lost_statements must be between 0 and 0.5")?;
        ensure((0.0..=0.5).contains(&self.loss), "links.loss must be between 0 and 0.5")
    }
}

/// The default limit in bytes of a link's event queue.
const DEFAULT_QUEUE_BYTES: u64 = 64 << 20;

/// Draws from an inclusive range, whose ends may be in either order.
pub(crate) fn draw(random: &mut Random, [from, to]: [u64; 2]) -> u64 {
    random.random_range(from.min(to)..=from.max(to))
}

/// A configured link, which may or may not be connected.
#[derive(Clone, Debug)]
pub(crate) struct Edge {
    /// The brokers at its ends. They are equal if a broker dials itself.
    pub(crate) hosts: [usize; 2],
    /// The one-way delay in microseconds.
    pub(crate) delay: u64,
    /// The cost that each end announces.
    pub(crate) costs: [u32; 2],
    /// The higher surcharged cost of its ends, if they have `peer_costs` or choose their links.
    pub(crate) listed_cost: u32,
    /// Bytes per second, for each channel.
    pub(crate) bandwidth: Option<u64>,
    /// The limit in bytes of the event queue at each end.
    pub(crate) queue: u64,
    /// The packet loss rate.
    pub(crate) loss: f64,
    /// Whether it connects a leaf, which is its first end, to one of that leaf's uplinks.
    pub(crate) uplink: bool,
    /// Whether each end dials.
    pub(crate) dials: [bool; 2],
    /// Whether it is currently cut.
    pub(crate) cut: bool,
    /// Whether the oracle relies on it.
    pub(crate) is_trusted: bool,
    /// Its temporary impairments.
    pub(crate) impairments: Impairments,
}

impl Edge {
    /// Creates an intact core link. Its delay and costs are drawn unless the scenario sets them.
    pub(crate) fn new(
        link: &LinkSettings,
        own: Option<&LinkPlan>,
        random: &mut Random,
        hosts: [usize; 2],
        dials: [bool; 2],
    ) -> Edge {
        // Always draw both values, so that overriding one link does not change the others.
        let (delay, costs) = (draw(random, link.delay_us), [0, 1].map(|_| draw(random, link.cost.map(u64::from))));
        let own = own.cloned().unwrap_or_default();
        let edge = Edge {
            hosts,
            delay: own.delay_us.unwrap_or(delay),
            costs: costs.map(|cost| own.cost.unwrap_or(cost.min(u32::MAX.into()) as u32).max(1)),
            bandwidth: own.bandwidth.or(link.bandwidth),
            queue: own.queue.or(link.queue).unwrap_or(DEFAULT_QUEUE_BYTES),
            loss: own.loss.unwrap_or(link.loss),
            listed_cost: 0,
            uplink: false,
            dials,
            cut: false,
            is_trusted: false,
            impairments: Impairments::default(),
        };
        crate::world::network::round_trip::measured(link.measured, edge)
    }

    /// The link's cost, which is the higher one of its two ends.
    pub(crate) fn cost(&self) -> u64 {
        self.costs[0].max(self.costs[1]).max(self.listed_cost).into()
    }

    /// Whether it connects a broker to itself.
    pub(crate) fn is_loop(&self) -> bool {
        self.hosts[0] == self.hosts[1]
    }
}

/// The state of one end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EndState {
    /// The broker does not know of the connection yet.
    Opening,
    /// The broker uses it.
    Up,
    /// The broker has closed it, but the other end's messages in flight still arrive.
    Closed,
    /// The broker knows that it has ended, never learnt of it, or has crashed.
    Gone,
}

/// One connection over a link.
#[derive(Debug)]
pub(crate) struct Connection {
    pub(crate) edge: usize,
    /// The side that dialled.
    pub(crate) dialler: usize,
    /// The dialler's count of its dials.
    pub(crate) dial: u64,
    /// The incarnation that each end sent in its hello.
    pub(crate) told: [u64; 2],
    /// The time at which it broke.
    pub(crate) broken: Option<Time>,
    pub(crate) ends: [End; 2],
    /// Present if the scenario counts the bytes on the wire. The pipes then hold only what it has written.
    pub(crate) wire: Option<Box<TimedWire>>,
}

/// One end of a connection, with the messages that it has in flight.
#[derive(Debug)]
pub(crate) struct End {
    pub(crate) state: EndState,
    /// The time at which it comes up. Nothing arrives earlier.
    pub(crate) up_at: Time,
    /// The time at which its broker has closed it as a duplicate of another connection.
    pub(crate) duplicate_at: Option<Time>,
    /// Whether its broker has closed it to send a leaf away before a stop. That broker routes no more events over it.
    pub(crate) has_dismissed_leaf: bool,
    pub(crate) control: Pipe<Message>,
    pub(crate) events: Pipe<EventFrame>,
    /// The copies for a leaf that its full queue has dropped. Their report grows until it arrives.
    pub(crate) dropped: DroppedCopies,
}

impl End {
    pub(crate) fn new(up_at: Time) -> End {
        End {
            state: EndState::Opening,
            up_at,
            duplicate_at: None,
            has_dismissed_leaf: false,
            control: Pipe::default(),
            events: Pipe::default(),
            dropped: DroppedCopies::default(),
        }
    }

    /// Takes the next event frame that arrives at the other end.
    pub(crate) fn next_event(&mut self, now: Time) -> Option<EventFrame> {
        let frame = self.events.arrive()?;
        Some(self.dropped.complete(&frame, now).unwrap_or(frame))
    }

    /// The time until both send queues are empty.
    pub(crate) fn backlog(&self, now: Time) -> Duration {
        self.control.backlog(now).max(self.events.backlog(now))
    }

    pub(crate) fn backlog_of(&self, channel: Channel, now: Time) -> Duration {
        match channel {
            Channel::Control => self.control.backlog(now),
            Channel::Events => self.events.backlog(now),
        }
    }

    /// The arrival time of the last message that was sent.
    pub(crate) fn last_arrival(&self) -> Time {
        self.control.last_arrival.max(self.events.last_arrival)
    }
}

impl Connection {
    /// The link id under which one side's broker knows a connection.
    pub(crate) fn link(number: u64, side: usize) -> LinkId {
        LinkId(number * 2 + side as u64)
    }

    /// The connection and side of a link id.
    pub(crate) fn of_link(link: LinkId) -> (u64, usize) {
        (link.0 / 2, (link.0 % 2) as usize)
    }

    /// Whether it is intact and both brokers use it.
    pub(crate) fn carries(&self) -> bool {
        self.broken.is_none() && self.ends.iter().all(|end| end.state == EndState::Up)
    }

    /// Whether both ends are closed and nothing is in flight.
    pub(crate) fn is_over(&self) -> bool {
        let silent = |end: &End| end.control.is_empty() && end.events.is_empty();
        let left = |end: &End| matches!(end.state, EndState::Closed | EndState::Gone);
        self.ends.iter().all(|end| left(end) && silent(end))
    }
}

/// A FIFO queue for one direction of one channel.
#[derive(Debug)]
pub(crate) struct Pipe<T> {
    in_flight: VecDeque<(Time, T)>,
    /// The time at which the last queued byte has left.
    free_at: Time,
    last_arrival: Time,
}

impl<T> Default for Pipe<T> {
    fn default() -> Pipe<T> {
        Pipe { in_flight: VecDeque::new(), free_at: Time(0), last_arrival: Time(0) }
    }
}

/// The parameters that determine a message's arrival time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Transmission {
    /// The time at which the message is queued.
    pub(crate) now: Time,
    /// Its size.
    pub(crate) bytes: u64,
    /// Bytes per second.
    pub(crate) bandwidth: Option<u64>,
    /// The time from the departure of its last byte to its arrival, in microseconds.
    pub(crate) delay: u64,
    /// The time at which the other end comes up.
    pub(crate) not_before: Time,
}

impl<T> Pipe<T> {
    /// Queues a message and returns its arrival time, which is never before that of an earlier message.
    pub(crate) fn send(&mut self, what: T, transmission: Transmission) -> Time {
        let start = transmission.now.max(self.free_at);
        let duration = match transmission.bandwidth {
            Some(bandwidth) => transmission.bytes.saturating_mul(1_000_000) / bandwidth.max(1),
            None => 0,
        };
        self.free_at = Time(start.0.saturating_add(duration));
        let arrival = Time(self.free_at.0.saturating_add(transmission.delay));
        self.push(what, Passage { start, arrival }, transmission.not_before)
    }

    /// Like [`Pipe::send`], for a message whose passage is known.
    pub(crate) fn push(&mut self, what: T, Passage { start, arrival }: Passage, not_before: Time) -> Time {
        self.last_arrival = arrival.max(not_before).max(self.last_arrival);
        self.in_flight.push_back((start, what));
        self.last_arrival
    }

    /// The time until the send queue is empty.
    pub(crate) fn backlog(&self, now: Time) -> Duration {
        self.free_at.since(now)
    }

    /// The arrival time of the last message that was sent.
    pub(crate) fn last_arrival(&self) -> Time {
        self.last_arrival
    }

    /// The time at which the next message to arrive began to leave.
    pub(crate) fn next_start(&self) -> Option<Time> {
        self.in_flight.front().map(|(start, _)| *start)
    }

    /// Takes the next message to arrive.
    pub(crate) fn arrive(&mut self) -> Option<T> {
        self.in_flight.pop_front().map(|(_, what)| what)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.in_flight.is_empty()
    }

    pub(crate) fn in_flight(&self) -> impl Iterator<Item = &T> {
        self.in_flight.iter().map(|(_, what)| what)
    }

    /// Discards the messages in flight.
    pub(crate) fn clear(&mut self) {
        self.in_flight.clear();
    }

    /// Takes all messages in flight, split into those that had started to leave at a time and those that had not.
    pub(crate) fn break_at(&mut self, moment: Time) -> (Vec<T>, Vec<T>) {
        let whole = std::mem::take(&mut self.in_flight);
        let (begun, untouched): (Vec<_>, Vec<_>) = whole.into_iter().partition(|&(start, _)| start < moment);
        let bare = |parcels: Vec<(Time, T)>| parcels.into_iter().map(|(_, what)| what).collect();
        (bare(begun), bare(untouched))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn transmission(now: u64, delay: u64) -> Transmission {
        Transmission { now: Time(now), bytes: 100, bandwidth: None, delay, not_before: Time(0) }
    }

    #[test]
    fn a_pipe_keeps_the_order_whatever_the_delays() {
        let mut pipe = Pipe::default();
        assert_eq!(pipe.send('a', transmission(0, 50)), Time(50));
        assert_eq!(pipe.send('b', transmission(10, 5)), Time(50));
        assert_eq!(pipe.send('c', Transmission { not_before: Time(90), ..transmission(20, 5) }), Time(90));
        assert_eq!(
            (pipe.arrive(), pipe.arrive(), pipe.arrive(), pipe.arrive()),
            (Some('a'), Some('b'), Some('c'), None)
        );
    }

    #[test]
    fn bandwidth_queues_messages_and_a_break_returns_the_unsent() {
        let mut pipe = Pipe::default();
        let slow = Transmission { bandwidth: Some(1_000_000), ..transmission(0, 10) };
        assert_eq!(pipe.send('a', slow), Time(110));
        assert_eq!(pipe.send('b', slow), Time(210));
        assert_eq!(pipe.send('c', slow), Time(310));
        assert_eq!(pipe.break_at(Time(100)), (vec!['a'], vec!['b', 'c']));
        assert!(pipe.is_empty());
    }
}
