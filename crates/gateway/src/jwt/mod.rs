//! Authenticates users by JSON Web Tokens from the configured issuers.
//!
//! - The configuration chooses the algorithm and the keys. Nothing in a token's header can change them.
//! - A user is named `NAME:SUB`, so that no subject gets the access rule or the sessions of another user.
//! - A [`Grant`] is revoked when its token expires, or when a reload removes its key or changes its issuer.

mod keys;
mod rights;

use crate::auth_files::acl::AclFile;
use crate::config::{GatewayConfig, Issuer, User};
use crate::error::GatewayError;
use crate::task::spawn;
use crate::token::TokenHash;
use enroute_filter::Filter;
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{Algorithm, Validation};
use keys::Key;
use rights::{Arguments, Right};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

/// The seconds by which an issuer's clock may be ahead. It applies to `nbf`, and never extends `exp`.
const CLOCK_SKEW: f64 = 60.0;
/// Longer lifetimes are cut to this many seconds, which every clock can add.
const MAX_LIFETIME: f64 = 1e9;
/// The limit of OpenID Connect.
const MAX_SUBJECT_BYTES: usize = 255;

/// The reason that a caller is given at the end of its token's lifetime.
pub(crate) const EXPIRED: &str = "the token has expired";

/// The configured issuers, with their keys.
pub(crate) struct Issuers {
    verifiers: Vec<Verifier>,
    /// The ACL file for HTTP.
    pub(crate) acl: Option<Arc<AclFile>>,
}

struct Verifier {
    settings: Arc<Issuer>,
    validation: Validation,
    /// Each key, with the parent of the cancellation tokens of its grants.
    keys: Vec<(Key, CancellationToken)>,
    publish: Right,
    subscribe: Right,
}

/// The admission of one request or connection. Dropping it revokes it.
#[derive(Debug)]
pub(crate) struct Grant {
    pub(crate) issuer: Arc<Issuer>,
    pub(crate) revoked: CancellationToken,
    expires: Instant,
    publish_arguments: Arguments,
}

/// The part of a token that a stored MQTT session keeps, so that its will can be authorised later.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredClaims {
    audience: String,
    publish: Arguments,
}

/// The reason why a token is refused. Only a token with a valid signature gets a specific one.
#[derive(Debug)]
pub(crate) struct Rejection {
    pub(crate) detail: &'static str,
    pub(crate) hint: Option<String>,
}

impl From<&'static str> for Rejection {
    fn from(detail: &'static str) -> Rejection {
        Rejection { detail, hint: None }
    }
}

impl Issuers {
    pub(crate) fn load(config: &GatewayConfig, acl: Option<Arc<AclFile>>) -> Result<Issuers, GatewayError> {
        let load = |issuer: &Issuer| {
            check_name(issuer, config).map_err(|reason| invalid(issuer, reason))?;
            Verifier::load(issuer)
        };
        Ok(Issuers { verifiers: config.issuers.iter().map(load).collect::<Result<_, _>>()?, acl })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.verifiers.is_empty()
    }

    /// Returns whether a name has the form of an issuer's users.
    pub(crate) fn reserves(&self, user: &str) -> bool {
        self.verifiers.iter().any(|verifier| is_user_of(&verifier.settings, user))
    }

    /// Takes over the grants whose issuer and key are unchanged, and revokes all others.
    pub(crate) fn carry_over(&mut self, previous: &Issuers) {
        let has_same_acl = self.acl == previous.acl;
        let mut unclaimed: Vec<_> = (previous.verifiers.iter())
            .flat_map(|old| old.keys.iter().map(move |(key, revoked)| ((&old.settings, key), revoked)))
            .collect();
        for Verifier { settings, keys, .. } in self.verifiers.iter_mut().filter(|_| has_same_acl) {
            for (key, revoked) in keys {
                if let Some(index) = unclaimed.iter().position(|(old, _)| *old == (&*settings, &*key)) {
                    *revoked = unclaimed.remove(index).1.clone();
                }
            }
        }
        for (_, revoked) in unclaimed {
            revoked.cancel();
        }
    }

    /// Authenticates a token. The first issuer applies whose key, `iss` and `aud` it has.
    pub(crate) fn verify(&self, token: &str) -> Result<(User, Grant), Rejection> {
        let mut detail = "invalid token";
        for verifier in &self.verifiers {
            for (key, revoked) in &verifier.keys {
                let error = match jsonwebtoken::decode::<Json>(token, &key.decoding_key(), &verifier.validation) {
                    Ok(decoded) => return verifier.admit(token, &decoded.claims, revoked),
                    Err(error) => error,
                };
                match error.kind() {
                    ErrorKind::InvalidIssuer => detail = "the token is from another issuer",
                    ErrorKind::InvalidAudience => detail = "the token is for another audience",
                    ErrorKind::MissingRequiredClaim(_) => detail = "the token lacks the claim iss or aud",
                    _ => {}
                }
            }
        }
        Err(detail.into())
    }

    /// Returns a disconnected user with the right to publish that its claims have now.
    pub(crate) fn former_user(&self, name: &str, claims: &StoredClaims) -> Option<User> {
        let is_same = |it: &&Verifier| is_user_of(&it.settings, name) && it.settings.audience == claims.audience;
        let publish = Some(self.verifiers.iter().find(is_same)?.publish.bind(&claims.publish).ok()?);
        Some(User::new(name.to_owned(), TokenHash::of(""), publish, Some(Filter::never().into())))
    }
}

