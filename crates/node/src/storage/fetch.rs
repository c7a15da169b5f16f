//! Answers the core's reads from a log.

use super::summaries::Selection;
use super::{entry_of, from_log, to_log};
use enroute_broker::{After, Fetched, ReadFilter, Time};
use enroute_log::{Error, Log, ReadResult};

/// A read that the core has asked for; see [`Output::Fetch`](enroute_broker::output::Output::Fetch).
#[derive(Debug)]
pub struct Fetch {
    /// The number that the answer repeats.
    pub read: u64,
    /// The start of the read.
    pub after: After,
    /// The approximate size of the answer.
    pub bytes: usize,
    /// The entries that the core needs, if others may be omitted.
    pub filter: Option<ReadFilter>,
}

impl Fetch {
    /// Reads the committed entries.
    ///
    /// # Errors
    /// As [`Log::read`].
    pub fn read_from(&self, log: &mut Log) -> Result<Fetched, Error> {
        let after = match self.after {
            After::Position(position) => enroute_log::After::Position(to_log(position)),
            After::Ran(ran) => enroute_log::After::Ran(ran.since(Time(0))),
        };
        let ReadResult { entries, end, lost } = match &self.filter {
            Some(filter) => log.read_selected(after, self.bytes, &Selection::new(filter))?,
            None => log.read(after, self.bytes)?,
        };
        Ok(Fetched { entries: entries.into_iter().map(entry_of).collect(), end, lost: lost.map(from_log) })
    }
}
