//! SUBSCRIBE and UNSUBSCRIBE. SUBACK is sent once the subscription has reached all brokers, or after a few seconds.
//! If that takes long, other packets are processed meanwhile.

use super::connection::{CloseReason, Connection};
use super::migrate;
use super::packet::{
    Malformed, Packet, QoS, Reason, RetainHandling, Subscribe, SubscribeAck, SubscribeAckReason, Unsubscribe,
    UnsubscribeAck, UnsubscribeAckReason,
};
use super::shared::{self, Member, Messages};
use super::stored::{self, SubscriptionEntry};
use super::subscription::{Refused, SHARED, Selection, Subscription, filters};
use crate::task::spawn;
use enroute_client_core::{Client, ClientError, SessionChange, SessionEntry};
use enroute_filter::Filter;
use enroute_types::{Command, Refusal, RejectionKind};
use futures::future::{BoxFuture, join, join_all, try_join_all};
use futures::{FutureExt, StreamExt, TryFutureExt};
use std::num::NonZeroU16;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout, timeout_at};

/// Maximum wait for a subscription to propagate. Some clients give up after ten seconds.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum time that a PUBLISH waits for the requests before it.
const ORDERING_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum time that CONNACK waits for the groups of a resumed session.
const RESUME_TIMEOUT: Duration = Duration::from_secs(1);

/// The broker's answer to a subscription. That for a shared one has the name of its queue, and its messages.
type Placement = Result<Option<(String, Messages)>, ClientError>;

/// The outcome of a request to the broker.
pub(super) enum Outcome {
    Subscribed(NonZeroU16, Vec<Result<Attempt, Refused>>),
    /// Subscriptions of a resumed session, by number.
    Resumed(Vec<(u32, Placement)>),
    Unsubscribed(Result<UnsubscribeAck, ClientError>),
}

/// One topic filter of a SUBSCRIBE packet, with the broker's answer.
pub(super) struct Attempt {
    number: u32,
    /// The subscription that this one replaces.
    previous: Option<Subscription>,
    retain_handling: RetainHandling,
    placement: Placement,
}

impl Connection {
    pub(super) async fn subscribe(&mut self, subscribe: Subscribe) -> Result<(), CloseReason> {
        let client = match &self.feed.client {
            Some(client) => client.clone(),
            None => {
                let client = self.service.client(&self.caller, &self.software).await;
                self.feed.client.insert(client.map_err(|error| Malformed::new(Reason::ServerBusy, error))?).clone()
            }
        };
        self.await_earlier(subscribe.topic_filters.iter().map(|(pattern, _)| &**pattern).collect()).await?;
        let (conditions, policy) = (filters(&subscribe.user_properties), self.service.policy.get());
        let mut attempts = Vec::new();
        for (pattern, options) in subscribe.topic_filters {
            if options.no_local && pattern.starts_with(SHARED) {
                return Err(Malformed::new(Reason::ProtocolError, "a shared subscription cannot set No Local").into());
            }
            let attempt = Selection::of(&pattern, &conditions, &self.caller, &policy.views).map(|selection| {
                let entry = SubscriptionEntry {
                    qos: options.qos.value(),
                    no_local: options.no_local,
                    retain_as_published: options.retain_as_published,
                    id: subscribe.id,
                    conditions: conditions.clone(),
                    digest: String::new(),
                };
                let subscription = Subscription::new(pattern.to_string(), entry, selection);
                let (number, previous) = self.add(Subscription { is_pending: true, ..subscription.clone() });
                // The queue would repeat the messages in flight for the new subscriptions, perhaps with another QoS.
                if previous.as_ref().is_none_or(|previous| previous.options != subscription.options) {
                    self.outgoing.pin_queued();
                }
                (number, previous, self.place(&client, number, subscription))
            });
            attempts.push(async move {
                let (number, previous, placing) = attempt?;
                Ok(Attempt { number, previous, retain_handling: options.retain_handling, placement: placing.await })
            });
        }
        self.note_complete();
        let id = subscribe.packet_id;
        self.last_request = Instant::now();
        self.pending.push(Box::pin(async move { Outcome::Subscribed(id, join_all(attempts).await) }));
        Ok(())
    }

    /// Records that the client has acted on a CONNACK without `session present`, so that the next one can have it.
    pub(super) fn note_complete(&mut self) {
        if std::mem::take(&mut self.is_incomplete) {
            let mut change = SessionChange::default();
            change.remove.push(stored::INCOMPLETE.into());
            drop(self.session.update(change));
        }
    }

