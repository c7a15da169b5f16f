//! Reads the claims of a token.

use super::refusals::{Reason, Rejection};
use crate::config::Issuer;
use data_encoding::BASE64URL_NOPAD;
use serde_json::Value as Json;
use std::time::{Duration, UNIX_EPOCH};

/// The seconds by which an issuer's clock may be ahead. It applies to `nbf`, and never extends `exp`.
const CLOCK_SKEW: f64 = 60.0;
/// Longer lifetimes are cut to this many seconds, which every clock can add.
const MAX_LIFETIME: f64 = 1e9;
/// The limit of OpenID Connect for a subject.
const MAX_NAME_BYTES: usize = 255;

/// The reason that a caller is given at the end of its token's lifetime.
pub(crate) const EXPIRED: &str = "the token has expired";

/// A decoded token. Its claims cannot be trusted until a key has verified its text.
pub(super) struct Token<'a> {
    pub(super) text: &'a str,
    pub(super) key_id: Option<String>,
    claims: Json,
}

fn is_name(text: &str) -> bool {
    (1..=MAX_NAME_BYTES).contains(&text.len()) && !text.contains(char::is_control)
}

impl Token<'_> {
    pub(super) fn decode(text: &str) -> Option<Token<'_>> {
        let key_id = jsonwebtoken::decode_header(text).ok()?.kid;
        let claims = serde_json::from_slice(&BASE64URL_NOPAD.decode(text.split('.').nth(1)?.as_bytes()).ok()?).ok()?;
        Some(Token { text, key_id, claims })
    }

    /// Looks up a claim by its name or JSON pointer. A null counts as absent.
    fn claim(&self, source: &str) -> Option<&Json> {
        self.claims.get(source).or_else(|| self.claims.pointer(source)).filter(|claim| !claim.is_null())
    }

    /// Looks up the claim for a parameter, which the issuer's `claims` may rename.
    pub(super) fn argument(&self, name: &str, issuer: &Issuer) -> Option<&Json> {
        self.claim(issuer.claims.get(name).map_or(name, String::as_str))
    }

    /// The values of a claim that is a string or a list of strings.
    pub(super) fn strings(&self, source: &str) -> Vec<&str> {
        match self.claim(source) {
            Some(Json::Array(list)) => list.iter().map(Json::as_str).collect::<Option<_>>().unwrap_or_default(),
            claim => Vec::from_iter(claim.and_then(Json::as_str)),
        }
    }

    pub(super) fn audiences(&self, issuer: &Issuer) -> Vec<&str> {
        self.strings(issuer.audience_claim.as_deref().unwrap_or("aud"))
    }

    pub(super) fn subject(&self) -> Result<&str, Rejection> {
        let detail = "the claim sub must be a string of 1 to 255 bytes without control characters";
        self.claims["sub"].as_str().filter(|it| is_name(it)).ok_or_else(|| unusable(self.claim("sub"), detail))
    }

    /// Joins the issuer's name, its `user_claims` and the subject. Only the subject keeps its colons, so that different
    /// claims never give the same name.
    pub(super) fn user_name(&self, issuer: &Issuer) -> Result<String, Rejection> {
        let mut parts = vec![issuer.name.clone()];
        for name in &issuer.user_claims {
            parts.push(match self.argument(name, issuer) {
                Some(Json::String(text)) if is_name(text) => text.replace('%', "%25").replace(':', "%3A"),
                Some(Json::Number(number)) if !number.is_f64() => number.to_string(),
                claim => {
                    let hint = match claim {
                        Some(_) => format!("the claim for {name} must be an integer, or a string of 1 to 255 bytes"),
                        None => format!("add the claim for {name}, which the issuer's user_claims requires"),
                    };
                    return Err(unusable(claim, "the token's claims do not name a user").hint(hint));
                }
            });
        }
        parts.push(self.subject()?.to_owned());
        Ok(parts.join(":"))
    }

    /// Returns the time for which the token remains valid.
    pub(super) fn lifetime(&self) -> Result<Duration, Rejection> {
        let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs_f64();
        let end =
            self.claims["exp"].as_f64().ok_or_else(|| unusable(self.claim("exp"), "the claim exp must be a number"))?;
        let start = self.claims.get("nbf").map_or(Some(now), Json::as_f64);
        let start = start.ok_or_else(|| Reason::InvalidClaim.because("the claim nbf must be a number"))?;
        if end <= now {
            return Err(Reason::Expired.because(EXPIRED));
        }
        if end > 100.0 * now {
            return Err(Reason::InvalidClaim.because("the claim exp must be in seconds, not in milliseconds"));
        }
        if start > now + CLOCK_SKEW {
            return Err(Reason::NotYetValid.because("the token is not valid yet"));
        }
        Ok(Duration::from_secs_f64((end - now).min(MAX_LIFETIME)))
    }
}

fn unusable(claim: Option<&Json>, detail: &'static str) -> Rejection {
    claim.map_or(Reason::MissingClaim, |_| Reason::InvalidClaim).because(detail)
}
