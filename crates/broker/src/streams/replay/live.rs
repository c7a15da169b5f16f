//! Passes the new events that this broker receives to its replays.

use super::{Key, Progress, Replays, Target};
use crate::envelope::{Age, Stream};
use crate::overlay::interest::Network;
use crate::streams::base::Base;
use crate::{EventId, LinkId, Position};
use enroute_filter::Event;
use smallvec::SmallVec;

/// The replays that take a new event.
pub(crate) struct Takers {
    keys: Vec<Key>,
    /// Whether the event is in the kind of stream that they read by position.
    is_ordered: bool,
    /// The sorted links that lead to one leaf, whose feed brings it the event for all its readers.
    pub(crate) fed: SmallVec<LinkId, 4>,
}

impl Replays {
    /// Whether the replay of a client matches an event.
    pub(crate) fn has_client_for(&mut self, event: &Event) -> bool {
        self.index.matches(event).iter().any(|key| self.replays[key].target.client().is_some())
    }

    /// Finds the replays that take a new event.
    pub(crate) fn takers(
        &mut self,
        id: EventId,
        stream: Option<Stream>,
        event: &Event,
        age: Age,
        net: &Network,
    ) -> Takers {
        let is_ordered = stream == Some(self.stream);
        let (mut keys, mut fed) = (self.index.matches(event), SmallVec::<LinkId, 4>::new());
        keys.retain(|key| {
            let Some(replay) = self.replays.get(key) else { return false };
            match replay.target {
                Target::Local(_) if replay.options.only_durable => is_ordered,
                // A reliable event is not history. The client may have had an earlier one before it reconnected.
                Target::Local(_) if stream == Some(Stream::Reliable) => {
                    replay.options.takes_earlier_reliable || replay.created <= net.cx.latest_publish_time(age.running)
                }
                Target::Local(_) => true,
                Target::Feed(leaf, _) | Target::Relay(leaf, _) if !is_ordered || leaf == id.origin => false,
                Target::Feed(leaf, _) => {
                    fed.extend(net.interest.leaves.link_to_only(leaf).filter(|_| net.has_plain_feeds(leaf)));
                    true
                }
                Target::Relay(..) => true,
                Target::Archive => is_ordered && self.archive.covers(id.origin),
                Target::RollCall(_) => false,
            }
        });
        fed.sort_unstable();
        Takers { keys, is_ordered, fed }
    }

    /// Delivers a new event to the matching replays, and returns their number.
    pub(crate) fn deliver_to_replays(
        &mut self,
        id: EventId,
        stream: Option<Stream>,
        event: &Event,
        age: Age,
        base: &mut Base,
        net: &mut Network,
    ) -> usize {
        let takers = self.takers(id, stream, event, age, net);
        self.deliver_to(&takers, id, event, age, base, net)
    }

    /// Delivers a new event to those of its takers for which its source is live. Returns the number of all.
    pub(crate) fn deliver_to(
        &mut self,
        Takers { keys, is_ordered, .. }: &Takers,
        id: EventId,
        event: &Event,
        age: Age,
        base: &mut Base,
        net: &mut Network,
    ) -> usize {
        let is_ordered = *is_ordered;
        if is_ordered {
            self.note_passing(id, event, base, net);
        }
        let is_new = !keys.is_empty() && !base.readers.lags.is_late((id.origin, self.stream), net.cx.now);
        let mut late = Vec::new();
        let unsent_before = self.unsent.len();
        for key in keys {
            let Some(replay) = self.replays.get_mut(key) else { continue };
            if is_ordered && !replay.asks(id.origin, &self.archive) {
                replay.sources.entry(id.origin).and_modify(|progress| progress.is_live = false);
                continue;
            }
            let has_room = !is_ordered || replay.can_receive();
            if is_ordered {
                let progress = replay.sources.entry(id.origin).or_insert(Progress::by_time());
                if !progress.is_live {
                    if is_new {
                        replay.lag.note_new_event();
                    }
                    late.push(key);
                    continue;
                }
                if Position::from(id) <= progress.offset {
                    continue;
                }
                progress.is_live = has_room;
                progress.is_dispensable = false;
                if has_room {
                    progress.offset = id.into();
                }
            }
            if has_room {
                self.deliver(key, id, event, is_ordered, age, net);
            }
        }
        if self.unsent.len() > unsent_before {
            self.share_plain_copies(id, base.pacer, net);
        }
        for key in late {
            self.fetch_for_replay(key, id.origin, base, net);
        }
        keys.len()
    }

    /// Notes an event of a stream, whether or not any replay wants it.
    fn note_passing(&mut self, id: EventId, event: &Event, base: &mut Base, net: &mut Network) {
        if self.archive.covers(id.origin) {
            self.unarchived.insert(id.origin);
        }
        // A feed without a position in the new stream would take the deletion of its events for a loss.
        if id.origin == net.cx.identity.id && !std::mem::replace(&mut self.has_own_events, true) && self.feeds > 0 {
            self.add_replay_source(id.origin, base, net);
        }
        self.count_passing(event.as_bytes().len() as u64, &mut net.cx);
    }
}
