//! Watched filters: who would publish only what somebody wants is told when that changes, and need not even make the
//! event.
//!
//! Of each it is kept whether anybody's interest overlaps it. What is added to an interest is compared by itself; only
//! when something is gone that overlapped is everything looked through again, and only as far as the first that does.

use super::local::Source;
use crate::broker::Broker;
use crate::routing::ScopeView;
use crate::{AnnouncedFilter, Interested, Time};
use enroute_covering::{covers, overlaps};
use enroute_filter::{Conjunction, Event, Filter};
use std::borrow::Borrow;
use std::collections::BTreeMap;

/// A watched filter; the driver numbers them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct WatchId(pub u64);

/// What is known of a watched filter.
#[derive(Debug)]
struct Watched {
    filter: Filter,
    /// Whether a client or leaf here wants some of it; none if that has to be found out anew.
    local: Option<bool>,
    /// Likewise, of the rest of the network.
    remote: Option<bool>,
    told: Option<Interested>,
}

/// All watched filters.
#[derive(Debug, Default)]
pub(super) struct Watches {
    watched: BTreeMap<WatchId, Watched>,
    /// Whether an answer may be another one than was told.
    stale: bool,
}

impl Watches {
    pub(super) fn is_empty(&self) -> bool {
        self.watched.is_empty()
    }

    /// An interest has changed.
    pub(super) fn note<'a>(
        &mut self,
        source: Source,
        added: impl Iterator<Item = &'a Conjunction> + Clone,
        removed: impl Iterator<Item = &'a Conjunction> + Clone,
    ) {
        for Watched { filter, local, remote, .. } in self.watched.values_mut() {
            let wanted = if source == Source::Remote { remote } else { local };
            if *wanted == Some(true) && overlaps_any(filter, removed.clone()) {
                *wanted = None;
            }
            if *wanted != Some(true) && overlaps_any(filter, added.clone()) {
                *wanted = Some(true);
            }
        }
        self.stale = true;
    }

    /// Something has changed that an answer depends on.
    pub(super) fn mark_stale(&mut self) {
        self.stale = true;
    }

    /// What the rest of the network wants has been forgotten or replaced.
    pub(super) fn recheck_remote(&mut self) {
        self.watched.values_mut().for_each(|watched| watched.remote = None);
        self.stale = true;
    }
}

fn overlaps_any<'a>(filter: &Filter, mut conjunctions: impl Iterator<Item = &'a Conjunction>) -> bool {
    conjunctions.any(|conjunction| filter.conjunctions().iter().any(|own| overlaps(own, conjunction)))
}

impl Broker {
    /// Begins to watch a filter; the first answer comes with the next [`Broker::take_watched`].
    pub fn watch(&mut self, watch: WatchId, filter: Filter) {
        let watched = Watched { filter, local: None, remote: None, told: None };
        self.interests.watches.watched.insert(watch, watched);
        self.interests.watches.mark_stale();
    }

    /// Forgets a watched filter.
    pub fn unwatch(&mut self, watch: WatchId) {
        self.interests.watches.watched.remove(&watch);
    }

    /// The answers that have changed since they were last taken: whether anybody may want some event that matches the
    /// filter. It is no only for a filter within the scope, since beyond that others do not say what they want. To be
    /// asked after one input or several; costs nothing if nothing has changed.
    pub fn take_watched(&mut self) -> Vec<(WatchId, Interested)> {
        if !std::mem::take(&mut self.interests.watches.stale) {
            return Vec::new();
        }
        let complete = self.view_is_complete();
        let mut watches = std::mem::take(&mut self.interests.watches.watched);
        let mut answers = Vec::new();
        for (&watch, watched) in &mut watches {
            let Watched { filter, local, remote, told } = watched;
            let local = *local.get_or_insert_with(|| self.is_wanted_here(filter));
            let remote = *remote.get_or_insert_with(|| overlaps_any_announced(filter, self.interests.remote.filters()));
            let answer = if local || (remote && self.relies_on_others()) {
                Interested::Yes
            } else if complete && self.has_in_scope(filter) {
                Interested::No
            } else {
                Interested::Unknown
            };
            if told.replace(answer) != Some(answer) {
                answers.push((watch, answer));
            }
        }
        self.interests.watches.watched = watches;
        answers
    }

