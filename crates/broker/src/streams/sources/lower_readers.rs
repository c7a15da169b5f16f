//! The feeds and relays of the leaves below this one.
//!
//! The core broker serves them, so they get this leaf's events only if those go upstream. The parent's interest does
//! not include filters that come from below, so a [partial](super::upstream) stream has to consult these too.

use crate::BrokerId;
use crate::common::PeerFilter;
use crate::envelope::{FeedKind, FeedRequest};
use crate::streams::shared::drop_starts;
use enroute_filter::{Event, Filter};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A leaf whose request exceeds this number counts as wanting all events, until it leaves or the path changes.
const MAX_REQUESTS: usize = 1_024;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Request {
    Feed,
    Relay(u64),
    Excess,
}

/// The filter of each request that has passed this leaf on its current path.
#[derive(Debug, Default)]
pub(super) struct LowerReaders(BTreeMap<(BrokerId, Request), PeerFilter>);

impl LowerReaders {
    /// Records a request. One that matches nothing is a cancellation.
    pub(super) fn note(&mut self, leaf: BrokerId, mut request: FeedRequest) {
        drop_starts(&mut request);
        let feed = request.feed;
        let key = (leaf, if FeedKind::of(feed).is_relay() { Request::Relay(feed.number) } else { Request::Feed });
        self.0.remove(&key);
        if !request.filter.conjunctions().is_empty() {
            let has_room = self.0.len() < MAX_REQUESTS;
            let (key, filter) =
                if has_room { (key, request.filter) } else { ((leaf, Request::Excess), Filter::always()) };
            self.0.insert(key, PeerFilter::new(Arc::new(filter)));
        }
    }

    pub(super) fn forget(&mut self, leaf: BrokerId) {
        self.0.retain(|(of, _), _| *of != leaf);
    }

    pub(super) fn want(&self, event: &Event) -> bool {
        self.0.values().any(|filter| filter.may_match(event))
    }
}
