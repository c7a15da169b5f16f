//! The unnumbered copies of reliable and durable events at a leaf broker.
//!
//! 1. A leaf leaves an event to its feed if a reader that the feed serves wants it. It still passes the copy down.
//! 2. A **local** event never reaches the core, so no feed brings it. The leaf that keeps it within the site marks its
//!    copies, and also sends one back to the leaves that have left it to their feeds. A marked copy is delivered at once.
//! 3. A path with a broker of release 0.1.7 has no reliable feed, and may have no marks. Reliable copies, and those that
//!    come directly from the site, are then delivered at once.

use super::Streams;
use crate::envelope::{LOCAL_CHAIN, Stream};
use crate::overlay::interest::Network;
use crate::overlay::subscribers::{ANY_TIME, Passage};
use crate::recipients::Recipients;
use crate::{EventId, LinkId, Position};
use bytes::Bytes;
use enroute_filter::Event;

impl Streams {
    /// Handles an event that a lower leaf pushes to the core, and that follows the position `previous`.
    pub(super) fn on_event_in_transit(
        &mut self,
        link: LinkId,
        (id, stream): (EventId, Stream),
        previous: Position,
        event: &Event,
        local: &mut Recipients,
        net: &mut Network,
    ) {
        let chain = self.leaf_streams.chain_in_transit(id, stream, previous, &net.cx);
        let passage = match net.interest.is_local(event) {
            true => Passage { chain: Some(LOCAL_CHAIN), ..Passage::of(stream) },
            false => Passage { from: Some(link), chain: Some(chain), ..Passage::of(stream) },
        };
        let is_taken = !self.leaves_to_feed(id, stream, event, passage, local, net)
            && self.leaf_streams.accept_in_transit(id, stream, previous, &net.cx);
        self.pass_copy(id, event, passage, is_taken, local, net);
    }

    /// Handles a copy from the parent.
    pub(super) fn on_copy_from_parent(
        &mut self,
        stream: Stream,
        id: EventId,
        event: Bytes,
        chain: Option<Position>,
        local: &mut Recipients,
        net: &mut Network,
    ) {
        let Ok(event) = Event::from_bytes(event, &net.cx.config.limits) else { return };
        if stream == Stream::Reliable && !net.interest.is_authorized(id.origin, &event, &mut net.cx) {
            return;
        }
        // The site's own events stay direct for the subscriptions that are not tracked.
        let is_direct = is_from_site(id, chain, net);
        let fed = if is_direct { Vec::new() } else { self.leaf_streams.children.fed_links(stream, &event, net) };
        let passage = Passage { chain, fed: &fed, ..Passage::of(stream) };
        // This leaf has delivered its own events already. One that was late on an old path can return after a restart.
        if id.origin == net.cx.identity.id {
            return local.clients.repeat_to_leaves(id, &event, passage, net);
        }
        let is_offered = !self.leaves_to_feed(id, stream, &event, passage, local, net);
        let is_taken = is_offered && self.leaf_streams.accept_from_parent(id, stream, &mut net.cx);
        if !is_offered && stream == Stream::Reliable && net.interest.has_path_to_core() && !net.has_confirmed_path() {
            // If the path has no reliable feed after all, an audit has to find this event.
            self.leaf_streams.begin_outage(&self.readers, net);
        }
        net.cx.counters.seen_again += u64::from(is_offered && !is_taken);
        let reached = self.pass_copy(id, &event, passage, is_taken, local, net);
        if is_taken {
            net.cx.count_arrival(reached);
        }
    }

    /// Applies the three rules.
    fn leaves_to_feed(
        &mut self,
        id: EventId,
        stream: Stream,
        event: &Event,
        passage: Passage,
        local: &mut Recipients,
        net: &Network,
    ) -> bool {
        // Until a path is confirmed, its core broker may have a feed, which must not begin after this event.
        let has_no_feed = stream == Stream::Reliable && net.has_confirmed_path();
        let is_direct = self.leaf_streams.has_old_path() && (has_no_feed || is_from_site(id, passage.chain, net));
        if is_direct || passage.chain == Some(LOCAL_CHAIN) {
            return false;
        }
        // Stored subscriptions and replays take no durable copy in any case.
        local.clients.tracks(event)
            || stream == Stream::Reliable && (self.durables.wants(event) || self.replays.has_client_for(event))
    }

    /// Passes a copy down, and delivers it if it `is_taken`. Returns the number of its recipients.
    fn pass_copy(
        &mut self,
        id: EventId,
        event: &Event,
        passage: Passage,
        is_taken: bool,
        local: &mut Recipients,
        net: &mut Network,
    ) -> usize {
        let is_reliable = passage.stream == Some(Stream::Reliable);
        let mut reached = 0;
        if is_reliable && is_taken {
            reached += self.offer(id, event, net);
            if self.leaf_streams.has_old_path() && net.has_confirmed_path() && passage.chain != Some(LOCAL_CHAIN) {
                self.leaf_streams.note_reliable_copy(id, &mut self.readers, &mut net.cx);
            }
        } else if !is_reliable {
            self.durables.retained.retain_passing(id, event, &mut self.journal, &mut net.cx);
            reached += self.replays.offer_to_relays(id, event, net);
        }
        if !is_taken {
            local.clients.repeat_to_leaves(id, event, passage, net);
            return reached;
        }
        self.note_delivered(event);
        reached + local.clients.deliver_published_by(id, event, passage, ANY_TIME, net).total()
    }
}

/// Whether a copy comes directly from a leaf of this site: from one on the path, or through one.
fn is_from_site(id: EventId, chain: Option<Position>, net: &Network) -> bool {
    let is_above = |path: &[_]| path.split_last().is_some_and(|(_, leaves)| leaves.contains(&id.origin));
    chain.is_some() || net.interest.uplink.iter().any(|uplink| is_above(uplink.last_path()))
}
