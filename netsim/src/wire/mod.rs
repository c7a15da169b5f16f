//! The bytes on the wire of one connection, and their timing. Scenarios with `links.compression` use it.
//!
//! The send window, the compression and the timing of heartbeats are the node's own, from [`enroute_link`]. This module
//! models the rest of the transport: the tasks that write, the multiplexer, TLS and the line. Events and control
//! messages share the line's rate.
//!
//! A [`Wire`] needs a timer only while events wait. It catches up with its heartbeats whenever it is next used, so an
//! idle link adds nothing to a simulation's queue.

mod mix;
mod queue;

use crate::world::network::link::draw;
use crate::{Compression, Random, resent};
use bytes::BytesMut;
use enroute_broker::TrafficKind;
use enroute_link::compression::{Compressor, MIN_FIRST_COMPRESSED_BYTES};
use enroute_link::keep_alive::{KeepAlive, PING_PAUSE};
use enroute_link::window::Window;
use enroute_types::{EventFrame, Time};
use enroute_wire::{encode_event_frame, event_frame_size};
use mix::Mix;
use queue::Queue;
use std::collections::VecDeque;
use std::iter::Sum;
use std::ops::AddAssign;
use std::time::Duration;

/// Each end's part of TLS, the negotiation of protocols, the identification, the hellos and the first pings, fitted to
/// real runs.
pub(crate) const HANDSHAKE: Volume = Volume::new(3_680, 13);
/// Each end's part of the invitations in the hellos and of the exchange of revocations, also fitted.
pub(crate) const INVITATION: Volume = Volume::new(1_400, 0);
/// Each end's part of a ping, with the negotiation and the end of its stream, also fitted.
const PING: Volume = Volume::new(164, 3);
/// The multiplexer's own pings and responses in each [`PING_PAUSE`], unless the link is quiet.
const MULTIPLEXER_PINGS: Volume = Volume::new(23, 1);
/// The header and the tag of a TLS record, and the multiplexer's header for a write to one stream.
const RECORD_BYTES: u64 = 22;
const STREAM_BYTES: u64 = 12;
const MAX_RECORD_BYTES: u64 = 16 << 10;
/// The size of a heartbeat or a probe, and of a probe's acknowledgement.
const EMPTY_FRAME_BYTES: u64 = 5;
const ACK_BYTES: u64 = 10;
/// A heartbeat with its headers.
const HEARTBEAT: Volume = Volume::new(EMPTY_FRAME_BYTES + STREAM_BYTES + RECORD_BYTES, 1);
/// The payload of a full packet.
pub(crate) const PACKET_BYTES: u64 = 1_400;
/// The IPv4 and TCP headers of a packet and of its acknowledgement.
const PACKET_HEADER_BYTES: u64 = 2 * 52;
/// The time that a write takes. The events that arrive meanwhile share the next one.
const WRITE_TIME: Duration = Duration::from_micros(50);

/// An amount of TCP payload.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Volume {
    pub(crate) bytes: u64,
    pub(crate) packets: u64,
    /// The time for which it occupies its line.
    pub(crate) time: Duration,
}

impl Volume {
    pub(crate) const fn new(bytes: u64, packets: u64) -> Volume {
        Volume { bytes, packets, time: Duration::ZERO }
    }

    /// The same amount on a line with so many bytes per second.
    pub(crate) fn at(self, bandwidth: Option<u64>) -> Volume {
        let time = |bandwidth: u64| Duration::from_secs_f64(self.bytes as f64 / bandwidth.max(1) as f64);
        Volume { time: bandwidth.map_or(Duration::ZERO, time), ..self }
    }

    /// The most bytes that a network can charge for it.
    pub(crate) fn with_headers(self) -> u64 {
        self.bytes + self.packets * PACKET_HEADER_BYTES
    }
}

impl AddAssign for Volume {
    fn add_assign(&mut self, more: Volume) {
        self.bytes += more.bytes;
        self.packets += more.packets;
        self.time += more.time;
    }
}

impl Sum for Volume {
    fn sum<I: Iterator<Item = Volume>>(volumes: I) -> Volume {
        let mut total = Volume::default();
        volumes.for_each(|volume| total += volume);
        total
    }
}

