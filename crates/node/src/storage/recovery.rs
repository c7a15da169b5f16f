//! Reads the last segment in batches, so that the memory of a start does not depend on that segment's size.
//!
//! The first pass checks the entries before anything is written. The core then gets the first batch from memory, and the
//! others from a second pass.

use super::{entry_of, from_log, to_log};
use crate::clock::is_downtime_unknown;
use enroute_broker::output::Output;
use enroute_broker::{Broker, LogEntry, Recovered};
use enroute_log::{After, Entries, Error, Log};
use enroute_types::{Position, Time};
use std::fmt;
use std::time::Duration;

const BATCH_BYTES: usize = 2 << 20;

/// The stored state from which a core starts.
#[derive(Default)]
pub(crate) struct Recovery {
    /// The checkpoint and the first entries after it.
    pub(super) first: Recovered,
    pub(super) is_downtime_unknown: bool,
    rest: LaterEntries,
}

/// The entries of the last segment that follow its first batch. They stay on the disk until the core takes them.
#[derive(Default)]
pub struct LaterEntries {
    entries: Option<Entries>,
    /// Whether they have data of clients.
    has_data: bool,
    /// The first one that this release does not know.
    pub(super) unknown: Option<Unknown>,
}

/// A part of the stored state that this release does not know.
#[derive(Clone, Copy)]
pub(crate) enum Unknown {
    Checkpoint,
    Entry(Position),
}

impl Unknown {
    /// Returns the first such part.
    pub(super) fn find(recovered: &Recovered) -> Option<Unknown> {
        if recovered.has_unknown_checkpoint() {
            return Some(Unknown::Checkpoint);
        }
        recovered.unknown_entry().map(Unknown::Entry)
    }
}

impl Recovery {
    pub(super) fn new(first: Recovered, rest: LaterEntries) -> Recovery {
        Recovery { first, is_downtime_unknown: false, rest }
    }

    pub(super) fn read(log: &Log, found: enroute_log::Recovered, away: Duration) -> Result<Recovery, Error> {
        let (entries, rest) = LaterEntries::split_off(log, found.after_checkpoint)?;
        let stored = from_log(log.newest());
        let first = Recovered { checkpoint: found.checkpoint.into(), entries, stored, ran: found.running, away };
        Ok(Recovery { first, is_downtime_unknown: is_downtime_unknown(found.clock), rest })
    }

    pub(super) fn is_bookkeeping(&self) -> bool {
        !self.rest.has_data && self.first.is_bookkeeping()
    }

    pub(super) fn unknown(&self) -> Option<Unknown> {
        Unknown::find(&self.first).or(self.rest.unknown)
    }

    /// Passes everything to a new core. After an error, the core and its outputs must be discarded.
    pub(crate) fn restore(self, broker: &mut Broker, now: Time, out: &mut Vec<Output>) -> Result<(), Error> {
        let mut outcome = Ok(());
        let rest = self.rest.entries.into_iter().flatten();
        let rest = rest.map_while(|entry| entry.map_err(|error| outcome = Err(error)).ok()).map(entry_of);
        // The log of a replica that has been deposed meanwhile continues with the entries of its successor.
        let stored = self.first.stored;
        broker.recover(self.first, &mut rest.take_while(|entry| entry.at <= stored), now, out);
        outcome
    }
}

impl LaterEntries {
    /// Checks the entries after the last checkpoint of a log, and returns their first batch and the others.
    ///
    /// # Errors
    /// If one of them cannot be read.
    pub fn split_off(log: &Log, mut after_checkpoint: Entries) -> Result<(Vec<LogEntry>, LaterEntries), Error> {
        let first = next_batch(&mut after_checkpoint)?;
        let last = first.last().map(|last| to_log(last.at)).filter(|last| *last < log.newest());
        let entries = last.map(|last| log.reader().entries(After::Position(last)));
        let mut later = LaterEntries { entries, has_data: false, unknown: None };
        loop {
            let batch = Recovered { entries: next_batch(&mut after_checkpoint)?, ..Recovered::default() };
            if batch.entries.is_empty() {
                return Ok((first, later));
            }
            later.has_data |= !batch.is_bookkeeping();
            later.unknown = later.unknown.or_else(|| Unknown::find(&batch));
        }
    }
}

impl fmt::Debug for LaterEntries {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LaterEntries").finish_non_exhaustive()
    }
}

fn next_batch(entries: &mut Entries) -> Result<Vec<LogEntry>, Error> {
    let mut batch = Vec::new();
    let mut bytes = 0;
    while bytes < BATCH_BYTES
        && let Some(entry) = entries.next().transpose()?
    {
        bytes += size_of::<LogEntry>() + entry.bytes.len();
        batch.push(entry_of(entry));
    }
    Ok(batch)
}
