//! The stored entries of the [roster](crate::streams::roster). A broker without a log keeps them in memory.

use super::Journal;
use super::commit::OnCommit;
use super::contacts::{CONTACT_INTERVAL, RETIREMENT_TIME, expected_time};
use super::entry::LogRecord;
use super::ledger::Ledger;
use super::notes::Note;
use crate::context::{Context, Timer};
use crate::envelope::{Goodbye, PositionKind, RosterEntry, RosterState, Stream};
use crate::overlay::interest::Network;
use crate::{BrokerId, Time};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// An entry, and the running time at which it had its age.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RosterRecord {
    pub(crate) entry: RosterEntry,
    at: Time,
}

impl RosterRecord {
    /// The time since the last recorded contact.
    pub(crate) fn age(&self, cx: &Context) -> Duration {
        self.entry.age.saturating_add(self.known_for(cx))
    }

    /// The running time since this broker recorded the entry.
    pub(crate) fn known_for(&self, cx: &Context) -> Duration {
        cx.uptime().since(self.at)
    }

    pub(crate) fn is_online(&self, net: &Network) -> bool {
        let RosterEntry { hub, state, .. } = self.entry;
        let is_reachable = hub == net.cx.identity.id || net.router.topology().route(hub).is_some();
        is_reachable && (state == RosterState::Connected || !self.entry.is_leaf())
    }

    /// Whether it is retired or a leaf, so that no source keeps events for it as a home.
    fn has_left_core(&self) -> bool {
        self.entry.state == RosterState::Retired || self.entry.is_leaf()
    }

    /// The time for which an absent broker is still expected.
    pub(crate) fn expected_for(&self, cx: &Context) -> Duration {
        match self.entry.state {
            RosterState::Retired => Duration::ZERO,
            _ => self.expected_time(cx).saturating_sub(self.age(cx)),
        }
    }

    /// The length of the longest absence that is no loss. A broker without a log cannot sleep.
    pub(super) fn expected_time(&self, cx: &Context) -> Duration {
        if self.entry.is_transient { RETIREMENT_TIME } else { expected_time(cx) }
    }
}

impl Ledger {
    pub(super) fn apply_roster(&mut self, record: &RosterRecord) {
        let entry = &record.entry;
        let has_left_core = record.has_left_core();
        if has_left_core || entry.final_goodbye().is_some_and(|goodbye| goodbye.durable_subscriptions == 0) {
            self.homes.remove(&entry.id);
        }
        if has_left_core {
            self.remote_homes.remove(&entry.id);
        }
        self.roster.insert(entry.id, record.clone());
    }
}

impl Journal {
    pub(crate) fn roster_record(&self, broker: BrokerId) -> Option<&RosterRecord> {
        self.ledger.roster.get(&broker)
    }

    /// The goodbye of a broker that has not been connected since.
    pub(crate) fn goodbye_of(&self, broker: BrokerId) -> Option<Goodbye> {
        self.roster_record(broker)?.entry.final_goodbye()
    }

    /// Whether an operator has retired a broker.
    pub(crate) fn is_retired(&self, broker: BrokerId) -> bool {
        self.roster_record(broker).is_some_and(|record| record.entry.state == RosterState::Retired)
    }

    /// Whether a broker is retired or a leaf.
    pub(crate) fn has_left_core(&self, broker: BrokerId) -> bool {
        self.roster_record(broker).is_some_and(RosterRecord::has_left_core)
    }

    /// The brokers that were retired within the time for which an absent leaf is expected.
    pub(crate) fn recently_retired(&self, cx: &Context) -> impl Iterator<Item = BrokerId> {
        let retired = self.ledger.roster.values().filter(|it| it.entry.state == RosterState::Retired);
        retired.filter(|it| cx.uptime().since(it.at) < expected_time(cx)).map(|it| it.entry.id)
    }

