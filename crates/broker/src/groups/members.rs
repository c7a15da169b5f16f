//! The part of the members' broker: who gets a share, and what waits until somebody has room.

use super::Groups;
use super::order::{highest, key_of, number_of};
use super::{Key, Taker};
use crate::context::Context;
use crate::context::Timer;
use crate::envelope::{GroupMessage, MAX_NAMES, MAX_UNWANTED, Mark, Share, Word, is_marked};
use crate::interest::Network;
use crate::interest::{MemberFilter, Requester};
use crate::requests::Requests;
use crate::{
    AnnouncedFilter, BrokerId, ClientId, Delivery, GroupStatus, LinkId, Output, Position, Refusal, RequestId, Sharing,
    Time,
};
use enroute_filter::{Event, Filter};
use enroute_matcher::SubscriptionId;
use enroute_tables::Order;
use smallvec::smallvec;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// Members at one broker, and events that one of them may have in hand.
const MOST: usize = 65_536;

/// How long a share waits here for the first time; then four times as long each time, up to [`LAST_WAIT`].
const FIRST_WAIT: Duration = Duration::from_millis(100);
/// See [`FIRST_WAIT`].
pub(super) const LAST_WAIT: Duration = Duration::from_secs(4);

/// After so many turns it is that long.
const TURNS: u32 = 5;

/// So much of what waits is looked at for one that has room again.
const LOOKED_AT: usize = 1_024;

/// How often is looked for shares that have waited for long enough.
pub(super) const TICK: Duration = Duration::from_millis(100);

/// For how long a leaf broker gets no more when it has sent something back.
const LEAF_FULL: Duration = Duration::from_millis(250);

/// A group, as far as its members are here.
#[derive(Debug, Default)]
pub(super) struct Group {
    members: BTreeMap<Taker, Member>,
    /// Shares for which nobody has room, and until when they wait.
    waiting: VecDeque<(Time, Share)>,
    waiting_bytes: usize,
    /// Events that members here have acknowledged.
    done: u64,
}

/// A client, or a leaf broker that has members.
#[derive(Debug, Default)]
struct Member {
    /// One of a client, several of a leaf broker.
    wishes: BTreeMap<u64, MemberFilter>,
    by: Option<Arc<str>>,
    /// Events that it may have in hand.
    at_once: usize,
    in_hand: VecDeque<(Position, Share)>,
    /// Grows with what it is given: who has least gets the next.
    served: u64,
    /// Until when it has no room, if it is a leaf broker.
    full_until: Time,
    /// The keys that wait only for room at this member, each behind the sequence number of its oldest share.
    blocked: BTreeSet<(u64, u64)>,
}

impl Member {
    fn has_room(&self, now: Time) -> bool {
        self.in_hand.len() < self.at_once && self.full_until <= now
    }
}

impl Group {
    fn put(&mut self, until: Time, share: Share) {
        self.waiting_bytes += share.event.as_bytes().len();
        self.waiting.push_back((until, share));
    }

    fn take(&mut self, place: usize) {
        let taken = self.waiting.remove(place);
        self.waiting_bytes -= taken.map_or(0, |(_, share)| share.event.as_bytes().len());
    }

    /// Who of some is next: of those that have room the one that has been given least.
    fn ready(&self, takers: &[Taker], now: Time) -> Option<Taker> {
        let members = takers.iter().filter_map(|taker| Some((*taker, self.members.get(taker)?)));
        let ready = members.filter(|(_, member)| member.has_room(now));
        ready.min_by_key(|(_, member)| member.served).map(|(taker, _)| taker)
    }

    fn take_waiting(&mut self) -> VecDeque<(Time, Share)> {
        self.waiting_bytes = 0;
        std::mem::take(&mut self.waiting)
    }

    /// How many members a taker stands for, and what orders their events.
    pub(super) fn members_of(&self, taker: Taker) -> (u32, Option<Arc<str>>) {
        let Some(member) = self.members.get(&taker) else { return (0, None) };
        let members = member.wishes.values().map(|wish| wish.members as u32).max();
        (members.unwrap_or(0), member.by.clone())
    }

    /// The hash of an event's ordering key, if one of these members names a key.
    fn key_for(&self, event: &Event, takers: &[Taker]) -> Option<u64> {
        let by = takers.iter().filter_map(|taker| self.members.get(taker)?.by.as_ref()).min();
        by.map(|by| key_of(event, by))
    }

