//! Counts connections, streams and consumers against their limits, and reports the limits that are reached.

mod http;
mod in_flight;
mod users;

pub(crate) use http::{HttpQuotas, StreamKind, StreamPermit};
pub(crate) use in_flight::InFlight;
pub(crate) use users::UserQuotas;

use enroute_types::Problem;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

/// For this long after a limit was reached, the broker is degraded and logs no further warning about it.
const PROBLEM_WINDOW: Duration = Duration::from_secs(60);
/// The interval at which a waiting connection checks whether a reload has raised its limit.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The number of things of one kind that are in use. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Quota(Arc<Usage>);

#[derive(Default)]
struct Usage {
    count: AtomicUsize,
    released: Notify,
}

/// One unit of a [`Quota`]. Dropping it returns the unit.
pub(crate) struct Permit(Arc<Usage>);

impl Quota {
    /// Takes a unit, unless `limit` are in use.
    pub(crate) fn try_take(&self, limit: usize) -> Option<Permit> {
        let add = |count| (count < limit).then(|| count + 1);
        self.0.count.try_update(Ordering::AcqRel, Ordering::Acquire, add).ok()?;
        Some(Permit(Arc::clone(&self.0)))
    }

    /// Repeats an attempt to take a unit until it succeeds.
    pub(crate) async fn wait_for<P>(&self, attempt: impl Fn(&Quota) -> Option<P>) -> P {
        loop {
            let released = self.0.released.notified();
            if let Some(permit) = attempt(self) {
                return permit;
            }
            let _ = timeout(RECHECK_INTERVAL, released).await;
        }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.0.count.fetch_sub(1, Ordering::AcqRel);
        self.0.released.notify_waiters();
    }
}

/// The limits that have recently turned a client away, by the name of their setting. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct ReachedLimits(Arc<Mutex<BTreeMap<&'static str, Reached>>>);

struct Reached {
    limit: usize,
    at: Instant,
    logged_at: Instant,
}

impl ReachedLimits {
    /// Records that a client was refused or has to wait.
    pub(crate) fn record(&self, setting: &'static str, limit: usize) {
        let (mut all, at) = (self.0.lock(), Instant::now());
        let logged_at = all.get(setting).map(|it| it.logged_at).filter(|logged_at| at < *logged_at + PROBLEM_WINDOW);
        all.insert(setting, Reached { limit, at, logged_at: logged_at.unwrap_or(at) });
        drop(all);
        if logged_at.is_none() {
            tracing::warn!(setting, limit, "new clients wait or are refused, because the gateway has reached a limit");
        }
    }

    /// Returns the health problems at a given time.
    pub(crate) fn problems(&self, now: Instant) -> Vec<Problem> {
        let describe = |(setting, Reached { limit, .. }): (&&str, &Reached)| {
            Problem::new(
                "client_limit",
                format!("clients had to wait or were refused, because `{setting}` is {limit}"),
                "raise that setting and reload the broker, or move clients to other brokers",
            )
        };
        self.0.lock().iter().filter(|(_, reached)| now < reached.at + PROBLEM_WINDOW).map(describe).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reached_limit_is_one_problem_for_a_minute() {
        let (reached, before) = (ReachedLimits::default(), Instant::now());
        reached.record("max", 1);
        reached.record("max", 2);
        let causes: Vec<_> = reached.problems(before).into_iter().map(|problem| problem.cause).collect();
        assert!(matches!(&causes[..], [cause] if cause.ends_with("`max` is 2")), "{causes:?}");
        assert_eq!(reached.problems(Instant::now() + PROBLEM_WINDOW), []);
    }
}
