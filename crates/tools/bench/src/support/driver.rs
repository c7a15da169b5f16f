//! The common driver of the benchmarks that run on one workload: options, output and exit status.

use crate::machine::Circumstances;
use crate::workload::{Input, Workload};
use clap::builder::RangedU64ValueParser;
use serde::Serialize;
use std::fmt::Display;
use std::fs::File;
use std::io::{self, Write};
use std::ops::RangeBounds;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The options that these benchmarks share.
#[derive(clap::Args)]
pub struct Driver {
    /// The workload
    #[arg(long, value_enum)]
    pub workload: Workload,
    /// Seed for the workload and for random choices
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// Also write the report as JSON
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

/// The contents of the JSON file.
#[derive(Serialize)]
struct Document<'a, R> {
    workload: &'static str,
    seed: u64,
    circumstances: Circumstances,
    report: &'a R,
}

impl Driver {
    /// Runs `measure` on the workload, prints its report, and writes the JSON file if one was requested.
    ///
    /// # Errors
    /// If the file cannot be written. It is created first, so that a wrong path fails before a long measurement.
    pub fn run<R: Display + Serialize>(&self, measure: impl FnOnce(&Input) -> R) -> Result<R, String> {
        let (workload, seed, circumstances) = (self.workload.name(), self.seed, Circumstances::now());
        let create = |path| File::create(path).map_err(|error| cannot_write(path, &error));
        let file = self.json.as_deref().map(create).transpose()?;
        let report = measure(&self.workload.open(seed));
        print!("{circumstances}\nworkload {workload}, seed {seed}\n{report}");
        if let Some((path, mut file)) = self.json.as_deref().zip(file) {
            let document = Document { workload, seed, circumstances, report: &report };
            let text = serde_json::to_string_pretty(&document).expect("numbers and strings");
            writeln!(file, "{text}").map_err(|error| cannot_write(path, &error))?;
        }
        Ok(report)
    }
}

/// The message for a failed write.
pub fn cannot_write(path: &Path, error: &io::Error) -> String {
    format!("cannot write {}: {error}", path.display())
}

/// A command-line parser for a count within `range`.
pub fn count(range: impl RangeBounds<u64>) -> RangedU64ValueParser<usize> {
    RangedU64ValueParser::new().range(range)
}

/// Parses a number of seconds on the command line.
pub(crate) fn seconds(text: &str) -> Result<Duration, String> {
    let seconds = text.parse().ok().and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    seconds.filter(|time| time.as_secs() < 3_600).ok_or_else(|| "expected seconds from 0 to 3600".to_owned())
}
