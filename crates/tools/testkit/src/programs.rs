//! External programs that some tests need.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// What the tests need of a program: its name, an argument that makes it describe itself, texts of which that
/// description must have one, and the need in words.
const NEEDS: [(&str, &str, &[&str], &str); 11] = [
    ("mosquitto", "-h", &["mosquitto version 2."], "version 2"),
    ("mosquitto_sub", "--help", &["mosquitto_sub version 2."], "version 2"),
    ("mosquitto_pub", "--help", &["mosquitto_pub version 2."], "version 2"),
    ("mosquitto_passwd", "-h", &["sha512-pbkdf2"], "version 2"),
    ("openssl", "version", &["OpenSSL 1.1.1", "OpenSSL 3.", "OpenSSL 4."], "OpenSSL 1.1.1 or later"),
    ("nginx", "-h", &["-e filename"], "version 1.19.5 or later"),
    ("ip", "-V", &["iproute2"], "the one of iproute2"),
    ("unshare", "-V", &["util-linux"], "the one of util-linux"),
    // Ubuntu has scripts of these names that only ask for a snap.
    ("chromium", "--version", &["Chromium "], "a browser"),
    ("chromium-browser", "--version", &["Chromium "], "a browser"),
    ("google-chrome", "--version", &["Google Chrome "], "a browser"),
];

/// Searches `PATH` for a program with one of these names, in a version that the tests can use. If there is none, it
/// [skips](skip) the test and returns `None`.
///
/// # Panics
///
/// As [`skip`].
pub fn find_program(names: &[&str]) -> Option<PathBuf> {
    find_fit_program(names, |_| Ok(()))
}

/// Like [`find_program`], with a further check that returns what a program lacks.
///
/// # Panics
///
/// As [`skip`].
pub fn find_fit_program(names: &[&str], check: impl Fn(&Path) -> Result<(), String>) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    search(std::env::split_paths(&path), names, check).map_err(|reason| skip(&reason)).ok()
}

/// Reports that the calling test is skipped.
///
/// # Panics
///
/// If `ENROUTE_REQUIRE_TOOLS` is set, as it is in CI.
pub fn skip(reason: &str) {
    assert!(std::env::var_os("ENROUTE_REQUIRE_TOOLS").is_none(), "{reason}, and ENROUTE_REQUIRE_TOOLS is set");
    // The test harness would capture `eprintln!`, and hide it because the test passes.
    let _ = writeln!(std::io::stderr(), "skipped {}: {reason}", std::thread::current().name().unwrap_or("a test"));
}

/// Returns the first fit program, or the flaw of the first unfit one.
fn search(
    folders: impl Iterator<Item = PathBuf>,
    names: &[&str],
    check: impl Fn(&Path) -> Result<(), String>,
) -> Result<PathBuf, String> {
    let candidates = folders.flat_map(|folder| names.iter().map(move |name| folder.join(name)));
    let mut first_flaw = None;
    for program in candidates.filter(|file| file.is_file()) {
        match check_version(&program).and_then(|()| check(&program)) {
            Ok(()) => return Ok(program),
            Err(flaw) => _ = first_flaw.get_or_insert(format!("{} is unfit: {flaw}", program.display())),
        }
    }
    Err(first_flaw.unwrap_or_else(|| format!("no {} on PATH", names.join(" or "))))
}

fn check_version(program: &Path) -> Result<(), String> {
    let Some((_, argument, accepted, need)) = NEEDS.iter().find(|(name, ..)| program.ends_with(name)) else {
        return Ok(());
    };
    let output = Command::new(program).arg(argument).stdin(Stdio::null()).output();
    let output = output.map_err(|error| format!("it does not start: {error}"))?;
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    if accepted.iter().any(|part| text.contains(part)) { Ok(()) } else { Err(format!("it is not {need}")) }
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;
    use crate::TempDir;

    #[test]
    fn an_unfit_program_is_passed_over_and_named() {
        let folder = TempDir::new("programs");
        let find = |names: &[&str], check: fn(&Path) -> Result<(), String>| {
            search([folder.to_path_buf()].into_iter(), names, check)
        };
        assert_eq!(find(&["openssl"], |_| Ok(())), Err("no openssl on PATH".to_owned()));
        std::os::unix::fs::symlink("/bin/sh", folder.join("openssl")).unwrap();
        assert!(find(&["openssl"], |_| Ok(())).unwrap_err().ends_with("is unfit: it is not OpenSSL 1.1.1 or later"));
        folder.write("other", "");
        assert_eq!(find(&["openssl", "other"], |_| Ok(())), Ok(folder.join("other")));
        assert!(find(&["other"], |_| Err("it lacks a module".into())).unwrap_err().ends_with("it lacks a module"));
    }
}
