//! Decides which event is the latest of its key, and when a row ends.

use crate::order::{compare, compare_digits};
use crate::retained::{self, FROM_MAP, WatchedTopics, retained_topic};
use crate::rows::{Rows, StoredRow};
use crate::{Counters, Key, LeaveReason, TableOptions, key};
use enroute_filter::{Event, Limits, Read, ValueRef};
use enroute_types::attribute::MQTT_RETAIN;
use std::cmp::Ordering;
use std::collections::VecDeque;

/// The tombstone of a deletion without an order keeps that of its row under this name. An event revives the key only if
/// it was published after the deletion, and would have replaced the row.
const ROW_ORDER: &str = "enroute.row_order";
/// The most cleared topics that a table remembers although they have no known relation to its rows.
const MAX_UNRELATED_TOPICS: usize = 1_024;

/// A row that was added, replaced or removed.
#[derive(Debug)]
pub(crate) struct RowChange {
    pub(crate) key: Key,
    /// The row before the change, if [`Latest::is_matched`].
    pub(crate) previous: Option<Event>,
    /// Set if the row has ended.
    pub(crate) end: Option<LeaveReason>,
}

/// The rows and the tombstones of a table. A key has at most one of the two.
#[derive(Debug, Default)]
pub(crate) struct Latest {
    pub(crate) rows: Rows,
    /// The deleted keys and cleared topics. Their events have only the order attribute.
    pub(crate) tombstones: Rows,
    pub(crate) counters: Counters,
    pub(crate) watched: WatchedTopics,
    /// The latest cleared topics outside the scope and the watched levels. A clearing may have overtaken a first row.
    unrelated: VecDeque<Key>,
    /// The changes of which the views have yet to be notified.
    pub(crate) changes: Vec<RowChange>,
    /// Whether any view is in the matcher. The other views need only the changes that end a row.
    pub(crate) is_matched: bool,
    /// If the table is stored, the keys that have changed since its last block, with repeats.
    pub(crate) unsaved: Option<Vec<Key>>,
}

impl Latest {
    /// Takes in an event, with its encoded key if it has one.
    pub(crate) fn put(&mut self, key: Option<&[u8]>, new: StoredRow, options: &TableOptions) {
        match retained_topic(&new.event) {
            Some(topic) if new.event.payload().is_empty() => return self.clear(topic, key, &new, options),
            // The subscription can be wider than the scope.
            _ if new.event.get(MQTT_RETAIN).is_some() && !options.scope.matches(&new.event) => return,
            Some(topic) => self.watched.add(topic),
            None => {}
        }
        let is_deletion = options.deletes(&new.event);
        let order_reads = options.order.as_deref().map(Read::Attribute);
        let seen = new.event.expanded_for(order_reads);
        let order = options.order.as_deref().and_then(|name| Some((name, key::normalise(seen.get(name)?)?)));
        let Some(key) = key.filter(|_| is_deletion || order.is_some() || options.order.is_none()) else {
            self.counters.ignored += 1;
            return;
        };
        if self.is_cleared_after(&new) {
            return;
        }
        let row = self.rows.find(key);
        let (found, was_deleted) = (row.or_else(|| self.tombstones.find(key)), row.is_none());
        let (mut slot, mut heard) = (found.map(|(slot, _)| slot), new.heard);
        if let Some((_, old)) = found {
            heard = heard.max(old.heard);
            let (is_newer, has_moved) = (new.is_published_after(old), new.id.origin != old.id.origin);
            self.counters.is_unordered |= has_moved && options.order.is_none() && old.id.origin != FROM_MAP;
            let rank = order.and_then(|(name, order)| {
                let rank = compare(order, old.event.expanded_at(name).get(name)?);
                Some(rank.then_with(|| match seen.get(name) {
                    // A tombstone has only the float.
                    Some(ValueRef::Float(float)) if !was_deleted => compare_digits(name, float, &new.event, &old.event),
                    _ => Ordering::Equal,
                }))
            });
            // A deletion often repeats the order of its row, and the ids of two brokers do not say which came later.
            let tie = (has_moved && is_deletion, new.id).cmp(&(has_moved && was_deleted, old.id));
            let is_stale =
                || order.zip(old.event.get(ROW_ORDER)).is_some_and(|((_, new), old)| compare(new, old).is_lt());
            let is_later = rank.map_or_else(|| is_newer && !is_stale(), |rank| rank.then(tie).is_gt());
            if !is_later {
                self.counters.outranked += u64::from(is_newer);
                if heard > old.heard {
                    self.store(key, slot, StoredRow { heard, block: 0, ..old.clone() }, was_deleted);
                }
                return;
            }
        }

        let old = found.filter(|_| is_deletion && order.is_none()).map(|(_, old)| old.event.clone());
        let old = old.as_ref().map(|old| old.expanded_for(order_reads));
        let inherited =
            old.as_ref().zip(options.order.as_deref()).and_then(|(old, name)| old.get(name).or(old.get(ROW_ORDER)));
        let order = order.or(inherited.map(|order| (ROW_ORDER, order)));
        if slot.take_if(|_| is_deletion != was_deleted).is_some() {
            self.remove(key, LeaveReason::Deleted);
        }
        // The copy also releases the read buffer that the event is a part of. It keeps the payload only if that has
        // further values or digits.
        let event = match is_deletion {
            true => Event::from_attributes(&mut Vec::from_iter(order), &[], &Limits::default()),
            false if new.event.has_values_in_payload() => Ok(new.event.unshared()),
            false => new.event.with_payload(&[], &Limits::default()),
        };
        if let Ok(event) = event {
            self.store(key, slot, StoredRow { event, heard, ..new }, is_deletion);
        }
    }

