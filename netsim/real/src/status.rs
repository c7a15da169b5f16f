//! Convergence checks and traffic counts that are derived from the brokers' status.

use enroute_client::{LinkQueueStatus, NodeStatus};
use enroute_netsim::{Count, LinkTally};
use std::collections::{BTreeMap, BTreeSet};

/// The true topology, and the status of the running brokers.
pub(crate) struct StatusView<'a> {
    /// The names and ids of the running brokers, by index.
    pub(crate) names: BTreeMap<usize, (&'a str, &'a str)>,
    /// The intact links between running brokers, in both directions.
    pub(crate) links: BTreeSet<[usize; 2]>,
    pub(crate) statuses: &'a BTreeMap<usize, NodeStatus>,
}

impl StatusView<'_> {
    /// Describes the first unmet condition of convergence. Every broker must have its links, know the reachable brokers
    /// and hold the filters that they have announced to it. Nothing may be queued or in flight.
    pub(crate) fn unsettled(&self) -> Option<String> {
        self.names.keys().find_map(|&place| {
            let name = self.names[&place].0;
            match self.statuses.get(&place) {
                Some(status) => self.unsettled_at(place, status).map(|why| format!("{name}: {why}")),
                None => Some(format!("{name} does not answer")),
            }
        })
    }

    fn unsettled_at(&self, place: usize, status: &NodeStatus) -> Option<String> {
        let broker = &status.broker;
        let neighbours: BTreeSet<usize> =
            self.links.iter().filter(|link| link[0] == place).map(|link| link[1]).collect();
        let in_sync: Vec<&str> =
            broker.links.iter().filter(|link| link.in_sync).map(|link| link.neighbour.as_str()).collect();
        let wanted = neighbours.iter().map(|&it| self.names[&it].1);
        if broker.links.len() != in_sync.len() || in_sync.iter().copied().collect::<BTreeSet<_>>() != wanted.collect() {
            let all = broker.links.len();
            return Some(format!("{} links in sync of {all}, instead of {}", in_sync.len(), neighbours.len()));
        }
        let reached: BTreeSet<&str> =
            broker.brokers.iter().filter(|it| it.reachable).map(|it| it.id.as_str()).collect();
        let reachable_from = reachable_from(&self.links, place);
        if reached != reachable_from.iter().map(|it| self.names[it].1).collect() {
            return Some(format!("reaches {} brokers instead of {}", reached.len(), reachable_from.len()));
        }
        // A broker without publishers receives no announcements.
        if !broker.complete && broker.scope != enroute_client::NO_PUBLISHERS {
            return Some("its subscriptions are not synchronised".into());
        }
        let waiting = [
            ("publications", broker.waiting_publications),
            ("parked events", broker.parked_events),
            ("brokers that lack reliable events", broker.reliable.behind + broker.reliable.asking),
            ("events", status.link_queues.iter().map(|queue| queue.events_waiting).sum()),
            ("bytes of control", status.link_queues.iter().map(|queue| queue.control_bytes_waiting).sum()),
            ("deliveries", status.clients.iter().map(|client| client.waiting).sum()),
        ];
        if let Some((what, count)) = waiting.into_iter().find(|&(_, count)| count > 0) {
            return Some(format!("{count} {what} are pending"));
        }
        reachable_from.iter().find_map(|&other| self.differs(place, other))
    }

    /// Describes the announcements or messages that one broker has sent and the other lacks.
    fn differs(&self, here: usize, there: usize) -> Option<String> {
        let (there_name, there_id) = self.names[&there];
        let here_id = self.names[&here].1;
        let (ours, theirs) = (self.statuses.get(&here)?, self.statuses.get(&there)?);
        let told = ours.broker.brokers.iter().find(|it| it.id == there_id).map_or(0, |it| it.announced);
        let held = theirs.broker.brokers.iter().find(|it| it.id == here_id).map_or(0, |it| it.interest);
        if told != held {
            return Some(format!("has announced {told} filters to {there_name}, which holds {held}"));
        }
        // Use the connection's counts, because the core counts each chunk of a long message.
        let outgoing = ours.link_queues.iter().filter(|it| it.neighbour == there_id);
        let incoming = theirs.link_queues.iter().filter(|it| it.neighbour == here_id);
        let sent: u64 = outgoing.map(|it| it.control_sent + it.events_sent).sum();
        let received: u64 = incoming.map(|it| it.control_received + it.events_received).sum();
        (sent != received).then(|| format!("{sent} messages sent to {there_name}, which has received {received}"))
    }
}

/// The brokers that are reachable from one, including itself. `links` must contain both directions.
pub(crate) fn reachable_from(links: &BTreeSet<[usize; 2]>, place: usize) -> BTreeSet<usize> {
    let mut reached = BTreeSet::from([place]);
    let mut next = vec![place];
    while let Some(from) = next.pop() {
        next.extend(links.iter().filter(|link| link[0] == from && reached.insert(link[1])).map(|link| link[1]));
    }
    reached
}

