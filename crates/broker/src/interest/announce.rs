//! Interest, outgoing: what this broker tells each publishing broker that its clients want.
//!
//! The interest is the set of the roots of the covering forest over all local subscriptions, or what merging makes of
//! them. Of it, a publishing broker is told what overlaps its scope: the whole for each version of its scope,
//! afterwards the changes ([`Told`]).

use super::Interests;
use super::local::LocalInterest;
use super::sync::snapshot::LongWholes;
use crate::broker::Broker;
use crate::interest::sync::sender::{EACH, Told};
use crate::routing::{ScopeView, WINDOW};
use crate::{AnnouncedFilter, BrokerId, Interest, InterestPart, Payload, Version};
use enroute_covering::RootChange;
use enroute_filter::Conjunction;
use enroute_tables::Order;
use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

/// Bytes of filters that are encoded at once, where each counts as [`EACH`] more.
const AT_ONCE: usize = 1 << 20;

/// What others have been told of the own interest.
#[derive(Debug, Default)]
pub(crate) struct Announcements {
    /// Counts the changes of the interest.
    pub(super) version: u64,
    /// What groups want, with their marks. All else that is announced is in the forests.
    marked: BTreeMap<AnnouncedFilter, Arc<Conjunction>>,
    told: BTreeMap<BrokerId, Told>,
    /// The step that was last told, while it is held for somebody.
    last: Vec<Weak<InterestPart>>,
    /// The version of which that is the whole, if it is one.
    whole_as_of: Option<u64>,
    long: LongWholes,
}

impl Announcements {
    /// How many filters a broker has been told.
    pub(crate) fn told(&self, broker: BrokerId) -> u64 {
        self.told.get(&broker).map_or(0, Told::filters)
    }

    /// How many filters all brokers have been told.
    pub(crate) fn total_told(&self) -> u64 {
        self.told.values().map(Told::filters).sum()
    }

    /// Whether a broker holds the interest as it was at `version`, and as much of it as its present scope wants.
    pub(super) fn holds(&self, broker: BrokerId, version: u64, scope_version: u64) -> bool {
        self.told.get(&broker).is_some_and(|told| told.scope_version == scope_version && told.holds(version))
    }

    /// Takes in a change of what groups want.
    pub(super) fn remember(&mut self, marked: &RootChange) {
        self.marked.extend(marked.added.iter().map(|it| (AnnouncedFilter::of(it), it.clone())));
        marked.removed.iter().for_each(|it| drop(self.marked.remove(&AnnouncedFilter::of(it))));
    }

    /// The parts of a step, those that were last told to somebody if they are the same.
    fn share(&mut self, parts: Vec<InterestPart>) -> Vec<Arc<InterestPart>> {
        let last: Vec<_> = self.last.iter().filter_map(Weak::upgrade).collect();
        if last.iter().map(|part| &**part).eq(&parts) {
            return last;
        }
        let parts: Vec<_> = parts.into_iter().map(Arc::new).collect();
        self.last = parts.iter().map(Arc::downgrade).collect();
        parts
    }

    pub(super) fn forget(&mut self, broker: BrokerId) {
        self.told.remove(&broker);
        self.drop_long_wholes();
    }

    /// Drops the long wholes that nobody is told any more.
    fn drop_long_wholes(&mut self) {
        if !self.long.is_empty() {
            // Not collected, which would add a sort to the code of small nodes.
            let mut told = BTreeSet::new();
            told.extend(self.told.values().filter_map(Told::long_whole).map(|(of, _)| of));
            self.long.retain(|of| told.contains(of));
        }
    }
}

impl Interests {
    /// How many filters are announced.
    pub(crate) fn announced_count(&self) -> usize {
        self.local.announced_count() + self.announcements.marked.len()
    }

    /// All that is announced, sorted.
    pub(crate) fn announced(&self) -> Vec<AnnouncedFilter> {
        let mut announced: Vec<_> = self.local.announced().map(AnnouncedFilter::of).collect();
        announced.extend(self.announcements.marked.keys().cloned());
        announced.order();
        announced
    }
}

