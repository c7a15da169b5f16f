//! The chooser's part: which broker gets the share of a group.
//!
//! Near brokers come first, and among them each in turn by its members. One that has sent a share back is passed over for a moment.

use super::Groups;
use super::order::{highest, key_of, number_of};
use crate::common::Wanted;
use crate::envelope::{Mark, Share, Word, largest_group_event};
use crate::interest::Network;
use crate::requests::Requests;
use crate::routing::SentCopies;

use crate::routing::{LONG_WAY, Route};
use crate::{AnnouncedFilter, BrokerId, EventId, Time};
use enroute_filter::{Event, Filter};
use enroute_matcher::SubscriptionId;
use smallvec::smallvec;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Brokers that are so much farther than the nearest, in milliseconds, count as near.
const NEAR: u64 = 8;

/// How often the place of a share is chosen. With the waits at each place that takes up to a minute.
pub(super) const TURNS: u8 = 17;

/// For how long a broker is passed over whose members had no room, for each turn that the share has had.
const FULL: Duration = Duration::from_millis(250);

/// What is known of members at other brokers.
#[derive(Debug, Default)]
pub(super) struct RemoteMembers {
    wanted: Wanted<(Mark, AnnouncedFilter)>,
    /// How often each filter is held: one that comes again may do so before it is forgotten.
    held: BTreeMap<AnnouncedFilter, usize>,
    last_id: u64,
    /// Until when a broker is passed over for a group.
    full: BTreeMap<(Arc<str>, BrokerId), Time>,
    /// Goes round once for all members, by steps that are even over any time.
    turn: u64,
}

/// Where members are who want an event.
#[derive(Debug, Default)]
pub(super) struct Places {
    /// How many they are at each broker.
    members: BTreeMap<BrokerId, u32>,
    /// The attribute whose values each go to one member.
    by: Option<Arc<str>>,
    /// The other brokers that confirm keyed shares.
    confirming: BTreeSet<BrokerId>,
}

impl Places {
    pub(super) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    pub(super) fn confirms(&self, broker: BrokerId) -> bool {
        self.confirming.contains(&broker)
    }

    fn add(&mut self, broker: BrokerId, members: u32, by: Option<Arc<str>>) {
        *self.members.entry(broker).or_default() += members;
        // Members should name the same; if they do not, all must still go by one.
        self.by = self.by.take().into_iter().chain(by).min();
    }
}

impl RemoteMembers {
    pub(super) fn insert(&mut self, filter: &AnnouncedFilter) {
        let Some((mark, conjunction)) = Mark::take_off(filter) else { return };
        let held = self.held.entry(filter.clone()).or_default();
        *held += 1;
        if *held == 1 {
            self.last_id += 1;
            let filter = (mark, filter.clone());
            self.wanted.insert(SubscriptionId(self.last_id), filter, &Arc::new(Filter::from(conjunction)));
        }
    }

    pub(super) fn remove(&mut self, filter: &AnnouncedFilter) {
        let Some(held) = self.held.get_mut(filter) else { return };
        *held -= 1;
        if *held == 0 {
            self.held.remove(filter);
            let mark = Mark::take_off(filter);
            mark.into_iter().for_each(|(mark, _)| _ = self.wanted.remove(&(mark, filter.clone())));
        }
    }

    /// How many filters of members elsewhere are known.
    pub(super) fn count(&self) -> usize {
        self.held.len()
    }

    pub(super) fn wants(&mut self, event: &Event) -> bool {
        !self.wanted.that_want(event).is_empty()
    }

    /// Which of some places is next: each as often as it has members.
    fn next(&mut self, places: &BTreeMap<BrokerId, u32>) -> Option<BrokerId> {
        let all: u64 = places.values().map(|members| u64::from(*members)).sum();
        // The golden ratio of all there are.
        self.turn = self.turn.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut place = ((u128::from(self.turn) * u128::from(all)) >> 64) as u64;
        places.iter().find_map(|(broker, members)| {
            let is_it = place < u64::from(*members);
            place = place.wrapping_sub(u64::from(*members));
            is_it.then_some(*broker)
        })
    }
}

impl Groups {
    /// An event has come into the core: each group that wants it gets its share. Says which do.
    #[inline]
    pub(crate) fn share_out(
        &mut self,
        id: EventId,
        event: &Event,
        requests: &mut Requests,
        net: &mut Network,
    ) -> SentCopies {
        let nobody = self.wanted.is_empty() && self.remote_members.held.is_empty();
        if nobody || net.interest.uplink.is_some() {
            SentCopies::default()
        } else {
            self.share_out_to_groups(id, event, requests, net)
        }
    }

    fn share_out_to_groups(
        &mut self,
        id: EventId,
        event: &Event,
        requests: &mut Requests,
        net: &mut Network,
    ) -> SentCopies {
        let mut sent = SentCopies::default();
        let (own, places) = (net.cx.identity.id, self.places(event, net));
        for (group, places) in places {
            sent.add(number_of(&group));
            let share = Share {
                id,
                group,
                chooser: own,
                chosen: own,
                turns: 0,
                unwanted_at: Vec::new(),
                event: event.unshared(),
                key: None,
                run: None,
            };
            match event.as_bytes().len() <= largest_group_event() {
                true => self.place(share, &places, requests, net),
                false => self.lose(&share, requests, net),
            }
        }
        sent
    }

