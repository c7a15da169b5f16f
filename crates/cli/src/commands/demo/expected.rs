//! Computes the expected deliveries and link traffic without a broker.

use super::scenario::{AIRPORTS, BROKERS, Entry, SUBSCRIPTIONS, neighbours};
use enroute_filter::Filter;
use std::collections::{BTreeMap, BTreeSet};

/// `routes[a][b]` is the next hop from broker a to broker b, and `routes[a][a]` is a.
pub(super) type Routes = [[usize; BROKERS.len()]; BROKERS.len()];

/// The number of events on each link, keyed by sender and receiver.
pub(super) type LinkTraffic = BTreeMap<(usize, usize), u64>;

/// The expected result of a run.
pub(super) struct Expected {
    /// The number of events for each subscription.
    pub(super) received: [u64; SUBSCRIPTIONS.len()],
    /// Each event counts once on every link in the union of the paths to its subscribers.
    pub(super) traffic: LinkTraffic,
}

/// The link counts include the airports' end markers, which every subscriber receives.
pub(super) fn expect(entries: &[Entry], filters: &[Filter; SUBSCRIPTIONS.len()], routes: &Routes) -> Expected {
    let mut expected = Expected { received: [0; SUBSCRIPTIONS.len()], traffic: LinkTraffic::new() };
    for entry in entries {
        let mut wanted = [false; BROKERS.len()];
        for (index, filter) in filters.iter().enumerate() {
            if filter.matches(&entry.event) {
                expected.received[index] += 1;
                wanted[SUBSCRIPTIONS[index].0] = true;
            }
        }
        add_traffic(entry.airport, &wanted, routes, &mut expected.traffic);
    }
    let subscribers = std::array::from_fn(|broker| SUBSCRIPTIONS.iter().any(|&(at, _)| at == broker));
    for airport in AIRPORTS {
        add_traffic(airport, &subscribers, routes, &mut expected.traffic);
    }
    expected
}

/// Counts each link on the paths from `origin` to the `wanted` brokers once.
fn add_traffic(origin: usize, wanted: &[bool; BROKERS.len()], routes: &Routes, traffic: &mut LinkTraffic) {
    let mut links = BTreeSet::new();
    for destination in (0..BROKERS.len()).filter(|&broker| wanted[broker]) {
        let mut at = origin;
        while at != destination {
            let next = routes[at][destination];
            links.insert((at, next));
            at = next;
        }
    }
    for link in links {
        *traffic.entry(link).or_default() += 1;
    }
}

/// Whether every route is a shortest path according to `LINKS`. Brokers may choose any of several equally short
/// paths.
pub(super) fn are_shortest(routes: &Routes) -> bool {
    (0..BROKERS.len()).all(|destination| {
        let distances = distances_to(destination);
        (0..BROKERS.len()).filter(|&at| at != destination).all(|at| {
            let next = routes[at][destination];
            neighbours(at).any(|neighbour| neighbour == next) && distances[next] + 1 == distances[at]
        })
    })
}

fn distances_to(destination: usize) -> [usize; BROKERS.len()] {
    let mut distances = [usize::MAX; BROKERS.len()];
    distances[destination] = 0;
    let mut reached = vec![destination];
    let mut position = 0;
    while let Some(&at) = reached.get(position) {
        position += 1;
        for neighbour in neighbours(at) {
            if distances[neighbour] == usize::MAX {
                distances[neighbour] = distances[at] + 1;
                reached.push(neighbour);
            }
        }
    }
    distances
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Shortest routes over `LINKS`. Ties go to the first neighbour.
    fn routes() -> Routes {
        let mut routes = [[0; BROKERS.len()]; BROKERS.len()];
        for destination in 0..BROKERS.len() {
            let distances = distances_to(destination);
            for (at, row) in routes.iter_mut().enumerate() {
                let nearer = neighbours(at).find(|&neighbour| distances[neighbour] < distances[at]);
                row[destination] = nearer.unwrap_or(at);
            }
        }
        routes
    }

    #[test]
    fn longer_routes_are_detected() {
        let mut routes = routes();
        assert!(are_shortest(&routes));
        // Route from EWR to the east through the hub.
        routes[1][2] = 0;
        assert!(!are_shortest(&routes));
    }

    #[test]
    fn paths_that_share_a_link_cross_it_once() {
        let mut traffic = LinkTraffic::new();
        let mut wanted = [false; BROKERS.len()];
        // EWR reaches both west and south through the hub.
        let mut routes = routes();
        routes[1][4] = 0;
        routes[0][4] = 5;
        routes[1][5] = 0;
        assert!(are_shortest(&routes));
        wanted[4] = true;
        wanted[5] = true;
        add_traffic(1, &wanted, &routes, &mut traffic);
        assert_eq!(traffic, LinkTraffic::from([((1, 0), 1), ((0, 5), 1), ((5, 4), 1)]));
    }

    #[test]
    fn unwanted_events_cause_no_traffic() {
        let mut traffic = LinkTraffic::new();
        add_traffic(1, &[false; BROKERS.len()], &routes(), &mut traffic);
        assert!(traffic.is_empty());
    }
}
