//! Expiry of invitations: warnings before it, and the end of links and connections after it.
//!
//! Invitations state wall-clock times. The clock can be set and the machine can be suspended, so this module polls it.

use crate::clock::unix_seconds;
use crate::context::{Context, Shared};
use crate::event_loop::ControlInput;
use crate::security::invitation::{DAY, Invitation};
use enroute_broker::Problem;
use std::time::Duration;

/// Seconds before the expiry at which warnings begin.
const WARNING_PERIOD: u64 = 14 * DAY;
/// The interval at which the broker checks its own invitation and those of other brokers.
const BROKER_INTERVAL: Duration = Duration::from_secs(2);
/// The longest interval at which a client's invitation is checked. A broker can have many thousands of clients.
const CLIENT_INTERVAL: u64 = 10;

const EXPIRING: &str = "invitation_expiring";
const REVOKED: &str = "invitation_revoked";

/// A warning for an invitation that is valid up to `until`, if that is past or near.
pub(crate) fn warning(until: u64, now: u64) -> Option<String> {
    match until.checked_sub(now) {
        None => Some(format!("the invitation expired {} ago", approximately(now - until))),
        Some(left) => (left < WARNING_PERIOD).then(|| format!("the invitation expires in {}", approximately(left))),
    }
}

fn approximately(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7_200 => format!("{} minutes", seconds / 60),
        7_200..172_800 => format!("{} hours", seconds / 3_600),
        _ => format!("{} days", seconds / DAY),
    }
}

/// Returns when the second `until` has passed.
pub(crate) async fn passed(until: u64) {
    while let Some(left) = until.checked_sub(unix_seconds()) {
        tokio::time::sleep(Duration::from_secs(left.clamp(1, CLIENT_INTERVAL))).await; // sleep: polls the wall clock
    }
}

/// Starts to watch the invitations of a closed network. The health reflects this broker's own when this returns.
pub(crate) fn watch(context: &Shared) {
    let mut own = context.invitation.as_deref().and_then(Invitation::verify).map(|it| OwnInvitation(it, None));
    if let Some(own) = &mut own {
        own.check(context, unix_seconds());
    }
    let shared = context.clone();
    context.spawn_until_stopped(async move {
        let context = &shared;
        loop {
            tokio::time::sleep(BROKER_INTERVAL).await; // sleep: polls the wall clock
            if let Some(own) = &mut own {
                own.check(context, unix_seconds());
            }
            for peer in context.admission.take_expired(unix_seconds()) {
                tracing::warn!(%peer, "excluding a broker whose invitation has expired");
                let _ = context.control.send(ControlInput::Evict(peer)).await;
            }
        }
    });
}

/// This broker's invitation, and the number of days that were left at the last warning in the log.
struct OwnInvitation(Invitation, Option<i128>);

impl OwnInvitation {
    fn check(&mut self, context: &Context, now: u64) {
        let OwnInvitation(invitation, logged) = self;
        let remedy =
            || format!("restart the broker with a new invitation from `enroute invite --peer {}`", context.peer);
        if context.admission.is_revoked(invitation) {
            let cause = "the invitation is revoked, so other brokers refuse this broker";
            context.problems.report(Problem::new(REVOKED, cause, remedy()));
        }
        let Some(warning) = invitation.expiry_warning(now) else { return context.problems.clear(EXPIRING) };
        let cause = format!("{warning}; other brokers refuse a broker whose invitation has expired");
        let days_left = (i128::from(invitation.until) - i128::from(now)).div_euclid(DAY.into());
        if logged.replace(days_left) != Some(days_left) {
            tracing::warn!("{cause}: {}", remedy());
        }
        context.problems.report(Problem::new(EXPIRING, cause, remedy()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_begin_two_weeks_before_the_expiry() {
        let until = 100 * DAY;
        assert_eq!(warning(until, until - 14 * DAY), None);
        assert_eq!(warning(until, until - 13 * DAY).unwrap(), "the invitation expires in 13 days");
        assert_eq!(warning(until, until).unwrap(), "the invitation expires in 0 s");
        assert_eq!(warning(until, until + DAY).unwrap(), "the invitation expired 24 hours ago");
    }
}
