//! The tokens that identify users. Configurations store only their hashes.

use axum::http::HeaderMap;
use axum::http::header::AUTHORIZATION;
use data_encoding::{BASE64, BASE64URL_NOPAD, HEXLOWER, HEXLOWER_PERMISSIVE};
use ring::rand::{SecureRandom, SystemRandom};
use serde::{Deserialize, Deserializer};
use sha2::{Digest, Sha256};
use std::fmt;

/// Prefix of a hash in its text form.
const PREFIX: &str = "sha256:";

/// The SHA-256 of a token, written `sha256:` and 64 hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct TokenHash([u8; 32]);

/// Identifies a token in stored state: the start of the SHA-256 of its hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct TokenId(pub(crate) [u8; 8]);

impl TokenHash {
    /// Hashes a token.
    pub fn of(token: &str) -> TokenHash {
        TokenHash(Sha256::digest(token.as_bytes()).into())
    }

    pub(crate) fn id(&self) -> TokenId {
        TokenId(Sha256::digest(self.0).first_chunk().copied().unwrap_or_default())
    }
}

/// Generates a random token.
pub fn new_token() -> String {
    BASE64URL_NOPAD.encode(&random_bytes::<24>())
}

/// Returns random bytes from the operating system.
pub(crate) fn random_bytes<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).expect("the operating system provides random bytes");
    bytes
}

/// Returns the token from `Authorization: Bearer TOKEN`, or the password from `Basic`.
pub(crate) fn in_headers(headers: &HeaderMap) -> Option<String> {
    let (scheme, token) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    let token = token.trim();
    if scheme.eq_ignore_ascii_case("bearer") {
        return Some(token.to_owned());
    }
    let decoded = BASE64.decode(token.as_bytes()).ok().filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
    let (_, password) = std::str::from_utf8(&decoded).ok()?.split_once(':')?;
    Some(password.to_owned())
}

impl fmt::Display for TokenHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{PREFIX}{}", HEXLOWER.encode(&self.0))
    }
}

impl fmt::Debug for TokenHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl<'de> Deserialize<'de> for TokenHash {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<TokenHash, D::Error> {
        let text = String::deserialize(deserializer)?;
        let hash = text.strip_prefix(PREFIX).and_then(|hash| HEXLOWER_PERMISSIVE.decode(hash.trim().as_bytes()).ok());
        // The error omits the text, which may be the token itself.
        hash.and_then(|hash| hash.try_into().ok()).map(TokenHash).ok_or_else(|| {
            serde::de::Error::custom(
                "expected the token's hash (sha256: and 64 hex digits), as printed by `enroute token`",
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::http::HeaderValue;

    #[test]
    fn a_hash_is_that_of_other_programs() {
        // printf %s secret | sha256sum
        let hash = "sha256:2bb80d537b1da3e38bd30361aa855686bde0eacd7162fef6a25fe97bf527a25b";
        assert_eq!(TokenHash::of("secret").to_string(), hash);
        assert_ne!(new_token(), new_token());
    }

    #[test]
    fn tokens_come_in_two_ways() {
        for (header, token) in [
            ("Bearer secret", Some("secret")),
            ("bearer  secret ", Some("secret")),
            ("Basic YW5uOnNlY3JldA==", Some("secret")),
            ("Basic secret", None),
            ("Digest secret", None),
            ("secret", None),
        ] {
            let headers = HeaderMap::from_iter([(AUTHORIZATION, HeaderValue::from_static(header))]);
            assert_eq!(in_headers(&headers).as_deref(), token, "{header}");
        }
    }
}
