//! Keeps events out of the disk's reserve.
//!
//! The driver reports the room above its reserve, and the core accepts only the events that fit into it. After one
//! refusal it refuses all events until there is clearly more room, so that small events do not overtake a large one.
//! Entries without an event, such as acknowledgements, may use the reserve.

use super::Storage;
use crate::context::Context;
use crate::interest::Network;
use crate::output::Output;
use crate::streams::Streams;
use crate::{Position, Refusal, RejectionKind};

/// An upper estimate of the bytes that an entry takes besides its event.
const ENTRY_OVERHEAD_BYTES: u64 = 128;
/// The room that ends a shortage, beyond that for the refused event.
const RESUME_BYTES: u64 = 64 << 10;

#[derive(Debug, Default)]
pub(super) struct Space {
    /// The room for unstored entries. `None` if the driver has reported none.
    room: Option<u64>,
    /// During a shortage, the room that ends it.
    needed: Option<u64>,
}

impl Space {
    pub(super) fn is_short(&self) -> bool {
        self.needed.is_some()
    }
}

impl Storage {
    /// Refuses a durable event of this size if the disk has no room for it.
    pub(super) fn check_space(&mut self, bytes: usize, cx: &mut Context) -> Result<(), Refusal> {
        if !self.fits(bytes as u64) {
            self.begin_shortage(bytes as u64, cx);
        }
        if !self.space.is_short() {
            return Ok(());
        }
        cx.counters_ext.refused_log_full += 1;
        Err(RejectionKind::LogFull.refusal(
            "the broker's disk is nearly full; publish again when it has free space or a lower retention_size",
        ))
    }

    /// Whether events from other brokers have to wait for room in the log or on the disk.
    pub(super) fn holds_back_sources(&self) -> bool {
        self.retention.holds_back_sources() || self.space.is_short() || !self.fits(0)
    }

    fn fits(&self, bytes: u64) -> bool {
        let unstored = self.unstored_bytes as u64 + ENTRY_OVERHEAD_BYTES * self.unstored.len() as u64;
        self.space.room.is_none_or(|room| unstored + bytes <= room)
    }

    fn begin_shortage(&mut self, bytes: u64, cx: &mut Context) {
        if !self.space.is_short() {
            self.space.needed = Some(bytes + RESUME_BYTES);
            cx.out.push(Output::Warning("the disk is nearly full, so durable events are refused".into()));
        }
    }
}

impl Streams {
    pub(crate) fn on_disk_room(&mut self, bytes: u64, net: &mut Network) {
        let (was_holding_back, storage) = (self.storage.holds_back_sources(), &mut self.storage);
        storage.space.room = Some(bytes);
        // A broker that has never stored anything may well run on a full or read-only disk.
        if bytes == 0 && storage.stored != Position::default() {
            storage.begin_shortage(0, &mut net.cx);
        } else if storage.space.needed.is_some_and(|needed| storage.fits(needed)) {
            storage.space.needed = None;
        }
        if was_holding_back {
            self.resume_sources(net);
        }
    }

    /// Asks other brokers for the events that had to wait, unless they still have to.
    pub(super) fn resume_sources(&mut self, net: &mut Network) {
        if !self.storage.holds_back_sources() {
            self.acknowledge_feed(net);
            self.acknowledge_backfills(net);
            self.storage.report_dropped(&mut net.cx);
        }
    }
}
