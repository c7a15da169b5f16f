//! This broker's scope: the events that its clients and leaves may publish.
//!
//! The scope widens immediately and narrows late, because all other brokers must answer every change. For the same
//! reason, changes in quick succession are announced together. Until then, the view can be complete only for events
//! within the announced scope. An advertisement leaves the scope immediately if its client withdraws it without having
//! published.
//!
//! The advertisements of Enroute's own clients keep their [mark](is_internal) only beside another advertisement. A broker
//! without one thus gets all filters in advance, and its first publisher need not wait for them. A leaf that keeps
//! unwanted events would pay for that download, so it always announces the mark.

use super::Interests;
use super::deadlines::ResponseDeadlines;
use super::uplink::Uplink;
use crate::context::{Context, Timer};
use crate::overlay::routing::{
    MAX_SCOPE_BYTES, MAX_SCOPE_FILTERS, Router, ScopeView, is_internal, without_internal_mark,
};
use crate::{AnnouncedFilter, Message, Scope, ScopeRecord, Time, Version};
use enroute_covering::Forest;
use enroute_filter::{Conjunction, Constraint, Event, Test};
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// The maximum number of retired parts. At the limit, the oldest are withdrawn early.
const MAX_RETIRING: usize = 65_536;

/// The most parts that are kept for the events of this broker itself.
const MAX_KEPT: usize = 64;
/// The most attributes whose absence such a part states.
const MAX_ABSENCES: usize = 16;

/// The number of parts that are withdrawn in one step, so that other work does not wait long.
const NARROWING_BATCH: usize = 256;

/// A contribution to the scope.
#[derive(Debug)]
enum Part {
    /// An advertised conjunction, with the number of its advertisement.
    Advertised(u64, Conjunction),
    /// A client that publishes without having advertised.
    Anything,
}

/// A part of the scope that all its versions since one have had. An answer to any of them has the filters for that part.
#[derive(Debug, Default)]
pub(super) struct Stable {
    pub(super) part: ScopeView,
    pub(super) since: u64,
}

/// This broker's scope and its parts.
#[derive(Debug, Default)]
pub(crate) struct OwnScope {
    forest: Forest,
    /// The number of sources that may publish anything, including retired ones.
    anything: usize,
    retiring: VecDeque<(Time, Part)>,
    /// The parts that stay for the events of this broker itself. `None` stands for anything.
    kept: BTreeSet<Option<Conjunction>>,
    /// The scope that other brokers know.
    announced: Scope,
    sequence: u64,
    pub(super) stable: Stable,
    /// The time of the last announcement.
    announced_at: Option<Time>,
    /// Whether a change is waiting to be announced.
    pending: bool,
    /// The last version that was empty. The remote interest was dropped at that version.
    last_empty_version: u64,
}

impl OwnScope {
    /// The sequence of the announced scope record.
    pub(crate) fn version(&self) -> u64 {
        self.sequence
    }

    /// Whether the announced scope is empty.
    pub(crate) fn is_nobody(&self) -> bool {
        self.announced == Scope::Nobody
    }

    /// Whether the remote interest for a version of the scope has been dropped. Steps for that version are ignored,
    /// because each later scope is answered too. If that answer is only a difference, it fails its digest.
    pub(crate) fn is_obsolete(&self, version: u64) -> bool {
        version < self.last_empty_version
    }

    /// Whether the current scope differs from the announced one.
    pub(crate) fn is_pending(&self) -> bool {
        self.pending
    }

    pub(crate) fn announced(&self) -> &Scope {
        &self.announced
    }

    /// The advertised conjunctions, without the internal ones.
    fn ordinary_parts(&self) -> impl Iterator<Item = &Conjunction> {
        self.forest.roots().filter(|root| !is_internal(root))
    }

    /// An advertised conjunction that matches an event. It is not internal, so it means the same as a plain filter.
    pub(crate) fn advertisement_of(&self, event: &Event) -> Option<&Conjunction> {
        self.forest.roots().find(|root| root.matches(event) && !is_internal(root))
    }

