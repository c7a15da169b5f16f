//! Interest, incoming: what other brokers want of the events published here.

use super::Interests;
use super::bounds::Bounds;
use super::filters::RemoteFilters;
use crate::common::CleanupBudget;
use crate::context::Context;
use crate::context::Timer;
use crate::envelope::reserved::PARENT;
use crate::interest::sync::receiver::{InterestReceiver, Progress, Step};
use crate::routing::Router;
use crate::{AnnouncedFilter, BrokerId, Interest, Notice, Output, Payload};
use enroute_filter::{Conjunction, Event};
use enroute_matcher::Owner;
use std::collections::BTreeMap;
use std::time::Duration;

/// Full syncs that may fail before both sides rest.
const MAX_FAILED_SYNCS: u32 = 2;

/// How long they rest.
const RESYNC_DELAY: Duration = Duration::from_secs(60);

/// How far what one broker announces here has come.
#[derive(Debug, Default)]
struct PeerSync {
    interest: InterestReceiver,
    /// Whether it has been asked for the whole, which has not come.
    is_resync_requested: bool,
    /// Wholes that did not come out right, one after the other.
    failures: u32,
}

/// What all other brokers want.
pub(crate) struct RemoteInterest {
    peers: BTreeMap<BrokerId, PeerSync>,
    pub(crate) filters: Box<dyn RemoteFilters>,
    /// Who wants the last event that was asked for; kept for its memory.
    interested: Vec<Owner>,
}

impl RemoteInterest {
    pub(super) fn new(filters: Box<dyn RemoteFilters>) -> RemoteInterest {
        RemoteInterest { peers: BTreeMap::new(), filters, interested: Vec::new() }
    }

    /// How many filters a broker has announced.
    pub(crate) fn count(&self, of: BrokerId) -> u64 {
        self.filters.count(of) as u64
    }

    /// What a broker has announced.
    pub(crate) fn filters_of(&self, broker: BrokerId) -> impl Iterator<Item = AnnouncedFilter> {
        self.filters.of(broker)
    }

    /// How many filters all core brokers have announced.
    pub(crate) fn total(&self) -> u64 {
        self.peers.keys().filter(|broker| **broker != PARENT).map(|&broker| self.count(broker)).sum()
    }

    /// Whether a broker has answered this version of the own scope, and rightly.
    pub(crate) fn answered(&self, by: BrokerId, scope_version: u64) -> bool {
        let answers = |interest: &InterestReceiver| interest.is_verified && interest.scope_version == scope_version;
        self.peers.get(&by).is_some_and(|peer| answers(&peer.interest))
    }

    /// All filters that are announced, as often as brokers have announced them.
    pub(crate) fn filters(&self) -> impl Iterator<Item = AnnouncedFilter> {
        self.filters.filters()
    }

    /// The brokers that want an event and may get it, sorted.
    pub(super) fn interested(&mut self, event: &Event, bounds: &Bounds) -> &[Owner] {
        self.interested.clear();
        self.filters.interested(event, &mut self.interested);
        bounds.narrow(&mut self.interested, event);
        &self.interested
    }

    /// Forgets the parts of a step whose other parts will not come: their channel has begun anew.
    pub(super) fn discard_partial_step(&mut self, broker: BrokerId) {
        if let Some(peer) = self.peers.get_mut(&broker) {
            peer.interest.discard_partial_step();
        }
    }

    /// Holds what the last parent told, and waits for the next one to say what is so.
    pub(crate) fn lose_parent(&mut self) {
        self.discard_partial_step(PARENT);
        if let Some(peer) = self.peers.get_mut(&PARENT) {
            peer.interest.scope_version = 0;
        }
    }
}

impl Interests {
    /// Takes in a part of the interest of another core broker, or of [`PARENT`], which may have `limit` filters. Says how far the step has
    /// come; nothing if the scope that it answers was given up meanwhile, since it may build on what is forgotten.
    pub(crate) fn apply_interest(
        &mut self,
        from: BrokerId,
        interest: Interest,
        limit: usize,
        router: &mut Router,
        cx: &mut Context,
    ) -> Option<Progress> {
        if self.scope.is_obsolete(interest.scope_version) {
            return None;
        }
        let Interest { scope_version, part } = interest;
        let RemoteInterest { peers, filters, .. } = &mut self.remote;
        let received = &mut peers.entry(from).or_default().interest;
        let (progress, changes) = received.apply(scope_version, part, limit, |Step { whole, added, removed }| {
            (filters.change(from, whole, added, removed), filters.count(from))
        });
        self.remote_interest_changed(changes, router, cx);
        Some(progress)
    }

