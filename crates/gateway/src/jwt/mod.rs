//! Authenticates users by JSON Web Tokens from the configured issuers.
//!
//! - The configuration chooses the algorithm and the keys. Nothing in a token's header can change them.
//! - A user is named `NAME:SUB`, so that no subject gets the access rule or the sessions of another user.
//! - An absent claim never widens a right.
//! - A [`Grant`] is revoked when its token expires, its key leaves the key file, or a reload changes its issuer.

mod entry;
mod key_file;
mod keys;
mod refusals;
mod rights;
mod token;

pub(crate) use refusals::Rejection;
pub(crate) use token::EXPIRED;

use crate::auth_files::acl::AclFile;
use crate::config::{GatewayConfig, Issuer, User};
use crate::error::GatewayError;
use crate::task::spawn;
use crate::token::TokenHash;
use enroute_filter::Filter;
use enroute_types::Problem;
use entry::{Entry, Offer, UNFIT, is_user_of};
use refusals::{Reason, Refusals};
use rights::Arguments;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeSet, HashMap};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use token::Token;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

const INVALID: &str = "invalid token";
const UNADDRESSED: &str = "the token lacks the claim iss or aud";
/// The longest part of an unverified key id that a response or the log quotes.
const MAX_QUOTED_CHARS: usize = 64;

/// The configured issuers, with their keys.
pub(crate) struct Issuers {
    entries: Vec<Arc<Entry>>,
    /// The positions of the entries for each value of `iss`.
    by_issuer: HashMap<String, Vec<usize>>,
    pub(crate) refusals: Arc<Refusals>,
    /// The ACL file for HTTP.
    pub(crate) acl: Option<Arc<AclFile>>,
}

/// The admission of one request or connection. Dropping it revokes it.
#[derive(Debug)]
pub(crate) struct Grant {
    pub(crate) issuer: Arc<Issuer>,
    pub(crate) revoked: CancellationToken,
    pub(crate) subject: String,
    expires: Instant,
    claims: StoredClaims,
}

/// The part of a token that a stored MQTT session keeps, so that its will can be authorised later.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredClaims {
    audience: String,
    publish: Arguments,
}

impl Issuers {
    pub(crate) fn load(config: &GatewayConfig, acl: Option<Arc<AclFile>>) -> Result<Issuers, GatewayError> {
        let mut issuers = Issuers { entries: Vec::new(), by_issuer: HashMap::new(), refusals: Arc::default(), acl };
        for (position, issuer) in config.issuers.iter().enumerate() {
            issuers.entries.push(Arc::new(Entry::load(issuer, config)?));
            issuers.by_issuer.entry(issuer.issuer.clone()).or_default().push(position);
        }
        Ok(issuers)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Returns whether a name has the form of an issuer's users.
    pub(crate) fn reserves(&self, user: &str) -> bool {
        self.entries.iter().any(|entry| is_user_of(&entry.settings, user))
    }

    /// Takes over the grants whose issuer and key are unchanged, and revokes all others.
    pub(crate) fn carry_over(&mut self, previous: &Issuers) {
        self.refusals = Arc::clone(&previous.refusals);
        let (has_same_acl, mut unclaimed) = (self.acl == previous.acl, previous.entries.clone());
        for entry in self.entries.iter_mut().filter(|_| has_same_acl) {
            if let Some(index) = unclaimed.iter().position(|old| old.settings == entry.settings) {
                unclaimed[index].keys.update_from(&entry.keys);
                *entry = unclaimed.remove(index);
            }
        }
        for entry in unclaimed {
            entry.keys.revoke();
        }
    }

    /// Applies the key files that have changed, each on its own. This blocks the thread.
    pub(crate) fn reread_keys(&self) {
        key_file::reread(self.entries.iter().map(|entry| &entry.keys));
    }

    /// Returns the health problem of the first invalid key file. The log names all of them.
    pub(crate) fn problem(&self) -> Option<Problem> {
        self.entries.iter().find_map(|entry| entry.keys.problem())
    }

    /// Authenticates a token. The first entry applies whose `iss`, audience and key it has.
    pub(crate) fn verify(&self, token: &str) -> Result<(User, Grant), Rejection> {
        let token = Token::decode(token).filter(|_| !self.is_empty());
        let token = token.ok_or_else(|| Reason::UnknownToken.because(INVALID))?;
        let issuers = token.strings("iss");
        let positions: BTreeSet<_> = issuers.iter().filter_map(|it| self.by_issuer.get(*it)).flatten().collect();
        let entries: Vec<&Entry> = positions.into_iter().map(|position| &*self.entries[*position]).collect();
        let Some(first) = entries.first() else {
            return Err(Reason::Issuer.because(if issuers.is_empty() {
                UNADDRESSED
            } else {
                "the token is from another issuer"
            }));
        };
        verify_with(&entries, &token).map_err(|it| Rejection { issuer: Some(first.settings.issuer.clone()), ..it })
    }

    /// Returns a disconnected user with the right to publish that its claims have now.
    pub(crate) fn former_user(&self, name: &str, claims: &StoredClaims) -> Option<User> {
        let is_same = |it: &&Arc<Entry>| is_user_of(&it.settings, name) && it.settings.audience == claims.audience;
        let publish = Some(self.entries.iter().find(is_same)?.publish.bind(&claims.publish).ok()?);
        Some(User::new(name.to_owned(), TokenHash::of(""), publish, Some(Filter::never().into())))
    }
}

impl fmt::Debug for Issuers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.entries.iter().map(|entry| &entry.settings)).finish()
    }
}

