//! `enroute backup`: a consistent copy of a data directory.

use crate::failure::{Context, Failure};
use crate::output::tell;
use crate::table::counted;
use clap::Args;
use enroute_node::BackupReport;
use std::path::{Path, PathBuf};

#[derive(Args)]
pub(crate) struct Options {
    /// The broker's data directory. The broker may be running
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// The directory to create. To restore, copy it and start a broker with the copy as its --data-dir
    #[arg(value_name = "TARGET")]
    target: PathBuf,
}

pub(crate) fn run(options: &Options) -> Result<(), Failure> {
    let report = back_up(&options.data_dir, &options.target)?;
    let (source, target) = (options.data_dir.display(), options.target.display());
    tell(format_args!("backed up {source} to {target}: {}", counted(report.entries, "log entry", "log entries")));
    Ok(())
}

fn back_up(data_dir: &Path, target: &Path) -> Result<BackupReport, Failure> {
    const FAILED: &str = "no backup was made";
    #[cfg(feature = "replicas")]
    if enroute_replicas::is_replica(data_dir) {
        return enroute_replicas::backup(data_dir, target).context(FAILED);
    }
    enroute_node::backup(data_dir, target).context(FAILED)
}
