//! Leaf brokers: the dialling of uplinks, the true tree of parents, and the checks of offline buffers.

use crate::world::SimEvent;

use crate::{Random, World};
use enroute_types::{BrokerId, EventId, Time};
use rand::RngExt;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// After this many failed dials per uplink, a leaf waits for [`SLOW_REDIAL_DELAY`] between dials.
const QUICK_ROUNDS: usize = 2;

/// This exceeds the quiet period, so a leaf without a reachable uplink does not prevent convergence.
const SLOW_REDIAL_DELAY: Duration = Duration::from_secs(10);

/// An uplink that lasts this long resets the count of failed dials.
const STABLE_UPLINK_TIME: Duration = Duration::from_secs(1);

/// In a network with at most this many leaves, every start or repair makes all offline leaves dial, which adds races.
/// In a larger one, that would take quadratic time, so only the leaves dial that may profit.
const MAX_LEAVES_WOKEN_TOGETHER: usize = 100;

/// Randomly placed leaf brokers below the core.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Leaves {
    /// The number of leaves. They are called `l00`, `l01` and so on.
    pub count: usize,
    /// The number of levels. The first level connects to the core, and each other level to the one above it.
    #[serde(default = "crate::one")]
    pub depth: usize,
    /// The number of uplinks per leaf, if there are enough candidates.
    #[serde(default = "crate::one")]
    pub uplinks: usize,
    /// Whether any broker may be an uplink regardless of its level, so that leaves may be each other's uplinks.
    #[serde(default)]
    pub anywhere: bool,
}

impl Leaves {
    /// The names of the leaves, in order.
    pub fn names(&self) -> Vec<String> {
        let width = self.count.saturating_sub(1).to_string().len().max(2);
        (0..self.count).map(|number| format!("l{number:0width$}")).collect()
    }

    /// The indices of each leaf's uplinks, in dialling order. Core brokers are numbered before leaves.
    pub fn uplinks(&self, core: usize, random: &mut Random) -> Vec<Vec<usize>> {
        let level = |leaf: usize| 1 + leaf * self.depth.max(1) / self.count.max(1);
        let uplinks = |leaf: usize| {
            let candidates = if self.anywhere || level(leaf) > 1 { core + self.count } else { core };
            let above = (0..candidates).filter(|&place| match place.checked_sub(core) {
                Some(other) if self.anywhere => other != leaf,
                Some(other) => level(other) + 1 == level(leaf),
                None => self.anywhere || level(leaf) == 1,
            });
            let mut above: Vec<usize> = above.collect();
            let draw = |_| (!above.is_empty()).then(|| above.swap_remove(random.random_range(0..above.len())));
            (0..self.uplinks).filter_map(draw).collect()
        };
        (0..self.count).map(uplinks).collect()
    }
}

/// The dialling state of a leaf. It is empty for a core broker.
#[derive(Clone, Debug, Default)]
pub(crate) struct Uplinks {
    /// The links to its uplinks, in dialling order.
    pub(crate) edges: Vec<usize>,
    next: usize,
    /// The number of dials since the last stable uplink.
    failed_dials: usize,
    /// Numbers the scheduled dials, so that a superseded one is skipped.
    dials: u64,
    up_since: Time,
}

impl World {
    /// Schedules a leaf's next dial.
    pub(crate) fn dial_uplink_later(&mut self, host: usize) {
        if self.hosts[host].core.is_none() || self.hosts[host].uplinks.edges.is_empty() || self.net.has_uplink(host) {
            return;
        }
        let slow = self.hosts[host].uplinks.failed_dials >= QUICK_ROUNDS * self.hosts[host].uplinks.edges.len();
        let at = if slow { self.now + SLOW_REDIAL_DELAY } else { self.after(self.settings.link.redial_us) };
        let machine = &mut self.hosts[host];
        machine.uplinks.dials += 1;
        let (generation, number) = (machine.generation, machine.uplinks.dials);
        self.schedule(at, SimEvent::DialUplink { host, generation, number, slow });
    }

    pub(crate) fn on_dial_uplink(&mut self, host: usize, generation: u64, number: u64) {
        let machine = &mut self.hosts[host];
        if machine.generation != generation || machine.core.is_none() || machine.uplinks.dials != number {
            return;
        }
        let uplinks = &mut machine.uplinks;
        let edge = uplinks.edges[uplinks.next];
        uplinks.next = (uplinks.next + 1) % uplinks.edges.len();
        uplinks.failed_dials += 1;
        if self.net.has_uplink(host) {
            return;
        }
        if !self.can_dial(edge, 0) {
            self.tried(host, edge);
            self.dial_uplink_later(host);
        } else {
            self.open(edge, 0);
        }
    }

    /// Handles a leaf's new connection to an uplink.
    pub(crate) fn on_uplink_up(&mut self, host: usize) {
        self.hosts[host].uplinks.up_since = self.now;
        for edge in self.hosts[host].uplinks.edges.clone() {
            self.tried(host, edge);
        }
        // The daemon redials sooner than `SLOW_REDIAL_DELAY`, which must not count against a catch-up.
        if self.oracle.link_usage.is_some() {
            let below = self.net.edges.iter().filter(|edge| edge.uplink && edge.hosts[1] == host);
            for leaf in below.map(|edge| edge.hosts[0]).collect::<Vec<_>>() {
                self.wake_leaf(leaf);
            }
        }
    }

    /// Handles the loss of a leaf's connection to an uplink.
    pub(crate) fn on_uplink_lost(&mut self, host: usize) {
        if !self.net.has_uplink(host) {
            self.oracle.reliable.hubs.set(host, None, self.now);
        }
        if self.now.since(self.hosts[host].uplinks.up_since) >= STABLE_UPLINK_TIME {
            self.hosts[host].uplinks.failed_dials = 0;
        }
        self.dial_uplink_later(host);
    }