    /// Whether the event's topic was cleared after its publication.
    fn is_cleared_after(&self, new: &StoredRow) -> bool {
        let cleared = || self.tombstones.find(&key::of_topic(retained::topic(&new.event)?));
        self.tombstones.len() > 0 && cleared().is_some_and(|(_, cleared)| !new.is_published_after(cleared))
    }

    /// Deletes the rows that have come from a topic. The clearing message may have neither a key nor an order.
    fn clear(&mut self, topic: &str, key: Option<&[u8]>, clearing: &StoredRow, options: &TableOptions) {
        if self.is_cleared_after(clearing) {
            return;
        }
        let is_watched = self.watched.has(topic);
        let keys = if is_watched { self.rows.keys_of_topic(topic) } else { Vec::new() };
        let is_cleared =
            |row: &StoredRow| retained::topic(&row.event) == Some(topic) && clearing.is_published_after(row);
        for key in keys.iter().map(Key::as_bytes).chain(key) {
            if self.rows.find(key).is_some_and(|(_, row)| is_cleared(row)) {
                self.remove(key, LeaveReason::Deleted);
            }
        }
        let Ok(event) = Event::builder().build() else { return };
        let key = key::of_topic(topic);
        let slot = self.tombstones.find(&key).map(|(slot, _)| slot);
        self.store(&key, slot, StoredRow { event, ..*clearing }, true);
        if slot.is_none() && !is_watched && !options.scope.matches(&clearing.event) {
            self.unrelated.push_back(Key::encoded(&key));
        }
        if self.unrelated.len() > MAX_UNRELATED_TOPICS {
            self.forget_unrelated();
        }
    }

    fn forget_unrelated(&mut self) {
        if let Some(oldest) = self.unrelated.pop_front().filter(|key| !self.is_needed(key)) {
            self.remove(oldest.as_bytes(), LeaveReason::Evicted);
        }
    }

    /// Finds the unrelated topics among loaded tombstones.
    pub(crate) fn find_unrelated(&mut self) {
        self.unrelated =
            self.tombstones.iter().map(|(key, _)| key).filter(|key| !self.is_needed(key)).cloned().collect();
    }

