//! The two limits on how far a replay runs ahead: its window of unacknowledged deliveries, and its room in the
//! [memory of all readers](crate::common::ReaderMemory).

use super::key::reader_id;
use super::{FEED_WINDOW, Key, Replay, Replays, Target};
use crate::EventId;
use crate::common::{MAX_UNACKNOWLEDGED_EVENTS, Room};
use crate::context::Context;
use crate::overlay::interest::Network;
use crate::streams::base::Base;
use bytes::Bytes;

/// A source gets credit only while the window has room for this many deliveries. Credit lets it exceed the window.
const ROOM_FOR_CREDIT: usize = 3_096;
/// The window of a replay that holds its events. A response can exceed it.
const HELD_BYTES: usize = 256 << 10;

impl Replay {
    fn window_size(&self) -> usize {
        if matches!(self.target, Target::Feed(..)) { FEED_WINDOW } else { MAX_UNACKNOWLEDGED_EVENTS }
    }

    pub(super) fn has_room(&self) -> bool {
        self.window.is_below(self.window_size()) && !(self.options.holds_events && self.window.bytes() >= HELD_BYTES)
    }

    pub(super) fn grants_credit(&self) -> bool {
        self.can_read() && self.window.len() < self.window_size() - ROOM_FOR_CREDIT
    }

    /// Whether it may ask for further events.
    pub(super) fn can_read(&self) -> bool {
        self.has_room() && self.room == Room::Open
    }

    /// Whether it may take a new event.
    pub(super) fn can_receive(&self) -> bool {
        self.has_room() && self.room != Room::Full
    }

    /// Counts an event of a feed or relay until it leaves the outbox.
    pub(super) fn hold_for_leaf(&mut self, key: &Key, id: EventId, event: Bytes, cx: &mut Context) -> Bytes {
        let Some((held, room)) = cx.reader_memory.hold(reader_id(key), id, &event) else { return event };
        self.room = room;
        Bytes::from_owner(held)
    }

    /// The same for an event that may wait for long. It must not keep its read buffer alive, even if nothing counts it.
    pub(super) fn hold_copy(&mut self, key: &Key, id: EventId, event: &Bytes, cx: &mut Context) -> Bytes {
        match cx.reader_memory.is_limited() {
            true => self.hold_for_leaf(key, id, event.clone(), cx),
            false => Bytes::copy_from_slice(event),
        }
    }
}

impl Replays {
    pub(super) fn is_full(&self, key: &Key) -> bool {
        self.replays.get(key).is_some_and(|replay| replay.room == Room::Full)
    }

    /// Ends a fetch whose further events have no room. The replay fetches them again when it has some.
    pub(super) fn cut_fetch(&mut self, fetch_id: u64, base: &mut Base, net: &mut Network) {
        if let Some((_, source)) = self.close_fetch(fetch_id, &mut net.cx) {
            base.readers.cancel_fetch((source, self.stream), fetch_id, base.sources, base.pacer, net);
        }
    }

    /// Continues a replay that has waited for memory.
    pub(crate) fn reopen(&mut self, key: &Key, base: &mut Base, net: &mut Network) {
        let Some(replay) = self.replays.get_mut(key) else { return };
        replay.room = Room::Open;
        self.resume_relay(key, net);
        self.resume_replay(key, base, net);
    }
}
