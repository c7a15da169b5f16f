//! The program `netsim`, which runs scenarios in virtual time and prints reports.

mod arguments;

use arguments::{Arguments, Command};
use clap::Parser;
use enroute_netsim::fleet::{Plan, simulate};
use enroute_netsim::import::Import;
use enroute_netsim::{
    Difference, Explore, Explored, Failures, Report, Run, Scenario, ScenarioError, ScheduleKind, Study, StudyOptions,
    Sweep, WideArea,
};
use serde::Serialize;
use std::ffi::OsString;
use std::fmt::Display;
use std::fs::File;
use std::io::{BufWriter, IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

// See docs/design/core-and-node.md#memory.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The reason why a command produced no report.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error("{}: {error}", path.display())]
    Scenario { path: PathBuf, error: ScenarioError },
    #[error("{}: {error}", path.display())]
    Write { path: PathBuf, error: std::io::Error },
    #[error("{0}")]
    Explore(ScenarioError),
    #[error("a fleet scenario does not support --html or --csv; use --json")]
    FleetOutput,
    #[error("{}: not a report from `netsim run --json`: {error}", path.display())]
    Report { path: PathBuf, error: serde_json::Error },
    #[error("{}: {error}; build it with `cargo build`, in the same profile as netsim, or `cargo install --path netsim/real`", path.display())]
    Real { path: PathBuf, error: std::io::Error },
}

fn main() -> ExitCode {
    let done = match Arguments::parse().command {
        Command::Real { arguments } => Err(real(arguments)),
        // These get the original arguments, because the parser may have dropped a `--`.
        Command::Up { .. } | Command::Do { .. } => Err(real(std::env::args_os().skip(1))),
        Command::Run { file, seed, leaves, json, trace, html, csv } => match Plan::read(&file, leaves, seed) {
            Ok(None) => run(file, seed, trace, html, csv).map(|it| print(&it, json, it.is_good())),
            Ok(Some(_)) if html.is_some() || csv.is_some() => Err(Failure::FleetOutput),
            Ok(Some(plan)) => trace.map(create_trace).transpose().map(|trace| {
                let report = simulate(&plan, trace);
                print(&report, json, report.is_good())
            }),
            Err(error) => Err(Failure::Scenario { path: file, error }),
        },
        Command::Import { file, delay_us, places, unit, fleet } => {
            import(&file, &Import { delay_us, places, unit, fleet }).map(|()| true)
        }
        Command::FailEach { file, brokers, seed, json, html } => {
            fail_each(&file, seed, brokers, html).map(|it| print(&it, json, it.is_good()))
        }
        Command::Sweep { file, seeds, set, schemes, csv, json } => {
            let options = StudyOptions { first_seed: None, schemes };
            study(&file, &Sweep { seeds, set }, options, csv).map(|it| print(&it, json, it.is_good()))
        }
        Command::Diff { first, second, json } => {
            diff(&first, &second).map(|it| print(&it, json, it.changes.is_empty()))
        }
        Command::Compare { file, seed, seeds, csv, json } => {
            let sweep = Sweep { seeds: seeds.unwrap_or(1), set: Vec::new() };
            let options = StudyOptions { first_seed: seed, schemes: true };
            study(&file, &sweep, options, csv).map(|it| match it.first_comparison().filter(|_| seeds.is_none()) {
                Some(only) => print(only, json, it.is_good()),
                None => print(&it, json, it.is_good()),
            })
        }
        Command::Siena { sites, objects, events, parties, seed, json } => {
            let wide = WideArea { sites, objects, events, parties, seed };
            progress(|told| wide.run(told)).map_err(Failure::Explore).map(|it| print(&it, json, it.is_good()))
        }
        Command::Explore { seeds, first_seed, brokers, kind, failures, shrink_runs, out, json } => {
            explore(&Explore { seeds, first_seed, brokers, failures, shrink_runs }, kind, &out)
                .map(|it| print(&it, json, it.is_good()))
        }
    };
    match done {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(failure) => {
            eprintln!("netsim: {failure}");
            ExitCode::from(2)
        }
    }
}

/// Replaces this process with `netsim-real`, which has the networking code, so that signals reach that program.
fn real(arguments: impl IntoIterator<Item = OsString>) -> Failure {
    let name = format!("netsim-real{}", std::env::consts::EXE_SUFFIX);
    let path = std::env::current_exe().map(|own| own.with_file_name(&name)).unwrap_or_else(|_| name.into());
    let mut command = std::process::Command::new(&path);
    command.args(arguments);
    #[cfg(unix)]
    let error = std::os::unix::process::CommandExt::exec(&mut command);
    #[cfg(not(unix))]
    let error = match command.status() {
        Ok(status) => std::process::exit(status.code().unwrap_or(2)),
        Err(error) => error,
    };
    Failure::Real { path, error }
}

/// Prints a report, and passes on whether it is good.
fn print(report: &(impl Display + Serialize), json: bool, is_good: bool) -> bool {
    let text = if json {
        serde_json::to_string_pretty(report).expect("a report is plain data") + "\n"
    } else {
        report.to_string()
    };
    // A reader that closes the pipe early is not an error.
    let _ = std::io::stdout().write_all(text.as_bytes());
    is_good
}