impl fmt::Debug for Issuers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.verifiers.iter().map(|verifier| &verifier.settings)).finish()
    }
}

fn invalid(issuer: &Issuer, reason: impl fmt::Display) -> GatewayError {
    GatewayError::Users(format!("the issuer {:?}: {reason}", issuer.issuer))
}

fn is_user_of(issuer: &Issuer, user: &str) -> bool {
    user.split_once(':').is_some_and(|(name, _)| name == issuer.name)
}

/// Checks that the names of an issuer's users belong to no one else.
fn check_name(issuer: &Issuer, config: &GatewayConfig) -> Result<(), String> {
    let name = &issuer.name;
    if name.is_empty() || !name.chars().all(|it| it.is_ascii_alphanumeric() || "-_.".contains(it)) {
        return Err(format!("the name {name:?} must consist of letters, digits, '-', '_' and '.'"));
    }
    if config.issuers.iter().any(|other| other.name == *name && other.issuer != issuer.issuer) {
        return Err(format!("another issuer also has the name {name:?}; give each its own `name`"));
    }
    match config.users.iter().find(|user| is_user_of(issuer, &user.name)) {
        Some(user) => Err(format!("the name of the user {:?} is reserved for this issuer's users", user.name)),
        None => Ok(()),
    }
}

impl Verifier {
    fn load(issuer: &Issuer) -> Result<Verifier, GatewayError> {
        let algorithm: Algorithm = issuer.algorithm.parse().map_err(|_| {
            invalid(issuer, "the algorithm must be EdDSA, ES256, ES384, or RS, PS or HS followed by 256, 384 or 512")
        })?;
        let right = |name: &str, text: &str| {
            Right::new(text).map_err(|error| invalid(issuer, format_args!("`{name}` is invalid: {error}")))
        };
        let (publish, subscribe) = (right("publish", &issuer.publish)?, right("subscribe", &issuer.subscribe)?);
        if let Some(name) = issuer.claims.keys().find(|it| !publish.has_parameter(it) && !subscribe.has_parameter(it)) {
            return Err(invalid(issuer, format_args!("`claims` defines :{name}, which no right uses")));
        }
        let text = std::fs::read_to_string(&issuer.key_file).map_err(|error| error.to_string());
        let keys = text.and_then(|text| keys::parse(&text, algorithm));
        let keys = keys.map_err(|reason| GatewayError::File { file: issuer.key_file.clone(), reason })?;
        let keys = keys.into_iter().map(|key| (key, CancellationToken::new())).collect();

        let mut validation = Validation::new(algorithm);
        validation.set_issuer(&[&issuer.issuer]);
        validation.set_audience(&[&issuer.audience]);
        validation.set_required_spec_claims(&["iss", "aud"]);
        // `lifetime` checks the times, because the library rounds them and ignores one of the wrong type.
        validation.validate_exp = false;
        Ok(Verifier { settings: Arc::new(issuer.clone()), validation, keys, publish, subscribe })
    }

    /// Checks the remaining claims of a token whose signature, issuer and audience are valid.
    fn admit(&self, token: &str, claims: &Json, of_key: &CancellationToken) -> Result<(User, Grant), Rejection> {
        let expires = Instant::now() + lifetime(claims)?;
        let is_name = |it: &&str| (1..=MAX_SUBJECT_BYTES).contains(&it.len()) && !it.contains(char::is_control);
        let subject = claims["sub"].as_str().filter(is_name);
        let subject = subject.ok_or("the claim sub must be a string of 1 to 255 bytes without control characters")?;
        let unfit = |hint| Rejection { detail: "the token's claims do not fit its issuer's rights", hint: Some(hint) };
        let issuer = Arc::clone(&self.settings);
        let publish_arguments = self.publish.arguments(claims, &issuer.claims);
        let publish = self.publish.bind(&publish_arguments).map_err(unfit)?;
        let read = self.subscribe.bind_to_read(&self.subscribe.arguments(claims, &issuer.claims)).map_err(unfit)?;
        let user = User::new(format!("{}:{subject}", issuer.name), TokenHash::of(token), Some(publish), Some(read));
        let revoked = of_key.child_token();
        let expiring = revoked.clone();
        spawn(async move {
            let _ = timeout_at(expires, expiring.cancelled()).await;
            expiring.cancel();
        });
        Ok((user, Grant { issuer, revoked, expires, publish_arguments }))
    }
}

/// Returns the time for which a token remains valid.
fn lifetime(claims: &Json) -> Result<Duration, &'static str> {
    let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs_f64();
    let end = claims["exp"].as_f64().ok_or("the claim exp must be a number")?;
    let start = claims.get("nbf").map_or(Some(now), Json::as_f64).ok_or("the claim nbf must be a number")?;
    if end <= now {
        return Err(EXPIRED);
    }
    if end > 100.0 * now {
        return Err("the claim exp must be in seconds, not in milliseconds");
    }
    if start > now + CLOCK_SKEW {
        return Err("the token is not valid yet");
    }
    Ok(Duration::from_secs_f64((end - now).min(MAX_LIFETIME)))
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
        let (issuer, publish_arguments) = (Arc::clone(&self.issuer), self.publish_arguments.clone());
        Grant { issuer, revoked: CancellationToken::new(), expires: self.expires, publish_arguments }
    }

    pub(crate) fn stored_claims(&self) -> StoredClaims {
        StoredClaims { audience: self.issuer.audience.clone(), publish: self.publish_arguments.clone() }
    }
}

impl Drop for Grant {
    fn drop(&mut self) {
        self.revoked.cancel();
    }
}
