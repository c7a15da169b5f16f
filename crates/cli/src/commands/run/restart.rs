//! Finds the changes of a configuration that only a restart can apply.

use crate::commands::config::Configuration;
use enroute_node::{Settings, Signatures};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

/// The settings that are serialized under names which the operator may never have seen.
const OLD_NAMES: [&str; 4] = ["allow_push_back", "keep_alive_ms", "log_bytes", "log_days"];
/// The settings that a reload applies to a broker that is, and stays, a core broker.
const PEERS: [&str; 2] = ["peers", "peer_costs"];

/// The names of the settings in which `new` differs from the configuration of the start, and that a reload cannot
/// apply. Their values are left out because some are secret.
pub(super) fn changed_settings(start: &Configuration, new: &Configuration) -> Vec<String> {
    let mut names = changed_fields(&start.node, &new.node);
    names.extend(changed_fields(&with_defaults(&start.settings), &with_defaults(&new.settings)));
    if start.node.leaf.is_empty() && new.node.leaf.is_empty() {
        names.retain(|name| !PEERS.contains(&name.as_str()));
    }
    names.extend(changed_fields(&start.replicas, &new.replicas));
    names.extend(start.gateway.changes_needing_restart(&new.gateway).into_iter().map(str::to_owned));
    names.extend((!start.tables.has_same_tables(&new.tables)).then(|| "table".to_owned()));
    names
}

/// Writing a default out, or changing a setting that has no effect, needs no restart.
fn with_defaults(stated: &Settings) -> Settings {
    let mut settings = stated.clone();
    settings.retention_age = Some(stated.max_age());
    settings.log_days = Settings::default().log_days;
    settings.compression = Some(stated.compression());
    settings.shutdown_timeout = Some(stated.shutdown_timeout());
    settings.signatures = Signatures::default();
    // Otherwise the data directory may hold another value.
    if settings.open_network {
        settings.require_client_invitation.get_or_insert(false);
    }
    settings
}

/// The fields of a part of the configuration, by the names that a file has for them.
pub(super) fn fields(part: &impl Serialize) -> BTreeMap<String, toml::Value> {
    let in_file = |name: String| match Settings::other_name(&name) {
        Some(new) if OLD_NAMES.contains(&name.as_str()) => new.to_owned(),
        _ => name,
    };
    let mut table = toml::Table::try_from(part).unwrap_or_default();
    // Two fields would have this name, and `retention_age` takes precedence.
    if table.contains_key("retention_age") {
        table.remove("log_days");
    }
    table.into_iter().map(|(name, value)| (in_file(name), value)).collect()
}

fn changed_fields<T: Serialize>(old: &T, new: &T) -> Vec<String> {
    let [old, new] = [old, new].map(fields);
    let names: BTreeSet<&String> = old.keys().chain(new.keys()).collect();
    names.into_iter().filter(|name| old.get(*name) != new.get(*name)).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_change_with_an_effect_needs_a_restart() {
        let read = |text| {
            let (node, settings) = Settings::from_toml(text).unwrap();
            Configuration { node, settings, ..Configuration::default() }
        };
        let cases: &[(&str, &str, &[&str])] = &[
            ("", "mesh = false\nrequire_client_invitation = true", &["mesh", "require_client_invitation"]),
            ("", "keep_alive = '2s'\nretention_size = '1 GiB'", &["keep_alive", "retention_size"]),
            ("log_days = 2", "log_days = 3", &["retention_age"]),
            ("log_days = 2", "retention_age = '48h'", &[]),
            ("", "compression = 'auto'\nshutdown_timeout = '30s'\nsignatures = 'require'", &[]),
            ("open_network = true", "open_network = true\nrequire_client_invitation = false", &[]),
            ("peers = 'a:1'", "peers = 'b:1'\npeer_costs = { 'b:1' = 5 }", &[]),
            ("peers = 'a:1'", "leaf = 'a:1'", &["leaf", "peers"]),
            ("leaf = 'a:1'", "leaf = 'b:1'", &["leaf"]),
        ];
        for (start, new, names) in cases {
            assert_eq!(changed_settings(&read(start), &read(new)), *names, "{start} and {new}");
        }
    }
}