/// The two streams of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Channel {
    Control,
    Events,
}

/// The current properties of the line below a connection, in each direction.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Line {
    /// The one-way delay of each [`Channel`].
    pub(crate) delay_us: [u64; 2],
    pub(crate) jitter_us: u64,
    /// Bytes per second.
    pub(crate) bandwidth: Option<u64>,
    pub(crate) loss: f64,
    pub(crate) stalled_until: Time,
}

/// The results of a connection's handshake.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Terms {
    pub(crate) compression: Compression,
    /// Whether its compressors may take the memory of contexts of their own.
    pub(crate) has_own_contexts: bool,
    pub(crate) keep_alive: KeepAlive,
    pub(crate) dialler: usize,
}

/// The output of one side of a [`Wire`].
pub(crate) enum Sent {
    /// Bytes begin to leave.
    Traffic(Time, Volume, TrafficKind),
    /// Messages that arise once have made a heartbeat unnecessary, which would otherwise have been sent by this time.
    SavedHeartbeat(Time, Volume),
    /// An event has been written, and cannot be taken back.
    Event { frame: EventFrame, queued_at: Time, passage: Passage },
}

/// The times at which a write begins to leave, and at which it has arrived.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Passage {
    pub(crate) start: Time,
    pub(crate) arrival: Time,
}

/// Takes the output of each side.
pub(crate) type Sink<'a> = &'a mut dyn FnMut(usize, Sent);

/// The work of one side. Tasks of the same instant run in this order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Task {
    FirstProbe,
    ReadProbe,
    ReadAck,
    WriteEvents,
    Heartbeat,
    Ping,
}

/// The state of the task that writes a side's events.
#[derive(Clone, Copy)]
enum Writer {
    /// It sends its first probe at this time.
    Starting(Time),
    /// It can write from this time on.
    Ready(Time),
    /// It waits for an acknowledgement.
    Blocked,
    Finished,
}

/// One end of a connection.
struct Side {
    queue: Queue,
    writer: Writer,
    window: Window<Duration>,
    compressor: Option<Box<Compressor>>,
    /// The arrival times of the probes and of the acknowledgements that are on their way to this side.
    probes: VecDeque<Time>,
    acks: VecDeque<Time>,
    /// The contents of the write that each of those probes has followed. Its acknowledgement is a cost of them.
    probed: VecDeque<Mix>,
    /// The time at which the last written byte has left.
    free_at: Duration,
    /// The last write to each [`Channel`]. The writes of one instant share their headers.
    written_at: [Option<Time>; 2],
    control_sent_at: Time,
    /// The part of a heartbeat's interval by which messages that arise once have postponed its heartbeats.
    postponed: f64,
    /// The time of the next decision about a ping.
    ping_at: Time,
    /// The time of the last ping, and the bytes in each direction since then.
    last_ping: (Time, [u64; 2]),
}

/// See the [module documentation](self).
pub(crate) struct Wire {
    terms: Terms,
    /// `None` after the connection has broken.
    line: Option<Line>,
    sides: [Side; 2],
    random: Random,
}

impl std::fmt::Debug for Wire {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Wire").field("terms", &self.terms).field("line", &self.line).finish_non_exhaustive()
    }
}

fn elapsed(time: Time) -> Duration {
    time.since(Time(0))
}

impl Wire {
    /// Creates a connection whose handshake ends at `up_at`.
    pub(crate) fn new(terms: Terms, line: Line, up_at: Time, random: Random) -> Wire {
        let side = |_| Side {
            queue: Queue::default(),
            writer: Writer::Starting(up_at),
            window: Window::default(),
            compressor: None,
            probes: VecDeque::new(),
            acks: VecDeque::new(),
            probed: VecDeque::new(),
            free_at: Duration::ZERO,
            written_at: [None; 2],
            control_sent_at: up_at,
            postponed: 0.0,
            ping_at: up_at + PING_PAUSE,
            last_ping: (up_at, [0; 2]),
        };
        Wire { terms, line: Some(line), sides: [0, 1].map(side), random }
    }

