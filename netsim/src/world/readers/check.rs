//! The rules of the [contract](crate::oracle::contract) that hold once a reader has caught up.

use super::session::{Delay, Reader};
use crate::oracle::reliable::ReliableEvent;
use crate::oracle::undetectable::Undetectable;
use crate::oracle::{Checked, require};
use crate::{ReaderKind, World};
use enroute_types::{BrokerId, ClientId, EventId, Time};
use std::time::Duration;

/// The time that a converged network gets for its slowest retries.
const DRAIN_TIME: Duration = Duration::from_secs(120);
/// The time in which a new consumer reads the gaps of a drained subscription.
const JOB_TIME: Duration = Duration::from_secs(10);
/// A receipt follows its publication within this time.
const RECEIPT_TIME: Duration = Duration::from_secs(1);
/// A broker that has reached a source for this long has read the reliable events that the source had.
const CATCH_UP_TIME: Duration = Duration::from_secs(300);
/// A leaf moves past the reliable events that it does not want within this time.
const PASSING_TIME: Duration = Duration::from_secs(600);
/// A local event crosses its site within this time.
const LOCAL_TIME: Duration = Duration::from_secs(5);

impl World {
    /// Waits for all readers, and checks that they are complete.
    pub(crate) fn check_readers(&mut self) {
        self.run_for(DRAIN_TIME);
        self.find_unmarked_runs();
        let (parts, working) = (self.net.graph_with_leaves().parts(), self.brokers(true));
        if !self.brokers(false).into_iter().all(|host| self.is_gone(host))
            || working.iter().any(|host| parts[*host] != parts[working[0]])
        {
            return self.complain("check-readers needs a connected network of working brokers".to_owned());
        }
        let readers = std::mem::take(&mut self.readers);
        for reader in readers.by_name.values().filter(|it| working.contains(&it.host)) {
            let checked = self.check_deliveries(reader).and(self.check_caught_up(reader).map_err(String::from));
            self.report(reader.describe(&self.hosts), checked);
        }
        self.readers = readers;
        for &host in &working {
            let (name, checked) = (self.hosts[host].name.clone(), self.check_health(host));
            self.report(format_args!("broker {name}"), checked);
        }
        self.check_workers();
        self.check_next_consumers();
    }

    /// Waits for all readers, and checks that those with a position have each event that an archive has.
    pub(crate) fn check_archived(&mut self) {
        self.run_for(DRAIN_TIME);
        let (readers, working) = (std::mem::take(&mut self.readers), self.brokers(true));
        for reader in readers.by_name.values().filter(|it| it.plan.kind.has_position() && working.contains(&it.host)) {
            let is_archived = |it: &ReliableEvent| working.iter().any(|hub| self.log(*hub).has_archived(&it.event));
            let lacking = self.lacking(reader).find(|(_, event)| is_archived(event));
            let checked = lacking.map_or(Ok(()), |(number, _)| Err(format!("lacks archived publication {number}")));
            self.report(reader.describe(&self.hosts), checked);
        }
        self.readers = readers;
    }

    /// Whether a broker is retired and down.
    pub(crate) fn is_gone(&self, host: usize) -> bool {
        self.is_discarded(host) || self.hosts[host].core.is_none() && self.oracle.absences.dispensed.contains(&host)
    }

    /// The same for a retirement with force, which may lose the broker's events.
    fn is_discarded(&self, host: usize) -> bool {
        self.hosts[host].core.is_none() && self.oracle.gap_causes.retired.contains_key(&host)
    }

    /// Checks rule 8, by giving each durable subscription a new consumer.
    fn check_next_consumers(&mut self) {
        let consumers = self.readers.by_name.values().filter(|it| it.plan.kind == ReaderKind::Durable);
        let consumers = consumers.filter(|it| !self.is_gone(it.host));
        for name in consumers.map(|it| it.plan.name.clone()).collect::<Vec<_>>() {
            self.reconnect_reader(name.to_string(), None, Duration::ZERO);
            self.run_for(JOB_TIME);
            let reader @ Reader { connection, has_unsettled_loss, .. } = &self.readers.by_name[&name];
            let is_delayed = connection.gaps.iter().any(|gap| gap.is_unreachable());
            let checked = require(!is_delayed, "gets the gap of a delay that has ended").and(require(
                !has_unsettled_loss || !connection.gaps.is_empty(),
                "gets no gap for its predecessor's loss",
            ));
            self.report(reader.describe(&self.hosts), checked);
        }
    }

