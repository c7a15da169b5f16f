//! The option `--config`, which adds the user's own settings to the generated ones.
//!
//! Each setting takes effect, or is refused before a broker starts. The broker executable validates the result, so this
//! module knows only the settings that concern the local network.

mod admission;
mod file;
mod refusals;

use super::{Failure, note};
use crate::network::Network;
use crate::process::{FLEET_TOKENS, OwnConfig, merge};
use crate::program::Program;
use crate::setup::{self, MAX_MESH_BROKERS};
use enroute_netsim::layout::Layout;
use file::ConfigFile;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use toml::{Table, Value};

/// The default of the setting `max_links`.
const DEFAULT_MAX_LINKS: i64 = 8;

/// The user's files. Those for all brokers come first, so that those for one override them.
pub(super) struct Files<'a> {
    files: Vec<ConfigFile>,
    program: Program<'a>,
}

impl<'a> Files<'a> {
    /// Reads the files, and refuses the settings that no broker of a local network may have.
    pub(super) fn read(arguments: &[String], layout: &Layout, program: &'a Path) -> Result<Files<'a>, Failure> {
        let program = Program(program);
        let files = arguments.iter().map(|argument| ConfigFile::read(argument, layout, &program));
        let mut files = files.collect::<Result<Vec<_>, _>>()?;
        files.sort_by_key(|file| file.broker.is_some());
        for file in &files {
            let mut refused = refusals::in_file(&file.settings);
            refused.extend(check_roles(file, layout));
            refuse(&file.path.display().to_string(), &refused)?;
        }
        Ok(Files { files, program })
    }

    /// Gives each broker its settings, and adds the links that a mesh may choose. No broker may have started yet.
    /// `folder` is a private directory that lasts as long as the network.
    pub(super) async fn apply(&self, network: &mut Network, layout: &mut Layout, folder: &Path) -> Result<(), Failure> {
        let mut notes = BTreeSet::new();
        let mut configs: Vec<OwnConfig> =
            (0..network.brokers()).map(|broker| self.combine(broker, layout, &mut notes)).collect();
        for (broker, config) in configs.iter().enumerate() {
            let plan = network.plan(broker);
            self.check_place(&plan.file())?;
            refuse(&self.describe(broker, network), &refusals::against_scenario(&config.settings, &plan.generated()))?;
        }
        let named = configs.iter().enumerate().map(|(broker, it)| (network.name(broker), &it.settings));
        refuse("--config", &refusals::shared(named))?;
        open_mesh(&configs, network, layout).await?;
        admission::admit(&mut configs, network, layout, &self.program, folder)?;
        for (broker, config) in configs.into_iter().enumerate() {
            network.set_own_config(broker, config);
            notes.extend(self.check(broker, network, folder)?.iter().map(|warning| format!("warning: {warning}")));
        }
        for text in notes {
            note(&text);
        }
        Ok(())
    }

    /// Warns of the edits that a restart of this broker does not pick up.
    pub(super) fn warn_of_changes(&self, broker: usize) {
        for path in self.of(broker).flat_map(ConfigFile::changed) {
            note(&format!("warning: {} has changed, but only the next `netsim up` reads it again", path.display()));
        }
    }

    fn of(&self, broker: usize) -> impl Iterator<Item = &ConfigFile> {
        self.files.iter().filter(move |file| file.applies_to(broker))
    }

    fn describe(&self, broker: usize, network: &Network) -> String {
        let paths: Vec<String> = self.of(broker).map(|file| file.path.display().to_string()).collect();
        format!("{} for '{}'", paths.join(" and "), network.name(broker))
    }

    /// Merges the files of a broker, without the settings for the other role.
    fn combine(&self, broker: usize, layout: &Layout, notes: &mut BTreeSet<String>) -> OwnConfig {
        let mut config = OwnConfig::default();
        for file in self.of(broker) {
            let mut settings = file.settings.clone();
            settings.retain(|name, value| match Role::needed_by(name, value) {
                Some(role) if role != Role::of(broker, layout) => {
                    notes.insert(format!("`{name}` of {} applies only to the {}", file.path.display(), role.plural()));
                    false
                }
                _ => true,
            });
            for name in merge(&mut config.settings, settings) {
                notes.insert(format!("`{name}` of {} replaces the list in an earlier file", file.path.display()));
            }
            config.fleet_tokens = file.fleet_tokens.clone().or(config.fleet_tokens);
        }
        config
    }

    /// Refuses a file that a broker's start would replace.
    fn check_place(&self, generated: &Path) -> Result<(), Failure> {
        let Ok(generated) = generated.canonicalize() else { return Ok(()) };
        match self.files.iter().find(|file| file.path.canonicalize().is_ok_and(|path| path == generated)) {
            Some(file) => Err(format!("netsim writes {} itself; move your file", file.path.display()).into()),
            None => Ok(()),
        }
    }

    /// Lets the broker executable check the complete configuration of a broker. Returns its warnings.
    fn check(&self, broker: usize, network: &Network, folder: &Path) -> Result<Vec<String>, Failure> {
        if self.of(broker).next().is_none() {
            return Ok(Vec::new());
        }
        let plan = network.plan(broker);
        let folder = folder.join(format!("check-{broker}"));
        let draft = folder.join("enroute.toml");
        fs::create_dir(&folder)?;
        fs::write(&draft, plan.config().to_string())?;
        if let Some(tokens) = &plan.own.fleet_tokens {
            fs::write(folder.join(FLEET_TOKENS), tokens)?;
        }
        self.program.check(&draft).map_err(|error| {
            // An error in the user's own file has the right line number.
            Failure::from(self.of(broker).find_map(|file| self.program.syntax_error(&file.path)).unwrap_or_else(|| {
                let error = error.replace(&draft.display().to_string(), "the combined configuration");
                format!("{}: {error}", self.describe(broker, network))
            }))
        })
    }
}

fn refuse(source: &str, refusals: &[String]) -> Result<(), Failure> {
    match refusals {
        [] => Ok(()),
        _ => Err(format!("{source}: a local network cannot use these settings:\n  {}", refusals.join("\n  ")).into()),
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Core,
    Leaf,
}

impl Role {
    fn of(broker: usize, layout: &Layout) -> Role {
        if layout.settings.uplinks.contains_key(&broker) { Role::Leaf } else { Role::Core }
    }

    /// The only role in which a broker can have this setting.
    fn needed_by(name: &str, value: &Value) -> Option<Role> {
        match (name, value) {
            ("archive" | "mesh", Value::Boolean(true)) | ("region", _) => Some(Role::Core),
            ("keep_unwanted_local" | "keep_forbidden_local", Value::Boolean(true)) => Some(Role::Leaf),
            ("retained", Value::String(text)) if text == "wanted" => Some(Role::Leaf),
            ("client_ids", Value::String(text)) if text == "site" => Some(Role::Leaf),
            _ => None,
        }
    }

    fn plural(self) -> &'static str {
        match self {
            Role::Core => "core brokers",
            Role::Leaf => "leaves",
        }
    }
}

/// Describes the settings of a file that none of its brokers can have.
fn check_roles(file: &ConfigFile, layout: &Layout) -> Vec<String> {
    let brokers = (0..layout.settings.brokers.len()).filter(|&broker| file.applies_to(broker));
    let roles: Vec<Role> = brokers.map(|broker| Role::of(broker, layout)).collect();
    let refusal = |(name, value): (&String, &Value)| {
        let role = Role::needed_by(name, value).filter(|role| !roles.contains(role))?;
        Some(format!("`{name}`: it is only for {}, and this file applies to none", role.plural()))
    };
    file.settings.iter().filter_map(refusal).collect()
}

/// Prepares the links that the brokers with `mesh = true` may choose, if there are any.
async fn open_mesh(configs: &[OwnConfig], network: &mut Network, layout: &mut Layout) -> Result<(), Failure> {
    let max_links = |settings: &Table| settings.get("max_links").and_then(Value::as_integer);
    let choosing = configs.iter().map(|it| &it.settings).enumerate().filter(|(_, it)| is_true(it, "mesh"));
    let choosing: BTreeMap<usize, usize> =
        choosing.map(|(broker, it)| (broker, max_links(it).unwrap_or(DEFAULT_MAX_LINKS).max(0) as usize)).collect();
    if choosing.is_empty() {
        for name in ["min_links", "max_links"] {
            if configs.iter().any(|it| it.settings.contains_key(name)) {
                note(&format!("warning: `{name}` has no effect without `mesh = true`, which is not the default here"));
            }
        }
        if layout.has_mesh {
            note("`choose-links` sets only the regions here: the brokers open further links only with `mesh = true`");
        }
        return Ok(());
    }
    let cores = network.brokers() - layout.settings.uplinks.len();
    if !cfg!(target_os = "linux") {
        return refuse("--config", &["`mesh`: netsim can apply faults to chosen links only on Linux".into()]);
    }
    if cores > MAX_MESH_BROKERS {
        let reason = format!("`mesh`: it works with at most {MAX_MESH_BROKERS} core brokers, not {cores}");
        return refuse("--config", &[reason]);
    }
    Ok(setup::open_mesh(network, layout, &choosing).await?)
}

fn is_true(settings: &Table, name: &str) -> bool {
    settings.get(name) == Some(&Value::Boolean(true))
}

/// The items of a list, which may also be absent or a single value.
fn list(value: Option<&Value>) -> &[Value] {
    match value {
        Some(Value::Array(items)) => items,
        Some(item) => std::slice::from_ref(item),
        None => &[],
    }
}

/// The access rules.
fn rules(settings: &Table) -> &[Value] {
    list(settings.get("access").and_then(|access| access.get("rule")))
}
