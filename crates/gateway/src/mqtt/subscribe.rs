//! SUBSCRIBE and UNSUBSCRIBE. SUBACK is sent once the subscription has reached all brokers, or after a few seconds.
//! Other packets are processed meanwhile.

use super::connection::{CloseReason, Connection};
use super::consumer::{Attachment, Consumer, ConsumerName};
use super::packet::{
    Malformed, Packet, QoS, Reason, RetainHandling, Subscribe, SubscribeAck, SubscribeAckReason, Unsubscribe,
    UnsubscribeAck, UnsubscribeAckReason,
};
use super::session::{with_qos, without_qos};
use super::subscription::{Refused, SHARED, Selection, Subscription, filters};
use enroute_filter::{Event, Filter};
use enroute_protocol::{Refusal, RejectionKind};
use enroute_session::{Client, ClientError, DurableSubscription, MemberOptions};
use futures::future::{join, join_all};
use futures::{FutureExt, StreamExt};
use std::num::NonZeroU16;
use std::time::Duration;
use tokio::time::timeout;

/// Maximum wait for a subscription to propagate. Some clients give up after ten seconds.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(3);

/// The outcome of a SUBSCRIBE or UNSUBSCRIBE packet.
#[derive(Debug)]
pub(super) enum SubscribeOutcome {
    Subscribed(NonZeroU16, Vec<Result<Attempt, Refused>>),
    Unsubscribed(UnsubscribeAck),
}

/// The broker's answer to one subscription.
#[derive(Debug)]
pub(super) struct Attempt {
    number: u32,
    /// The filters of the subscription that this one replaces.
    previous: Option<Selection>,
    result: Result<(Option<Attachment>, Vec<Event>), ClientError>,
}

impl Connection {
    pub(super) async fn subscribe(&mut self, subscribe: Subscribe) -> Result<(), CloseReason> {
        if self.session.client.is_none() {
            let client = self.service.client(&self.caller, &self.software).await;
            self.session.client = Some(client.map_err(|error| Malformed::new(Reason::ServerBusy, error))?);
        }
        let Some(client) = self.session.client.clone() else { return Ok(()) };
        // Retained messages are selected by the filter that the broker has approved. A second request for a pattern
        // must therefore not replace the filter before the first one is answered.
        if subscribe.topic_filters.iter().any(|(pattern, _)| self.session.subscriptions.selection(pattern).is_some()) {
            while let Some(outcome) = self.pending.next().await {
                self.on_subscribe_outcome(outcome);
            }
        }
        let (own, policy) = (filters(&subscribe.user_properties), self.service.policy.get());
        // Looked up beforehand, because a packet may name a pattern twice.
        let patterns = subscribe.topic_filters.iter();
        let previous: Vec<_> =
            patterns.map(|(pattern, _)| self.session.subscriptions.selection(pattern).cloned()).collect();
        let mut pending = Vec::new();
        for ((pattern, options), previous) in subscribe.topic_filters.iter().zip(previous) {
            let subscription = Selection::of(pattern, &own, &self.caller, &policy.views).map(|selection| {
                let durable = || self.is_durable(options.qos).then(|| Consumer::new(&self.key, pattern));
                let consumer = selection.group.clone().map(Consumer::shared).or_else(durable);
                Subscription { pattern: pattern.to_string(), selection, options: *options, id: subscribe.id, consumer }
            });
            if options.no_local && pattern.starts_with(SHARED) {
                return Err(Malformed::new(Reason::ProtocolError, "a shared subscription cannot set No Local").into());
            }
            if options.no_local {
                self.incoming.converter.client.get_or_insert_with(|| i64::from(rand::random::<u32>()));
            }
            let subscription = subscription.map(|subscription| {
                let (filter, name) = (subscription.selection.filter.clone(), subscription.place());
                let pattern = Some(&**pattern).filter(|_| !subscription.selection.is_view);
                let retained = self.service.retained.lookup(&self.caller, pattern, &filter);
                (self.session.subscriptions.put(subscription), filter, name, retained)
            });
            let client = client.clone();
            pending.push(async move {
                let (number, filter, name, retained) = subscription?;
                let result = async { Ok((place(client, number, &filter, name).await?, retained.all().await?)) };
                Ok(Attempt { number, previous, result: result.await })
            });
        }
        let id = subscribe.packet_id;
        self.pending.push(Box::pin(async move { SubscribeOutcome::Subscribed(id, join_all(pending).await) }));
        Ok(())
    }

    pub(super) fn unsubscribe(&mut self, unsubscribe: Unsubscribe) {
        let mut withdrawing = Vec::new();
        for pattern in &unsubscribe.topic_filters {
            self.device.unsubscribed(pattern);
            self.system.unsubscribe(pattern);
            let removed = self.session.subscriptions.remove(pattern);
            let client = self.session.client.clone();
            withdrawing.push(async move {
                let (Some((number, subscription)), Some(client)) = (removed, client) else {
                    return UnsubscribeAckReason::NoSubscriptionExisted;
                };
                // The subscription is gone locally, whatever the broker answers.
                let _ = client.unsubscribe(&number.to_string()).await;
                if let Some(consumer) = subscription.consumer {
                    consumer.delete(&client).await;
                }
                UnsubscribeAckReason::Success
            });
        }
        let packet_id = unsubscribe.packet_id;
        self.pending.push(Box::pin(async move {
            let status = join_all(withdrawing).await;
            SubscribeOutcome::Unsubscribed(UnsubscribeAck {
                packet_id,
                properties: Vec::new(),
                reason_string: None,
                status,
            })
        }));
    }

