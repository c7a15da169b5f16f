//! Which other brokers are the home of which durable subscription.
//!
//! A broker announces a name when it creates or deletes the subscription, and all its names to a broker that becomes
//! reachable. The others remember the hashes in memory. That lets them refuse to create a second subscription while the
//! home is unreachable, and lets two homes of one name find each other.
//!
//! An [`Announcement`] travels as a [lookup](super::lookup).

use super::lower::Lower;
use super::schedule::{Schedule, Task};
use crate::BrokerId;
use crate::common::invariants::{Checked, ensure};
use crate::context::{Context, Timer};
use crate::envelope::{Announcement, LookupMessage, SESSIONS_NAME, Stream, name_hash};
use crate::journal::{CONTACT_INTERVAL, Journal, Ledger};
use crate::overlay::interest::Network;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

/// The most names that are remembered of all other brokers together.
const MAX_KNOWN: usize = 1 << 20;
/// Names are announced in batches of this size, with this pause before each.
const BATCH_SIZE: usize = 256;
const BATCH_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
pub(super) struct Homes {
    /// The hashes of other brokers' names.
    known: BTreeSet<(u64, BrokerId)>,
    /// The brokers to which all names are being announced, each with the last name sent.
    progress: BTreeMap<BrokerId, Option<Arc<str>>>,
}

pub(super) fn send_query(number: u64, name: &str, to: &BTreeSet<BrokerId>, net: &mut Network) {
    if !to.is_empty() && net.interest.uplink.is_none() {
        let query = LookupMessage::Query { number, name: name.into() };
        net.router.send_control(to.iter().copied().collect(), query.to_bytes(), &mut net.cx);
    }
}

fn announce(name: &str, is_home: bool, to: &BTreeSet<BrokerId>, net: &mut Network) {
    send_query(Announcement { name_hash: name_hash(name), is_home }.number(), name, to, net);
}

impl Homes {
    pub(super) fn check_invariants(&self, schedule: &Schedule) -> Checked {
        ensure!(self.progress.is_empty() || schedule.has(&Task::Announce), "the announcement of names has stopped");
        Ok(())
    }

    /// The other brokers that are known to have a subscription.
    pub(super) fn of(&self, name: &str) -> impl Iterator<Item = BrokerId> {
        let hash = name_hash(name);
        self.known.range((hash, BrokerId(0))..=(hash, BrokerId(u64::MAX))).map(|(_, broker)| *broker)
    }

    pub(super) fn has(&self, name_hash: u64, broker: BrokerId) -> bool {
        self.known.contains(&(name_hash, broker))
    }

    pub(super) fn has_any(&self, broker: BrokerId) -> bool {
        self.known.iter().any(|(_, home)| *home == broker)
    }

    /// Records whether a broker has a subscription.
    pub(super) fn learn(&mut self, name: &str, broker: BrokerId, is_home: bool) {
        self.set(name_hash(name), broker, is_home);
    }

    pub(super) fn on_announcement(&mut self, announcement: Announcement, broker: BrokerId) {
        self.set(announcement.name_hash, broker, announcement.is_home);
    }

    fn set(&mut self, hash: u64, broker: BrokerId, is_home: bool) {
        if !is_home {
            self.known.remove(&(hash, broker));
        } else if self.known.len() < MAX_KNOWN {
            self.known.insert((hash, broker));
        }
    }

    /// Starts to announce all names to a broker that has become reachable.
    pub(super) fn announce_to(&mut self, broker: BrokerId, schedule: &mut Schedule, cx: &mut Context) {
        if self.progress.is_empty() {
            schedule.add(cx.now + BATCH_INTERVAL, Task::Announce, cx);
        }
        self.progress.insert(broker, None);
    }

    /// Announces the next batch of names. `has_sessions` is whether stored sessions have subscriptions.
    pub(super) fn announce_some(
        &mut self,
        has_sessions: bool,
        schedule: &mut Schedule,
        journal: &Journal,
        net: &mut Network,
    ) {
        for (broker, last) in std::mem::take(&mut self.progress) {
            if net.router.topology().route(broker).is_none() {
                continue;
            }
            if last.is_none() && has_sessions {
                announce(SESSIONS_NAME, true, &[broker].into(), net);
            }
            let rest = (last.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
            let names = journal.ledger().subscriptions.range::<Arc<str>, _>(rest).map(|(name, _)| name.clone());
            let mut names: Vec<Arc<str>> = names.take(BATCH_SIZE).collect();
            for name in &names {
                announce(name, true, &[broker].into(), net);
            }
            if names.len() == BATCH_SIZE {
                self.progress.insert(broker, names.pop());
            }
        }
        if !self.progress.is_empty() {
            schedule.add(net.cx.now + BATCH_INTERVAL, Task::Announce, &mut net.cx);
        }
    }

    /// The subscriptions of this broker that a reachable broker has too.
    pub(super) fn second_homes(&self, journal: &Journal, net: &Network) -> Vec<(Arc<str>, BrokerId)> {
        let is_reachable = |broker: &BrokerId| net.router.topology().route(*broker).is_some();
        let rival = |name: &Arc<str>| Some((name.clone(), self.of(name).find(is_reachable)?));
        journal.ledger().subscriptions.keys().filter_map(rival).collect()
    }

    /// Frees the names of a retired broker's subscriptions.
    pub(super) fn forget(&mut self, broker: BrokerId) {
        self.known.retain(|(_, home)| *home != broker);
    }

    /// Records the sources and homes that are in contact now.
    pub(super) fn record_contacts(&self, lower: &mut Lower, net: &mut Network) {
        net.cx.timers.set(Timer::RecordContacts, Some(net.cx.now + CONTACT_INTERVAL));
        lower.journal.refresh_roster(net);
        let Ledger { sources, homes, .. } = lower.journal.ledger();
        let is_source =
            |source: &BrokerId| lower.readers.is_source_reachable((*source, Stream::Durable), lower.sources, net);
        let is_home = |it: &BrokerId| net.router.topology().route(*it).is_some() && self.has_any(*it);
        let sources: Vec<BrokerId> = sources.keys().copied().filter(is_source).collect();
        let homes: Vec<BrokerId> = homes.keys().copied().filter(is_home).collect();
        for source in sources {
            lower.journal.note_source(source, &mut net.cx);
        }
        for home in homes {
            lower.journal.note_home_in_contact(home, &mut net.cx);
        }
    }
}

/// Tells all reachable brokers that a subscription exists here, or has been deleted.
pub(crate) fn announce_home(name: &str, exists: bool, net: &mut Network) {
    let others = net.router.topology().reachable().collect();
    announce(name, exists, &others, net);
}