    /// Notes the delays whose sources a new link has joined with their readers.
    pub(crate) fn note_linked_delays(&mut self) {
        if self.readers.by_name.values().all(|it| it.delays.is_empty()) {
            return;
        }
        let parts = self.net.graph_with_leaves().parts();
        for Reader { host, delays, .. } in self.readers.by_name.values_mut() {
            let joined = self.hosts.iter().zip(&parts).filter(|(_, part)| **part == parts[*host]);
            for (source, _) in joined {
                delays.entry(source.id).and_modify(|delay| _ = delay.first_linked_at.get_or_insert(self.now));
            }
        }
    }

    /// Checks rule 7. The delay has held up the events from before the connection that has ended it.
    pub(super) fn check_completion(&mut self, client: ClientId, source: BrokerId) {
        let Some(name) = self.readers.on(client).map(|it| it.plan.name.clone()) else { return };
        let reader = &self.readers.by_name[&name];
        let Some((delay, source)) = reader.delays.get(&source).zip(self.hosts.iter().position(|it| it.id == source))
        else {
            return;
        };
        let mut connected = self.net.paths.connected_since(source, reader.host, delay.reported_at).unwrap_or(self.now);
        // The notice for a leaf can wait behind a backlog, and may stem from a connection that was too short to be trusted.
        if let Some(linked) = delay.first_linked_at.filter(|_| self.net.is_leaf(reader.host)) {
            connected = connected.min(linked + self.net.propagation_time());
        }
        let margin = self.net.propagation_time() + RECEIPT_TIME;
        // A source that has said goodbye is complete until the core meets its next run.
        let follows_goodbye = |id: EventId| {
            self.oracle.replays.goodbyes.range((id.origin, 0)..(id.origin, id.incarnation)).next().is_some()
        };
        let is_held_up = |it: &ReliableEvent| {
            it.host == source
                && (it.is_durable || reader.plan.kind == ReaderKind::Plain)
                && it.time + margin < connected
                && !(delay.reported_at < it.time && it.id.is_some_and(follows_goodbye))
                && self.is_covered_by_notice(reader.host, delay, it)
        };
        let lacking = self.lacking(reader).find(|(_, it)| is_held_up(it) && !is_reported_lost(reader, it));
        let checked = match lacking {
            _ if delay.is_orphaned => Err("the events of its earlier connection".to_owned()),
            Some((number, event)) => Err(format!("{} publication {number}", event.kind())),
            None => Ok(()),
        };
        let subject = format!(
            "{} gets the notice that {} is complete without",
            reader.describe(&self.hosts),
            self.hosts[source].name
        );
        self.oracle.history.count("completions_checked");
        self.report(subject, checked);
    }

    /// Whether the core broker that decides a notice knows the run and the stream of an event. A reliable stream has a
    /// delay of its own, so that broker must have known it when the delay began.
    fn is_covered_by_notice(&self, host: usize, delay: &Delay, event: &ReliableEvent) -> bool {
        let hubs = &self.oracle.reliable.hubs;
        let is_leaf = self.net.is_leaf(host);
        let core = if is_leaf { hubs.last(host) } else { Some(self.hosts[host].id) };
        let Some(core) = core.filter(|core| *core != self.hosts[event.host].id) else { return true };
        let decided_at = if event.is_durable { self.now } else { delay.reported_at };
        let transit = if is_leaf { self.net.propagation_time() } else { Duration::ZERO };
        hubs.known_since(core, event).is_some_and(|since| since + transit <= decided_at)
    }

    /// Whether a client is a reader that lacks an event of a source, whose events since a time exceed its memory.
    pub(crate) fn is_reader_short_of_memory(&self, client: ClientId, source: usize, since: Time) -> bool {
        let reader = self.readers.connections.get(&client).map(|name| &self.readers.by_name[name]);
        reader.is_some_and(|reader| {
            let recent = self.owed(reader).filter(|(_, event)| event.host == source && since <= event.time);
            let bytes: usize = recent.map(|(_, it)| it.event.as_bytes().len()).sum();
            self.hosts[reader.host].profile.reader_bytes.is_some_and(|limit| limit < bytes)
                && reader.plan.kind.has_position()
                && self.lacking(reader).any(|(_, event)| event.host == source)
        })
    }

    /// Whether the gap of a loss may stand for an event.
    fn accepts_gap(&self, Reader { plan, host, .. }: &Reader, event: &ReliableEvent) -> bool {
        if event.is_forbidden || self.is_discarded(event.host) {
            return true;
        }
        if event.is_durable {
            return plan.kind == ReaderKind::Plain && self.log(event.host).lost(event).is_some();
        }
        let age = self.settings.config.stream_age;
        let last_chance = event.time + age.saturating_sub(CATCH_UP_TIME);
        event.id.is_some_and(|id| self.has_ended_unread(*host, event.host, id.incarnation))
            || !self.net.paths.joined(event.host, *host, last_chance, event.time + age)
    }

