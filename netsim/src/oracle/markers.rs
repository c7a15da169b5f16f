//! Finds the ended runs whose reliable events have left no evidence. These are the only ones:
//!
//! 1. Damage or a restore has taken the run's marker from its log.
//! 2. The run had no working log and had never had a link when it acknowledged its first reliable event, and no other
//!    broker knows its stream.
//! 3. The run had no working log, and a neighbour without a log has restarted since its first reliable event.

use crate::World;
use enroute_types::Time;
use std::collections::BTreeSet;

impl World {
    /// Records those runs for all brokers.
    pub(crate) fn find_unmarked_runs(&mut self) {
        for host in 0..self.hosts.len() {
            self.hosts[host].unmarked = self.unmarked_runs(host);
        }
    }

    fn unmarked_runs(&self, host: usize) -> BTreeSet<u64> {
        let current = self.hosts[host].core.as_ref().map(|core| core.incarnation());
        let mut runs = BTreeSet::from_iter(self.log(host).runs_with_lost_marker());
        runs.extend(self.hosts[host].runs_without_log.iter().filter(|run| self.has_left_no_evidence(host, **run)));
        runs.retain(|run| Some(*run) != current);
        runs
    }

    /// Whether a broker may refuse a reliable publication, because neither its disk nor a neighbour could record the
    /// stream in time.
    pub(crate) fn may_lack_evidence(&self, number: usize) -> bool {
        let Some(event) = self.oracle.reliable.get(number).filter(|it| !it.is_durable) else { return false };
        let source = &self.hosts[event.host];
        let was_apart = |other| !self.net.paths.joined(event.host, other, event.time, self.now);
        source.disk.has_had_fault
            || event.time <= source.woke_at
            || source.profile.no_log && (0..self.hosts.len()).any(was_apart)
    }

    fn has_left_no_evidence(&self, host: usize, run: u64) -> bool {
        let events = self.oracle.reliable.publications.values().filter(|it| it.host == host && !it.is_durable);
        let mut of_run = events.filter_map(|it| Some((it.id.filter(|id| id.incarnation == run)?, it.time)));
        let Some((id, time)) = of_run.next() else { return false };
        let linked_at = self.hosts[host].first_links.get(&run);
        let was_alone = linked_at.is_none_or(|at| time < *at + self.net.propagation_time());
        was_alone && !self.oracle.reliable.is_stream_known(id) || self.has_neighbour_forgotten(host, time)
    }

    fn has_neighbour_forgotten(&self, host: usize, since: Time) -> bool {
        let links = self.net.edges.iter().filter(|edge| edge.hosts.contains(&host));
        let neighbours = links.flat_map(|edge| edge.hosts).filter(|other| *other != host);
        neighbours.map(|other| &self.hosts[other]).any(|it| !it.runs_without_log.is_empty() && since <= it.ended_at)
    }
}
