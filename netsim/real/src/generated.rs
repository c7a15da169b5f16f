//! The files that are written into a broker's directory at each start.
//!
//! Each has a hidden copy. A file that differs from its copy is the user's work, and is saved before it is replaced.

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

/// Writes a file, and warns if that replaces the user's.
pub(crate) fn write(file: &Path, text: &str) -> io::Result<()> {
    if let Some(saved) = save_if_edited(file)? {
        let file = file.display();
        let saved = saved.display();
        let _ = writeln!(
            io::stderr(),
            "netsim: warning: {file} is generated at each start, so its present contents have no effect, and were \
             moved to {saved}; give your own settings to `netsim up --config`"
        );
    }
    fs::write(file, text)?;
    fs::write(copy_of(file), text)
}

/// Removes a file that an earlier start has written, unless the user has changed it.
pub(crate) fn remove(file: &Path) -> io::Result<()> {
    let Some(written) = last_written(file) else { return Ok(()) };
    if fs::read(file).is_ok_and(|present| present == written.as_bytes()) {
        fs::remove_file(file)?;
    }
    fs::remove_file(copy_of(file))
}

/// The text that the last start has written.
pub(crate) fn last_written(file: &Path) -> Option<String> {
    fs::read_to_string(copy_of(file)).ok()
}

fn copy_of(file: &Path) -> PathBuf {
    file.with_file_name(format!(".{}.generated", file.file_name().unwrap_or_default().display()))
}

/// Renames a file that is not as it was written, and returns its new path.
fn save_if_edited(file: &Path) -> io::Result<Option<PathBuf>> {
    let Ok(present) = fs::read(file) else { return Ok(None) };
    if last_written(file).is_some_and(|written| present == written.as_bytes()) {
        return Ok(None);
    }
    let mut paths = (1u64..).map(|number| file.with_added_extension(format!("saved-{number}")));
    let saved = paths.find(|path| !path.exists()).expect("the numbers do not end");
    fs::rename(file, &saved)?;
    Ok(Some(saved))
}

#[cfg(test)]
mod tests {
    use super::*;
    use enroute_testkit::TempDir;

    #[test]
    fn only_the_users_work_is_saved() {
        let folder = TempDir::new("generated");
        let file = folder.join("enroute.toml");
        let saved = |number: u8| fs::read_to_string(folder.join(format!("enroute.toml.saved-{number}"))).ok();
        fs::write(&file, "prepared").unwrap();
        write(&file, "first").unwrap();
        write(&file, "second").unwrap();
        fs::write(&file, "edited").unwrap();
        write(&file, "third").unwrap();
        assert_eq!([1, 2, 3].map(saved), [Some("prepared".into()), Some("edited".into()), None]);
        remove(&file).unwrap();
        assert!(!file.exists());
        fs::write(&file, "the user's").unwrap();
        remove(&file).unwrap();
        assert!(file.exists());
    }
}
