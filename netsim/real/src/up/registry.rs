//! The running networks of this user. Each has a directory with its name, which its process keeps locked.

use super::{Failure, control};
use crate::network::POLL_INTERVAL;
use crate::platform::private_directory;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The file with a network's addresses.
const FILE: &str = "network.json";

const MAX_NAME_CHARS: usize = 48;

/// The time for which `netsim do` looks for a network, which a script may just have started in the background.
const SEARCH_TIME: Duration = Duration::from_secs(1);

/// The list of networks. No other process can add to it while this exists.
struct Registry {
    root: PathBuf,
    names: BTreeSet<String>,
    _lock: File,
}

impl Registry {
    /// Also removes the directories of networks that were killed.
    fn open() -> io::Result<Registry> {
        let root = private_directory("netsim-up")?;
        let (lock, mut names) = (locked(&root)?, BTreeSet::new());
        for entry in fs::read_dir(&root)? {
            let entry = entry?;
            // A network may be ending right now.
            let Ok(folder) = File::open(entry.path()) else { continue };
            if folder.try_lock().is_ok() {
                let _ = fs::remove_dir_all(entry.path());
            } else {
                names.insert(entry.file_name().to_string_lossy().into_owned());
            }
        }
        Ok(Registry { root, names, _lock: lock })
    }
}

fn locked(folder: &Path) -> io::Result<File> {
    let file = File::open(folder)?;
    file.lock()?;
    Ok(file)
}

/// The directory of this process's network. Dropping it removes the directory.
pub(super) struct Entry {
    pub(super) name: String,
    pub(super) folder: PathBuf,
    _lock: File,
}

impl Entry {
    /// Registers a network under the given name, or else under one that resembles the scenario's.
    pub(super) fn claim(given: Option<&str>, scenario: &Path) -> Result<Entry, Failure> {
        let registry = Registry::open()?;
        let name = match given {
            Some(name) if name != plain(name) => {
                return Err(format!(
                    "--name takes up to {MAX_NAME_CHARS} letters, digits, `-` and `_`, such as {}",
                    plain(name)
                )
                .into());
            }
            Some(name) if registry.names.contains(name) => {
                return Err(format!("a network named {name} is already running; choose another --name").into());
            }
            Some(name) => name.to_owned(),
            None => {
                let stem = plain(&scenario.file_stem().unwrap_or_default().to_string_lossy());
                unused(&stem, '-', |name| registry.root.join(name).exists())
            }
        };
        let folder = registry.root.join(&name);
        let lock = fs::create_dir(&folder).and_then(|()| locked(&folder));
        Ok(Entry { _lock: lock.map_err(|error| format!("{}: {error}", folder.display()))?, name, folder })
    }

    pub(super) fn file(&self) -> PathBuf {
        self.folder.join(FILE)
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        // After a failure, the next command removes the rest.
        let _ = fs::remove_dir_all(&self.folder);
    }
}

/// A name that is safe for a directory and in a shell.
fn plain(name: &str) -> String {
    let safe = |letter: char| if letter.is_alphanumeric() || letter == '_' { letter } else { '-' };
    match name.chars().map(safe).take(MAX_NAME_CHARS).collect::<String>().trim_start_matches('-') {
        "" => "network".to_owned(),
        name => name.to_owned(),
    }
}

/// The name itself, or else the first free one with a number from 2.
pub(super) fn unused(name: &str, separator: char, is_used: impl Fn(&str) -> bool) -> String {
    let numbered = (2u64..).map(|number| format!("{name}{separator}{number}"));
    [name.to_owned()].into_iter().chain(numbered).find(|name| !is_used(name)).expect("the numbers do not end")
}

/// The directory of the network with this name or JSON file, or of the only one.
pub(super) async fn find(wanted: Option<&str>) -> Result<PathBuf, Failure> {
    if let Some(file) = wanted.map(Path::new).filter(|path| path.ends_with(FILE)) {
        let folder = file.with_file_name(".");
        return match File::open(&folder).is_ok_and(|folder| folder.try_lock_shared().is_err()) {
            true => Ok(folder),
            false => {
                Err(format!("the network of {} has ended; change --network or NETSIM_NETWORK", file.display()).into())
            }
        };
    }
    let (start, mut ticks) = (Instant::now(), tokio::time::interval(POLL_INTERVAL));
    loop {
        ticks.tick().await;
        let Registry { root, names, .. } = Registry::open()?;
        let matching: Vec<&String> = names.iter().filter(|name| wanted.is_none_or(|it| it == *name)).collect();
        let all = Vec::from_iter(names.iter().map(String::as_str)).join(", ");
        let problem = match (&matching[..], wanted) {
            ([name], _) if root.join(name).join(control::FILE).exists() => return Ok(root.join(name)),
            ([_], _) => continue,
            ([], _) if start.elapsed() < SEARCH_TIME => continue,
            ([], Some(name)) if !names.is_empty() => format!("there is no network '{name}'; these are running: {all}"),
            ([], _) => "no network is running; start one with `netsim up`".to_owned(),
            _ => format!("several networks are running: {all}; choose one with --network"),
        };
        return Err(problem.into());
    }
}
