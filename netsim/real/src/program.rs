//! The commands of the broker executable that check a configuration, and that create keys and invitations.

use crate::process::broker_variables;
use enroute_filter::Filter;
use std::ffi::OsStr;
use std::path::Path;
use std::process::{Command, Output, Stdio};

pub(crate) struct Program<'a>(pub(crate) &'a Path);

impl Program<'_> {
    /// Checks a file, and returns the broker's warnings or its error.
    pub(crate) fn check(&self, file: &Path) -> Result<Vec<String>, String> {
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
    pub(crate) fn syntax_error(&self, file: &Path) -> Option<String> {
        let error = file.is_file().then(|| self.check(file))?.err()?;
        error.starts_with("in ").then_some(error)
    }

    /// The peer id of the key in a directory, which is created if necessary.
    pub(crate) fn key(&self, directory: &Path) -> Result<String, String> {
        self.value("peer ", &["key".as_ref(), "--data-dir".as_ref(), directory.as_ref()])
    }

    /// Creates a network key, and returns its id.
    pub(crate) fn create_network(&self, key: &Path) -> Result<String, String> {
        self.value("network ", &["network".as_ref(), "init".as_ref(), "--network-key".as_ref(), key.as_ref()])
    }

    pub(crate) fn invite_client(&self, peer: &str, key: &Path) -> Result<String, String> {
        let words = ["invite", "--role", "client", "--peer", peer, "--network-key"].map(OsStr::new);
        self.value("", &[&words[..], &[key.as_ref()]].concat())
    }

    /// Invites the broker of a data directory, whose key is created if necessary. `rights` has what it may publish and
    /// receive, if that is not everything.
    pub(crate) fn invite_broker(
        &self,
        data_dir: &Path,
        role: &str,
        rights: Option<[&Filter; 2]>,
        key: &Path,
    ) -> Result<String, String> {
        // Without filters, a broker of a kept directory would keep its earlier ones.
        let [publish, subscribe] = rights.map_or_else(|| ["*"; 2].map(String::from), |it| it.map(Filter::to_string));
        let publish = format!("--publish={publish}");
        let subscribe = format!("--subscribe={subscribe}");
        let words = ["invite", "--role", role, &publish, &subscribe, "--network-key"].map(OsStr::new);
        self.value("", &[&words[..], &[key.as_ref(), "--data-dir".as_ref(), data_dir.as_ref()]].concat())
    }

    /// The rest of the first line of output that has this prefix.
    fn value(&self, prefix: &str, arguments: &[&OsStr]) -> Result<String, String> {
        let output = self.run(arguments)?;
        let text = String::from_utf8_lossy(&output.stdout);
        let value = text.lines().find_map(|line| line.strip_prefix(prefix)).map(str::to_owned);
        value.ok_or_else(|| format!("`{} {}` printed no result", self.0.display(), arguments[0].display()))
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
