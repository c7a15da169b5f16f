//! The counters that show whether a link's connections carry anything.
//!
//! A link has one connection, unless a dialler before release 0.1.6 has **split** it by opening each stream on another.

use enroute_transport::ConnectionMeter;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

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
    pub(super) fn bytes(&self) -> Option<[u64; 2]> {
        let each = self.meters.iter().flatten().map(|meter| [meter.bytes_sent(), meter.bytes_received()]);
        each.reduce(|control, data| [control[0] + data[0], control[1] + data[1]])
    }

    pub(super) fn set_quiet(&self) {
        self.meters.iter().flatten().for_each(ConnectionMeter::set_quiet);
    }
}
