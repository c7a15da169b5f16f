//! Reads one configuration file of the user, with the files that belong to it.

use crate::process::FLEET_TOKENS;
use crate::program::Program;
use crate::up::{Failure, orders};
use enroute_input::files::Source;
use enroute_netsim::layout::Layout;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use toml::{Table, Value};

/// The settings that are paths, by their tables. `access_file` is read here instead.
const PATHS: [(&[&str], &[&str]); 4] = [
    (&[], &["ca_file"]),
    (&["gateway"], &["certificate", "key", "password_file", "acl_file"]),
    (&["gateway", "issuers"], &["key_file"]),
    (
        &["gateway", "listeners"],
        &["certificate", "key", "issuers", "client_ca", "client_crl", "password_file", "acl_file"],
    ),
];

pub(super) struct ConfigFile {
    pub(super) path: PathBuf,
    /// The broker that it is for. Default: all.
    pub(super) broker: Option<usize>,
    /// The settings, with absolute paths, and with the rules of an `access_file`.
    pub(super) settings: Table,
    /// The file that a hub of a fleet reads beside its configuration.
    pub(super) fleet_tokens: Option<String>,
    /// The files that were read, with their text at that time.
    sources: Vec<(PathBuf, String)>,
}

impl ConfigFile {
    /// Reads the file of an argument `[BROKER=]FILE`.
    pub(super) fn read(argument: &str, layout: &Layout, program: &Program) -> Result<ConfigFile, Failure> {
        let (broker, path) = split(argument, layout)?;
        let mut file =
            ConfigFile { path: path.into(), broker, settings: Table::new(), fleet_tokens: None, sources: Vec::new() };
        match file.load() {
            Ok(()) => Ok(file),
            Err(failure) => Err(program.syntax_error(&file.path).map_or(failure, Failure::from)),
        }
    }

    pub(super) fn applies_to(&self, broker: usize) -> bool {
        self.broker.is_none_or(|it| it == broker)
    }

    /// The files that the user has edited since they were read. A pipe cannot be read again.
    pub(super) fn changed(&self) -> impl Iterator<Item = &Path> {
        let files = self.sources.iter().filter(|(path, _)| path.is_file());
        files.filter(|(path, text)| read_text(path).is_ok_and(|now| now != *text)).map(|(path, _)| path.as_path())
    }

    fn load(&mut self) -> Result<(), Failure> {
        let path = self.path.clone();
        self.settings = self.read_table(&path)?;
        let directory = std::path::absolute(&path)?.parent().map(Path::to_owned).unwrap_or_default();
        for (tables, names) in PATHS {
            resolve_paths(&mut self.settings, tables, names, &directory);
        }
        // The broker reports a file that has both.
        if super::rules(&self.settings).is_empty()
            && let Some(Value::String(name)) = self.settings.get("access_file")
        {
            let path = directory.join(name);
            let access = self.read_table(&path)?;
            if access.len() != 1 || super::rules(&access).is_empty() {
                return Err(format!("{} must have access rules, and nothing else", path.display()).into());
            }
            self.settings.remove("access_file");
            self.settings.extend(access);
        }
        let tokens = directory.join(FLEET_TOKENS);
        if tokens.exists() {
            self.fleet_tokens = Some(self.read_source(&tokens)?);
        }
        Ok(())
    }

    fn read_table(&mut self, path: &Path) -> Result<Table, Failure> {
        let text = self.read_source(path)?;
        // The whole error would quote the line, which may hold a secret.
        text.parse().map_err(|error: toml::de::Error| format!("in {}: {}", path.display(), error.message()).into())
    }

    fn read_source(&mut self, path: &Path) -> Result<String, Failure> {
        let text = read_text(path).map_err(|reason| format!("cannot read {}: {reason}", path.display()))?;
        self.sources.push((path.to_owned(), text.clone()));
        Ok(text)
    }
}

/// Divides an argument into its broker and its path. Both may contain `=` themselves.
fn split<'a>(argument: &'a str, layout: &Layout) -> Result<(Option<usize>, &'a str), Failure> {
    let mut unknown = None;
    for (at, _) in argument.match_indices('=') {
        match (orders::broker(layout, &argument[..at]), &argument[at + 1..]) {
            (Ok(_), "") => return Err(format!("--config {argument}: add the path of a file").into()),
            (Ok(broker), path) => return Ok((Some(broker), path)),
            (Err(failure), _) => unknown = unknown.or(Some(failure)),
        }
    }
    match unknown.filter(|_| !Path::new(argument).exists()) {
        Some(failure) => Err(format!("--config {argument}: {}", failure.message).into()),
        None => Ok((None, argument)),
    }
}

/// Decodes a file with the broker's own reader.
fn read_text(path: &Path) -> Result<String, String> {
    let file = File::open(path).map_err(|error| error.to_string())?;
    let mut reader = Source::new(file).text().map_err(|error| error.cause.map_or(error.what, |it| it.to_string()))?;
    let mut text = String::new();
    reader.read_to_string(&mut text).map_err(|error| error.to_string())?;
    Ok(text)
}

/// Makes the paths in the tables below `table` absolute. Values of a wrong type stay, so that the broker reports them.
fn resolve_paths(table: &mut Table, tables: &[&str], names: &[&str], directory: &Path) {
    let Some((first, rest)) = tables.split_first() else {
        for name in names {
            if let Some(Value::String(path)) = table.get_mut(*name) {
                *path = directory.join(&*path).to_string_lossy().into_owned();
            }
        }
        return;
    };
    let inner = match table.get_mut(*first) {
        Some(Value::Array(list)) => list.as_mut_slice(),
        Some(value) => std::slice::from_mut(value),
        None => return,
    };
    for table in inner.iter_mut().filter_map(Value::as_table_mut) {
        resolve_paths(table, rest, names, directory);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use enroute_testkit::TempDir;

    #[test]
    fn paths_start_at_the_file_in_any_encoding() {
        let folder = TempDir::new("config-file");
        let text = "\u{feff}access_file = 'rules'\r\n[gateway]\r\nkey = 'a'\r\nlisteners = [{ client_ca = 'b' }]\r\n";
        std::fs::write(folder.join("rules"), "\u{feff}[[access.rule]]\r\nname = 'all'\r\n").unwrap();
        for bytes in [text.as_bytes().to_vec(), text.encode_utf16().flat_map(u16::to_le_bytes).collect()] {
            let path = folder.join("enroute.toml");
            std::fs::write(&path, bytes).unwrap();
            let mut file =
                ConfigFile { path, broker: None, settings: Table::new(), fleet_tokens: None, sources: Vec::new() };
            file.load().unwrap();
            let gateway = &file.settings["gateway"];
            assert_eq!(gateway["key"].as_str(), folder.join("a").to_str());
            assert_eq!(gateway["listeners"][0]["client_ca"].as_str(), folder.join("b").to_str());
            assert_eq!(file.settings["access"]["rule"][0]["name"].as_str(), Some("all"));
            assert_eq!(file.changed().count(), 0);
            std::fs::write(&file.path, "").unwrap();
            assert_eq!(file.changed().count(), 1);
        }
    }
}
