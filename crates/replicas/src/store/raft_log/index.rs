//! The index of the Raft log: the vote, and the record that holds each entry. This module does no I/O.

use crate::types::{LogId, Vote};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::ops::Range;

/// The start of a record. In an `Append`, the entry's payload follows.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Change {
    Append(LogId),
    Vote(Vote),
    TruncateAfter(Option<LogId>),
    Purge(LogId),
}

/// Consecutive entries in consecutive records. Only a record of another kind ends a run, so there are few.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Run {
    index: u64,
    record: u64,
    count: u64,
}

impl Run {
    fn end(&self) -> u64 {
        self.index + self.count
    }
}

/// The state after some record. It is the checkpoint with which each segment begins.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Index {
    pub(super) vote: Option<Vote>,
    pub(super) purged: Option<LogId>,
    /// The last entry, or `purged` if there is none.
    pub(super) last: Option<LogId>,
    runs: VecDeque<Run>,
}

impl Index {
    pub(super) fn apply(&mut self, record: u64, change: &Change) {
        match *change {
            Change::Vote(vote) => self.vote = Some(vote),
            Change::Append(id) => {
                self.remove_from(id.index);
                match self.runs.back_mut() {
                    Some(run) if run.end() == id.index && run.record + run.count == record => run.count += 1,
                    _ => self.runs.push_back(Run { index: id.index, record, count: 1 }),
                }
                self.last = Some(id);
            }
            Change::TruncateAfter(id) => {
                let from = id.map_or(0, |id| id.index + 1);
                if from < self.entries().end {
                    self.remove_from(from);
                    self.last = if self.runs.is_empty() { self.purged } else { id };
                }
            }
            Change::Purge(id) if self.purged.is_some_and(|purged| purged.index > id.index) => {}
            Change::Purge(id) => {
                self.runs.retain(|run| run.end() > id.index + 1);
                match self.runs.front_mut() {
                    Some(run) => {
                        let gone = (id.index + 1).saturating_sub(run.index);
                        *run = Run { index: run.index + gone, record: run.record + gone, count: run.count - gone };
                    }
                    None => self.last = Some(id),
                }
                self.purged = Some(id);
            }
        }
    }

    fn remove_from(&mut self, index: u64) {
        while self.runs.pop_back_if(|run| run.index >= index).is_some() {}
        if let Some(run) = self.runs.back_mut() {
            run.count = run.count.min(index - run.index);
        }
    }

    /// The indexes of the entries that the log has.
    pub(super) fn entries(&self) -> Range<u64> {
        self.runs.front().zip(self.runs.back()).map_or(0..0, |(first, last)| first.index..last.end())
    }

    /// The records that hold the entries in a range of indexes, in order.
    pub(super) fn records(&self, indexes: Range<u64>) -> impl Iterator<Item = Range<u64>> {
        self.runs.iter().filter_map(move |run| {
            let (start, end) = (indexes.start.max(run.index), indexes.end.min(run.end()));
            (start < end).then(|| run.record + (start - run.index)..run.record + (end - run.index))
        })
    }

    /// The first record that is still needed.
    pub(super) fn first_record(&self) -> Option<u64> {
        self.runs.front().map(|run| run.record)
    }

    /// The index of the last entry in the records up to this one.
    pub(super) fn last_index_in(&self, record: u64) -> Option<u64> {
        let run = self.runs.iter().rfind(|run| run.record <= record)?;
        Some(run.index + (record - run.record).min(run.count - 1))
    }
}
