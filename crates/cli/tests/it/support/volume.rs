//! A disk that fills up.

use super::TempDir;
use enroute_testkit::{ProcessGuard, find_program};
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};

/// A small file system, in the mount namespace of a child process.
pub(crate) struct Volume {
    holder: ProcessGuard,
    pub(crate) path: String,
}

impl Volume {
    /// Returns `None` if this system does not allow it.
    pub(crate) fn mount(scratch: &TempDir, size: &str) -> Option<Volume> {
        let point = scratch.path("volume");
        fs::create_dir_all(&point).unwrap();
        let remount = format!("while read -r _; do mount -o remount,bind,ro '{point}'; echo $?; done");
        let script = format!("mount -t tmpfs -o size={size} tmpfs '{point}' && echo mounted && {remount}");
        let mut command = Command::new(find_program(&["unshare"])?);
        command.args(["-rm", "sh", "-c", &script]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut holder = ProcessGuard::spawn(&mut command).unwrap();
        let is_mounted = BufReader::new(holder.stdout.as_mut().unwrap()).lines().next().is_some();
        if !is_mounted {
            // `ENROUTE_REQUIRE_TOOLS` does not apply, because CI may lack this right and cannot install it.
            let _ = writeln!(std::io::stderr(), "skipped a test: no permission to mount a file system");
        }
        let volume = Volume { path: format!("/proc/{}/root{point}", holder.id()), holder };
        is_mounted.then_some(volume)
    }

    /// No file may be open for writing.
    pub(crate) fn make_read_only(&mut self) {
        writeln!(self.holder.stdin.as_mut().unwrap()).unwrap();
        assert_eq!(BufReader::new(self.holder.stdout.as_mut().unwrap()).lines().next().unwrap().unwrap(), "0");
    }
}
