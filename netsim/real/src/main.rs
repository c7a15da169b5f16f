//! The program `netsim-real`, which `netsim real`, `netsim up` and `netsim do` run.

use clap::Parser;
use enroute_netsim::fleet::Plan;
use enroute_real::replicas::{Chaos, ChaosReport, is_network_private};
use enroute_real::{RealError, Settings, StopSignals, Trial, find_broker, fleet, ordinary, run, up, warnings};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

/// Set when this program has started itself again in a new network namespace.
const UNSHARED: &str = "NETSIM_REAL_UNSHARED";

/// Run a scenario with one real broker process per node, on loopback.
///
/// Exits with 0 if every check passed, 1 after a violation, and 2 if the scenario cannot be run.
#[derive(Parser)]
#[command(name = "netsim real", version, args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
struct Arguments {
    #[command(subcommand)]
    command: Option<Command>,
    /// The scenario file (TOML).
    #[arg(required = true)]
    file: Option<PathBuf>,
    /// The broker executable. Default: `enroute` beside this program or on the PATH.
    #[arg(long, value_name = "PATH")]
    enroute: Option<PathBuf>,
    /// Override the scenario's random seed.
    #[arg(long)]
    seed: Option<u64>,
    /// Override the number of leaves in a fleet scenario.
    #[arg(long)]
    leaves: Option<usize>,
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

#[derive(clap::Subcommand)]
enum Command {
    /// Kill, freeze, partition, wipe and corrupt three replicas under load, and check the history. Needs root.
    Replicas(ReplicaArguments),
    /// Restart two hubs and three leaves and break their links, and check that no kind of reader loses an event.
    Ordinary(OrdinaryArguments),
}

#[derive(clap::Args)]
struct OrdinaryArguments {
    /// The broker executable. Default: `enroute` beside this program or on the PATH.
    #[arg(long, value_name = "PATH")]
    enroute: Option<PathBuf>,
    /// The seed of the settings, readers and faults.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// The length of the period with faults.
    #[arg(long, default_value_t = 45, value_parser = clap::value_parser!(u64).range(5..=86_400))]
    seconds: u64,
    /// Limit the links to 500 kbit/s and enlarge the events, so that backlogs take time.
    #[arg(long)]
    slow: bool,
    /// Keep the brokers' data directories and logs, and the timeline, in this directory. Use a new one for each run.
    #[arg(long, value_name = "FOLDER")]
    keep: Option<PathBuf>,
}

#[derive(clap::Args)]
struct ReplicaArguments {
    /// The broker executable, built with the feature `replicas`. Default: `enroute` beside this program or on the PATH.
    #[arg(long, value_name = "PATH")]
    enroute: Option<PathBuf>,
    /// The seed of the faults.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// The duration of the run. It lasts at least until each kind of fault has happened once.
    #[arg(long, default_value_t = 5)]
    minutes: u32,
    /// Keep the replicas' data directories and logs, and the timeline, in this directory. Use a new one for each run.
    #[arg(long, value_name = "FOLDER")]
    keep: Option<PathBuf>,
}

#[tokio::main]
async fn main() -> ExitCode {
    if std::env::args_os().nth(1).is_some_and(|word| word == "up" || word == "do" || word == "end-command") {
        return up::main().await;
    }
    let mut arguments = Arguments::parse();
    let result = match (arguments.command.take(), arguments.file.take().unwrap_or_default()) {
        (Some(Command::Replicas(arguments)), _) => match replicas(arguments).await {
            Ok(report) => Ok((report.to_string(), report.is_good())),
            Err(error) => Err(error.to_string()),
        },
        (Some(Command::Ordinary(arguments)), _) => ordinary(arguments).await.map_err(|error| error.to_string()),
        (None, file) => real(&file, arguments).await.map_err(|error| format!("{}: {error}", file.display())),
    };
    match result {
        Ok((text, is_good)) => {
            // A reader that closes the pipe early is not an error.
            let _ = std::io::stdout().write_all(text.as_bytes());
            if is_good { ExitCode::SUCCESS } else { ExitCode::FAILURE }
        }
        Err(error) => {
            eprintln!("netsim: {error}");
            ExitCode::from(2)
        }
    }
}

/// Runs a scenario, and returns the text of its report and whether every check has passed.
async fn real(file: &Path, arguments: Arguments) -> Result<(String, bool), RealError> {
    let Arguments { enroute, seed, leaves, json, namespaces, keep, .. } = arguments;
    let program = find_broker(enroute)?;
    if let Some(plan) = Plan::read(file, leaves, seed)? {
        if namespaces {
            return Err(std::io::Error::other("a fleet scenario does not support --namespaces").into());
        }
        let report = in_folder(keep, async |folder| fleet::run(&plan, &program, &folder).await).await?;
        // The text has this warning beside its figures.
        if let Some(warning) = report.warning().filter(|_| json) {
            eprintln!("netsim: warning: {warning}");
        }
        return Ok((render(&report, json), report.is_good()));
    }
    let trial = Trial::read(file)?;
    let seed = seed.unwrap_or(trial.seed());
    for warning in warnings(&trial) {
        eprintln!("netsim: warning: {warning}");
    }
    let report = in_folder(keep, |folder| run(trial, Settings { program, folder, seed, namespaces })).await?;
    if let Some(warning) = report.warning() {
        eprintln!("netsim: warning: {warning}");
    }
    Ok((render(&report, json), report.is_good()))
}

fn render(report: &(impl ToString + serde::Serialize), json: bool) -> String {
    if json { serde_json::to_string_pretty(report).expect("a report is plain data") + "\n" } else { report.to_string() }
}

async fn replicas(arguments: ReplicaArguments) -> Result<ChaosReport, RealError> {
    if !is_network_private() && std::env::var_os(UNSHARED).is_none() {
        return Err(std::io::Error::other(restart_in_namespace()?).into());
    }
    let (program, duration) = (find_broker(arguments.enroute)?, Duration::from_mins(arguments.minutes.into()));
    in_folder(arguments.keep, async |folder| Ok(Chaos::new(program, folder, arguments.seed, duration).run().await?))
        .await
}

async fn ordinary(arguments: OrdinaryArguments) -> Result<(String, bool), RealError> {
    let plan = ordinary::Plan::draw(arguments.seed, Duration::from_secs(arguments.seconds), arguments.slow);
    let program = find_broker(arguments.enroute)?;
    let report = in_folder(arguments.keep, async |folder| ordinary::run(&plan, &program, &folder).await).await?;
    Ok((report.to_string(), report.is_good()))
}

/// Runs in the directory `keep` or in a temporary one, until the run ends or a signal interrupts it.
async fn in_folder<T>(
    keep: Option<PathBuf>,
    run: impl AsyncFnOnce(PathBuf) -> Result<T, RealError>,
) -> Result<T, RealError> {
    let passing = std::env::temp_dir().join(format!("netsim-real-{}", std::process::id()));
    let folder = keep.clone().unwrap_or_else(|| passing.clone());
    // Install the handlers before anything runs, so that neither signal skips the cleanup.
    let mut signals = StopSignals::install()?;
    // Dropping the unfinished run kills the brokers and deletes their namespaces.
    let report = tokio::select! {
        report = run(folder) => report,
        _ = signals.recv() => Err(std::io::Error::from(std::io::ErrorKind::Interrupted).into()),
    };
    if keep.is_none() {
        // The directory may not exist yet.
        let _ = std::fs::remove_dir_all(passing);
    }
    report
}

/// Replaces this process with the same command in a new network namespace. Returns the reason if it cannot.
#[cfg(unix)]
fn restart_in_namespace() -> std::io::Result<String> {
    use std::os::unix::process::CommandExt;
    let mut unshare = std::process::Command::new("unshare");
    unshare.arg("--net").arg(std::env::current_exe()?).args(std::env::args_os().skip(1)).env(UNSHARED, "1");
    Ok(match rustix::process::geteuid().is_root() {
        true => format!("cannot run `unshare` to create a network namespace: {}", unshare.exec()),
        false => "this run creates network namespaces, which needs root".to_owned(),
    })
}

#[cfg(not(unix))]
fn restart_in_namespace() -> std::io::Result<String> {
    Ok("this run creates network namespaces, which needs Linux".to_owned())
}
