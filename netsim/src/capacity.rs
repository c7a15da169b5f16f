//! What a broker's processor can do: events wait for each other in it.

use crate::ScenarioError;
use crate::world::World;
use enroute_broker::Time;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// What events cost a broker's processor. What is left out is what a broker was measured to need on two threads of a server
/// (docs/BENCHMARKS.md, forwarding by size and subscribers). Control costs nothing here.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Capacity {
    /// Nanoseconds for each event that comes in.
    pub event_ns: f64,
    /// Nanoseconds for each of its bytes.
    pub byte_ns: f64,
    /// Nanoseconds for each copy that goes out, to a client or a neighbour.
    pub copy_ns: f64,
    /// How many times longer all of it takes: on a smaller machine, or with more to match.
    pub slower: f64,
    /// The same for brokers by name, in place of `slower`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub brokers: BTreeMap<String, f64>,
}

impl Default for Capacity {
    fn default() -> Capacity {
        Capacity { event_ns: 250.0, byte_ns: 1.0, copy_ns: 150.0, slower: 1.0, brokers: BTreeMap::new() }
    }
}

impl Capacity {
    /// Whether these are durations.
    ///
    /// # Errors
    /// [`ScenarioError::Value`].
    pub(crate) fn check(&self) -> Result<(), ScenarioError> {
        let times = [self.event_ns, self.byte_ns, self.copy_ns, self.slower];
        match times.iter().chain(self.brokers.values()).all(|number| (0.0..=1e12).contains(number)) {
            true => Ok(()),
            false => Err(ScenarioError::value("capacity: all values must be between 0 and 1e12")),
        }
    }

    fn slower(&self, broker: &str) -> f64 {
        self.brokers.get(broker).copied().unwrap_or(self.slower)
    }
}

/// A broker's processor, in nanoseconds.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Processor {
    /// When it has done all that there is.
    free_at: f64,
    pub(crate) busy: f64,
    /// The longest that an event waited for it.
    pub(crate) longest_wait: f64,
}

impl World {
    /// An event of so many bytes has come to a broker.
    pub(crate) fn take_in(&mut self, host: usize, bytes: usize) {
        let Some(capacity) = &self.settings.capacity else { return };
        let cost = capacity.event_ns + capacity.byte_ns * bytes as f64;
        self.work_for(host, cost);
    }

    /// A broker hands out a copy of an event: when that leaves.
    pub(crate) fn hand_out(&mut self, host: usize) -> Time {
        let Some(capacity) = &self.settings.capacity else { return self.now };
        let cost = capacity.copy_ns;
        self.work_for(host, cost);
        Time((self.hosts[host].processor.free_at / 1e3) as u64).max(self.now)
    }

    fn work_for(&mut self, host: usize, cost: f64) {
        let Some(capacity) = &self.settings.capacity else { return };
        let host = &mut self.hosts[host];
        let (cost, now) = (cost * capacity.slower(&host.name), self.now.0 as f64 * 1e3);
        let processor = &mut host.processor;
        processor.longest_wait = processor.longest_wait.max(processor.free_at - now);
        processor.free_at = processor.free_at.max(now) + cost;
        processor.busy += cost;
    }
}
