//! A reliable, ordered stream of messages between two brokers, over frames that can be lost.
//!
//! The receiver discards a segment that follows a gap, and asks the sender to go back. A sender that gets no
//! acknowledgement sends a probe without data, which reveals a gap at the end. Data is thus repeated only when it is
//! known to be lost, however slow the link is, and an idle channel sends nothing.
//!
//! Both ends adopt the field-wise maximum of their [`Epoch`]s, and the stream starts when they agree. An end that has
//! lost its state has a new incarnation or takes a new number, so the other end starts afresh too.

use crate::envelope::session::{Epoch, MAX_SESSION_MESSAGE_BYTES, Packet, SegmentHeader, SessionMessage};
use bytes::{Buf, Bytes, BytesMut};

/// The most bytes in a segment, and the most that are unacknowledged.
const SEGMENT_BYTES: usize = 16 << 10;
const WINDOW_BYTES: u64 = 256 << 10;
/// Receiving this many bytes is acknowledged without a delay.
const PROMPT_ACK_BYTES: u64 = WINDOW_BYTES / 4;

#[derive(Debug, Default)]
pub(super) struct Channel {
    pub(super) epoch: Epoch,
    /// Whether the other end is known to have the same epoch.
    pub(super) is_up: bool,
    /// The number of probes since the other end last made progress.
    pub(super) probes: u32,
    /// The bytes from `acked` on.
    outgoing: BytesMut,
    acked: u64,
    sent: u64,
    round: u64,
    incoming: BytesMut,
    received: u64,
    /// The value of `received` in the last header.
    reported: u64,
    missing_in: Option<u64>,
    owes_header: bool,
    owes_probe: bool,
}

/// The effect of a segment's epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Agreement {
    /// The segment belongs to the stream.
    Same,
    /// The other end has yet to learn this end's epoch.
    Behind,
    /// The stream has ended. The caller replaces the channel by one with this epoch.
    Restarted(Epoch),
}

impl Channel {
    /// A channel that starts with a probe.
    pub(super) fn new(epoch: Epoch) -> Channel {
        Channel { epoch, owes_probe: true, ..Channel::default() }
    }

    pub(super) fn agree(&mut self, theirs: Epoch) -> Agreement {
        let incarnations = [0, 1].map(|end| self.epoch.incarnations[end].max(theirs.incarnations[end]));
        let joined = Epoch { incarnations, number: self.epoch.number.max(theirs.number) };
        if self.is_up && joined != self.epoch {
            return Agreement::Restarted(joined);
        }
        self.epoch = joined;
        if joined != theirs {
            self.owes_header = true;
            return Agreement::Behind;
        }
        if !std::mem::replace(&mut self.is_up, true) {
            self.probes = 0;
        }
        Agreement::Same
    }

    pub(super) fn send(&mut self, encoded: &[u8]) {
        self.outgoing.extend_from_slice(encoded);
    }

    /// Whether the other end is so far behind, or sends so long a message, that the channel should be given up.
    pub(super) fn is_overfull(&self) -> bool {
        self.outgoing.len().max(self.incoming.len()) > MAX_SESSION_MESSAGE_BYTES
    }

    /// Takes a segment of the current epoch. Returns whether the other end has made progress.
    pub(super) fn on_segment(&mut self, header: &SegmentHeader, data: &[u8]) -> bool {
        let newly_acked = header.received.saturating_sub(self.acked).min(self.outgoing.len() as u64);
        self.outgoing.advance(newly_acked as usize);
        if self.outgoing.is_empty() {
            self.outgoing = BytesMut::new();
        }
        self.acked += newly_acked;
        let goes_back = header.missing_in == Some(self.round);
        self.round += u64::from(goes_back);
        self.sent = if goes_back { self.acked } else { self.sent.max(self.acked) };
        match self.received.checked_sub(header.offset) {
            Some(known) => {
                let new = data.get(usize::try_from(known).unwrap_or(usize::MAX)..).unwrap_or_default();
                self.incoming.extend_from_slice(new);
                self.received += new.len() as u64;
            }
            None => {
                self.missing_in = Some(header.round);
                self.owes_header = true;
            }
        }
        self.owes_header |= header.is_probe || self.received - self.reported >= PROMPT_ACK_BYTES;
        let has_progressed = newly_acked > 0 || goes_back;
        if has_progressed {
            self.probes = 0;
        }
        has_progressed
    }