/// The filters of the parts that make up a whole, if all are still held for somebody.
fn told_as_whole(parts: &[Weak<InterestPart>]) -> Option<Vec<AnnouncedFilter>> {
    let parts: Vec<_> = parts.iter().map(Weak::upgrade).collect::<Option<_>>()?;
    Some(parts.iter().flat_map(|part| part.added.iter().cloned()).collect())
}

/// All that is announced and wanted, in no order that means anything.
fn wanted<'a>(
    local: &'a LocalInterest,
    marked: &'a BTreeMap<AnnouncedFilter, Arc<Conjunction>>,
    scope: &'a ScopeView,
) -> impl Iterator<Item = &'a Conjunction> {
    let all = local.announced().chain(marked.values().map(|conjunction| &**conjunction));
    all.filter(|conjunction| scope.overlaps(conjunction))
}

/// These as others are told them, sorted; none if to encode them all would hold up others.
fn at_once<'a>(wanted: impl Iterator<Item = &'a Conjunction>) -> Option<Vec<AnnouncedFilter>> {
    let (mut room, mut all) = (AT_ONCE, Vec::new());
    for filter in wanted.map(AnnouncedFilter::of) {
        room = room.checked_sub(filter.0.len() + EACH)?;
        all.push(filter);
    }
    all.order();
    Some(all)
}

impl Broker {
    /// Tells a change of the interest, under the present version, to all whose scope it overlaps, and to the uplink.
    pub(super) fn announce_change(&mut self, change: &RootChange) {
        if change.is_empty() {
            return;
        }
        let version = self.interests.announcements.version;
        let added = change.added.iter().map(|conjunction| (conjunction, true));
        for (conjunction, is_added) in added.chain(change.removed.iter().map(|conjunction| (conjunction, false))) {
            let filter = LazyCell::new(|| AnnouncedFilter::of(conjunction));
            for (&broker, told) in &mut self.interests.announcements.told {
                if self.mesh.topology().scope(broker).overlaps(conjunction) {
                    told.gather(&filter, is_added, version);
                }
            }
            if let Some(uplink) = &mut self.uplink {
                uplink.gather(&filter, is_added, version);
            }
        }
        let mut brokers: Vec<BrokerId> = self.interests.announcements.told.keys().copied().collect();
        // Step by step, as many are told the same.
        while !brokers.is_empty() {
            brokers.retain(|broker| self.announce_step(*broker));
        }
        self.announce_up();
    }

    /// Tells a broker all that its scope wants, from nothing, if it publishes and not too much is under way.
    pub(crate) fn announce_whole(&mut self, to: BrokerId) {
        if matches!(self.mesh.topology().scope(to), ScopeView::Nobody) {
            return self.withdraw_announcement(to);
        }
        let scope_version = self.mesh.topology().scope_version(to).sequence;
        self.interests.announcements.told.entry(to).or_default().tell_whole(scope_version);
        self.announce_next(to);
    }

    /// Sends a broker the next steps, if there are any, until much is under way.
    fn announce_next(&mut self, to: BrokerId) {
        while self.announce_step(to) {}
    }

    /// Sends a broker the next step, and says whether there was one and not too much under way.
    fn announce_step(&mut self, to: BrokerId) -> bool {
        let Interests { local, announcements, .. } = &mut self.interests;
        let Announcements { version, marked, told, last, whole_as_of, long } = announcements;
        let Some(told) = told.get_mut(&to) else { return false };
        let scope = self.mesh.topology().scope(to);
        let wants_all = *scope == ScopeView::Anything;
        let mut whole = Vec::new();
        if told.may_tell_whole() {
            let known = if wants_all && *whole_as_of == Some(*version) { told_as_whole(last) } else { None };
            match known.or_else(|| at_once(wanted(local, marked, scope))) {
                Some(all) => whole = all,
                None => {
                    let of = (*version, (!wants_all).then_some(to));
                    long.begin(of, || wanted(local, marked, scope).cloned().collect());
                    told.begin_whole(of);
                }
            }
        }
        if told.long_whole().is_some() {
            self.tell_long_whole(to);
            return false;
        }
        let Some(step) = told.next_step(*version, false, || whole) else { return false };
        let scope_version = told.scope_version;
        *whole_as_of = (wants_all && step.since == 0).then_some(*version);
        let mut last_sequence = 0;
        for part in self.interests.announcements.share(step.parts) {
            last_sequence = self.tell(to, Payload::Interest(Interest { scope_version, part }));
        }
        if let Some(told) = self.interests.announcements.told.get_mut(&to) {
            told.sent(last_sequence, step.since);
        }
        true
    }

