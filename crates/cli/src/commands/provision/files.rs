//! Creates a set of private files and directories, either all or none.

use crate::commands::network::load_or_create_key;
use crate::failure::Failure;
use enroute_gateway::{TokenHash, new_token};
use enroute_log::platform::{create_directory, private_file};
use enroute_node::{Keypair, PeerId};
use std::fs;
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};

/// The paths that a command has created so far. Dropping it removes them, unless [`NewFiles::keep`] was called.
#[derive(Default)]
pub(super) struct NewFiles {
    files: Vec<PathBuf>,
    /// Those of the files that replace another, each with its final path.
    updates: Vec<(PathBuf, PathBuf)>,
    directories: Vec<PathBuf>,
    /// The missing parents of those directories, outermost first. Another command may have written there meanwhile.
    parents: Vec<PathBuf>,
}

impl NewFiles {
    /// Creates a directory that must not exist yet.
    pub(super) fn directory(&mut self, path: &Path) -> Result<(), Failure> {
        let is_missing = |parent: &&Path| !parent.as_os_str().is_empty() && !parent.exists();
        let missing: Vec<_> = path.ancestors().skip(1).take_while(is_missing).map(Path::to_owned).collect();
        self.parents.extend(missing.into_iter().rev());
        let create = || {
            path.parent().map_or(Ok(()), create_directory)?;
            crate::platform::private_directory().create(path)
        };
        create().map_err(|error| cannot_create(path, &error))?;
        self.directories.push(path.to_owned());
        Ok(())
    }

    /// Writes a file that must not exist yet.
    pub(super) fn file(&mut self, path: &Path, text: &str) -> Result<(), Failure> {
        let failed = |error| cannot_create(path, &error);
        let mut file = private_file().write(true).create_new(true).open(path).map_err(failed)?;
        self.files.push(path.to_owned());
        file.write_all(text.as_bytes()).and_then(|()| file.sync_all()).map_err(failed)
    }

    /// Writes a file that may exist. It takes the place of the old one in [`NewFiles::keep`].
    pub(super) fn update(&mut self, path: &Path, text: &str) -> Result<(), Failure> {
        let partial = path.with_extension(format!("partial-{}", std::process::id()));
        self.file(&partial, text)?;
        self.updates.push((partial, path.to_owned()));
        Ok(())
    }

    /// Creates a directory with a new key.
    pub(super) fn key(&mut self, directory: &Path) -> Result<Keypair, Failure> {
        self.directory(directory)?;
        load_or_create_key(directory)
    }

    /// As [`NewFiles::key`], but returns only the peer id.
    pub(super) fn identity(&mut self, directory: &Path) -> Result<PeerId, Failure> {
        Ok(self.key(directory)?.public().to_peer_id())
    }

    /// Writes a new token for a gateway user, and returns its hash.
    pub(super) fn token(&mut self, path: &Path) -> Result<TokenHash, Failure> {
        let token = new_token();
        self.file(path, &format!("{token}\n"))?;
        Ok(TokenHash::of(&token))
    }

    pub(super) fn keep(mut self) -> Result<(), Failure> {
        for (partial, path) in &self.updates {
            fs::rename(partial, path).map_err(|error| cannot_create(path, &error))?;
        }
        for paths in [&mut self.files, &mut self.directories, &mut self.parents] {
            paths.clear();
        }
        Ok(())
    }
}

impl Drop for NewFiles {
    fn drop(&mut self) {
        // The command is already failing. A path that remains is reported as existing by the next attempt.
        self.files.iter().for_each(|file| _ = fs::remove_file(file));
        self.directories.iter().for_each(|directory| _ = fs::remove_dir_all(directory));
        self.parents.iter().rev().for_each(|parent| _ = fs::remove_dir(parent));
    }
}

/// Fails if a path exists, even as a broken link.
pub(super) fn check_absent(path: &Path) -> Result<(), Failure> {
    if path.symlink_metadata().is_ok() { Err(exists(path)) } else { Ok(()) }
}

fn exists(path: &Path) -> Failure {
    Failure::new(format!("{} already exists, so nothing was written", path.display()))
        .hint("move it away, or choose another directory with --output")
}

fn cannot_create(path: &Path, error: &io::Error) -> Failure {
    match error.kind() {
        ErrorKind::AlreadyExists if path.symlink_metadata().is_ok() => exists(path),
        _ => Failure::new(format!("cannot create {}", path.display())).because(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use enroute_testkit::TempDir;

    #[test]
    fn a_failure_removes_the_new_paths_and_no_others() {
        let scratch = TempDir::new("new-files");
        let old = PathBuf::from(scratch.write("old", "kept"));
        let mut files = NewFiles::default();
        files.key(&scratch.join("a/b/c")).unwrap();
        files.file(&scratch.join("new"), "text").unwrap();
        assert!(files.file(&old, "text").is_err() && files.directory(&scratch).is_err());
        drop(files);
        assert_eq!(fs::read_dir(&*scratch).unwrap().count(), 1);
        assert_eq!(fs::read_to_string(old).unwrap(), "kept");
    }
}
