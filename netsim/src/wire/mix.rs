//! Attributes the bytes of a write to the kinds of its frames, which share its headers and its compression.

use super::Volume;
use enroute_broker::TrafficKind;
use std::time::Duration;

/// The contents of one write.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Mix {
    /// The uncompressed bytes of each kind.
    events: u64,
    upkeep: u64,
    setup: u64,
}

impl Mix {
    pub(super) fn only(kind: TrafficKind) -> Mix {
        Mix::default().with(kind, 1)
    }

    pub(super) fn with(mut self, kind: TrafficKind, bytes: u64) -> Mix {
        match kind {
            TrafficKind::Events => self.events += bytes,
            TrafficKind::Upkeep => self.upkeep += bytes,
            TrafficKind::Setup => self.setup += bytes,
        }
        self
    }

    /// Divides a volume among the kinds in their proportions, without losing any of it.
    pub(super) fn divide(self, mut rest: Volume) -> impl Iterator<Item = (Volume, TrafficKind)> {
        let parts =
            [(self.setup, TrafficKind::Setup), (self.upkeep, TrafficKind::Upkeep), (self.events, TrafficKind::Events)];
        let mut remaining = self.setup + self.upkeep + self.events;
        parts.into_iter().filter(|(bytes, _)| *bytes > 0).map(move |(bytes, kind)| {
            let share = |amount: u64| (u128::from(amount) * u128::from(bytes) / u128::from(remaining)) as u64;
            let time = Duration::from_nanos(share(rest.time.as_nanos() as u64));
            let part = Volume { bytes: share(rest.bytes), packets: share(rest.packets), time };
            rest =
                Volume { bytes: rest.bytes - part.bytes, packets: rest.packets - part.packets, time: rest.time - time };
            remaining -= bytes;
            (part, kind)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_parts_add_up_to_the_write() {
        let mix = Mix::only(TrafficKind::Setup).with(TrafficKind::Events, 2);
        let part = |bytes, packets, nanoseconds| Volume { bytes, packets, time: Duration::from_nanos(nanoseconds) };
        let parts = Vec::from_iter(mix.divide(part(100, 1, 10)));
        assert_eq!(parts, [(part(33, 0, 3), TrafficKind::Setup), (part(67, 1, 7), TrafficKind::Events)]);
    }
}
