//! The demo's data, topology and subscriptions.

use crate::failure::{Context, Failure};
use crate::input::Lines;
use enroute_filter::{Event, Filter, JsonReader, Timestamp, ValueRef};
use enroute_input::Gunzip;

/// Flights and weather of January 2013 at New York's three airports; see `examples/data/README.md`. The file is
/// a copy, because a published crate has only its own folder, and Git for Windows does not create symbolic links.
const STREAM: &[u8] = include_bytes!("nyc-2013-01.jsonl.gz");

/// The broker names, leaves last. The rest of the demo identifies a broker by its index here.
pub(super) const BROKERS: [&str; 8] = ["hub", "EWR", "east", "LGA", "west", "south", "JFK", "desk"];

/// The number of core brokers.
pub(super) const CORE: usize = 6;

/// The publishing brokers. Each event is published at the one that its `origin` names.
pub(super) const AIRPORTS: [usize; 3] = [1, 6, 3];

/// A ring of the core brokers, two chords, and the uplinks of the leaves.
pub(super) const LINKS: [(usize, usize); 10] =
    [(0, 1), (1, 2), (2, 3), (3, 4), (4, 5), (0, 5), (0, 3), (2, 5), (2, 6), (4, 7)];

pub(super) fn neighbours(broker: usize) -> impl Iterator<Item = usize> {
    LINKS.into_iter().filter(move |&(a, b)| a == broker || b == broker).map(move |(a, b)| a + b - broker)
}

/// Returns a leaf's parent, or `None` for a core broker.
pub(super) fn parent(broker: usize) -> Option<usize> {
    LINKS.into_iter().find(|&(_, leaf)| leaf == broker && leaf >= CORE).map(|(parent, _)| parent)
}

/// The broker and the filter of each subscriber.
pub(super) const SUBSCRIPTIONS: [(usize, &str); 6] = [
    (0, "kind='flight' and dest='SFO' and dep_delay>=60"),
    (0, "kind='flight' and dep_time is null"),
    (7, "kind='flight' and origin='JFK' and dest in ('LAX','SFO','SEA') and arr_delay>30"),
    (4, "manufacturer like 'BOEING%' and seats>300"),
    (5, "kind='flight' and dest_lat between 24.5 and 31 and dest_lon between -87.7 and -79.9"),
    (5, "kind='weather' and (wind_gust>=40 or visib<1)"),
];

/// The `kind` of the end marker that each airport publishes last. Events arrive in order, so a subscriber that has all
/// markers has seen everything.
pub(super) const END_KIND: &str = "demo-end";

/// An event of the stream.
pub(super) struct Entry {
    /// The broker that publishes it.
    pub(super) airport: usize,
    /// The hour it belongs to.
    pub(super) hour: Timestamp,
    pub(super) event: Event,
}

/// Returns all events in time order.
pub(super) fn stream() -> Result<Vec<Entry>, Failure> {
    let unreadable = |line: u64, what: &dyn std::fmt::Display| Failure::new(format!("line {line} of the data: {what}"));
    let reader = JsonReader { times: vec!["time_hour".to_owned()], ..JsonReader::default() };
    let mut lines = Lines::of(Box::new(Gunzip::new(STREAM)));
    let mut entries = Vec::new();
    while let Some(line) = lines.next().map_err(|error| unreadable(0, &error))? {
        let text = line.text.map_err(|error| unreadable(line.number, &error))?;
        let event = reader.read(text).map_err(|error| unreadable(line.number, &error))?;
        let airport = match event.get("origin") {
            Some(ValueRef::String(origin)) => AIRPORTS.into_iter().find(|&broker| BROKERS[broker] == origin),
            _ => None,
        };
        let airport = airport.ok_or_else(|| unreadable(line.number, &"missing or unknown origin"))?;
        let Some(ValueRef::Time(hour)) = event.get("time_hour") else {
            return Err(unreadable(line.number, &"missing time_hour"));
        };
        entries.push(Entry { airport, hour, event });
    }
    Ok(entries)
}

/// The filters of [`SUBSCRIPTIONS`].
pub(super) fn filters() -> Result<[Filter; SUBSCRIPTIONS.len()], Failure> {
    let mut filters = std::array::from_fn(|_| Filter::never());
    for (filter, (_, text)) in filters.iter_mut().zip(SUBSCRIPTIONS) {
        *filter = crate::filter_text::parse(text)?;
    }
    Ok(filters)
}

/// Returns an airport's end marker.
pub(super) fn end_marker(airport: usize) -> Result<Event, Failure> {
    let builder = Event::builder().attribute("kind", END_KIND).attribute("origin", BROKERS[airport]);
    builder.build().context("cannot build an event")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn direct_scan_matches_known_counts() {
        let entries = stream().unwrap();
        let filters = filters().unwrap();
        let counts = filters.map(|filter| entries.iter().filter(|entry| filter.matches(&entry.event)).count());
        assert_eq!(entries.len(), 29_230);
        assert_eq!(counts, [31, 521, 113, 132, 5144, 151]);
        assert!(entries.is_sorted_by_key(|entry| entry.hour));
    }
}
