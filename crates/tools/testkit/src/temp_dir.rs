//! Temporary directories.

use std::cell::RefCell;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::{env, fs, io, process, thread};

/// A node that is still shutting down can add a file while its directory is being removed.
const REMOVAL_ATTEMPTS: usize = 10;

/// A new, empty directory that is removed on drop.
#[derive(Debug)]
pub struct TempDir {
    path: PathBuf,
    is_kept_on_panic: bool,
}

impl TempDir {
    /// Creates a directory in the system's temporary directory. The label is part of its name, and need not be unique.
    ///
    /// # Panics
    /// If it cannot be created.
    pub fn new(label: &str) -> TempDir {
        TempDir::new_in(env::temp_dir(), label).expect("the temporary directory is writable")
    }

    /// Creates a directory in `parent`.
    ///
    /// # Errors
    /// If `parent` does not exist or is not writable.
    pub fn new_in(parent: impl AsRef<Path>, label: &str) -> io::Result<TempDir> {
        static COUNT: AtomicU64 = AtomicU64::new(0);
        loop {
            let number = COUNT.fetch_add(1, Ordering::Relaxed);
            let path = parent.as_ref().join(format!("enroute-{label}-{}-{number}", process::id()));
            match fs::create_dir(&path) {
                // A killed process with the same id has left it behind.
                Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
                result => return result.map(|()| TempDir { path, is_kept_on_panic: false }),
            }
        }
    }

    /// Creates a directory that is removed when the calling thread ends. Each test has its own thread, so the
    /// directory outlives the test's runtime and any node in it.
    pub fn for_test(label: &str) -> PathBuf {
        thread_local!(static DIRECTORIES: RefCell<Vec<TempDir>> = const { RefCell::new(Vec::new()) });
        let directory = TempDir::new(label);
        let path = directory.to_path_buf();
        DIRECTORIES.with_borrow_mut(|directories| directories.push(directory));
        path
    }

    /// Keeps the directory if the test fails, so that its files can be examined.
    #[must_use]
    pub fn keep_on_panic(mut self) -> TempDir {
        self.is_kept_on_panic = true;
        self
    }

    /// Returns the path of an entry as text, for a command line or a configuration.
    pub fn path(&self, name: &str) -> String {
        self.join(name).display().to_string()
    }

    /// Writes a file, and returns its [path](TempDir::path).
    ///
    /// # Panics
    /// If it cannot be written.
    pub fn write(&self, name: &str, content: &str) -> String {
        fs::write(self.join(name), content).expect("the temporary directory is writable");
        self.path(name)
    }
}

impl std::ops::Deref for TempDir {
    type Target = Path;

    fn deref(&self) -> &Path {
        &self.path
    }
}

impl AsRef<Path> for TempDir {
    fn as_ref(&self) -> &Path {
        &self.path
    }
}

impl Drop for TempDir {
    fn drop(&mut self) {
        if self.is_kept_on_panic && thread::panicking() {
            return;
        }
        for _ in 0..REMOVAL_ATTEMPTS {
            if !fs::remove_dir_all(&self.path).is_err_and(|error| error.kind() == ErrorKind::DirectoryNotEmpty) {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directories_with_one_label_are_removed_separately() {
        let [first, second] = ["same"; 2].map(TempDir::new);
        let paths = [first.to_path_buf(), second.write("file", "").into()];
        first.write("file", "");
        drop(first);
        assert_eq!(paths.map(|path| path.exists()), [false, true]);
    }

    #[test]
    fn a_directory_for_a_test_lasts_as_long_as_its_thread() {
        let path = thread::spawn(|| Some(TempDir::for_test("thread")).filter(|path| path.exists())).join().unwrap();
        assert!(!path.unwrap().exists());
    }

    #[test]
    fn a_panic_keeps_a_directory_only_on_request() {
        let parent = TempDir::new("panic");
        let create = || TempDir::new_in(&parent, "child").unwrap();
        let directories = [create(), create().keep_on_panic()];
        let paths = directories.each_ref().map(|directory| directory.to_path_buf());
        thread::spawn(move || assert!(directories.is_empty())).join().unwrap_err();
        assert_eq!(paths.map(|path| path.exists()), [false, true]);
    }
}
