//! A relative `data_dir` in a configuration file, which a start from another directory would miss.

use crate::NodeError;
use crate::config::file::DataDirBase;
use crate::storage::data_dir::has_broker;
use std::path::{Path, PathBuf, absolute};

/// A `data_dir` of a configuration file that starts at the working directory.
#[derive(Clone, Debug)]
pub struct RelativeDataDir {
    /// The path as the file has it.
    written: PathBuf,
    from_working_directory: PathBuf,
    from_file: PathBuf,
    /// Whether `data_dir_relative_to` asks for the working directory.
    is_stated: bool,
}

impl RelativeDataDir {
    /// Applies `data_dir_relative_to` to the `data_dir` of a file in `directory`. Returns `None` unless the result
    /// depends on the working directory.
    ///
    /// # Errors
    /// [`NodeError::Config`] if the working directory is unknown.
    pub fn resolve(
        data_dir: &mut PathBuf,
        directory: &Path,
        base: Option<DataDirBase>,
    ) -> Result<Option<RelativeDataDir>, NodeError> {
        if data_dir.is_absolute() {
            return Ok(None);
        }
        let whole = |path: &Path| absolute(path).map_err(|error| NodeError::Config(format!("data_dir: {error}")));
        let from_file = whole(&directory.join(&*data_dir))?;
        if base == Some(DataDirBase::File) {
            *data_dir = from_file;
            return Ok(None);
        }
        let from_working_directory = whole(data_dir)?;
        // Links and `..` can give one directory several names.
        let is_here = Path::new(".").join(directory).canonicalize().ok() == Path::new(".").canonicalize().ok();
        let from_file = if is_here { from_working_directory.clone() } else { from_file };
        let written = data_dir.clone();
        Ok(Some(RelativeDataDir { written, from_working_directory, from_file, is_stated: base.is_some() }))
    }

    /// Whether the working directory has no broker, and the file may mean another directory.
    pub fn may_be_elsewhere(&self) -> bool {
        self.from_file != self.from_working_directory && !has_broker(&self.written)
    }

    /// Refuses to create a broker in `data_dir` if the file may mean another directory. It does not apply if something
    /// has replaced the file's `data_dir`.
    ///
    /// # Errors
    /// [`NodeError::Config`] with the lines that settle it.
    pub fn check_start(&self, data_dir: Option<&Path>) -> Result<(), NodeError> {
        if data_dir != Some(&self.written) || has_broker(&self.written) {
            return Ok(());
        }
        let [here, there] = [&self.from_working_directory, &self.from_file].map(|path| path.display());
        let has_other = has_broker(&self.from_file);
        if self.is_stated || !self.may_be_elsewhere() {
            match has_other {
                true => tracing::warn!("creating a new, empty broker in {here}, although {there} has one"),
                false => tracing::info!("creating a new, empty broker in {here}"),
            }
            return Ok(());
        }
        Err(NodeError::Config(format!(
            "data_dir is relative, and there is no broker in {here}. If it is somewhere else, write its absolute path.\n\
             To use {there}, which {}, add:\n    data_dir_relative_to = \"file\"\n\
             To create a new, empty broker in {here}, add:\n    data_dir_relative_to = \"working_directory\"\n\
             In a file, these lines go above the first table.",
            if has_other { "has a broker" } else { "has none either" }
        )))
    }
}
