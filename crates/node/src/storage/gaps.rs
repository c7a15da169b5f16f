//! Losses that a repair, a backup or a detached replica has left for the next start to report.
//!
//! The file has one line for each: the cause, the last position before the loss, and the last lost position or `end`.
//! The broker deletes it when the log records them.

use crate::NodeError;
use crate::storage::data_dir::{failed, read_if_exists, replace};
use enroute_types::Position;
use std::fs;
use std::path::Path;

/// The name of the file.
pub const FILE: &str = "log.gaps";
/// More gaps are merged into one, so that all fit into the core's input queue.
const MAX_GAPS: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    Repair,
    Restore,
    Detach,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PendingGap {
    pub(super) cause: Cause,
    pub(super) after: Position,
    /// `None` for everything up to the next start.
    pub(super) until: Option<Position>,
}

/// Whether the directory is a backup that has not reported its gap yet.
pub(super) fn has_restore(gaps: &[PendingGap]) -> bool {
    gaps.iter().any(|gap| gap.cause == Cause::Restore)
}

pub(super) fn read(data_dir: &Path) -> Result<Vec<PendingGap>, NodeError> {
    let bytes = read_if_exists(&data_dir.join(FILE))?;
    Ok(bytes.map_or_else(Vec::new, |bytes| parse(&String::from_utf8_lossy(&bytes))))
}

pub(super) fn write(data_dir: &Path, gaps: &[PendingGap]) -> Result<(), NodeError> {
    replace(data_dir, FILE, to_text(gaps).as_bytes())
}

/// Notes that a detached replica's log, which ends at `after`, may lack later entries.
///
/// # Errors
/// [`NodeError::DataDir`].
pub fn note_detached_tail(data_dir: &Path, after: Position) -> Result<(), NodeError> {
    let mut gaps = read(data_dir)?;
    gaps.push(PendingGap { cause: Cause::Detach, after, until: None });
    write(data_dir, &gaps)
}

pub(super) fn to_text(gaps: &[PendingGap]) -> String {
    gaps.iter().map(to_line).collect()
}

pub(super) fn clear(data_dir: &Path) -> Result<(), NodeError> {
    let path = data_dir.join(FILE);
    fs::remove_file(&path).map_err(|error| failed("remove", &path, error))
}

fn to_line(gap: &PendingGap) -> String {
    let text = |position: Position| format!("{}.{}", position.incarnation, position.number);
    let cause = match gap.cause {
        Cause::Repair => "repair",
        Cause::Restore => "restore",
        Cause::Detach => "detach",
    };
    format!("{cause} {} {}\n", text(gap.after), gap.until.map_or("end".to_owned(), text))
}

/// A damaged file still proves a loss, and is treated as a gap over the whole log.
pub(super) fn parse(text: &str) -> Vec<PendingGap> {
    let gaps: Option<Vec<PendingGap>> = text.lines().map(parse_line).collect();
    let Some(mut gaps) = gaps.filter(|gaps| !gaps.is_empty()) else {
        return vec![PendingGap { cause: Cause::Repair, after: Position::default(), until: None }];
    };
    gaps.sort_by_key(|gap| gap.after);
    gaps.dedup();
    for gap in gaps.split_off(gaps.len().min(MAX_GAPS)) {
        let last = &mut gaps[MAX_GAPS - 1];
        last.until = last.until.zip(gap.until).map(|(one, other)| one.max(other));
    }
    gaps
}

fn parse_line(line: &str) -> Option<PendingGap> {
    let position = |text: &str| {
        let (incarnation, number) = text.split_once('.')?;
        Some(Position { incarnation: incarnation.parse().ok()?, number: number.parse().ok()? })
    };
    let (cause, range) = line.split_once(' ')?;
    let (after, until) = range.split_once(' ')?;
    let cause = match cause {
        "restore" => Cause::Restore,
        "detach" => Cause::Detach,
        _ => Cause::Repair,
    };
    let until = if until == "end" { None } else { Some(position(until)?) };
    Some(PendingGap { cause, after: position(after)?, until })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn gap(after: u64, until: Option<u64>) -> PendingGap {
        let at = |number| Position { incarnation: 7, number };
        PendingGap { cause: Cause::Restore, after: at(after), until: until.map(at) }
    }

    #[test]
    fn no_loss_is_forgotten_however_many_there_are() {
        let few = [gap(1, Some(5)), gap(9, None)];
        assert_eq!(parse(&few.iter().map(to_line).collect::<String>()), few);
        let many: String = (0..100).map(|n| to_line(&gap(10 * n, Some(10 * n + 5)))).collect();
        assert_eq!(parse(&many)[MAX_GAPS - 1..], [gap(630, Some(995))]);
    }

    #[test]
    fn a_damaged_file_is_a_gap_over_the_whole_log() {
        for text in ["", "restore 7.1", "restore 7.1 end\n\0\0"] {
            assert!(matches!(parse(text)[..], [PendingGap { after, until: None, .. }] if after == Position::default()));
        }
    }
}
