//! The rules of the [contract](crate::oracle::contract) that hold once a repaired network has caught up.

use super::session::Reader;
use crate::oracle::reliable::ReliableEvent;
use crate::oracle::{Checked, require};
use crate::{ReaderKind, World};
use enroute_broker::EventId;
use enroute_broker::attribute::TTL;
use std::time::Duration;

/// The time that a converged network gets for its slowest retries.
const DRAIN_TIME: Duration = Duration::from_secs(120);

impl World {
    /// Waits for all readers, and checks that they are complete.
    pub(crate) fn check_readers(&mut self) {
        self.run_for(DRAIN_TIME);
        let parts = self.net.graph_with_leaves().parts();
        if !self.brokers(false).is_empty() || parts.iter().any(|part| *part != parts[0]) {
            return self.complain("check-readers needs a connected network of working brokers".to_owned());
        }
        let readers = std::mem::take(&mut self.readers);
        for reader in readers.by_name.values() {
            let checked = self.check_deliveries(reader).and(self.check_caught_up(reader).map_err(String::from));
            self.report(reader.describe(&self.hosts), checked);
        }
        self.readers = readers;
        for host in 0..self.hosts.len() {
            let (name, checked) = (self.hosts[host].name.clone(), self.check_health(host));
            self.report(format_args!("broker {name}"), checked);
        }
    }

    /// Whether some event was not durable, so that an ordinary fault may have lost it.
    fn has_volatile_events(&self) -> bool {
        self.oracle.reliable.publications.values().any(|it| !it.is_durable)
    }

    /// Whether a broker may be unable to learn that a source is complete again.
    fn may_have_legacy_path(&self, host: usize) -> bool {
        // A core broker without a roster does not see that a leaf's reliable stream has ended with a restart.
        let misses_restarts = self.hosts[host].profile.legacy && self.has_volatile_events();
        misses_restarts || self.net.is_leaf(host) && self.hosts.iter().any(|it| it.profile.legacy)
    }

    /// Whether a reader is a plain subscription at a leaf, and has not had every matching event.
    fn may_have_lost(&self, Reader { plan, host, model, .. }: &Reader) -> bool {
        let lacks =
            |(number, event): (&usize, &ReliableEvent)| !model.has(*number) && plan.filter.matches(&event.event);
        plan.kind == ReaderKind::Plain && self.net.is_leaf(*host) && self.oracle.reliable.publications.iter().any(lacks)
    }

    /// Checks rules 3 and 6 for the figures from which a broker's health is derived.
    fn check_health(&mut self, host: usize) -> Checked {
        let may_have_lost = self.has_volatile_events()
            || self.clients.iter().any(|it| it.host == host && !it.subscriptions.is_empty())
            || self.readers.by_name.values().any(|it| it.host == host && self.may_have_lost(it));
        // The report of an outage stays if that has ended in a loss.
        let may_be_delayed = may_have_lost || self.may_have_legacy_path(host);
        let core = self.hosts[host].core.as_mut().ok_or("is down")?;
        let (counters, status) = (core.brief_status().counters, core.status_ext());
        require(may_have_lost || counters.gaps == status.counters.source_outages, "counts a false loss")?;
        require(may_be_delayed || status.problems.iter().all(|it| it.kind != "gap"), "still reports a delay")
    }

    /// Checks rules 1 and 5.
    fn check_deliveries(&mut self, Reader { plan, host, model, .. }: &Reader) -> Result<(), String> {
        let (is_plain, mut missing) = (plan.kind == ReaderKind::Plain, Vec::new());
        let has_expired = |it: &ReliableEvent| {
            let ttl = it.event.get(TTL).and_then(|ttl| ttl.as_i64());
            ttl.is_some_and(|ttl| self.now.since(it.time).as_secs() as i64 >= ttl)
        };
        // Release 0.1.2 stores no marker, so nothing remains of a reliable stream that it has not announced.
        let is_untraceable = |it: &ReliableEvent| {
            let (source, reader) = (&self.hosts[it.host], self.hosts[*host].id);
            let is_at_other_core_broker = it.host != *host && !self.net.is_leaf(*host);
            let has_ended = |id: &EventId| source.core.as_ref().is_some_and(|core| id.incarnation < core.incarnation());
            let has_uploaded = |id| self.net.is_leaf(it.host) && self.oracle.reliable.has_reached(reader, id);
            let is_unheard = |id| !self.oracle.reliable.has_heard(reader, id) && !has_uploaded(id);
            is_at_other_core_broker && source.profile.legacy && it.id.filter(has_ended).is_some_and(is_unheard)
        };
        // A replay by time keeps wall time, and a source cannot tell a clock that was set forward from a long downtime.
        let may_have_left_window = |it: &ReliableEvent| {
            let mut jumps = self.oracle.replays.clock_jumps.iter();
            // Earlier releases retrieve the messages of a clean session with such a replay.
            let is_old_retrieval =
                plan.kind == ReaderKind::CleanSession && self.net.is_leaf(*host) && self.hosts[*host].profile.legacy;
            (is_old_retrieval || matches!(plan.kind, ReaderKind::Replay | ReaderKind::Browser))
                && !plan.from_start
                && jumps.any(|jump| (jump.host == it.host || jump.has_archive) && jump.at >= it.time)
                && !model.has_earlier_of_source(it)
        };
        for (&number, event) in &self.oracle.reliable.publications {
            let is_promised = (event.is_durable || is_plain && !is_untraceable(event)) && !has_expired(event);
            let is_promised = is_promised && !may_have_left_window(event);
            if is_promised && model.is_owed(number, event) && plan.filter.matches(&event.event) {
                self.oracle.history.count("reader_deliveries_required");
                let is_reported = is_plain && model.gaps.open_for(event).any(|gap| event.is_in(&gap));
                missing.extend(event.id.filter(|_| !model.has(number) && !is_reported).map(|id| (number, id, event)));
            }
        }
        let Some((number, id, first)) = missing.first() else { return Ok(()) };
        let (count, kind, source, time) = (missing.len(), first.kind(), &self.hosts[first.host].name, first.time.0);
        Err(format!("missed {kind} publication {number} of {source} at {time} us, event {id}, and {count} in all"))
    }

    /// Checks rule 3.
    fn check_caught_up(&self, reader @ Reader { plan, host, connection, .. }: &Reader) -> Checked {
        require(connection.id.is_some() && connection.requests.is_empty(), "still waits for a reply")?;
        let may_be_incomplete =
            self.may_have_legacy_path(*host) || self.has_volatile_events() || self.may_have_lost(reader);
        require(may_be_incomplete || connection.delayed.is_empty(), "never learnt that a source is complete")?;
        if !plan.kind.is_stored() {
            return require(connection.is_caught_up || !plan.kind.has_position(), "never caught up");
        }
        let mut listed = self.hosts[*host].core.iter().flat_map(|core| core.status_ext().durable);
        let info = listed.find(|it| *it.name == *plan.subscription()).ok_or("does not exist")?;
        require(!info.is_backfilling && !info.is_catching_up, "never caught up")?;
        require(info.delayed_sources == 0 || self.may_have_legacy_path(*host), "stays delayed")?;
        require(plan.kind != ReaderKind::Table || info.gaps == 0 || self.has_volatile_events(), "stays incomplete")?;
        require(info.waiting == 0, "keeps a backlog")
    }
}
