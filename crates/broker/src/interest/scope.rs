//! The own scope: what the clients here, and the leaves below, may publish. It grows at once and shrinks late, since
//! every change makes all other brokers answer. For the same reason changes that follow soon after one that was told
//! are told together; until then the view of what others want is complete at most for events within the scope that was
//! told. What a client withdraws that has published nothing leaves the scope at once.

use super::Interests;
use crate::context::Context;
use crate::context::Timer;
use crate::interest::deadlines::ResponseDeadlines;
use crate::interest::uplink::Uplink;
use crate::routing::Router;
use crate::routing::ScopeView;
use crate::routing::{MAX_SCOPE_BYTES, MAX_SCOPE_FILTERS};
use crate::{AnnouncedFilter, Message, Scope, ScopeRecord, Time, Version};
use enroute_covering::Forest;
use enroute_filter::Conjunction;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

/// Parts of the scope that may wait to be given up; beyond, the oldest go early.
const MAX_RETIRING: usize = 65_536;

/// Parts that are given up together, so that nobody waits long.
const NARROWING_BATCH: usize = 256;

/// Something that widens the scope.
#[derive(Debug)]
enum Part {
    /// An advertised conjunction, under the number of its advertisement.
    Advertised(u64, Conjunction),
    /// A client that publishes without having advertised.
    Anything,
}

/// The own scope and what it is made of.
#[derive(Debug, Default)]
pub(crate) struct OwnScope {
    forest: Forest,
    /// Clients that publish without having advertised, and those that did until lately.
    anything: usize,
    retiring: VecDeque<(Time, Part)>,
    /// What is told.
    announced: Scope,
    sequence: u64,
    /// When it was last told.
    announced_at: Option<Time>,
    /// Whether it has changed since and is still to be told.
    pending: bool,
    /// The sequence of the last scope with which all was forgotten that others want, as nobody published any more.
    last_empty_version: u64,
}

impl OwnScope {
    /// The sequence of the scope record that is told.
    pub(crate) fn version(&self) -> u64 {
        self.sequence
    }

    /// Whether somebody publishes.
    pub(crate) fn is_nobody(&self) -> bool {
        self.announced == Scope::Nobody
    }

    /// Whether what others want of a version of the scope has been forgotten since. What is still under way of that,
    /// wholes and changes, says nothing any more: a scope that came later is answered with a whole of its own.
    pub(crate) fn is_obsolete(&self, version: u64) -> bool {
        version < self.last_empty_version
    }

    /// Whether others have still to be told the scope as it is now, wider or narrower than what they know.
    pub(crate) fn is_pending(&self) -> bool {
        self.pending
    }

    /// The scope that is told.
    pub(crate) fn announced(&self) -> &Scope {
        &self.announced
    }

    fn current(&self) -> Scope {
        // Asked first, as collecting the roots costs a walk through the forest.
        if self.anything > 0 || self.forest.root_count() > MAX_SCOPE_FILTERS {
            return Scope::Anything;
        }
        let roots: Vec<AnnouncedFilter> = self.forest.roots().map(AnnouncedFilter::of).collect();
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
}

/// The filters of a scope, each with its number.
fn filters_of((number, scope): (u64, &ScopeView)) -> impl Iterator<Item = (u64, &Conjunction)> {
    let filters: &[Conjunction] = match scope {
        ScopeView::Nobody | ScopeView::Anything => &[],
        ScopeView::Filters(filters) => filters,
    };
    filters.iter().map(move |filter| (number, filter))
}

impl OwnScope {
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
    /// A client advertises under a new number.
    pub(crate) fn widen_scope(
        &mut self,
        number: u64,
        conjunctions: &[Conjunction],
        router: &mut Router,
        cx: &mut Context,
    ) {
        for conjunction in conjunctions {
            // Others are told more than is published, as not all of them know formulas.
            self.scope.forest.insert(number, &conjunction.without_formulas());
        }
        self.announce_scope(router, cx);
    }

