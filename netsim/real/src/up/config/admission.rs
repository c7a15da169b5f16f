//! Adds what a secured network needs to admit its own brokers, and the monitor with which netsim reads their status.
//!
//! The user cannot name these in advance, because their keys are new. One addition also affects other clients: the
//! rule `netsim-leaves` lets an uninvited leaf publish and subscribe freely at its hub, so only the leaf's own rules
//! restrict its clients.

use super::{is_true, list, rules};
use crate::generated;
use crate::network::Network;
use crate::process::{OwnConfig, ProcessConfig};
use crate::program::Program;
use crate::up::{Failure, note};
use enroute_netsim::layout::Layout;
use std::path::Path;
use toml::{Table, Value, toml};

/// Completes the settings of all brokers. `folder` gets the monitor's keys, which last only as long as the network.
pub(super) fn admit(
    configs: &mut [OwnConfig],
    network: &Network,
    layout: &Layout,
    program: &Program,
    folder: &Path,
) -> Result<(), Failure> {
    let is_invited = layout.is_closed();
    let needs_invitations = |settings| is_invited && is_true(settings, "require_client_invitation");
    if configs.iter().map(|it| &it.settings).any(|it| is_closed(it) || needs_invitations(it) || !rules(it).is_empty()) {
        let uninvited = uninvited(configs, network, program)?;
        for (broker, config) in configs.iter_mut().enumerate() {
            if is_closed(&config.settings) && !is_true(&config.settings, "open_network") {
                append(&mut config.settings, "allow", uninvited.iter().map(|(_, peer)| peer.as_str()));
            }
            let is_below = |leaf: usize| layout.settings.uplinks.get(&leaf).is_some_and(|it| it.contains(&broker));
            let leaves = uninvited.iter().filter(|(leaf, _)| is_below(*leaf)).map(|(_, peer)| peer.as_str());
            if admit_leaves(&mut config.settings, leaves) {
                let name = network.name(broker);
                note(&format!("no access rule of '{name}' names its leaves, so they may publish and subscribe freely"));
            }
        }
        admit_monitor(configs, is_invited, program, folder)?;
    }
    for (broker, config) in configs.iter_mut().enumerate() {
        reopen(&mut config.settings, network.plan(broker));
    }
    Ok(())
}

/// Whether a broker refuses those that it does not know.
fn is_closed(settings: &Table) -> bool {
    let has_list = settings.get("allow").is_some_and(|allow| allow.as_array().is_none_or(|it| !it.is_empty()));
    has_network(settings) || has_list
}

fn has_network(settings: &Table) -> bool {
    settings.contains_key("network") || settings.contains_key("invitation")
}

/// The brokers without an invitation, with their peer ids.
fn uninvited(configs: &[OwnConfig], network: &Network, program: &Program) -> Result<Vec<(usize, String)>, Failure> {
    let mut uninvited = Vec::new();
    for (broker, config) in configs.iter().enumerate() {
        let plan = network.plan(broker);
        if !config.settings.contains_key("invitation") {
            uninvited.push((broker, program.key(&plan.data_dir())?));
        } else if !plan.data_dir().join("identity.key").exists() {
            let name = &plan.name;
            let folder = plan.folder.file_name().unwrap_or_default().display();
            return Err(format!(
                "`invitation` belongs to one key, and '{name}' would get a new one. Set `network` instead, and netsim \
                 admits the brokers. Or invite this one with `enroute invite --data-dir FOLDER/{folder}/data`, and \
                 add `--keep FOLDER`"
            )
            .into());
        }
    }
    Ok(uninvited)
}

/// Adds a last rule for the leaves that no rule names, which a hub would refuse. Returns whether there are any.
fn admit_leaves<'a>(settings: &mut Table, leaves: impl Iterator<Item = &'a str>) -> bool {
    let Some(rules) = rules_mut(settings) else { return false };
    let named: Vec<&str> = rules.iter().flat_map(|rule| list(rule.get("who"))).filter_map(Value::as_str).collect();
    let unnamed: Vec<&str> = leaves.filter(|leaf| !named.contains(leaf) && !named.contains(&"*")).collect();
    if unnamed.is_empty() {
        return false;
    }
    let rule = toml! {
        name = "netsim-leaves"
        who = unnamed
        publish = "TRUE"
        subscribe = "TRUE"
    };
    rules.push(rule.into());
    true
}

/// Gives the monitor a first rule, and an invitation from a network key that signs nothing else. `is_invited` says that
/// the scenario has closed the network.
fn admit_monitor(configs: &mut [OwnConfig], is_invited: bool, program: &Program, folder: &Path) -> Result<(), Failure> {
    let identity = folder.join("monitor");
    let peer = program.key(&identity)?;
    let key = folder.join("monitor-network");
    let network = program.create_network(&key)?;
    let invitation = program.invite_client(&peer, &key)?;
    for config in configs {
        config.monitor_identity = Some(identity.clone());
        if let Some(rules) = rules_mut(&mut config.settings) {
            let who = vec![peer.as_str()];
            let rule = toml! {
                name = "netsim-monitor"
                who = who
                admin = true
                subscribe = "TRUE"
                owns = ["*"]
            };
            rules.insert(0, rule.into());
        }
        if is_true(&config.settings, "require_client_invitation") && (is_invited || has_network(&config.settings)) {
            append(&mut config.settings, "trusted_networks", [network.as_str()]);
            config.monitor_invitation = Some(invitation.clone());
        }
    }
    Ok(())
}

/// Discards the membership that an earlier `up` has stored in a kept directory, because the additions for it are gone.
fn reopen(settings: &mut Table, plan: &ProcessConfig) {
    let Some(before) = generated::last_written(&plan.file()).and_then(|text| text.parse::<Table>().ok()) else {
        return;
    };
    if is_closed(&before) && !is_closed(settings) && !is_closed(&plan.settings) {
        note(&format!("'{}' was in a closed network at its last start, and is now open", plan.name));
        settings.insert("open_network".into(), true.into());
    } else if is_true(&before, "require_client_invitation") {
        settings.entry("require_client_invitation").or_insert(false.into());
    }
}

/// The access rules, if there is at least one.
fn rules_mut(settings: &mut Table) -> Option<&mut Vec<Value>> {
    settings.get_mut("access")?.get_mut("rule")?.as_array_mut().filter(|rules| !rules.is_empty())
}

/// Extends a list. A single item needs no brackets in a file.
fn append<'a>(settings: &mut Table, name: &str, items: impl IntoIterator<Item = &'a str>) {
    let mut all = list(settings.get(name)).to_vec();
    all.extend(items.into_iter().map(Value::from));
    settings.insert(name.into(), all.into());
}
