//! The oracle for a [reader](crate::world::readers) under ordinary faults: stops, crashes, cut links, failovers,
//! suspends and wrong clocks. They leave every log intact, so this oracle accepts none of the excuses of [`loss`](super::loss),
//! and no [undetectable](super::undetectable) loss of a durable event for a stored subscription.
//!
//! 1. A reader gets every durable event from its start on, in the order of the event's source.
//! 2. An event is repeated only on a new connection, and only if its acknowledgement was not stored.
//! 3. A delay ends: in a repaired network, every reader catches up.
//! 4. A loss needs a [cause](super::gaps).
//! 5. A reader gets each reliable event once and in order, while it is connected or stored. A gap may stand for the event
//!    only if its run has ended, or if its source may have evicted it during an outage.
//! 6. A broker counts a loss only if a reader may lack an event.
//! 7. The notice that a source is complete follows the events that its delay has held up, in the runs and streams that
//!    the reader's core broker knows.
//! 8. A consumer gets no gap for a delay that has ended, and gets that of a loss until a later event is acknowledged.
//!
//! A retirement is the one other fault that it knows. Each event of the retired broker that a reader lacks needs the
//! gap of a loss, and that of a delay does not suffice. The same holds for an event that a parent's rule forbids.
//!
//! A **local** event stays within its site. The other brokers of that site owe it only to plain subscribers and clean
//! sessions, only if the network is calm, and in no order.
//!
//! A replay at a leaf without a relay gets the events of other leaves on its path **early**: marked as not durable,
//! ahead of their order, and without a change of its token.

use super::gaps::ReportedGaps;
use super::reliable::ReliableEvent;
use super::{Checked, require};
use enroute_types::{BrokerId, EventId, Position};
use std::collections::BTreeMap;

/// The state of a publication that a reader has received.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Received {
    InFlight,
    /// Its connection has ended before an acknowledgement was confirmed.
    Unconfirmed,
    Acknowledged,
}

/// The deliveries to one reader since its start.
#[derive(Debug, Default)]
pub(crate) struct ReaderModel {
    /// The number of the first publication that it is owed, once that is known.
    first_owed: Option<usize>,
    /// The number of the first publication after its confirmation.
    first_new: Option<usize>,
    /// The same for the period in which it is owed reliable events.
    first_volatile: Option<usize>,
    received: BTreeMap<usize, Received>,
    /// The last new event of each source, with durable events tracked separately.
    last: BTreeMap<(BrokerId, bool), Position>,
    /// The first durable event of each source.
    first: BTreeMap<BrokerId, Position>,
    pub(crate) gaps: ReportedGaps,
}

impl ReaderModel {
    /// The model of a reader that starts with the oldest event.
    pub(crate) fn from_start() -> ReaderModel {
        ReaderModel { first_owed: Some(0), ..ReaderModel::default() }
    }

    pub(crate) fn is_from_start(&self) -> bool {
        self.first_owed != self.first_new
    }

    /// Records a confirmation, even one that has not reached all brokers.
    pub(crate) fn confirm(&mut self, next_publication: usize) {
        self.first_owed.get_or_insert(next_publication);
        self.first_new.get_or_insert(next_publication);
        self.first_volatile.get_or_insert(next_publication);
    }

    /// Whether the reader was confirmed before a publication.
    pub(crate) fn precedes(&self, number: usize) -> bool {
        self.first_new.is_some_and(|first| first <= number)
    }

    /// Checks the order of rule 1, and rule 2.
    pub(crate) fn deliver(&mut self, number: usize, id: EventId, event: &ReliableEvent, is_early: bool) -> Checked {
        self.gaps.note_delivery(id.origin, event);
        match self.received.insert(number, Received::InFlight) {
            Some(Received::InFlight) => Err("repeated an event on one connection"),
            Some(Received::Acknowledged) => Err("repeated an acknowledged event"),
            Some(Received::Unconfirmed) => Ok(()),
            None if is_early => Ok(()),
            None => {
                if event.is_durable {
                    self.first.entry(id.origin).or_insert(id.into());
                }
                let last = self.last.insert((id.origin, event.is_durable), id.into());
                require(last < Some(id.into()), "reordered a source's events")
            }
        }
    }

    /// Records that an acknowledgement or a resume token is stored.
    pub(crate) fn acknowledge(&mut self, number: usize) {
        self.received.insert(number, Received::Acknowledged);
    }

    pub(crate) fn disconnect(&mut self) {
        for state in self.received.values_mut().filter(|it| **it == Received::InFlight) {
            *state = Received::Unconfirmed;
        }
    }

    /// Ends the reliable events of a replay's connection. The next one begins anew, because no token resumes them.
    pub(crate) fn end_volatile_events(&mut self) {
        self.first_volatile = None;
        self.last.retain(|(_, is_durable), _| *is_durable);
    }

    /// Whether a publication has a receipt, and follows the reader's start.
    pub(crate) fn is_owed(&self, number: usize, event: &ReliableEvent) -> bool {
        let first = if event.is_durable { self.first_owed } else { self.first_volatile };
        event.id.is_some() && first.is_some_and(|first| first <= number)
    }

    /// Whether it has received an earlier event of the same source, so that it has a position there.
    pub(crate) fn has_earlier_of_source(&self, event: &ReliableEvent) -> bool {
        event.id.is_some_and(|id| self.first.get(&id.origin).is_some_and(|first| *first < id.into()))
    }

    pub(crate) fn has(&self, number: usize) -> bool {
        self.received.contains_key(&number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oracle::gaps::tests::{event, id};

    #[test]
    fn only_an_unconfirmed_event_may_be_repeated() {
        let deliver =
            |model: &mut ReaderModel, moment| model.deliver(moment as usize, id(moment), &event(moment), false);
        let mut model = ReaderModel::from_start();
        deliver(&mut model, 2).and(deliver(&mut model, 3)).unwrap();
        model.acknowledge(2);
        model.disconnect();
        assert_eq!(deliver(&mut model, 3), Ok(()));
        for (moment, expected) in [(3, "one connection"), (2, "acknowledged"), (1, "reordered")] {
            assert!(deliver(&mut model, moment).unwrap_err().contains(expected), "{moment}");
        }
    }
}
