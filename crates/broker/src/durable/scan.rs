//! Scans: reads of a range of the log, piece by piece, for tasks other than delivery.
//!
//! The owner of a task describes its [`Scan`]. [`Scans`] keeps it while it waits for the log, and knows nothing of the
//! task.

use crate::common::invariants::{Checked, ensure};
use crate::context::Context;
use crate::journal::{Journal, ReadOwner};
use crate::{After, Position};
use std::collections::{BTreeMap, VecDeque};

/// A scan that is under way.
#[derive(Debug)]
pub(super) struct Scan<T> {
    pub(super) after: After,
    /// The last position to visit.
    pub(super) end: Position,
    pub(super) task: T,
}

impl<T> Scan<T> {
    pub(super) fn map<U>(self, wrap: impl FnOnce(T) -> U) -> Scan<U> {
        Scan { after: self.after, end: self.end, task: wrap(self.task) }
    }

    pub(super) fn is_at_end(&self) -> bool {
        matches!(self.after, After::Position(after) if after >= self.end)
    }
}

/// The way a scan ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Complete,
    /// The disk does not return the entries at the moment, or does not take their copies.
    Unreadable,
}

/// The scans that wait for the log.
#[derive(Debug)]
pub(super) struct Scans<T> {
    /// Those that wait for [`OnCommit::Scan`](crate::journal::OnCommit::Scan), oldest first.
    unstarted: VecDeque<Scan<T>>,
    /// Those with a pending read, by its number.
    reading: BTreeMap<u64, Scan<T>>,
}

impl<T> Default for Scans<T> {
    fn default() -> Scans<T> {
        Scans { unstarted: VecDeque::new(), reading: BTreeMap::new() }
    }
}

impl<T> Scans<T> {
    pub(super) fn check_invariants(&self) -> Checked {
        ensure!(!self.reading.values().any(Scan::is_at_end), "a scan reads beyond its end");
        Ok(())
    }

    pub(super) fn tasks(&self) -> impl Iterator<Item = &T> {
        self.unstarted.iter().chain(self.reading.values()).map(|scan| &scan.task)
    }

    pub(super) fn queue(&mut self, scan: Scan<T>) {
        self.unstarted.push_back(scan);
    }

    pub(super) fn take_queued(&mut self) -> Option<Scan<T>> {
        self.unstarted.pop_front()
    }

    /// Reads the next piece of a scan.
    pub(super) fn read(
        &mut self,
        scan: Scan<T>,
        owner: ReadOwner,
        bytes: usize,
        journal: &mut Journal,
        cx: &mut Context,
    ) {
        self.reading.insert(journal.start_read(owner, scan.after, bytes, cx), scan);
    }

    pub(super) fn task_of_read(&self, read: u64) -> Option<&T> {
        self.reading.get(&read).map(|scan| &scan.task)
    }

    /// Ends a read, if it is for a scan.
    pub(super) fn take_read(&mut self, read: u64) -> Option<Scan<T>> {
        self.reading.remove(&read)
    }
}