fn warn(warning: Option<String>) {
    if let Some(warning) = warning {
        eprintln!("netsim: warning: {warning}");
    }
}

/// Replaces the progress line, if standard error is a terminal. An empty text erases it.
fn show_progress(text: impl Display) {
    if std::io::stderr().is_terminal() {
        eprint!("\r{text}\x1b[K");
    }
}

/// Shows the number of finished runs during an experiment.
fn progress<T>(work: impl FnOnce(&(dyn Fn(usize, usize) + Sync)) -> T) -> T {
    let result = work(&|done, all| show_progress(format_args!("{done} of {all} runs")));
    show_progress("");
    result
}

fn import(file: &Path, import: &Import) -> Result<(), Failure> {
    let imported = import.read(file).map_err(|error| Failure::Scenario { path: file.to_owned(), error })?;
    // The notes stay visible when the scenario is redirected to a file.
    for note in &imported.notes {
        eprintln!("netsim: {note}");
    }
    let _ = std::io::stdout().write_all(imported.toml.as_bytes());
    Ok(())
}

fn fail_each(file: &Path, seed: Option<u64>, brokers: bool, html: Option<PathBuf>) -> Result<Failures, Failure> {
    let wrong = |error| Failure::Scenario { path: file.to_owned(), error };
    let scenario = Scenario::read(file).map_err(wrong)?;
    let seed = seed.unwrap_or(scenario.seed);
    let failures = progress(|told| enroute_netsim::fail_each(scenario, seed, brokers, told)).map_err(wrong)?;
    warn(failures.whole.warning());
    if let Some(path) = html {
        write(path, |path| std::fs::write(path, enroute_netsim::html::failures_page(&failures)))?;
    }
    Ok(failures)
}

fn study(file: &Path, sweep: &Sweep, options: StudyOptions, csv: Option<PathBuf>) -> Result<Study, Failure> {
    // Fail before the runs rather than after them.
    csv.clone().map_or(Ok(()), |folder| write(folder, |folder| std::fs::create_dir_all(folder)))?;
    let study = progress(|told| Study::run(sweep, file, options, told));
    let study = study.map_err(|error| Failure::Scenario { path: file.to_owned(), error })?;
    warn(study.warning());
    csv.map_or(Ok(()), |folder| write(folder, |folder| study.write_csv(folder)))?;
    Ok(study)
}

fn diff(first: &Path, second: &Path) -> Result<Difference, Failure> {
    let read = |path: &Path| {
        let wrong = |error| Failure::Scenario { path: path.to_owned(), error };
        let text = enroute_netsim::read_text(path).map_err(wrong)?;
        serde_json::from_str(text.trim_start_matches('\u{feff}'))
            .map_err(|error| Failure::Report { path: path.to_owned(), error })
    };
    Ok(enroute_netsim::diff(&read(first)?, &read(second)?))
}

fn write(path: PathBuf, write: impl FnOnce(&Path) -> std::io::Result<()>) -> Result<(), Failure> {
    write(&path).map_err(|error| Failure::Write { path, error })
}

fn explore(explore: &Explore, kind: Option<ScheduleKind>, out: &Path) -> Result<Explored, Failure> {
    // Fail before the exploration rather than after it.
    std::fs::create_dir_all(out).map_err(|error| Failure::Write { path: out.to_owned(), error })?;
    let explored =
        explore.run_only(kind, |done, failed| show_progress(format_args!("{done} schedules, {failed} failed")));
    show_progress("");
    let explored = explored.map_err(Failure::Explore)?;
    for failed in &explored.failures {
        let path = out.join(format!("explore-{}.toml", failed.seed));
        let text = format!("# {}\n{}", failed.shrunk_complaint.replace('\n', " "), failed.shrunk.to_toml());
        std::fs::write(&path, text).map_err(|error| Failure::Write { path: path.clone(), error })?;
        eprintln!("netsim: wrote {}", path.display());
    }
    Ok(explored)
}

fn create_trace(path: PathBuf) -> Result<Box<dyn std::io::Write>, Failure> {
    let file = File::create(&path).map_err(|error| Failure::Write { path, error })?;
    Ok(Box::new(BufWriter::new(file)))
}

fn run(
    file: PathBuf,
    seed: Option<u64>,
    trace: Option<PathBuf>,
    html: Option<PathBuf>,
    csv: Option<PathBuf>,
) -> Result<Report, Failure> {
    let wrong = |error| Failure::Scenario { path: file.clone(), error };
    let scenario = Scenario::read(&file).map_err(wrong)?;
    let seed = seed.unwrap_or(scenario.seed);
    let mut run = Run::new(scenario, seed).map_err(wrong)?;
    if let Some(path) = trace {
        run.world_mut().set_trace(create_trace(path)?);
    }
    run.world_mut().set_progress(Box::new(|time, publications| {
        show_progress(format_args!("{:.1} s of virtual time, {publications} publications", time.0 as f64 / 1e6));
    }));
    let report = run.run_with_usage();
    show_progress("");
    let report = report.map_err(wrong)?;
    warn(report.warning());
    if let Some(path) = html {
        write(path, |path| std::fs::write(path, enroute_netsim::html::page(&report)))?;
    }
    if let Some(folder) = csv {
        write(folder, |folder| enroute_netsim::export::write(&report, folder))?;
    }
    Ok(report)
}
