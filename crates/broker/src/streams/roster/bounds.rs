//! The bound of a source as it concerns a leaf that reads.
//!
//! A leaf can receive only the events that the source may publish and that it may read itself. It is sent that
//! intersection before each gap, so that it can spare its other readers, and learns nothing beyond its own rights.

use super::signal;
use crate::envelope::{PublishBound, RosterMessage, Stream};
use crate::journal::{GapFilter, Journal};
use crate::overlay::interest::Network;
use crate::{BrokerId, Gap, LinkId};
use enroute_filter::{Filter, Limits};
use std::sync::Arc;

/// Narrows a filter to the read rights of a link. A right that would make it exceed the limits is left out.
fn readable_part(filter: &Arc<Filter>, link: LinkId, net: &Network) -> Arc<Filter> {
    let narrow = |all: Arc<Filter>, right| all.and(right, &Limits::default()).map_or(all, Arc::new);
    net.interest.leaves.readable(link).iter().fold(filter.clone(), narrow)
}

/// The events of a gap that could have passed a link to a leaf.
pub(crate) fn gap_filter_on(link: LinkId, gap: Gap, journal: &Journal, net: &Network) -> GapFilter {
    GapFilter(journal.gap_filter(gap).0.map(|filter| readable_part(&filter, link, net)))
}

/// Whether a reader with this filter could have received an event of a gap. `leaf` is its broker, if not this one.
pub(crate) fn concerns(gap: Gap, leaf: Option<BrokerId>, reader: &Filter, journal: &Journal, net: &Network) -> bool {
    let link = leaf.and_then(|leaf| net.interest.leaves.link_to_source(leaf));
    journal.gap_filter(gap).concerns(reader)
        && link.is_none_or(|link| gap_filter_on(link, gap, journal, net).concerns(reader))
}

/// Sends an attached leaf the bound of a source, or withdraws it. The gap follows in the lane of the same stream.
pub(crate) fn state_bound(leaf: BrokerId, (source, stream): (BrokerId, Stream), journal: &Journal, net: &mut Network) {
    let leaves = &net.interest.leaves;
    let Some(link) = leaves.link_to(leaf).filter(|it| leaves.is_confirmed(*it)) else {
        return;
    };
    let narrow = |it: &PublishBound| PublishBound { filter: readable_part(&it.filter, link, net), ..it.clone() };
    let bound = journal.bound_of(source).map(narrow);
    if net.interest.leaves.note_stated_bound(link, source, bound.is_some()) {
        let body = signal(RosterMessage::Bound { source, bound }).to_bytes(stream, Some(leaf));
        net.interest.leaves.send_to_child(link, net.cx.next_control_id(), body, &mut net.cx);
    }
}
