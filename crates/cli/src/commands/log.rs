//! `enroute log`: checks and repairs the log of a stopped broker.

use crate::failure::Failure;
use crate::output::print;
use crate::table::counted;
use clap::Subcommand;
use enroute_node::{LogReport, NodeError, check_log, repair_log};
use enroute_types::Position;
use serde_json::json;
use std::path::{Path, PathBuf};

#[derive(Subcommand)]
pub(crate) enum LogCommand {
    /// Read the whole log and report any damage. Exits with 1 if the log is damaged, or needs a newer release
    Check {
        /// The data directory of a stopped broker, or a backup
        #[arg(long, value_name = "DIR")]
        data_dir: PathBuf,
        /// Print one JSON object
        #[arg(long)]
        json: bool,
    },
    /// Make a damaged log usable: keep what is readable, and have the next start report the rest as a gap
    Repair {
        /// The data directory of a stopped broker
        #[arg(long, value_name = "DIR")]
        data_dir: PathBuf,
    },
}

pub(crate) fn run(command: &LogCommand) -> Result<(), Failure> {
    match command {
        LogCommand::Check { data_dir, json } => check(data_dir, *json),
        LogCommand::Repair { data_dir } => repair(data_dir),
    }
}

fn check(data_dir: &Path, as_json: bool) -> Result<(), Failure> {
    let report = check_log(data_dir).map_err(|error| failed("check", &error))?;
    let text = if as_json {
        let mut object = json!(report);
        object["is_intact"] = report.is_intact().into();
        object.to_string()
    } else {
        describe(&report).join("\n")
    };
    let printed = print(&text);
    if report.is_intact() {
        return printed;
    }
    Err(Failure::new("the log is damaged").hint(format!(
        "restore a backup, or run `enroute log repair --data-dir {}` to keep what is readable",
        data_dir.display()
    )))
}

fn repair(data_dir: &Path) -> Result<(), Failure> {
    let report = repair_log(data_dir).map_err(|error| failed("repair", &error))?;
    let mut lines = describe(&report);
    lines.push(match (report.is_intact(), report.lost.is_empty()) {
        (true, _) => "nothing to repair".to_owned(),
        (false, true) => "repaired; no entries were lost".to_owned(),
        (false, false) => "repaired; the next start reports the lost entries to subscribers as a gap".to_owned(),
    });
    lines.extend(report.originals.map(|path| format!("the original segments are in {}", path.display())));
    print(lines.join("\n"))
}

fn describe(report: &LogReport) -> Vec<String> {
    let verdict = if report.is_intact() { "intact" } else { "damaged" };
    let entries = counted(report.entries, "readable entry", "readable entries");
    let mut lines =
        vec![format!("the log is {verdict}: {entries} in {}", counted(report.segments, "segment", "segments"))];
    lines.extend(report.damage.iter().map(|it| format!("  {}, byte {}: {}", it.file.display(), it.offset, it.reason)));
    let text = |position: Position| format!("{}-{}", position.incarnation, position.number);
    lines.extend(report.lost.iter().map(|lost| match lost.until {
        Some(until) => format!("  lost: the entries after {}, up to {}", text(lost.after), text(until)),
        None => format!("  lost: all entries after {}", text(lost.after)),
    }));
    let notes = [
        (report.is_torn, "a crash left an incomplete write, which was not acknowledged; the next start removes it"),
        (
            report.uses_earlier_checkpoint,
            "the newest checkpoint is lost, so subscriptions and producers are rebuilt from an earlier one and the \
             entries after it",
        ),
        (
            report.may_lose_state,
            "the loss may include created or deleted durable subscriptions, acknowledgements and producer sequence \
             numbers: compare `enroute durable list` with what you expect, and expect redeliveries",
        ),
        (report.pending_gaps > 0, "the next start reports a gap, because of a backup or an earlier repair"),
    ];
    lines.extend(notes.iter().filter(|(applies, _)| *applies).map(|(_, note)| format!("note: {note}")));
    lines
}

fn failed(action: &str, error: &NodeError) -> Failure {
    match error {
        NodeError::DataDirInUse { path } => {
            Failure::new(format!("cannot {action} the log: a broker is running in {}", path.display()))
                .hint("stop the broker first; `enroute backup` verifies the log of a running broker")
        }
        _ => Failure::new(format!("cannot {action} the log")).because(error),
    }
}
