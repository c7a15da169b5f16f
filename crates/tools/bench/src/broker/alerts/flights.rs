//! Alerts on the delays of January's flights, and their matches, computed without Enroute's filters.

use super::name_of;
use crate::Failure;
use crate::random::Random;
use crate::workload::flights::json_lines;
use enroute_filter::{Event, Filter, JsonReader};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// Pairs of a flight's number in the month and an alert's name.
pub(super) type Matches = BTreeSet<(i64, String)>;

/// An alert for the departures of one flight that are at least this many minutes late.
pub(super) struct Alert {
    pub(super) carrier: String,
    pub(super) flight: i64,
    pub(super) delay: i64,
}

impl Alert {
    pub(super) fn draw(flights: &[Value], random: &mut Random) -> Alert {
        let (carrier, flight) = key_of(random.pick(flights));
        Alert { carrier: carrier.into(), flight, delay: random.between(15, 240) as i64 }
    }

    pub(super) fn filter(&self) -> Filter {
        let Alert { carrier, flight, delay } = self;
        format!("carrier = '{carrier}' AND flight = {flight} AND dep_delay >= {delay}").parse().expect("a filter")
    }
}

fn key_of(flight: &Value) -> (&str, i64) {
    flight["carrier"].as_str().zip(flight["flight"].as_i64()).expect("every flight has a carrier and a number")
}

/// The flights, each with its number in the month as `n`.
pub(super) fn read() -> Result<Vec<Value>, Failure> {
    let mut flights: Vec<Value> = json_lines().lines().map(serde_json::from_str).collect::<Result<_, _>>()?;
    flights.retain(|record| record["kind"] == "flight");
    for (number, flight) in flights.iter_mut().enumerate() {
        flight["n"] = number.into();
    }
    Ok(flights)
}

pub(super) fn draw_alerts(count: usize, flights: &[Value]) -> BTreeMap<usize, Alert> {
    let mut random = Random::new(1, 1);
    (0..count).map(|number| (number, Alert::draw(flights, &mut random))).collect()
}

pub(super) fn events(flights: &[Value]) -> Result<Vec<Event>, Failure> {
    flights.iter().map(|flight| Ok(JsonReader::default().read(&flight.to_string())?)).collect()
}

pub(super) fn matches(alerts: &BTreeMap<usize, Alert>, flights: &[Value]) -> Matches {
    let mut departures: HashMap<_, Vec<_>> = HashMap::new();
    for flight in flights {
        departures.entry(key_of(flight)).or_default().extend(flight["n"].as_i64().zip(flight["dep_delay"].as_i64()));
    }
    let mut matches = Matches::new();
    for (number, alert) in alerts {
        let own = departures.get(&(&*alert.carrier, alert.flight)).into_iter().flatten();
        matches.extend(own.filter(|(_, delay)| *delay >= alert.delay).map(|(n, _)| (*n, name_of(*number))));
    }
    matches
}

pub(super) fn compare(system: &str, found: &Matches, expected: &Matches) -> Result<(), Failure> {
    match (expected.difference(found).count(), found.difference(expected).count()) {
        (0, 0) => Ok(()),
        (missing, wrong) => {
            Err(format!("{system} has missed {missing} matches, and reported {wrong} wrong ones").into())
        }
    }
}
