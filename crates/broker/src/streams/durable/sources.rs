//! The other brokers that have durable events or durable subscriptions, remembered across restarts.
//!
//! A replay has to report a source that is down, also if this broker has restarted since it last saw that source.
//! Likewise, a list of all subscriptions has to report a home that is down. A broker without a log has nowhere to
//! record them, and knows only those of its current incarnation.

use super::ledger::Ledger;
use super::{LogRecord, OnCommit, Storage};
use crate::context::{Context, Timer};
use crate::envelope::Stream;
use crate::interest::Network;
use crate::streams::Streams;
use crate::{BrokerId, Position, Time};
use std::time::Duration;

/// A broker counts as retired after this running time without contact, and then causes no further gaps or errors.
const RETIREMENT_TIME: Duration = Duration::from_secs(7 * 86_400);
/// The interval at which the log records that a broker is still in contact.
const CONTACT_INTERVAL: Duration = Duration::from_secs(86_400);

fn is_retired(last_contact: Time, cx: &Context) -> bool {
    cx.uptime().since(last_contact) >= RETIREMENT_TIME
}

fn needs_record(last_contact: Option<&Time>, cx: &Context) -> bool {
    last_contact.is_none_or(|at| cx.uptime().since(*at) >= CONTACT_INTERVAL)
}

impl Storage {
    /// The sources that the log has recorded.
    pub(crate) fn remembered_sources(&self, cx: &Context) -> impl Iterator<Item = BrokerId> {
        self.ledger.sources.iter().filter(|(_, seen)| !is_retired(**seen, cx)).map(|(source, _)| *source)
    }

    /// The brokers that have had durable subscriptions, and are unreachable but not retired.
    pub(super) fn absent_homes(&self, net: &Network) -> Vec<BrokerId> {
        let homes = self.ledger.homes.iter().filter(|(_, seen)| !is_retired(**seen, &net.cx)).map(|(home, _)| *home);
        homes.filter(|home| net.router.topology().route(*home).is_none()).collect()
    }

    pub(super) fn note_home_in_contact(&mut self, home: BrokerId, cx: &mut Context) {
        cx.timers.start(Timer::RecordContacts, cx.now + CONTACT_INTERVAL);
        if !needs_record(self.ledger.homes.get(&home), cx) {
            return;
        }
        self.ledger.homes.insert(home, cx.uptime());
        if self.check_log().is_ok() {
            self.append(&LogRecord::HomeSeen { home, at: cx.uptime() }, None, OnCommit::Nothing, cx);
        }
    }

    /// Starts the time until the retirement of a source whose position comes from a log of release 0.1.1.
    pub(crate) fn note_absent_source(&mut self, source: BrokerId, cx: &mut Context) {
        if !self.ledger.sources.contains_key(&source) {
            self.note_source(source, cx);
        }
    }

    /// Records a source, as soon as the log has begun.
    pub(crate) fn note_source(&mut self, source: BrokerId, cx: &mut Context) {
        cx.timers.start(Timer::RecordContacts, cx.now + CONTACT_INTERVAL);
        self.unrecorded_sources.insert(source);
        if self.stored != Position::default() {
            self.record_sources(cx);
        }
    }

    pub(super) fn record_sources(&mut self, cx: &mut Context) {
        while let Some(source) = self.unrecorded_sources.pop_first() {
            if needs_record(self.ledger.sources.get(&source), cx) {
                self.append(&LogRecord::SourceSeen { source, at: cx.uptime() }, None, OnCommit::Nothing, cx);
            }
        }
    }
}

impl Streams {
    /// Whether replays no longer expect a source. Its cursor stays, so that its return causes no duplicates.
    pub(crate) fn is_source_retired(&self, source: BrokerId, cx: &Context) -> bool {
        let Some(cursor) = self.cursors.get(&(source, Stream::Durable)) else { return false };
        let given_up_at = cursor.is_given_up.then_some(cursor.given_up_at);
        let is_absent = cursor.is_given_up || cursor.invitation() == Position::default();
        let last_contact = self.storage.ledger.sources.get(&source).copied().or(given_up_at);
        is_absent && last_contact.is_some_and(|at| is_retired(at, cx))
    }

    /// Records the sources and homes that are in contact now.
    pub(crate) fn record_contacts(&mut self, net: &mut Network) {
        net.cx.timers.set(Timer::RecordContacts, Some(net.cx.now + CONTACT_INTERVAL));
        let Ledger { sources, homes, .. } = &self.storage.ledger;
        let is_source = |source: &BrokerId| self.is_source_reachable((*source, Stream::Durable), net);
        let is_home = |it: &BrokerId| net.router.topology().route(*it).is_some() && self.storage.homes.has_any(*it);
        let sources: Vec<BrokerId> = sources.keys().copied().filter(is_source).collect();
        let homes: Vec<BrokerId> = homes.keys().copied().filter(is_home).collect();
        for source in sources {
            self.storage.note_source(source, &mut net.cx);
        }
        for home in homes {
            self.storage.note_home_in_contact(home, &mut net.cx);
        }
    }

    /// Leaves the retired brokers out of the next checkpoint, unless a cursor would make them look like new sources.
    pub(super) fn drop_retired(&mut self, cx: &Context) {
        let Ledger { sources, homes, lineage, .. } = &mut self.storage.ledger;
        sources.retain(|source, seen| !is_retired(*seen, cx) || self.cursors.contains_key(&(*source, Stream::Durable)));
        lineage.trails.retain(|source, _| sources.contains_key(source));
        homes.retain(|_, seen| !is_retired(*seen, cx));
    }
}
