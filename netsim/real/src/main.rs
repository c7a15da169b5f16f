//! The program `netsim-real`, which `netsim real` runs.

use clap::Parser;
use enroute_netsim::Report;
use enroute_real::{RealError, Settings, Trial, beside, run};
use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;
use tokio::signal::unix::{SignalKind, signal};

/// Run a scenario with one real broker process per node, on loopback.
///
/// Exits with 0 if every check passed, 1 after a violation, and 2 if the scenario cannot be run.
#[derive(Parser)]
#[command(name = "netsim real", version)]
struct Arguments {
    /// The scenario file (TOML).
    file: PathBuf,
    /// The broker executable. Default: `enroute` in this program's directory.
    #[arg(long, value_name = "PATH")]
    enroute: Option<PathBuf>,
    /// Override the scenario's random seed.
    #[arg(long)]
    seed: Option<u64>,
    /// Print the report as JSON.
    #[arg(long)]
    json: bool,
    /// Run each broker in its own network namespace. Needs root.
    #[arg(long)]
    namespaces: bool,
    /// Keep the brokers' data directories, configurations and logs in this directory. Use a new one for each run.
    #[arg(long, value_name = "FOLDER")]
    keep: Option<PathBuf>,
}

#[tokio::main]
async fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let json = arguments.json;
    let file = arguments.file.display().to_string();
    let report = match real(arguments).await {
        Ok(report) => report,
        Err(error) => {
            eprintln!("netsim: {file}: {error}");
            return ExitCode::from(2);
        }
    };
    let text = if json {
        serde_json::to_string_pretty(&report).expect("a report is plain data") + "\n"
    } else {
        report.to_string()
    };
    // A reader that closes the pipe early is not an error.
    let _ = std::io::stdout().write_all(text.as_bytes());
    if report.is_good() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

async fn real(arguments: Arguments) -> Result<Report, RealError> {
    let trial = Trial::read(&arguments.file)?;
    let program = match arguments.enroute {
        Some(program) => program,
        None => beside(&std::env::current_exe()?, "enroute"),
    };
    let passing = std::env::temp_dir().join(format!("netsim-real-{}", std::process::id()));
    let folder = arguments.keep.clone().unwrap_or_else(|| passing.clone());
    let seed = arguments.seed.unwrap_or(trial.seed());
    let settings = Settings { program, folder, seed, namespaces: arguments.namespaces };
    // Install the handlers before anything runs, so that neither signal skips the cleanup.
    let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    let interrupted = || Err(std::io::Error::from(std::io::ErrorKind::Interrupted).into());
    // Dropping the unfinished run kills the brokers and deletes their namespaces.
    let report = tokio::select! {
        report = run(trial, settings) => report,
        _ = interrupt.recv() => interrupted(),
        _ = terminate.recv() => interrupted(),
    };
    if arguments.keep.is_none() {
        // The directory may not exist yet.
        let _ = std::fs::remove_dir_all(passing);
    }
    report
}
