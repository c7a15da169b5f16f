//! Passes the new events that this broker receives to its replays.

use super::{Progress, Replays, Target};
use crate::envelope::{Age, Stream};
use crate::overlay::interest::Network;
use crate::streams::base::Base;
use crate::{EventId, Position};
use enroute_filter::Event;

impl Replays {
    /// Delivers a new event to the matching replays for which its source is live. Returns the number of matching
    /// replays.
    pub(crate) fn deliver_to_replays(
        &mut self,
        id: EventId,
        stream: Option<Stream>,
        event: &Event,
        age: Age,
        base: &mut Base,
        net: &mut Network,
    ) -> usize {
        let mut keys = self.index.matches(event);
        let replays = &self.replays;
        let is_durable = stream == Some(Stream::Durable);
        if is_durable && self.archive.covers(id.origin) {
            self.unarchived.insert(id.origin);
        }
        let takes = |target| match target {
            Target::Local(_) => true,
            Target::Feed(leaf, _) | Target::Relay(leaf, _) => is_durable && leaf != id.origin,
            Target::Archive => is_durable && self.archive.covers(id.origin),
            Target::Audit(_) | Target::RollCall(_) => false,
        };
        keys.retain(|key| replays.get(key).is_some_and(|replay| takes(replay.target)));
        if stream == Some(Stream::Reliable) {
            // A reliable event is not history. The client may have had an earlier one before it reconnected.
            let latest = net.cx.latest_publish_time(age.running);
            keys.retain(|key| replays[key].options.takes_earlier_reliable || replays[key].created <= latest);
        }
        let is_new = !keys.is_empty() && !base.readers.lags.is_late((id.origin, Stream::Durable), net.cx.now);
        let mut late = Vec::new();
        let unsent_before = self.unsent.len();
        for key in &keys {
            let Some(replay) = self.replays.get_mut(key) else { continue };
            if is_durable && !replay.asks(id.origin, &self.archive) {
                replay.sources.entry(id.origin).and_modify(|progress| progress.is_live = false);
                continue;
            }
            let has_room = !is_durable || replay.can_receive();
            if is_durable {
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
                if has_room {
                    progress.offset = id.into();
                }
            }
            if has_room {
                self.deliver(key, id, event, is_durable, age, net);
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
}
