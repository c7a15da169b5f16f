//! Checks and repairs the log of a stopped broker.

use super::gaps::{self, Cause, PendingGap};
use super::recovery::Unknown;
use super::{LOG_DIRECTORY, STATE_FILE, backup, space, summaries};
use super::{copy_owner_to_all, entry_of, from_log, log_files, require_known};
use crate::storage::data_dir::{LOCK, require_data_dir};
use crate::{DataDir, NodeError};
use enroute_broker::Recovered;
use enroute_log::Report;
use enroute_types::Position;
use serde::Serialize;
use std::cell::Cell;
use std::path::{Path, PathBuf};

/// The result of [`check_log`] or [`repair_log`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct LogReport {
    /// The number of segment files.
    pub segments: u64,
    /// The number of readable entries: events, acknowledgements and other records.
    pub entries: u64,
    /// Whether the broker was stopped cleanly.
    pub was_closed: bool,
    /// Whether the log ends with an incomplete write. That write was not acknowledged, and the next start removes it.
    pub is_torn: bool,
    /// The damage. The log is intact if there is none.
    pub damage: Vec<LogDamage>,
    /// The ranges of entries that the damage has destroyed.
    pub lost: Vec<LostRange>,
    /// Whether the newest checkpoint is lost, so that the broker's state is rebuilt from an earlier one.
    pub uses_earlier_checkpoint: bool,
    /// Whether the loss may include changes of state: created or deleted durable subscriptions, acknowledgements, and
    /// the sequence numbers of producers.
    pub may_lose_state: bool,
    /// The number of losses from earlier repairs or a backup that the next start will report.
    pub pending_gaps: u64,
    /// The directory in which a repair has kept the original segments.
    pub originals: Option<PathBuf>,
}

/// One damaged place in the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct LogDamage {
    /// The segment file.
    pub file: PathBuf,
    /// The offset of the damage in the file.
    pub offset: u64,
    /// A description.
    pub reason: String,
}

/// A range of lost entries. A position is an event id without the broker: an incarnation and a sequence number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct LostRange {
    /// The last position before the loss.
    pub after: Position,
    /// The last position that may be lost, or `None` if the end of the log is lost.
    pub until: Option<Position>,
}

impl LogReport {
    /// Whether no damage was found.
    pub fn is_intact(&self) -> bool {
        self.damage.is_empty()
    }

    fn new(report: Report, pending_gaps: usize) -> LogReport {
        let damage = report.damage.into_iter();
        let lost = report.losses.iter();
        LogReport {
            segments: report.segments,
            entries: report.entries,
            was_closed: report.was_closed,
            is_torn: report.is_torn,
            damage: damage.map(|it| LogDamage { file: it.file, offset: it.offset, reason: it.reason.into() }).collect(),
            lost: lost.map(|it| LostRange { after: from_log(it.after), until: it.until.map(from_log) }).collect(),
            uses_earlier_checkpoint: report.uses_earlier_checkpoint,
            may_lose_state: report.is_recovery_incomplete,
            pending_gaps: pending_gaps as u64,
            originals: None,
        }
    }
}

/// Reads the whole log of a stopped broker, or of a backup, and reports any damage. It blocks, and changes nothing.
///
/// # Errors
/// [`NodeError::DataDirInUse`] while a broker runs there, [`NodeError::DataDir`] if the directory is not a data
/// directory, cannot be read or has a log that only a newer release can start from, [`NodeError::Damaged`] for an
/// incomplete backup.
pub fn check_log(data_dir: impl AsRef<Path>) -> Result<LogReport, NodeError> {
    let path = data_dir.as_ref();
    // A running broker has a lock file. A backup has none, and may be read-only.
    let _lock = path.join(LOCK).exists().then(|| DataDir::open(path)).transpose()?;
    check(path)
}

/// Repairs the log of a stopped broker, and reports what was damaged. It blocks. An intact log is left unchanged.
///
/// Every readable entry is kept, and so are the original files if the disk has room for them. The next start
/// reports each lost range to subscribers as a gap.
///
/// # Errors
/// As [`check_log`], and [`NodeError::DataDir`] if a file cannot be written. A failed repair can be run again.
pub fn repair_log(data_dir: impl AsRef<Path>) -> Result<LogReport, NodeError> {
    let path = data_dir.as_ref();
    require_data_dir(path)?;
    let _lock = DataDir::open(path)?;
    let repaired = repair(path);
    for name in [LOCK, LOG_DIRECTORY, STATE_FILE, gaps::FILE] {
        copy_owner_to_all(path, &path.join(name));
    }
    repaired
}

/// Repairs the log of a starting broker. No operator will delete the originals, so they stay only on a large disk.
pub(super) fn repair_unattended(data_dir: &Path) -> Result<(), NodeError> {
    let report = repair(data_dir)?;
    let has_room = space::file_system(data_dir).is_some_and(|disk| disk.available_bytes >= space::AMPLE_BYTES);
    if let Some(originals) = report.originals.filter(|_| !has_room) {
        // They only take space.
        let _ = std::fs::remove_dir_all(originals);
    }
    Ok(())
}

fn check(data_dir: &Path) -> Result<LogReport, NodeError> {
    backup::refuse_incomplete(data_dir)?;
    require_data_dir(data_dir)?;
    let unknown = Cell::new(None);
    let look_at = |part: Recovered| unknown.set(unknown.get().or_else(|| Unknown::find(&part)));
    let report = log_files(data_dir).check_and_read(
        |checkpoint| look_at(Recovered { checkpoint: checkpoint.into(), ..Recovered::default() }),
        |entries| look_at(Recovered { entries: entries.into_iter().map(entry_of).collect(), ..Recovered::default() }),
    )?;
    require_known(unknown.get(), data_dir)?;
    Ok(LogReport::new(report, gaps::read(data_dir)?.len()))
}

fn repair(data_dir: &Path) -> Result<LogReport, NodeError> {
    let mut report = check(data_dir)?;
    if report.is_intact() {
        return Ok(report);
    }
    // The losses are recorded first, because the repaired log no longer shows them.
    if !report.lost.is_empty() {
        let mut pending = gaps::read(data_dir)?;
        let gap = |lost: &LostRange| PendingGap { cause: Cause::Repair, after: lost.after, until: lost.until };
        pending.extend(report.lost.iter().map(gap));
        if gaps::write(data_dir, &pending).is_err() {
            // On a full disk, this cache makes room.
            let _ = std::fs::remove_dir_all(data_dir.join(summaries::DIRECTORY));
            gaps::write(data_dir, &pending)?;
        }
    }
    let mut candidates = (1u64..).map(|number| data_dir.join(format!("{LOG_DIRECTORY}.damaged-{number}")));
    let originals = candidates.find(|path| !path.exists()).expect("some number is unused");
    log_files(data_dir).repair(&originals)?;
    copy_owner_to_all(data_dir, &originals);
    report.originals = Some(originals).filter(|path| path.exists());
    Ok(report)
}
