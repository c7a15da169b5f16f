//! The digests that a broker may have for the start of an input.
//!
//! Releases before 0.1.2 dropped arrays, so the same records gave other events. An import may have been begun by such a
//! release, and may since have been continued by this one from a record that the broker does not remember. Releases
//! before 0.1.3 did not mark hidden values.

use enroute_client::chain_digest;
use enroute_filter::Event;

/// The bytes that may be hashed to try each record as the point of the upgrade. That work grows with the square of the
/// input, so a larger import that both releases have contributed to needs `--force-resume`.
const MAX_MIXED_BYTES: usize = 256 << 20;

#[derive(Default)]
pub(super) struct Digests {
    /// The digest of the events as this release publishes them.
    current: u64,
    /// The digest of the events without their markers.
    unmarked: u64,
    /// The digest of the events without their markers and arrays.
    legacy: u64,
    /// For each possible point of the upgrade, the digest of legacy events before it and current events from it on.
    mixed: Vec<u64>,
    /// The same, with unmarked events before the upgrade.
    mixed_unmarked: Vec<u64>,
    mixed_bytes: usize,
}

impl Digests {
    pub(super) fn add(&mut self, event: &Event) {
        let unmarked = event.without_markers();
        let legacy = without_arrays(&unmarked).unwrap_or_else(|| unmarked.clone());
        if self.legacy != self.unmarked && legacy != *event {
            self.mixed.push(self.legacy);
        }
        if self.unmarked != self.current && unmarked != *event {
            self.mixed_unmarked.push(self.unmarked);
        }
        if self.mixed_bytes > MAX_MIXED_BYTES {
            self.mixed.clear();
            self.mixed_unmarked.clear();
        }
        for digest in self.mixed.iter_mut().chain(&mut self.mixed_unmarked) {
            *digest = chain_digest(*digest, event.as_bytes());
            self.mixed_bytes += event.as_bytes().len();
        }
        self.current = chain_digest(self.current, event.as_bytes());
        self.unmarked = chain_digest(self.unmarked, unmarked.as_bytes());
        self.legacy = chain_digest(self.legacy, legacy.as_bytes());
    }

    /// Whether the broker has these events, with or without their markers.
    pub(super) fn is_current(&self, stored: u64) -> bool {
        stored == self.current || stored == self.unmarked || self.mixed_unmarked.contains(&stored)
    }

    /// Whether the broker has these events, with the arrays missing from the first ones.
    pub(super) fn is_legacy(&self, stored: u64) -> bool {
        stored == self.legacy || self.mixed.contains(&stored)
    }
}

/// Returns `None` if the event has no arrays.
fn without_arrays(event: &Event) -> Option<Event> {
    let is_array = |name: &str| name.strip_suffix(Event::ARRAY_SUFFIX).is_some_and(|name| event.array(name).is_some());
    event.attributes().find(|(name, _)| is_array(name))?;
    let mut builder = Event::builder().payload(event.payload());
    for (name, value) in event.attributes().filter(|(name, _)| !is_array(name)) {
        builder = builder.attribute(name, value.to_value());
    }
    builder.build().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use enroute_filter::JsonReader;

    #[test]
    fn an_import_without_markers_is_recognised() {
        let (text, mut digests) = (r#"{"a":[1],"x":1e999}"#, Digests::default());
        let marked = Event::from_document(text).unwrap();
        let unmarked = Event::builder().attribute("a[]", "[1]").payload(text).build().unwrap();
        let mut stored = 0;
        for event in [&unmarked, &unmarked, &marked, &marked] {
            digests.add(&marked);
            stored = chain_digest(stored, event.as_bytes());
            assert!(digests.is_current(stored));
        }
    }

    #[test]
    fn an_import_is_recognised_wherever_the_upgrade_happened() {
        let event = |n: u32, rest: &str| JsonReader::default().read(&format!(r#"{{"n":{n}{rest}}}"#)).unwrap();
        let stored = |upgrade: u32, array: &str| {
            let events = (0..4).map(|n| event(n, if n < upgrade { "" } else { array }));
            events.fold(0, |digest, event| chain_digest(digest, event.as_bytes()))
        };
        let (array, other) = (r#","a":[1]"#, r#","a":[2]"#);
        let mut digests = Digests::default();
        for n in 0..4 {
            digests.add(&event(n, array));
        }
        for upgrade in 0..=4 {
            let digest = stored(upgrade, array);
            assert_eq!((digests.is_current(digest), digests.is_legacy(digest)), (upgrade == 0, upgrade > 0));
        }
        for digest in [stored(0, other), stored(2, other)] {
            assert!(!digests.is_current(digest) && !digests.is_legacy(digest));
        }
    }
}