    /// Sends the acknowledgement and queues the retained messages.
    pub(super) fn on_subscribe_outcome(&mut self, outcome: SubscribeOutcome) {
        let (packet_id, results) = match outcome {
            SubscribeOutcome::Unsubscribed(ack) => return self.put(Packet::UnsubscribeAck(ack)),
            SubscribeOutcome::Subscribed(packet_id, results) => (packet_id, results),
        };
        let (mut status, mut reasons) = (Vec::new(), Vec::new());
        for result in results {
            status.push(match result.and_then(|attempt| self.conclude(attempt)) {
                Ok(granted) => granted,
                Err(Refused { reason, detail }) => {
                    reasons.push(detail);
                    reason
                }
            });
        }
        let reason_string = (!reasons.is_empty()).then(|| reasons.join("; ").into());
        self.put(Packet::SubscribeAck(SubscribeAck { packet_id, properties: Vec::new(), reason_string, status }));
    }

    fn conclude(&mut self, Attempt { number, previous, result }: Attempt) -> Result<SubscribeAckReason, Refused> {
        match result {
            Ok((attachment, retained)) => Ok(self.on_subscribed(number, previous.is_none(), attachment, retained)),
            Err(error) => {
                self.session.subscriptions.restore(number, previous);
                Err(refused(&error))
            }
        }
    }

    fn on_subscribed(
        &mut self,
        number: u32,
        is_new: bool,
        attachment: Option<Attachment>,
        retained: Vec<Event>,
    ) -> SubscribeAckReason {
        // The client may have unsubscribed already.
        let Some(subscription) = self.session.subscriptions.get_mut(number) else {
            return SubscribeAckReason::GrantedQos0;
        };
        if let Some(consumer) = &mut subscription.consumer {
            consumer.attachment = attachment;
        }
        self.device.subscribed(&subscription.pattern, subscription.options.qos.value());
        self.system.subscribe(&subscription.pattern, subscription.selection.filter.clone(), subscription.id);
        let granted = match subscription.options.qos {
            QoS::AtMostOnce => SubscribeAckReason::GrantedQos0,
            QoS::AtLeastOnce => SubscribeAckReason::GrantedQos1,
            QoS::ExactlyOnce => SubscribeAckReason::GrantedQos2,
        };
        let is_retained_wanted = match subscription.options.retain_handling {
            // Shared subscriptions receive no retained messages.
            _ if subscription.selection.group.is_some() => false,
            RetainHandling::AtSubscribe => true,
            RetainHandling::AtSubscribeNew => is_new,
            RetainHandling::NoAtSubscribe => false,
        };
        if is_retained_wanted {
            self.session.send_retained(number, retained);
        }
        granted
    }
}

/// Subscribes at the broker, or joins a group. With a durable subscription, that takes the events with a QoS above 0
/// and a live subscription takes the rest.
pub(super) async fn place(
    client: Client,
    number: u32,
    filter: &Filter,
    consumer: Option<ConsumerName>,
) -> Result<Option<Attachment>, ClientError> {
    let name = number.to_string();
    let consumer = match consumer {
        Some(ConsumerName::Durable(consumer)) => consumer,
        Some(ConsumerName::Group(group)) => {
            let member = client.group(&group, filter.clone(), MemberOptions::default()).await?;
            return Ok(Some(Attachment::Group(member, Vec::new())));
        }
        None => return subscribe_live(&client, &name, filter.clone()).await.map(|()| None),
    };
    let present = subscribe_live(&client, &name, without_qos(filter));
    let (present, consumer) = join(present, attach(&client, &consumer, with_qos(filter))).await;
    present?;
    consumer.map(|durable| Some(Attachment::Durable(durable)))
}

/// Attaches to a session's durable subscription. In MQTT a subscription replaces the earlier one, and the client has
/// no other way to ask for that, so a narrower filter is accepted even if stored messages no longer match it.
async fn attach(client: &Client, name: &str, filter: Filter) -> Result<DurableSubscription, ClientError> {
    let is_filter_change =
        |refusal: &Refusal| refusal.rejection().is_some_and(|it| it.kind == RejectionKind::FilterChange);
    match client.durable(name, filter.clone()).await {
        Err(ClientError::Refused(refusal)) if is_filter_change(&refusal) => {
            tracing::warn!(
                subscription = name,
                "an MQTT subscription is narrower now; discarding messages that no longer match"
            );
            client.durable_handle_here(name).await?.force(true).consume(Some(filter)).await
        }
        other => other,
    }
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
        ClientError::Refused(Refusal::Limit { .. }) => SubscribeAckReason::QuotaExceeded,
        ClientError::Refused(Refusal::NotPermitted(_)) => SubscribeAckReason::NotAuthorized,
        _ => SubscribeAckReason::UnspecifiedError,
    };
    Refused::new(reason, error.to_string())
}
