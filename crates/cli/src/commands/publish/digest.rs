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
    mixed_bytes: usize,
}

impl Digests {
    pub(super) fn add(&mut self, event: &Event) {
        let unmarked = without(event, &is_marker);
        self.unmarked = chain_digest(self.unmarked, unmarked.as_ref().unwrap_or(event).as_bytes());
        let is_array = |name: &str| name.strip_suffix(Event::ARRAY_SUFFIX).is_some_and(|it| event.array(it).is_some());
        let legacy = without(event, &|name| is_array(name) || is_marker(name));
        let has_diverged = self.legacy != self.current;
        if self.mixed_bytes > MAX_MIXED_BYTES {
            self.mixed.clear();
        } else if has_diverged && legacy.is_some() {
            self.mixed.push(self.legacy);
        }
        self.mixed_bytes += self.mixed.len() * event.as_bytes().len();
        for digest in self.mixed.iter_mut().chain([&mut self.current]) {
            *digest = chain_digest(*digest, event.as_bytes());
        }
        self.legacy = chain_digest(self.legacy, legacy.as_ref().unwrap_or(event).as_bytes());
    }

    /// Whether the broker has these events, with or without their markers.
    pub(super) fn is_current(&self, stored: u64) -> bool {
        stored == self.current || stored == self.unmarked
    }

    /// Whether the broker has these events, with the arrays missing from the first ones.
    pub(super) fn is_legacy(&self, stored: u64) -> bool {
        stored == self.legacy || self.mixed.contains(&stored)
    }
}

fn is_marker(name: &str) -> bool {
    name.starts_with(Event::HIDDEN)
}

/// Returns `None` if the event has no attribute to remove.
fn without(event: &Event, is_removed: &dyn Fn(&str) -> bool) -> Option<Event> {
    event.attributes().find(|(name, _)| is_removed(name))?;
    let mut builder = Event::builder().payload(event.payload());
    for (name, value) in event.attributes().filter(|(name, _)| !is_removed(name)) {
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
        let (text, mut digests) = (r#"{"n":1,"x":1e999}"#, Digests::default());
        digests.add(&Event::from_document(text).unwrap());
        let stored = Event::builder().attribute("n", 1).payload(text).build().unwrap();
        assert!(digests.is_current(chain_digest(0, stored.as_bytes())));
    }

    #[test]
    fn an_import_is_recognised_wherever_the_upgrade_happened() {
        let event = |n: u32, rest: &str| JsonReader::default().read(&format!(r#"{{"n":{n}{rest}}}"#)).unwrap().0;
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