/// The counters that stay constant in an idle network.
pub(crate) fn counts(statuses: &BTreeMap<usize, NodeStatus>) -> Vec<u64> {
    let links = statuses.values().flat_map(|status| &status.broker.links);
    let links = links.flat_map(|link| [link.link, link.control_sent, link.events_sent]);
    let delivered = statuses.values().map(|status| status.broker.counters.delivered);
    links.chain(delivered).collect()
}

/// The latest counters of each link of each broker process.
#[derive(Debug, Default)]
pub(crate) struct Traffic {
    /// The key is the broker's index, its start count and its link id. The value includes the neighbour's index.
    latest: BTreeMap<((usize, u64), u64), (usize, LinkQueueStatus)>,
}

impl Traffic {
    pub(crate) fn note(&mut self, life: (usize, u64), status: &NodeStatus, places: &BTreeMap<&str, usize>) {
        for queue in &status.link_queues {
            if let Some(&neighbour) = places.get(queue.neighbour.as_str()) {
                self.latest.insert((life, queue.link), (neighbour, queue.clone()));
            }
        }
    }

    /// The traffic of a link.
    pub(crate) fn tally(&self, ends: [usize; 2]) -> LinkTally {
        let mut tally = LinkTally::default();
        for (((place, _), _), (neighbour, queue)) in &self.latest {
            let side = match [*place, *neighbour] {
                pair if pair == ends => 0,
                pair if pair == [ends[1], ends[0]] => 1,
                _ => continue,
            };
            tally.events[side] += queue.events_sent;
            tally.event_bytes += queue.event_bytes_sent;
            tally.control.messages += queue.control_sent;
            tally.control.bytes += queue.control_bytes_sent;
        }
        tally
    }

    /// The event traffic and the control traffic of all links.
    pub(crate) fn sums(&self) -> [Count; 2] {
        let mut sums = [Count::default(); 2];
        for (_, queue) in self.latest.values() {
            sums[0].messages += queue.events_sent;
            sums[0].bytes += queue.event_bytes_sent;
            sums[1].messages += queue.control_sent;
            sums[1].bytes += queue.control_bytes_sent;
        }
        sums
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The status of two converged brokers with one link, over which `b` has announced two filters to `a`.
    fn statuses() -> BTreeMap<usize, NodeStatus> {
        let status = |interest: u64, announced: u64, other: &str| {
            let mut status = NodeStatus::default();
            status.broker.complete = true;
            status.broker.brokers.resize_with(2, Default::default);
            for (broker, id) in status.broker.brokers.iter_mut().zip(["a", "b"]) {
                (broker.id, broker.reachable) = (id.to_owned(), true);
                if id == other {
                    (broker.interest, broker.announced) = (interest, announced);
                }
            }
            status.broker.links.resize_with(1, Default::default);
            status.broker.links[0].neighbour = other.to_owned();
            status.broker.links[0].in_sync = true;
            status.link_queues.resize_with(1, Default::default);
            status.link_queues[0].neighbour = other.to_owned();
            status
        };
        [(0, status(2, 0, "b")), (1, status(0, 2, "a"))].into()
    }

    fn unsettled(statuses: &BTreeMap<usize, NodeStatus>, links: &[[usize; 2]]) -> Option<String> {
        let names = [(0, ("first", "a")), (1, ("second", "b"))].into();
        StatusView { names, links: links.iter().copied().collect(), statuses }.unsettled()
    }

    #[test]
    fn convergence_needs_all_statuses_to_agree() {
        let both = [[0, 1], [1, 0]];
        assert_eq!(unsettled(&statuses(), &both), None);
        let changed = |change: fn(&mut BTreeMap<usize, NodeStatus>)| {
            let mut statuses = statuses();
            change(&mut statuses);
            unsettled(&statuses, &both).unwrap_or_default()
        };
        assert!(changed(|it| drop(it.remove(&1))).contains("second does not answer"));
        assert!(
            changed(|it| it.entry(0).or_default().broker.links[0].in_sync = false).contains("first: 0 links in sync")
        );
        assert!(changed(|it| it.entry(0).or_default().broker.brokers[1].reachable = false).contains("reaches 1"));
        assert!(changed(|it| it.entry(1).or_default().broker.complete = false).contains("second: its subscriptions"));
        assert!(
            changed(|it| it.entry(1).or_default().broker.parked_events = 3).contains("3 parked events are pending")
        );
        assert!(changed(|it| it.entry(0).or_default().broker.brokers[1].interest = 1).contains("announced 2 filters"));
        assert!(
            changed(|it| it.entry(0).or_default().link_queues[0].events_sent = 1).contains("1 messages sent to second")
        );
        // A broker must not report a link that is cut.
        assert!(unsettled(&statuses(), &[]).is_some());
    }
}