    pub(super) async fn unsubscribe(&mut self, unsubscribe: Unsubscribe) -> Result<(), CloseReason> {
        self.await_earlier(unsubscribe.topic_filters.iter().map(|pattern| &**pattern).collect()).await?;
        self.outgoing.pin_queued();
        let (mut status, mut withdrawing) = (Vec::new(), Vec::new());
        for pattern in &unsubscribe.topic_filters {
            let Some(number) = self.subscriptions.number(pattern) else {
                status.push(UnsubscribeAckReason::NoSubscriptionExisted);
                continue;
            };
            status.push(UnsubscribeAckReason::Success);
            withdrawing.push(self.withdraw(number, pattern));
        }
        self.last_request = Instant::now();
        let (packet_id, properties) = (unsubscribe.packet_id, Vec::new());
        let ack = UnsubscribeAck { packet_id, properties, reason_string: None, status };
        self.pending.push(Box::pin(async move { Outcome::Unsubscribed(try_join_all(withdrawing).await.map(|_| ack)) }));
        Ok(())
    }

    /// Restores the subscriptions of a resumed session. `retained` lists those that lack some retained messages.
    pub(super) async fn resume(&mut self, entries: Vec<(String, SubscriptionEntry)>, retained: Vec<(String, i64)>) {
        let Some(client) = self.feed.client.clone() else { return };
        let (policy, mut placing) = (self.service.policy.get(), Vec::new());
        for (pattern, options) in entries {
            // The user's rights or the views may have changed while the client was away.
            let selection = Selection::of(&pattern, &options.conditions, &self.caller, &policy.views);
            let digest = options.digest.clone();
            let mut subscription =
                Subscription::new(pattern, options, selection.unwrap_or_else(|_| Selection::nothing()));
            subscription.is_pending = subscription.selection.group.is_some()
                || subscription.options.digest != digest
                || self.service.unconverted.contains(&self.owner, &subscription.pattern);
            let (number, _) = self.add(subscription.clone());
            self.announce(number);
            if subscription.is_pending {
                placing.push((number, self.place(&client, number, subscription)));
            }
        }
        for (pattern, subscribed_at) in retained {
            let mut change = SessionChange::default();
            change.remove.push(stored::key(stored::RETAINED, &pattern));
            drop(self.session.update(change));
            if let Some(number) = self.subscriptions.number(&pattern) {
                self.send_retained(number, Some(subscribed_at));
            }
        }
        let mut placing = place_all(placing);
        match timeout(RESUME_TIMEOUT, &mut placing).await {
            Ok(Outcome::Resumed(placements)) => self.on_resumed(placements),
            _ => self.pending.push(placing),
        }
    }

    /// Sends the acknowledgement and queues the retained messages.
    pub(super) fn on_outcome(&mut self, outcome: Outcome) -> Result<(), CloseReason> {
        match outcome {
            Outcome::Subscribed(packet_id, attempts) => {
                let (mut status, mut reasons) = (Vec::new(), Vec::new());
                for attempt in attempts {
                    status.push(attempt.and_then(|attempt| self.conclude(attempt)).unwrap_or_else(|refused| {
                        reasons.push(refused.detail);
                        refused.reason
                    }));
                }
                let reason_string = (!reasons.is_empty()).then(|| reasons.join("; ").into());
                self.put(Packet::SubscribeAck(SubscribeAck {
                    packet_id,
                    properties: Vec::new(),
                    reason_string,
                    status,
                }));
            }
            Outcome::Resumed(placements) => self.on_resumed(placements),
            Outcome::Unsubscribed(ack) => {
                self.put(Packet::UnsubscribeAck(ack.map_err(|error| Malformed::new(Reason::ServerBusy, error))?));
            }
        }
        Ok(())
    }

    /// Gives recent requests some time to complete. Many clients publish without waiting for SUBACK, and expect that
    /// their subscription applies to the message or its response.
    pub(super) async fn await_recent(&mut self) -> Result<(), CloseReason> {
        let deadline = self.last_request + ORDERING_TIMEOUT;
        while Instant::now() < deadline
            && let Ok(Some(outcome)) = timeout_at(deadline, self.pending.next()).await
        {
            self.on_outcome(outcome)?;
        }
        Ok(())
    }

