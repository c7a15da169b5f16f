//! Reads the last segment in batches, so that the memory of a start does not depend on that segment's size.
//!
//! The first pass checks the entries before anything is written. The core then gets the first batch from memory, and the
//! others from a second pass.

use super::{entry_of, from_log, to_log};
use crate::clock::is_downtime_unknown;
use enroute_broker::output::Output;
use enroute_broker::{Broker, LogEntry, Position, Recovered, Time};
use enroute_log::{After, Entries, Error, Log};
use std::time::Duration;

const BATCH_BYTES: usize = 2 << 20;

/// The stored state from which a core starts.
#[derive(Default)]
pub(crate) struct Recovery {
    /// The checkpoint and the first entries after it.
    pub(super) first: Recovered,
    pub(super) is_downtime_unknown: bool,
    rest: Option<Entries>,
    /// Whether the rest has data of clients, and its first entry that this release does not know.
    rest_has_data: bool,
    unknown_in_rest: Option<Position>,
}

impl From<Recovered> for Recovery {
    fn from(first: Recovered) -> Recovery {
        Recovery { first, ..Recovery::default() }
    }
}

impl Recovery {
    pub(super) fn read(log: &Log, mut found: enroute_log::Recovered, away: Duration) -> Result<Recovery, Error> {
        let (entries, stored) = (next_batch(&mut found.after_checkpoint)?, from_log(log.newest()));
        let last = entries.last().filter(|last| last.at < stored);
        let rest = last.map(|last| log.reader().entries(After::Position(to_log(last.at))));
        let first = Recovered { checkpoint: found.checkpoint.into(), entries, stored, ran: found.running, away };
        let mut recovery = Recovery { rest, is_downtime_unknown: is_downtime_unknown(found.clock), ..first.into() };
        loop {
            let batch = Recovered { entries: next_batch(&mut found.after_checkpoint)?, ..Recovered::default() };
            if batch.entries.is_empty() {
                return Ok(recovery);
            }
            recovery.rest_has_data |= !batch.is_bookkeeping();
            recovery.unknown_in_rest = recovery.unknown_in_rest.or(batch.unknown_entry());
        }
    }

    pub(super) fn is_bookkeeping(&self) -> bool {
        !self.rest_has_data && self.first.is_bookkeeping()
    }

    pub(super) fn unknown_entry(&self) -> Option<Position> {
        self.first.unknown_entry().or(self.unknown_in_rest)
    }

    /// Passes everything to a new core. After an error, the core and its outputs must be discarded.
    pub(crate) fn restore(self, broker: &mut Broker, now: Time, out: &mut Vec<Output>) -> Result<(), Error> {
        let mut outcome = Ok(());
        let rest = self.rest.into_iter().flatten().map_while(|entry| entry.map_err(|error| outcome = Err(error)).ok());
        broker.recover(self.first, &mut rest.map(entry_of), now, out);
        outcome
    }
}

fn next_batch(entries: &mut Entries) -> Result<Vec<LogEntry>, Error> {
    let (mut batch, mut bytes) = (Vec::new(), 0);
    while bytes < BATCH_BYTES
        && let Some(entry) = entries.next().transpose()?
    {
        bytes += size_of::<LogEntry>() + entry.bytes.len();
        batch.push(entry_of(entry));
    }
    Ok(batch)
}