    /// Goes on with a whole that is too long to be told at once, as far as the channel lets its parts go.
    fn tell_long_whole(&mut self, to: BrokerId) {
        while self.mesh.unacknowledged(to) < WINDOW
            && let Announcements { told, long, .. } = &mut self.interests.announcements
            && let Some(told) = told.get_mut(&to)
            && let Some((of, number)) = told.long_whole()
            && let Some(part) = long.part(of, number)
        {
            told.sent_part(&part);
            let (scope_version, last) = (told.scope_version, part.last);
            let sequence = self.tell(to, Payload::Interest(Interest { scope_version, part }));
            if last && let Some(told) = self.interests.announcements.told.get_mut(&to) {
                told.sent(sequence, 0);
                self.interests.announcements.drop_long_wholes();
            }
        }
    }

    /// A broker does not publish any more: what is still under way to it is void.
    fn withdraw_announcement(&mut self, to: BrokerId) {
        if self.interests.announcements.told.remove(&to).is_some_and(|told| told.under_way() > 0) {
            self.interests.announcements.drop_long_wholes();
            self.restart_channel(to);
        }
    }

    /// A broker has acknowledged something: perhaps whole steps, so that gathered changes can go and waits can end.
    pub(crate) fn on_acknowledged(&mut self, by: BrokerId) {
        let Some(acknowledged) = self.mesh.acknowledged(by) else { return };
        let Some(told) = self.interests.announcements.told.get_mut(&by) else { return };
        told.acknowledge(acknowledged);
        self.announce_next(by);
        self.on_held_by(by);
        self.ask_for_streams(by);
    }

    /// Whether a broker holds all that is wanted here of what it publishes; if it has said that this is nothing, it need
    /// not.
    pub(crate) fn holds_all(&self, broker: BrokerId) -> bool {
        let Announcements { version, .. } = self.interests.announcements;
        let topology = self.mesh.topology();
        let scope_version = topology.scope_version(broker);
        let publishes_nothing = scope_version != Version::default() && *topology.scope(broker) == ScopeView::Nobody;
        publishes_nothing || self.interests.announcements.holds(broker, version, scope_version.sequence)
    }