    /// Whether anybody wants an event, should it be published here now: a client or leaf here, or somebody beyond.
    /// `now` is as for [`Broker::handle`].
    ///
    /// Costs what matching the event costs.
    pub fn interested(&mut self, event: &Event, now: Time) -> Interested {
        self.now = self.now.max(now);
        let wanted = self.clients.subscribers.want(event)
            || self.groups.want(event)
            || (self.relies_on_others() && !self.interests.interested(event).is_empty());
        if wanted {
            Interested::Yes
        } else if self.has_event_in_scope(event) && self.view_is_complete() {
            Interested::No
        } else {
            Interested::Unknown
        }
    }

    /// Whether what is held of others' interest holds: a leaf broker needs a lease for that.
    fn relies_on_others(&self) -> bool {
        self.uplink.is_none() || self.is_leased()
    }

    fn is_wanted_here(&self, filter: &Filter) -> bool {
        overlaps_any(filter, self.interests.local.clients().unsorted_roots())
            || overlaps_any_announced(filter, self.leaves.filters())
            || overlaps_any(filter, self.groups.filters())
    }

    /// Whether everything that matches a filter is within the scope that others know.
    fn has_in_scope(&self, filter: &Filter) -> bool {
        match self.mesh.topology().scope(self.identity.id) {
            ScopeView::Nobody => false,
            ScopeView::Anything => true,
            ScopeView::Filters(roots) => {
                filter.conjunctions().iter().all(|own| roots.iter().any(|root| covers(root, own)))
            }
        }
    }

    /// Whether an event is within the scope that others know.
    pub(crate) fn has_event_in_scope(&self, event: &Event) -> bool {
        match self.mesh.topology().scope(self.identity.id) {
            ScopeView::Nobody => false,
            ScopeView::Anything => true,
            ScopeView::Filters(roots) => roots.iter().any(|root| root.matches(event)),
        }
    }
}

fn overlaps_any_announced(filter: &Filter, mut announced: impl Iterator<Item = impl Borrow<AnnouncedFilter>>) -> bool {
    announced.any(|announced| overlaps_any(filter, std::iter::once(&announced.borrow().or_always())))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn conjunctions(texts: &[&str]) -> Vec<Conjunction> {
        let filters = texts.iter().map(|text| Filter::parse(text).expect("a filter"));
        filters.flat_map(|filter| filter.conjunctions().to_vec()).collect()
    }

    #[test]
    fn all_is_looked_through_again_only_when_something_is_gone_that_overlapped() {
        let mut watches = Watches::default();
        let filter = Filter::parse("n >= 0 AND n < 10 OR kind = 'x'").expect("a filter");
        let watched = Watched { filter, local: Some(false), remote: Some(false), told: None };
        watches.watched.insert(WatchId(1), watched);
        let cases: [(Source, &[&str], &[&str], _, _); 7] = [
            (
                Source::Clients,
                &["n < 0 AND kind = 'y'", "n > 9.5 AND n < 9.75 AND kind = 'y'"],
                &[],
                Some(true),
                Some(false),
            ),
            (Source::Clients, &[], &["n < 0 AND kind = 'y'"], Some(true), Some(false)),
            (Source::Remote, &["n = 10 AND kind = 'y'"], &[], Some(true), Some(false)),
            (Source::Remote, &["n = 10"], &[], Some(true), Some(true)),
            (Source::Remote, &["kind PREFIX 'x'"], &["n = 10"], Some(true), Some(true)),
            (Source::Remote, &[], &["kind PREFIX 'x'"], Some(true), None),
            (Source::Leaf(crate::LinkId(1)), &[], &["n = 9"], None, None),
        ];
        for (number, (source, added, removed, local, remote)) in cases.into_iter().enumerate() {
            let (added, removed) = (conjunctions(added), conjunctions(removed));
            watches.note(source, added.iter(), removed.iter());
            let watched = &watches.watched[&WatchId(1)];
            assert_eq!((watched.local, watched.remote), (local, remote), "case {number}");
        }
    }
}
