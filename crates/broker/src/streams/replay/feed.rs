//! The proxy's side of a leaf broker's feed, which it serves as a replay.

use super::{Key, Namespace, Replay, ReplayOptions, Replays, Selection, Starts, Target};
use crate::context::Context;
use crate::envelope::event_id;
use crate::envelope::{FeedItem, FeedRequest, Goodbye, Stream};
use crate::overlay::interest::Network;
use crate::streams::base::Base;
use crate::streams::gaps::Cause;
use crate::streams::pacing::Pacer;
use crate::streams::shared::drop_starts;
use crate::streams::signals::IMPLIED_MARGIN;
use crate::{BrokerId, Position};
use std::time::Duration;

/// The key of a leaf's feed among the replays.
fn feed_key(leaf: BrokerId, stream: Stream) -> Key {
    (Namespace::of_leaf(leaf), if stream == Stream::Durable { "" } else { "reliable" }.into())
}

impl Replays {
    /// Starts a feed for a leaf broker, in place of its previous one.
    pub(crate) fn feed_leaf(&mut self, leaf: BrokerId, mut request: FeedRequest, base: &mut Base, net: &mut Network) {
        let (starts, has_starts) = (Starts::of(&request), !request.starts.is_empty());
        let key = feed_key(leaf, self.stream);
        let passed = self.passed_ranges(&key, &request, base, net);
        drop_starts(&mut request);
        let FeedRequest { feed, mut since, after, filter, .. } = request;
        if !has_starts {
            // Such a request gets no immediate answer, so it needs a wider margin. The leaf skips the older events.
            since = since.saturating_add(IMPLIED_MARGIN);
        }
        self.end_replay(&key, base, net);
        if !filter.conjunctions().is_empty() {
            // The leaf's own interest covers its subscriptions, and has arrived before the request.
            let pruned_by = net.interest.leaves.link_to_source(leaf);
            let options = ReplayOptions { pruned_by, ..ReplayOptions::FOR_LEAF };
            self.begin_replay(&key, Target::Feed(leaf, feed), Selection { filter, since, after }, options, base, net);
            if let Some(replay) = self.replays.get_mut(&key) {
                for (source, end) in passed {
                    replay.sources.entry(source).and_modify(|progress| progress.unmatched_upto = end);
                }
            }
            if let Some(replay) = self.replays.get_mut(&key).filter(|_| has_starts) {
                replay.starts = starts;
                // This message has no effect, but its arrival shows the leaf that the request was on time.
                self.send_item(&key, FeedItem::Downtime { source: net.cx.identity.id, downtime: Duration::ZERO });
            }
            if Target::Feed(leaf, feed).is_brief() {
                // Only its position shows whether the leaf lacks events of a retired source.
                for source in
                    base.journal.recently_retired(&net.cx).filter(|it| !self.archive.covers(*it)).collect::<Vec<_>>()
                {
                    self.send_item(&key, FeedItem::Required(source));
                }
            }
            self.add_further_sources(&key, leaf, base, net);
            if self.stream == Stream::Durable {
                self.resend_read_ahead(&key, leaf, net);
            }
            self.resume_replay(&key, base, net);
        }
    }

    /// Adds the sources that a new feed needs besides the known ones of durable events.
    fn add_further_sources(&mut self, key: &Key, leaf: BrokerId, base: &Base, net: &Network) {
        let further = match self.stream {
            Stream::Reliable => {
                self.drop_forgotten_sources(key, base, net);
                base.readers.reliable_sources(base.sources, base.journal, net)
            }
            // A source can have come and gone while the leaf was away. Release 0.1.7 would report it to all its readers.
            Stream::Durable if net.has_plain_feeds(leaf) => {
                let retired = base.journal.recently_retired(&net.cx).filter(|it| !self.archive.covers(*it));
                retired.filter(|it| base.journal.roster_record(*it).is_some_and(|it| !it.entry.is_transient)).collect()
            }
            Stream::Durable => Vec::new(),
        };
        for source in further {
            self.add_source(key, source, base, net);
        }
    }

    /// Handles the retirement of a source that this broker has read up to its goodbye. A feed that has kept up moves to
    /// that position. Any other feed or unfinished replay before it may lack events that nobody serves any more.
    pub(crate) fn retire_drained_source(
        &mut self,
        source: BrokerId,
        goodbye: &Goodbye,
        absence: Duration,
        base: &Base,
        net: &mut Network,
    ) {
        let head = goodbye.heads[Stream::Durable as usize];
        let open = self.replays.iter().filter(|(_, replay)| replay.target.is_feed() || !replay.is_caught_up);
        let open = open
            .filter(|(_, replay)| replay.asks(source, &self.archive) && !replay.starts_after(source, absence, &net.cx));
        let open = open.filter_map(|(key, replay)| Some((key.clone(), replay.target, *replay.sources.get(&source)?)));
        for (key, target, progress) in open.collect::<Vec<_>>() {
            match progress.is_live {
                true if target.is_feed() => self.send_position(&key, event_id(source, head)),
                false if !goodbye.is_reached(Stream::Durable, progress.offset) => {
                    self.report_unreachable(&key, source, Cause::Absence, base, net);
                }
                _ => {}
            }
        }
    }

    /// Handles the retirement of a source that was given up. The replays that have begun since then still wait for it.
    pub(crate) fn retire_given_up_source(
        &mut self,
        source: BrokerId,
        absence: Duration,
        base: &Base,
        net: &mut Network,
    ) {
        let lacks = |replay: &Replay| {
            replay.sources.get(&source).is_some_and(|it| !it.is_live)
                && replay.asks(source, &self.archive)
                && !replay.starts_after(source, absence, &net.cx)
        };
        let keys: Vec<Key> =
            self.behind.iter().filter(|key| self.replays.get(key).is_some_and(lacks)).cloned().collect();
        for key in keys {
            self.report_unreachable(&key, source, Cause::Absence, base, net);
        }
    }

    /// Lets the feeds report an unreachable source again, for the subscriptions that their leaves have spared.
    pub(crate) fn forget_reports_to_feeds(&mut self, source: BrokerId) {
        for feed in self.replays.values_mut().filter(|it| matches!(it.target, Target::Feed(..))) {
            feed.sources.entry(source).and_modify(|progress| progress.is_reported = false);
        }
    }

    pub(crate) fn on_feed_ack(&mut self, leaf: BrokerId, upto: Position, base: &mut Base, net: &mut Network) {
        let key = feed_key(leaf, self.stream);
        self.read_ahead.acknowledge(leaf, upto.number);
        self.acknowledge_replay(&key, key.0.delivery(upto.number), base, net);
    }

    pub(crate) fn drop_read_ahead(&mut self, leaf: BrokerId, cx: &mut Context) {
        self.read_ahead.forget(leaf, cx);
    }

    #[inline]
    pub(crate) fn has_unsent(&self) -> bool {
        !(self.unsent.is_empty() && self.to_archive.is_empty())
    }

    /// Passes the messages of feeds and relays to their outboxes.
    pub(crate) fn send_unsent(&mut self, pacer: &mut Pacer, net: &mut Network) {
        pacer.send_to_feeds(std::mem::take(&mut self.unsent), net);
    }
}
