//! The digests that a broker may have for the start of an input.
//!
//! Releases before 0.1.2 dropped arrays, so the same records gave other events. An import may have been begun by such a
//! release, and may since have been continued by this one from a record that the broker does not remember.

use enroute_client::chain_digest;
use enroute_filter::Event;

/// The bytes that may be hashed to try each record as the point of the upgrade. That work grows with the square of the
/// input, so a larger import that both releases have contributed to needs `--force-resume`.
const MAX_MIXED_BYTES: usize = 256 << 20;

#[derive(Default)]
pub(super) struct Digests {
    /// The digest of the events as this release publishes them.
    current: u64,
    /// The digest of the events without their arrays.
    legacy: u64,
    /// For each possible point of the upgrade, the digest of legacy events before it and current events from it on.
    mixed: Vec<u64>,
    mixed_bytes: usize,
}

impl Digests {
    pub(super) fn add(&mut self, event: &Event) {
        let legacy = without_arrays(event);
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

    /// Whether the broker has exactly these events.
    pub(super) fn is_current(&self, stored: u64) -> bool {
        stored == self.current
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
