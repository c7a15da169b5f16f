//! Keeps events out of the disk's reserve.
//!
//! The driver reports the room above its reserve, and the core accepts only the events that fit into it. After one
//! refusal it refuses all events until there is clearly more room, so that small events do not overtake a large one.
//! Entries without an event, such as acknowledgements, may use the reserve.

use super::Journal;
use crate::context::Context;
use crate::envelope::{PositionKind, max_event_bytes};
use crate::output::Output;
use crate::{Refusal, RejectionKind};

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
    /// Whether the log is full of events that local subscriptions have not acknowledged.
    is_blocked: bool,
}

impl Space {
    pub(super) fn is_short(&self) -> bool {
        self.needed.is_some()
    }
}

impl Journal {
    /// Refuses a durable event of this size if the disk has no room for it.
    pub(crate) fn check_space(&mut self, bytes: usize, cx: &mut Context) -> Result<(), Refusal> {
        if !self.fits(bytes as u64) {
            self.begin_shortage(bytes as u64, cx);
        }
        if !self.space.is_short() {
            return Ok(());
        }
        cx.counters_ext.refused_log_full += 1;
        Err(RejectionKind::LogFull.refusal(
            "the broker's disk is nearly full; publish again when its backlog has been delivered, or it has free space or a lower retention_size",
        ))
    }

    /// Whether events from other brokers have to wait for room in the log or on the disk.
    pub(crate) fn holds_back_sources(&self) -> bool {
        self.space.is_blocked || self.space.is_short() || !self.fits(0)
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

    /// Whether there is room for more events for durable subscriptions. Events that can be fetched again are not
    /// accepted until there is.
    pub(crate) fn may_store(&self, cx: &Context) -> bool {
        self.unstored_bytes <= cx.config.stream_bytes && !self.holds_back_sources() || self.failed.is_some()
    }

    /// Whether the disk is falling behind, so that feeds and backfills should pause.
    pub(crate) fn is_disk_behind(&self, cx: &Context) -> bool {
        4 * self.unstored_bytes > cx.config.stream_bytes || self.holds_back_sources()
    }

    /// See [`Broker::is_behind_with_matches`](crate::Broker::is_behind_with_matches).
    pub(crate) fn is_behind_with_matches(&self, cx: &Context) -> bool {
        self.unstored_match_bytes > cx.config.stream_bytes / 8
    }

    /// See [`Broker::room_for_publishers`](crate::Broker::room_for_publishers).
    pub(crate) fn room_for_publishers(&self, cx: &Context) -> usize {
        if self.is_disk_full() || !self.fits(0) {
            return usize::MAX;
        }
        let limit = cx.config.stream_bytes;
        // The other half is for events whose publishers cannot be held back, and which would be dropped.
        let own = (limit / 2).saturating_sub(self.unstored_published_bytes);
        let shared = limit.saturating_sub(self.limited_bytes(cx));
        let room = own.min(shared).saturating_sub(max_event_bytes());
        // Without an unstored entry, no commit would end the wait, so even a large batch must get a turn.
        if self.unstored.is_empty() { room.max(max_event_bytes()) } else { room }
    }

    /// Records the room that the driver has reported.
    pub(crate) fn set_room(&mut self, bytes: u64, cx: &mut Context) {
        self.space.room = Some(bytes);
        // A broker that has never stored anything may well run on a full or read-only disk.
        if bytes == 0 && self.stored.is_set() {
            self.begin_shortage(0, cx);
        } else if self.space.needed.is_some_and(|needed| self.fits(needed)) {
            self.space.needed = None;
        }
    }

    pub(crate) fn is_disk_full(&self) -> bool {
        self.space.is_short()
    }

    /// Records whether retention makes the events from other brokers wait.
    pub(crate) fn set_blocked(&mut self, is_blocked: bool) {
        self.space.is_blocked = is_blocked;
    }
}