    /// Whether a broker has reason to think that it has lost events. A rule has forbidden one, it may have missed the end
    /// of a run with a reliable stream, or it was cut off before it had moved past a reliable event.
    fn may_have_lost_events(&self, host: usize) -> bool {
        let age = self.settings.config.stream_age;
        let passing_time = if self.net.is_leaf(host) { age.max(PASSING_TIME) } else { age };
        let may_be_lost = |it: &ReliableEvent| {
            it.id.is_none_or(|id| self.may_have_missed_end(host, it.host, id.incarnation))
                || !self.net.paths.joined(it.host, host, it.time, it.time + passing_time)
        };
        self.oracle.reliable.publications.values().any(|it| it.is_forbidden || !it.is_durable && may_be_lost(it))
            || self.oracle.gap_causes.declared.iter().any(|source| self.may_have_missed_end(host, *source, 0))
            || self.may_have_lost_to_retirement(host)
            || self.oracle.uploads.was_passed_over(host)
    }

    /// Whether a source has ended a run, from an incarnation on, that a broker may not have read up to a goodbye.
    fn may_have_missed_end(&self, host: usize, source: usize, from: u64) -> bool {
        self.hosts[source].used_incarnations.range(from..).any(|run| self.has_ended_unread(host, source, *run))
    }

    /// The same for one run.
    fn has_ended_unread(&self, host: usize, source: usize, run: u64) -> bool {
        let current = self.hosts[source].core.as_ref().map(|core| core.incarnation());
        Some(run) != current && !self.oracle.absences.has_read_run(host, source, run)
    }

    /// Whether a source is gone, and a broker may not have read it up to a goodbye.
    fn may_have_lost_to_retirement(&self, host: usize) -> bool {
        let is_unread = |source: usize| self.may_have_missed_end(host, source, self.hosts[source].incarnation);
        (0..self.hosts.len()).any(|source| self.is_discarded(source) && is_unread(source))
    }

    /// Checks rules 3 and 6 for the figures from which a broker's health is derived.
    fn check_health(&mut self, host: usize) -> Checked {
        let has_lost = |client: usize| self.clients[client].host == host && self.verdict(client).lost() > 0;
        let has_lost_by_log = |reader: &Reader| {
            reader.host == host && self.lacking(reader).any(|(_, it)| self.log(it.host).lost(it).is_some())
        };
        let may_have_lost = self.may_have_lost_events(host)
            || (0..self.clients.len()).any(has_lost)
            || self.readers.by_name.values().any(has_lost_by_log);
        let core = self.hosts[host].core.as_mut().ok_or("is down")?;
        let (counters, status) = (core.brief_status().counters, core.status_ext());
        require(may_have_lost || counters.gaps == status.counters.source_outages, "counts a false loss")?;
        require(status.problems.iter().all(|it| it.kind != "gap"), "still reports a delay")
    }

    /// Checks rules 1 and 5, and the rule for retirements.
    fn check_deliveries(&mut self, reader: &Reader) -> Result<(), String> {
        let is_foreign = |event| self.site_of_local(event).is_some_and(|site| !self.is_within(reader.host, site));
        let mut received = self.oracle.reliable.publications.iter().filter(|(number, _)| reader.model.has(**number));
        // A replay may have been at another broker.
        if let Some((number, _)) =
            received.find(|(_, event)| reader.plan.kind != ReaderKind::Replay && is_foreign(event))
        {
            return Err(format!("got publication {number}, which is local to another site"));
        }
        let is_reported = |event: &ReliableEvent| self.accepts_gap(reader, event) && is_reported_lost(reader, event);
        let missing: Vec<_> = self.lacking(reader).filter(|(_, event)| !is_reported(event)).collect();
        let checked = match missing.first().and_then(|&(number, first)| Some((number, first.id?, first))) {
            None => Ok(()),
            Some((number, id, first)) => {
                let count = missing.len();
                let kind = first.kind();
                let source = &self.hosts[first.host].name;
                let time = first.time.0;
                let is_silent = missing.iter().any(|(_, event)| !is_reported_lost(reader, event));
                let note = if is_silent { "" } else { "; a gap reports them, but no fault explains it" };
                Err(format!(
                    "missed {kind} publication {number} of {source} at {time} us, event {id}, and {count} in all{note}"
                ))
            }
        };
        let lacking = self.owed(reader).filter(|(number, event)| !reader.model.has(*number) && !is_reported(event));
        for loss in Vec::from_iter(lacking.filter_map(|(_, event)| self.undetectable_loss(reader, event))) {
            self.oracle.history.excuse(loss, 1);
        }
        for _ in 0..self.promised(reader).count() {
            self.oracle.history.count("reader_deliveries_required");
        }
        checked
    }