    /// The test that an event lacks some advertised attributes, as a dead letter does. It keeps out the remote filters
    /// that need one of those.
    fn absences_in(&self, event: &Event) -> Option<Conjunction> {
        let advertised: BTreeSet<_> =
            self.ordinary_parts().flat_map(Conjunction::constraints).map(Constraint::attribute).collect();
        let absent = advertised.into_iter().filter(|name| event.get(name).is_none()).take(MAX_ABSENCES);
        let tests = Conjunction::new(absent.map(|name| Constraint::new(name.clone(), Test::Absent)))?;
        (!tests.constraints().is_empty() && tests.matches(event)).then_some(tests)
    }

    fn current(&self, cx: &Context) -> Scope {
        // This is checked first, because collecting the roots walks the forest.
        if self.anything > 0 || self.forest.root_count() > MAX_SCOPE_FILTERS {
            return Scope::Anything;
        }
        let keeps_marks = cx.config.keep_unwanted_local || self.ordinary_parts().next().is_some();
        let roots: Vec<AnnouncedFilter> = match keeps_marks {
            true => self.forest.roots().map(AnnouncedFilter::of).collect(),
            false => self.forest.roots().map(|root| AnnouncedFilter::of(&without_internal_mark(root))).collect(),
        };
        match Scope::Filters(roots) {
            Scope::Filters(roots) if roots.is_empty() => Scope::Nobody,
            scope if scope.bytes() > MAX_SCOPE_BYTES => Scope::Anything,
            scope => scope,
        }
    }

    fn remove(&mut self, part: &Part) {
        match part {
            Part::Advertised(number, conjunction) => {
                self.forest.remove(*number, &conjunction.without_formulas());
            }
            Part::Anything => self.anything -= 1,
        }
    }

    /// Replaces a leaf's scope immediately, because the leaf has already delayed its own narrowing. The numbers are the
    /// owner ids of the two scopes.
    pub(super) fn replace_leaf_scope(&mut self, old_number: u64, old: &ScopeView, number: u64, new: &ScopeView) {
        match new {
            ScopeView::Nobody => {}
            ScopeView::Anything => self.anything += 1,
            ScopeView::Filters(filters) => {
                for filter in filters {
                    self.forest.insert(number, filter);
                }
            }
        }
        match old {
            ScopeView::Nobody => {}
            ScopeView::Anything => self.anything -= 1,
            ScopeView::Filters(filters) => {
                for filter in filters {
                    self.forest.remove(old_number, filter);
                }
            }
        }
    }

    fn retire(&mut self, part: Part, cx: &mut Context) {
        let at = cx.now + cx.config.narrowing;
        self.retiring.push_back((at, part));
        if self.retiring.len() > MAX_RETIRING
            && let Some((_, oldest)) = self.retiring.pop_front()
        {
            self.remove(&oldest);
        }
        cx.timers.set(Timer::NarrowScope, self.retiring.front().map(|&(at, _)| at));
    }
}

impl Interests {
    /// Adds an advertisement to the scope.
    pub(crate) fn widen_scope(
        &mut self,
        number: u64,
        conjunctions: &[Conjunction],
        router: &mut Router,
        cx: &mut Context,
    ) {
        for conjunction in conjunctions {
            // Expressions are left out, because some releases cannot read them.
            self.scope.forest.insert(number, &conjunction.without_formulas());
        }
        self.announce_scope(router, cx);
    }

    /// Widens the scope for a client that publishes without an advertisement.
    pub(crate) fn widen_scope_to_anything(&mut self, router: &mut Router, cx: &mut Context) {
        self.scope.anything += 1;
        self.announce_scope(router, cx);
    }

    /// Keeps an event that no client publishes, such as a dead letter, within the scope for the rest of this run.
    pub(crate) fn keep_in_scope(&mut self, event: &Event, router: &mut Router, cx: &mut Context) {
        let scope = &mut self.scope;
        if scope.kept.iter().any(|kept| kept.as_ref().is_none_or(|it| it.matches(event))) {
            return;
        }
        let part = scope.advertisement_of(event).cloned().or_else(|| scope.absences_in(event));
        let part = part.filter(|_| scope.kept.len() < MAX_KEPT);
        scope.kept.insert(part.clone());
        let Some(conjunction) = part else { return self.widen_scope_to_anything(router, cx) };
        cx.ids.last_filter += 1;
        self.widen_scope(cx.ids.last_filter, &[conjunction], router, cx);
    }

