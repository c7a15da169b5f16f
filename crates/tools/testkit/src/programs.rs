//! External programs that some tests need.

use std::io::Write;
use std::path::PathBuf;

/// Searches `PATH` for a program with one of these names. If there is none, reports that the test is skipped and
/// returns `None`.
///
/// # Panics
///
/// If the program is missing and `ENROUTE_REQUIRE_TOOLS` is set, as it is in CI.
pub fn find_program(names: &[&str]) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut candidates =
        std::env::split_paths(&path).flat_map(|folder| names.iter().map(move |name| folder.join(name)));
    let program = candidates.find(|file| file.is_file());
    if program.is_none() {
        let missing = format!("no {} on PATH", names.join(" or "));
        assert!(std::env::var_os("ENROUTE_REQUIRE_TOOLS").is_none(), "{missing}, and ENROUTE_REQUIRE_TOOLS is set");
        // The test harness would capture `eprintln!`, and hide it because the test passes.
        let _ = writeln!(std::io::stderr(), "skipped {}: {missing}", std::thread::current().name().unwrap_or("a test"));
    }
    program
}
