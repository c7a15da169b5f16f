//! Maps the ids that the matcher reports to the recipients of an event.
//!
//! An event can match thousands of subscriptions, and reading anything about each would take a cache miss. Slots are
//! therefore allocated in [`Block`]s that belong to one client. The table of blocks is small enough to stay in the CPU
//! cache, and gives the client and the [handle](Handles) of each slot. A subscription itself is read only to define its
//! handle, or for a delivery that lists names.

use super::index::{Slot, Subscription};
use crate::context::Receiver;
use crate::{ClientId, Handles, MatchedSubscriptions, Time};
use enroute_collections::{Order, Pages, prefetch};
use enroute_filter::RawText;
use enroute_matcher::SubscriptionId;
use smallvec::SmallVec;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

/// The number of slots in a block, which has one bit of a word for each.
const BLOCK_SLOTS: u32 = u64::BITS;
/// Up to this many matches of one event are sorted without an allocation.
const INLINE_MATCHES: usize = 16;
/// A client with more subscriptions gets a handle even for a single match, because its names are rarely in the cache.
const MANY_SUBSCRIPTIONS: u32 = 64;
/// Marks a handle that no delivery has defined yet.
const UNDEFINED: u32 = 1 << 31;
/// The key of a match that is not delivered to a client.
const NO_KEY: Key = Key { subscriber: u32::MAX, handle: 0 };

/// A recipient of an event.
pub(crate) enum Recipient {
    /// A client, with the sorted names of its matching subscriptions.
    Client(ClientId, Arc<[Arc<str>]>),
    /// A client, with the handles of its matching subscriptions.
    Handles(ClientId, Handles),
}

/// The client of a new subscription.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Holder {
    pub(crate) client: ClientId,
    pub(crate) uses_handles: bool,
}

/// Consecutive slots of one client, which have consecutive handles.
#[derive(Clone, Copy)]
struct Block {
    /// The index in [`Owners::subscribers`].
    subscriber: u32,
    first_handle: u32,
    /// One bit for each slot whose handle a delivery has defined.
    defined: u64,
}

/// The subscriptions of a block.
#[derive(Default)]
struct Contents {
    /// One bit for each slot that has a subscription.
    used: u64,
    /// It grows on demand, because most clients have few subscriptions.
    subscriptions: Vec<Option<Subscription>>,
}

/// The number of a slot's block, and the slot's offset in it.
#[inline]
fn locate(slot: Slot) -> (u32, u32) {
    (slot.0 / BLOCK_SLOTS, slot.0 % BLOCK_SLOTS)
}

/// The client and the handle of a match.
#[derive(Clone, Copy)]
struct Key {
    /// The index in [`Owners::subscribers`].
    subscriber: u32,
    /// The handle, or the slot marked as [`UNDEFINED`], which [`Owners::define`] replaces.
    handle: u32,
}

/// A client that has subscriptions.
struct Subscriber {
    client: ClientId,
    uses_handles: bool,
    subscriptions: u32,
    /// Its blocks that have a free slot.
    open_blocks: BTreeSet<u32>,
    /// Numbers the ranges of handles that its blocks have.
    handle_ranges: Pages<()>,
}

impl Subscriber {
    fn gets_handles(&self, matches: usize) -> bool {
        self.uses_handles && (matches > 1 || self.subscriptions > MANY_SUBSCRIPTIONS)
    }
}

/// Consecutive matches of one client. With one large client, an event has far fewer runs to sort than matches.
struct Run {
    client: ClientId,
    start: u32,
    length: u32,
}

impl Run {
    fn range(&self) -> Range<usize> {
        self.start as usize..(self.start + self.length) as usize
    }
}

/// The clients that share an event, each with its matching subscriptions.
pub(super) type Audience = Vec<(ClientId, MatchedSubscriptions)>;

/// The latest event with several matches, unless a subscription has changed since.
#[derive(Default)]
struct Previous {
    matching: Vec<SubscriptionId>,
    /// It is computed when the matches recur, and is empty if some recipient cannot share events.
    audience: Option<Audience>,
}

/// See the [module documentation](self).
#[derive(Default)]
pub(super) struct Owners {
    blocks: Pages<Block>,
    /// Has the same numbers as `blocks`. It is kept apart, so that those take few cache lines.
    contents: Pages<Contents>,
    subscribers: Pages<Subscriber>,
    subscriber_numbers: BTreeMap<ClientId, u32>,
    /// No subscription was created after this time.
    newest: Time,
    previous: Previous,
}

