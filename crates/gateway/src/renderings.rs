//! Remembers how recent events were rendered, so that an event with many subscribers is rendered once per format.
//!
//! Each thread has its own cache, because a lock that all subscribers share would cost as much as rendering. An event's
//! id only selects a slot. A hit needs equal content, so a repeated or forged id cannot reveal another event.

use enroute_filter::Event;
use enroute_types::EventId;

/// The number of events by which subscribers may be apart and still share renderings.
const SLOTS: usize = 4_096;
/// A cache is emptied when its events and renderings have reached this size.
const MAX_BYTES: usize = 1 << 20;
/// An odd number without a pattern, which spreads origins and formats over the slots.
const SPREAD: u64 = 0x9e37_79b9_7f4a_7c15;

/// An event, and the way in which it is rendered.
#[derive(Clone, Copy)]
pub(crate) struct Key<'a> {
    pub(crate) id: EventId,
    pub(crate) event: &'a Event,
    /// Encodes everything besides the event's content on which the rendering depends.
    pub(crate) format: u64,
}

impl Key<'_> {
    fn slot(&self) -> usize {
        let offset = (self.id.origin.0 ^ self.format).wrapping_mul(SPREAD) >> 48;
        self.id.sequence.wrapping_add(offset) as usize % SLOTS
    }
}

/// A cache of renderings, each with a value of type `T`. It allocates nothing until it is used.
pub(crate) struct Renderings<T> {
    slots: Vec<Option<Entry<T>>>,
    /// Each event, followed by its rendering. Holding the `Event` instead could keep a whole read buffer alive.
    bytes: Vec<u8>,
}

#[derive(Clone, Copy)]
struct Entry<T> {
    format: u64,
    event_start: usize,
    rendering_start: usize,
    end: usize,
    value: T,
}

impl<T: Copy> Renderings<T> {
    pub(crate) const fn new() -> Renderings<T> {
        Renderings { slots: Vec::new(), bytes: Vec::new() }
    }

    pub(crate) fn get(&self, key: Key<'_>) -> Option<(&[u8], T)> {
        let Entry { format, event_start, rendering_start, end, value } = (*self.slots.get(key.slot())?)?;
        let is_hit = format == key.format && self.bytes[event_start..rendering_start] == key.event.as_bytes()[..];
        is_hit.then(|| (&self.bytes[rendering_start..end], value))
    }

    pub(crate) fn insert(&mut self, key: Key<'_>, rendering: &[u8], value: T) {
        if self.bytes.len() >= MAX_BYTES {
            self.slots.clear();
            self.bytes.clear();
            self.bytes.shrink_to(2 * MAX_BYTES);
        }
        self.slots.resize(SLOTS, None);
        let event_start = self.bytes.len();
        self.bytes.extend_from_slice(key.event.as_bytes());
        let rendering_start = self.bytes.len();
        self.bytes.extend_from_slice(rendering);
        let (format, end) = (key.format, self.bytes.len());
        self.slots[key.slot()] = Some(Entry { format, event_start, rendering_start, end, value });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use enroute_types::BrokerId;

    fn key(sequence: u64, event: &Event) -> Key<'_> {
        Key { id: EventId { origin: BrokerId(1), incarnation: 1, sequence }, event, format: 0 }
    }

    #[test]
    fn a_hit_needs_the_same_content_and_format() {
        let [event, equal, other] = ["a", "a", "b"].map(|text| Event::builder().payload(text).build().unwrap());
        let (mut cache, stored) = (Renderings::new(), key(1, &event));
        cache.insert(stored, b"A", 7);
        assert_eq!(cache.get(key(1, &equal)), Some((&b"A"[..], 7)));
        assert_eq!(cache.get(key(1, &other)), None);
        let colliding = (1..).map(|format| Key { format, ..stored }).find(|key| key.slot() == stored.slot());
        assert_eq!(cache.get(colliding.unwrap()), None);
    }

    #[test]
    fn a_full_cache_starts_again() {
        let (mut cache, event) = (Renderings::new(), Event::builder().build().unwrap());
        cache.insert(key(1, &event), &vec![0; 3 * MAX_BYTES], ());
        assert!(cache.get(key(1, &event)).is_some());
        cache.insert(key(2, &event), b"B", ());
        assert_eq!([1, 2].map(|sequence| cache.get(key(sequence, &event))), [None, Some((&b"B"[..], ()))]);
        assert!(cache.bytes.capacity() <= 2 * MAX_BYTES);
    }
}
