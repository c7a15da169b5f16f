//! Convergence checks and traffic counts that are derived from the brokers' status.

use crate::RealError;
use enroute_client::{LinkQueueStatus, NodeStatus};
use enroute_netsim::{Count, LinkTally};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// A state of the network to wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Goal {
    /// Every broker has its links, knows the reachable brokers and holds their filters. Events may be flowing.
    Routes,
    /// In addition, nothing is queued or in flight.
    Idle,
}

/// Finds two consecutive polls that meet a goal, because one poll does not see all brokers at the same moment.
pub(crate) struct Streak {
    pub(crate) goal: Goal,
    start: Instant,
    within: Duration,
    /// The time and the counters of the last poll, if it has met the goal.
    before: Option<(Duration, Vec<u64>)>,
}

impl Streak {
    pub(crate) fn new(goal: Goal, within: Duration) -> Streak {
        Streak { goal, start: Instant::now(), within, before: None }
    }

    /// Records a poll. If it is the second one, this returns the time until the first.
    pub(crate) fn note(
        &mut self,
        unmet: Option<String>,
        statuses: &BTreeMap<usize, NodeStatus>,
    ) -> Result<Option<Duration>, RealError> {
        let now = counts(statuses);
        self.before = match (self.before.take(), &unmet) {
            (Some((took, known)), None) if self.goal == Goal::Routes || known == now => return Ok(Some(took)),
            (_, None) => Some((self.start.elapsed(), now)),
            (_, Some(_)) => None,
        };
        if self.start.elapsed() > self.within {
            let why = unmet.unwrap_or_else(|| "the network is still active".into());
            return Err(RealError::Unsettled { within: self.within, why });
        }
        Ok(None)
    }
}

/// The true topology, and the status of the running brokers.
pub(crate) struct StatusView<'a> {
    /// The names and ids of the running brokers, by index.
    pub(crate) names: BTreeMap<usize, (&'a str, &'a str)>,
    /// The intact links between running core brokers, in both directions.
    pub(crate) links: BTreeSet<[usize; 2]>,
    /// The links that a mesh may leave unused, in both directions. It must still connect all that they could connect.
    pub(crate) optional: BTreeSet<[usize; 2]>,
    /// The intact links from a running leaf to a running broker above it.
    pub(crate) uplinks: BTreeSet<[usize; 2]>,
    /// The links that carry nothing, and that a broker may hold until its timeout, as its index and the neighbour's id.
    pub(crate) silent: BTreeSet<(usize, &'a str)>,
    pub(crate) statuses: &'a BTreeMap<usize, NodeStatus>,
}