    /// The promised publications that a reader has not received.
    fn lacking(&self, reader: &Reader) -> impl Iterator<Item = (usize, &ReliableEvent)> {
        self.promised(reader).filter(|(number, _)| !reader.model.has(*number))
    }

    /// The publications that a reader must receive.
    pub(super) fn promised(&self, reader: &Reader) -> impl Iterator<Item = (usize, &ReliableEvent)> {
        let is_promised = |(number, event): &(usize, &ReliableEvent)| {
            reader.model.has(*number) || self.undetectable_loss(reader, event).is_none()
        };
        self.owed(reader).filter(is_promised)
    }

    /// The publications that a reader has subscribed to.
    fn owed(&self, reader @ Reader { plan, model, .. }: &Reader) -> impl Iterator<Item = (usize, &ReliableEvent)> {
        let is_owed = move |(number, event): &(usize, &ReliableEvent)| {
            model.is_owed(*number, event)
                && plan.filter.matches(&event.event)
                && !event.has_expired(self.now)
                && self.site_of_local(event).is_none_or(|site| self.is_owed_local(reader, event, site))
        };
        self.oracle.reliable.publications.iter().map(|(number, event)| (*number, event)).filter(is_owed)
    }

    /// Whether a reader must get an event that stays within a site.
    fn is_owed_local(&self, Reader { plan, host, .. }: &Reader, event: &ReliableEvent, site: usize) -> bool {
        let is_calm = event.is_calm && self.net.paths.joined(event.host, *host, event.time, event.time + LOCAL_TIME);
        *host == event.host && plan.kind != ReaderKind::Replay
            || !plan.kind.has_position() && is_calm && self.is_within(*host, site)
    }

    /// The excuse for a reader that lacks an event without a gap.
    fn undetectable_loss(&self, reader: &Reader, event: &ReliableEvent) -> Option<Undetectable> {
        let Reader { plan, model, host, .. } = reader;
        let is_hidden = |[from, to]: &[Time; 2]| (*from..=*to).contains(&event.time) && event.host != *host;
        if !plan.kind.is_stored() && !model.is_from_start() && self.hosts[*host].hidden_pauses.iter().any(is_hidden) {
            return Some(Undetectable::PauseBeforeFirstPeer);
        }
        // A replay by time keeps wall time, and a source cannot tell a clock that was set forward from a long downtime.
        let may_have_left_window = |it: &ReliableEvent| {
            let mut jumps = self.oracle.replays.clock_jumps.iter();
            matches!(plan.kind, ReaderKind::Replay | ReaderKind::Browser)
                && !plan.from_start
                && jumps.any(|jump| (jump.host == it.host || jump.has_archive) && jump.at >= it.time)
                && !model.has_earlier_of_source(it)
        };
        if event.is_durable {
            return may_have_left_window(event).then_some(Undetectable::ClockSetForward);
        }
        self.log(event.host).lacks_marker(event).then_some(Undetectable::MissingMarker)
    }

    /// Checks rule 3.
    fn check_caught_up(&self, reader @ Reader { plan, host, connection, .. }: &Reader) -> Checked {
        require(connection.id.is_some() && connection.requests.is_empty(), "still waits for a reply")?;
        require(reader.delays.is_empty(), "never learnt that a source is complete or lost")?;
        if !plan.kind.is_stored() {
            return require(connection.is_caught_up || !plan.kind.has_position(), "never caught up");
        }
        let mut listed = self.hosts[*host].core.iter().flat_map(|core| core.status_ext().durable);
        let info = listed.find(|it| *it.name == *plan.subscription()).ok_or("does not exist")?;
        require(!info.is_backfilling && !info.is_catching_up, "never caught up")?;
        require(info.delayed_sources == 0, "stays delayed")?;
        let may_have_lost = self.may_have_lost_events(*host);
        require(plan.kind != ReaderKind::Table || info.gaps == 0 || may_have_lost, "stays incomplete")?;
        require(info.waiting == 0, "keeps a backlog")
    }
}

/// Whether a reader has had the gap of a loss that includes an event.
pub(super) fn is_reported_lost(reader: &Reader, event: &ReliableEvent) -> bool {
    reader.model.gaps.open_for(event).any(|gap| !gap.is_unreachable() && event.is_in(&gap))
}
