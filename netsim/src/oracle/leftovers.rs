//! Checks for leftovers: state about dead brokers, stranded copies of events, and requests that wait needlessly. It
//! also checks that a link survives a double dial.

use crate::World;
use crate::world::network::link::EndState;
use enroute_types::{BrokerId, ClientId, Counters, Time};
use std::collections::BTreeSet;
use std::time::Duration;

/// An upper bound on the queueing and transit time of a message, in addition to the propagation time of a link.
const MAX_TRANSIT_TIME: Duration = Duration::from_secs(2);
/// Brokers lengthen their timeouts on paths whose links have this one-way delay or more, up to a limit.
const DISTANT_DELAY_US: u64 = 100_000;
const MAX_STRETCHED_TIMEOUT: Duration = Duration::from_secs(30);

impl World {
    /// Whether a broker has been down long enough for all others to notice, plus the grace period.
    fn is_past_grace(&self, broker: BrokerId) -> bool {
        let Some(&since) = self.oracle.down.get(&broker) else { return false };
        let [low, high] = self.settings.link.detection_us;
        let found_out = Duration::from_micros(low.max(high)) + self.net.propagation_time() + MAX_TRANSIT_TIME;
        // After a partition heals, the two sides briefly believe each other's stale records, which restarts the grace
        // period.
        let since = since.max(self.net.stalled_until).max(self.net.healed_at);
        // If two brokers share an identity, the other one may be up.
        self.now.since(since) > found_out + self.settings.config.grace && self.settings.clones.is_empty()
    }

    /// Checks that no broker of a converged network keeps records or filters for a broker that has been down for longer
    /// than the grace period.
    pub(crate) fn check_forgotten(&mut self) {
        let gone = self.oracle.down.keys().filter(|&&broker| self.is_past_grace(broker));
        let gone: BTreeSet<String> = gone.map(BrokerId::to_string).collect();
        if gone.is_empty() {
            return;
        }
        let recent: Vec<BrokerId> = self.hosts.iter().map(|it| it.id).filter(|&it| !self.is_past_grace(it)).collect();
        for host in 0..self.hosts.len() {
            let Some(core) = &mut self.hosts[host].core else { continue };
            let (status, [held, told]) = (core.status(), core.interest_held_and_told());
            // The status omits a retired broker, whose filters stay until its grace period ends.
            let is_listed = |id: String| id == status.id || status.brokers.iter().any(|it| it.id == id);
            let has_unlisted = recent.iter().any(|&it| core.link_state(it).is_some() && !is_listed(it.to_string()));
            let known = status.brokers.iter().fold([0, 0], |sum, it| [sum[0] + it.interest, sum[1] + it.announced]);
            let name = self.hosts[host].name.clone();
            for broker in status.brokers.iter().filter(|broker| gone.contains(&broker.id)) {
                self.complain(format!(
                    "{name} still knows {}, which has been down for longer than the grace period",
                    broker.peer_id
                ));
            }
            if [held, told] != known && !has_unlisted {
                self.complain(format!(
                    "{name} holds {held} filters and announces {told}, but its known brokers account for {known:?}"
                ));
            }
        }
    }

    /// Checks that every copy which is still in a broker of a converged network is counted as dropped.
    pub(crate) fn check_copies(&mut self) {
        let held = self.oracle.copies.held();
        for host in 0..self.hosts.len() {
            let machine = &mut self.hosts[host];
            let Some(core) = &mut machine.core else { continue };
            let Counters { lost_no_path, lost_hop_limit, lost_overflow, .. } = core.brief_status().counters;
            let counted = lost_no_path + lost_hop_limit + lost_overflow + core.status_ext().counters.unrouted_messages;
            let given_up = counted - std::mem::replace(&mut machine.dropped_copies, counted);
            let held = held.get(&machine.id).copied().unwrap_or(0);
            if held > given_up && self.settings.clones.is_empty() {
                let name = machine.name.clone();
                self.complain(format!(
                    "{held} copies of events have not left {name}, which counts {given_up} as dropped"
                ));
            }
        }
    }