impl Owners {
    pub(super) fn insert(&mut self, Holder { client, uses_handles }: Holder, new: Subscription) -> Slot {
        self.previous = Previous::default();
        let number = *self.subscriber_numbers.entry(client).or_insert_with(|| {
            self.subscribers.insert(Subscriber {
                client,
                uses_handles,
                subscriptions: 0,
                open_blocks: BTreeSet::new(),
                handle_ranges: Pages::default(),
            })
        });
        let subscriber = &mut self.subscribers[number];
        subscriber.subscriptions += 1;
        let block = subscriber.open_blocks.first().copied().unwrap_or_else(|| {
            let first_handle = subscriber.handle_ranges.insert(()) * BLOCK_SLOTS;
            let block = self.blocks.insert(Block { subscriber: number, first_handle, defined: 0 });
            self.contents.insert(Contents::default());
            subscriber.open_blocks.insert(block);
            block
        });
        self.newest = self.newest.max(new.created_at);
        let Contents { used, subscriptions } = &mut self.contents[block];
        let offset = used.trailing_ones();
        match subscriptions.get_mut(offset as usize) {
            Some(place) => *place = Some(new),
            None => subscriptions.push(Some(new)),
        }
        *used |= 1 << offset;
        if *used == u64::MAX {
            subscriber.open_blocks.remove(&block);
        }
        Slot(block * BLOCK_SLOTS + offset)
    }

    pub(super) fn remove(&mut self, slot: Slot) -> Subscription {
        self.previous = Previous::default();
        let (block, offset) = locate(slot);
        let contents = &mut self.contents[block];
        let subscription = contents.subscriptions[offset as usize].take().expect("a subscription is removed once");
        contents.used &= !(1 << offset);
        self.blocks[block].defined &= !(1 << offset);
        let Block { subscriber: number, first_handle, .. } = self.blocks[block];
        let subscriber = &mut self.subscribers[number];
        subscriber.subscriptions -= 1;
        if contents.used == 0 {
            *contents = Contents::default();
            subscriber.open_blocks.remove(&block);
            subscriber.handle_ranges.vacate(first_handle / BLOCK_SLOTS);
            self.blocks.vacate(block);
            self.contents.vacate(block);
        } else {
            subscriber.open_blocks.insert(block);
        }
        if subscriber.subscriptions == 0 {
            self.subscriber_numbers.remove(&subscriber.client);
            self.subscribers.vacate(number);
        }
        if self.blocks.is_empty() {
            *self = Owners::default();
        }
        subscription
    }

    /// The slots that a client's next subscriptions will probably get.
    pub(super) fn likely_slots(&self, client: ClientId) -> impl Iterator<Item = Slot> {
        let open = self.subscriber_numbers.get(&client).and_then(|it| self.subscribers[*it].open_blocks.first());
        let open = open.map(|&block| (block, self.contents[block].used));
        open.into_iter().chain(self.blocks.next_numbers().map(|block| (block, 0))).flat_map(|(block, used)| {
            let free = (0..BLOCK_SLOTS).filter(move |offset| used & 1 << offset == 0);
            free.map(move |offset| Slot(block * BLOCK_SLOTS + offset))
        })
    }

    /// An upper bound on all slots.
    #[cfg(test)]
    pub(super) fn slot_bound(&self) -> usize {
        self.blocks.bound() * BLOCK_SLOTS as usize
    }

    #[inline]
    fn place(&self, slot: Slot) -> &Option<Subscription> {
        let (block, offset) = locate(slot);
        &self.contents[block].subscriptions[offset as usize]
    }

    #[inline]
    pub(super) fn subscription(&self, slot: Slot) -> &Subscription {
        self.place(slot).as_ref().expect("a subscription with a slot has not been removed")
    }

    #[inline]
    pub(super) fn client(&self, slot: Slot) -> ClientId {
        self.subscribers[self.blocks[locate(slot).0].subscriber].client
    }

    /// The recipient of an event that matches only one subscription, which is the usual case.
    #[inline(always)]
    pub(super) fn only_receiver(&self, matching: &[SubscriptionId], latest: Time) -> Option<Recipient> {
        let [only] = matching else { return None };
        let slot = Slot::of(*only);
        let subscription = self.subscription(slot);
        (subscription.created_at <= latest).then(|| Recipient::Client(self.client(slot), subscription.name.to_list()))
    }

