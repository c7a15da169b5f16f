//! The rules for a node's configuration, and the places that enforce each.
//!
//! | rules | a file, and `enroute config check` | a start |
//! | --- | --- | --- |
//! | [`VALUES`] | refuses | refuses |
//! | [`FILE_LIMITS`] | refuses | warns, because a program may have set such values |
//! | [`COMBINATIONS`] | accepts, because options may complete the file; the check warns | refuses |
//!
//! What depends on the machine is checked where it is read: `ca_file`, an automatic `memory_limit`, and the
//! [membership](Settings::restore_membership) that the data directory completes, on which a listener's
//! [exposure](Settings::check_exposure) depends.

use crate::config::peers::address_with_cost;
use crate::{MemoryLimit, NodeConfig, NodeError, Settings};
use std::time::Duration;

/// The smallest size limit of the log: four of the smallest segments.
const MIN_LOG_BYTES: u64 = 4 << 20;
/// The largest limit on retained messages. Every checkpoint of the log holds all of them, and is limited to 1 GiB.
const MAX_RETAINED_SIZE: usize = 512 << 20;

/// Fails with [`NodeError::Config`].
type Rule = fn(&Validator<'_>) -> Result<(), NodeError>;

/// The values that no node can run with.
const VALUES: &[Rule] = &[
    |it| it.config.check(),
    |it| it.settings.memory_limit.map_or(Ok(()), MemoryLimit::check),
    |it| it.settings.check_region_name(),
    |it| it.settings.peer_costs.iter().try_for_each(|(text, cost)| address_with_cost(text, *cost).map(drop)),
    |it| it.settings.membership().map(drop),
];

/// The limits that a program may exceed, although a file may not.
const FILE_LIMITS: &[Rule] = &[retention_size, ages, max_retained_size];

/// The settings that need or exclude others.
const COMBINATIONS: &[Rule] = &[
    keep_unwanted_local,
    |it| it.settings.check_site(it.config),
    |it| it.settings.check_links(it.config),
    archive,
    site_reports,
    unattended,
];

/// Applies the rules to one configuration.
pub(crate) struct Validator<'a> {
    pub(crate) config: &'a NodeConfig,
    pub(crate) settings: &'a Settings,
    /// Whether the node runs on the storage of a replica set.
    pub(crate) is_replicated: bool,
}

impl Validator<'_> {
    /// Fails with the first problem for which a file is refused.
    pub(crate) fn check_file(&self) -> Result<(), NodeError> {
        self.check(VALUES)?;
        self.check(FILE_LIMITS)
    }

    /// Fails with the first problem for which a start is refused.
    pub(crate) fn check_start(&self) -> Result<(), NodeError> {
        self.check(VALUES)?;
        self.check(COMBINATIONS)
    }

    /// Logs the problems for which only a file is refused.
    pub(crate) fn warn_of_file_limits(&self) {
        for problem in self.problems(FILE_LIMITS) {
            tracing::warn!("{problem}; the broker starts anyway, but a configuration file may not have this value");
        }
    }

    fn check(&self, rules: &[Rule]) -> Result<(), NodeError> {
        rules.iter().try_for_each(|rule| rule(self))
    }

    fn problems(&self, rules: &[Rule]) -> Vec<NodeError> {
        rules.iter().filter_map(|rule| rule(self).err()).collect()
    }
}

impl Settings {
    /// The problems that a file may have, but for which a start is refused. Only the `enroute` program uses it, and it
    /// may change.
    #[doc(hidden)]
    pub fn problems_at_start(&self, config: &NodeConfig, is_replicated: bool) -> Vec<NodeError> {
        Validator { config, settings: self, is_replicated }.problems(COMBINATIONS)
    }
}

fn refuse(reason: impl Into<String>) -> Result<(), NodeError> {
    Err(NodeError::Config(reason.into()))
}

fn retention_size(it: &Validator<'_>) -> Result<(), NodeError> {
    let size = it.settings.log_bytes;
    if size < MIN_LOG_BYTES {
        return refuse(format!("retention_size is {size} bytes, but must be at least 4 MiB"));
    }
    Ok(())
}

fn ages(it: &Validator<'_>) -> Result<(), NodeError> {
    if it.settings.max_age() < Duration::from_secs(1) {
        return refuse("history_age and retention_age must be at least 1s");
    }
    Ok(())
}

fn max_retained_size(it: &Validator<'_>) -> Result<(), NodeError> {
    let size = it.settings.max_retained_size;
    if size > MAX_RETAINED_SIZE {
        return refuse(format!("max_retained_size is {size} bytes, but must be at most 512 MiB"));
    }
    Ok(())
}

fn keep_unwanted_local(it: &Validator<'_>) -> Result<(), NodeError> {
    if it.settings.keep_unwanted_local && (it.config.leaf.is_empty() || it.config.data_dir.is_none()) {
        return refuse(
            "keep_unwanted_local applies only to a leaf broker with a log: set `leaf` and `data_dir`, or remove it",
        );
    }
    Ok(())
}

fn archive(it: &Validator<'_>) -> Result<(), NodeError> {
    if it.settings.archive && (!it.config.leaf.is_empty() || it.config.data_dir.is_none()) {
        return refuse("archive applies only to a core broker with a log: set `data_dir` and no `leaf`, or remove it");
    }
    Ok(())
}

fn site_reports(it: &Validator<'_>) -> Result<(), NodeError> {
    if it.settings.site_reports && !it.config.leaf.is_empty() {
        return refuse("site_reports applies only to a hub: a site reports without it, so remove it");
    }
    Ok(())
}

fn unattended(it: &Validator<'_>) -> Result<(), NodeError> {
    if it.settings.unattended && (it.config.data_dir.is_none() || it.is_replicated) {
        return refuse("unattended applies only to a single broker with a log: set `data_dir`, or remove it");
    }
    Ok(())
}
