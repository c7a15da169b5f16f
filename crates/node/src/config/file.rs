//! Reads a configuration file of the program for an embedded node.

use crate::{NodeConfig, NodeError, Settings};
use serde::Deserialize;
use std::fmt::Display;
use std::path::Path;

/// The values of `data_dir_relative_to`: the directory at which a relative `data_dir` starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DataDirBase {
    /// The working directory of the process.
    WorkingDirectory,
    /// The directory of the configuration file.
    File,
}

/// The settings of a file, and its `data_dir_relative_to`, which has not been applied yet.
type Contents = (NodeConfig, Settings, Option<DataDirBase>);

pub(crate) fn read(file: &Path) -> Result<Contents, NodeError> {
    let name = file.display();
    let text = std::fs::read_to_string(file).map_err(|error| invalid(format_args!("cannot read {name}: {error}")))?;
    parse(&text, file.parent().unwrap_or(Path::new(""))).map_err(|error| match error {
        NodeError::Config(reason) => invalid(format_args!("in {name}: {reason}")),
        other => invalid(format_args!("in {name}: {other}")),
    })
}

/// Parses a file that is in this directory.
fn parse(text: &str, directory: &Path) -> Result<Contents, NodeError> {
    let mut table: toml::Table = text.trim_start_matches('\u{feff}').parse().map_err(invalid)?;
    if table.remove("gateway").is_some() {
        tracing::warn!(
            "the library has no gateway, so it ignores the table `[gateway]` and serves neither MQTT nor HTTP"
        );
    }
    let base = table.remove("data_dir_relative_to").map(toml::Value::try_into::<DataDirBase>).transpose();
    let base = base.map_err(|_| invalid(r#"data_dir_relative_to must be "working_directory" or "file""#))?;
    let (config, mut settings) = Settings::from_toml(&table.to_string())?;
    settings.ca_file = settings.ca_file.map(|file| directory.join(file));
    Ok((config, settings, base))
}

fn invalid(reason: impl Display) -> NodeError {
    NodeError::Config(reason.to_string())
}
