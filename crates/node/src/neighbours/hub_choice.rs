//! The hubs that a site dials, once its operator has signed a list for it. It does no I/O.
//!
//! 1. A site dials its **proven** list, and then the addresses of its setting `leaf`, which it never forgets.
//! 2. An attempt to use a new list counts as failed from its start, so that a power cut leads back to rule 1.
//! 3. A list is proven once it has led to a path, and the address that has worked goes first.
//! 4. A list that has failed is tried again after a day, by the clock of the hubs, and only on a link that has lasted. A
//!    site that wakes briefly once a day would otherwise lose every wake.
//! 5. A site that has fallen back to its setting counts as following no list, so its hub offers the list again. Those hubs
//!    have just failed, so that is a retry as in rule 4. They have worked before, so it is repeated after an hour.

use crate::invitation::{DAY, HubList};
use libp2p::Multiaddr;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The age of a link before a failed list is offered on it again.
const RETRY_LINK_AGE: Duration = Duration::from_mins(2);
/// The seconds between two attempts to return to a proven list.
const RETURN_INTERVAL: u64 = 3_600;

/// A site's report on its lists. Each list is identified by its time of issue, and 0 stands for none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Progress {
    /// The list through which it is linked.
    #[serde(skip_serializing_if = "is_zero")]
    pub(crate) current: u64,
    /// The proven list, while the site has fallen back from it.
    #[serde(skip_serializing_if = "is_zero")]
    pub(crate) left: u64,
    /// The last list that has failed, and the time of that attempt in seconds since 1970.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) failed: Option<(u64, u64)>,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

impl Progress {
    /// Whether a hub offers a list now, on a link of this age.
    pub(crate) fn is_due(&self, list: &HubList, now: u64, link_age: Duration) -> bool {
        let is_retry = self.left == list.issued_ms || self.failed.is_some_and(|(failed, _)| failed == list.issued_ms);
        self.wants(list, now) && (!is_retry || link_age >= RETRY_LINK_AGE)
    }

    /// Whether a list can become due by the passing of time alone.
    pub(crate) fn awaits_retry(&self) -> bool {
        self.failed.is_some() || self.left != 0
    }

    /// Whether the site would try a list now.
    fn wants(&self, list: &HubList, now: u64) -> bool {
        let interval = if self.left == list.issued_ms { RETURN_INTERVAL } else { DAY };
        let is_due = |(failed, at): (u64, u64)| {
            list.issued_ms > failed || list.issued_ms == failed && now.abs_diff(at) >= interval
        };
        list.issued_ms > self.current && self.failed.is_none_or(is_due)
    }
}

/// See the [module documentation](self). This is the content of the file `hubs`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HubChoice {
    setting: Vec<Multiaddr>,
    proven: Vec<Multiaddr>,
    /// The time of issue of the proven list.
    issued_ms: u64,
    failed: Option<(u64, u64)>,
    #[serde(skip)]
    has_fallen_back: bool,
}

impl HubChoice {
    /// Applies the setting `leaf`. An edit on the device is the operator's last word, so it replaces the proven list.
    pub(crate) fn with_setting(self, setting: &[Multiaddr]) -> HubChoice {
        match self.setting == setting {
            true => self,
            false => HubChoice { setting: setting.to_vec(), proven: setting.to_vec(), ..self },
        }
    }

    /// The addresses of rule 1, which may repeat.
    pub(crate) fn uplinks(&self) -> Vec<Multiaddr> {
        [&self.proven[..], &self.setting].concat()
    }

    pub(crate) fn progress(&self) -> Progress {
        match self.has_fallen_back {
            true => Progress { current: 0, left: self.issued_ms, failed: self.failed },
            false => Progress { current: self.issued_ms, left: 0, failed: self.failed },
        }
    }

    /// Begins an attempt. Returns false if the list is outdated, or has to wait.
    pub(crate) fn begin(&mut self, list: &HubList, now: u64) -> bool {
        let is_wanted = list.issued_ms >= self.issued_ms && self.progress().wants(list, now);
        if is_wanted {
            self.failed = Some((list.issued_ms, now));
        }
        is_wanted
    }

    /// Ends an attempt, if one of the addresses that lead to the present hub is in its list.
    pub(crate) fn prove(&mut self, list: &HubList, linked: &[Multiaddr]) -> bool {
        let Some(working) = list.hubs.iter().position(|it| linked.contains(it)) else { return false };
        self.proven = list.hubs.clone();
        self.proven.rotate_left(working);
        self.issued_ms = list.issued_ms;
        self.failed = None;
        self.has_fallen_back = false;
        true
    }

