//! The brokers that were recently refused because their releases are too old.

use crate::releases::{OLDEST_RELEASE, OWN_RELEASE};
use enroute_types::{BrokerId, Problem};
use std::collections::BTreeMap;
use std::time::Duration;

/// How long a refusal is remembered. A refused broker that keeps running dials again within this time.
const WINDOW: Duration = Duration::from_secs(3_600);
/// The most brokers that are remembered.
const MAX_BROKERS: usize = 4_096;
/// The most brokers that the problem names.
const MAX_NAMED: usize = 3;

/// A broker whose release is too old for a link.
#[derive(Clone, Debug)]
pub(crate) struct OldBroker {
    pub(crate) id: BrokerId,
    /// Its name and id.
    pub(crate) label: String,
    pub(crate) release: String,
}

impl OldBroker {
    /// The reason for the refusal, which both sides show. The label is near the end, because a long text is clipped.
    pub(crate) fn reason(&self) -> String {
        let OldBroker { label, release, .. } = self;
        format!(
            "release {release} is too old to link with release {OWN_RELEASE}: upgrade the broker {label} to \
             {OLDEST_RELEASE} or later"
        )
    }
}

/// The refused brokers, each with the time of its last attempt.
#[derive(Default)]
pub(super) struct OldBrokers(BTreeMap<BrokerId, (OldBroker, Duration)>);

impl OldBrokers {
    /// Records a refusal. Returns whether it is news, which neither a repetition nor one beyond the limit is.
    pub(super) fn record(&mut self, broker: OldBroker, now: Duration) -> bool {
        self.expire(now);
        if self.0.len() == MAX_BROKERS && !self.0.contains_key(&broker.id) {
            return false;
        }
        self.0.insert(broker.id, (broker, now)).is_none()
    }

    /// Forgets a broker that has linked, and so has been upgraded.
    pub(super) fn forget(&mut self, id: BrokerId) {
        self.0.remove(&id);
    }

    fn expire(&mut self, now: Duration) {
        self.0.retain(|_, (_, refused_at)| now < *refused_at + WINDOW);
    }

    /// The one problem for all of them.
    pub(super) fn problem(&mut self, now: Duration) -> Option<Problem> {
        self.expire(now);
        if self.0.is_empty() {
            return None;
        }
        let named = self.0.values().take(MAX_NAMED).map(|(it, _)| format!("{} runs {}", it.label, it.release));
        let mut list = Vec::from_iter(named).join(", ");
        if self.0.len() > MAX_NAMED {
            list += &format!(", and {} more", self.0.len() - MAX_NAMED);
        }
        let cause = format!("brokers were refused because they are too old to link with release {OWN_RELEASE}: {list}");
        let remedy =
            format!("upgrade them to {OLDEST_RELEASE} or later; until then, they can link only with older brokers");
        Some(Problem::new("broker_too_old", cause, remedy))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn site(number: u64) -> OldBroker {
        OldBroker { id: BrokerId(number), label: format!("site-{number}"), release: "0.1.5".into() }
    }

    #[test]
    fn each_broker_of_a_fleet_is_news_once() {
        let mut brokers = OldBrokers::default();
        let mut news_at = |now| (0..1_000).filter(|number| brokers.record(site(*number), now)).count();
        assert_eq!([Duration::ZERO, WINDOW / 2, WINDOW].map(&mut news_at), [1_000, 0, 0]);
        let cause = brokers.problem(WINDOW).unwrap().cause;
        assert!(cause.ends_with("site-2 runs 0.1.5, and 997 more"), "{cause}");
    }

    #[test]
    fn the_problem_ends_with_an_upgrade_or_with_the_attempts() {
        let mut brokers = OldBrokers::default();
        brokers.record(site(1), Duration::ZERO);
        brokers.record(site(2), Duration::ZERO);
        brokers.forget(BrokerId(1));
        assert!(brokers.problem(WINDOW / 2).unwrap().cause.ends_with(": site-2 runs 0.1.5"));
        assert!(brokers.problem(WINDOW).is_none());
    }
}
