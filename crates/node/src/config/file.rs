//! Reads a configuration file of the program for an embedded node.

use crate::{NodeConfig, NodeError, Settings};
use std::fmt::Display;
use std::path::Path;

pub(crate) fn read(file: &Path) -> Result<(NodeConfig, Settings), NodeError> {
    let name = file.display();
    let text = std::fs::read_to_string(file).map_err(|error| invalid(format_args!("cannot read {name}: {error}")))?;
    parse(&text, file.parent().unwrap_or(Path::new(""))).map_err(|error| match error {
        NodeError::Config(reason) => invalid(format_args!("in {name}: {reason}")),
        other => invalid(format_args!("in {name}: {other}")),
    })
}

/// Parses a file that is in this directory.
fn parse(text: &str, directory: &Path) -> Result<(NodeConfig, Settings), NodeError> {
    let mut table: toml::Table = text.trim_start_matches('\u{feff}').parse().map_err(invalid)?;
    if table.remove("gateway").is_some() {
        tracing::warn!(
            "the library has no gateway, so it ignores the table `[gateway]` and serves neither MQTT nor HTTP"
        );
    }
    let is_beside_file = match table.remove("data_dir_relative_to").as_ref().map(toml::Value::as_str) {
        None | Some(Some("working_directory")) => false,
        Some(Some("file")) => true,
        Some(_) => return Err(invalid(r#"data_dir_relative_to must be "working_directory" or "file""#)),
    };
    let (mut config, mut settings) = Settings::from_toml(&table.to_string())?;
    settings.ca_file = settings.ca_file.map(|file| directory.join(file));
    if let Some(data_dir) = config.data_dir.as_mut().filter(|_| is_beside_file) {
        *data_dir = std::path::absolute(directory.join(&*data_dir)).map_err(invalid)?;
    }
    Ok((config, settings))
}

fn invalid(reason: impl Display) -> NodeError {
    NodeError::Config(reason.to_string())
}