    /// Returns the matching members that may receive an event: all of them, or the owner of its ordering key.
    fn entitled(&self, share: &Share, mut takers: Vec<Taker>) -> Vec<Taker> {
        if let Some(key) = share.key.or_else(|| self.key_for(&share.event, &takers)) {
            let number = |taker: &Taker| match taker {
                Taker::Client(client) => highest(key, client.0, 1),
                Taker::Leaf(link) => highest(key, !link.0, self.members_of(*taker).0),
            };
            takers = takers.into_iter().max_by_key(number).into_iter().collect();
        }
        takers
    }

    /// Whether a member has room for a keyed share. If not, the key is served when the member next acknowledges.
    pub(super) fn reserve(&mut self, taker: Taker, sequence: u64, key: u64) -> bool {
        let Some(member) = self.members.get_mut(&taker) else { return false };
        let has_room = member.in_hand.len() < member.at_once;
        if !has_room {
            member.blocked.insert((sequence, key));
        }
        has_room
    }

    /// The key that has waited longest for a member, if that member has room.
    fn next_blocked(&mut self, taker: Taker) -> Option<u64> {
        let member = self.members.get_mut(&taker).filter(|member| member.in_hand.len() < member.at_once)?;
        member.blocked.pop_first().map(|(_, key)| key)
    }

    pub(super) fn retain_blocked(&mut self, still_waits: impl Fn(u64, u64) -> bool) {
        for member in self.members.values_mut() {
            member.blocked.retain(|(sequence, key)| still_waits(*sequence, *key));
        }
    }

    pub(super) fn confirms(&self, taker: Taker) -> bool {
        self.members.get(&taker).is_some_and(|member| member.wishes.values().any(|wish| wish.confirms))
    }

    pub(super) fn wishes_of(&self, taker: Taker) -> BTreeMap<u64, MemberFilter> {
        self.members.get(&taker).map(|member| member.wishes.clone()).unwrap_or_default()
    }

    pub(super) fn replace_wish(&mut self, taker: Taker, number: u64, wish: MemberFilter) {
        if let Some(member) = self.members.get_mut(&taker) {
            member.wishes.insert(number, wish);
        }
    }

    pub(super) fn status(&self, name: &Arc<str>) -> GroupStatus {
        GroupStatus {
            name: name.to_string(),
            members: self.members.keys().map(|taker| u64::from(self.members_of(*taker).0)).sum(),
            in_hand: self.members.values().map(|member| member.in_hand.len() as u64).sum(),
            waiting: self.waiting.len() as u64,
            done: self.done,
        }
    }
}

impl Groups {
    /// A client becomes a member of a group, or one with another filter.
    pub(crate) fn on_join(
        &mut self,
        (client, request): (ClientId, RequestId),
        name: &Arc<str>,
        filter: Filter,
        sharing: Sharing,
        requests: &mut Requests,
        net: &mut Network,
    ) {
        let by = sharing.by.filter(|by| !by.is_empty());
        let names = name.len() + by.as_deref().map_or(0, str::len);
        let members: usize = self.here.values().map(|group| group.members.len()).sum();
        let limits = [
            ("bytes in a group's name and ordering key", names, MAX_NAMES),
            ("group members at this broker", members + 1, MOST),
        ];
        let exceeded = limits.into_iter().find(|(_, found, limit)| found > limit);
        if let Some((what, _, limit)) = exceeded {
            let refusal = Refusal::Limit { what: what.into(), limit: limit as u64 };
            return net.cx.refuse(client, request, refusal);
        }
        if is_marked(&filter) || name.contains(char::is_control) {
            return net.cx.refuse(client, request, Refusal::Reserved);
        }
        let (taker, at_once) = (Taker::Client(client), usize::from(sharing.at_once.max(1)));
        // Who joins again still has what it has in hand.
        let before = self.numbers_of(name, taker);
        let number = net.cx.new_subscription_id().0;
        let wish = MemberFilter { filter: filter.clone(), requested: filter.clone(), confirms: true, members: 1, by };
        self.add_wish(name, taker, (number, wish), at_once, net);
        before.into_iter().for_each(|number| self.remove_wish(name, taker, number, net));
        net.interest.await_propagation(Requester::Client(client, request), Arc::new(filter), &net.router, &mut net.cx);
        self.serve(name, requests, net);
        self.rebalance(name, requests, net);
    }

