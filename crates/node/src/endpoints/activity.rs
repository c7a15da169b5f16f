//! The counters that show whether a link's connection carries anything.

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

pub(crate) struct Activity {
    /// The reads of the control stream and of the data stream.
    reads: [Arc<AtomicU64>; 2],
    /// A transport without a byte stream has no meter.
    meter: Option<ConnectionMeter>,
}

impl Activity {
    pub(crate) fn new(reads: [Arc<AtomicU64>; 2], meter: Option<ConnectionMeter>) -> Activity {
        Activity { reads, meter }
    }

    /// A number that grows while the connection is alive.
    pub(super) fn progress(&self) -> u64 {
        let reads: u64 = self.reads.iter().map(|reads| reads.load(Ordering::Relaxed)).sum();
        reads + self.meter.as_ref().map_or(0, ConnectionMeter::progress)
    }

    /// Records that the neighbour has answered a ping, whose stream is neither of the link's.
    pub(super) fn on_answer(&self) {
        self.reads[0].fetch_add(1, Ordering::Relaxed);
    }

    /// The bytes sent and received on the wire, if they are known.
    pub(super) fn bytes(&self) -> Option<LinkBytes> {
        self.meter.as_ref().map(|meter| LinkBytes { sent: meter.bytes_sent(), received: meter.bytes_received() })
    }

    pub(super) fn set_quiet(&self) {
        if let Some(meter) = &self.meter {
            meter.set_quiet();
        }
    }
}