    /// Appends the recipients for the matching ids. Each client occurs once and in order, with its subscriptions that
    /// existed at `latest`. Handles must pass through [`Owners::define`] before they are delivered.
    pub(super) fn receivers(&self, matching: &[SubscriptionId], latest: Time, out: &mut Vec<Recipient>) {
        let keys = self.keys_of(matching, latest);
        let mut runs = SmallVec::<Run, INLINE_MATCHES>::new();
        let mut start = 0;
        for keys in keys.chunk_by(|one, other| one.subscriber == other.subscriber) {
            let ids = &matching[start..start + keys.len()];
            if keys[0].subscriber != NO_KEY.subscriber {
                let subscriber = &self.subscribers[keys[0].subscriber];
                if !subscriber.gets_handles(keys.len()) {
                    for slot in ids.iter().map(|id| Slot::of(*id)) {
                        prefetch(self.place(slot));
                    }
                }
                runs.push(Run { client: subscriber.client, start: start as u32, length: keys.len() as u32 });
            }
            start += keys.len();
        }
        runs.order_by_key(|run| run.client);
        for runs in runs.chunk_by(|one, other| one.client == other.client) {
            let count = runs.iter().map(|run| run.length as usize).sum();
            let subscriber = &self.subscribers[keys[runs[0].start as usize].subscriber];
            out.push(if subscriber.gets_handles(count) {
                let mut handles = Handles::default();
                handles.matching.resize(count, 0);
                let mut places = handles.matching.iter_mut();
                for run in runs {
                    for (key, place) in keys[run.range()].iter().zip(&mut places) {
                        *place = key.handle;
                    }
                }
                Recipient::Handles(subscriber.client, handles)
            } else if count == 1
                && let Some(receiver) = self.only_receiver(&matching[runs[0].range()], latest)
            {
                receiver
            } else {
                let slots = runs.iter().flat_map(|run| &matching[run.range()]).map(|id| Slot::of(*id));
                Recipient::Client(subscriber.client, self.sorted_names(slots, count))
            });
        }
    }

    /// The recipients of an event that has the same matches as the previous one, as in a broadcast. Returns `None` unless
    /// they are several clients that get names.
    pub(super) fn repeated_audience(&mut self, matching: &[SubscriptionId], latest: Time) -> Option<Audience> {
        if matching.len() < 2 || latest < self.newest {
            return None;
        } else if self.previous.matching != matching {
            matching.clone_into(&mut self.previous.matching);
            self.previous.audience = None;
        } else if self.previous.audience.is_none() {
            let mut receivers = Vec::new();
            self.receivers(matching, latest, &mut receivers);
            let sharing = receivers.into_iter().map(|receiver| match receiver {
                Recipient::Client(client, names) if Receiver::of(client).client().is_some() => {
                    Some((client, MatchedSubscriptions::Names(names)))
                }
                _ => None,
            });
            self.previous.audience = Some(sharing.collect::<Option<_>>().unwrap_or_default());
        }
        self.previous.audience.as_ref().filter(|audience| audience.len() > 1).cloned()
    }

    /// The key of each match.
    fn keys_of(&self, matching: &[SubscriptionId], latest: Time) -> SmallVec<Key, INLINE_MATCHES> {
        let mut keys = smallvec::from_elem(NO_KEY, matching.len());
        let all_existed = self.newest <= latest;
        for (place, id) in keys.iter_mut().zip(matching) {
            let slot = Slot::of(*id);
            if all_existed || self.subscription(slot).created_at <= latest {
                let (block, offset) = locate(slot);
                let Block { subscriber, first_handle, defined } = self.blocks[block];
                let handle = if defined & 1 << offset == 0 { slot.0 | UNDEFINED } else { first_handle + offset };
                *place = Key { subscriber, handle };
            }
        }
        keys
    }

    fn sorted_names(&self, slots: impl Iterator<Item = Slot>, count: usize) -> Arc<[Arc<str>]> {
        // Each entry has room for the first bytes of its name, which decide nearly all comparisons.
        let mut names = SmallVec::<_, INLINE_MATCHES>::with_capacity(count);
        names.extend(slots.map(|slot| (0, self.subscription(slot).name.text())));
        if count > INLINE_MATCHES {
            // Separate passes let the cache misses of many names overlap.
            for first in names.iter().filter_map(|(_, name)| name.as_bytes().first()) {
                prefetch(first);
            }
            for (head, name) in &mut names {
                *head = RawText::from(&***name).head().swap_bytes();
            }
        }
        names.order();
        names.iter().map(|(_, name)| Arc::clone(name)).collect()
    }

    pub(super) fn undefine(&mut self, slot: Slot) {
        let (block, offset) = locate(slot);
        self.blocks[block].defined &= !(1 << offset);
    }

    /// Completes the handles from [`Owners::receivers`] with the definitions that their client lacks. This is a step of
    /// its own, because a batch of events is matched on several threads and only the first delivery defines a handle.
    pub(super) fn define(&mut self, handles: &mut Handles) {
        if handles.matching.iter().fold(0, |all, handle| all | handle) & UNDEFINED == 0 {
            return;
        }
        for handle in handles.matching.iter_mut().filter(|handle| **handle & UNDEFINED != 0) {
            let slot = Slot(*handle & !UNDEFINED);
            let (block, offset) = locate(slot);
            let block = &mut self.blocks[block];
            *handle = block.first_handle + offset;
            if block.defined & 1 << offset == 0 {
                block.defined |= 1 << offset;
                handles.definitions.push((*handle, self.subscription(slot).name.text().clone()));
            }
        }
    }
}
