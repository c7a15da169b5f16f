//! The oracle for one filter set.
//!
//! The **candidates** of a name for an event are the versions that its home may have applied: the last one that was
//! confirmed before the publication, and all later ones. At the event's own broker, they end with the receipt.
//!
//! 1. A message lists a name only if some candidate matches.
//! 2. An acknowledged durable event is delivered for each name whose candidates all match, in only one message.
//! 3. A redelivery has the same names, except for those that a worker has processed. No name follows its confirmed
//!    acknowledgement.
//! 4. A name counts as delivered only when a worker has processed it.

use super::reliable::ReliableEvent;
use super::{Checked, require};
use enroute_filter::{Event, Filter};
use enroute_types::Position;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The state of a name after an edit.
#[derive(Debug)]
struct Version {
    filter: Option<Filter>,
    /// The moment of the request.
    asked: u64,
    /// The number of the first publication after the confirmation.
    confirmed: Option<usize>,
}

#[derive(Debug, Default)]
pub(crate) struct SetOracle {
    home: usize,
    versions: BTreeMap<Arc<str>, Vec<Version>>,
    messages: BTreeMap<Position, Vec<Arc<str>>>,
    /// The message of each pair of a publication and a name.
    delivered: BTreeMap<(usize, Arc<str>), Position>,
    /// The names of each message that a worker has processed.
    pub(crate) processed: BTreeSet<(Position, Arc<str>)>,
    /// Those for which the broker has confirmed that.
    pub(crate) acknowledged: BTreeSet<(Position, Arc<str>)>,
}

impl SetOracle {
    pub(crate) fn new(home: usize) -> SetOracle {
        SetOracle { home, ..SetOracle::default() }
    }

    pub(crate) fn edit(&mut self, name: &Arc<str>, filter: Option<Filter>, asked: u64) {
        let absent = || vec![Version { filter: None, asked: 0, confirmed: Some(0) }];
        self.versions.entry(name.clone()).or_insert_with(absent).push(Version { filter, asked, confirmed: None });
    }

    /// Records the confirmation of a name's last edit.
    pub(crate) fn confirm(&mut self, name: &str, next_publication: usize) {
        if let Some(last) = self.versions.get_mut(name).and_then(|versions| versions.last_mut()) {
            last.confirmed = Some(next_publication);
        }
    }

    /// The number of filters after all edits.
    pub(crate) fn filter_count(&self) -> u64 {
        self.versions.values().filter_map(|versions| versions.last()?.filter.as_ref()).count() as u64
    }

    /// Whether each candidate matches.
    fn verdicts(&self, name: &str, number: usize, event: &Event, known: Option<&ReliableEvent>) -> Vec<bool> {
        let versions = self.versions.get(name).map_or(&[][..], Vec::as_slice);
        let first = versions.iter().rposition(|it| it.confirmed.is_some_and(|next| next <= number)).unwrap_or(0);
        let local = known.filter(|it| it.host == self.home && it.id.is_some());
        let candidates =
            versions[first..].iter().filter(|it| !local.is_some_and(|local| local.was_acknowledged_by(it.asked)));
        candidates.map(|it| it.filter.as_ref().is_some_and(|filter| filter.matches(event))).collect()
    }

    pub(crate) fn deliver(
        &mut self,
        at: Position,
        names: &[Arc<str>],
        (number, event): (usize, &Event),
        known: Option<&ReliableEvent>,
    ) -> Checked {
        let is_acknowledged = |name: &Arc<str>| self.acknowledged.contains(&(at, name.clone()));
        require(!names.iter().any(is_acknowledged), "redelivered an acknowledged name")?;
        require(!names.is_empty() && names.is_sorted_by(|a, b| a < b), "delivered no sorted list of names")?;
        let first = self.messages.entry(at).or_insert_with(|| names.to_vec());
        let expected =
            first.iter().filter(|name| names.contains(name) || !self.processed.contains(&(at, Arc::clone(name))));
        require(expected.eq(names), "changed the names of a message")?;
        for name in names {
            require(self.verdicts(name, number, event, known).contains(&true), "named a filter that does not match")?;
            let first = *self.delivered.entry((number, name.clone())).or_insert(at);
            require(first == at || !known.is_some_and(|it| it.is_durable), "queued a match twice")?;
        }
        Ok(())
    }

    /// The names for which an acknowledged durable event must have been delivered by now, each with whether it was.
    pub(crate) fn required(&self, number: usize, known: &ReliableEvent) -> Vec<(Arc<str>, bool)> {
        let names =
            self.versions.keys().filter(|it| !self.verdicts(it, number, &known.event, Some(known)).contains(&false));
        let is_processed = |name: &Arc<str>| {
            self.delivered.get(&(number, name.clone())).is_some_and(|at| self.processed.contains(&(*at, name.clone())))
        };
        names.map(|name| (name.clone(), is_processed(name))).collect()
    }
}