    /// Handles a path outside an attempt.
    pub(crate) fn on_path(&mut self, linked: &[Multiaddr]) {
        self.has_fallen_back = !self.proven.iter().any(|it| linked.contains(it));
        self.failed.take_if(|(list, _)| *list == self.issued_ms && !self.has_fallen_back);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use libp2p::PeerId;

    fn addresses(ports: &[u16]) -> Vec<Multiaddr> {
        ports.iter().map(|port| format!("/ip4/127.0.0.1/tcp/{port}").parse().unwrap()).collect()
    }

    fn list(issued_ms: u64, ports: &[u16]) -> HubList {
        HubList { network: PeerId::random(), peer: PeerId::random(), issued_ms, hubs: addresses(ports) }
    }

    fn restarted(choice: &HubChoice, setting: &[u16]) -> HubChoice {
        let stored: HubChoice = serde_json::from_str(&serde_json::to_string(choice).unwrap()).unwrap();
        stored.with_setting(&addresses(setting))
    }

    fn following(ports: &[u16]) -> HubChoice {
        let mut choice = HubChoice::default().with_setting(&addresses(&[1]));
        assert!(choice.begin(&list(10, ports), 0) && choice.prove(&list(10, ports), &addresses(&ports[..1])));
        choice
    }

    #[test]
    fn a_power_cut_during_an_attempt_leads_back_and_the_list_waits_for_a_day() {
        let mut choice = following(&[2]);
        assert!(choice.begin(&list(20, &[9]), 1_000));
        let mut choice = restarted(&choice, &[1]);
        assert_eq!(choice.uplinks(), addresses(&[2, 1]));
        assert!(!choice.begin(&list(20, &[9]), 1_000 + DAY - 1));
        assert!(choice.clone().begin(&list(20, &[9]), 1_000 + DAY));
        assert!(!choice.begin(&list(15, &[8]), 9 * DAY), "it is older than the failed one");
        assert!(choice.begin(&list(21, &[3]), 1_001), "a correction need not wait");
    }

    #[test]
    fn a_failed_list_takes_no_brief_wake_however_rare_those_are() {
        let progress = Progress { current: 10, left: 0, failed: Some((20, 0)) };
        let is_due =
            |issued_ms, seconds| progress.is_due(&list(issued_ms, &[9]), 7 * DAY, Duration::from_secs(seconds));
        assert_eq!([is_due(20, 20), is_due(20, 120), is_due(21, 0)], [false, true, true]);
    }

    #[test]
    fn the_working_address_goes_first() {
        let mut choice = following(&[2]);
        assert!(!choice.prove(&list(20, &[9, 3, 4]), &addresses(&[2])));
        assert!(choice.prove(&list(20, &[9, 3, 4]), &addresses(&[3])));
        assert_eq!(restarted(&choice, &[1]).uplinks(), addresses(&[3, 4, 9, 1]));
    }

    #[test]
    fn a_site_that_has_fallen_back_wants_its_list_again_but_no_older_one() {
        let mut choice = following(&[2]);
        assert!(!choice.begin(&list(10, &[2]), 0));
        choice.on_path(&addresses(&[1]));
        assert!(!choice.begin(&list(5, &[7]), 0) && choice.begin(&list(10, &[2]), 0));
        choice.on_path(&addresses(&[2]));
        assert_eq!(choice.progress(), Progress { current: 10, left: 0, failed: None });
    }

    #[test]
    fn a_site_that_has_fallen_back_uploads_first_and_then_tries_to_return_hourly() {
        let mut choice = following(&[2]);
        choice.on_path(&addresses(&[1]));
        let is_due = |choice: &HubChoice, now, age| choice.progress().is_due(&list(10, &[2]), now, age);
        assert!(!is_due(&choice, 0, Duration::ZERO) && is_due(&choice, 0, RETRY_LINK_AGE));
        assert!(choice.begin(&list(10, &[2]), 0));
        choice.on_path(&addresses(&[1]));
        assert!(!is_due(&choice, 3_599, RETRY_LINK_AGE) && is_due(&choice, 3_600, RETRY_LINK_AGE));
    }

    #[test]
    fn an_edited_setting_replaces_the_proven_list() {
        let mut choice = restarted(&following(&[2]), &[5]);
        choice.on_path(&addresses(&[5]));
        assert_eq!(choice.uplinks(), addresses(&[5, 5]));
        assert!(!choice.begin(&list(10, &[2]), 0));
    }

    #[test]
    fn the_stored_form_stays_readable() {
        let stored =
            r#"{"setting":["/ip4/127.0.0.1/tcp/1"],"proven":["/ip4/127.0.0.1/tcp/2"],"issued_ms":10,"failed":null}"#;
        assert_eq!(serde_json::from_str::<HubChoice>(stored).unwrap(), following(&[2]));
    }
}