impl StatusView<'_> {
    /// Describes the first unmet condition of a goal.
    pub(crate) fn unmet(&self, goal: Goal) -> Option<String> {
        if let Some((_, (name, _))) = self.names.iter().find(|(place, _)| !self.statuses.contains_key(place)) {
            return Some(format!("{name} does not answer"));
        }
        let exempt = self.behind_silent_links();
        self.names.iter().find_map(|(&place, (name, _))| {
            let why = self
                .wrong_link(place)
                .or_else(|| (!exempt.contains(&place)).then(|| self.wrong_route(place))?)
                .or_else(|| (goal == Goal::Idle).then(|| self.activity(place))?)?;
            Some(format!("{name}: {why}"))
        })
    }

    fn place(&self, id: &str) -> Option<usize> {
        self.names.iter().find(|(_, it)| it.1 == id).map(|(&place, _)| place)
    }

    /// The brokers whose routes cannot be checked, because their news may be sent into a silent link. In the core, such
    /// a link affects all brokers. An uplink affects only its leaf and those below it.
    fn behind_silent_links(&self) -> BTreeSet<usize> {
        let (mut leaves, mut downlinks) = (Vec::new(), BTreeSet::new());
        for (&place, status) in self.statuses {
            if status.broker.links.iter().any(|it| self.silent.contains(&(place, it.neighbour.as_str()))) {
                return self.names.keys().copied().collect();
            }
            let Some(parent) = parent_id(status) else { continue };
            downlinks.extend(self.place(parent).map(|parent| [parent, place]));
            if self.silent.contains(&(place, parent)) {
                leaves.push(place);
            }
        }
        leaves.into_iter().flat_map(|leaf| reachable_from(&downlinks, leaf)).collect()
    }

    /// Whether a broker is in the core, or has intact uplinks that lead there.
    fn can_reach_core(&self, place: usize) -> bool {
        reachable_from(&self.uplinks, place).iter().any(|above| self.statuses[above].broker.uplink.is_none())
    }

    fn wrong_link(&self, place: usize) -> Option<String> {
        let status = &self.statuses[&place];
        let is_silent = |id: &str| self.silent.contains(&(place, id));
        let links = || status.broker.links.iter().filter(|link| !is_silent(&link.neighbour));
        let in_sync: Vec<&str> = links().filter(|link| link.in_sync).map(|link| link.neighbour.as_str()).collect();
        let is_wanted =
            |link: &&[usize; 2]| !self.optional.contains(*link) || in_sync.contains(&self.names[&link[1]].1);
        let wanted: BTreeSet<&str> =
            self.links.iter().filter(|it| it[0] == place).filter(is_wanted).map(|it| self.names[&it[1]].1).collect();
        let all = links().count();
        if all != in_sync.len() || in_sync.iter().copied().collect::<BTreeSet<_>>() != wanted {
            return Some(format!("{} links in sync of {all}, instead of {}", in_sync.len(), wanted.len()));
        }
        let above = parent_id(status).map(|id| (id, self.place(id).map(|parent| [place, parent])));
        let below =
            status.broker.leaves.iter().map(|it| (it.id.as_str(), self.place(&it.id).map(|leaf| [leaf, place])));
        if below.chain(above).any(|(id, ends)| !is_silent(id) && ends.is_none_or(|it| !self.uplinks.contains(&it))) {
            return Some("holds a broken link of a leaf".into());
        }
        (status.broker.uplink.is_some() && above.is_none() && self.can_reach_core(place))
            .then(|| "has no uplink".into())
    }

    fn wrong_route(&self, place: usize) -> Option<String> {
        let broker = &self.statuses[&place].broker;
        let wrong = if broker.uplink.is_some() { self.wrong_at_leaf(place) } else { self.wrong_in_core(place) };
        // A broker without publishers receives no announcements.
        let is_behind = !broker.complete && broker.scope != enroute_client::NO_PUBLISHERS && self.can_reach_core(place);
        wrong.or_else(|| is_behind.then(|| "its subscriptions are not synchronised".into()))
    }

    fn wrong_in_core(&self, place: usize) -> Option<String> {
        let known = &self.statuses[&place].broker.brokers;
        let reached: BTreeSet<&str> = known.iter().filter(|it| it.reachable).map(|it| it.id.as_str()).collect();
        let reachable = reachable_from(&self.links, place);
        if reached != reachable.iter().map(|it| self.names[it].1).collect() {
            return Some(format!("reaches {} brokers instead of {}", reached.len(), reachable.len()));
        }
        reachable.iter().find_map(|other| {
            let ((name, id), theirs) = (self.names[other], &self.statuses[other].broker.brokers);
            let told = known.iter().find(|it| it.id == id).map_or(0, |it| it.announced);
            let held = theirs.iter().find(|it| it.id == self.names[&place].1).map_or(0, |it| it.interest);
            (told != held).then(|| format!("has announced {told} filters to {name}, which holds {held}"))
        })
    }

    fn wrong_at_leaf(&self, place: usize) -> Option<String> {
        let status = &self.statuses[&place];
        let uplink = status.broker.uplink.as_ref()?;
        if uplink.path.is_empty() == self.can_reach_core(place) {
            return Some("its path to the core is out of date".into());
        }
        let parent = self.place(parent_id(status)?)?;
        let entry = self.statuses[&parent].broker.leaves.iter().find(|it| it.id == self.names[&place].1);
        let agrees = entry.is_some_and(|it| (it.interest, it.told) == (uplink.announced, uplink.interest));
        (!agrees).then(|| format!("its filters differ from those at {}", self.names[&parent].0))
    }

    /// Describes something that is queued at a broker, or in flight from it.
    fn activity(&self, place: usize) -> Option<String> {
        let status = &self.statuses[&place];
        let broker = &status.broker;
        if parent_id(status).is_some() && !self.can_reach_core(place) {
            return Some("has yet to leave a leaf that is offline".into());
        }
        // A leaf keeps its events for as long as it is offline.
        let if_online = |count| if self.can_reach_core(place) { count } else { 0 };
        let waiting = [
            ("publications", broker.waiting_publications),
            ("parked events", broker.parked_events),
            ("brokers that lack reliable events", if_online(broker.reliable.behind + broker.reliable.asking)),
            ("buffered events", if_online(broker.uplink.as_ref().map_or(0, |it| it.kept_events))),
            ("events", status.link_queues.iter().map(|queue| queue.events_waiting).sum()),
            ("bytes of control", status.link_queues.iter().map(|queue| queue.control_bytes_waiting).sum()),
            ("deliveries", status.clients.iter().map(|client| client.waiting).sum()),
        ];
        if let Some((what, count)) = waiting.into_iter().find(|&(_, count)| count > 0) {
            return Some(format!("{count} {what} are pending"));
        }
        self.names.iter().find_map(|(other, &(name, id))| {
            // Use the connection's counts, because the core counts each chunk of a long message.
            let outgoing = status.link_queues.iter().filter(|it| it.neighbour == id);
            let incoming = self.statuses[other].link_queues.iter().filter(|it| it.neighbour == self.names[&place].1);
            let sent: u64 = outgoing.map(|it| it.control_sent + it.events_sent).sum();
            let received: u64 = incoming.map(|it| it.control_received + it.events_received).sum();
            (sent != received).then(|| format!("{sent} messages sent to {name}, which has received {received}"))
        })
    }
}

