//! Expiry of invitations: warnings before it, and the end of links and connections after it.
//!
//! Invitations state wall-clock times. The clock can be set and the machine can be suspended, so this module polls it.

use crate::channels::event_loop::{ControlInput, CoreHandle};
use crate::clock::unix_seconds;
use crate::invitation::DAY;
use crate::local::LocalBroker;
use crate::problems::Problems;
use crate::security::admission::Admission;
use enroute_types::Problem;
use std::sync::Arc;
use std::time::Duration;

/// The interval at which the broker checks its own invitation and those of other brokers.
const BROKER_INTERVAL: Duration = Duration::from_secs(2);
/// The longest interval at which a client's invitation is checked. A broker can have many thousands of clients.
const CLIENT_INTERVAL: u64 = 10;

const EXPIRING: &str = "invitation_expiring";
const REVOKED: &str = "invitation_revoked";

/// Returns when the second `until` has passed.
pub(crate) async fn passed(until: u64) {
    while let Some(left) = until.checked_sub(unix_seconds()) {
        tokio::time::sleep(Duration::from_secs(left.clamp(1, CLIENT_INTERVAL))).await; // sleep: polls the wall clock
    }
}

/// Returns the task that watches the invitations of a closed network. This broker's own is checked immediately.
pub(crate) fn watch(
    local: Arc<LocalBroker>,
    admission: Arc<Admission>,
    problems: Arc<Problems>,
    core: CoreHandle,
) -> impl Future<Output = ()> + use<> {
    let mut warnings = Warnings::default();
    warnings.check(&local, &admission, &problems, unix_seconds());
    async move {
        loop {
            tokio::time::sleep(BROKER_INTERVAL).await; // sleep: polls the wall clock
            warnings.check(&local, &admission, &problems, unix_seconds());
            for peer in admission.take_expired(unix_seconds()) {
                tracing::warn!(%peer, "excluding a broker whose invitation has expired");
                let _ = core.control.send(ControlInput::Evict(peer)).await;
            }
        }
    }
}

/// The warnings about this broker's own invitation.
#[derive(Default)]
struct Warnings {
    /// The number of days that were left at the last warning in the log.
    logged: Option<i128>,
}

impl Warnings {
    fn check(&mut self, local: &LocalBroker, admission: &Admission, problems: &Problems, now: u64) {
        let Some(invitation) = local.invitation.get() else { return };
        let restart =
            || format!("restart the broker with a new invitation from `enroute invite --peer {}`", invitation.peer);
        if admission.is_revoked(&invitation) {
            let cause = "the invitation is revoked, so other brokers refuse this broker";
            problems.report(Problem::new(REVOKED, cause, restart()));
        }
        let remedy = || match local.is_leaf() {
            true => format!("give the output of `enroute network renew` to its parent, or {}", restart()),
            false => restart(),
        };
        let Some(warning) = invitation.expiry_warning(now) else {
            problems.clear(EXPIRING);
            return;
        };
        let cause = format!("{warning}; other brokers refuse a broker whose invitation has expired");
        let days_left = (i128::from(invitation.until) - i128::from(now)).div_euclid(DAY.into());
        if self.logged.replace(days_left) != Some(days_left) {
            tracing::warn!("{cause}: {}", remedy());
        }
        problems.report(Problem::new(EXPIRING, cause, remedy()));
    }
}
