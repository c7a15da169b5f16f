//! Passes the decisions of admission control to the core's roster, and logs the roster's warning of expiring invitations.

use super::renewals::Renewals;
use crate::channels::event_loop::{ControlInput, CoreHandle};
use crate::invitation::{DAY, Invitation};
use crate::security::admission::Admission;
use enroute_broker::{LeafInvitation, Membership};
use enroute_types::software::Software;
use enroute_types::{LinkId, Problem, Role};
use enroute_wire::{Hello, HelloRefused, RefusalCode};
use libp2p::PeerId;
use std::sync::Arc;
use std::time::{Duration, Instant};

const EXPIRING: &str = "site_invitation_expiring";
/// The interval at which that problem is logged, however many sites it concerns.
const WARNING_INTERVAL: Duration = Duration::from_secs(DAY);

fn terms(invitation: &Invitation) -> LeafInvitation {
    let Invitation { since, until, team, publish, subscribe, .. } = invitation.clone();
    LeafInvitation { issued_at: since, expires_at: until, team, publish, subscribe }
}

async fn send(core: &CoreHandle, change: Membership) {
    // The node may be stopping.
    let _ = core.control.send(ControlInput::Membership(Box::new(change))).await;
}

/// Records the invitation of a linked leaf. The link must not pass on any of its messages before this has returned.
pub(crate) async fn admitted(core: &CoreHandle, link: LinkId, invitation: Option<&Invitation>) {
    send(core, Membership::Admitted { link, invitation: invitation.map(terms) }).await;
}

/// Records the refusal of a leaf, unless its cause passes by itself.
pub(crate) async fn refused(
    core: &CoreHandle,
    admission: &Admission,
    peer: PeerId,
    hello: &Hello,
    refusal: &HelloRefused,
) {
    if hello.role == Role::Leaf && !matches!(refusal.code, RefusalCode::ShuttingDown | RefusalCode::Busy) {
        let name = Software::parse_broker(&hello.software.to_string()).name.unwrap_or_default().to_owned();
        let invitation = admission.verified(&peer, hello.invitation.as_ref()).as_ref().map(terms);
        send(
            core,
            Membership::Refused { peer_id: peer.to_string(), name, invitation, reason: refusal.text.to_string() },
        )
        .await;
    }
}

pub(crate) async fn revoked(core: &CoreHandle, admission: &Admission, peer: PeerId) {
    if let Some(at) = admission.revoked_at(&peer) {
        send(core, Membership::Revoked { peer_id: peer.to_string(), at }).await;
    }
}

/// Passes on the stored revocations, and then the renewals whenever they change.
pub(crate) async fn follow(core: CoreHandle, admission: Arc<Admission>, renewals: Arc<Renewals>) {
    for revocation in admission.list_revocations(None, usize::MAX) {
        send(&core, Membership::Revoked { peer_id: revocation.peer, at: revocation.revoked_at }).await;
    }
    let mut file = renewals.subscribe();
    loop {
        let all = renewals.of_brokers().iter().map(|it| (it.peer.to_string(), terms(it))).collect();
        send(&core, Membership::Renewals(all)).await;
        // The sender belongs to the renewals.
        let _ = file.changed().await;
    }
}

/// Logs the problem of expiring invitations once a day.
#[derive(Default)]
pub(crate) struct ExpiryLog {
    logged_at: Option<Instant>,
}

impl ExpiryLog {
    pub(crate) fn review(&mut self, problems: &[Problem]) {
        if let Some(problem) = self.due(problems, Instant::now()) {
            tracing::warn!("{}: {}", problem.cause, problem.remedy);
        }
    }

    fn due<'a>(&mut self, problems: &'a [Problem], now: Instant) -> Option<&'a Problem> {
        let is_due = self.logged_at.is_none_or(|at| now.duration_since(at) >= WARNING_INTERVAL);
        problems.iter().find(|it| is_due && it.kind == EXPIRING).inspect(|_| self.logged_at = Some(now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expiring_invitations_are_logged_once_a_day() {
        let (mut log, start) = (ExpiryLog::default(), Instant::now());
        assert!(log.due(&[Problem::new("gap", "", "")], start).is_none());
        let is_logged = |hour: &u64| {
            let problems = [Problem::new(EXPIRING, format!("{hour} sites"), "")];
            log.due(&problems, start + Duration::from_secs(hour * 3_600)).is_some()
        };
        assert_eq!((1..60).filter(is_logged).collect::<Vec<_>>(), [1, 25, 49]);
    }
}