    /// The numbers under which a member's filters are known.
    fn numbers_of(&self, name: &Arc<str>, taker: Taker) -> Vec<u64> {
        let member = self.here.get(name).and_then(|group| group.members.get(&taker));
        member.map_or(Vec::new(), |member| member.wishes.keys().copied().collect())
    }

    /// A member has a filter more, under a number of its own.
    fn add_wish(
        &mut self,
        name: &Arc<str>,
        taker: Taker,
        (number, wish): (u64, MemberFilter),
        at_once: usize,
        net: &mut Network,
    ) {
        let id: SubscriptionId = net.cx.new_subscription_id();
        let key: Key = (name.clone(), taker, number);
        self.wanted.insert(id, key, &Arc::new(wish.filter.clone()));
        let group = self.here.entry(name.clone()).or_default();
        let served = group.members.values().map(|member| member.served).min().unwrap_or(0);
        let member = group.members.entry(taker).or_insert_with(|| Member { served, ..Member::default() });
        (member.at_once, member.by) = (at_once, wish.by.clone());
        member.wishes.insert(number, wish.clone());
        net.interest.update_member_filter(name, &wish, true, &mut net.router, &mut net.cx);
    }

    /// A member has a filter less; without any it is none any more, and what it has in hand is given back by [`Groups::end_member`].
    fn remove_wish(&mut self, name: &Arc<str>, taker: Taker, number: u64, net: &mut Network) {
        self.wanted.remove(&(name.clone(), taker, number));
        let member = self.here.get_mut(name).and_then(|group| group.members.get_mut(&taker));
        if let Some(wish) = member.and_then(|member| member.wishes.remove(&number)) {
            net.interest.update_member_filter(name, &wish, false, &mut net.router, &mut net.cx);
        }
    }

    /// A member has gone. Gives what it has in hand.
    fn end_member(&mut self, name: &Arc<str>, taker: Taker, net: &mut Network) -> VecDeque<(Position, Share)> {
        for number in self.numbers_of(name, taker) {
            self.remove_wish(name, taker, number, net);
        }
        let member = self.here.get_mut(name).and_then(|group| group.members.remove(&taker));
        member.map(|member| member.in_hand).unwrap_or_default()
    }

    /// A client is no member any more. What it has in hand and has not taken is for others. Says whether it was one.
    pub(crate) fn leave_group(
        &mut self,
        client: ClientId,
        name: &Arc<str>,
        requests: &mut Requests,
        net: &mut Network,
    ) -> bool {
        let taker = Taker::Client(client);
        let is_member = self.here.get(name).is_some_and(|group| group.members.contains_key(&taker));
        if is_member {
            let in_hand = self.end_member(name, taker, net);
            // Keyed shares all return to their queues before any of them is given out again.
            let requeue = |(_, share)| self.requeue_inbound(taker, Word::Gone, share, requests, net);
            let unkeyed: Vec<Share> = in_hand.into_iter().filter_map(requeue).collect();
            unkeyed.into_iter().for_each(|share| self.offer_share(share, requests, net));
            self.empty_group(name, requests, net);
            self.rebalance(name, requests, net);
        }
        is_member
    }

    /// A client is gone without a word: nobody knows what it has done of what it had in hand.
    pub(crate) fn leave_groups(&mut self, client: ClientId, requests: &mut Requests, net: &mut Network) {
        let taker = Taker::Client(client);
        let is_member = |(name, group): (&Arc<str>, &Group)| group.members.contains_key(&taker).then(|| name.clone());
        let names: Vec<Arc<str>> = self.here.iter().filter_map(is_member).collect();
        for name in names {
            let lost = self.end_member(&name, taker, net);
            net.cx.counters.lost_with_member += lost.len() as u64;
            for (_, share) in lost {
                self.settle_inbound(taker, &share.ticket(), requests, net);
            }
            self.empty_group(&name, requests, net);
            self.rebalance(&name, requests, net);
        }
    }

