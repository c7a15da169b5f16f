//! Finds the changes of a configuration that only a restart can apply.

use crate::commands::config::Configuration;
use enroute_node::{NodeConfig, Settings, Signatures};
use serde::Serialize;
use serde_json::{Map, Value};
use std::collections::BTreeSet;
use std::path::PathBuf;

/// The settings that a reload applies to a broker that is, and stays, a core broker.
const PEERS: [&str; 2] = ["peers", "peer_costs"];

/// The configuration of a broker that is about to start, with the value of `require_client_invitation` that it will have.
/// A replica's stays unknown, because the set stores it.
pub(super) fn as_started(stated: &Configuration) -> Configuration {
    let mut start = stated.clone();
    let mut stored = stated.settings.clone();
    if start.replicas.file.is_none() && stored.restore_membership(&mut stated.node.clone(), None).is_ok() {
        start.settings.require_client_invitation = Some(stored.require_client_invitation == Some(true));
    }
    start
}

/// The names of the settings in which `new` differs from [the start](as_started), and that a reload cannot apply. Their
/// values are left out because some are secret.
pub(super) fn changed_settings(start: &Configuration, new: &Configuration) -> Vec<String> {
    let mut names = changed_fields(&effective_node(start), &effective_node(new));
    names.extend(changed_fields(&effective_settings(start, start), &effective_settings(new, start)));
    if start.node.leaf.is_empty() && new.node.leaf.is_empty() {
        names.retain(|name| !PEERS.contains(&name.as_str()));
    }
    names.extend(changed_fields(&start.replicas, &new.replicas));
    names.extend(start.gateway.changes_needing_restart(&new.gateway).into_iter().map(str::to_owned));
    names.extend((!start.tables.has_same_tables(&new.tables)).then(|| "table".to_owned()));
    names
}

fn effective_node(stated: &Configuration) -> NodeConfig {
    let whole = |path: &PathBuf| path.canonicalize().unwrap_or_else(|_| path.clone());
    NodeConfig { data_dir: stated.node.data_dir.as_ref().map(whole), ..stated.node.clone() }
}

/// No restart is needed to write a default out, to omit what is stored, or to change a setting without an effect.
///
/// An omitted `allow` is stored too, but it is still reported: an operator who empties that list expects a broker to leave.
fn effective_settings(stated: &Configuration, start: &Configuration) -> Settings {
    let mut settings = stated.settings.clone();
    settings.history_age = Some(settings.max_age());
    settings.compression = Some(settings.compression());
    settings.shutdown_timeout = Some(settings.shutdown_timeout());
    settings.signatures = Signatures::default();
    if stated.node.data_dir.is_some() && !settings.open_network {
        let stored = &start.settings;
        settings.invitation = settings.invitation.or_else(|| stored.invitation.clone());
        settings.network = settings.network.or_else(|| stored.network.clone());
        settings.require_client_invitation = settings.require_client_invitation.or(stored.require_client_invitation);
    } else {
        settings.require_client_invitation.get_or_insert(false);
    }
    settings
}

/// Compares as JSON, because TOML cannot hold every size.
fn changed_fields<T: Serialize>(old: &T, new: &T) -> Vec<String> {
    let [old, new] = [old, new].map(|part| serde_json::to_value(part).unwrap_or_default());
    let names: BTreeSet<&String> = [&old, &new].into_iter().filter_map(Value::as_object).flat_map(Map::keys).collect();
    names.into_iter().filter(|name| old.get(name) != new.get(name)).cloned().collect()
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
        let closed =
            "network = '12D3KooWQYhTNQdmr3ArTeUHRYzFg94BKyTkoWBDWez9kSCVe2Xo'\nrequire_client_invitation = true";
        let cases: &[(&str, &str, &[&str])] = &[
            ("", "mesh = false\nrequire_client_invitation = true", &["mesh", "require_client_invitation"]),
            ("", "keep_alive = '2s'\nretention_size = '1 GiB'", &["keep_alive", "retention_size"]),
            ("retention_age = '2d'", "retention_age = '3d'", &["history_age", "retention_age"]),
            ("", "history_age = '168h'", &[]),
            ("", "retention_age = '168h'", &["retention_age"]),
            ("", "compression = 'auto'\nshutdown_timeout = '30s'\nsignatures = 'require'", &[]),
            ("", "require_client_invitation = false", &[]),
            ("retention_size = '10000000 TB'", "retention_size = '10000000 TB'\narchive = true", &["archive"]),
            ("data_dir = 'src'", "data_dir = 'src/../src'\nrequire_client_invitation = false", &[]),
            (&format!("data_dir = 'src'\n{closed}"), "data_dir = 'src'", &[]),
            (closed, "", &["network", "require_client_invitation"]),
            ("peers = 'a:1'", "peers = 'b:1'\npeer_costs = { 'b:1' = 5 }", &[]),
            ("peers = 'a:1'", "leaf = 'a:1'", &["leaf", "peers"]),
            ("leaf = 'a:1'", "leaf = 'b:1'", &["leaf"]),
        ];
        for (start, new, names) in cases {
            assert_eq!(changed_settings(&as_started(&read(start)), &read(new)), *names, "{start} and {new}");
        }
    }
}
