//! A disk that fills up.

use super::Scratch;
use enroute_testkit::find_program;
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Command, Stdio};

/// A small file system, in the mount namespace of a process that ends with its standard input.
pub(crate) struct Volume {
    holder: Child,
    pub(crate) path: String,
}

impl Volume {
    /// Returns `None` if this system does not allow it.
    pub(crate) fn mount(scratch: &Scratch, size: &str) -> Option<Volume> {
        let point = scratch.path("volume");
        fs::create_dir_all(&point).unwrap();
        let script = format!("mount -t tmpfs -o size={size} tmpfs '{point}' && echo mounted && exec cat");
        let mut command = Command::new(find_program(&["unshare"])?);
        command.args(["-rm", "sh", "-c", &script]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut holder = command.spawn().unwrap();
        let is_mounted = BufReader::new(holder.stdout.take().unwrap()).lines().next().is_some();
        if !is_mounted {
            let _ = writeln!(std::io::stderr(), "skipped a test: no permission to mount a file system");
        }
        Some(Volume { path: format!("/proc/{}/root{point}", holder.id()), holder }).filter(|_| is_mounted)
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        // This closes standard input first.
        let _ = self.holder.wait();
    }
}
