//! The oracle's rules for a durable subscription that has been moved.
//!
//! 1. After a seek to the start, every retained event is owed again, as for a new subscription from the start.
//! 2. After a seek to the end, no earlier event is owed, and none that was in the broker's log may be delivered.
//! 3. After a seek to an event, that event and the later ones of its source are owed, and the earlier ones must not be
//!    delivered. The past events of other sources are optional, because sources have no common order.
//!
//! The usual rules for order and duplicates apply from the new position on.

use super::{Cutoff, DurableId, DurableOracle, Subscription};
use crate::oracle::reliable::{ReliableEvent, ReliableOracle};
use enroute_types::{EventId, Position};
use std::cmp::Ordering;

/// The target of a seek, with the broker's state at the request.
#[derive(Clone, Debug)]
pub(crate) enum Seek {
    Start,
    /// The broker's log ended at this position.
    End(Position),
    Event(EventId),
}

/// The order of a durable event relative to the target of a seek, if both have the same source.
pub(super) fn compare(event: &ReliableEvent, target: EventId) -> Option<Ordering> {
    let id = event.id.filter(|id| event.is_durable && id.origin == target.origin)?;
    Some(Position::from(id).cmp(&target.into()))
}

impl DurableOracle {
    /// Records that a seek has ended a consumer.
    pub(crate) fn detach(&mut self, place: &DurableId, connection: u64) {
        if let Some(subscription) = self.subscriptions.get_mut(place) {
            subscription.session_ends(connection);
        }
    }

    /// Records that a seek is stored. Earlier deliveries and acknowledgements no longer count.
    pub(crate) fn seek(&mut self, place: &DurableId, seek: &Seek, reliable: &ReliableOracle, moment: u64) {
        let Some(old) = self.subscriptions.remove(place) else { return };
        let mut new = Subscription {
            answered: old.answered,
            earlier_filters: old.earlier_filters,
            shared: old.shared.map(|shared| shared.after_seek()),
            backfill: old.backfill,
            is_placed: true,
            is_adopted: old.is_adopted,
            moved: moment,
            ..Subscription::new(&old.filter, old.client, old.is_on_leaf, Cutoff::default())
        };
        match *seek {
            Seek::Start => new.backfill = Some(moment),
            Seek::End(stored) => {
                new.finished.extend(reliable.numbers());
                new.acknowledged.push((stored, moment));
            }
            Seek::Event(target) => {
                let is_owed = |event| compare(event, target).is_some_and(Ordering::is_ge);
                let released = reliable.publications.iter().filter(|(_, event)| !is_owed(event));
                new.finished.extend(released.map(|(number, _)| number));
                new.first_event = Some(target);
                let published = reliable.publications.values().find(|event| event.id == Some(target));
                new.first_published = published.map_or(moment, |event| event.asked);
            }
        }
        self.subscriptions.insert(place.clone(), new);
    }
}
