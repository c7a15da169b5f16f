//! The bytes that a metered uplink carries for the core's messages.
//!
//! The transport adds handshakes, heartbeats and a header for each write, and it compresses events. The test of a real
//! fleet checks this model. It omits pings and window probes, which add at most a few percent.

use super::Frame;
use crate::fleet::plan::KEEP_ALIVE;
use bytes::BytesMut;
use enroute_broker::Time;
use enroute_wire::{LinkFrame, encode_event_frame, message_size};
use flate2::{Compress, Compression, FlushCompress};
use std::time::Duration;

/// TLS, the negotiation of protocols, the identification, both hellos and the first pings, fitted to real runs.
const HANDSHAKE: Traffic = Traffic { bytes: 7_500, packets: 30 };
/// The invitations in both hellos and the exchange of revocations, also fitted.
const INVITATION_BYTES: u64 = 2_800;
/// The header and the tag of a TLS record.
const RECORD_BYTES: usize = 22;
/// The multiplexer's header for a write to one stream.
const STREAM_BYTES: usize = 12;
const HEARTBEAT_BYTES: usize = 5;
const PACKET_BYTES: usize = 1_400;
/// A frame's length is compressed as it is, and these bytes after it as differences from the previous frame.
const LENGTH_BYTES: usize = 4;
const DELTA_BYTES: usize = 112;

/// TCP payload in both directions.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Traffic {
    pub(super) bytes: u64,
    pub(super) packets: u64,
}

impl Traffic {
    fn add_record(&mut self, bytes: usize) {
        self.bytes += (bytes + RECORD_BYTES) as u64;
        self.packets += (bytes + RECORD_BYTES).div_ceil(PACKET_BYTES) as u64;
    }
}

/// Counts the traffic of one leaf, across its connections.
#[derive(Default)]
pub(super) struct Meter {
    traffic: Traffic,
    /// Both ends of the current connection.
    writers: Option<Box<[Writer; 2]>>,
    /// The time of the unwritten frames. Those of one instant share a write.
    pending_at: Time,
    /// The time of the last control message or heartbeat.
    heard_at: Time,
}

struct Writer {
    control_bytes: usize,
    events: BytesMut,
    previous: [u8; DELTA_BYTES],
    deflate: Compress,
}

impl Writer {
    fn new() -> Writer {
        let deflate = Compress::new(Compression::default(), false);
        Writer { control_bytes: 0, events: BytesMut::new(), previous: [0; DELTA_BYTES], deflate }
    }

    /// Takes the pending frames, and returns their size in the multiplexer's streams.
    fn flush(&mut self) -> usize {
        let (events, mut compressed) = (self.events.split(), BytesMut::new());
        if !events.is_empty() {
            let mut block = Vec::with_capacity(2 * events.len() + 512);
            self.deflate.compress_vec(&events, &mut block, FlushCompress::Sync).expect("any bytes can be compressed");
            LinkFrame::Compressed(block.into()).encode(&mut compressed);
        }
        let streams = [std::mem::take(&mut self.control_bytes), compressed.len()];
        streams.iter().filter(|&&bytes| bytes > 0).map(|bytes| bytes + STREAM_BYTES).sum()
    }
}

impl Meter {
    pub(super) fn connect(&mut self, is_closed: bool, now: Time) {
        self.traffic.bytes += HANDSHAKE.bytes + if is_closed { INVITATION_BYTES } else { 0 };
        self.traffic.packets += HANDSHAKE.packets;
        (self.writers, self.heard_at) = (Some(Box::new([Writer::new(), Writer::new()])), now);
    }

    pub(super) fn disconnect(&mut self, now: Time) {
        self.read(now);
        self.writers = None;
    }

    /// Counts no heartbeats for time that passes in an instant.
    pub(super) fn skip(&mut self, span: Duration, now: Time) {
        self.read(now);
        self.heard_at = self.heard_at + span;
    }

    pub(super) fn count(&mut self, side: usize, frame: &Frame, now: Time) {
        if std::mem::replace(&mut self.pending_at, now) != now {
            self.read(now);
        }
        let Some(writer) = self.writers.as_mut().map(|writers| &mut writers[side]) else { return };
        match frame {
            Frame::Control(message) => {
                writer.control_bytes += message_size(message);
                self.heard_at = now;
            }
            Frame::Event(frame) => {
                let start = writer.events.len() + LENGTH_BYTES;
                encode_event_frame(frame, &mut writer.events).expect("the core sends only valid frames");
                for (byte, previous) in writer.events[start..].iter_mut().zip(&mut writer.previous) {
                    *byte = byte.wrapping_sub(std::mem::replace(previous, *byte));
                }
            }
        }
    }

    /// The traffic so far.
    pub(super) fn read(&mut self, now: Time) -> Traffic {
        let Some(writers) = &mut self.writers else { return self.traffic };
        for bytes in writers.iter_mut().map(Writer::flush).filter(|&bytes| bytes > 0) {
            self.traffic.add_record(bytes);
        }
        while self.heard_at + KEEP_ALIVE <= now {
            self.heard_at = self.heard_at + KEEP_ALIVE;
            self.traffic.add_record(HEARTBEAT_BYTES + STREAM_BYTES);
        }
        self.traffic
    }
}
