//! Reads the forms of entries and checkpoints that only earlier releases have stored.
//!
//! Most are converted while they are decoded. The others have no present form, so the journal calls this module when it
//! meets one.
//!
//! An earlier release may also have written to a log after a later one, without keeping all of its state:
//!
//! - Release 0.1.3 ignores [notes](super::notes), and release 0.1.4 ignores those that it does not know.
//! - Release 0.1.3 takes a [bundle](super::bundles) for an edit of an unknown set, and reports its messages as a gap.
//! - Release 0.1.3 keeps the [records of producers](super::producers) unread, and deletes an id without its record.

use super::delays::{decode_step, is_table};
use super::entry::encode;
use super::history::History;
use super::ledger::EXTENSION_FORMAT;
use super::subscription::Details;
use super::{Journal, Ledger, LogRecord, Settings};
use crate::context::Context;
use crate::{BrokerId, Gap, Position, Time};
use enroute_filter::Filter;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The step with which release 0.1.4 ended a delay whose events were no longer expected. It stored no gap for the loss.
const LOST_DELAY: u64 = 2;

/// The record with which release 0.1.1 created a subscription or gave it another filter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Subscribed {
    name: Arc<str>,
    filter: Filter,
}

/// The present form of a decoded record.
#[inline]
pub(super) fn record(record: LogRecord) -> LogRecord {
    match record {
        LogRecord::Subscribed(Subscribed { name, filter }) => {
            LogRecord::Defined { name, filter, settings: Settings::default(), seek: None }
        }
        record => record,
    }
}

/// The extension of a checkpoint, given the bytes after its first fields. Release 0.1.1 wrote none. It gets one in which
/// the history is incomplete, and all subscriptions have the default details.
pub(super) fn checkpoint_extension(bytes: &[u8]) -> Cow<'_, [u8]> {
    if !bytes.is_empty() {
        return Cow::Borrowed(bytes);
    }
    let digests = BTreeMap::<Arc<str>, u64>::new();
    let last_missing = Position::default();
    let evicted_upto = Position::default();
    let remote_homes = BTreeMap::<BrokerId, Position>::new();
    let sources = BTreeMap::<BrokerId, Time>::new();
    let details = Vec::<Details>::new();
    let mut extension = vec![EXTENSION_FORMAT];
    encode(&(History::default(), digests, last_missing, evicted_upto, remote_homes), &mut extension);
    encode(&(sources, details), &mut extension);
    Cow::Owned(extension)
}

impl Ledger {
    /// Applies a step of a delay that this release does not write.
    pub(super) fn apply_old_delay(&mut self, encoded: Gap) {
        let Some((LOST_DELAY, origin)) = decode_step(encoded) else { return };
        self.history.abandon_delay(origin);
        for (_, table) in self.subscriptions.iter_mut().filter(|(name, _)| is_table(name)) {
            table.details.gaps += 1;
        }
    }
}

impl Journal {
    /// Starts the time until the retirement of a source whose position comes from a log of release 0.1.1, which recorded
    /// no contacts.
    pub(crate) fn note_absent_source(&mut self, source: BrokerId, cx: &mut Context) {
        if !self.ledger.sources.contains_key(&source) {
            self.note_source(source, cx);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::EventId;
    use crate::envelope::Stream;
    use crate::journal::read_entry;
    use enroute_types::TABLE_SUBSCRIPTION_PREFIX;

    fn at(number: u64) -> Position {
        Position { incarnation: 1, number }
    }

    fn defined(name: &str) -> LogRecord {
        LogRecord::Defined { name: name.into(), filter: Filter::always(), settings: Settings::default(), seek: None }
    }

    #[test]
    fn a_subscription_of_release_0_1_1_is_read_as_a_definition() {
        let mut stored = Vec::new();
        encode(&(4u32, "all", Filter::always()), &mut stored);
        assert_eq!(read_entry(&stored.into()).map(|(record, _)| record), Some(defined("all")));
    }

    #[test]
    fn a_checkpoint_of_release_0_1_1_opens_with_default_details() {
        let mut ledger = Ledger::default();
        ledger.apply(at(1), &defined("all"), None);
        let mut stored = Vec::new();
        encode(&ledger, &mut stored);
        let opened = Ledger::from_checkpoint(&stored).unwrap();
        let subscription = &opened.subscriptions["all"];
        assert_eq!((subscription.cursor(), &subscription.details), (at(1), &Details::default()));
        assert_eq!(opened.history, History::default());
        stored.push(EXTENSION_FORMAT + 1);
        assert_eq!(Ledger::from_checkpoint(&stored), None, "a newer format is refused");
    }

    #[test]
    fn a_lost_delay_of_release_0_1_4_ends_and_is_a_gap_for_tables() {
        let table = format!("{TABLE_SUBSCRIPTION_PREFIX}prices");
        let step = |sequence| {
            let id = EventId { origin: BrokerId::of_peer("source"), incarnation: Stream::Durable as u64, sequence };
            LogRecord::GapForOne { name: "".into(), gap: Gap::unreachable(id) }
        };
        let mut ledger = Ledger::default();
        for (number, record) in (1..).zip([defined("all"), defined(&table), step(0)]) {
            ledger.apply(at(number), &record, None);
        }
        assert_eq!(ledger.history.delays().count(), 1);
        ledger.apply(at(4), &step(2), None);
        assert_eq!(ledger.history.delays().count(), 0);
        assert_eq!(["all", &table].map(|name| ledger.subscriptions[name].details.gaps), [0, 1]);
    }
}
