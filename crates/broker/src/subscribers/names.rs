//! The subscriptions of one client, by their names.

use super::index::{Place, Subscribers};
use enroute_tables::{Directory, Pages};

/// In place of a subscription that has gone.
const GONE: u32 = u32::MAX;

/// Where the subscriptions of a client stand. Their names stand there, too: a client may have a million.
#[derive(Debug, Default)]
pub(crate) struct Names {
    /// In an order that is the same in every run.
    places: Pages<u32>,
    /// The numbers of these.
    directory: Directory,
}

impl Names {
    pub(crate) fn len(&self) -> usize {
        self.places.len()
    }

    /// Asks the processor for what finding a name will need.
    pub(crate) fn expect(&self, name: &str) {
        self.directory.prefetch(self.directory.hash(name));
    }

    pub(crate) fn get(&self, name: &str, subscribers: &Subscribers) -> Option<Place> {
        self.number(name, subscribers).map(|number| Place(self.places[number]))
    }

    /// Gives the place that the name had.
    pub(crate) fn insert(&mut self, name: &str, place: Place, subscribers: &Subscribers) -> Option<Place> {
        let Some(number) = self.number(name, subscribers) else {
            self.directory.insert(self.directory.hash(name), self.places.insert(place.0));
            return None;
        };
        Some(Place(std::mem::replace(&mut self.places[number], place.0)))
    }

    pub(crate) fn remove(&mut self, name: &str, subscribers: &Subscribers) -> Option<Place> {
        let number = self.number(name, subscribers)?;
        let place = Place(std::mem::replace(&mut self.places[number], GONE));
        self.directory.remove(self.directory.hash(name), number);
        self.places.vacate(number);
        if self.places.is_empty() {
            *self = Names::default();
        }
        Some(place)
    }

    pub(crate) fn places(&self) -> impl Iterator<Item = Place> {
        self.places.iter().filter(|place| **place != GONE).map(|place| Place(*place))
    }

    pub(crate) fn into_places(self) -> impl Iterator<Item = Place> {
        (0..self.places.bound() as u32).map(move |number| self.places[number]).filter(|place| *place != GONE).map(Place)
    }

    fn number(&self, name: &str, subscribers: &Subscribers) -> Option<u32> {
        let is_it = |number| **subscribers[Place(self.places[number])].name.text() == *name;
        self.directory.find(self.directory.hash(name), is_it)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::subscribers::index::{Name, Subscription};
    use crate::{ClientId, Time};
    use enroute_filter::Filter;
    use std::collections::{BTreeMap, BTreeSet};
    use std::sync::Arc;

    #[test]
    fn names_are_found_as_in_a_map() {
        let (mut subscribers, mut names, mut map) = (Subscribers::default(), Names::default(), BTreeMap::new());
        for step in 0..9_000_u32 {
            let name: Arc<str> = (step.wrapping_mul(0x9E37_79B1) % 2_000).to_string().into();
            assert_eq!(names.get(&name, &subscribers).map(|place| place.0), map.get(&name).copied());
            let (gone, expected) = if step % 3 == 0 {
                (names.remove(&name, &subscribers), map.remove(&name))
            } else {
                let (client, placed, filter) = (ClientId(1), Time(0), Filter::always());
                let place = subscribers.insert(Subscription {
                    client,
                    name: Name::new(name.clone(), map.len()),
                    placed,
                    filter,
                });
                (names.insert(&name, place, &subscribers), map.insert(name, place.0))
            };
            assert_eq!((gone.map(|place| place.0), names.len()), (expected, map.len()));
            gone.into_iter().for_each(|place| drop(subscribers.remove(place)));
        }
        let all: BTreeSet<u32> = map.into_values().collect();
        assert_eq!(names.places().map(|place| place.0).collect::<BTreeSet<_>>(), all);
        assert_eq!(names.into_places().map(|place| place.0).collect::<BTreeSet<_>>(), all);
    }
}