    /// Writes a control message.
    pub(crate) fn send_control(
        &mut self,
        side: usize,
        bytes: u64,
        kind: TrafficKind,
        now: Time,
        sink: Sink<'_>,
    ) -> Passage {
        self.run_before(now, sink);
        if kind == TrafficKind::Setup {
            self.note_postponed_heartbeat(side, now, sink);
        }
        self.write(side, Channel::Control, bytes, Mix::only(kind), now, sink)
    }

    /// A message that arises once replaces a heartbeat, whose cost would otherwise be missing from the link's rate.
    fn note_postponed_heartbeat(&mut self, number: usize, now: Time, sink: Sink<'_>) {
        let Some(line) = self.line else { return };
        let due = self.heartbeat_due(number, line);
        let side = &mut self.sides[number];
        side.postponed += now.since(side.control_sent_at).div_duration_f64(due.since(side.control_sent_at));
        if side.postponed >= 1.0 {
            side.postponed -= 1.0;
            sink(number, Sent::SavedHeartbeat(now, HEARTBEAT.at(line.bandwidth)));
        }
    }

    fn heartbeat_due(&self, number: usize, line: Line) -> Time {
        let sent_at = self.sides[number].control_sent_at;
        let heard_at = Time(self.sides[1 - number].control_sent_at.0 + line.delay_us[0]);
        let has_dialled = number == self.terms.dialler;
        Time(0) + self.terms.keep_alive.heartbeat_due(has_dialled, elapsed(sent_at), elapsed(heard_at))
    }

    /// Queues an event that the broker's CPU has finished at `ready_at`.
    pub(crate) fn send_event(&mut self, side: usize, frame: EventFrame, ready_at: Time) {
        self.sides[side].queue.push(frame, ready_at);
    }

    /// The bytes of a side's unwritten events.
    pub(crate) fn queued_bytes(&self, side: usize) -> u64 {
        self.sides[side].queue.bytes() as u64
    }

    /// Whether a side accepts a frame even if its queue is full.
    pub(crate) fn has_reserve_for(&self, side: usize, frame: &EventFrame) -> bool {
        self.sides[side].queue.has_reserve_for(frame)
    }

    /// An estimate of the time until a side has sent all that it has.
    pub(crate) fn backlog(&self, side: usize, now: Time) -> Duration {
        let Side { queue, compressor, free_at, .. } = &self.sides[side];
        let per_thousand = compressor.as_ref().map_or(1_000, |compressor| compressor.input_for(1_000).max(1));
        let queued = Volume::new(queue.bytes() as u64 * 1_000 / per_thousand as u64, 0);
        free_at.saturating_sub(elapsed(now)) + queued.at(self.line.and_then(|line| line.bandwidth)).time
    }

    /// Takes back a side's unwritten events.
    pub(crate) fn take_unsent(&mut self, side: usize) -> Vec<EventFrame> {
        std::mem::take(&mut self.sides[side].queue).into_frames().collect()
    }

    /// Changes the line. Without one, the connection is broken: writers fill their windows, and nothing arrives.
    pub(crate) fn set_line(&mut self, line: Option<Line>, now: Time, sink: Sink<'_>) {
        self.run_before(now, sink);
        self.line = self.line.and(line);
    }

    /// Closes a side, which writes its remaining events without regard to the window.
    pub(crate) fn finish(&mut self, side: usize, now: Time, sink: Sink<'_>) {
        self.run_before(now, sink);
        while let Some(ready_at) = self.sides[side].queue.ready_at() {
            self.write_events(side, ready_at.max(now), sink);
        }
        self.sides[side].writer = Writer::Finished;
    }

    /// Lets time pass without heartbeats.
    pub(crate) fn skip(&mut self, span: Duration, now: Time, sink: Sink<'_>) {
        self.run_until(now, sink);
        for side in &mut self.sides {
            (side.control_sent_at, side.ping_at) = (side.control_sent_at + span, side.ping_at + span);
        }
    }

    /// The time at which [`Wire::run_until`] must be called so that no event is late.
    pub(crate) fn wake_at(&self) -> Option<Time> {
        let has_events = self.sides.iter().any(|side| side.queue.bytes() > 0);
        has_events.then(|| self.next_task()).flatten().map(|(at, ..)| at)
    }

