//! A link between two brokers, and its faults.

use crate::proxy::{Proxy, Slowness, Wire};
use std::time::Duration;

/// The length of a stall that only a repair ends.
const FOREVER: Duration = Duration::from_hours(24 * 365 * 10);

/// A link. Its two directions are numbered by the end that sends, which is called their side.
#[derive(Debug)]
pub(crate) struct Link {
    pub(crate) ends: [usize; 2],
    pub(crate) wire: Wire,
    /// Whether the brokers may do without it although it works, because they choose their links.
    pub(super) is_optional: bool,
    cut: bool,
    /// Whether each side is stalled until a repair.
    blocked: [bool; 2],
    /// One proxy for each end that dials, in the order of `ends`.
    pub(super) proxies: Vec<Proxy>,
}

impl Link {
    pub(super) fn new(ends: [usize; 2], wire: Wire, proxies: Vec<Proxy>) -> Link {
        Link { ends, wire, is_optional: false, cut: false, blocked: [false; 2], proxies }
    }

    /// Applies a fault or a repair to each of the link's proxies.
    pub(super) fn apply(&self, change: impl Fn(&Proxy)) {
        for proxy in &self.proxies {
            change(proxy);
        }
    }

    /// The side on which the broker `from` sends, or both.
    fn sides(&self, from: Option<usize>) -> impl Iterator<Item = usize> + use<> {
        let ends = self.ends;
        (0..2).filter(move |&side| from.is_none_or(|from| ends[side] == from))
    }

    /// Each proxy, with its number for the direction of a side.
    fn directions(&self, side: usize) -> impl Iterator<Item = (&Proxy, usize)> {
        self.proxies.iter().enumerate().map(move |(dialler, proxy)| (proxy, side ^ dialler))
    }

    /// Closes the connections and refuses new ones. In one direction, nothing can be closed, so the data just stops.
    pub(super) fn cut(&mut self, from: Option<usize>) {
        if from.is_some() {
            return self.stall(from, None);
        }
        self.cut = true;
        self.apply(Proxy::cut);
    }

    /// Ends a cut and the slowness, but not a stall.
    pub(super) fn heal(&mut self, from: Option<usize>) {
        if std::mem::take(&mut self.cut) && from.is_some() {
            self.cut(self.ends.into_iter().find(|&end| Some(end) != from));
        }
        self.slow(from, Slowness::default());
        self.apply(Proxy::heal);
    }

    /// Holds back the data for a time, or without end. This replaces an earlier stall.
    pub(super) fn stall(&mut self, from: Option<usize>, time: Option<Duration>) {
        for side in self.sides(from) {
            self.blocked[side] = time.is_none();
            for (proxy, direction) in self.directions(side) {
                proxy.stall_direction(direction, time.unwrap_or(FOREVER).min(FOREVER));
            }
        }
    }

    pub(super) fn slow(&self, from: Option<usize>, slowness: Slowness) {
        for (proxy, direction) in self.sides(from).flat_map(|side| self.directions(side)) {
            proxy.slow(direction, slowness);
        }
    }

    pub(crate) fn is_cut(&self) -> bool {
        self.cut
    }

    /// Whether it works, or will do so again without a repair.
    pub(super) fn is_intact(&self) -> bool {
        !self.cut && self.blocked == [false; 2]
    }

    // The first end always dials, so the directions of the first proxy are the sides.
    pub(crate) fn is_stalled(&self, side: usize) -> bool {
        self.proxies[0].is_stalled(side)
    }

    pub(crate) fn is_slow(&self, side: usize) -> bool {
        self.proxies[0].is_slow(side)
    }

    /// The bytes of TCP payload that have crossed the link from each end.
    pub(crate) fn wire_bytes(&self) -> [u64; 2] {
        [0, 1].map(|side| self.directions(side).map(|(proxy, direction)| proxy.forwarded(direction)).sum())
    }
}
