//! The audit log of denied requests.

use enroute_filter::{Event, Filter};
use enroute_types::{Denial, Right};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// The most clients whose denials are counted separately.
const MAX_TRACKED_CLIENTS: usize = 1_024;
/// A client's count restarts after this long without a denial.
const QUIET_PERIOD: Duration = Duration::from_secs(60);
/// The most characters of a filter that are logged.
const MAX_FILTER_CHARS: usize = 1_000;

/// The number of recent denials and the time of the last one, by client and by whether they were publications.
type DenialCounts = BTreeMap<(Arc<str>, bool), (u64, Instant)>;

/// Counts denials. Of a series of denials for one client, it logs the 1st, the 10th, the 100th and so on.
#[derive(Debug, Default)]
pub(crate) struct Audit {
    publications: AtomicU64,
    subscriptions: AtomicU64,
    others: AtomicU64,
    recent: Mutex<DenialCounts>,
    /// By client and name. A client that tries many names must not displace the entries of `recent`.
    recent_names: Mutex<DenialCounts>,
}

/// The numbers of denied publications, subscriptions and other requests.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DenialTotals {
    pub(crate) publications: u64,
    pub(crate) subscriptions: u64,
    pub(crate) others: u64,
}

impl Audit {
    /// Records a denial. `client` is the number of the client, or of a leaf broker's link. The event or filter shows
    /// what was attempted. Only an event's attribute names are logged, never its values.
    pub(crate) fn denied(&self, denial: &Denial, client: u64, event: Option<&Event>, filter: Option<&Filter>) {
        let (count, right) = match denial.right {
            Right::Publish => (&self.publications, "publish"),
            Right::Subscribe => (&self.subscriptions, "subscribe"),
            _ => (&self.others, "admin"),
        };
        count.fetch_add(1, Ordering::Relaxed);
        let Some(times) = self.count_to_log(denial) else { return };
        let attributes = event.map(|event| event.attributes().map(|(name, _)| name).collect::<Vec<_>>().join(", "));
        let filter = filter.map(|filter| format!("{filter:#}").chars().take(MAX_FILTER_CHARS).collect::<String>());
        tracing::warn!(
            target: "enroute::audit",
            peer = &*denial.client,
            client,
            rule = denial.rule.as_deref(),
            right,
            filter,
            attributes,
            times,
            "refused"
        );
    }

    /// Records that a client was refused a name that it does not own. Each name is a series of its own, because the log
    /// is the only place in which an operator sees those of MQTT clients.
    pub(crate) fn denied_name(&self, denial: &Denial, client: u64, name: &str) {
        self.others.fetch_add(1, Ordering::Relaxed);
        let Some(times) = self.count_name_to_log(denial, name) else { return };
        let peer = &*denial.client;
        let rule = denial.rule.as_deref();
        tracing::warn!(target: "enroute::audit", peer, client, rule, right = "owns", name, times, "refused");
    }

    fn count_to_log(&self, denial: &Denial) -> Option<u64> {
        Audit::count(&mut self.recent.lock(), (denial.client.clone(), denial.right == Right::Publish))
    }

    fn count_name_to_log(&self, denial: &Denial, name: &str) -> Option<u64> {
        let series = format!("{} {name:.MAX_FILTER_CHARS$}", denial.client);
        Audit::count(&mut self.recent_names.lock(), (series.into(), false))
    }

    /// Counts a denial, and returns the count of its series if this one should be logged.
    fn count(recent: &mut DenialCounts, key: (Arc<str>, bool)) -> Option<u64> {
        let now = Instant::now();
        if recent.len() >= MAX_TRACKED_CLIENTS && !recent.contains_key(&key) {
            recent.retain(|_, (_, last)| now - *last < QUIET_PERIOD);
        }
        // When the table is full, all further clients share one entry.
        let key =
            if recent.len() >= MAX_TRACKED_CLIENTS && !recent.contains_key(&key) { ("".into(), key.1) } else { key };
        let (times, last) = recent.entry(key).or_insert((0, now));
        *times = if now - *last < QUIET_PERIOD { *times + 1 } else { 1 };
        *last = now;
        (10_u64.pow(times.ilog10()) == *times).then_some(*times)
    }

    pub(crate) fn counts(&self) -> DenialTotals {
        DenialTotals {
            publications: self.publications.load(Ordering::Relaxed),
            subscriptions: self.subscriptions.load(Ordering::Relaxed),
            others: self.others.load(Ordering::Relaxed),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_denials_are_logged_at_powers_of_ten() {
        let audit = Audit::default();
        let denial = |client: &str| Denial::new(client.into(), None, Right::Publish);
        let written: Vec<u64> = (0..2_000).filter_map(|_| audit.count_to_log(&denial("a"))).collect();
        assert_eq!((written, audit.count_to_log(&denial("b"))), (vec![1, 10, 100, 1_000], Some(1)));
        for client in 0..5_000 {
            audit.count_to_log(&denial(&client.to_string()));
        }
        assert!(audit.recent.lock().len() <= MAX_TRACKED_CLIENTS + 2);
    }

    #[test]
    fn each_refused_name_is_logged() {
        let audit = Audit::default();
        let denial = Denial::new("a".into(), None, Right::Operate);
        let logged = ["invoices", "workers", "invoices"].map(|name| audit.count_name_to_log(&denial, name));
        assert_eq!(logged, [Some(1), Some(1), None]);
    }
}
