//! The rules that the views of a broker share: which entries are Enroute's own, and how a problem names a broker. This
//! module is internal to Enroute's crates.
//!
//! The rules read the texts of a status or trace. The dashboard's `internal.js` has
//! the same rules for clients, groups and filters.

use crate::BrokerId;
use crate::attribute::{FLEET, REVOCATION, REVOCATION_LIST, REVOCATION_RECIPIENT};
use std::net::IpAddr;

/// Whether the node or its gateway has connected a client for its own work.
pub fn is_internal_client(peer_id: &str, software: &str) -> bool {
    let words: Vec<&str> = software.split(' ').collect();
    let has_internal_name = match &words[..] {
        ["follows", "revocations" | "sites"]
        | ["http", "gateway" | "trace"]
        | ["mqtt", "$SYS" | "shared"]
        | ["mqtt", "retained", "messages"] => true,
        // The stream of a user with such a name has an address.
        ["http", "observer" | "publisher", rest @ ..] => rest.iter().all(|word| word.parse::<IpAddr>().is_err()),
        _ => false,
    };
    peer_id.is_empty() && has_internal_name
}

/// Whether brokers have joined a queue group for their own work.
pub fn is_internal_group(name: &str) -> bool {
    name == REVOCATION_LIST
}

/// Whether brokers use this conjunction to exchange revocations, retained messages or the states of sites.
pub fn is_internal_filter(text: &str) -> bool {
    match text.split_once(' ') {
        Some((REVOCATION | REVOCATION_LIST, test)) => test == "IS NOT NULL",
        Some((REVOCATION_RECIPIENT, test)) => !test.contains("IS NULL") && !test.contains(" AND "),
        Some(("enroute.not_for_maps" | FLEET, rest)) => rest.starts_with("IS NULL AND "),
        _ => false,
    }
}

/// Replaces each bare broker id in a sentence with `NAME (ID)`, if the name is known.
pub fn name_brokers<'a>(text: &str, name_of: impl Fn(BrokerId) -> Option<&'a str>) -> String {
    let named = |word: &str| {
        let (digits, punctuation) = word.split_at(word.trim_end_matches([',', ';', ':']).len());
        let id = u64::from_str_radix(digits, 16).ok().map(BrokerId).filter(|id| id.to_string() == digits)?;
        let name = name_of(id).filter(|name| !name.is_empty() && *name != digits)?;
        Some(format!("{name} ({id}){punctuation}"))
    };
    text.split(' ').map(|word| named(word).unwrap_or_else(|| word.to_owned())).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_clients_and_filters_of_users_are_not_internal() {
        for software in ["follows revocations", "http observer", "http publisher ", "http publisher ann"] {
            assert!(is_internal_client("", software) && !is_internal_client("remote", software), "{software}");
        }
        for software in ["", "http observer ::1 curl", "http gateway 127.0.0.1 ", "mqtt5 shared"] {
            assert!(!is_internal_client("", software), "{software}");
        }
        for (filter, is_internal) in [
            ("enroute.revocation IS NOT NULL", true),
            ("enroute.revocations_for IN ('a', 'b…", true),
            ("enroute.not_for_maps IS NULL AND mqtt.retain = TRUE", true),
            ("enroute.fleet IS NULL AND topic.l1 = '$fleet'", true),
            ("mqtt.retain = TRUE", false),
            ("enroute.failed = 'orders'", false),
            ("enroute.revocations_for IS NULL", false),
            ("note = 'enroute.revocation IS NOT NULL'", false),
        ] {
            assert_eq!(is_internal_filter(filter), is_internal, "{filter}");
        }
    }

    #[test]
    fn only_bare_ids_are_named() {
        let (van, unknown) = (BrokerId(10), BrokerId(11));
        let name = |text: &str| name_brokers(text, |id| (id == van).then_some("van"));
        let named = name(&format!("a queue '{van}' is at {van}, and at {unknown}"));
        assert_eq!(named, format!("a queue '{van}' is at van ({van}), and at {unknown}"));
        assert_eq!(name(&named), named);
    }
}
