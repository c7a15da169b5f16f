//! Tracks whether this broker's view of the remote interest is complete.
//!
//! The view is complete when the current scope has been announced and every reachable broker has answered it. Also, no
//! broker may be starting or joining. A broker is joining if a link to it is up, or is listed only by the other end.
//! While a new scope is pending, the view can still be complete for an event within the announced scope. While its
//! answers are missing, the view can be complete for the **stable** part, which the earlier scopes had too.
//!
//! Every publication checks the view, so the set of silent brokers is maintained incrementally. Publications wait for a
//! silent broker until its [deadline](crate::overlay::interest::deadlines), and then go out without its answer. They do not wait
//! for a broker that has never answered and joins while this one has a scope.

use super::Interests;
use super::deadlines::ResponseDeadlines;
use crate::context::{Context, stretch};
use crate::overlay::routing::Router;
use crate::{BrokerId, Time};
use enroute_filter::Event;
use std::collections::BTreeSet;

/// See the [module documentation](self).
#[derive(Debug, Default)]
pub(super) struct View {
    /// The reachable brokers that have not answered the current scope or are still starting. It is empty at a leaf, and
    /// while the scope is empty.
    silent: BTreeSet<BrokerId>,
    /// The silent brokers whose filters are not known for the stable part of the scope either.
    unknown: BTreeSet<BrokerId>,
    /// Limits how long publications wait for each silent broker.
    pub(super) response_deadlines: ResponseDeadlines,
    /// A cached result, or `None` if it must be recomputed.
    missing: Option<Missing>,
}

impl View {
    /// Whether all reachable brokers have answered the current scope.
    pub(super) fn has_all_answers(&self) -> bool {
        self.silent.is_empty()
    }
}

/// The time until which an answer that is requested now is awaited.
pub(crate) fn answer_deadline(cx: &Context) -> Time {
    cx.now + stretch(cx.config.publish_wait, cx.round_trips.across_core())
}

/// A summary of the missing answers.
#[derive(Clone, Copy, Debug)]
struct Missing {
    /// The deadline of one broker that is still awaited. After that time, others may still be.
    until: Option<Time>,
    /// Whether any answer is missing.
    any: bool,
}

impl Interests {
    /// The reachable brokers that have not answered the current scope or are still starting, and the joining ones. For
    /// a leaf without a lease, this is its parent, or the leaf itself if it has no path.
    ///
    /// This takes time proportional to the result. With an empty scope, which no broker answers, that is all brokers.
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

    /// A slow reference implementation of [`Interests::unanswered`].
    fn unanswered_by_search(&self, router: &Router, cx: &Context) -> BTreeSet<BrokerId> {
        let listed = router.topology().link_states().filter(|(_, is_reachable)| *is_reachable);
        let listed = listed.flat_map(|(record, _)| record.links.iter().map(|link| link.neighbour));
        let listed = listed.filter(|&broker| !router.topology().is_outsider(broker));
        let joining = router.neighbours().chain(listed);
        let joining = joining.filter(|&broker| broker != cx.identity.id && router.topology().route(broker).is_none());
        router.topology().reachable().filter(|&broker| !self.has_answered(broker, router)).chain(joining).collect()
    }

    /// Whether a broker has finished starting and has answered the current scope.
    pub(super) fn has_answered(&self, broker: BrokerId, router: &Router) -> bool {
        let starting = router.topology().link_state(broker).is_some_and(|record| record.starting);
        !starting && self.remote.answered(broker, self.scope.version())
    }

    /// Whether a broker has answered one of the scopes that have had the stable part.
    pub(super) fn has_answered_stable_part(&self, broker: BrokerId, router: &Router) -> bool {
        let starting = router.topology().link_state(broker).is_some_and(|record| record.starting);
        !starting && self.remote.has_answered_since(broker, self.scope.stable.since)
    }

    /// The reachable brokers that have not announced their interest in an event of the announced scope.
    pub(crate) fn silent_for(&self, event: &Event) -> impl Iterator<Item = BrokerId> {
        let is_stable = !self.view.silent.is_empty() && self.scope.stable.part.contains(event);
        if is_stable { &self.view.unknown } else { &self.view.silent }.iter().copied()
    }

    /// Whether the missing answers concern only new parts of the scope, and an event is in none of those.
    #[cold]
    fn needs_no_answer(&self, event: &Event, router: &Router) -> bool {
        let is_settled = self.tracks_silent_brokers() && !router.is_starting() && self.view.unknown.is_empty();
        is_settled && self.joining_brokers(router).next().is_none() && self.scope.stable.part.contains(event)
    }

    /// The brokers that are about to become reachable, possibly with repetitions.
    fn joining_brokers(&self, router: &Router) -> impl Iterator<Item = BrokerId> {
        let linked = router.neighbours().filter(|&neighbour| router.topology().route(neighbour).is_none());
        linked.chain(router.topology().about_to_be_reachable())
    }

    /// Whether every reachable broker has announced its interest for the current scope.
    pub(crate) fn view_is_complete(&mut self, router: &Router, cx: &Context) -> bool {
        !self.scope.is_pending() && !self.missing_answers(router, cx).any
    }

