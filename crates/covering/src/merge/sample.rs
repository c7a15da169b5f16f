//! A bounded sample of observed events, with the number of wanted and of announced conjunctions that match each.

use enroute_filter::{Conjunction, Event};

/// The size of a sample. Every added or removed conjunction is matched against all its events.
pub(crate) const MAX_EVENTS: usize = 512;

/// The probability that a new event replaces an old one never falls below [`MAX_EVENTS`] divided by this, so the sample
/// forgets old traffic.
const MEMORY_EVENTS: u64 = 1 << 18;

/// A reservoir sample that is uniform over all but the oldest events.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sample {
    seen: u64,
    drawn: u64,
    events: Vec<Sampled>,
}

#[derive(Clone, Debug)]
struct Sampled {
    /// The event without its payload.
    event: Event,
    wanted: usize,
    announced: usize,
}

/// The two sets of conjunctions whose matches a sample counts.
#[derive(Clone, Copy)]
pub(crate) enum Role {
    Wanted,
    Announced,
}

impl Sample {
    /// Offers an event, and returns whether it was drawn. If so, `count` must return the numbers of wanted and of
    /// announced conjunctions that match it.
    pub(crate) fn observe(&mut self, event: &Event, count: impl FnOnce(&Event) -> (usize, usize)) -> bool {
        self.seen += 1;
        let place = match self.events.len() {
            MAX_EVENTS => scrambled(self.seen) % self.seen.min(MEMORY_EVENTS),
            not_full => not_full as u64,
        };
        if place >= MAX_EVENTS as u64 {
            return false;
        }
        // A rebuilt event keeps neither the payload nor the received frame alive.
        let Ok(event) = event.to_builder().payload(Vec::new()).build() else { return false };
        self.drawn += 1;
        let (wanted, announced) = count(&event);
        let sampled = Sampled { event, wanted, announced };
        match self.events.get_mut(place as usize) {
            Some(old) => *old = sampled,
            None => self.events.push(sampled),
        }
        true
    }

    pub(crate) fn len(&self) -> usize {
        self.events.len()
    }

    /// Returns the number of events offered so far.
    pub(crate) fn seen(&self) -> u64 {
        self.seen
    }

    /// Returns the number of events drawn so far, including those replaced since.
    pub(crate) fn drawn(&self) -> u64 {
        self.drawn
    }

    /// Returns the share of false positives, or `None` if the sample is empty.
    pub(crate) fn false_interest(&self) -> Option<f64> {
        let unwanted = self.unwanted_announced().count();
        (!self.events.is_empty()).then(|| unwanted as f64 / self.events.len() as f64)
    }

    /// Counts a conjunction in (`change` is 1) or out (-1) for the events that it matches.
    pub(crate) fn count(&mut self, role: Role, conjunction: &Conjunction, change: isize) {
        for sampled in self.events.iter_mut().filter(|sampled| conjunction.matches(&sampled.event)) {
            let count = match role {
                Role::Wanted => &mut sampled.wanted,
                Role::Announced => &mut sampled.announced,
            };
            *count = count.wrapping_add_signed(change);
        }
    }

    /// Returns the false positives: unwanted events that an announced filter matches.
    pub(crate) fn unwanted_announced(&self) -> impl Iterator<Item = &Event> {
        self.events.iter().filter(|sampled| sampled.wanted == 0 && sampled.announced > 0).map(|sampled| &sampled.event)
    }

    /// Returns the unwanted events that no announced filter matches.
    pub(crate) fn unwanted_excluded(&self) -> impl Iterator<Item = &Event> {
        self.events.iter().filter(|sampled| sampled.wanted == 0 && sampled.announced == 0).map(|sampled| &sampled.event)
    }
}

/// A deterministic pseudo-random function: the finaliser of SplitMix64.
fn scrambled(number: u64) -> u64 {
    let number = (number ^ (number >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    let number = (number ^ (number >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    number ^ (number >> 31)
}