    /// Does all the work up to and including a time.
    pub(crate) fn run_until(&mut self, now: Time, sink: Sink<'_>) {
        self.run_before(Time(now.0.saturating_add(1)), sink);
    }

    fn run_before(&mut self, end: Time, sink: Sink<'_>) {
        while let Some((at, task, side)) = self.next_task().filter(|(at, ..)| *at < end) {
            self.run(side, task, at, sink);
        }
    }

    fn next_task(&self) -> Option<(Time, Task, usize)> {
        let next_of = |number: usize| {
            let side = &self.sides[number];
            let write = match side.writer {
                Writer::Starting(at) => Some((at, Task::FirstProbe)),
                Writer::Ready(at) => side.queue.ready_at().map(|ready_at| (at.max(ready_at), Task::WriteEvents)),
                Writer::Blocked => None,
                Writer::Finished => return None,
            };
            let Some(line) = self.line else { return write };
            let heartbeat = self.heartbeat_due(number, line);
            let reads = [(side.probes.front(), Task::ReadProbe), (side.acks.front(), Task::ReadAck)];
            let reads = reads.into_iter().filter_map(|(at, task)| Some((*at?, task)));
            reads.chain(write).chain([(heartbeat, Task::Heartbeat), (side.ping_at, Task::Ping)]).min()
        };
        (0..2).filter_map(|side| next_of(side).map(|(at, task)| (at, task, side))).min()
    }

    fn run(&mut self, number: usize, task: Task, now: Time, sink: Sink<'_>) {
        let side = &mut self.sides[number];
        match task {
            Task::FirstProbe => {
                side.writer = Writer::Ready(now);
                self.write_with_probe(number, 0, Mix::only(TrafficKind::Setup), now, sink);
            }
            Task::ReadProbe => {
                side.probes.pop_front();
                let mix = side.probed.pop_front().expect("each probe has its contents");
                let Passage { arrival, .. } = self.write(number, Channel::Control, ACK_BYTES, mix, now, sink);
                push_in_order(&mut self.sides[1 - number].acks, arrival);
            }
            Task::ReadAck => {
                side.acks.pop_front();
                side.window.on_ack(false, elapsed(now));
                if let Writer::Blocked = side.writer {
                    side.writer = Writer::Ready(now);
                }
            }
            Task::WriteEvents if side.window.needs_empty_probe() => {
                side.writer = Writer::Ready(now);
                self.write_with_probe(number, 0, Mix::only(TrafficKind::Events), now, sink);
            }
            Task::WriteEvents if side.window.try_send() => {
                side.writer = Writer::Ready(now + WRITE_TIME);
                self.write_events(number, now, sink);
            }
            Task::WriteEvents => side.writer = Writer::Blocked,
            Task::Heartbeat => {
                side.control_sent_at = now;
                self.write_upkeep(number, HEARTBEAT, now, sink);
            }
            Task::Ping => {
                side.ping_at = now + PING_PAUSE;
                if self.terms.keep_alive.is_ping_due(now.since(side.last_ping.0), side.last_ping.1) {
                    side.last_ping = (now, [0; 2]);
                    self.write_upkeep(number, PING, now, sink);
                    self.write_upkeep(1 - number, PING, now, sink);
                }
                if !self.terms.keep_alive.is_quiet() {
                    self.write_upkeep(number, MULTIPLEXER_PINGS, now, sink);
                }
            }
        }
    }