    /// Whether the view is complete, or the scope is empty so that no answer is needed. A broker that is starting is
    /// not synchronized, and neither is a leaf without a path.
    ///
    /// Leases and publishers need [`Interests::view_is_complete`], because an empty scope tells them no interest.
    pub(crate) fn is_synchronized(&self, router: &Router, cx: &Context) -> bool {
        if self.scope.is_pending() || router.is_starting() {
            return false;
        }
        match (&self.uplink, self.scope.is_nobody()) {
            (Some(uplink), true) => !uplink.path().is_empty(),
            (None, true) => true,
            (_, false) => self.is_all_answered(router, cx),
        }
    }

    /// Whether every reachable broker has announced its interest for a scope that contains this event.
    pub(crate) fn view_is_complete_for(&mut self, event: &Event, router: &Router, cx: &Context) -> bool {
        self.is_scope_announced_for(event, router, cx)
            && (!self.missing_answers(router, cx).any || self.needs_no_answer(event, router))
    }

    /// Whether an event has to wait neither for a scope announcement nor for an answer.
    pub(crate) fn may_publish_now(&mut self, event: &Event, router: &Router, cx: &Context) -> bool {
        self.is_scope_announced_for(event, router, cx)
            && (!self.waits_for_answers(router, cx) || self.needs_no_answer(event, router))
    }

    /// Whether a broker has announced its interest for the current scope. An empty scope needs no answer.
    pub(crate) fn knows_interest_of(&self, broker: BrokerId, router: &Router) -> bool {
        !self.scope.is_pending() && (self.scope.is_nobody() || self.has_answered(broker, router))
    }

    /// Whether the announced scope is current or contains this event.
    pub(crate) fn is_scope_announced_for(&self, event: &Event, router: &Router, cx: &Context) -> bool {
        !self.scope.is_pending() || router.has_event_in_scope(event, cx)
    }

    /// Whether any answer to the announced scope is still awaited.
    pub(crate) fn waits_for_answers(&mut self, router: &Router, cx: &Context) -> bool {
        self.answers_awaited_until(router, cx).is_some()
    }

    /// The time at which to check again, if any answer to the announced scope is still awaited.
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
        // An empty scope gets no answers, so none are awaited. An event that a leaf has buffered for long can still
        // arrive.
        let until = match any && !self.scope.is_nobody() {
            _ if router.is_starting() => Some(cx.now + cx.config.starting),
            true => self.first_awaited(router, cx),
            false => None,
        };
        let missing = Missing { until, any };
        self.view.missing = Some(missing);
        missing
    }

    /// The deadline of one silent or joining broker that is not overdue. A leaf without a path waits for no broker.
    fn first_awaited(&mut self, router: &Router, cx: &Context) -> Option<Time> {
        let now = cx.now;
        let end = answer_deadline(cx);
        let mut joining: Vec<BrokerId> = self.joining_brokers(router).collect();
        joining.extend(self.uplink.as_ref().and_then(|uplink| uplink.path().first()));
        let View { silent, response_deadlines, .. } = &mut self.view;
        let joining = joining.into_iter().map(|broker| response_deadlines.wait_for(broker, now, end)).max();
        let mut awaited =
            joining.into_iter().chain(silent.iter().map(|&broker| response_deadlines.wait_for(broker, now, end)));
        awaited.find(|&until| until > now)
    }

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

    /// Invalidates the cached result after a change other than a broker's answer.
    pub(crate) fn view_changed(&mut self) {
        self.view.missing = None;
        self.unsettled.view = true;
    }

    /// Notes a broker that is linked or appears in a link state. Publications do not wait for a newcomer if the scope
    /// has been announced, because none of its subscriptions is confirmed before this broker knows it.
    pub(crate) fn note_newcomer(&mut self, broker: BrokerId, router: &Router, cx: &Context) {
        if self.tracks_silent_brokers() && !router.is_starting() && !self.scope.is_pending() {
            self.view.response_deadlines.note_newcomer(broker, cx.now);
        }
    }

    /// Updates the view after a broker's answer, reachability or start phase may have changed.
    pub(crate) fn view_changed_by(&mut self, broker: BrokerId, router: &Router, cx: &Context) {
        if router.topology().route(broker).is_none() {
            self.remote.answering.remove(&broker);
        } else {
            self.forget_absent(broker);
        }
        let answered = self.has_answered(broker, router);
        if answered {
            self.view.response_deadlines.answered(broker);
        }
        if self.tracks_silent_brokers() && router.topology().route(broker).is_some() && !answered {
            self.view.silent.insert(broker);
            self.view.response_deadlines.wait_for(broker, cx.now, answer_deadline(cx));
        } else {
            self.view.silent.remove(&broker);
        }
        if self.view.silent.contains(&broker) && !self.has_answered_stable_part(broker, router) {
            self.view.unknown.insert(broker);
        } else {
            self.view.unknown.remove(&broker);
        }
        self.view_changed();
    }

    /// Rebuilds the set of silent brokers, for example after the scope has changed.
    pub(crate) fn reset_view(&mut self, router: &Router, cx: &Context) {
        self.view.silent.clear();
        if self.tracks_silent_brokers() {
            self.view.silent =
                router.topology().reachable().filter(|&broker| !self.has_answered(broker, router)).collect();
            let end = answer_deadline(cx);
            for &broker in &self.view.silent {
                self.view.response_deadlines.wait_for(broker, cx.now, end);
            }
        }
        let unknown = self.view.silent.iter().filter(|broker| !self.has_answered_stable_part(**broker, router));
        self.view.unknown = unknown.copied().collect();
        self.view_changed();
    }

    fn tracks_silent_brokers(&self) -> bool {
        self.uplink.is_none() && !self.scope.is_nobody()
    }
}
