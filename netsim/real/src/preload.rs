//! Small C libraries that intercept a process's calls to the C library, and the numbers that control them.

use std::io::{self, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::process::Command;

/// Compiles a library for `LD_PRELOAD`. `name` is the thing that it simulates.
pub(crate) fn compile(folder: &Path, name: &str, code: &str) -> io::Result<PathBuf> {
    std::fs::create_dir_all(folder)?;
    let (source, library) = (folder.join(format!("{name}.c")), folder.join(format!("{name}.so")));
    std::fs::write(&source, code)?;
    let failed = |why: String| io::Error::other(format!("a simulated {name} needs a C compiler, and cc failed: {why}"));
    let mut compiler = Command::new("cc");
    compiler.args(["-O1", "-shared", "-fPIC", "-o"]).args([&library, &source]).arg("-ldl");
    let output = compiler.output().map_err(|error| failed(error.to_string()))?;
    match output.status.success() {
        true => Ok(library),
        false => Err(failed(String::from_utf8_lossy(&output.stderr).trim().to_owned())),
    }
}

/// Writes a number in place, because a process may have mapped the file.
pub(crate) fn set(path: &Path, number: i64) -> io::Result<()> {
    set_nth(path, 0, number)
}

/// As [`set`], for a file with several numbers.
pub(crate) fn set_nth(path: &Path, index: u64, number: i64) -> io::Result<()> {
    let mut file = std::fs::File::options().create(true).truncate(false).write(true).open(path)?;
    file.seek(SeekFrom::Start(index * size_of::<i64>() as u64))?;
    file.write_all(&number.to_ne_bytes())
}
