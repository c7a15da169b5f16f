//! Converts topology files from public sources and other tools, and the directory of a fleet, to scenarios.
//!
//! Each format has a parser that returns raw nodes and links (`parsed.rs`). One conversion for all formats then derives
//! brokers and links from them (`convert.rs`).

mod columns;
mod convert;
mod edges;
mod fleet;
mod graphml;
mod json;
mod links;
mod parsed;
mod places;
mod rocketfuel;
mod sndlib;
mod status;
mod write;

pub use fleet::{FleetOptions, Outages};

use crate::ScenarioError;
use crate::scenario::error::ensure;
use enroute_input::{Decoder, NotText};
use parsed::Parsed;
use std::io::Read;
use std::path::{Path, PathBuf};

/// The options that supply data which a file lacks.
#[derive(Clone, Debug, Default)]
pub struct Import {
    /// The delay of links that have none, in microseconds.
    pub delay_us: Option<u64>,
    /// A CSV file with names, latitudes and longitudes.
    pub places: Option<PathBuf>,
    /// The unit of capacities that have none, such as `Gbit/s`.
    pub unit: Option<String>,
    /// The options for the directory of a fleet.
    pub fleet: FleetOptions,
}

/// A runnable scenario.
#[derive(Clone, Debug)]
pub struct Imported {
    /// The scenario's text.
    pub toml: String,
    /// The assumptions and omissions, which the text also lists.
    pub notes: Vec<String>,
}

impl Import {
    /// Converts the output of `enroute status --json`, or a file in GraphML, SNDlib, Rocketfuel, NetworkX JSON or edge
    /// list format, or the directory of `enroute fleet init`. The path `-` means standard input.
    ///
    /// # Errors
    /// [`ScenarioError::Read`], or [`ScenarioError::Value`] if the content is invalid.
    pub fn read(&self, path: &Path) -> Result<Imported, ScenarioError> {
        let is_piped = path == Path::new("-");
        if !is_piped && path.is_dir() {
            return fleet::scenario(path, self);
        }
        let mut bytes = Vec::new();
        let read = if is_piped { std::io::stdin().read_to_end(&mut bytes).map(|_| bytes) } else { std::fs::read(path) };
        let bytes = read.map_err(ScenarioError::Read)?;
        ensure(self.fleet == FleetOptions::default(), "the options for a fleet need its directory, and not a file")?;
        let (text, is_latin) = match (Decoder::default().decode_all(&bytes), Decoder::of_charset("latin1")) {
            (Err(NotText::Malformed(_)), Some(latin)) => (latin.decode_all(&bytes), true),
            (text, _) => (text, false),
        };
        let text =
            text.map_err(|error| ScenarioError::value(format!("{error}; unpack the file, and save it as UTF-8")))?;
        let mut parsed = parse(&text).map_err(ScenarioError::value)?;
        if is_latin {
            parsed.note("the file is not UTF-8 and was read as Latin-1");
        }
        let file = if is_piped { "network".into() } else { path.file_stem().unwrap_or_default().to_string_lossy() };
        convert::scenario(parsed, &file, self)
    }
}

fn parse(text: &str) -> Result<Parsed, String> {
    // Concatenated files have a byte-order mark each.
    let whole = text.replace('\u{feff}', "").replace("\r\n", "\n").replace('\r', "\n");
    let text = whole.trim();
    let first = text.lines().find(|line| !line.trim().is_empty() && !line.starts_with('#')).unwrap_or_default().trim();
    match first.chars().next() {
        None => Err("the file is empty".into()),
        Some(_) if text.contains('\0') => {
            Err("the file is not text; save a spreadsheet as CSV, and unpack a compressed file".into())
        }
        Some(_) if text.contains("[[step]]") => Err("the file is already a scenario; run it with `netsim run`".into()),
        Some('<') => graphml::read(text),
        Some('{' | '[') if status::is_one(text) => status::read(text),
        Some('{' | '[') => json::read(text),
        Some(_) if sndlib::is_one(text) => sndlib::read(text),
        Some(_) if first == "graph" || first.starts_with("graph [") || first.starts_with("Creator") => {
            Err("GML is not supported; export the network as GraphML instead".into())
        }
        Some(_) if first.starts_with("graph ") || first.starts_with("digraph") || first.starts_with("strict ") => {
            Err("Graphviz DOT is not supported; export the network as GraphML or as a CSV edge list".into())
        }
        Some(_) if rocketfuel::is_routers(text) => Ok(rocketfuel::routers(text)),
        Some(_) => edges::read(&whole),
    }
}

#[cfg(test)]
mod tests;
