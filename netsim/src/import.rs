//! Scenarios from networks as public sources and other tools save them.
//!
//! Each format gives what it says in its own words (`found.rs`); what that means for brokers and links is decided once for
//! all formats (`network.rs`).

mod edges;
mod found;
mod graphml;
mod json;
mod links;
mod network;
mod places;
mod rocketfuel;
mod sndlib;

use crate::ScenarioError;
use crate::text::decode;
use found::Found;
use std::path::{Path, PathBuf};

/// What a file does not say.
#[derive(Clone, Debug, Default)]
pub struct Import {
    /// The delay of links for which nothing says one, in microseconds.
    pub delay_us: Option<u64>,
    /// A list of places: name, degrees north, degrees east.
    pub places: Option<PathBuf>,
    /// What capacities without a unit are in, such as `Gbit/s`.
    pub unit: Option<String>,
}

/// A scenario, ready to be run.
#[derive(Clone, Debug)]
pub struct Imported {
    /// Its text.
    pub toml: String,
    /// What had to be guessed or left out; the text says so too.
    pub notes: Vec<String>,
}

impl Import {
    /// Makes a scenario of a file: GraphML, SNDlib, Rocketfuel, JSON of NetworkX, or a list of links.
    ///
    /// # Errors
    /// [`ScenarioError::Read`], or [`ScenarioError::Value`] with what the file is not.
    pub fn read(&self, path: &Path) -> Result<Imported, ScenarioError> {
        let bytes = std::fs::read(path).map_err(ScenarioError::Read)?;
        let (text, is_latin) = match decode(bytes.clone()) {
            Ok(text) => (text, false),
            // Each byte is a letter.
            Err(_) => (bytes.iter().map(|&byte| char::from(byte)).collect(), true),
        };
        let mut found = parse(&text).map_err(ScenarioError::value)?;
        if is_latin {
            found.notes.push("the file is not UTF-8 and was read as Latin-1".into());
        }
        let file = path.file_stem().unwrap_or_default().to_string_lossy();
        network::scenario(found, &file, self)
    }
}

fn parse(text: &str) -> Result<Found, String> {
    let text = text.trim_start_matches('\u{feff}').trim();
    let first = text.lines().find(|line| !line.trim().is_empty() && !line.starts_with('#')).unwrap_or_default().trim();
    match first.chars().next() {
        None => Err("the file is empty".into()),
        Some(_) if text.contains('\0') => Err("the file is not text; unpack it first if it is compressed".into()),
        Some(_) if text.contains("[[step]]") => Err("the file is already a scenario; run it with `netsim run`".into()),
        Some('<') => graphml::read(text),
        Some('{' | '[') => json::read(text),
        Some(_) if sndlib::is_one(text) => sndlib::read(text),
        Some(_) if first == "graph" || first.starts_with("graph [") || first.starts_with("Creator") => {
            Err("GML is not supported; export the network as GraphML instead".into())
        }
        Some(_) if first.starts_with("graph ") || first.starts_with("digraph") || first.starts_with("strict ") => {
            Err("Graphviz DOT is not supported; export the network as GraphML or as a CSV edge list".into())
        }
        Some(_) if rocketfuel::is_routers(text) => Ok(rocketfuel::routers(text)),
        Some(_) => edges::read(text),
    }
}

#[cfg(test)]
mod tests;