    /// Makes offline leaves retry promptly after the start of a broker, or the repair of a link that it dials.
    pub(crate) fn wake_leaves(&mut self, host: usize) {
        let leaves = match self.net.leaves.len() > MAX_LEAVES_WOKEN_TOGETHER {
            true => self.net.possible_leaves_below(host),
            false => self.net.leaves.clone(),
        };
        for leaf in leaves {
            self.wake_leaf(leaf);
        }
    }

    fn wake_leaf(&mut self, host: usize) {
        self.hosts[host].uplinks.failed_dials = 0;
        self.dial_uplink_later(host);
    }

    /// The core ancestor of each leaf that has one.
    pub(crate) fn core_ancestors(&self) -> BTreeMap<usize, BrokerId> {
        let top = |leaf: usize| self.net.chain(leaf).last().copied().filter(|&top| !self.net.is_leaf(top));
        self.settings.uplinks.keys().filter_map(|&leaf| Some((leaf, self.hosts[top(leaf)?].id))).collect()
    }

    /// Whether an offline leaf could attach, in which case the network has not converged.
    pub(crate) fn can_leaf_attach(&self) -> bool {
        let may = |edge: &crate::world::network::link::Edge| {
            let [leaf, parent] = edge.hosts;
            let both_up = [leaf, parent].iter().all(|&host| self.hosts[host].core.is_some());
            edge.uplink && !edge.cut && both_up && !self.net.reaches_core(leaf) && {
                self.net.reaches_core(parent) && !self.net.chain(parent).contains(&leaf)
            }
        };
        !self.settings.uplinks.is_empty() && self.net.edges.iter().any(may)
    }

    /// Tracks the events that a leaf buffers for its uplink, and reports those that have left the buffer.
    pub(crate) fn note_waiting(&mut self, host: usize) {
        let Some(core) = &self.hosts[host].core else { return };
        if self.settings.uplinks.is_empty() {
            return;
        }
        let waiting: BTreeSet<EventId> = core.waiting_to_go_up().collect();
        let before = std::mem::replace(&mut self.hosts[host].waiting, waiting);
        let mut gone: Vec<EventId> = before.difference(&self.hosts[host].waiting).copied().collect();
        for &id in &gone {
            self.oracle.left_buffer(id, self.now);
        }
        // Requests are not buffered.
        gone.retain(|id| !id.is_request());
        if !gone.is_empty() && self.net.is_offline(host) {
            let name = self.hosts[host].name.clone();
            self.complain(format!("{name} is offline and has dropped {gone:?} from its buffer"));
        }
    }

    /// Checks that an offline leaf has buffered an event that was published there, unless the event has to stay local.
    pub(crate) fn check_published(&mut self, host: usize, number: usize, id: EventId) {
        let Some(core) = self.hosts[host].core.as_ref().filter(|_| self.net.is_offline(host) && !id.is_request())
        else {
            return;
        };
        let fault = match (core.waiting_to_go_up().any(|kept| kept == id), self.oracle.is_forbidden(number)) {
            (false, false) => "did not buffer its own",
            (true, true) => "has buffered its local",
            _ => return,
        };
        let name = self.hosts[host].name.clone();
        self.complain(format!("{name} is offline and {fault} event {id}"));
    }

    /// Checks that a leaf has buffered the unsent events of a broken uplink, in order.
    pub(crate) fn check_kept(&mut self, host: usize, unsent: Vec<EventId>) {
        let Some(core) = &self.hosts[host].core else { return };
        let kept: Vec<EventId> = core.waiting_to_go_up().filter(|id| unsent.contains(id)).collect();
        if kept != unsent {
            let name = self.hosts[host].name.clone();
            self.complain(format!("{name} buffered only {kept:?} of its unsent events {unsent:?}"));
        }
    }

    /// Compares the status of each leaf with the true topology.
    pub(crate) fn check_leaves(&mut self) {
        for host in self.net.leaves.clone() {
            let Some(status) = self.status(host) else { continue };
            let truth = if self.net.reaches_core(host) { self.net.chain(host).split_off(1) } else { Vec::new() };
            let truth: Vec<String> = truth.into_iter().map(|host| self.hosts[host].id.to_string()).collect();
            let uplink = status.uplink.unwrap_or_default();
            let name = self.hosts[host].name.clone();
            if uplink.path != truth {
                self.complain(format!("{name} reports the path {:?} instead of {truth:?}", uplink.path));
            }
            if !truth.is_empty() && uplink.kept_events > 0 {
                self.complain(format!("{name} still buffers {} events although it is online", uplink.kept_events));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::seeded;

    #[test]
    fn leaves_connect_to_the_level_above() {
        let leaves = Leaves { count: 6, depth: 3, uplinks: 2, anywhere: false };
        assert_eq!(leaves.names()[5], "l05");
        for seed in 0..20 {
            let uplinks = leaves.uplinks(4, &mut seeded(seed, "leaves"));
            for (leaf, uplinks) in uplinks.iter().enumerate() {
                let above = [0..4, 4..6, 6..8][leaf / 2].clone();
                assert!(uplinks.len() == 2 && uplinks[0] != uplinks[1], "{uplinks:?}");
                assert!(uplinks.iter().all(|uplink| above.contains(uplink)), "{leaf}: {uplinks:?}");
            }
        }
        let anywhere = Leaves { anywhere: true, uplinks: 9, ..leaves };
        for (leaf, uplinks) in anywhere.uplinks(4, &mut seeded(1, "leaves")).into_iter().enumerate() {
            assert!(uplinks.len() == 9 && !uplinks.contains(&(4 + leaf)), "{leaf}: {uplinks:?}");
        }
    }
}
