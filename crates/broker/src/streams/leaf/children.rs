//! The feeds of a leaf's children, which spare those a copy of the events that their feeds bring.

use crate::common::PeerFilter;
use crate::envelope::{FeedRequest, Origin, Stream};
use crate::overlay::interest::Network;
use crate::streams::shared::drop_starts;
use crate::{BrokerId, LinkId};
use enroute_filter::Event;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The filter of each feed that a child has requested on the current path.
#[derive(Debug, Default)]
pub(crate) struct ChildFeeds(BTreeMap<Origin, PeerFilter>);

impl ChildFeeds {
    pub(super) fn note(&mut self, origin: Origin, request: &FeedRequest) {
        let mut request = FeedRequest { after: Vec::new(), ..request.clone() };
        drop_starts(&mut request);
        self.0.insert(origin, PeerFilter::new(Arc::new(request.filter)));
    }

    pub(super) fn forget(&mut self, leaf: BrokerId) {
        for stream in Stream::ALL {
            self.0.remove(&(leaf, stream));
        }
    }

    /// The sorted links that lead to one leaf, whose feed brings it an event for all its readers.
    pub(crate) fn fed_links(&self, stream: Stream, event: &Event, net: &mut Network) -> Vec<LinkId> {
        if self.0.is_empty() {
            return Vec::new();
        }
        let leaves = &mut net.interest.leaves;
        let mut links = leaves.recipients(event);
        // Only a leaf with plain feeds requests a reliable one.
        let is_fed = |leaf: BrokerId| {
            self.0.contains_key(&(leaf, Stream::Reliable))
                && self.0.get(&(leaf, stream)).is_some_and(|it| it.may_match(event))
        };
        links.retain(|link| {
            leaves.leaf_on(*link).is_some_and(|leaf| leaves.link_to_only(leaf) == Some(*link) && is_fed(leaf))
        });
        links
    }
}
