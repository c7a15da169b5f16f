//! Watched filters notify a publisher when subscribers appear or disappear, so that it need not even create unwanted
//! events.
//!
//! Each watch caches whether any subscription overlaps its filter. An added subscription is compared on its own. Only
//! the removal of an overlapping one needs a rescan, which stops at the first overlap.

use super::Interests;
use super::local::Source;
use crate::context::Context;
use crate::overlay::routing::Router;
use crate::{AnnouncedFilter, Interested};
use enroute_covering::overlaps;
use enroute_filter::{Conjunction, Filter};
use std::borrow::Borrow;
use std::collections::BTreeMap;

/// The id of a watched filter, which the driver chooses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct WatchId(pub u64);

/// The state of a watched filter.
#[derive(Debug)]
struct Watched {
    filter: Filter,
    /// Whether a filter of a client or leaf overlaps it, or `None` if that needs a rescan.
    local: Option<bool>,
    /// The same for the filters of remote brokers.
    remote: Option<bool>,
    reported: Option<Interested>,
}

/// All watched filters.
#[derive(Debug, Default)]
pub(super) struct Watches {
    watched: BTreeMap<WatchId, Watched>,
    /// Whether a result may differ from the reported one.
    stale: bool,
    /// Whether the driver has ever asked about a single event.
    is_polled: bool,
}

impl Watches {
    pub(super) fn is_empty(&self) -> bool {
        self.watched.is_empty()
    }

    /// Whether a publisher relies on exact answers.
    pub(super) fn is_used(&self) -> bool {
        self.is_polled || !self.is_empty()
    }

    /// Updates the watches for a change of one source's filters.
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

    pub(super) fn mark_stale(&mut self) {
        self.stale = true;
    }

    /// Invalidates the results that depend on the remote interest.
    pub(super) fn recheck_remote(&mut self) {
        for watched in self.watched.values_mut() {
            watched.remote = None;
        }
        self.stale = true;
    }
}

fn overlaps_any<'a>(filter: &Filter, mut conjunctions: impl Iterator<Item = &'a Conjunction>) -> bool {
    conjunctions.any(|conjunction| filter.conjunctions().iter().any(|own| overlaps(own, conjunction)))
}

impl Interests {
    /// See [`Broker::watch`](crate::Broker::watch).
    pub(crate) fn add_watch(&mut self, watch: WatchId, filter: Filter, cx: &mut Context) {
        self.require_real_filters(cx);
        let watched = Watched { filter, local: None, remote: None, reported: None };
        self.watches.watched.insert(watch, watched);
        self.watches.mark_stale();
    }

    /// Records a call of [`Broker::interested`](crate::Broker::interested).
    pub(crate) fn note_poll(&mut self, cx: &mut Context) {
        self.watches.is_polled = true;
        self.require_real_filters(cx);
    }

    /// See [`Broker::unwatch`](crate::Broker::unwatch).
    pub(crate) fn remove_watch(&mut self, watch: WatchId) {
        self.watches.watched.remove(&watch);
    }

    /// See [`Broker::take_watched`](crate::Broker::take_watched).
    pub(crate) fn take_watch_updates(&mut self, router: &Router, cx: &Context) -> Vec<(WatchId, Interested)> {
        if !std::mem::take(&mut self.watches.stale) {
            return Vec::new();
        }
        let complete = self.view_is_complete(router, cx);
        let mut watches = std::mem::take(&mut self.watches.watched);
        let mut answers = Vec::new();
        for (&watch, watched) in &mut watches {
            let Watched { filter, local, remote, reported } = watched;
            let local = *local.get_or_insert_with(|| self.is_wanted_here(filter));
            let remote = *remote.get_or_insert_with(|| overlaps_any_announced(filter, self.remote.filters()));
            let answer = if local || (remote && self.can_trust_remote_interest(cx)) {
                Interested::Yes
            } else if complete && router.has_in_scope(filter, cx) {
                Interested::No
            } else {
                Interested::Unknown
            };
            if reported.replace(answer) != Some(answer) {
                answers.push((watch, answer));
            }
        }
        self.watches.watched = watches;
        answers
    }

    /// Whether the stored remote interest can be relied on. A leaf needs a lease for that.
    pub(crate) fn can_trust_remote_interest(&self, cx: &Context) -> bool {
        self.uplink.is_none() || self.is_leased(cx)
    }

    fn is_wanted_here(&self, filter: &Filter) -> bool {
        overlaps_any(filter, self.local.clients().unsorted_roots())
            || overlaps_any_announced(filter, self.leaves.filters())
            || overlaps_any(filter, self.member_filters())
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
    fn only_the_removal_of_an_overlapping_filter_needs_a_rescan() {
        let mut watches = Watches::default();
        let filter = Filter::parse("n >= 0 AND n < 10 OR kind = 'x'").expect("a filter");
        let watched = Watched { filter, local: Some(false), remote: Some(false), reported: None };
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
