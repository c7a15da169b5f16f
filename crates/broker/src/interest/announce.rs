//! Interest, outgoing: what this broker tells each publishing broker that its clients want.
//!
//! The interest is the set of the roots of the covering forest over all local subscriptions, or what merging makes of
//! them. Of it, a publishing broker is told what overlaps its scope: the whole for each version of its scope,
//! afterwards the changes ([`Told`]).

use super::Interests;
use super::local::LocalInterest;
use super::sync::snapshot::LongWholes;
use crate::context::Context;
use crate::interest::sync::sender::{EACH, Told};
use crate::routing::Router;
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

    /// All that is announced, sorted.
    pub(super) fn all(&self, local: &LocalInterest) -> Vec<AnnouncedFilter> {
        let mut announced: Vec<_> = local.announced().map(AnnouncedFilter::of).collect();
        announced.extend(self.marked.keys().cloned());
        announced.order();
        announced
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

impl Interests {
    /// Tells a change of the interest, under the present version, to all whose scope it overlaps, and to the uplink.
    pub(super) fn announce_change(&mut self, change: &RootChange, router: &mut Router, cx: &mut Context) {
        if change.is_empty() {
            return;
        }
        let version = self.announcements.version;
        let added = change.added.iter().map(|conjunction| (conjunction, true));
        for (conjunction, is_added) in added.chain(change.removed.iter().map(|conjunction| (conjunction, false))) {
            let filter = LazyCell::new(|| AnnouncedFilter::of(conjunction));
            for (&broker, told) in &mut self.announcements.told {
                if router.topology().scope(broker).overlaps(conjunction) {
                    told.gather(&filter, is_added, version);
                }
            }
            if let Some(uplink) = &mut self.uplink {
                uplink.gather(&filter, is_added, version);
            }
        }
        let mut brokers: Vec<BrokerId> = self.announcements.told.keys().copied().collect();
        // Step by step, as many are told the same.
        while !brokers.is_empty() {
            brokers.retain(|broker| self.announce_step(*broker, router, cx));
        }
        self.announce_up(cx);
    }

    /// Tells a broker all that its scope wants, from nothing, if it publishes and not too much is under way.
    pub(crate) fn announce_whole(&mut self, to: BrokerId, router: &mut Router, cx: &mut Context) {
        if matches!(router.topology().scope(to), ScopeView::Nobody) {
            return self.withdraw_announcement(to, router, cx);
        }
        let scope_version = router.topology().scope_version(to).sequence;
        self.announcements.told.entry(to).or_default().tell_whole(scope_version);
        self.announce_next(to, router, cx);
    }

    /// Sends a broker the next steps, if there are any, until much is under way.
    fn announce_next(&mut self, to: BrokerId, router: &mut Router, cx: &mut Context) {
        while self.announce_step(to, router, cx) {}
    }

    /// Sends a broker the next step, and says whether there was one and not too much under way.
    fn announce_step(&mut self, to: BrokerId, router: &mut Router, cx: &mut Context) -> bool {
        let Interests { local, announcements, .. } = self;
        let Announcements { version, marked, told, last, whole_as_of, long } = announcements;
        let Some(told) = told.get_mut(&to) else { return false };
        let scope = router.topology().scope(to);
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
            self.tell_long_whole(to, router, cx);
            return false;
        }
        let Some(step) = told.next_step(*version, false, || whole) else { return false };
        let scope_version = told.scope_version;
        *whole_as_of = (wants_all && step.since == 0).then_some(*version);
        let mut last_sequence = 0;
        for part in self.announcements.share(step.parts) {
            last_sequence = router.tell(to, Payload::Interest(Interest { scope_version, part }), cx);
        }
        if let Some(told) = self.announcements.told.get_mut(&to) {
            told.sent(last_sequence, step.since);
        }
        true
    }

    /// Goes on with a whole that is too long to be told at once, as far as the channel lets its parts go.
    fn tell_long_whole(&mut self, to: BrokerId, router: &mut Router, cx: &mut Context) {
        while router.unacknowledged(to) < WINDOW
            && let Announcements { told, long, .. } = &mut self.announcements
            && let Some(told) = told.get_mut(&to)
            && let Some((of, number)) = told.long_whole()
            && let Some(part) = long.part(of, number)
        {
            told.sent_part(&part);
            let (scope_version, last) = (told.scope_version, part.last);
            let sequence = router.tell(to, Payload::Interest(Interest { scope_version, part }), cx);
            if last && let Some(told) = self.announcements.told.get_mut(&to) {
                told.sent(sequence, 0);
                self.announcements.drop_long_wholes();
            }
        }
    }

    /// A broker does not publish any more: what is still under way to it is void.
    fn withdraw_announcement(&mut self, to: BrokerId, router: &mut Router, cx: &mut Context) {
        if self.announcements.told.remove(&to).is_some_and(|told| told.under_way() > 0) {
            self.announcements.drop_long_wholes();
            router.restart_channel(to, cx);
            // The dropped messages may include a request for a full sync.
            self.expect_answer(to, cx);
        }
    }

    /// A broker has acknowledged something: perhaps whole steps, so that gathered changes can go and waits can end.
    /// Returns false if nothing was announced to that broker.
    pub(crate) fn on_acknowledged(&mut self, by: BrokerId, router: &mut Router, cx: &mut Context) -> bool {
        let Some(acknowledged) = router.acknowledged(by) else { return false };
        let Some(told) = self.announcements.told.get_mut(&by) else { return false };
        told.acknowledge(acknowledged);
        self.announce_next(by, router, cx);
        self.on_held_by(by, router, cx);
        true
    }

    /// Whether a broker holds all that is wanted here of what it publishes; if it has said that this is nothing, it need
    /// not.
    pub(crate) fn holds_all(&self, broker: BrokerId, router: &Router) -> bool {
        let Announcements { version, .. } = self.announcements;
        let topology = router.topology();
        let scope_version = topology.scope_version(broker);
        let publishes_nothing = scope_version != Version::default() && *topology.scope(broker) == ScopeView::Nobody;
        publishes_nothing || self.announcements.holds(broker, version, scope_version.sequence)
    }

    /// Tells a broker the whole if its present scope has not been answered.
    pub(crate) fn answer_scope(&mut self, of: BrokerId, router: &mut Router, cx: &mut Context) {
        let version = router.topology().scope_version(of).sequence;
        let answered = self.announcements.told.get(&of).is_some_and(|told| told.scope_version == version);
        let known = router.topology().incarnation(of) == Some(router.topology().scope_version(of).incarnation);
        if !answered && known && of != cx.identity.id {
            self.announce_whole(of, router, cx);
        }
    }

    /// Whether a broker can be asked for what comes next: it knows all that is wanted here. One that speaks for a leaf broker may be this
    /// one.
    pub(crate) fn may_ask(&self, speaker: BrokerId, router: &Router, cx: &Context) -> bool {
        speaker == cx.identity.id || router.topology().route(speaker).is_some() && self.holds_all(speaker, router)
    }

    /// Whether a reachable broker may have durable events that this core broker has not heard of. A source invites a
    /// reader as soon as it has that reader's subscriptions.
    pub(crate) fn may_discover_sources(&self, router: &Router, cx: &Context) -> bool {
        let topology = router.topology();
        let is_pending =
            |broker| broker != cx.identity.id && topology.route(broker).is_some() && !self.holds_all(broker, router);
        self.uplink.is_none() && (router.is_starting() || topology.publishers().any(|(broker, _)| is_pending(broker)))
    }
}
