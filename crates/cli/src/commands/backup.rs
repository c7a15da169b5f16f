//! `enroute backup`: a consistent copy of a data directory.

use crate::failure::{Context, Failure};
use crate::output::tell;
use crate::table::counted;
use clap::Args;
use std::path::PathBuf;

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
    let report = enroute_node::backup(&options.data_dir, &options.target).context("no backup was made")?;
    let (source, target) = (options.data_dir.display(), options.target.display());
    tell(format_args!("backed up {source} to {target}: {}", counted(report.entries, "log entry", "log entries")));
    Ok(())
}
