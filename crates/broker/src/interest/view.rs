//! The view of what others want, and whether it is complete.
//!
//! It is complete when the present scope has been told and every reachable broker has answered it, none is still
//! starting, and none is about to become reachable (a link to it is up, or listed by its other end alone). While
//! another scope is still to be told, it can be complete for an event all the same: one within the scope that was told.
//! Who has not answered is kept up to date, broker by broker: this is asked with each publication, and much of it
//! changes with each record and each answer. Publications wait for an answer for a [while](crate::interest::deadlines), and then
//! go without it. They do not wait for a broker that joins while something may be published here, and has never
//! answered.

use super::Interests;
use crate::context::Context;
use crate::interest::deadlines::ResponseDeadlines;
use crate::routing::Router;
use crate::{BrokerId, Time};
use enroute_filter::Event;
use std::collections::BTreeSet;

/// See the module's page.
#[derive(Debug, Default)]
pub(super) struct View {
    /// The reachable brokers that have not said what they want of the present scope, or are still starting. Empty where
    /// nobody publishes, and in a leaf broker.
    silent: BTreeSet<BrokerId>,
    /// Until when publications wait for those who do not answer.
    pub(super) response_deadlines: ResponseDeadlines,
    /// None if it has to be found out anew.
    missing: Option<Missing>,
}

impl View {
    pub(super) fn silent(&self) -> impl Iterator<Item = BrokerId> {
        self.silent.iter().copied()
    }
}

/// The answers that are missing.
#[derive(Clone, Copy, Debug)]
struct Missing {
    /// Until when some of them are waited for, if any are; later there may be others.
    until: Option<Time>,
    /// Whether there are any.
    any: bool,
}

impl Interests {
    /// The reachable brokers that have not said what they want of the present scope, or are still starting, and those
    /// about to be reachable. For a leaf broker it is the uplink while it has no lease, or itself while it has none
    /// with a path.
    ///
    /// O(these), and O(all brokers) where nobody publishes: of a scope that has not been told nobody says anything.
    pub(super) fn unanswered(&self, router: &Router, cx: &Context) -> BTreeSet<BrokerId> {
        if let Some(uplink) = &self.uplink {
            let above = uplink.path().first().copied().unwrap_or(cx.identity.id);
            return if self.is_leased(cx) { BTreeSet::new() } else { BTreeSet::from([above]) };
        }
        let mut unanswered =
            if self.scope.is_nobody() { router.topology().reachable().collect() } else { self.view.silent.clone() };
        unanswered.extend(self.joining_brokers(router));
        debug_assert_eq!(unanswered, self.unanswered_by_search(router, cx));
        unanswered
    }

    /// What [`Interests::unanswered`] must be, found by looking through all.
    fn unanswered_by_search(&self, router: &Router, cx: &Context) -> BTreeSet<BrokerId> {
        let listed = router.topology().link_states().filter(|(_, is_reachable)| *is_reachable);
        let listed = listed.flat_map(|(record, _)| record.links.iter().map(|link| link.neighbour));
        let listed = listed.filter(|&broker| !router.topology().is_outsider(broker));
        let joining = router.neighbours().chain(listed);
        let joining = joining.filter(|&broker| broker != cx.identity.id && router.topology().route(broker).is_none());
        router.topology().reachable().filter(|&broker| !self.has_answered(broker, router)).chain(joining).collect()
    }

    /// Whether a broker is not starting and has answered the present scope.
    fn has_answered(&self, broker: BrokerId, router: &Router) -> bool {
        let starting = router.topology().link_state(broker).is_some_and(|record| record.starting);
        !starting && self.remote.answered(broker, self.scope.version())
    }

    /// The brokers about to be reachable; some perhaps more than once.
    fn joining_brokers(&self, router: &Router) -> impl Iterator<Item = BrokerId> {
        let linked = router.neighbours().filter(|&neighbour| router.topology().route(neighbour).is_none());
        linked.chain(router.topology().about_to_be_reachable())
    }

    /// Whether every reachable broker has said what it wants of all that may be published here.
    pub(crate) fn view_is_complete(&mut self, router: &Router, cx: &Context) -> bool {
        !self.scope.is_pending() && !self.missing_answers(router, cx).any
    }

    /// Whether every reachable broker has said whether it wants an event.
    pub(crate) fn view_is_complete_for(&mut self, event: &Event, router: &Router, cx: &Context) -> bool {
        self.is_scope_announced_for(event, router, cx) && !self.missing_answers(router, cx).any
    }

    /// Whether an event waits neither for a scope to be told nor for any answer.
    pub(crate) fn may_publish_now(&mut self, event: &Event, router: &Router, cx: &Context) -> bool {
        self.is_scope_announced_for(event, router, cx) && !self.waits_for_answers(router, cx)
    }

    /// Whether a broker has said what it wants of all that may be published here; if that is nothing, it need not.
    pub(crate) fn knows_interest_of(&self, broker: BrokerId, router: &Router) -> bool {
        !self.scope.is_pending() && (self.scope.is_nobody() || self.has_answered(broker, router))
    }

