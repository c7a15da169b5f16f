//! The reasons for refusing a token, with their counters and their log.

use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::Instant;

/// The shortest time between two log lines about one reason.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reason {
    /// The token is neither a JWT nor that of a configured user.
    UnknownToken,
    Issuer,
    Audience,
    UnknownKey,
    Signature,
    Expired,
    NotYetValid,
    MissingClaim,
    InvalidClaim,
}

impl Reason {
    const ALL: [Reason; 9] = {
        use Reason::*;
        [UnknownToken, Issuer, Audience, UnknownKey, Signature, Expired, NotYetValid, MissingClaim, InvalidClaim]
    };

    /// The name in metrics, logs and responses.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Reason::UnknownToken => "unknown_token",
            Reason::Issuer => "issuer",
            Reason::Audience => "audience",
            Reason::UnknownKey => "unknown_key",
            Reason::Signature => "signature",
            Reason::Expired => "expired",
            Reason::NotYetValid => "not_yet_valid",
            Reason::MissingClaim => "missing_claim",
            Reason::InvalidClaim => "invalid_claim",
        }
    }

    pub(super) fn because(self, detail: &'static str) -> Rejection {
        Rejection { reason: self, detail, hint: None, issuer: None }
    }
}

/// The refusal of one token.
#[derive(Debug)]
pub(crate) struct Rejection {
    pub(crate) reason: Reason,
    pub(crate) detail: &'static str,
    pub(crate) hint: Option<String>,
    /// The configured issuer that the token names.
    pub(super) issuer: Option<String>,
}

impl Rejection {
    /// Refuses a token that no longer belongs to a configured user.
    pub(crate) fn unknown_token(detail: &'static str) -> Rejection {
        Reason::UnknownToken.because(detail)
    }

    pub(super) fn hint(self, hint: String) -> Rejection {
        Rejection { hint: Some(hint), ..self }
    }
}

/// The refusals since the gateway started.
#[derive(Default)]
pub(crate) struct Refusals(Mutex<[Tally; Reason::ALL.len()]>);

#[derive(Default)]
struct Tally {
    total: u64,
    logged_at: Option<Instant>,
}

impl Refusals {
    pub(crate) fn record(&self, Rejection { reason, detail, hint, issuer }: &Rejection) {
        let total = {
            let tally = &mut self.0.lock()[*reason as usize];
            tally.total += 1;
            if tally.logged_at.is_some_and(|at| at.elapsed() < LOG_INTERVAL) {
                return;
            }
            tally.logged_at = Some(Instant::now());
            tally.total
        };
        // These two also occur when the gateway and the provider are configured correctly.
        if matches!(reason, Reason::Expired | Reason::UnknownToken) {
            tracing::info!(reason = reason.name(), issuer, total, "refused a token: {detail}");
        } else {
            tracing::warn!(reason = reason.name(), issuer, hint, total, "refused a token: {detail}");
        }
    }

    /// The name and the total of each reason.
    pub(crate) fn totals(&self) -> [(&'static str, u64); Reason::ALL.len()] {
        let tallies = self.0.lock();
        Reason::ALL.map(|reason| (reason.name(), tallies[reason as usize].total))
    }
}
