//! The core broker's side of a [relay](super::relay), which it serves as a replay.

use super::{AsksLeaves, Key, Namespace, ReplayOptions, Replays, Selection, Target};
use crate::envelope::event_id;
use crate::envelope::{
    FeedKind, FeedRequest, PositionKind, Request, Signal, Stream, StreamMessage, has_reserved_constraint,
};
use crate::journal::Journal;
use crate::overlay::interest::Network;
use crate::streams::base::Base;
use crate::streams::pacing::Pacer;
use crate::{BrokerId, Position};
use std::time::Duration;

/// The most relays that a core broker runs for one leaf.
const MAX_RELAYS: usize = 1_024;
/// A leaf's interest has followed its request for a relay after this long, or three round trips.
const INTEREST_DELAY: Duration = Duration::from_secs(2);

/// The key of a relay among the core broker's replays.
fn key_of(leaf: BrokerId, feed: Position) -> Key {
    (Namespace::of_leaf(leaf), format!("{}.{}", feed.incarnation, feed.number).into())
}

impl Replays {
    /// Starts a relay for a leaf, or ends it if the filter matches nothing.
    pub(crate) fn relay_to_leaf(&mut self, leaf: BrokerId, request: FeedRequest, base: &mut Base, net: &mut Network) {
        let FeedRequest { feed, since, after, filter, .. } = request;
        let key = key_of(leaf, feed);
        self.end_replay(&key, base, net);
        // The leaf reports a request without an answer to its client.
        if filter.conjunctions().is_empty()
            || filter.conjunctions().iter().any(has_reserved_constraint)
            || self.replays_of(key.0).count() > MAX_RELAYS
        {
            return;
        }
        let has_past = FeedKind::of(feed) != FeedKind::LiveRelay;
        let options = ReplayOptions {
            asks_leaves: AsksLeaves::until_caught_up_if(has_past),
            expects_members: has_past,
            // A relay must not go live before the sources know its filter.
            adds_interest: true,
            ..ReplayOptions::FOR_LEAF
        };
        self.begin_replay(&key, Target::Relay(leaf, feed), Selection { filter, since, after }, options, base, net);
        self.send_relay_status(&key, false, net);
        self.check_replay_soon(&key, &mut net.cx);
        self.resume_replay(&key, base, net);
    }

    /// Ends the relays of a leaf's earlier incarnations. Its new path can replace the old one before that has ended.
    pub(crate) fn end_earlier_relays(&mut self, leaf: BrokerId, incarnation: u64, base: &mut Base, net: &mut Network) {
        let is_earlier = |key: &&Key| matches!(self.replays[*key].target, Target::Relay(_, relay) if relay.incarnation < incarnation);
        for key in self.replays_of(Namespace::of_leaf(leaf)).filter(is_earlier).cloned().collect::<Vec<_>>() {
            self.end_replay(&key, base, net);
        }
    }

    /// Withdraws a relay's filter once the leaf's own interest covers it. It would draw that leaf's events up the link.
    pub(super) fn withdraw_relay_interest(&mut self, key: &Key, net: &mut Network) {
        let Some(replay) = self.replays.get_mut(key) else { return };
        let (Target::Relay(leaf, _), Some(_)) = (replay.target, &replay.interest) else { return };
        if net.cx.now < replay.created + net.retry_delay(leaf, INTEREST_DELAY) {
            return self.check_replay_soon(key, &mut net.cx);
        }
        if net.interest.leaves.is_wanted_below(leaf, &replay.filter) {
            let withdrawn = replay.interest.take();
            net.interest.replace_subscriptions(&[], withdrawn.as_slice(), &mut net.router, &mut net.cx);
        }
    }

    pub(super) fn send_relay_status(&mut self, key: &Key, is_caught_up: bool, net: &mut Network) {
        let id = net.cx.next_control_id();
        self.send_numbered(key, 0, |_, feed, number| (id, StreamMessage::RelayStatus { feed, number, is_caught_up }));
    }

    /// Tells the leaf how far the archive has brought a relay in the sources that its request has named, unless those
    /// answer themselves or a bookmark stands for them. A detached source prevents the bookmark.
    pub(super) fn mark_absent_sources(&mut self, key: &Key, journal: &Journal) {
        let Some(replay) = self.replays.get(key).filter(|it| matches!(it.target, Target::Relay(..))) else { return };
        let Some(reading) = replay.reading.as_ref().filter(|it| it.asks_all || !it.detached.is_empty()) else { return };
        let absent = reading.named.iter().filter_map(|&source| {
            let progress = replay.sources.get(&source).filter(|it| !it.is_live && !it.is_reported)?;
            let at = match replay.asks(source, &self.archive) {
                true if reading.asks_all => progress.offset,
                true => return None,
                false => progress.offset.max(self.archive.stored_head(source, journal)),
            };
            (at.is_set()).then(|| event_id(source, at))
        });
        for id in absent.collect::<Vec<_>>() {
            self.send_position(key, id);
        }
    }

    /// Makes the leaves request those relays again that wait for a retired source. The new ones no longer report it.
    pub(crate) fn renew_relays_that_lack(&self, source: BrokerId, pacer: &mut Pacer, net: &mut Network) {
        for replay in self.replays.values().filter(|it| it.sources.get(&source).is_some_and(|it| it.is_reported)) {
            if let Target::Relay(leaf, relay) = replay.target {
                pacer.send_signal(leaf, (leaf, Stream::Durable), Signal::Ended(Request::Relay(relay)), net);
            }
        }
    }

    /// Answers a query with a numbered message, which shows the leaf whether it has missed any.
    pub(crate) fn on_relay_query(&mut self, leaf: BrokerId, feed: Position, pacer: &mut Pacer, net: &mut Network) {
        let key = key_of(leaf, feed);
        match self.replays.get(&key) {
            Some(replay) => self.send_relay_status(&key, replay.is_caught_up, net),
            None => pacer.send_signal(leaf, (leaf, Stream::Durable), Signal::Ended(Request::Relay(feed)), net),
        }
    }

    pub(crate) fn on_relay_ack(
        &mut self,
        leaf: BrokerId,
        feed: Position,
        number: u64,
        base: &mut Base,
        net: &mut Network,
    ) {
        let key = key_of(leaf, feed);
        self.acknowledge_replay(&key, key.0.delivery(number), base, net);
    }
}
