//! Lets the plain copy of a new event serve the feed and the relays of its leaf too, if they are up to date.
//!
//! A plain copy does not wait for the window. A long list of readers could therefore fill the uplink, and delay the plain
//! subscribers. Such a list needs room in the window, and without room its relays get a paced copy.

use super::Replays;
use crate::envelope::is_control_id;
use crate::envelope::{SharedReplay, Stream, is_durable_copy};
use crate::output::Output;
use crate::overlay::interest::Network;
use crate::streams::pacing::{Outbox, Outgoing, Pacer, can_share_replays};
use crate::{BrokerId, EventId, LinkId};
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

impl Replays {
    /// Sends the unsent feed messages. Those with the event `id` replace the plain copy that has just been output for
    /// the same leaf, if no earlier message of their flows would then be overtaken.
    pub(super) fn share_plain_copies(&mut self, id: EventId, pacer: &mut Pacer, net: &mut Network) {
        let copies = plain_copies(id, &net.cx.out);
        if copies.is_empty() {
            return self.send_unsent(pacer, net);
        }
        let mut frames = BTreeMap::new();
        let mut rest = Vec::new();
        let mut flows_in_rest = BTreeSet::new();
        for outgoing in std::mem::take(&mut self.unsent) {
            let Outgoing { to, flow, .. } = outgoing;
            let is_next = outgoing.id == id && !flows_in_rest.contains(&(to, flow));
            let outbox = pacer.outbox((to, Stream::Durable)).filter(|outbox| is_next && !outbox.has_queued(flow));
            let copy = direct_link(to, net).and_then(|link| copies.get(&link)).zip(outbox);
            if !copy.is_some_and(|(index, outbox)| join(frames.entry((*index, to)), &outgoing, outbox, net)) {
                flows_in_rest.insert((to, flow));
                rest.push(outgoing);
            }
        }
        for ((index, to), shared) in frames {
            if shared.has_long_list() {
                pacer.measure_base((to, Stream::Durable), net);
                pacer.count_sent((to, Stream::Durable), shared.list_bytes(), net);
            }
            if let Output::Forward { frame, .. } = &mut net.cx.out[index] {
                frame.event = shared.into_plain_copy().encode(Stream::Durable, Some(to), true);
            }
        }
        pacer.send_to_feeds(rest, net);
    }
}

/// The index of the output with the plain copy of the latest event, for each link.
fn plain_copies(id: EventId, outputs: &[Output]) -> BTreeMap<LinkId, usize> {
    let mut copies = BTreeMap::new();
    for (index, output) in outputs.iter().enumerate().rev() {
        match output {
            Output::Forward { link, frame } if frame.id == id && is_durable_copy(&frame.event) => {
                copies.insert(*link, index);
            }
            Output::Forward { frame, .. } if frame.id != id && !is_control_id(frame.id) => {
                break;
            }
            _ => {}
        }
    }
    copies
}

/// The link to a child. A dead one can still be listed after its leaf has moved below another leaf.
fn direct_link(leaf: BrokerId, net: &Network) -> Option<LinkId> {
    let leaves = &net.interest.leaves;
    leaves.link_to(leaf).filter(|link| leaves.link_to_source(leaf) == Some(*link))
}

/// Adds a message to the frame for its leaf, and returns whether that was possible.
fn join(frame: Entry<(usize, BrokerId), SharedReplay>, outgoing: &Outgoing, outbox: &Outbox, net: &Network) -> bool {
    match frame {
        Entry::Vacant(frame) => SharedReplay::of(&outgoing.message).map(|shared| frame.insert(shared)).is_some(),
        Entry::Occupied(mut frame) => {
            let has_room = outgoing.flow.is_feed() || outbox.has_room() || !frame.get().has_long_list();
            has_room && can_share_replays(outgoing.to, net) && frame.get_mut().add(&outgoing.message, Duration::ZERO)
        }
    }
}