    /// A client publishes without having advertised.
    pub(crate) fn widen_scope_to_anything(&mut self, router: &mut Router, cx: &mut Context) {
        self.scope.anything += 1;
        self.announce_scope(router, cx);
    }

    /// An advertisement is gone; the scope keeps it for a while.
    pub(crate) fn retire_advertisement(&mut self, number: u64, conjunctions: &[Conjunction], cx: &mut Context) {
        for conjunction in conjunctions {
            self.scope.retire(Part::Advertised(number, conjunction.clone()), cx);
        }
    }

    /// An advertisement is withdrawn whose client has published nothing: no event under way needs it.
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

    /// A client that published without having advertised is gone, or has advertised now.
    pub(crate) fn retire_anything(&mut self, cx: &mut Context) {
        self.scope.retire(Part::Anything, cx);
    }

    /// A leaf has another scope, which stands under another number. It has waited with what it does not need any more.
    pub(crate) fn replace_scope_of_leaf(
        &mut self,
        old: (u64, &ScopeView),
        new: (u64, &ScopeView),
        router: &mut Router,
        cx: &mut Context,
    ) {
        for (number, conjunction) in filters_of(new) {
            self.scope.forest.insert(number, conjunction);
        }
        for (number, conjunction) in filters_of(old) {
            self.scope.forest.remove(number, conjunction);
        }
        self.scope.anything += usize::from(*new.1 == ScopeView::Anything);
        self.scope.anything -= usize::from(*old.1 == ScopeView::Anything);
        self.announce_scope(router, cx);
    }

    /// A leaf is gone; its scope is kept for a while.
    pub(crate) fn retire_scope_of_leaf(&mut self, number: u64, scope: &ScopeView, cx: &mut Context) {
        match scope {
            ScopeView::Nobody => {}
            ScopeView::Anything => self.retire_anything(cx),
            ScopeView::Filters(filters) => self.retire_advertisement(number, filters, cx),
        }
    }

    /// Gives up the parts of the scope that have not been needed for long enough. A leaf broker needs them all as long
    /// as it keeps events, and any broker while it keeps some for readers: others would say nothing of what they want of
    /// these.
    pub(crate) fn on_narrow(&mut self, retains_events: bool, router: &mut Router, cx: &mut Context) {
        if retains_events || self.uplink.as_ref().is_some_and(Uplink::has_queued_events) {
            return cx.timers.set(Timer::NarrowScope, Some(cx.now + cx.config.publish_wait));
        }
        for _ in 0..NARROWING_BATCH {
            let Some((_, part)) = self.scope.retiring.pop_front_if(|(at, _)| *at <= cx.now) else { break };
            self.scope.remove(&part);
        }
        // What is left of those that are due is not given up in this moment, which lasts until all that is due has been done.
        let soon = cx.now + Duration::from_micros(1);
        cx.timers.set(Timer::NarrowScope, self.scope.retiring.front().map(|&(at, _)| at.max(soon)));
        self.announce_scope(router, cx);
    }

    /// Tells the scope if it is another one: a first change at once, those that follow soon after together.
    pub(crate) fn announce_scope(&mut self, router: &mut Router, cx: &mut Context) {
        let present = self.scope.current();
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

    /// Tells the own scope to all, under a new version.
    pub(crate) fn announce_new_scope_version(&mut self, router: &mut Router, cx: &mut Context) {
        self.scope.sequence += 1;
        self.scope.announced_at = Some(cx.now);
        let version = Version { incarnation: cx.identity.incarnation, sequence: self.scope.sequence };
        let scope = self.scope.announced.clone();
        let record = Arc::new(ScopeRecord { origin: cx.identity.id, version, scope, seal: None });
        router.set_own_scope(record.clone());
        if self.scope.is_nobody() {
            self.scope.last_empty_version = self.scope.sequence;
            self.clear_remote_interest(router, cx);
            // Nobody need answer any more, so that nobody can show to be back.
            self.view.response_deadlines = ResponseDeadlines::default();
        }
        router.flood(&Message::Scope(record), None, cx);
        self.announce_scope_up(cx);
        self.reset_view(router, cx);
    }
}
