//! Tracks the location of every copy of an event. In the core, the copy for each destination is in exactly one
//! location. A parent sends an event to a leaf at most once between two of its restarts.

use enroute_types::{BrokerId, EventFrame, EventId};
use std::collections::{BTreeMap, BTreeSet};

/// The location of an event's copy for one destination.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Location {
    /// It is in flight between two brokers.
    OnLink,
    /// It is in a broker that is not its destination.
    At(BrokerId),
    /// It has reached its destination.
    Arrived,
    /// It was lost with a link or a broker.
    Lost,
}

/// The locations of all copies.
#[derive(Debug, Default)]
pub(crate) struct CopyTracker {
    places: BTreeMap<(EventId, BrokerId), Location>,
    /// The brokers that have held a copy since their last crash.
    holders: BTreeSet<BrokerId>,
    /// The events that a broker has received from a leaf or a parent.
    come_up: BTreeSet<(EventId, BrokerId)>,
    /// The events that a parent has sent to a leaf.
    gone_down: BTreeSet<(EventId, [usize; 2])>,
}

impl CopyTracker {
    /// Records that a broker forwards a frame.
    ///
    /// # Errors
    /// A violation if the destination list is empty, unsorted or has duplicates, or if the broker does not hold the
    /// copy.
    pub(crate) fn forwarded(&mut self, from: BrokerId, frame: &EventFrame) -> Result<(), String> {
        let mut result = Ok(());
        if frame.destinations.is_empty() || !frame.destinations.is_sorted_by(|a, b| a < b) {
            result = Err(format!("event {} has the invalid destination list {:?}", frame.id, frame.destinations));
        }
        for &destination in &frame.destinations {
            let place = self.places.insert((frame.id, destination), Location::OnLink);
            let has = match place {
                Some(Location::At(broker)) => broker == from,
                None => frame.id.origin == from || self.come_up.contains(&(frame.id, from)),
                Some(Location::OnLink | Location::Arrived | Location::Lost) => false,
            };
            if !has {
                let id = frame.id;
                result =
                    Err(format!("broker {from} forwarded event {id} for {destination}, but that copy is at {place:?}"));
            }
        }
        result
    }

    /// Records the arrival of a frame.
    pub(crate) fn arrived(&mut self, at: BrokerId, frame: &EventFrame) {
        self.holders.extend(frame.destinations.iter().any(|it| *it != at).then_some(at));
        for &destination in &frame.destinations {
            let place = if destination == at { Location::Arrived } else { Location::At(at) };
            self.places.insert((frame.id, destination), place);
        }
    }

    /// Moves the copies for all destinations of a frame.
    pub(crate) fn set(&mut self, frame: &EventFrame, place: Location) {
        if let Location::At(holder) = place {
            self.holders.insert(holder);
        }
        for &destination in &frame.destinations {
            self.places.insert((frame.id, destination), place);
        }
    }

    /// Marks all copies in a crashed broker as lost, and returns their event ids.
    pub(crate) fn crashed(&mut self, host: usize, broker: BrokerId) -> Vec<EventId> {
        self.gone_down.retain(|&(_, [parent, _])| parent != host);
        let mut events = Vec::new();
        if !self.holders.remove(&broker) {
            return events;
        }
        for (&(event, _), place) in &mut self.places {
            if *place == Location::At(broker) {
                *place = Location::Lost;
                events.push(event);
            }
        }
        events
    }

    /// Records that a parent sends an event to a leaf.
    ///
    /// # Errors
    /// A violation if it has done so before.
    pub(crate) fn goes_down(&mut self, hop: [usize; 2], frame: &EventFrame) -> Result<(), String> {
        if self.gone_down.insert((frame.id, hop)) {
            return Ok(());
        }
        Err(format!("event {} was sent twice from broker {} to leaf {}", frame.id, hop[0], hop[1]))
    }

    /// Records an arrival over a link between a leaf and its parent.
    pub(crate) fn leaf_link_arrived(&mut self, frame: &EventFrame) {
        self.come_up.extend(frame.destinations.iter().map(|&at| (frame.id, at)));
    }

    /// The number of copies that each broker holds for other destinations.
    pub(crate) fn held(&self) -> BTreeMap<BrokerId, u64> {
        let mut held = BTreeMap::new();
        for place in self.places.values() {
            if let Location::At(broker) = place {
                *held.entry(*broker).or_default() += 1;
            }
        }
        held
    }

    pub(crate) fn place(&self, event: EventId, destination: BrokerId) -> Option<Location> {
        self.places.get(&(event, destination)).copied()
    }
}