    /// Tells a broker the whole if its present scope has not been answered.
    pub(crate) fn answer_scope(&mut self, of: BrokerId) {
        let version = self.mesh.topology().scope_version(of).sequence;
        let answered = self.interests.announcements.told.get(&of).is_some_and(|told| told.scope_version == version);
        let known = self.mesh.topology().incarnation(of) == Some(self.mesh.topology().scope_version(of).incarnation);
        if !answered && known && of != self.identity.id {
            self.announce_whole(of);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::interest::sync::sender::STEPS;
    use crate::{
        ClientId, Command, Config, Identity, Input, Letters, Life, LinkId, LinkState, Message, Neighbour, RequestId,
    };
    use crate::{Output, Role, Routed, RoutedBody, Scope, ScopeRecord, Time, Version};
    use enroute_filter::Filter;

    const LINK: LinkId = LinkId(1);

    /// Broker a with a link to b, of whose life it knows, but no path.
    fn beside_b() -> (Broker, BrokerId) {
        let b = BrokerId::of_peer("b");
        let (id, peer_id) = (BrokerId::of_peer("a"), "a".into());
        let identity = Identity {
            id,
            peer_id,
            incarnation: 1,
            start_nonce: 1,
            addresses: Vec::new(),
            invitation: None,
            letter_key: None,
        };
        let neighbour = Neighbour {
            broker: b,
            role: Role::Core,
            peer_id: "b".into(),
            incarnation: 1,
            start_nonce: 1,
            dialled_by: b,
            dial: 1,
            cost: 1,
            told_incarnation: 1,
        };
        let record = LinkState {
            origin: b,
            peer_id: "b".into(),
            start_nonce: 1,
            version: Version { incarnation: 1, sequence: 1 },
            starting: false,
            addresses: Vec::new(),
            links: Vec::new(),
            invitation: None,
            letter_key: None,
            seal: None,
        };
        let mut broker = Broker::new(identity, Config::default(), Time(0));
        take(&mut broker, Input::LinkUp { link: LINK, neighbour });
        take(&mut broker, Input::Message { link: LINK, message: Message::LinkState(Arc::new(record)) });
        (broker, b)
    }

    fn take(broker: &mut Broker, input: Input) {
        let mut out = Vec::new();
        broker.handle(input, Time(0), &mut out);
        assert!(!out.iter().any(|output| matches!(output, Output::CloseLink { .. })), "{out:?}");
    }

    fn scope(origin: BrokerId, incarnation: u64, scope: Scope) -> Input {
        let version = Version { incarnation, sequence: 1 };
        Input::Message {
            link: LINK,
            message: Message::Scope(Arc::new(ScopeRecord { origin, version, scope, seal: None })),
        }
    }

    fn routed(source: BrokerId, destination: BrokerId, body: RoutedBody) -> Input {
        let life = |broker| Life { broker, incarnation: 1 };
        let letter = Routed { source: life(source), destination: life(destination), passed: 0, body, mac: None };
        Input::Message { link: LINK, message: Message::Routed(Letters(vec![letter])) }
    }

    #[test]
    fn the_scope_of_a_new_life_may_come_before_the_life() {
        let (mut broker, b) = beside_b();
        let filter = |text: &str| Filter::parse(text).expect("a filter");
        let narrow = Scope::Filters(vec![AnnouncedFilter::of(&filter("x = 1").conjunctions()[0])]);
        let command = |command| Input::Command { client: ClientId(1), request: RequestId(1), command };
        take(&mut broker, scope(b, 1, narrow));
        take(&mut broker, command(Command::Subscribe { name: "s".into(), filter: filter("x = 2") }));
        take(&mut broker, scope(b, 2, Scope::Anything));
        take(&mut broker, command(Command::Unsubscribe { name: "s".into() }));
        assert_eq!(broker.interests.announcements.told(b), 0);
    }

    #[test]
    fn an_answer_to_a_scope_that_was_given_up_is_not_kept() {
        let (mut broker, b) = beside_b();
        let a = broker.id();
        let conjunction = Filter::parse("x = 1").expect("a filter").conjunctions()[0].clone();
        let added = vec![AnnouncedFilter::of(&conjunction)];
        let digest = crate::Digest::default().with(&added[0]);
        let (version, scope_version) = (1, 1);
        let part = InterestPart { version, whole: true, added, removed: Vec::new(), last: true, digest };
        let payload = Payload::Interest(Interest::new(scope_version, part));
        take(&mut broker, routed(b, a, RoutedBody::Data { epoch: 1, sequence: 1, payload }));
        assert_eq!(broker.interests.remote.count(b), 0);
    }

    #[test]
    fn who_asks_for_the_whole_again_and_again_gets_it_when_it_acknowledges() {
        let (mut broker, b) = beside_b();
        let a = broker.id();
        take(&mut broker, scope(b, 1, Scope::Anything));
        for sequence in 1..=100 {
            let payload = Payload::Resync { version: 1 };
            take(&mut broker, routed(b, a, RoutedBody::Data { epoch: 1, sequence, payload }));
        }
        let told = &broker.interests.announcements.told[&b];
        assert_eq!((told.under_way(), told.all_sent()), (STEPS, false));
        take(&mut broker, routed(b, a, RoutedBody::Ack { epoch: 1, received: STEPS as u64 }));
        let told = &broker.interests.announcements.told[&b];
        assert_eq!((told.under_way(), told.all_sent()), (1, true));
        // Nor does a scope that comes and goes pile anything up.
        for sequence in 2..100 {
            let scope = if sequence % 2 == 0 { Scope::Nobody } else { Scope::Anything };
            let record = ScopeRecord { origin: b, version: Version { incarnation: 1, sequence }, scope, seal: None };
            take(&mut broker, Input::Message { link: LINK, message: Message::Scope(Arc::new(record)) });
            assert!(broker.mesh.unacknowledged(b) <= STEPS);
        }
    }
}