    /// If nobody is left in a group, what waits for it goes back.
    fn empty_group(&mut self, name: &Arc<str>, requests: &mut Requests, net: &mut Network) {
        if self.here.get(name).is_some_and(|group| group.members.is_empty()) {
            let group = self.here.remove(name);
            let waiting = group.into_iter().flat_map(|mut group| group.take_waiting());
            waiting.for_each(|(_, share)| self.return_share(share, Word::Gone, requests, net));
        }
    }

    /// A share is for somebody here: it is given to whoever wants it and has room, or waits.
    pub(super) fn offer_share(&mut self, share: Share, requests: &mut Requests, net: &mut Network) {
        if let Some(key) = share.key {
            return self.offer_keyed(key, share, requests, net);
        }
        let takers = self.candidates(&share, net);
        let Some(group) = self.here.get_mut(&share.group).filter(|_| !takers.is_empty()) else {
            let word = self.reason_to_return(&share, net);
            return self.return_share(share, word, requests, net);
        };
        if let Some(key) = group.key_for(&share.event, &takers) {
            self.offer_keyed(key, Share { key: Some(key), ..share }, requests, net);
        } else if let Some(taker) = group.ready(&takers, net.cx.now) {
            self.give(taker, share, requests, net);
        } else if group.waiting_bytes + share.event.as_bytes().len() > net.cx.config.waiting_bytes / 4 {
            self.return_share(share, Word::Full, requests, net);
        } else {
            self.hold_share(share, &mut net.cx);
        }
    }

    /// The reason why no member here takes a share.
    pub(super) fn reason_to_return(&mut self, share: &Share, net: &Network) -> Word {
        let has_members = self.here.get(&share.group).is_some_and(|group| !group.members.is_empty());
        // The only matching members that remain may be disconnected leaf brokers.
        if has_members && self.interested_members(share, net).is_empty() { Word::Unwanted } else { Word::Gone }
    }

    /// A share waits here for a while.
    pub(super) fn hold_share(&mut self, share: Share, cx: &mut Context) {
        let group = self.here.entry(share.group.clone()).or_default();
        let turns = u32::from(share.turns.max(1));
        let wait = FIRST_WAIT * 4_u32.pow(turns.min(TURNS) - 1);
        group.put(cx.now + wait.min(LAST_WAIT), share);
        cx.timers.start(Timer::AssignmentDeadline, cx.now + TICK);
    }

    /// Somebody elsewhere has joined groups: what waits here for want of members has somewhere to go.
    pub(super) fn place_held(&mut self, requests: &mut Requests, net: &mut Network) {
        let held = self.here.values_mut().filter(|group| group.members.is_empty());
        let held: Vec<Share> = held.flat_map(|group| group.take_waiting()).map(|(_, share)| share).collect();
        held.into_iter().for_each(|share| self.return_share(share, Word::Full, requests, net));
        self.forget_empty_groups();
    }

    fn forget_empty_groups(&mut self) {
        self.here.retain(|_, group| !group.members.is_empty() || !group.waiting.is_empty());
    }

    /// The members that want a share and may read it, except for leaf brokers that have returned it as unwanted.
    fn interested_members(&mut self, share: &Share, net: &Network) -> Vec<Taker> {
        let has_declined = |taker: &Taker| match taker {
            Taker::Client(_) => false,
            Taker::Leaf(link) => {
                net.interest.leaves.control_capable_leaf(*link).is_some_and(|leaf| share.unwanted_at.contains(&leaf))
            }
        };
        let wanting = self.readers_that_want(&share.event).into_iter().filter(|(name, _)| *name == share.group);
        wanting.map(|(_, taker)| taker).filter(|taker| !has_declined(taker)).collect()
    }

    /// The members here that could take a share, each once.
    fn candidates(&mut self, share: &Share, net: &Network) -> Vec<Taker> {
        let mut takers = self.interested_members(share, net);
        // What a leaf broker wanted that is gone may still be there.
        takers.retain(|taker| match taker {
            Taker::Client(_) => true,
            Taker::Leaf(link) => net.interest.leaves.control_capable_leaf(*link).is_some(),
        });
        takers.order();
        takers.dedup();
        takers
    }

    /// The members here that may get an event, each once.
    pub(super) fn takers(&mut self, share: &Share, net: &Network) -> Vec<Taker> {
        let takers = self.candidates(share, net);
        self.here.get(&share.group).map_or_else(Vec::new, |group| group.entitled(share, takers))
    }

