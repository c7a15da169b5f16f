//! Keeps the events that precede a leaf's new subscriptions off its uplink.

use crate::common::FOREVER;
use crate::common::PeerFilter;
use crate::envelope::FeedRequest;
use enroute_filter::{Event, Filter};
use std::sync::Arc;
use std::time::Duration;

/// The filters of a feed, each with the age of its start at the time of the request. It is empty if none has a start.
#[derive(Debug, Default)]
pub(super) struct Starts(Vec<(Duration, PeerFilter)>);

impl Starts {
    pub(super) fn of(request: &FeedRequest) -> Starts {
        let settled = request.starts.first().map(|_| (FOREVER, &request.filter));
        let all = request.starts.iter().map(|it| (it.age.min(FOREVER), &it.filter)).chain(settled);
        Starts(all.map(|(age, filter)| (age, PeerFilter::new(Arc::new(Filter::clone(filter))))).collect())
    }

    /// The age of the earliest start among the filters that concern a source.
    pub(super) fn earliest(&self, concerns: impl Fn(&Filter) -> bool) -> Duration {
        self.0.iter().filter(|(_, it)| concerns(&it.requested)).map(|(age, _)| *age).max().unwrap_or(FOREVER)
    }

    /// Whether an event is older than all filters that match it, `elapsed` after the request.
    pub(super) fn excludes(&self, event: &Event, age: Duration, elapsed: Duration) -> bool {
        let least_age = age_at_request(age, elapsed);
        self.0.iter().any(|(start, _)| *start < least_age)
            && !self.0.iter().any(|(start, filter)| least_age <= *start && filter.may_match(event))
    }

    /// Whether all starts follow the events of an age, so that only the settled filter can want those.
    pub(super) fn all_follow(&self, age: Duration, elapsed: Duration) -> bool {
        self.0.iter().rev().skip(1).all(|(start, _)| *start < age_at_request(age, elapsed))
    }
}

fn age_at_request(age: Duration, elapsed: Duration) -> Duration {
    // The source's clock may be slightly faster.
    (age - age / 100).saturating_sub(elapsed)
}