    /// Checks that a request was confirmed as soon as no broker was pending, rather than at its timeout.
    pub(crate) fn check_prompt_reply(&mut self, client: ClientId, what: &str, asked: Time, wait: Duration) {
        let host = self.clients.of(client).map(|client| &self.hosts[self.clients[client].host]);
        // A suspended broker gets its requests when it wakes.
        let waited = self.now.since(host.map_or(asked, |it| asked.max(it.woke_at)));
        if waited < wait {
            return;
        }
        let core = host.and_then(|it| it.core.as_ref());
        let is_stretched = self.settings.link.measured && self.net.edges.iter().any(|it| it.delay >= DISTANT_DELAY_US);
        if core.is_some_and(|core| core.status_ext().starting) {
            self.complain(format!("{what} was confirmed after {waited:?} by a broker that was still starting"));
        } else if !is_stretched || waited >= MAX_STRETCHED_TIMEOUT {
            self.complain(format!("{what} was confirmed only after the timeout of {wait:?}, with no broker pending"));
        }
    }

    /// Checks a broker whose connection was closed as a duplicate. If the other connection is intact, the broker must
    /// have it.
    pub(crate) fn check_duplicate_close(&mut self, edge: usize, side: usize, closed_at: Time) {
        let [host, other] = [side, 1 - side].map(|side| self.net.edges[edge].hosts[side]);
        let whole = self.net.connections.values().filter(|it| it.edge == edge && it.broken.is_none());
        let is_kept = whole.map(|it| &it.ends[1 - side]).any(|end| end.state == EndState::Up && end.up_at <= closed_at);
        let link = self.hosts[host].core.as_ref().and_then(|core| core.link_nonce(self.hosts[other].id));
        // A neighbour may refuse the new connection of a broker that has gone back to an earlier incarnation.
        let has_regressed = [host, other].iter().any(|&end| self.hosts[end].has_regressed);
        if is_kept && link.is_none() && !self.net.edges[edge].uplink && !has_regressed && !self.hosts[host].is_stopping
        {
            let [name, other] = [host, other].map(|host| self.hosts[host].name.clone());
            self.complain(format!("{name} lost its link to {other} when both dialled at once"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Settings;
    use enroute_types::{EventFrame, EventId};

    /// Two brokers and a link.
    fn pair() -> World {
        let mut world = World::new(Settings {
            brokers: vec!["a".into(), "b".into()],
            links: vec![[0, 1]],
            seed: 1,
            ..Settings::default()
        });
        world.start_all();
        world
    }

    #[test]
    fn a_broker_past_its_grace_period_must_be_forgotten() {
        let mut world = pair();
        world.run_for(Duration::from_secs(100));
        world.check_forgotten();
        assert_eq!(world.complaints(), [""; 0]);
        // Pretend that a running, known broker is down.
        world.oracle.down.insert(world.hosts[1].id, Time(0));
        world.check_forgotten();
        assert!(world.complaints()[0].contains("a still knows b"), "{:?}", world.complaints());
        assert_eq!(world.complaints().len(), 2, "b knows itself, too");
    }

    #[test]
    fn a_stranded_copy_must_be_counted_as_dropped() {
        let mut world = pair();
        let id = EventId { origin: world.hosts[0].id, incarnation: 1, sequence: 1 };
        let destinations = [BrokerId(7)].into_iter().collect();
        let frame = EventFrame { hop_limit: 1, destinations, id, event: Default::default() };
        world.oracle.arrived(world.hosts[1].id, &frame, Time(0));
        world.check_copies();
        assert!(world.complaints()[0].contains("1 copies of events have not left b"), "{:?}", world.complaints());
    }

    #[test]
    fn the_event_limit_stops_the_simulation() {
        let mut world = pair();
        world.set_max_events(30);
        for _ in 0..3 {
            world.run_for(Duration::from_secs(1));
            world.crash(0);
            world.start(0);
        }
        assert_eq!(world.complaints().len(), 1, "{:?}", world.complaints());
        assert!(world.hosts[0].core.as_ref().is_some_and(|core| core.members().count() == 1), "nothing has come to it");
    }
}
