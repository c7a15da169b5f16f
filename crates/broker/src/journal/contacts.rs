//! The other brokers that have durable events or durable subscriptions, remembered across restarts.
//!
//! A replay has to report a source that is down, also if this broker has restarted since it last saw that source.
//! Likewise, a list of all subscriptions has to report a home that is down. A broker without a log has nowhere to
//! record them, and knows only those of its current incarnation.

use super::Journal;
use super::commit::OnCommit;
use super::entry::LogRecord;
use super::ledger::Ledger;
use crate::common::FOREVER;
use crate::context::{Context, Timer};
use crate::envelope::{Origin, PositionKind, Stream};
use crate::overlay::interest::Network;
use crate::{BrokerId, Position, RetentionPolicy, Time};
use std::collections::BTreeMap;
use std::time::Duration;

/// A broker counts as retired after this running time without contact, and then causes no further errors.
pub(crate) const RETIREMENT_TIME: Duration = Duration::from_secs(7 * 86_400);
/// The interval at which the log records that a broker is still in contact.
pub(crate) const CONTACT_INTERVAL: Duration = Duration::from_secs(86_400);

/// The running time for which the events of an absent source are expected. A fleet that keeps events for longer than
/// [`RETIREMENT_TIME`] plans such absences.
pub(crate) fn expected_time(cx: &Context) -> Duration {
    cx.config.history_age.unwrap_or_default().clamp(RETIREMENT_TIME, FOREVER)
}

/// Whether a source is no longer expected.
pub(crate) fn is_retired(last_contact: Time, cx: &Context) -> bool {
    cx.uptime().since(last_contact) >= expected_time(cx)
}

fn is_home_retired(last_contact: Time, cx: &Context) -> bool {
    cx.uptime().since(last_contact) >= RETIREMENT_TIME
}

fn needs_record(last_contact: Option<&Time>, cx: &Context) -> bool {
    last_contact.is_none_or(|at| cx.uptime().since(*at) >= CONTACT_INTERVAL)
}

impl Journal {
    /// The sources that the log has recorded.
    pub(crate) fn remembered_sources(&self, cx: &Context) -> impl Iterator<Item = BrokerId> {
        self.ledger.sources.keys().copied().filter(|source| self.remembers_source(*source, cx))
    }

    /// Whether a broker is one of those.
    pub(crate) fn remembers_source(&self, source: BrokerId, cx: &Context) -> bool {
        self.ledger.sources.get(&source).is_some_and(|seen| !is_retired(*seen, cx)) && !self.is_retired(source)
    }

    /// The running time since an absent source was retired, or has outlasted the time for which it was expected.
    pub(crate) fn dismissed_for(&self, source: BrokerId, cx: &Context) -> Duration {
        let silence = || self.ledger.sources.get(&source).map(|seen| cx.uptime().since(*seen)).unwrap_or_default();
        match self.roster_record(source) {
            Some(record) if self.is_retired(source) => record.known_for(cx),
            Some(record) => record.age(cx).saturating_sub(record.expected_time(cx)),
            None => silence().saturating_sub(expected_time(cx)),
        }
    }

    /// The core brokers that have had durable subscriptions, and are unreachable but not retired.
    pub(crate) fn absent_homes(&self, net: &Network) -> Vec<BrokerId> {
        let homes =
            self.ledger.homes.iter().filter(|(_, seen)| !is_home_retired(**seen, &net.cx)).map(|(home, _)| *home);
        homes.filter(|home| net.router.topology().route(*home).is_none() && !self.has_left_core(*home)).collect()
    }

    /// Whether a core broker has had durable subscriptions, and is not retired.
    pub(crate) fn is_home(&self, broker: BrokerId, cx: &Context) -> bool {
        self.ledger.homes.get(&broker).is_some_and(|seen| !is_home_retired(*seen, cx)) && !self.has_left_core(broker)
    }

    pub(crate) fn note_home_in_contact(&mut self, home: BrokerId, cx: &mut Context) {
        cx.timers.start(Timer::RecordContacts, cx.now + CONTACT_INTERVAL);
        if !needs_record(self.ledger.homes.get(&home), cx) {
            return;
        }
        self.ledger.homes.insert(home, cx.uptime());
        if self.check_log().is_ok() {
            self.append(&LogRecord::HomeSeen { home, at: cx.uptime() }, None, OnCommit::Nothing, cx);
        }
    }

    /// Records a source, as soon as the log has begun.
    pub(crate) fn note_source(&mut self, source: BrokerId, cx: &mut Context) {
        cx.timers.start(Timer::RecordContacts, cx.now + CONTACT_INTERVAL);
        self.unrecorded_sources.insert(source);
        if self.stored.is_set() {
            self.record_sources(cx);
        } else if self.roster_record(source).is_some_and(|record| record.entry.is_leaf()) {
            // Until the hello of a leaf arrives, only its durable events show that it has a log.
            self.record_roster(cx);
        }
    }

    pub(crate) fn record_sources(&mut self, cx: &mut Context) {
        while let Some(source) = self.unrecorded_sources.pop_first() {
            if needs_record(self.ledger.sources.get(&source), cx) {
                self.append(&LogRecord::SourceSeen { source, at: cx.uptime() }, None, OnCommit::Nothing, cx);
            }
        }
    }

    /// Leaves the retired brokers out of the next checkpoint, unless a cursor would make them look like new sources.
    pub(super) fn drop_retired(&mut self, offsets: &BTreeMap<Origin, Position>, cx: &Context) {
        let Ledger { sources, homes, lineage, .. } = &mut self.ledger;
        sources.retain(|source, seen| !is_retired(*seen, cx) || offsets.contains_key(&(*source, Stream::Durable)));
        lineage
            .trails
            .retain(|source, _| sources.contains_key(source) || offsets.contains_key(&(*source, Stream::Durable)));
        homes.retain(|_, seen| !is_home_retired(*seen, cx));
    }

    /// Starts to keep events for a broker that has announced a durable subscription, also while it is unreachable.
    pub(crate) fn note_remote_home(&mut self, broker: BrokerId, cx: &mut Context) {
        let is_new = !self.ledger.remote_homes.contains_key(&broker);
        if is_new && cx.config.retention == RetentionPolicy::Refuse && self.check_log().is_ok() {
            self.append(&LogRecord::RemoteHome(broker), None, OnCommit::Nothing, cx);
        }
    }
}