    /// Makes one write of events, as the node's event writer does.
    fn write_events(&mut self, number: usize, now: Time, sink: Sink<'_>) {
        let (side, Terms { compression, has_own_contexts, .. }) = (&mut self.sides[number], self.terms);
        let allowance = side.window.allowance();
        let is_active = compression == Compression::On || compression == Compression::Auto && allowance.is_slow;
        let compressor = side.compressor.as_ref().filter(|_| is_active);
        let limit = compressor.map_or(allowance.bytes, |compressor| compressor.input_for(allowance.bytes));
        let events = side.queue.take(limit, allowance.is_slow, now);
        let mut bytes: usize = events.iter().map(|(_, frame)| event_frame_size(frame)).sum();
        let deserves_context = bytes >= MIN_FIRST_COMPRESSED_BYTES || compression == Compression::On;
        if is_active && (deserves_context || side.compressor.is_some()) {
            let (mut frames, mut blocks) = (BytesMut::new(), BytesMut::new());
            for (_, frame) in &events {
                encode_event_frame(frame, &mut frames).expect("the core sends only valid frames");
            }
            let new = if has_own_contexts { Compressor::with_own_context } else { Compressor::with_shared_context };
            let compressor = side.compressor.get_or_insert_with(|| Box::new(new()));
            compressor.compress(&frames, &mut blocks).expect("any bytes can be compressed");
            bytes = blocks.len();
        }
        let mix = events.iter().fold(Mix::default(), |mix, (_, frame)| {
            mix.with(TrafficKind::of_frame(frame), event_frame_size(frame) as u64)
        });
        let passage = self.write_with_probe(number, bytes, mix, now, sink);
        for (queued_at, frame) in events {
            sink(number, Sent::Event { frame, queued_at, passage });
        }
    }

    fn write_with_probe(&mut self, number: usize, bytes: usize, mix: Mix, now: Time, sink: Sink<'_>) -> Passage {
        let side = &mut self.sides[number];
        let has_backlog = side.queue.ready_at().is_some_and(|at| at <= now);
        let has_probe = side.window.on_write(bytes, has_backlog, elapsed(now));
        let bytes = bytes as u64 + if has_probe { EMPTY_FRAME_BYTES } else { 0 };
        let passage = self.write(number, Channel::Events, bytes, mix, now, sink);
        if has_probe {
            push_in_order(&mut self.sides[1 - number].probes, passage.arrival);
            self.sides[1 - number].probed.push_back(mix);
        }
        passage
    }

    /// Writes to one stream, with the headers of the multiplexer and of TLS.
    fn write(&mut self, number: usize, channel: Channel, bytes: u64, mix: Mix, now: Time, sink: Sink<'_>) -> Passage {
        let Some(line) = self.line else { return Passage { start: now, arrival: now } };
        let side = &mut self.sides[number];
        let records = u64::from(!side.written_at.contains(&Some(now)));
        let streams = u64::from(side.written_at[channel as usize].replace(now) != Some(now));
        let bytes = bytes + streams * STREAM_BYTES + (records + bytes / MAX_RECORD_BYTES) * RECORD_BYTES;
        if channel == Channel::Control {
            side.control_sent_at = now;
        }
        let volume = Volume::new(bytes, records + bytes / PACKET_BYTES).at(line.bandwidth);
        let start = self.occupy(number, line, volume, now);
        for (part, kind) in mix.divide(volume) {
            sink(number, Sent::Traffic(start, part, kind));
        }
        let delay = line.delay_us[channel as usize].saturating_add(draw(&mut self.random, [0, line.jitter_us]));
        Passage { start, arrival: Time(0) + self.sides[number].free_at + Duration::from_micros(delay) }
    }

    fn write_upkeep(&mut self, number: usize, volume: Volume, now: Time, sink: Sink<'_>) {
        // On a line that is too slow even for these, they would pile up without a limit.
        let has_room = self.sides[number].free_at < elapsed(now) + PING_PAUSE;
        if let Some(line) = self.line.filter(|_| has_room) {
            let volume = volume.at(line.bandwidth);
            sink(number, Sent::Traffic(self.occupy(number, line, volume, now), volume, TrafficKind::Upkeep));
        }
    }

    /// Puts bytes on the line after all earlier ones, and returns the time at which they begin to leave.
    fn occupy(&mut self, number: usize, line: Line, Volume { bytes, time, .. }: Volume, now: Time) -> Time {
        for side in &mut self.sides {
            side.last_ping.1[number] += bytes;
        }
        let resending = Duration::from_micros(resent(&mut self.random, line.loss, bytes) * 2 * line.delay_us[0]);
        let free_at = &mut self.sides[number].free_at;
        let start = (elapsed(now.max(line.stalled_until)) + resending).max(*free_at);
        *free_at = start + time;
        Time(0) + start
    }
}

/// Adds an arrival, which cannot overtake an earlier one.
fn push_in_order(arrivals: &mut VecDeque<Time>, at: Time) {
    arrivals.push_back(arrivals.back().map_or(at, |last| at.max(*last)));
}