    /// Completes the earlier requests if one of them is about the same topic filter, so that the last request wins.
    async fn await_earlier(&mut self, patterns: Vec<&str>) -> Result<(), CloseReason> {
        let subscriptions = &self.subscriptions;
        let mut existing = patterns.into_iter().filter_map(|pattern| subscriptions.get(subscriptions.number(pattern)?));
        if existing.any(|subscription| subscription.is_pending) {
            while let Some(outcome) = self.pending.next().await {
                self.on_outcome(outcome)?;
            }
        }
        Ok(())
    }

    fn add(&mut self, subscription: Subscription) -> (u32, Option<Subscription>) {
        if subscription.options.no_local && self.incoming.converter.client.is_none() {
            self.incoming.converter.client = Some(self.owner.mark());
        }
        self.subscriptions.put(subscription)
    }

    /// Creates a subscription at the broker.
    fn place(&self, client: &Client, number: u32, subscription: Subscription) -> BoxFuture<'static, Placement> {
        let (client, mut change) = (client.clone(), SessionChange::default());
        let session = self.is_stored.then(|| Arc::clone(&self.session));
        change.put.extend(session.as_ref().map(|_| subscription.entry()));
        let Some(group) = subscription.selection.group.clone() else {
            let Some(session) = session else {
                let retrieves = subscription.qos() > QoS::AtMostOnce;
                return Box::pin(async move {
                    let name = number.to_string();
                    // The subscription works even if the broker refuses these two requests.
                    let following = client.execute(Command::FollowRetained);
                    let subscribing = subscribe_live(&client, &name, subscription.selection.filter);
                    let retrieve = || client.execute(Command::RetrieveMissed { name: name.as_str().into() });
                    // This request does not wait for the propagation, so that the feed covers that time too.
                    let retrieving = async { retrieves && retrieve().await.is_err() };
                    let (_, (subscribed, is_refused)) = join(following, join(subscribing, retrieving)).await;
                    subscribed?;
                    // It can overtake the subscription if the client's queue is full.
                    if is_refused {
                        let _ = retrieve().await;
                    }
                    Ok(None)
                });
            };
            match self.service.unconverted.take(&self.owner, &subscription.pattern) {
                Some(name) if self.is_clean_start || subscription.qos() == QoS::AtMostOnce => {
                    spawn(async move { _ = client.delete_durable(&name).await });
                }
                Some(name) if !self.is_at_home => {
                    let (own, owner) = (self.service.app.own().clone(), self.owner.clone());
                    spawn(async move { migrate::import(&own, &owner, &[(subscription, name)]).await });
                }
                name => change.adopt.extend(name.map(Arc::from)),
            }
            return Box::pin(session.update(change).map_ok(|()| None));
        };
        let expiry = if subscription.qos() == QoS::AtMostOnce { 0 } else { self.owner.expiry };
        let has_queue = self.service.sessions.are_stored();
        let (app, caller) = (self.service.app.clone(), self.caller.clone());
        let member = Member { app, client, caller, session: self.owner.session_name(), expiry, has_queue };
        Box::pin(async move {
            let (queue, messages) = shared::join(member, &group, &subscription.selection).await?;
            if let Some(session) = session {
                change.put.push((stored::key(stored::SHARE, subscription.pattern), SessionEntry::value(queue.clone())));
                session.update(change).await?;
            }
            Ok(Some((queue, messages)))
        })
    }

    /// Removes a subscription here and at the broker.
    fn withdraw(&mut self, number: u32, pattern: &str) -> BoxFuture<'static, Result<(), ClientError>> {
        self.subscriptions.remove(number);
        self.feed.remove_retained(number);
        self.feed.remove_share(number);
        self.system.unsubscribe(pattern);
        self.device.unsubscribed(pattern);
        if let Some(queue) = self.shares.remove(pattern) {
            shared::leave(&self.service, queue, &self.owner.session_name());
        }
        if self.is_stored {
            let mut change = SessionChange::default();
            change.remove = vec![stored::key(stored::SUBSCRIPTION, pattern), stored::key(stored::SHARE, pattern)];
            return Box::pin(self.session.update(change));
        }
        let client = self.feed.client.clone();
        Box::pin(async move {
            if let Some(client) = client {
                // The subscription is gone locally, whatever the broker answers.
                let _ = client.unsubscribe(&number.to_string()).await;
            }
            Ok(())
        })
    }

    fn conclude(&mut self, attempt: Attempt) -> Result<SubscribeAckReason, Refused> {
        let Attempt { number, previous, retain_handling, placement } = attempt;
        if let Err(error) = self.on_placed(number, placement) {
            match previous {
                // A packet may name a topic filter twice.
                Some(previous) if previous.is_pending => {}
                Some(previous) => drop(self.subscriptions.put(previous)),
                None => drop(self.subscriptions.remove(number)),
            }
            return Err(refused(&error));
        }
        self.announce(number);
        match retain_handling {
            RetainHandling::AtSubscribe if previous.is_some() => {
                self.feed.remove_retained(number);
                self.send_retained(number, None);
            }
            RetainHandling::AtSubscribe | RetainHandling::AtSubscribeNew if previous.is_none() => {
                self.send_retained(number, None);
            }
            _ => {}
        }
        Ok(match self.subscriptions.get(number).map(Subscription::qos) {
            Some(QoS::AtMostOnce) | None => SubscribeAckReason::GrantedQos0,
            Some(QoS::AtLeastOnce) => SubscribeAckReason::GrantedQos1,
            Some(QoS::ExactlyOnce) => SubscribeAckReason::GrantedQos2,
        })
    }

    fn on_resumed(&mut self, placements: Vec<(u32, Placement)>) {
        for (number, placement) in placements {
            if let Err(error) = self.on_placed(number, placement) {
                tracing::warn!(caller = %self.caller, %error, "cannot resume an MQTT subscription");
            }
        }
    }

    fn on_placed(&mut self, number: u32, placement: Placement) -> Result<(), ClientError> {
        let Some(subscription) = self.subscriptions.get_mut(number) else { return placement.map(drop) };
        subscription.is_pending = false;
        let Some((queue, messages)) = placement? else { return Ok(()) };
        self.feed.add_share(number, messages);
        if self.is_stored
            && let Some(old) = self.shares.insert(subscription.pattern.clone(), queue.clone())
            && old != queue
        {
            shared::leave(&self.service, old, &self.owner.session_name());
        }
        Ok(())
    }

    /// Shows a subscription in the list of devices, and starts its `$SYS` topics.
    fn announce(&mut self, number: u32) {
        let Some(Subscription { pattern, options, selection, .. }) = self.subscriptions.get(number) else { return };
        self.device.subscribed(pattern, options.qos);
        self.system.subscribe(&self.service.app, &self.caller, pattern, selection.filter.clone(), options.id);
    }

    /// Queues the retained messages for a subscription. A shared one receives none.
    fn send_retained(&mut self, number: u32, until: Option<i64>) {
        let Some(Subscription { pattern, selection, .. }) = self.subscriptions.get(number) else { return };
        if selection.group.is_none() {
            let pattern = (!selection.is_view).then_some(pattern.as_str());
            self.feed
                .add_retained(number, self.service.retained.lookup(&self.caller, pattern, &selection.filter, until));
        }
    }
}

