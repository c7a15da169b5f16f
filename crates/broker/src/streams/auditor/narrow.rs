//! The test of a narrowed audit, which finds only the events for which a plain subscriber still needs a gap.

use crate::common::{MAX_COVER_BYTES, PeerFilter, cover};
use crate::envelope::{FeedStart, Reported};
use crate::{Position, Time};
use enroute_filter::Event;
use std::sync::Arc;
use std::time::Duration;

/// The filters of a leaf's plain subscriptions, each with its age at the time `measured_at`.
#[derive(Debug)]
pub(super) struct PlainFilters {
    starts: Vec<(Duration, PeerFilter)>,
    measured_at: Time,
    /// A cover of all of them, for the source.
    pub(super) cover: PeerFilter,
}

impl PlainFilters {
    pub(super) fn new(starts: Vec<FeedStart>, measured_at: Time) -> PlainFilters {
        let cover =
            PeerFilter::new(Arc::new(cover(starts.iter().flat_map(|it| it.filter.conjunctions()), MAX_COVER_BYTES)));
        let starts = starts.into_iter().map(|it| (it.age, PeerFilter::new(Arc::new(it.filter)))).collect();
        PlainFilters { starts, measured_at, cover }
    }
}

/// The test for one source.
#[derive(Clone, Debug)]
pub(super) struct Narrow {
    pub(super) filters: Arc<PlainFilters>,
    pub(super) reported: Reported,
    pub(super) measured_at: Time,
}

impl Narrow {
    /// `age` omits the source's downtime. A wall clock measures that, and must not move an event to before its
    /// subscription, or into a gap that was reported before the event.
    pub(super) fn accepts(&self, at: Position, event: &Event, age: Duration, now: Time) -> bool {
        let PlainFilters { starts, measured_at, .. } = &*self.filters;
        let is_reported =
            at <= self.reported.until && self.reported.age < age.saturating_sub(now.since(self.measured_at));
        let least_age = age.saturating_sub(now.since(*measured_at));
        !is_reported && starts.iter().any(|(start, filter)| least_age <= *start && filter.may_match(event))
    }
}
