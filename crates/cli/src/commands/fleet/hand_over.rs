//! `enroute fleet hand-over`: runs a hub's directory as a leaf, so that the other hubs archive its events.
//!
//! The events keep their ids, so every reader's position drops those that it has had. The command deletes nothing.

use crate::commands::config::{self, Configuration, Environment};
use crate::failure::{Context, Failure};
use crate::input::read_text;
use crate::output::tell;
use crate::runtime::{Interrupts, multi_thread};
use crate::table::{count, counted, printable};
use crate::values;
use clap::Args;
use enroute_node::{Multiaddr, Node, NodeConfig, Settings};
use enroute_types::StatusExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

/// The settings that a leaf cannot have. Without `leaf_teams_and_rates`, it refuses the sites that still dial it.
const HUB_SETTINGS: [&str; 7] =
    ["peers", "peer_costs", "announce", "region", "archive", "site_reports", "leaf_teams_and_rates"];
const MAX_NAMED: usize = 10;

#[derive(Args)]
pub(crate) struct Options {
    /// The directory of the stopped hub, or its configuration file
    #[arg(value_name = "DIR")]
    hub: PathBuf,
    /// Upload to the first of these hubs that is reachable; repeatable [default: the hub's `peers`]
    #[arg(long, value_name = "ADDRESS", value_parser = values::address)]
    to: Vec<Multiaddr>,
    /// Rewrite the settings afterwards, so that the broker stays in the fleet as a leaf, with its subscriptions
    #[arg(long)]
    keep: bool,
    /// Go on although the hub has stored subscriptions, which its retirement will discard
    #[arg(long, conflicts_with = "keep")]
    force: bool,
    /// Give up after this time. The next run continues the upload
    #[arg(long, value_name = "DURATION", value_parser = values::duration, default_value = "10m")]
    timeout: Duration,
}

pub(super) fn run(options: &Options) -> Result<(), Failure> {
    let file = if options.hub.is_dir() { options.hub.join("enroute.toml") } else { options.hub.clone() };
    let (config, settings) = read_hub(&file)?;
    let parents = if options.to.is_empty() { config.peers.clone() } else { options.to.clone() };
    if parents.is_empty() {
        return Err(Failure::new("the hub has no `peers` to take its events").hint("name another hub with --to"));
    }
    let name = printable(settings.name.as_deref().unwrap_or("the hub"));
    let kept = options.keep.then(|| as_leaf(&read_text(&file)?, &parents)).transpose()?;
    multi_thread(async {
        let mut interrupts = Interrupts::new()?;
        // Alone, it does not change its role in the fleet, so a refusal leaves everything as it was.
        let mut alone = (config, settings);
        alone.0.listen.clear();
        alone.0.announce.clear();
        alone.0.peers.clear();
        alone.0.mesh = false;
        alone.1.peer_costs.clear();
        alone.1.site_reports = false;
        if !options.keep && !options.force {
            let status = with_node(alone.clone(), async |node| node.status_ext().await.context("cannot read the hub"));
            check_no_subscriptions(&name, &status.await?)?;
        }
        let mut leaf = alone;
        leaf.0.leaf = parents;
        leaf.1.archive = false;
        leaf.1.region = None;
        with_node(leaf, async |node| interrupts.interruptible(upload(node, options.timeout)).await).await
    })?;
    let Some(kept) = kept else {
        tell(format_args!("the other hubs have the events of {name}; now run `enroute fleet retire {name}`"));
        return Ok(());
    };
    replace(&file, &kept).context(format!("cannot write {}", file.display()))?;
    tell(format_args!("{name} is now a leaf; start it as before, and let its consumers connect to it directly"));
    Ok(())
}

fn read_hub(file: &Path) -> Result<(NodeConfig, Settings), Failure> {
    let Configuration { node, settings, replicas, .. } = config::load(Some(file), &Environment::of_process())?;
    let reason = match &node.data_dir {
        _ if replicas.is_replicated()? => "it is a replica set, whose machines can be replaced one by one",
        _ if !node.leaf.is_empty() => "it is a leaf, which uploads its events by itself",
        _ if !settings.archive => "only hubs with `archive = true` take each other's events",
        Some(directory) if directory.join("log").is_dir() => return Ok((node, settings)),
        _ => "its data directory has no log, so the hub has never run there; use the directory of its own machine",
    };
    Err(Failure::new(format!("cannot hand over the broker of {}: {reason}", file.display())))
}