    pub(super) fn give(&mut self, taker: Taker, share: Share, requests: &mut Requests, net: &mut Network) {
        let Some(group) = self.here.get_mut(&share.group) else { return };
        let members = group.members_of(taker).0.max(1);
        let Some(member) = group.members.get_mut(&taker) else { return };
        // So that a leaf broker gets as much for each member as a client does.
        member.served += 1_000_000 / u64::from(members);
        match taker {
            Taker::Leaf(link) => {
                let id = net.cx.next_control_id();
                net.interest.leaves.send_to_child(link, id, share.to_bytes(Word::Give), &mut net.cx);
            }
            Taker::Client(client) => {
                self.given += 1;
                let at = Position { incarnation: net.cx.identity.incarnation, number: self.given };
                let (id, group, event) = (share.id, number_of(&share.group), share.event.as_bytes().clone());
                let delivery = Delivery { id, event, subscriptions: [share.group.clone()].into() };
                member.in_hand.push_back((at, share));
                net.cx.counters.delivered += 1;
                net.cx.out.push(Output::DeliverDurably {
                    client,
                    at,
                    delivery,
                    durable: false,
                    age: Duration::ZERO,
                    tries: 0,
                });
                if id.is_request() {
                    requests.tell_heard_by_member(id, group, 1, net);
                }
            }
        }
    }

    /// A member has dealt with an event. Says whether it is one.
    pub(crate) fn acknowledge_share(
        &mut self,
        client: ClientId,
        name: &Arc<str>,
        done: Position,
        requests: &mut Requests,
        net: &mut Network,
    ) -> bool {
        let group = self.here.get_mut(name);
        let Some(Group { members, done: count, .. }) = group else { return false };
        let Some(member) = members.get_mut(&Taker::Client(client)) else { return false };
        let index = member.in_hand.iter().position(|(at, _)| *at == done);
        let share = index.and_then(|index| member.in_hand.remove(index)).map(|(_, share)| share);
        *count += u64::from(share.is_some());
        let taker = Taker::Client(client);
        // The keys that have waited longest come first, so that a busy key cannot starve them.
        while let Some(key) = self.here.get_mut(name).and_then(|group| group.next_blocked(taker)) {
            self.serve_key(&(name.clone(), key), requests, net);
        }
        let keyed = share.filter(|share| share.key.is_some());
        if let Some(key) = keyed.and_then(|share| self.settle_inbound(taker, &share.ticket(), requests, net)) {
            self.serve_key(&key, requests, net);
        }
        self.serve(name, requests, net);
        true
    }

    /// Gives members what waits, in its order, as far as they have room.
    fn serve(&mut self, name: &Arc<str>, requests: &mut Requests, net: &mut Network) {
        let (now, mut place) = (net.cx.now, 0);
        while place < LOOKED_AT
            && let Some(group) = self.here.get(name)
            && group.members.values().any(|member| member.has_room(now))
            && let Some(share) = group.waiting.get(place).map(|(_, share)| share.clone())
        {
            let takers = self.takers(&share, net);
            let Some(group) = self.here.get_mut(name) else { break };
            match group.ready(&takers, now) {
                Some(taker) => {
                    group.take(place);
                    self.give(taker, share, requests, net);
                }
                None => place += 1,
            }
        }
    }

    /// Shares that have waited for long enough go back.
    pub(crate) fn on_shares_due(&mut self, requests: &mut Requests, net: &mut Network) {
        let now = net.cx.now;
        let mut due = Vec::new();
        for group in self.here.values_mut() {
            for (until, share) in group.take_waiting() {
                match until <= now {
                    true => due.push(share),
                    false => group.put(until, share),
                }
            }
        }
        due.into_iter().for_each(|share| self.return_share(share, Word::Full, requests, net));
        self.forget_empty_groups();
        if self.tick_keyed(requests, net) || self.here.values().any(|group| !group.waiting.is_empty()) {
            net.cx.timers.start(Timer::AssignmentDeadline, now + TICK);
        }
    }

