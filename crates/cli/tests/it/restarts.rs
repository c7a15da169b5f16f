//! Six broker processes in a ring with two chords, with real data. Every subscriber receives exactly its matching
//! events, once, also after each broker in turn is killed and restarted.

use crate::support::{Broker, JANUARY, Running, TempDir, run, until};
use std::io::Write;

const NAMES: [&str; 6] = ["hub", "EWR", "JFK", "LGA", "west", "south"];

/// The ring, and two chords.
const LINKS: [(usize, usize); 8] = [(0, 1), (1, 2), (2, 3), (3, 4), (4, 5), (5, 0), (0, 3), (2, 5)];

/// Each subscription's broker, filter, and number of matching events in January.
const SUBSCRIPTIONS: [(usize, &str, usize); 6] = [
    (0, "kind='flight' and dest='SFO' and dep_delay>=60", 31),
    (0, "kind='flight' and dep_time is null", 521),
    (4, "kind='flight' and origin='JFK' and dest in ('LAX','SFO','SEA') and arr_delay>30", 113),
    (4, "manufacturer like 'BOEING%' and seats>300", 132),
    (5, "kind='flight' and dest_lat between 24.5 and 31 and dest_lon between -87.7 and -79.9", 5_144),
    (5, "kind='weather' and (wind_gust>=40 or visib<1)", 151),
];

/// The network's processes.
struct Ring {
    scratch: TempDir,
    addresses: Vec<String>,
    brokers: Vec<Option<Broker>>,
}

impl Ring {
    fn start() -> Ring {
        // Reserve free ports, because each broker must keep its address across restarts.
        let port = || enroute_testkit::reserve_port().expect("a free port");
        let addresses = NAMES.iter().map(|_| format!("/ip4/127.0.0.1/tcp/{}", port())).collect();
        let mut ring = Ring { scratch: TempDir::new("six"), addresses, brokers: Vec::new() };
        ring.brokers.resize_with(NAMES.len(), || None);
        for index in 0..NAMES.len() {
            ring.start_one(index);
        }
        ring
    }

    /// Starts a broker with all its neighbours as peers, so that each link is dialled from both ends.
    fn start_one(&mut self, index: usize) {
        let data = self.scratch.path(NAMES[index]);
        let mut arguments = vec!["--no-mesh", "--data-dir", data.as_str()];
        for (a, b) in LINKS {
            if a == index || b == index {
                arguments.extend(["--peer", &self.addresses[if a == index { b } else { a }]]);
            }
        }
        self.brokers[index] = Some(Broker::start_at(&self.addresses[index], &arguments));
    }

    fn kill(&mut self, index: usize) {
        self.brokers[index].take().expect("it runs").running.kill();
    }

    /// Waits until every broker has all its links and reaches all other brokers.
    fn settle(&self) {
        for (index, broker) in self.brokers.iter().enumerate() {
            let degree = LINKS.iter().filter(|(a, b)| *a == index || *b == index).count();
            let is_settled = |status: &serde_json::Value| {
                let all = |list: &str, field: &str, count: usize| {
                    let list = status["broker"][list].as_array();
                    list.is_some_and(|list| list.len() == count && list.iter().all(|it| it[field] == true))
                };
                all("brokers", "reachable", NAMES.len()) && all("links", "in_sync", degree)
            };
            until("a settled network", || broker.as_ref().expect("it runs").status(), is_settled);
        }
    }
}

/// Counts a subscriber's events up to the round's end marker. That can overtake some if a measured cost changes the
/// route, so this also waits for those that are still expected.
fn count_round(subscriber: &mut Running, round: usize, expected: usize) -> usize {
    let closing = format!("{{\"closing\":{round}}}");
    let before = (0..).take_while(|_| subscriber.line() != closing).count();
    before + (before..expected).map(|_| subscriber.line()).filter(|line| !line.contains("closing")).count()
}

#[test]
fn events_arrive_exactly_once_after_each_restart() {
    let mut ring = Ring::start();
    ring.settle();
    let mut subscribers: Vec<Running> = SUBSCRIPTIONS
        .iter()
        .map(|(at, filter, _)| {
            let filter = format!("({filter}) OR closing IS NOT NULL");
            ring.brokers[*at].as_ref().expect("it runs").subscriber(&[&filter])
        })
        .collect();
    for round in 0..=NAMES.len() {
        if let Some(killed) = round.checked_sub(1) {
            ring.kill(killed);
            ring.start_one(killed);
            for (subscriber, (at, _, _)) in subscribers.iter_mut().zip(SUBSCRIPTIONS) {
                if at == killed {
                    subscriber.wait_for_message("subscribed (subscription 1)");
                }
            }
            ring.settle();
        }
        let publisher = &ring.addresses[(round + 2) % NAMES.len()];
        let month = ring.scratch.path("month.jsonl.gz");
        write_month(&month, round);
        run(&["pub", "--broker", publisher, &month], "").succeeds();
        for (subscriber, (at, filter, expected)) in subscribers.iter_mut().zip(SUBSCRIPTIONS) {
            let received = count_round(subscriber, round, expected);
            assert_eq!(received, expected, "round {round}, {filter} at {}", NAMES[at]);
        }
    }
}

/// Writes January's events followed by an end marker, as two gzip members.
fn write_month(path: &str, round: usize) {
    let mut bytes = std::fs::read(JANUARY).expect("the data");
    let mut encoder = flate2::write::GzEncoder::new(&mut bytes, flate2::Compression::fast());
    writeln!(encoder, "{{\"closing\":{round}}}").expect("memory takes it");
    encoder.finish().expect("memory takes it");
    std::fs::write(path, bytes).expect("a file");
}
