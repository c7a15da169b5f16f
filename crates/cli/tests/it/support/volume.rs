//! A disk that fills up.

use super::TempDir;
use enroute_testkit::{ProcessGuard, find_program};
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};

/// A small file system, in the mount namespace of a child process.
pub(crate) struct Volume {
    _holder: ProcessGuard,
    pub(crate) path: String,
}

impl Volume {
    /// Returns `None` if this system does not allow it.
    pub(crate) fn mount(scratch: &TempDir, size: &str) -> Option<Volume> {
        let point = scratch.path("volume");
        fs::create_dir_all(&point).unwrap();
        let script = format!("mount -t tmpfs -o size={size} tmpfs '{point}' && echo mounted && exec cat");
        let mut command = Command::new(find_program(&["unshare"])?);
        command.args(["-rm", "sh", "-c", &script]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut holder = ProcessGuard::spawn(&mut command).unwrap();
        let is_mounted = BufReader::new(holder.stdout.take().unwrap()).lines().next().is_some();
        if !is_mounted {
            let _ = writeln!(std::io::stderr(), "skipped a test: no permission to mount a file system");
        }
        Some(Volume { path: format!("/proc/{}/root{point}", holder.id()), _holder: holder }).filter(|_| is_mounted)
    }
}
