//! The sources of the events for one client.
//!
//! A persistent session reads one ordered queue. A clean session has plain subscriptions instead, which need no writes
//! to the log. Retained messages come first, so that none follows a newer message of its topic.

use super::connection::CloseReason;
use super::overtaken::Overtaken;
use super::retained::Lookup;
use super::session::Session;
use super::shared::{Messages, Ticket};
use enroute_client_core::{Client, Delivery, SessionEvent};
use enroute_filter::Event;
use enroute_types::EventId;
use futures::future::{pending, poll_fn};
use futures::{FutureExt, StreamExt};
use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

/// The sources of one connection.
#[derive(Default)]
pub(super) struct Feed {
    /// The connection's own broker client. A clean session connects it on the first subscription.
    pub(super) client: Option<Client>,
    /// The stored session, if it holds the subscriptions.
    queue: Option<Arc<Session>>,
    retained: VecDeque<RetainedFor>,
    pub(super) overtaken: Overtaken,
    /// The shared subscriptions, by number. They take turns.
    shares: VecDeque<(u32, Messages)>,
    /// Whether the shared subscriptions are asked before the others next time.
    is_shares_turn: bool,
}

/// The retained messages that a new subscription has yet to receive.
struct RetainedFor {
    number: u32,
    lookup: Lookup,
    page: VecDeque<Event>,
}

/// An event for the client.
#[derive(Debug)]
pub(super) struct Arrival {
    pub(super) event: Event,
    pub(super) cause: Cause,
}

/// The reason why an event is sent.
#[derive(Debug)]
pub(super) enum Cause {
    /// It has this id, and matches the plain subscriptions with these names.
    Live(EventId, Arc<[Arc<str>]>),
    /// It is next in the session's queue. Only a stored event has a sequence number.
    Queued { sequence: Option<u64>, age: Duration, is_durable: bool, is_redelivery: bool },
    /// It is retained, and the subscription with this number is new.
    Retained(u32),
    /// The group of the subscription with this number has chosen this client.
    Shared(u32, Option<Ticket>),
}

impl Feed {
    pub(super) fn new(client: Option<Client>, queue: Option<Arc<Session>>) -> Feed {
        Feed { client, queue, ..Feed::default() }
    }

    pub(super) fn add_retained(&mut self, number: u32, lookup: Lookup) {
        self.retained.push_back(RetainedFor { number, lookup, page: VecDeque::new() });
    }

    pub(super) fn add_share(&mut self, number: u32, messages: Messages) {
        self.remove_share(number);
        self.shares.push_back((number, messages));
    }

    pub(super) fn remove_retained(&mut self, number: u32) {
        self.retained.retain(|retained| retained.number != number);
    }

    pub(super) fn remove_share(&mut self, number: u32) {
        self.shares.retain(|(other, _)| *other != number);
    }

    /// Returns the subscriptions that may not have received all their retained messages, each with its time.
    pub(super) fn awaiting_retained(&self) -> impl Iterator<Item = (u32, i64)> {
        self.retained.iter().map(|retained| (retained.number, retained.lookup.subscribed_at()))
    }

    /// Returns the next event, if one is available.
    pub(super) fn try_next(&mut self) -> Option<Result<Arrival, CloseReason>> {
        if let Some(RetainedFor { number, page, .. }) = self.retained.front_mut() {
            return page.pop_front().map(|event| Ok(Arrival { event, cause: Cause::Retained(*number) }));
        }
        self.is_shares_turn = !self.is_shares_turn && !self.shares.is_empty();
        if self.is_shares_turn
            && let Some(arrival) = poll_fn(|context| poll_shares(&mut self.shares, context)).now_or_never()
        {
            return Some(Ok(arrival));
        }
        match &self.queue {
            Some(queue) => queue.try_next(),
            None => self.client.as_ref()?.try_next().map(live),
        }
    }

    /// Waits for the next event. Cancel safe.
    pub(super) async fn next(&mut self) -> Result<Arrival, CloseReason> {
        while let Some(RetainedFor { number, lookup, page }) = self.retained.front_mut() {
            if let Some(event) = page.pop_front() {
                return Ok(Arrival { event, cause: Cause::Retained(*number) });
            }
            match Box::pin(lookup.next_page()).await {
                Ok(Some(events)) => *page = events.into(),
                end => {
                    if let Err(error) = end {
                        tracing::warn!(%error, "cannot read the retained messages for an MQTT subscription");
                    }
                    self.retained.pop_front();
                    if self.retained.is_empty() {
                        self.retained.shrink_to_fit();
                    }
                }
            }
        }
        let Feed { queue, client, shares, .. } = self;
        let own = async {
            match (queue, client) {
                (Some(queue), _) => queue.next().await,
                (None, Some(client)) => client.next().await.map_or(Err(CloseReason::Stopping), live),
                (None, None) => pending().await,
            }
        };
        tokio::select! {
            biased;
            arrival = poll_fn(|context| poll_shares(shares, context)) => Ok(arrival),
            arrival = own => arrival,
        }
    }
}

fn poll_shares(shares: &mut VecDeque<(u32, Messages)>, context: &mut Context<'_>) -> Poll<Arrival> {
    for _ in 0..shares.len() {
        shares.rotate_left(1);
        let (number, messages) = &mut shares[0];
        if let Poll::Ready(Some((event, ticket))) = messages.poll_next_unpin(context) {
            return Poll::Ready(Arrival { event, cause: Cause::Shared(*number, ticket) });
        }
    }
    Poll::Pending
}

fn live(delivery: Delivery) -> Result<Arrival, CloseReason> {
    Ok(Arrival { event: delivery.event, cause: Cause::Live(delivery.id, delivery.subscriptions) })
}

pub(super) fn queued(event: SessionEvent) -> Result<Arrival, CloseReason> {
    let SessionEvent::Message(message) = event else { return Err(event.into()) };
    let (is_durable, is_redelivery) = (message.is_durable, message.is_redelivery);
    let cause = Cause::Queued { sequence: message.sequence, age: message.age, is_durable, is_redelivery };
    Ok(Arrival { event: message.event, cause })
}
