//! The counters that show whether a link's connections carry anything.
//!
//! A link has one connection, unless a dialler before release 0.1.6 has **split** it by opening each stream on another.

use enroute_transport::ConnectionMeter;
use std::ops::{Add, Sub};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// A number of bytes for each direction of a link.
#[derive(Clone, Copy, Default)]
pub(crate) struct LinkBytes {
    pub(crate) sent: u64,
    pub(crate) received: u64,
}

impl Add for LinkBytes {
    type Output = LinkBytes;

    fn add(self, other: LinkBytes) -> LinkBytes {
        LinkBytes { sent: self.sent + other.sent, received: self.received + other.received }
    }
}

impl Sub for LinkBytes {
    type Output = LinkBytes;

    fn sub(self, earlier: LinkBytes) -> LinkBytes {
        LinkBytes { sent: self.sent - earlier.sent, received: self.received - earlier.received }
    }
}

/// Each array has the value of the control stream, and then that of the data stream.
pub(crate) struct Activity {
    reads: [Arc<AtomicU64>; 2],
    /// A shared connection appears only once. A transport without a byte stream has no meter.
    meters: [Option<ConnectionMeter>; 2],
    pub(super) is_split: bool,
}

impl Activity {
    pub(crate) fn new(
        reads: [Arc<AtomicU64>; 2],
        [control, data]: [Option<ConnectionMeter>; 2],
        is_split: bool,
    ) -> Activity {
        Activity { reads, meters: [control, data.filter(|_| is_split)], is_split }
    }

    /// For each stream, a number that grows while its connection is alive.
    pub(super) fn progress(&self) -> [u64; 2] {
        let [control, data] = [0, 1].map(|stream| {
            self.reads[stream].load(Ordering::Relaxed)
                + self.meters[stream].as_ref().map_or(0, ConnectionMeter::progress)
        });
        if self.is_split { [control, data] } else { [control + data; 2] }
    }

    /// Records that the neighbour has answered a probe or a ping, which the data stream's connection has carried.
    pub(crate) fn on_answer(&self) {
        self.reads[1].fetch_add(1, Ordering::Relaxed);
    }

    /// The bytes sent and received on the wire, if they are known.
    pub(super) fn bytes(&self) -> Option<LinkBytes> {
        let meters = self.meters.iter().flatten();
        meters.map(|meter| LinkBytes { sent: meter.bytes_sent(), received: meter.bytes_received() }).reduce(Add::add)
    }

    pub(super) fn set_quiet(&self) {
        self.meters.iter().flatten().for_each(ConnectionMeter::set_quiet);
    }
}
