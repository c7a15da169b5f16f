//! The retained messages that a site holds back while no client wants them.
//!
//! 1. When a subscription for such a message reaches the leaf, the leaf sends its parent the entry unasked.
//! 2. A broker passes a new entry of such a leaf on to the peers whose clients want it, also unasked.
//! 3. Each of these brokers delivers it to the MQTT subscriptions that are newer than the message, and older than the
//!    last lookup. Earlier subscriptions get the original event, and later ones find the entry themselves.
//!    This rule applies to every new value that comes late from another broker, also if it was not held back.

use super::sync::Peer;
use crate::common::is_expired;
use crate::context::Received;
use crate::context::{Context, Timer};
use crate::envelope::Occasion;
use crate::journal::{RetainedMap, hidden_from_maps, retained_topic};
use crate::overlay::interest::Network;
use crate::recipients::Recipients;
use crate::stream_dispatch::Streams;
use crate::{BrokerId, Position, Time};
use bytes::Bytes;
use enroute_filter::Event;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// After a check, the next one waits this long for each topic.
const PAUSE_PER_TOPIC: Duration = Duration::from_micros(200);
/// If more bytes than this are wanted, the parent pulls the whole map's changes at the pace of the link.
const MAX_UNASKED_BYTES: usize = 256 << 10;

/// The leaf's side. See the [module documentation](self).
#[derive(Debug, Default)]
pub(super) struct Withheld {
    /// The topics that no client elsewhere wanted when they last changed.
    topics: BTreeSet<String>,
    /// The last change that has been examined.
    examined: Position,
    next_check: Time,
}

fn is_wanted_above(event: &Event, net: &mut Network) -> bool {
    hidden_from_maps(event).is_some_and(|hidden| !net.interest.interested(&hidden).is_empty())
}

impl Withheld {
    /// Examines the changes that the parent has not been shown.
    pub(super) fn note_changes(&mut self, parent: &Peer, map: &RetainedMap, net: &mut Network) {
        let Some(shown) = parent.shown else { return };
        if self.examined <= shown {
            self.topics = BTreeSet::new();
            self.examined = shown;
        }
        for entry in map.changes_after(std::mem::replace(&mut self.examined, map.head())) {
            let Some(topic) = retained_topic(&entry.event) else { continue };
            match is_wanted_above(&entry.event, net) {
                true => self.topics.remove(topic),
                false => self.topics.insert(topic.to_owned()),
            };
        }
    }

    /// Skips the changes after a position, which the parent has sent.
    pub(super) fn skip_changes(&mut self, after: Position, map: &RetainedMap) {
        for entry in map.changes_after(after) {
            let Some(topic) = retained_topic(&entry.event) else { continue };
            self.topics.remove(topic);
            self.examined = map.head();
        }
    }

    /// Applies rule 1.
    pub(super) fn send_wanted(&mut self, parent: &mut Peer, streams: &Streams, net: &mut Network) {
        let map = streams.journal.retained();
        self.note_changes(parent, map, net);
        if net.cx.now < self.next_check {
            return net.cx.timers.set(Timer::SendWithheld, Some(self.next_check));
        }
        self.next_check = net.cx.now + PAUSE_PER_TOPIC * self.topics.len() as u32;
        let entries = self.topics.extract_if(.., |it| map.get(it).is_some_and(|it| is_wanted_above(&it.event, net)));
        let mut bytes = 0;
        for entry in entries.filter_map(|topic| map.get(&topic)).collect::<Vec<_>>() {
            if bytes >= MAX_UNASKED_BYTES {
                return parent.announce(streams, net);
            }
            bytes += entry.event.as_bytes().len();
            parent.send_unasked(Occasion::Unasked, entry.version, &entry.event, net);
        }
    }
}

/// Applies rule 2 towards the core, or among core brokers.
pub(super) fn pass_up(
    occasion: Occasion,
    version: u64,
    event: &Event,
    peers: &BTreeMap<BrokerId, Peer>,
    net: &mut Network,
) {
    let Some(hidden) = hidden_from_maps(event) else { return };
    let parent = net.interest.uplink.as_ref().and_then(|uplink| uplink.parent());
    let wanting = net.interest.interested(&hidden).iter().map(|owner| parent.unwrap_or(BrokerId(owner.0)));
    for peer in wanting.filter_map(|id| peers.get(&id)).filter(|peer| peer.has_map()).collect::<Vec<_>>() {
        peer.send_unasked(occasion, version, event, net);
    }
}

/// Applies rule 2 to the leaves. Those that copy on demand are sent all the copies that they want anyway.
pub(super) fn pass_down(version: u64, event: &Event, peers: &BTreeMap<BrokerId, Peer>, net: &mut Network) {
    let Some(hidden) = hidden_from_maps(event) else { return };
    for link in net.interest.leaves.matcher.links(&hidden) {
        let peer = net.interest.leaves.leaf_on(link).and_then(|leaf| peers.get(&leaf));
        if let Some(peer) = peer.filter(|peer| peer.has_map() && !peer.is_on_demand) {
            peer.send_unasked(Occasion::Unasked, version, event, net);
        }
    }
}

/// The version and the event of an encoded message, if it is the latest of its topic.
pub(super) fn current(event: Bytes, map: &RetainedMap, cx: &Context) -> Option<(u64, Event)> {
    let event = Event::from_bytes(event, &cx.config.limits).ok()?;
    let entry = map.get(retained_topic(&event)?).filter(|entry| entry.event == event)?;
    Some((entry.version, event))
}

/// The event of a delivery to the intake, if it comes late from such a leaf, as after a reconnection.
pub(super) fn late_event(received: &Received, peers: &BTreeMap<BrokerId, Peer>, net: &Network) -> Option<Bytes> {
    let Received::Event { id, event, age, .. } = received else { return None };
    let leaves = &net.interest.leaves;
    let peer = peers.get(&leaves.leaf_on(leaves.link_to_source(id.origin)?)?)?;
    (peer.may_withhold() && !age.is_zero()).then(|| event.clone())
}

/// The age of a message by its version.
pub(super) fn age_of(version: u64, cx: &Context) -> Duration {
    Duration::from_micros(cx.unix_micros().saturating_sub(version))
}

/// Applies rule 3.
pub(super) fn deliver(
    event: &Event,
    age: Duration,
    last_lookup: Time,
    streams: &mut Streams,
    local: &mut Recipients,
    cx: &mut Context,
) {
    let published = cx.latest_publish_time(age);
    if published < last_lookup && !is_expired(event, age) {
        let id = cx.next_event_id();
        local.clients.deliver_copy(id, event, |_, it| published < it.created_at && it.created_at <= last_lookup, cx);
        streams.durables.sessions.pass_to_later_subscribers(id, event, [published, last_lookup], &streams.journal, cx);
    }
}
