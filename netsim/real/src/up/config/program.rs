//! The commands of the broker executable that check a configuration, and that create keys and invitations.

use crate::process::broker_variables;
use crate::up::Failure;
use std::ffi::OsStr;
use std::path::Path;
use std::process::{Command, Output, Stdio};

pub(super) struct Program<'a>(pub(super) &'a Path);

impl Program<'_> {
    /// Checks a file, and returns the broker's warnings or its error.
    pub(super) fn check(&self, file: &Path) -> Result<Vec<String>, String> {
        let output = self.run(&["config".as_ref(), "check".as_ref(), "--".as_ref(), file.as_ref()])?;
        let text = String::from_utf8_lossy(&output.stderr);
        let warnings = text.lines().filter_map(|line| line.strip_prefix("warning: "));
        // The check allows for a broker that runs elsewhere, but these run here.
        match warnings.clone().find(|warning| warning.starts_with("the broker would not start")) {
            Some(warning) => Err(warning.to_owned()),
            None => Ok(warnings.map(str::to_owned).collect()),
        }
    }

    /// The broker's message, with the line number, if it cannot parse a file. A pipe cannot be read again.
    pub(super) fn syntax_error(&self, file: &Path) -> Option<Failure> {
        let error = file.is_file().then(|| self.check(file))?.err()?;
        error.starts_with("in ").then(|| error.into())
    }

    /// The peer id of the key in a directory, which is created if necessary.
    pub(super) fn key(&self, directory: &Path) -> Result<String, Failure> {
        self.value("peer ", &["key".as_ref(), "--data-dir".as_ref(), directory.as_ref()])
    }

    /// Creates a network key, and returns its id.
    pub(super) fn create_network(&self, key: &Path) -> Result<String, Failure> {
        self.value("network ", &["network".as_ref(), "init".as_ref(), "--network-key".as_ref(), key.as_ref()])
    }

    pub(super) fn invite_client(&self, peer: &str, key: &Path) -> Result<String, Failure> {
        let words = ["invite", "--role", "client", "--peer", peer, "--network-key"].map(OsStr::new);
        self.value("", &[&words[..], &[key.as_ref()]].concat())
    }

    /// The rest of the first line of output that has this prefix.
    fn value(&self, prefix: &str, arguments: &[&OsStr]) -> Result<String, Failure> {
        let output = self.run(arguments)?;
        let text = String::from_utf8_lossy(&output.stdout);
        let value = text.lines().find_map(|line| line.strip_prefix(prefix)).map(str::to_owned);
        value.ok_or_else(|| format!("`{} {}` printed no result", self.0.display(), arguments[0].display()).into())
    }

    fn run(&self, arguments: &[&OsStr]) -> Result<Output, String> {
        let mut command = Command::new(self.0);
        for name in broker_variables() {
            command.env_remove(name);
        }
        let output = command.args(arguments).stdin(Stdio::null()).output();
        let output = output.map_err(|error| format!("cannot run {}: {error}", self.0.display()))?;
        if output.status.success() {
            return Ok(output);
        }
        let text = String::from_utf8_lossy(&output.stderr);
        Err(text.split_once("error: ").map_or(&*text, |(_, error)| error).trim_end().to_owned())
    }
}
