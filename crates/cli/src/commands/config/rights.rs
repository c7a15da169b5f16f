//! Warns of rights whose filters are unlikely to match what their author meant.

use crate::filter_text::right_warnings;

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
            ("access.rule", "FALSE", 0),
        ] {
            let found = warnings(&format!("[[{list}]]\nname = 'a'\nsubscribe = \"{right}\""));
            assert_eq!(found.len(), count, "{list}: {right}: {found:?}");
        }
    }
}