    /// Handles a part of another core broker's interest. Returns whether it has completed a step.
    pub(crate) fn on_interest(
        &mut self,
        from: BrokerId,
        interest: Interest,
        router: &mut Router,
        cx: &mut Context,
    ) -> bool {
        // Where nobody publishes, nobody would take this interest back.
        if self.scope.is_nobody() {
            return false;
        }
        let (version, whole, scope_version) = (interest.part.version, interest.part.whole, interest.scope_version);
        let limit = cx.config.filters_per_broker;
        let before = self.remote.peers.get(&from).map_or(0, |peer| peer.interest.scope_version);
        match self.apply_interest(from, interest, limit, router, cx) {
            None | Some(Progress::Incomplete) => return false,
            Some(Progress::Complete) => self.check_digest(from, version, scope_version, whole, router, cx),
            Some(Progress::TooMany) => {
                let what = format!("the announced subscriptions exceed the limit of {limit} filters");
                cx.out.push(Output::Notice(Notice::Unreadable { broker: from, what }));
                self.assume_match_all(from, scope_version, router, cx);
            }
        }
        if scope_version > before {
            // However fast the scope changes: that is no fault of whoever answers.
            self.view.response_deadlines.answered(from);
        }
        true
    }

    /// Forgets what a broker has announced.
    pub(crate) fn drop_remote_interest(&mut self, broker: BrokerId) {
        self.remote.peers.remove(&broker);
        self.remote.filters.forget(broker);
    }

    /// Clears away as much as there is room for of what brokers have announced that is forgotten.
    pub(crate) fn collect_remote_filters(&mut self, budget: &mut CleanupBudget, router: &mut Router, cx: &mut Context) {
        let changes = self.remote.filters.forget_some(budget);
        if !changes.removed.is_empty() {
            self.remote_interest_changed(changes, router, cx);
        }
    }

    /// Forgets what all others have announced, members of groups among it. It is heard anew, if anybody publishes here.
    pub(crate) fn clear_remote_interest(&mut self, router: &Router, cx: &mut Context) {
        self.remote.peers.clear();
        self.remote.filters.clear();
        self.changes.remote.clear();
        self.changes.is_remote_cleared = true;
        self.reset_view(router, cx);
        self.watches.recheck_remote();
        self.resync_leaves(cx);
    }

    /// The origin arbitrates: if the digest is wrong it is asked for the whole, and after two that came out wrong both
    /// rest.
    fn check_digest(
        &mut self,
        from: BrokerId,
        version: u64,
        scope_version: u64,
        whole: bool,
        router: &mut Router,
        cx: &mut Context,
    ) {
        let Some(peer) = self.remote.peers.get_mut(&from) else { return };
        if peer.interest.is_verified {
            (peer.is_resync_requested, peer.failures) = (false, 0);
            cx.timers.set(Timer::Resync(from), None);
            return;
        }
        // Changes that were under way before the whole that it has been asked for cannot come out right.
        if peer.is_resync_requested && !whole {
            return;
        }
        peer.failures += u32::from(whole);
        if peer.failures < MAX_FAILED_SYNCS {
            peer.is_resync_requested = true;
            router.send_reliably(from, Payload::Resync { version }, cx);
        } else {
            cx.out.push(Output::Notice(Notice::DigestMismatch { broker: from }));
            self.assume_match_all(from, scope_version, router, cx);
        }
    }

    /// An interest that cannot be held as it is said is taken as all there is, for a while: more traffic, but nothing
    /// lost.
    fn assume_match_all(&mut self, from: BrokerId, scope_version: u64, router: &mut Router, cx: &mut Context) {
        self.drop_remote_interest(from);
        let mut budget = CleanupBudget::default();
        self.collect_remote_filters(&mut budget, router, cx);
        if budget.is_spent() {
            cx.schedule_cleanup();
        }
        let everything = vec![AnnouncedFilter::of(&Conjunction::always())];
        let changes = self.remote.filters.change(from, true, everything, Vec::new());
        let interest = InterestReceiver::trusted(scope_version, &changes);
        self.remote_interest_changed(changes, router, cx);
        self.remote.peers.insert(from, PeerSync { interest, is_resync_requested: false, failures: MAX_FAILED_SYNCS });
        cx.timers.start(Timer::Resync(from), cx.now + RESYNC_DELAY);
    }

    /// There is a path to a broker again. If it does not say soon what it wants, it is asked: it may have been
    /// forgotten here and not know it.
    pub(crate) fn schedule_resync(&self, from: BrokerId, cx: &mut Context) {
        if !self.scope.is_nobody() && !self.remote.answered(from, self.scope.version()) {
            cx.timers.start(Timer::Resync(from), cx.now + 2 * cx.config.resend);
        }
    }

    /// The rest after failed syncs is over, or an answer has not come.
    pub(crate) fn on_resync_due(&mut self, from: BrokerId, router: &mut Router, cx: &mut Context) {
        let had_failed = self.remote.peers.get_mut(&from).is_some_and(|peer| std::mem::take(&mut peer.failures) > 0);
        let answered = self.scope.is_nobody() || self.remote.answered(from, self.scope.version());
        if had_failed || (!answered && router.topology().route(from).is_some()) {
            router.send_reliably(from, Payload::Resync { version: 0 }, cx);
        }
    }
}