/// An entry whose key has verified a token, and the cancellation token for a grant under that key.
type Verified<'a> = (&'a Entry, CancellationToken);

/// Authenticates a token with the entries of its issuer.
fn verify_with(entries: &[&Entry], token: &Token<'_>) -> Result<(User, Grant), Rejection> {
    let addressed = entries.iter().filter(|it| token.audiences(&it.settings).contains(&it.settings.audience.as_str()));
    let mut results = addressed.map(|it| it.keys.verify(token.text, token.key_id.as_deref()).map(|key| (*it, key)));
    let mut failure = None;
    while let Some(result) = results.next() {
        match result {
            Ok(first) => return admit(token, first, results.flatten()),
            Err(reason) => failure = Some(reason),
        }
    }
    Err(match failure.or_else(|| signature_failure(entries, token)) {
        Some(Reason::UnknownKey) => {
            let id: String = token.key_id.iter().flat_map(|id| id.chars()).take(MAX_QUOTED_CHARS).collect();
            Reason::UnknownKey.because(INVALID).hint(format!("check that the issuer's key_file has the key {id:?}"))
        }
        Some(reason) => reason.because(INVALID),
        None => wrong_audience(entries, token),
    })
}

fn wrong_audience(entries: &[&Entry], token: &Token<'_>) -> Rejection {
    if entries.iter().any(|it| !token.audiences(&it.settings).is_empty()) {
        return Reason::Audience.because("the token is for another audience");
    }
    let (detail, hint) = match entries.iter().find_map(|it| it.settings.audience_claim.as_ref()) {
        Some(claim) => ("the token lacks its issuer's audience_claim", format!("send a token with the claim {claim}")),
        None => (UNADDRESSED, "add the audience, or name its claim in the issuer's audience_claim".to_owned()),
    };
    Reason::Audience.because(detail).hint(hint)
}

/// Returns a reason if no entry verifies a token. Only a token with a valid signature learns that its audience is wrong.
fn signature_failure(entries: &[&Entry], token: &Token<'_>) -> Option<Reason> {
    let (mut tried, mut failure) = (BTreeSet::new(), None);
    for entry in entries {
        if tried.insert((&entry.settings.key_file, &entry.settings.algorithm)) {
            failure = Some(entry.keys.verify(token.text, token.key_id.as_deref()).err()?);
        }
    }
    failure
}

/// Checks the remaining claims of a token whose signature, issuer and audience are valid.
fn admit<'a>(
    token: &Token<'_>,
    (first, revoked): Verified<'a>,
    later: impl Iterator<Item = Verified<'a>>,
) -> Result<(User, Grant), Rejection> {
    let (expires, subject) = (Instant::now() + token.lifetime()?, token.subject()?.to_owned());
    let offer = first.offer(token)?;
    let (Offer { issuer, user, publish, read }, revoked) = match first.missing_claim(token) {
        Some(missing) => fall_back(token, missing, &offer, later)?,
        None => (offer, revoked),
    };
    let expiring = revoked.clone();
    spawn(async move {
        let _ = timeout_at(expires, expiring.cancelled()).await;
        expiring.cancel();
    });
    // `former_user` finds the first entry, whose right includes that of a fallback.
    let claims = StoredClaims {
        audience: first.settings.audience.clone(),
        publish: first.publish.arguments(token, &first.settings),
    };
    let user = User::new(user, TokenHash::of(token.text), Some(publish), Some(read));
    Ok((user, Grant { issuer, revoked, subject, expires, claims }))
}

/// Finds a later entry for a token that lacks a claim. `limit` is what the first entry grants without that claim.
fn fall_back<'a>(
    token: &Token<'_>,
    missing: &str,
    limit: &Offer,
    later: impl Iterator<Item = Verified<'a>>,
) -> Result<(Offer, CancellationToken), Rejection> {
    let mut obstacle = String::new();
    for (entry, revoked) in later.filter(|(entry, _)| entry.missing_claim(token).is_none()) {
        let Ok(offer) = entry.offer(token) else { continue };
        let Some(setting) = offer.excess_over(limit) else { return Ok((offer, revoked)) };
        obstacle = format!("; a later entry does not apply, because its `{setting}` may grant more");
    }
    let hint = format!("add the claim for :{missing}, or list it in the issuer's optional_claims{obstacle}");
    Err(Reason::MissingClaim.because(UNFIT).hint(hint))
}

impl Grant {
    pub(crate) fn has_expired(&self) -> bool {
        Instant::now() >= self.expires
    }

    pub(crate) fn remaining(&self) -> Duration {
        self.expires.saturating_duration_since(Instant::now())
    }

    /// Returns a copy that neither the expiry nor a reload revokes. Its owner must do that.
    pub(crate) fn detached(&self) -> Grant {
        Grant {
            issuer: Arc::clone(&self.issuer),
            revoked: CancellationToken::new(),
            subject: self.subject.clone(),
            expires: self.expires,
            claims: self.claims.clone(),
        }
    }

    pub(crate) fn stored_claims(&self) -> StoredClaims {
        self.claims.clone()
    }
}

impl Drop for Grant {
    fn drop(&mut self) {
        self.revoked.cancel();
    }
}
