//! The events that a core broker has fetched for the [feed](super::feed) of a leaf, until the leaf has them.
//!
//! A feed reads far ahead of a slow uplink, and ends with that link. The leaf's next feed starts with the events that
//! are kept here, so they do not cross the core again after each outage.

use super::{Key, Replays, Target};
use crate::common::{Charge, is_expired};
use crate::context::{Context, Timer};
use crate::envelope::{Age, PositionKind};
use crate::overlay::interest::Network;
use crate::{BrokerId, EventId, Position, Time};
use enroute_filter::{Event, Filter};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// The most bytes that are kept for all leaves together. Further events are fetched again after an outage.
const MAX_BYTES: usize = 64 << 20;

/// See the [module documentation](self).
#[derive(Debug, Default)]
pub(super) struct ReadAhead {
    by_leaf: BTreeMap<BrokerId, Fetched>,
    bytes: usize,
}

#[derive(Debug)]
struct Fetched {
    filter: Arc<Filter>,
    items: VecDeque<Item>,
}

/// One step of a feed in the stream of a source.
#[derive(Debug)]
struct Item {
    previous: Position,
    id: EventId,
    /// The event at `id`, if the leaf wants it.
    event: Option<(Event, Age)>,
    arrived_at: Time,
    /// The number of the feed's last message after this step.
    number: u64,
    charge: Charge,
}

impl ReadAhead {
    /// Drops the items that a leaf has acknowledged.
    pub(super) fn acknowledge(&mut self, leaf: BrokerId, number: u64) {
        let Some(Fetched { items, .. }) = self.by_leaf.get_mut(&leaf) else { return };
        while let Some(item) = items.pop_front_if(|item| item.number <= number) {
            self.bytes -= item.charge.bytes();
        }
    }

    pub(super) fn forget(&mut self, leaf: BrokerId, cx: &mut Context) {
        self.take(leaf, cx);
    }

    fn take(&mut self, leaf: BrokerId, cx: &mut Context) -> Option<Fetched> {
        let fetched = self.by_leaf.remove(&leaf)?;
        cx.timers.set(Timer::DropReadAhead(leaf), None);
        self.bytes -= fetched.items.iter().map(|item| item.charge.bytes()).sum::<usize>();
        Some(fetched)
    }
}

impl Replays {
    /// Records that a response has moved a replay from `previous` to `id`, if that replay is a feed.
    pub(super) fn keep_read_ahead(
        &mut self,
        key: &Key,
        previous: Position,
        id: EventId,
        event: Option<(Event, Age)>,
        cx: &mut Context,
    ) {
        let Some(replay) = self.replays.get(key) else { return };
        let Target::Feed(leaf, _) = replay.target else { return };
        // Without a position, the start of a response depends on the time of its request.
        if previous.is_unset() || self.read_ahead.bytes >= MAX_BYTES || !cx.reader_memory.has_spare() {
            return;
        }
        let event = event.map(|(event, age)| (event.unshared(), age));
        let bytes = size_of::<Item>() + event.as_ref().map_or(0, |(event, _)| event.as_bytes().len());
        let charge = cx.reader_memory.charge(bytes);
        let item = Item { previous, id, event, arrived_at: cx.now, number: replay.delivered, charge };
        self.read_ahead.bytes += bytes;
        let new = || Fetched { filter: replay.filter.clone(), items: VecDeque::new() };
        self.read_ahead.by_leaf.entry(leaf).or_insert_with(new).items.push_back(item);
        cx.timers.start(Timer::DropReadAhead(leaf), cx.now + cx.config.stream_age);
    }

    /// Sends a new feed the events that were fetched for the previous one, as far as they follow its positions.
    pub(super) fn resend_read_ahead(&mut self, key: &Key, leaf: BrokerId, net: &mut Network) {
        let Some(Fetched { filter, items }) = self.read_ahead.take(leaf, &mut net.cx) else { return };
        for Item { previous, id, event, arrived_at, .. } in items {
            let replay = self.replays.get_mut(key).filter(|replay| replay.filter == filter);
            let progress = replay.and_then(|replay| replay.sources.get_mut(&id.origin));
            let Some(progress) = progress.filter(|progress| progress.offset == previous) else { continue };
            progress.offset = id.into();
            let waited = net.cx.now.since(arrived_at);
            let event = event.map(|(event, age)| (event, Age { running: age.running.saturating_add(waited), ..age }));
            let event = event.filter(|(event, age)| !is_expired(event, age.total()));
            match &event {
                Some((event, age)) => self.deliver(key, id, event, true, *age, net),
                None => self.send_position(key, id),
            }
            self.keep_read_ahead(key, previous, id, event, &mut net.cx);
        }
    }
}
