//! The publications that cannot go out yet.
//!
//! Publications wait in order while the view of the remote interest is incomplete for the first of them. After
//! [`Config::publish_wait`](crate::Config::publish_wait) a publication goes out anyway, and its receipt says so. The
//! brokers that it waited for are not awaited again until they respond. A pending scope announcement is always awaited,
//! because its delay is short. A client's event that needs no answer does not wait behind those of other publishers.
//!
//! A leaf cannot buffer a request like an event, because the request's id names the core broker that the replies go to.
//! A request therefore waits before it is published, while the leaf looks for a path to the core.

use super::Publisher;
use crate::broker::Broker;
use crate::context::{Timer, stretch};
use crate::overlay::interest::{Network, Uplink, answer_deadline};
use crate::{ClientId, EventId, Refusal, Time};
use enroute_filter::Event;
use std::collections::BTreeSet;
use std::time::Duration;

impl Broker {
    pub(super) fn publish_when_complete(&mut self, publisher: Publisher, event: Event) -> Result<(), Refusal> {
        // The events of one leaf can arrive on several links, so they never overtake.
        let client = match publisher {
            Publisher::Client(client, _) | Publisher::Request(client, ..) => Some(client),
            Publisher::Leaf(_) => None,
        };
        let is_next = self.waiting.is_empty() || client.is_some_and(|it| self.overtaking.allows(it));
        if is_next && self.net.interest.may_publish_now(&event, &self.net.router, &self.net.cx) {
            self.publish_or_hold(publisher, &event);
            return Ok(());
        }
        self.waiting.push_until(publisher, &event, answer_deadline(&self.net.cx), &self.net.cx.config)?;
        self.overtaking.exclude(client);
        self.schedule_publish_deadline();
        Ok(())
    }

    #[inline]
    fn publish_or_hold(&mut self, publisher: Publisher, event: &Event) {
        if !matches!(publisher, Publisher::Request(..)) || !self.hold_request(publisher, event) {
            self.publish(publisher, event);
        }
    }

    /// Queues a request at a leaf without a path to the core, and returns whether it did. A leaf that is offline does
    /// not delay a request that has a local responder.
    #[cold]
    fn hold_request(&mut self, publisher: Publisher, event: &Event) -> bool {
        let Broker { net, local, held_requests, .. } = self;
        let Some(uplink) = net.interest.uplink.as_ref().filter(|uplink| uplink.path().is_empty()) else { return false };
        let until = net.cx.now + net.cx.config.subscribe_wait;
        let is_held = (uplink.waits_for_path()
            || !(local.clients.has_recipient(event, net) || local.groups.matches_any(event)))
            && held_requests.push_until(publisher, event, until, &net.cx.config).is_ok();
        self.schedule_publish_deadline();
        is_held
    }

    /// The time at which the oldest held request stops waiting. An attachment in progress adds its round trips.
    fn held_request_deadline(&self) -> Option<Time> {
        Some(self.held_requests.deadline()? + stretch(Duration::ZERO, self.net.uplink_round_trip()))
    }

    /// Publishes the held requests if there is a path to the core, and otherwise those that have timed out.
    fn release_requests(&mut self) {
        let has_path = self.net.interest.uplink.as_ref().is_some_and(|uplink| !uplink.path().is_empty());
        while let Some((event, _)) = self.held_requests.front()
            && (has_path || self.held_request_deadline().is_some_and(|deadline| deadline <= self.net.cx.now))
            && let Some(publisher) = self.held_requests.pop()
        {
            if !has_path || self.publish_when_complete(publisher, event.clone()).is_err() {
                self.publish(publisher, &event);
            }
        }
    }

    pub(crate) fn schedule_publish_deadline(&mut self) {
        let waiting = self.waiting.deadline();
        let held = self.held_request_deadline();
        let Network { cx, interest, router } = &mut self.net;
        let has_buffered_events =
            interest.uplink.as_ref().is_some_and(|uplink| uplink.parent().is_some() && uplink.has_queued_events());
        let awaited =
            if waiting.is_some() || has_buffered_events { interest.answers_awaited_until(router, cx) } else { None };
        cx.timers.set(Timer::PublishDeadline, waiting.into_iter().chain(awaited).chain(held).min());
    }

    /// The ids of the events that wait here on their way up, and that a crash would lose. Events from leaves that wait
    /// for a complete view come first, then those buffered for an uplink. Local publications without a receipt are not
    /// included.
    pub fn waiting_to_go_up(&self) -> impl Iterator<Item = EventId> {
        let from_below = self.waiting.publishers().filter_map(|publisher| match publisher {
            Publisher::Client(..) | Publisher::Request(..) => None,
            Publisher::Leaf(from) => Some(from.id),
        });
        from_below.chain(self.net.interest.uplink.iter().flat_map(Uplink::queued_events))
    }

    /// Publishes the waiting events whose view is complete or whose timeout has expired.
    pub(crate) fn publish_waiting(&mut self) {
        if self.waiting.is_empty() && self.net.interest.uplink.is_none() {
            return;
        }
        // Buffered events have been published once already, so a scope that contains them has been announced.
        if !self.net.interest.waits_for_answers(&self.net.router, &self.net.cx) {
            self.net.interest.send_queued(&mut self.net.cx);
        }
        while let Some((event, deadline)) = self.waiting.front() {
            if self.net.cx.now < deadline && !self.net.interest.may_publish_now(&event, &self.net.router, &self.net.cx)
            {
                break;
            }
            let Some(publisher) = self.waiting.pop() else { break };
            self.publish_or_hold(publisher, &event);
        }
        if self.waiting.is_empty() {
            self.overtaking = Overtaking::default();
        }
        self.release_requests();
        self.schedule_publish_deadline();
    }
}

/// The clients whose events may pass the waiting publications. It starts afresh when none is left.
#[derive(Debug)]
pub(crate) enum Overtaking {
    AllExcept(BTreeSet<ClientId>),
    /// A waiting client has disconnected, and may return under another id.
    Disabled,
}

impl Default for Overtaking {
    fn default() -> Overtaking {
        Overtaking::AllExcept(BTreeSet::new())
    }
}

impl Overtaking {
    fn allows(&self, client: ClientId) -> bool {
        matches!(self, Overtaking::AllExcept(waiting) if !waiting.contains(&client))
    }

    pub(super) fn exclude(&mut self, client: Option<ClientId>) {
        if let Overtaking::AllExcept(waiting) = self {
            waiting.extend(client);
        }
    }

    pub(crate) fn on_disconnected(&mut self, client: ClientId) {
        if !self.allows(client) {
            *self = Overtaking::Disabled;
        }
    }
}