    /// The next complete message, which is `Some(None)` if it is unknown.
    pub(super) fn next_message(&mut self) -> Option<Option<SessionMessage>> {
        let (length, rest) = self.incoming.split_first_chunk()?;
        let length = u32::from_le_bytes(*length) as usize;
        let message = SessionMessage::read(rest.get(..length)?);
        self.incoming.advance(4 + length);
        if self.incoming.is_empty() {
            self.incoming = BytesMut::new();
        }
        Some(message)
    }

    /// The next packet to send.
    pub(super) fn next_packet(&mut self) -> Option<Packet> {
        let start = (self.sent - self.acked) as usize;
        let room = if self.is_up { (WINDOW_BYTES as usize).saturating_sub(start).min(SEGMENT_BYTES) } else { 0 };
        let data = Bytes::copy_from_slice(&self.outgoing[start..self.outgoing.len().min(start + room)]);
        let owes_header = std::mem::take(&mut self.owes_header);
        let is_probe = std::mem::take(&mut self.owes_probe);
        if data.is_empty() && !owes_header && !is_probe {
            return None;
        }
        let Channel { epoch, sent: offset, received, round, .. } = *self;
        let header = SegmentHeader { epoch, offset, received, round, missing_in: self.missing_in.take(), is_probe };
        self.sent = offset + data.len() as u64;
        self.reported = received;
        Some(Packet::Segment(header, data))
    }

    /// Whether this end waits for the other, and so has to probe after a while.
    pub(super) fn is_waiting(&self) -> bool {
        !self.is_up || self.sent > self.acked
    }

    pub(super) fn probe(&mut self) {
        self.owes_probe = true;
        self.probes = self.probes.saturating_add(1);
    }

    /// Probes without counting that against the other end.
    pub(super) fn repeat_probe(&mut self) {
        self.owes_probe = true;
    }

    /// Whether received bytes are unacknowledged. The next packet acknowledges them.
    pub(super) fn owes_ack(&self) -> bool {
        self.received > self.reported
    }

    pub(super) fn acknowledge(&mut self) {
        self.owes_header |= self.owes_ack();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use enroute_testkit::{Random, seed};

    #[test]
    fn messages_arrive_once_and_in_order_although_packets_are_lost_repeated_and_reordered() {
        let seed = seed(1);
        let mut random = Random(seed);
        let message = |ticket: u64| SessionMessage::Query { name: "n".repeat(ticket as usize * 97).into(), ticket };
        let mut ends =
            [([1, 0], 4), ([0, 2], 1)].map(|(incarnations, number)| Channel::new(Epoch { incarnations, number }));
        let (mut in_flight, mut arrived) = (Vec::new(), [Vec::new(), Vec::new()]);
        for step in 0..4_000 {
            for (index, end) in ends.iter_mut().enumerate() {
                if step < 200 {
                    end.send(&message(step).to_bytes());
                }
                if step % 16 == 0 {
                    end.acknowledge();
                    if end.is_waiting() {
                        end.probe();
                    }
                }
                in_flight.extend(std::iter::from_fn(|| end.next_packet()).map(|packet| (1 - index, packet)));
            }
            for _ in 0..in_flight.len().min(8) {
                let index = random.below(in_flight.len().min(2) as u64) as usize;
                let (to, packet) =
                    if random.below(20) == 0 { in_flight[index].clone() } else { in_flight.remove(index) };
                let Packet::Segment(header, data) = packet else { unreachable!("a channel sends only segments") };
                if random.below(20) > 0 && ends[to].agree(header.epoch) == Agreement::Same {
                    ends[to].on_segment(&header, &data);
                    arrived[to].extend(std::iter::from_fn(|| ends[to].next_message()).flatten());
                }
            }
        }
        let expected: Vec<_> = (0..200).map(message).collect();
        assert!(arrived.iter().all(|messages| *messages == expected), "seed {seed}");
        assert!(in_flight.is_empty() && !ends.iter().any(Channel::is_waiting), "the channel is idle; seed {seed}");
    }
}