    /// The groups of which a member wants an event, as far as is known here.
    pub(crate) fn groups_that_want(&mut self, event: &Event, net: &Network) -> Vec<String> {
        self.places(event, net).into_keys().map(|group| group.to_string()).collect()
    }

    /// For each group the brokers in reach that have members who want an event.
    fn places(&mut self, event: &Event, net: &Network) -> BTreeMap<Arc<str>, Places> {
        let mut places: BTreeMap<Arc<str>, Places> = BTreeMap::new();
        for (group, taker) in self.readers_that_want(event) {
            let (members, by) = self.here.get(&group).map_or((0, None), |it| it.members_of(taker));
            places.entry(group).or_default().add(net.cx.identity.id, members, by);
        }
        for (Mark { group, broker, members, by, confirms }, _) in self.remote_members.wanted.that_want(event) {
            let may_get = net.interest.bounds().may_get(broker, event);
            if may_get && net.router.topology().route(broker).is_some() {
                let places = places.entry(group).or_default();
                places.add(broker, members, by);
                places.confirming.extend(confirms.then_some(broker));
            }
        }
        places
    }

    /// The brokers whose members may still want a share.
    pub(super) fn places_for(&mut self, share: &Share, net: &Network) -> Places {
        let mut places = self.places(&share.event, net).remove(&share.group).unwrap_or_default();
        places.members.retain(|broker, _| !share.unwanted_at.contains(broker));
        places
    }

    /// Sends a share to one of these places.
    fn place(&mut self, share: Share, places: &Places, requests: &mut Requests, net: &mut Network) {
        if let Some(by) = places.by.as_ref().filter(|_| share.turns < TURNS) {
            return self.enqueue_keyed(key_of(&share.event, by), share, requests, net);
        }
        let Some(broker) = self.choose(&share, places, net).filter(|_| share.turns < TURNS) else {
            return self.lose(&share, requests, net);
        };
        self.send_to_chosen(broker, share, requests, net);
    }

    pub(super) fn send_to_chosen(
        &mut self,
        broker: BrokerId,
        mut share: Share,
        requests: &mut Requests,
        net: &mut Network,
    ) {
        (share.turns, share.chosen) = (share.turns + 1, broker);
        if broker == net.cx.identity.id {
            return self.offer_share(share, requests, net);
        }
        net.router.send_control(smallvec![broker], share.to_bytes(Word::Give), &mut net.cx);
    }

    pub(super) fn choose(
        &mut self,
        Share { group, event, .. }: &Share,
        Places { members, by, .. }: &Places,
        net: &Network,
    ) -> Option<BrokerId> {
        let now = net.cx.now;
        self.remote_members.full.retain(|_, until| *until > now);
        let full = |broker: &BrokerId| self.remote_members.full.get(&(group.clone(), *broker)).copied();
        // Members at brokers with bounds are no farther than others.
        let cost = |route: &Route| route.distance.cost % u64::from(LONG_WAY);
        let distance = |broker: &BrokerId| net.router.topology().route(*broker).map_or(0, cost);
        let free = members.keys().filter(|broker| full(broker).is_none()).copied();
        let free: Vec<(BrokerId, u64)> = free.map(|broker| (broker, distance(&broker))).collect();
        let Some(nearest) = free.iter().map(|(_, distance)| *distance).min() else {
            // All are full: the first that may have room again.
            return members.keys().copied().min_by_key(|broker| full(broker));
        };
        if let Some(by) = by {
            let key = key_of(event, by);
            return free.iter().map(|(broker, _)| *broker).max_by_key(|broker| highest(key, broker.0, members[broker]));
        }
        let near = free.iter().filter(|(_, distance)| *distance <= nearest + NEAR);
        let near = near.map(|(broker, _)| (*broker, members[broker])).collect();
        self.remote_members.next(&near)
    }

    /// A share comes back from the broker that was chosen. Another one is; without any it waits here for a new member.
    pub(super) fn choose_again(&mut self, word: Word, share: Share, requests: &mut Requests, net: &mut Network) {
        let mut share = Share { key: None, run: None, ..share };
        match word {
            Word::Unwanted => share.unwanted_at.push(share.chosen),
            Word::Give | Word::Full | Word::Gone => {
                let until = net.cx.now + FULL * u32::from(share.turns);
                self.remote_members.full.insert((share.group.clone(), share.chosen), until);
            }
        }
        if let Some(in_flight) = self.keyed.outbound.settle(share.id, &share.group, share.chosen, net.cx.now) {
            return self.requeue_outbound(in_flight, word, share, requests, net);
        }
        let places = self.places_for(&share, net);
        if !places.is_empty() {
            self.place(share, &places, requests, net);
        } else if word == Word::Unwanted {
            self.end_share(&share, requests, net);
        } else if share.turns >= TURNS {
            self.lose(&share, requests, net);
        } else {
            share.turns += 1;
            self.hold_share(share, &mut net.cx);
        }
    }
}
