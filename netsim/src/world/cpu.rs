//! The CPU model, in which events queue for a broker's processor.

use crate::scenario::error::ensure;
use crate::{ScenarioError, World};
use enroute_types::Time;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The CPU cost of events. The defaults were measured on two threads of a server (docs/BENCHMARKS.md, forwarding by
/// size and subscribers). Control messages cost nothing.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Capacity {
    /// Nanoseconds per incoming event.
    pub event_ns: f64,
    /// Nanoseconds per byte of an incoming event.
    pub byte_ns: f64,
    /// Nanoseconds per outgoing copy, to a client or a neighbour.
    pub copy_ns: f64,
    /// A factor for all costs, which models a slower machine or more matching work.
    pub slower: f64,
    /// Factors for individual brokers by name, which replace `slower`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub brokers: BTreeMap<String, f64>,
}

impl Default for Capacity {
    fn default() -> Capacity {
        Capacity { event_ns: 250.0, byte_ns: 1.0, copy_ns: 150.0, slower: 1.0, brokers: BTreeMap::new() }
    }
}

impl Capacity {
    /// Checks that all values are in range.
    ///
    /// # Errors
    /// [`ScenarioError::Value`].
    pub(crate) fn check(&self) -> Result<(), ScenarioError> {
        let times = [self.event_ns, self.byte_ns, self.copy_ns, self.slower];
        let is_valid = times.iter().chain(self.brokers.values()).all(|number| (0.0..=1e12).contains(number));
        ensure(is_valid, "capacity: all values must be between 0 and 1e12")
    }

    fn slower(&self, broker: &str) -> f64 {
        self.brokers.get(broker).copied().unwrap_or(self.slower)
    }
}

/// The state of a broker's CPU. All times are in nanoseconds.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Cpu {
    /// The time at which its queued work is finished.
    free_at: f64,
    pub(crate) busy: f64,
    /// The longest time that an event has waited for it.
    pub(crate) longest_wait: f64,
}

impl World {
    /// Charges the cost of an incoming event.
    pub(crate) fn charge_input(&mut self, host: usize, bytes: usize) {
        let Some(capacity) = &self.settings.capacity else { return };
        let cost = capacity.event_ns + capacity.byte_ns * bytes as f64;
        self.charge_cpu(host, cost);
    }

    /// Charges the cost of an outgoing copy, and returns the time at which the copy leaves.
    pub(crate) fn charge_output(&mut self, host: usize) -> Time {
        let Some(capacity) = &self.settings.capacity else { return self.now };
        let cost = capacity.copy_ns;
        self.charge_cpu(host, cost);
        Time((self.hosts[host].cpu.free_at / 1e3) as u64).max(self.now)
    }

    fn charge_cpu(&mut self, host: usize, cost: f64) {
        let Some(capacity) = &self.settings.capacity else { return };
        let host = &mut self.hosts[host];
        let (cost, now) = (cost * capacity.slower(&host.name), self.now.0 as f64 * 1e3);
        let cpu = &mut host.cpu;
        cpu.longest_wait = cpu.longest_wait.max(cpu.free_at - now);
        cpu.free_at = cpu.free_at.max(now) + cost;
        cpu.busy += cost;
    }
}
