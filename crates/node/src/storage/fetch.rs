//! Answers the core's reads from a log.

use super::summaries::Selection;
use super::{entry_of, from_log, to_log};
use bytes::Bytes;
use enroute_broker::{After, Fetched, ReadFilter};
use enroute_log::{Error, Log, ReadResult, SelectiveReader, Selector};
use enroute_types::{Position, Time};

/// The log reads whole writes of up to twice this size, so the result of a smaller read is cut.
const SMALL_READ_BYTES: usize = 64 << 10;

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
        self.read_with(&log.selective_reader())
    }

    /// Reads the committed entries, on any thread. Pass the result through [`align_with_stored`].
    ///
    /// # Errors
    /// As [`Log::read`].
    pub fn read_with(&self, reader: &SelectiveReader) -> Result<Fetched, Error> {
        let after = match self.after {
            After::Position(position) => enroute_log::After::Position(to_log(position)),
            After::Ran(ran) => enroute_log::After::Ran(ran.since(Time(0))),
        };
        let selection = self.filter.as_ref().map(Selection::new);
        let selector = selection.as_ref().map(|it| it as &dyn Selector);
        let ReadResult { entries, end, lost } = reader.read(after, self.bytes, selector)?;
        let mut fetched =
            Fetched { entries: entries.into_iter().map(entry_of).collect(), end, lost: lost.map(from_log) };
        if self.bytes < SMALL_READ_BYTES {
            cut(&mut fetched, self.bytes);
        }
        Ok(fetched)
    }
}

/// Keeps the first entries up to a size, and frees the buffers of their writes. The results for hundreds of readers can
/// wait for the core together.
fn cut(fetched: &mut Fetched, mut room: usize) {
    let mut kept = 0;
    for entry in &mut fetched.entries {
        entry.bytes = Bytes::copy_from_slice(&entry.bytes);
        kept += 1;
        room = room.saturating_sub(entry.bytes.len());
        if room == 0 {
            break;
        }
    }
    fetched.end &= kept == fetched.entries.len();
    fetched.entries.truncate(kept);
    fetched.entries.shrink_to_fit();
}

/// Makes the result of a read that ran beside commits true for a core that knows the log up to `stored`. The log
/// reached at least to `seen` when the read began.
///
/// Returns false if the read has to be repeated: it has found nothing, but there may be something now.
pub fn align_with_stored(fetched: &mut Fetched, seen: Position, stored: Position) -> bool {
    fetched.lost = fetched.lost.map(|lost| lost.min(stored));
    if fetched.entries.is_empty() {
        return !fetched.end || seen >= stored;
    }
    fetched.entries.truncate(fetched.entries.partition_point(|entry| entry.at <= stored));
    fetched.end = fetched.entries.last().is_none_or(|last| last.at == stored);
    true
}

#[cfg(test)]
mod tests {
    use super::*;
    use enroute_broker::LogEntry;

    /// Aligns a read that began when the log ended at 5, and has reached its end.
    fn aligned(numbers: &[u64], stored: u64) -> Option<(usize, bool)> {
        let at = |number| Position { incarnation: 1, number };
        let entry = |number: &u64| LogEntry { at: at(*number), ran: Default::default(), bytes: Default::default() };
        let mut fetched = Fetched { entries: numbers.iter().map(entry).collect(), end: true, lost: None };
        align_with_stored(&mut fetched, at(5), at(stored)).then_some((fetched.entries.len(), fetched.end))
    }

    #[test]
    fn a_read_that_a_commit_has_overtaken_does_not_claim_the_end() {
        assert_eq!([aligned(&[4, 5], 5), aligned(&[4, 5], 6)], [Some((2, true)), Some((2, false))]);
        assert_eq!([aligned(&[], 5), aligned(&[], 6)], [Some((0, true)), None]);
    }

    #[test]
    fn a_cut_result_has_an_entry_and_claims_the_end_only_if_it_is_whole() {
        let entry = LogEntry { at: Position::default(), ran: Default::default(), bytes: vec![0; 10].into() };
        let results = [0, 15, 30].map(|room| {
            let mut fetched = Fetched { entries: vec![entry.clone(); 3], end: true, lost: None };
            cut(&mut fetched, room);
            (fetched.entries.len(), fetched.end)
        });
        assert_eq!(results, [(1, false), (2, false), (3, true)]);
    }

    #[test]
    fn a_read_omits_the_commits_that_the_core_does_not_know() {
        assert_eq!([aligned(&[4, 5, 6], 5), aligned(&[6], 5)], [Some((2, true)), Some((0, true))]);
        assert_eq!(aligned(&[2, 6], 5), Some((1, false)), "a filtered read continues after its last known entry");
    }
}
