//! Recognises the names of MQTT clients' sessions, which `enroute-wire` encodes. This module is internal to Enroute's
//! crates.

/// The first word of these names.
pub const SCHEME: &str = "mqtt";
const DIGEST_DIGITS: usize = 64;

/// Whether a name has the form of an MQTT client's session.
pub fn is_of_client(name: &str) -> bool {
    after_scheme(name).is_some_and(|rest| rest.starts_with('"')) || is_digest(name)
}

/// Whether a name is the digest that replaces a long name.
pub fn is_digest(name: &str) -> bool {
    after_scheme(name).is_some_and(|hex| hex.len() == DIGEST_DIGITS && hex.bytes().all(|it| it.is_ascii_hexdigit()))
}

fn after_scheme(name: &str) -> Option<&str> {
    name.strip_prefix(SCHEME)?.strip_prefix(' ')
}