    /// A share goes back to where it came from: to the parent, or to the broker that has chosen this one.
    pub(super) fn return_share(&mut self, share: Share, word: Word, requests: &mut Requests, net: &mut Network) {
        if net.interest.uplink.is_some() {
            let is_sent = net.interest.send_control_to_parent(share.to_bytes(word), &mut net.cx);
            net.cx.counters.lost_shares += u64::from(!is_sent);
        } else if share.chooser == net.cx.identity.id {
            self.choose_again(word, share, requests, net);
        } else {
            net.router.send_control(smallvec![share.chooser], share.to_bytes(word), &mut net.cx);
        }
    }

    /// No member anywhere takes a share, though some want it.
    pub(super) fn lose(&self, share: &Share, requests: &mut Requests, net: &mut Network) {
        net.cx.counters.lost_shares += 1;
        self.end_share(share, requests, net);
    }

    /// Nobody has got a share.
    pub(super) fn end_share(&self, share: &Share, requests: &mut Requests, net: &mut Network) {
        if share.id.is_request() {
            requests.tell_heard_by_member(share.id, number_of(&share.group), 0, net);
        }
    }

    /// A share has come over a link between core brokers, or from the parent.
    pub(crate) fn on_share(
        &mut self,
        from: BrokerId,
        message: GroupMessage,
        requests: &mut Requests,
        net: &mut Network,
    ) {
        match message {
            GroupMessage::Share(Word::Give, share)
                if !net.interest.is_authorized(share.chooser, &share.event, &mut net.cx) =>
            {
                if share.run.is_some() {
                    self.confirm(&share.ticket(), requests, net);
                }
                self.end_share(&share, requests, net);
            }
            GroupMessage::Share(Word::Give, share) => self.offer_share(share, requests, net),
            GroupMessage::Share(word, share) => self.choose_again(word, share, requests, net),
            GroupMessage::Confirmation(ticket) => self.on_confirmation(from, &ticket, requests, net),
            GroupMessage::Probe(probe) => self.on_probe(from, probe, requests, net),
        }
    }

    /// A share comes back from a leaf broker.
    pub(crate) fn on_share_from_leaf(
        &mut self,
        link: LinkId,
        message: GroupMessage,
        requests: &mut Requests,
        net: &mut Network,
    ) {
        let taker = Taker::Leaf(link);
        let GroupMessage::Share(mut word, share) = message else {
            if let GroupMessage::Confirmation(ticket) = message
                && let Some(key) = self.settle_inbound(taker, &ticket, requests, net)
            {
                self.serve_key(&key, requests, net);
            }
            return;
        };
        let mut share = Share { key: None, run: None, ..share };
        match net.interest.leaves.control_capable_leaf(link) {
            Some(leaf) if word == Word::Unwanted && share.unwanted_at.len() < MAX_UNWANTED => {
                share.unwanted_at.push(leaf);
            }
            _ => {
                word = Word::Full;
                let until = net.cx.now + LEAF_FULL;
                let member = self.here.get_mut(&share.group).and_then(|group| group.members.get_mut(&taker));
                member.into_iter().for_each(|member| member.full_until = until);
            }
        }
        if let Some(share) = self.requeue_inbound(taker, word, share, requests, net) {
            self.offer_share(share, requests, net);
        }
    }

    /// A leaf wants some of this for members of groups there or below, or does not want it any more.
    pub(crate) fn note_members_of_leaf(
        &mut self,
        link: LinkId,
        filters: &[(AnnouncedFilter, SubscriptionId)],
        is_more: bool,
        requests: &mut Requests,
        net: &mut Network,
    ) {
        let mut changed = BTreeSet::new();
        for (filter, id) in filters {
            let taker = Taker::Leaf(link);
            match Mark::take_off(filter) {
                Some((Mark { group, members, by, confirms, .. }, conjunction)) if is_more => {
                    let requested = Filter::from(conjunction);
                    let filter = self.readable_part(link, &requested);
                    let wish = MemberFilter { filter, requested, confirms, members: members as usize, by };
                    self.add_wish(&group, taker, (id.0, wish), usize::MAX, net);
                    changed.insert(group);
                }
                Some((Mark { group, .. }, _)) => {
                    self.remove_wish(&group, taker, id.0, net);
                    if self.numbers_of(&group, taker).is_empty() {
                        self.end_member(&group, taker, net);
                        self.empty_group(&group, requests, net);
                    }
                    changed.insert(group);
                }
                None => {}
            }
        }
        for group in changed {
            self.rebalance(&group, requests, net);
        }
    }
}
