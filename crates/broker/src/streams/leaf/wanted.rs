//! The filters of a feed request. A new subscription has a **start**, before which the feed brings it no events.

use crate::Time;
use crate::common::{MAX_COVER_BYTES, cover};
use crate::context::Context;
use crate::envelope::{FeedStart, MAX_FEED_STARTS};
use enroute_filter::{Conjunction, Filter};
use std::collections::BTreeMap;

/// The conjunctions of a leaf's readers, each with the time from which it wants events.
/// That is 0 for a subscription of an earlier incarnation.
#[derive(Debug, Default)]
pub(crate) struct Wanted<'a>(pub(crate) Vec<(Time, &'a Conjunction)>);

/// The filters of one request.
pub(super) struct FeedFilters {
    pub(super) filter: Filter,
    pub(super) starts: Vec<FeedStart>,
}

impl Wanted<'_> {
    /// One filter for all subscriptions, if there are any.
    pub(crate) fn cover(&self) -> Option<Filter> {
        (!self.0.is_empty()).then(|| cover(self.0.iter().map(|(_, it)| *it), MAX_COVER_BYTES))
    }

    pub(super) fn earliest(&self) -> Option<Time> {
        self.0.iter().map(|(start, _)| *start).min()
    }

    /// The filter of the subscriptions up to `settled`, and the starts of the later ones. Subscriptions whose ages are
    /// within a factor of four can share the earliest start.
    pub(super) fn split(&self, settled: Time, cx: &Context) -> FeedFilters {
        let (mut old, mut groups) = (Vec::new(), BTreeMap::new());
        for &(start, conjunction) in &self.0 {
            if start <= settled {
                old.push(conjunction);
                continue;
            }
            // A wide feed needs one more start.
            let group = u64::from((cx.now.since(start).as_secs() + 1).ilog(4)).min(MAX_FEED_STARTS - 2);
            let (earliest, members) = groups.entry(group).or_insert((start, Vec::new()));
            *earliest = start.min(*earliest);
            members.push(conjunction);
        }
        let max_bytes = MAX_COVER_BYTES / groups.len().max(1);
        let filter = cover(old, MAX_COVER_BYTES);
        let to_start = |(start, members)| FeedStart { age: cx.longest_since(start), filter: cover(members, max_bytes) };
        let starts = groups.into_values().map(to_start).collect();
        FeedFilters { filter, starts }
    }
}
