//! Warns of rights whose filters are unlikely to match what their author meant.

use crate::filter_text::right_warnings;
use enroute_node::{Invitation, read_invitation};

/// The lists whose entries have rights, each with its table and the name of an entry.
const HOLDERS: [(&str, &str, &str); 3] =
    [("access", "rule", "access rule"), ("gateway", "users", "gateway user"), ("gateway", "issuers", "issuer")];

/// Returns the warnings for all rights in a TOML text.
pub(super) fn warnings(text: &str) -> Vec<String> {
    let file: toml::Table = toml::from_str(text).unwrap_or_default();
    let mut warnings = Vec::new();
    for (table, list, holder) in HOLDERS {
        let entries = file.get(table).and_then(|table| table.get(list)?.as_array());
        for entry in entries.into_iter().flatten() {
            let text_of = |field: &str| entry.get(field).and_then(toml::Value::as_str);
            let name = text_of("name").or(text_of("issuer")).unwrap_or_default();
            for right in ["publish", "subscribe"] {
                let of_right = text_of(right).map(right_warnings).into_iter().flatten();
                warnings.extend(of_right.map(|warning| format!("in `{right}` of the {holder} '{name}': {warning}")));
            }
        }
    }
    let invitation = file.get("invitation").and_then(|line| read_invitation(line.as_str()?).ok());
    warnings.extend(invitation.iter().flat_map(|(invitation, _)| invitation_warnings(invitation)));
    warnings
}

/// Returns the warnings for the filters of an invitation.
pub(crate) fn invitation_warnings(invitation: &Invitation) -> Vec<String> {
    let mut warnings = Vec::new();
    for (right, filter) in [("publish", &invitation.publish), ("subscribe", &invitation.subscribe)] {
        let of_right = filter.iter().flat_map(|filter| right_warnings(&filter.to_string()));
        warnings.extend(of_right.map(|warning| format!("in `{right}` of the invitation: {warning}")));
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_holders_of_rights_get_the_same_warnings() {
        for (list, right, count) in [
            ("access.rule", "site = north", 1),
            ("gateway.users", "site = north", 1),
            ("gateway.issuers", "site = north", 1),
            ("gateway.issuers", "site = north AND owner = :sub", 1),
            ("gateway.issuers", "site = north AND level <= :level + 1", 1),
            ("gateway.issuers", "owner = :sub AND level <= :level AND team IN :teams", 0),
            ("gateway.issuers", "level > :low AND level < :high", 0),
            ("gateway.users", "site = 'north'", 0),
            ("gateway.users", "FALSE", 0),
            ("gateway.users", "*", 0),
            ("access.rule", "FALSE", 0),
        ] {
            let found = warnings(&format!("[[{list}]]\nname = 'a'\nsubscribe = \"{right}\""));
            assert_eq!(found.len(), count, "{list}: {right}: {found:?}");
        }
    }

    #[test]
    fn so_does_an_invitation() {
        let key = enroute_node::Keypair::generate_ed25519();
        let mut invitation = Invitation::new(&key, enroute_node::PeerId::random(), enroute_node::Invited::Leaf, 0, 1);
        invitation.publish = Some("FALSE".parse().unwrap());
        invitation.subscribe = Some("site = north".parse().unwrap());
        let found = warnings(&format!("invitation = '{}'", invitation.sign(&key).unwrap()));
        assert!(matches!(&found[..], [one] if one.starts_with("in `subscribe` of the invitation")), "{found:?}");
    }
}