/// Waits for the subscriptions of a resumed session.
fn place_all(placing: Vec<(u32, BoxFuture<'static, Placement>)>) -> BoxFuture<'static, Outcome> {
    let (numbers, placing): (Vec<_>, Vec<_>) = placing.into_iter().unzip();
    Box::pin(join_all(placing).map(|placements| Outcome::Resumed(numbers.into_iter().zip(placements).collect())))
}

/// Subscribes, and waits until the broker has approved the filter. Propagation to slow brokers continues afterwards.
async fn subscribe_live(client: &Client, name: &str, filter: Filter) -> Result<(), ClientError> {
    let mut subscribing = std::pin::pin!(client.subscribe(name, filter));
    if let Ok(answer) = timeout(PROPAGATION_TIMEOUT, &mut subscribing).await {
        return answer.map(drop);
    }
    // The broker checks requests in order, so a refusal precedes the answer to any later request. No subscription
    // has this name, and the answer itself does not matter.
    let _ = client.unsubscribe("barrier").await;
    subscribing.now_or_never().transpose().map(drop)
}

fn refused(error: &ClientError) -> Refused {
    let reason = match error {
        // A rejection has the form of a limit.
        _ if shared::is_rejection(error, RejectionKind::NotOwner) => SubscribeAckReason::NotAuthorized,
        ClientError::Refused(Refusal::Limit { .. }) => SubscribeAckReason::QuotaExceeded,
        ClientError::Refused(Refusal::NotPermitted(_)) => SubscribeAckReason::NotAuthorized,
        _ => SubscribeAckReason::UnspecifiedError,
    };
    Refused::new(reason, error.to_string())
}