/// The id of the broker to which a leaf is attached.
pub(crate) fn parent_id(status: &NodeStatus) -> Option<&str> {
    let link = status.broker.uplink.as_ref()?.link?;
    status.link_queues.iter().find(|it| it.link == link).map(|it| it.neighbour.as_str())
}

/// The brokers that are reachable from one, including itself. Each link leads from its first end to its second.
pub(crate) fn reachable_from(links: &BTreeSet<[usize; 2]>, place: usize) -> BTreeSet<usize> {
    let mut reached = BTreeSet::from([place]);
    let mut next = vec![place];
    while let Some(from) = next.pop() {
        next.extend(links.iter().filter(|link| link[0] == from && reached.insert(link[1])).map(|link| link[1]));
    }
    reached
}

/// The counters that stay constant in an idle network.
fn counts(statuses: &BTreeMap<usize, NodeStatus>) -> Vec<u64> {
    let links = statuses.values().flat_map(|status| &status.broker.links);
    let links = links.flat_map(|link| [link.link, link.control_sent, link.events_sent]);
    let delivered = statuses.values().map(|status| status.broker.counters.delivered);
    let leaves = statuses.values().flat_map(|status| &status.broker.leaves);
    let leaves =
        leaves.flat_map(|it| [it.link, it.control_sent, it.control_received, it.events_sent, it.events_received]);
    links.chain(leaves).chain(delivered).collect()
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
        StatusView {
            names,
            links: links.iter().copied().collect(),
            optional: Default::default(),
            uplinks: Default::default(),
            silent: Default::default(),
            statuses,
        }
        .unmet(Goal::Idle)
    }

    #[test]
    fn only_a_silent_link_in_the_core_exempts_the_routes_of_the_core() {
        let mut statuses = statuses();
        let first = statuses.entry(0).or_default();
        first.broker.brokers[1].interest = 1;
        first.link_queues.resize_with(2, Default::default);
        first.link_queues[1].neighbour = "leaf".to_owned();
        let mut view = StatusView {
            names: [(0, ("first", "a")), (1, ("second", "b"))].into(),
            links: [[0, 1], [1, 0]].into(),
            optional: BTreeSet::new(),
            uplinks: BTreeSet::new(),
            silent: [(0, "leaf")].into(),
            statuses: &statuses,
        };
        assert!(view.unmet(Goal::Routes).is_some_and(|why| why.contains("announced 2 filters")));
        view.links.clear();
        view.silent.extend([(0, "b"), (1, "a")]);
        assert_eq!(view.unmet(Goal::Routes), None);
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
