//! Whether the hubs would admit each leaf, and the warning before invitations expire. This uses the wall clock.

use super::Listing;
use crate::envelope::{InvitationTerms, Stamped};
use crate::{BrokerId, FleetBroker, FleetInvitation, FleetRefusal, FleetStatus, Presence, Problem, Standing};

const DAY: u64 = 86_400;
/// Seconds before an expiry at which the warning begins.
const WARNING_PERIOD: u64 = 14 * DAY;

impl Listing<'_> {
    fn unix_seconds(&self) -> u64 {
        self.net.cx.unix_micros() / 1_000_000
    }

    pub(super) fn terms(&self, id: BrokerId) -> Option<&InvitationTerms> {
        self.journal.profile(id)?.credentials.as_ref()?.value.invitation.as_ref()
    }

    /// Whether a revocation applies to the last invitation that a broker has presented.
    fn is_revoked(&self, id: BrokerId, presence: Presence) -> bool {
        self.roster.revoked.get(&id).is_some_and(|at| match self.terms(id) {
            Some(terms) => terms.issued_at <= *at,
            None => presence != Presence::Online,
        })
    }

    /// The expiry of the renewal that waits for a leaf at this hub.
    fn renewal(&self, id: BrokerId) -> Option<u64> {
        let current = self.terms(id)?.expires_at;
        self.roster.renewed.get(&id)?.iter().map(|it| it.expires_at).max().filter(|renewed| *renewed > current)
    }

    /// The time after which a leaf that is meant to connect can no longer do so.
    fn deadline(&self, id: BrokerId, presence: Presence) -> Option<u64> {
        let terms = self.terms(id).filter(|_| presence != Presence::Retired && !self.is_revoked(id, presence))?;
        Some(self.renewal(id).unwrap_or(terms.expires_at))
    }

    pub(super) fn standing(&self, id: BrokerId, presence: Presence) -> Option<Standing> {
        let refusal = self.journal.profile(id).and_then(|it| it.refusal.as_ref());
        let is_refused = presence != Presence::Online && refusal.is_some_and(|it| !it.value.is_resolved);
        let expiry = self.terms(id).map(|it| self.renewal(id).unwrap_or(it.expires_at));
        match expiry.map(|at| at.checked_sub(self.unix_seconds())) {
            _ if self.is_revoked(id, presence) => Some(Standing::Revoked),
            Some(None) => Some(Standing::Expired),
            _ if is_refused => Some(Standing::Refused),
            Some(Some(left)) if left < WARNING_PERIOD => Some(Standing::Expiring),
            Some(Some(_)) => Some(Standing::Valid),
            None => None,
        }
    }

    /// Adds the facts from a broker's profile to its description.
    pub(super) fn add_profile(&self, id: BrokerId, broker: &mut FleetBroker) {
        broker.standing = self.standing(id, broker.state);
        broker.peer_id = self.net.router.topology().link_state(id).map(|it| it.peer_id.to_string());
        let Some(profile) = self.journal.profile(id) else { return };
        broker.peer_id = profile.credentials.as_ref().map(|it| it.value.peer_id.clone()).or(broker.peer_id.take());
        broker.invitation = self.terms(id).cloned().map(|terms| {
            let mut shown = FleetInvitation::default();
            shown.issued_at = terms.issued_at;
            shown.expires_at = terms.expires_at;
            shown.team = terms.team;
            shown.publish = terms.publish;
            shown.subscribe = terms.subscribe;
            shown.renewed_until = self.renewal(id);
            shown
        });
        if let Some(Stamped { value: refusal, .. }) = &profile.refusal {
            let mut shown = FleetRefusal::default();
            shown.at = refusal.at;
            shown.hub = refusal.hub.to_string();
            shown.reason = refusal.reason.clone();
            broker.last_refusal = Some(shown);
        }
        (broker.backlog, broker.backlog_at) =
            profile.backlog.as_ref().map(|it| (it.value, it.stamp / 1_000_000)).unzip();
    }

    /// Adds the totals of the brokers that are not retired.
    pub(super) fn add_totals(&self, all: &[(BrokerId, Presence)], status: &mut FleetStatus) {
        for &(id, presence) in all.iter().filter(|(_, presence)| *presence != Presence::Retired) {
            match self.standing(id, presence) {
                Some(Standing::Expiring) => status.expiring += 1,
                Some(Standing::Expired) => status.expired += 1,
                Some(Standing::Revoked) => status.revoked += 1,
                Some(Standing::Refused) => status.refused += 1,
                _ => {}
            }
            let backlog = self.journal.profile(id).and_then(|it| it.backlog.as_ref());
            status.backlog = status.backlog.saturating_add(backlog.map_or(0, |it| it.value));
        }
        status.next_expiry = all.iter().filter_map(|(id, presence)| self.deadline(*id, *presence)).min();
    }

    /// One problem for all leaves whose invitations expire soon or have expired.
    pub(crate) fn expiry_problem(&self) -> Option<Problem> {
        let now = self.unix_seconds();
        let leaves = self.journal.ledger().notes.profiles.keys();
        let deadlines = leaves.filter_map(|id| Some((self.deadline(*id, self.presence(*id))?, *id)));
        let due: Vec<_> = deadlines.filter(|(at, _)| at.saturating_sub(now) < WARNING_PERIOD).collect();
        let &(at, first) = due.iter().min()?;
        let name = Some(self.name(first)).filter(|it| !it.is_empty()).map_or(first.to_string(), |it| format!("'{it}'"));
        let when = match (at.checked_sub(now), at.abs_diff(now) / DAY) {
            (Some(_), 0) => "expires within a day".to_owned(),
            (Some(_), days) => format!("expires within {} days", days + 1),
            (None, _) => "has expired".to_owned(),
        };
        let others = match due.len() - 1 {
            0 => String::new(),
            1 => ", and that of one other site expires within 14 days or has expired".to_owned(),
            more => format!(", and those of {more} other sites expire within 14 days or have expired"),
        };
        Some(Problem::new(
            "site_invitation_expiring",
            format!("the invitation of site {name} {when}{others}"),
            "find the sites with `enroute fleet list`, and renew their invitations; revoke or retire those that will \
             not return",
        ))
    }
}
