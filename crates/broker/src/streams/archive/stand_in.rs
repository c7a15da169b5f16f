//! Scans the archive for the events of absent leaves that this hub's cursors have missed.
//!
//! No index leads from a position in a leaf's stream to the log. A pass therefore begins shortly before the last
//! entries of its leaves, and is repeated from further back for those whose cursors it has not met.

use super::Item;
use crate::context::Context;
use crate::journal::{Journal, READ_BYTES, ReadOwner, ReadResult};
use crate::streams::shared::before;
use crate::{After, BrokerId, Position, Time};
use std::collections::BTreeMap;
use std::time::Duration;

/// The running time by which the first pass reaches back, and its growth with each further one.
const FIRST_REACH: Duration = Duration::from_secs(1);
const REACH_FACTOR: u32 = 8;

/// See the [module documentation](self).
#[derive(Debug, Default)]
pub(crate) struct StandIn {
    /// The leaves for the next pass, each with its reach.
    waiting: BTreeMap<BrokerId, Duration>,
    pass: Option<Pass>,
}

#[derive(Debug)]
struct Pass {
    leaves: BTreeMap<BrokerId, Duration>,
    start: Time,
    at: Option<Position>,
    end: Position,
    read: Option<u64>,
}

impl StandIn {
    pub(crate) fn add(&mut self, leaf: BrokerId) {
        self.waiting.entry(leaf).or_insert(FIRST_REACH);
    }

    pub(crate) fn is_busy(&self) -> bool {
        self.pass.is_some() || !self.waiting.is_empty()
    }

    /// Starts the next read, unless one is pending. `last` is the archive's last stored entry.
    pub(crate) fn read(&mut self, last: Position, journal: &mut Journal, cx: &mut Context) {
        self.pass.take_if(|pass| pass.leaves.is_empty() || pass.at >= Some(pass.end));
        if self.pass.is_none() {
            let (leaves, index) = (std::mem::take(&mut self.waiting), journal.archive());
            let start = leaves.iter().map(|(leaf, reach)| before(index.head(*leaf).stored, *reach)).min();
            let end = leaves.keys().map(|leaf| index.head(*leaf).last.min(last)).max();
            self.pass = start.zip(end).map(|(start, end)| Pass { leaves, start, at: None, end, read: None });
        }
        if let Some(pass) = self.pass.as_mut().filter(|pass| pass.read.is_none()) {
            pass.read = Some(journal.start_read(
                ReadOwner::StandIn,
                pass.at.map_or(After::Ran(pass.start), After::Position),
                READ_BYTES,
                cx,
            ));
        }
    }

    pub(crate) fn has_read(&self, read: u64) -> bool {
        self.pass.as_ref().is_some_and(|pass| pass.read == Some(read))
    }

    /// Returns the entries that the pending read has found, or `None` if it has failed.
    pub(crate) fn on_read(&mut self, found: ReadResult) -> Option<Vec<Item>> {
        let pass = self.pass.as_mut()?;
        pass.read = None;
        pass.at = Some(found.end(pass.end)?);
        Some(found.entries.into_iter().filter_map(Item::of).collect())
    }

    pub(crate) fn is_scanning(&self, leaf: BrokerId) -> bool {
        self.pass.as_ref().is_some_and(|pass| pass.leaves.contains_key(&leaf))
    }

    /// Takes a leaf out of the pass.
    pub(crate) fn remove(&mut self, leaf: BrokerId) {
        if let Some(pass) = &mut self.pass {
            pass.leaves.remove(&leaf);
        }
    }

    /// Moves a leaf to a pass that begins earlier. Returns false if this one has begun with the log.
    pub(crate) fn reach_back(&mut self, leaf: BrokerId) -> bool {
        let reach = self.pass.as_mut().filter(|pass| pass.start > Time(0)).and_then(|pass| pass.leaves.remove(&leaf));
        self.waiting.extend(reach.map(|reach| (leaf, reach * REACH_FACTOR)));
        reach.is_some()
    }
}