/// Runs a node for some work, and then stops it cleanly.
async fn with_node<T>(
    (config, settings): (NodeConfig, Settings),
    work: impl AsyncFnOnce(&Node) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let node = Node::builder().config(config).settings(settings).start().await;
    let node = node.context("cannot open the hub's directory; the hub must be stopped")?;
    let result = work(&node).await;
    node.shutdown().await;
    result
}

fn check_no_subscriptions(name: &str, status: &StatusExt) -> Result<(), Failure> {
    let named = status.durable.iter().take(MAX_NAMED);
    let mut held = Vec::from_iter(named.map(|it| format!("'{}', {} waiting", printable(&it.name), count(it.waiting))));
    if let more @ 1.. = status.durable_subscriptions.saturating_sub(held.len() as u64) {
        held.push(counted(more, "more durable subscription", "more durable subscriptions"));
    }
    if status.sessions > 0 {
        held.push(counted(status.sessions, "stored MQTT session", "stored MQTT sessions"));
    }
    if held.is_empty() {
        return Ok(());
    }
    Err(Failure::new(format!("{name} has stored subscriptions, which cannot move to another hub: {}", held.join("; ")))
        .hint(
            "--keep turns the hub into a leaf that keeps them; --force goes on, and its retirement then discards them",
        ))
}

async fn upload(node: &Node, timeout: Duration) -> Result<(), Failure> {
    let client = node.client().await.context("cannot connect to the hub's broker")?;
    client.wait_uploaded(timeout).await.map_err(|error| {
        Failure::new("the hand-over is not complete, and has deleted nothing")
            .because(&error)
            .hint("run the command again; the other hubs must run release 0.2.0 or later, and --to names one")
    })
}

/// The settings of a hub, changed to those of a leaf. The removed ones stay as comments.
fn as_leaf(text: &str, parents: &[Multiaddr]) -> Result<String, Failure> {
    let table = DeTable::parse(text).context("cannot read the settings")?;
    let removed = table.get_ref().iter().filter(|(name, _)| HUB_SETTINGS.contains(&name.get_ref().as_ref()));
    let places = Vec::from_iter(removed.map(|(name, value)| name.span().start..end_of(value).max(name.span().end)));
    let parents = toml::Value::from(Vec::from_iter(parents.iter().map(Multiaddr::to_string)));
    let mut changed = format!("# `enroute fleet hand-over --keep` has made this hub a leaf.\nleaf = {parents}\n\n");
    let mut start = 0;
    for line in text.split_inclusive('\n') {
        let end = start + line.len();
        if places.iter().any(|place| place.start < end && start < place.end) {
            changed.push_str("# ");
        }
        changed.push_str(line);
        start = end;
    }
    Ok(changed)
}

/// The span of a table with a header does not include its entries.
fn end_of(value: &Spanned<DeValue<'_>>) -> usize {
    value.get_ref().as_table().into_iter().flatten().map(|(_, value)| end_of(value)).fold(value.span().end, usize::max)
}

/// Replaces a file atomically, and keeps its permissions.
fn replace(file: &Path, text: &str) -> std::io::Result<()> {
    let partial = file.with_extension("partial");
    std::fs::copy(file, &partial)?;
    std::fs::write(&partial, text)?;
    std::fs::File::options().write(true).open(&partial)?.sync_all()?;
    std::fs::rename(partial, file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kept_hub_loses_only_the_settings_of_a_hub() {
        let text = "name = 'h'\r\npeers = [\r\n  'a:1', # near\r\n]\r\narchive = true\r\n[peer_costs]\r\n'a:1' = 5\r\n\
                    [gateway]\r\nregion = 'kept'\r\n";
        let parent = values::address("127.0.0.1:1").unwrap();
        let changed: toml::Table = as_leaf(text, &[parent]).unwrap().parse().unwrap();
        let expected = "name = 'h'\nleaf = ['/ip4/127.0.0.1/tcp/1']\n[gateway]\nregion = 'kept'";
        assert_eq!(changed, expected.parse().unwrap());
    }
}