    /// Whether others know that an event may be published here: it is within the scope that was told, or that is the
    /// present one.
    pub(crate) fn is_scope_announced_for(&self, event: &Event, router: &Router, cx: &Context) -> bool {
        !self.scope.is_pending() || router.has_event_in_scope(event, cx)
    }

    /// Whether answers to the scope that was told are waited for.
    pub(crate) fn waits_for_answers(&mut self, router: &Router, cx: &Context) -> bool {
        self.answers_awaited_until(router, cx).is_some()
    }

    /// Until when answers to the scope that was told are waited for, if they are; after that it is to be asked again.
    pub(crate) fn answers_awaited_until(&mut self, router: &Router, cx: &Context) -> Option<Time> {
        self.missing_answers(router, cx).until
    }

    #[inline]
    fn missing_answers(&mut self, router: &Router, cx: &Context) -> Missing {
        match self.view.missing {
            Some(missing) if missing.until.is_none_or(|until| until > cx.now) => missing,
            Some(_) | None => self.recompute_missing_answers(router, cx),
        }
    }

    #[cold]
    fn recompute_missing_answers(&mut self, router: &Router, cx: &Context) -> Missing {
        let any = router.is_starting() || !self.is_all_answered(router, cx);
        // Of what nobody publishes here nobody is asked; an event comes all the same if a leaf below has kept it for
        // long.
        let until = match any && !self.scope.is_nobody() {
            _ if router.is_starting() => Some(cx.now + cx.config.starting),
            true => self.first_awaited(router, cx),
            false => None,
        };
        let missing = Missing { until, any };
        self.view.missing = Some(missing);
        missing
    }

    /// Until when one of those is waited for who have not answered, if any is. A leaf broker without a path to the core
    /// goes on without one.
    fn first_awaited(&mut self, router: &Router, cx: &Context) -> Option<Time> {
        let (now, end) = (cx.now, cx.now + cx.config.publish_wait);
        let mut joining: Vec<BrokerId> = self.joining_brokers(router).collect();
        joining.extend(self.uplink.as_ref().and_then(|uplink| uplink.path().first()));
        let View { silent, response_deadlines, .. } = &mut self.view;
        let joining = joining.into_iter().map(|broker| response_deadlines.wait_for(broker, now, end)).max();
        let mut awaited =
            joining.into_iter().chain(silent.iter().map(|&broker| response_deadlines.wait_for(broker, now, end)));
        awaited.find(|&until| until > now)
    }

    /// Whether nobody is unanswered.
    fn is_all_answered(&self, router: &Router, cx: &Context) -> bool {
        if self.uplink.is_some() {
            return self.is_leased(cx);
        }
        let silent = match self.scope.is_nobody() {
            true => router.topology().reachable().next().is_some(),
            false => !self.view.silent.is_empty(),
        };
        let all = !silent && self.joining_brokers(router).next().is_none();
        debug_assert_eq!(all, self.unanswered(router, cx).is_empty());
        all
    }

    /// Something has changed that the completeness of the view depends on, but no broker's answer.
    pub(crate) fn view_changed(&mut self) {
        self.view.missing = None;
        self.unsettled.view = true;
    }

    /// A broker is linked, or others speak of it. If it is a stranger, and what may be published here has been told,
    /// then nothing that its clients want is in force before it is known here: publications do not wait for it.
    pub(crate) fn note_newcomer(&mut self, broker: BrokerId, router: &Router, cx: &Context) {
        if self.tracks_silent_brokers() && !router.is_starting() && !self.scope.is_pending() {
            self.view.response_deadlines.note_newcomer(broker, cx.now);
        }
    }

    /// A broker's answer, or whether it can be reached or is starting, may have changed.
    pub(crate) fn view_changed_by(&mut self, broker: BrokerId, router: &Router, cx: &Context) {
        let answered = self.has_answered(broker, router);
        if answered {
            self.view.response_deadlines.answered(broker);
        }
        if self.tracks_silent_brokers() && router.topology().route(broker).is_some() && !answered {
            self.view.silent.insert(broker);
            self.view.response_deadlines.wait_for(broker, cx.now, cx.now + cx.config.publish_wait);
        } else {
            self.view.silent.remove(&broker);
        }

        self.view_changed();
    }

    /// The own scope is another one: all have to answer.
    pub(crate) fn reset_view(&mut self, router: &Router, cx: &Context) {
        self.view.silent.clear();
        if self.tracks_silent_brokers() {
            self.view.silent =
                router.topology().reachable().filter(|&broker| !self.has_answered(broker, router)).collect();
            let (now, end) = (cx.now, cx.now + cx.config.publish_wait);
            self.view.silent.iter().for_each(|&broker| _ = self.view.response_deadlines.wait_for(broker, now, end));
        }
        self.view_changed();
    }

    fn tracks_silent_brokers(&self) -> bool {
        self.uplink.is_none() && !self.scope.is_nobody()
    }
}