    /// Whether a tombstone is that of a deleted key, or of a topic near the table's retained rows.
    fn is_needed(&self, tombstone: &Key) -> bool {
        key::to_topic(tombstone).is_none_or(|topic| self.watched.has(topic))
    }

    pub(crate) fn store(&mut self, key: &[u8], slot: Option<u32>, row: StoredRow, is_tombstone: bool) {
        let previous = self.row_to_match(key);
        let key = if is_tombstone { &mut self.tombstones } else { &mut self.rows }.put(key, slot, row);
        if self.is_matched && !is_tombstone {
            self.changes.extend(key.map(|key| RowChange { key: key.clone(), previous, end: None }));
        }
        if let Some(unsaved) = &mut self.unsaved {
            unsaved.extend(key.cloned());
        }
    }

    fn row_to_match(&self, key: &[u8]) -> Option<Event> {
        self.is_matched.then(|| self.rows.find(key))?.map(|(_, row)| row.event.clone())
    }

    /// Removes a row or a tombstone.
    pub(crate) fn remove(&mut self, key: &[u8], why: LeaveReason) {
        let (previous, row) = (self.row_to_match(key), self.rows.remove(key));
        self.changes.extend(row.clone().map(|key| RowChange { key, previous, end: Some(why) }));
        let key = row.or_else(|| self.tombstones.remove(key));
        if let Some(unsaved) = &mut self.unsaved {
            unsaved.extend(key);
        }
    }

    pub(crate) fn remove_where(&mut self, is_unwanted: impl Fn(&Event) -> bool) {
        let keys = self.rows.iter().filter(|(_, row)| is_unwanted(&row.event)).map(|(key, _)| key.clone());
        for key in keys.collect::<Vec<_>>() {
            self.remove(key.as_bytes(), LeaveReason::Evicted);
        }
    }

    /// Removes the keys that were last heard up to a time.
    pub(crate) fn expire(&mut self, until: i64) {
        let mut keys = Vec::new();
        for rows in [&mut self.rows, &mut self.tombstones] {
            rows.index_times();
            keys.extend(rows.heard_after(i64::MIN).take_while(|(_, row)| row.heard <= until).map(|it| it.0.clone()));
        }
        for key in keys {
            self.remove(key.as_bytes(), LeaveReason::Expired);
        }
    }

    /// Forgets the deletions from before a time, while the table is more than half full. The other half is for the events
    /// that arrive after a restart, before that time is known again.
    pub(crate) fn forget_deletions(&mut self, before: i64, options: &TableOptions) {
        while (self.rows.len() + self.tombstones.len() > options.max_rows / 2 || self.bytes() > options.max_bytes / 2)
            && let Some(oldest) = self.tombstones.oldest()
            && self.tombstones.find(oldest.as_bytes()).is_some_and(|(_, it)| it.published < before)
        {
            self.remove(oldest.as_bytes(), LeaveReason::Expired);
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.rows.bytes() + self.tombstones.bytes()
    }

    pub(crate) fn is_overfull(&self, options: &TableOptions) -> bool {
        self.rows.len() + self.tombstones.len() > options.max_rows || self.bytes() > options.max_bytes
    }

    /// Evicts unrelated topics, other tombstones and then rows, oldest first, until the rest is within the limits.
    pub(crate) fn evict(&mut self, options: &TableOptions) {
        while !self.unrelated.is_empty() && self.is_overfull(options) {
            self.forget_unrelated();
        }
        while self.is_overfull(options)
            && let Some(oldest) = self.tombstones.oldest().or_else(|| self.rows.oldest())
        {
            self.counters.evicted += u64::from(self.tombstones.len() == 0);
            self.counters.has_forgotten |= self.tombstones.len() > 0 && self.is_needed(&oldest);
            self.remove(oldest.as_bytes(), LeaveReason::Evicted);
        }
    }
}