    /// Retires an advertisement, which stays in the scope for [`Config::narrowing`](crate::Config::narrowing).
    pub(crate) fn retire_advertisement(&mut self, number: u64, conjunctions: &[Conjunction], cx: &mut Context) {
        for conjunction in conjunctions {
            self.scope.retire(Part::Advertised(number, conjunction.clone()), cx);
        }
    }

    /// Removes an advertisement immediately. Its client has published nothing, so no event in flight needs it.
    pub(crate) fn drop_advertisement(
        &mut self,
        number: u64,
        conjunctions: &[Conjunction],
        router: &mut Router,
        cx: &mut Context,
    ) {
        for conjunction in conjunctions {
            self.scope.forest.remove(number, &conjunction.without_formulas());
        }
        self.announce_scope(router, cx);
    }

    /// Retires the contribution of a client that published without an advertisement.
    pub(crate) fn retire_anything(&mut self, cx: &mut Context) {
        self.scope.retire(Part::Anything, cx);
    }

    /// Retires the scope of a departed leaf.
    pub(crate) fn retire_scope_of_leaf(&mut self, number: u64, scope: &ScopeView, cx: &mut Context) {
        match scope {
            ScopeView::Nobody => {}
            ScopeView::Anything => self.retire_anything(cx),
            ScopeView::Filters(filters) => self.retire_advertisement(number, filters, cx),
        }
    }

    /// Withdraws the retired parts that are due. Nothing is withdrawn while a leaf buffers events or a stream retains
    /// some, because other brokers would then stop announcing their interest in them.
    pub(crate) fn narrow_scope(&mut self, retains_events: bool, router: &mut Router, cx: &mut Context) {
        if retains_events || self.uplink.as_ref().is_some_and(Uplink::has_queued_events) {
            return cx.timers.set(Timer::NarrowScope, Some(cx.now + cx.config.publish_wait));
        }
        for _ in 0..NARROWING_BATCH {
            let Some((_, part)) = self.scope.retiring.pop_front_if(|(at, _)| *at <= cx.now) else { break };
            self.scope.remove(&part);
        }
        // The remaining due parts wait for a microsecond, because an input runs all timers that are due.
        let soon = cx.now + Duration::from_micros(1);
        cx.timers.set(Timer::NarrowScope, self.scope.retiring.front().map(|&(at, _)| at.max(soon)));
        self.announce_scope(router, cx);
    }

    /// Announces the scope if it has changed. The first change goes out immediately, and those soon after it together.
    pub(crate) fn announce_scope(&mut self, router: &mut Router, cx: &mut Context) {
        let present = self.scope.current(cx);
        let changed = present != self.scope.announced;
        let due = self.scope.announced_at.map_or(cx.now, |at| at + cx.config.scope_pause);
        let pending = changed && due > cx.now;
        cx.timers.set(Timer::AnnounceScope, pending.then_some(due));
        if std::mem::replace(&mut self.scope.pending, pending) != pending {
            self.view_changed();
        }
        if changed && !pending {
            self.scope.announced = present;
            self.announce_new_scope_version(router, cx);
        }
    }

    /// Sends the announced scope to all brokers under a new version.
    pub(crate) fn announce_new_scope_version(&mut self, router: &mut Router, cx: &mut Context) {
        let earlier = router.topology().scope(cx.identity.id);
        if self.view.has_all_answers() {
            self.scope.stable = Stable { part: earlier.clone(), since: self.scope.sequence };
        }
        self.scope.sequence += 1;
        self.scope.announced_at = Some(cx.now);
        let version = Version { incarnation: cx.identity.incarnation, sequence: self.scope.sequence };
        let scope = self.scope.announced.clone();
        let record = Arc::new(ScopeRecord { origin: cx.identity.id, version, scope, seal: None });
        router.set_own_scope(record.clone());
        self.scope.stable.part = self.scope.stable.part.common_part(router.topology().scope(cx.identity.id));
        if self.scope.is_nobody() {
            self.scope.last_empty_version = self.scope.sequence;
            self.clear_remote_interest(router, cx);
            // No broker has to respond to an empty scope, so an overdue one could never clear its deadline.
            self.view.response_deadlines = ResponseDeadlines::default();
        }
        router.flood(&Message::Scope(record), None, cx);
        self.announce_scope_up(cx);
        self.reset_view(router, cx);
    }
}