    /// Stores an entry. A full roster drops the broker that has been absent for longest, or else returns false.
    pub(crate) fn put_roster_entry(&mut self, entry: RosterEntry, cx: &mut Context) -> bool {
        let roster = &mut self.ledger.roster;
        if roster.len() >= cx.config.brokers && !roster.contains_key(&entry.id) {
            let absent = roster.values().filter(|it| it.entry.state != RosterState::Connected);
            let Some(oldest) = absent.max_by_key(|it| it.age(cx)).map(|it| it.entry.id) else { return false };
            roster.remove(&oldest);
            self.unrecorded_roster.remove(&oldest);
            self.ledger.notes.profiles.remove(&oldest);
        }
        cx.timers.start(Timer::RecordContacts, cx.now + CONTACT_INTERVAL);
        // An empty log takes no space, and neither core brokers nor leaves without a log are a reason to begin it.
        let may_have_log = !entry.is_transient && !entry.precedes_hello();
        let begins_log = (entry.is_leaf() && may_have_log) || entry.state == RosterState::Retired;
        // Each start writes this broker's own entry again.
        self.unrecorded_roster.extend(Some(entry.id).filter(|id| *id != cx.identity.id));
        self.ledger.apply_roster(&RosterRecord { entry, at: cx.uptime() });
        if begins_log || self.last_appended().is_set() {
            self.record_roster(cx);
        }
        true
    }

    /// Stores this broker's last entry. Its later runs show the goodbye to the readers that have missed it.
    pub(crate) fn store_own_goodbye(&mut self, entry: RosterEntry, cx: &mut Context) {
        if self.records_lineage() {
            let record = RosterRecord { entry, at: cx.uptime() };
            self.append(&LogRecord::Roster(Box::new(record)), None, OnCommit::Nothing, cx);
        }
    }

    /// Appends the profiles and entries that the log lacks, if its format allows that.
    pub(crate) fn record_roster(&mut self, cx: &mut Context) {
        while self.records_lineage()
            && let Some(leaf) = self.unrecorded_profiles.pop_first()
        {
            if let Some(profile) = self.profile(leaf) {
                self.append_note(&Note::Profile(leaf, Box::new(profile.clone())), cx);
            }
        }
        while self.records_lineage()
            && let Some(broker) = self.unrecorded_roster.pop_first()
        {
            if let Some(record) = self.ledger.roster.get(&broker) {
                self.append(&LogRecord::Roster(Box::new(record.clone())), None, OnCommit::Nothing, cx);
            }
        }
    }

    /// Notes the last contact with the brokers whose hubs have just become unreachable.
    pub(crate) fn note_vanished_hubs(&mut self, hubs: &[BrokerId], cx: &Context) {
        for RosterRecord { entry, at } in self.ledger.roster.values_mut() {
            if entry.state == RosterState::Connected && hubs.contains(&entry.hub) {
                (entry.age, *at) = (Duration::ZERO, cx.uptime());
            }
        }
    }

    /// The brokers without a log that are long gone, and whose reliable events have expired.
    pub(crate) fn departed_brokers(&self, net: &Network) -> Vec<BrokerId> {
        let absent = self.ledger.roster.values().filter(|it| it.entry.is_transient && !it.is_online(net));
        let limit = RETIREMENT_TIME.max(net.cx.config.stream_age.saturating_mul(2));
        absent.filter(|it| it.age(&net.cx) >= limit).map(|it| it.entry.id).collect()
    }

    /// Leaves a departed broker out of the next checkpoint.
    pub(crate) fn forget_broker(&mut self, broker: BrokerId) {
        self.unrecorded_roster.remove(&broker);
        self.ledger.roster.remove(&broker);
        self.ended_runs.remove(&broker);
        self.ledger.notes.profiles.remove(&broker);
        self.ledger.notes.partial_outages.remove(&(broker, Stream::Reliable));
        self.ledger.offsets.remove(&(broker, Stream::Reliable));
        let map = &mut self.ledger.retained;
        map.forget_peer(broker);
        // It may still be running somewhere, with copies of messages that have been deleted since.
        if map.head().is_set() {
            map.progress.note_former_peer();
        }
    }

    /// Records the contact with the brokers that are online.
    pub(crate) fn refresh_roster(&mut self, net: &mut Network) {
        let roster = &self.ledger.roster;
        let online = roster.values().filter(|it| it.entry.state == RosterState::Connected && it.is_online(net));
        for entry in online.map(|it| it.entry.clone()).collect::<Vec<_>>() {
            self.put_roster_entry(RosterEntry { age: Duration::ZERO, ..entry }, &mut net.cx);
        }
    }
}
