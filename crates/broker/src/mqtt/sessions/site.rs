//! Client ids that belong to a site, and the problems that suggest that setting.
//!
//! A **site** is a leaf with [`ClientIds::Site`] and the leaves below it. That leaf grants the locks on client ids
//! itself, and leaves their sessions out of its announcements. Its first listing thus withdraws those that it has
//! announced before, and without the setting, they meet the network's sessions as after a partition. Other names, such
//! as those of the queues of shared subscriptions, still belong to the network.

use crate::context::Context;
use crate::journal::Journal;
use crate::{BrokerId, ClientIds, Problem, Time};
use enroute_types::session_name::is_of_client;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Evictions are counted in periods of this length, and a problem lasts this long after its last symptom.
const PERIOD: Duration = Duration::from_secs(300);
/// This many evictions in a period mean that two clients have one id. A client that moves causes only one.
const CONFLICT_EVICTIONS: u32 = 5;
/// The most names that are counted in a period.
const MAX_COUNTED_NAMES: usize = 4_096;

/// Whether this broker is the top of a site.
pub(super) fn is_site(cx: &Context) -> bool {
    cx.config.leaf && cx.config.client_ids == ClientIds::Site
}

/// Whether nothing about a name crosses this broker's uplink.
pub(super) fn stays_at_site(name: &str, cx: &Context) -> bool {
    is_site(cx) && is_of_client(name)
}

/// Forgets the other homes of client ids, which may be outside the site if the setting is new. The leaves below
/// announce their sessions again.
pub(super) fn forget_other_homes(journal: &mut Journal, cx: &mut Context) {
    for home in journal.directory().homes().collect::<Vec<_>>() {
        let directory = journal.directory();
        let is_current = |name: &str| directory.place(name, home).is_some_and(|place| !place.is_superseded());
        let names = directory.names_at(home).filter(|name| is_of_client(name) && is_current(name));
        for name in names.cloned().collect::<Vec<_>>() {
            journal.set_place(&name, home, None, cx);
        }
    }
}

/// The signs that network-wide client ids harm this broker's clients.
#[derive(Debug, Default)]
pub(super) struct Symptoms {
    evictions: BTreeMap<Arc<str>, u32>,
    period_end: Time,
    /// The latest conflict: its time, the session, and the brokers of the two clients.
    conflict: Option<(Time, Arc<str>, [BrokerId; 2])>,
    last_delay: Option<Time>,
}

impl Symptoms {
    /// Notes that a client at one of these brokers takes a session from a client at the other.
    pub(super) fn note_eviction(&mut self, name: &Arc<str>, brokers: [BrokerId; 2], now: Time) {
        if brokers[0] == brokers[1] || !is_of_client(name) {
            return;
        }
        if now >= self.period_end {
            self.evictions.clear();
            self.period_end = now + PERIOD;
        }
        if self.evictions.len() < MAX_COUNTED_NAMES || self.evictions.contains_key(name) {
            let count = self.evictions.entry(name.clone()).or_default();
            *count += 1;
            if *count >= CONFLICT_EVICTIONS {
                self.conflict = Some((now, name.clone(), brokers));
            }
        }
    }

    /// Notes that a client's claim has waited for other brokers in vain.
    pub(super) fn note_delay(&mut self, name: &str, cx: &Context) {
        if cx.config.leaf && !is_site(cx) && is_of_client(name) {
            self.last_delay = Some(cx.now);
        }
    }

    pub(super) fn problems(&self, now: Time) -> impl Iterator<Item = Problem> {
        let conflict = self.conflict.as_ref().filter(|(at, ..)| now < *at + PERIOD).map(|(_, name, [one, other])| {
            let name = name.replace(char::is_control, "\u{fffd}");
            Problem::new(
                "client_id_conflict",
                format!("clients at the brokers {one} and {other} keep taking the session '{name}' from each other"),
                "give each client its own id, or set client_ids = \"site\" at their leaf brokers",
            )
        });
        let delay = self.last_delay.filter(|at| now < *at + PERIOD).map(|_| {
            Problem::new(
                "connects_delayed",
                "MQTT clients were delayed or refused, because other brokers did not answer for their client ids",
                "check the uplink, or set client_ids = \"site\" so that connecting does not need it",
            )
        });
        conflict.into_iter().chain(delay)
    }
}
