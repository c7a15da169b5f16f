//! SUBSCRIBE and UNSUBSCRIBE. SUBACK is sent once the subscription has reached all brokers, or after a few seconds.
//! Other packets are processed meanwhile.

use super::connection::{Connection, End};
use super::consumer::{Place, Stored, Taking};
use super::packet::{
    Malformed, Packet, QoS, Reason, RetainHandling, Subscribe, SubscribeAck, SubscribeAckReason, Unsubscribe,
    UnsubscribeAck, UnsubscribeAckReason,
};
use super::session::{assured, unassured};
use super::subscription::{Refused, SHARED, Subscription, Wanted, filters};
use enroute_filter::Filter;
use enroute_protocol::{Refusal, RejectionKind};
use enroute_session::{Client, ClientError, DurableSubscription, Sharing};
use futures::future::{join, join_all};
use futures::{FutureExt, StreamExt};
use std::num::NonZeroU16;
use std::time::Duration;
use tokio::time::timeout;

/// Maximum wait for a subscription to propagate. Some clients give up after ten seconds.
const PATIENCE: Duration = Duration::from_secs(3);

/// The outcome of a SUBSCRIBE or UNSUBSCRIBE packet.
#[derive(Debug)]
pub(super) enum Placed {
    Subscribed(NonZeroU16, Vec<Result<Attempt, Refused>>),
    Unsubscribed(UnsubscribeAck),
}

/// The broker's answer to one subscription.
#[derive(Debug)]
pub(super) struct Attempt {
    number: u32,
    /// The filters of the subscription that this one replaces.
    previous: Option<Wanted>,
    result: Result<Option<Taking>, ClientError>,
}

impl Connection {
    pub(super) async fn subscribe(&mut self, subscribe: Subscribe) -> Result<(), End> {
        if self.session.client.is_none() {
            let client = self.service.client(&self.caller, &self.software).await;
            self.session.client = Some(client.map_err(|error| Malformed::new(Reason::ServerBusy, error))?);
        }
        let Some(client) = self.session.client.clone() else { return Ok(()) };
        // Retained messages are selected by the filter that the broker has approved. A second request for a pattern
        // must therefore not replace the filter before the first one is answered.
        if subscribe.topic_filters.iter().any(|(pattern, _)| self.session.subscriptions.wanted(pattern).is_some()) {
            while let Some(placed) = self.placing.next().await {
                self.placed(placed);
            }
        }
        let (own, policy) = (filters(&subscribe.user_properties), self.service.policy.get());
        // Looked up beforehand, because a packet may name a pattern twice.
        let patterns = subscribe.topic_filters.iter();
        let previous: Vec<_> =
            patterns.map(|(pattern, _)| self.session.subscriptions.wanted(pattern).cloned()).collect();
        let mut placing = Vec::new();
        for ((pattern, options), previous) in subscribe.topic_filters.iter().zip(previous) {
            let subscription = Wanted::of(pattern, &own, &self.caller, &policy.views).map(|wanted| {
                let durable = || self.gathers(options.qos).then(|| Stored::new(&self.key, pattern));
                let stored = wanted.group.clone().map(Stored::shared).or_else(durable);
                Subscription { pattern: pattern.to_string(), wanted, options: *options, id: subscribe.id, stored }
            });
            if options.no_local && pattern.starts_with(SHARED) {
                return Err(Malformed::new(Reason::ProtocolError, "a shared subscription cannot set No Local").into());
            }
            if options.no_local {
                self.incoming.writer.client.get_or_insert_with(|| i64::from(rand::random::<u32>()));
            }
            let subscription = subscription.map(|subscription| {
                let (filter, name) = (subscription.wanted.filter.clone(), subscription.place());
                (self.session.subscriptions.put(subscription), filter, name)
            });
            let client = client.clone();
            placing.push(async move {
                let (number, filter, name) = subscription?;
                Ok(Attempt { number, previous, result: place(client, number, &filter, name).await })
            });
        }
        let id = subscribe.packet_id;
        self.placing.push(Box::pin(async move { Placed::Subscribed(id, join_all(placing).await) }));
        Ok(())
    }

    pub(super) fn unsubscribe(&mut self, unsubscribe: Unsubscribe) {
        let mut withdrawing = Vec::new();
        for pattern in &unsubscribe.topic_filters {
            let removed = self.session.subscriptions.remove(pattern);
            let client = self.session.client.clone();
            withdrawing.push(async move {
                let (Some((number, subscription)), Some(client)) = (removed, client) else {
                    return UnsubscribeAckReason::NoSubscriptionExisted;
                };
                // The subscription is gone locally, whatever the broker answers.
                let _ = client.unsubscribe(&number.to_string()).await;
                if let Some(stored) = subscription.stored {
                    stored.forget(&client).await;
                }
                UnsubscribeAckReason::Success
            });
        }
        let packet_id = unsubscribe.packet_id;
        self.placing.push(Box::pin(async move {
            let status = join_all(withdrawing).await;
            Placed::Unsubscribed(UnsubscribeAck { packet_id, properties: Vec::new(), reason_string: None, status })
        }));
    }

    /// Sends the acknowledgement and queues the retained messages.
    pub(super) fn placed(&mut self, placed: Placed) {
        let (packet_id, results) = match placed {
            Placed::Unsubscribed(ack) => return self.put(Packet::UnsubscribeAck(ack)),
            Placed::Subscribed(packet_id, results) => (packet_id, results),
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
            Ok(taking) => Ok(self.made(number, previous.is_none(), taking)),
            Err(error) => {
                self.session.subscriptions.restore(number, previous);
                Err(refused(&error))
            }
        }
    }

    fn made(&mut self, number: u32, is_new: bool, taking: Option<Taking>) -> SubscribeAckReason {
        // The client may have unsubscribed already.
        let Some(subscription) = self.session.subscriptions.get_mut(number) else {
            return SubscribeAckReason::GrantedQos0;
        };
        if let Some(stored) = &mut subscription.stored {
            stored.taking = taking;
        }
        let granted = match subscription.options.qos {
            QoS::AtMostOnce => SubscribeAckReason::GrantedQos0,
            QoS::AtLeastOnce => SubscribeAckReason::GrantedQos1,
            QoS::ExactlyOnce => SubscribeAckReason::GrantedQos2,
        };
        let is_retained_wanted = match subscription.options.retain_handling {
            // Shared subscriptions receive no retained messages.
            _ if subscription.wanted.group.is_some() => false,
            RetainHandling::AtSubscribe => true,
            RetainHandling::AtSubscribeNew => is_new,
            RetainHandling::NoAtSubscribe => false,
        };
        if is_retained_wanted {
            let pattern = Some(subscription.pattern.as_str()).filter(|_| !subscription.wanted.is_view);
            let mut retained = self.service.retained.find(pattern, &subscription.wanted.filter);
            // The broker's access rules may have narrowed the live and the durable subscription.
            let narrowed = |name: &str| self.session.client.as_ref()?.narrowed(name);
            let stored = subscription.stored.as_ref().and_then(|stored| narrowed(stored.place().name()));
            let left: Vec<Filter> = stored.into_iter().chain(narrowed(&number.to_string())).collect();
            retained.retain(|event| left.is_empty() || left.iter().any(|filter| filter.matches(event)));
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
    stored: Option<Place>,
) -> Result<Option<Taking>, ClientError> {
    let name = number.to_string();
    let stored = match stored {
        Some(Place::Durable(stored)) => stored,
        Some(Place::Group(group)) => {
            let member = client.group(&group, filter.clone(), Sharing::default()).await?;
            return Ok(Some(Taking::Group(member, Vec::new())));
        }
        None => return subscribe_live(&client, &name, filter.clone()).await.map(|()| None),
    };
    let present = subscribe_live(&client, &name, unassured(filter));
    let (present, stored) = join(present, attach(&client, &stored, assured(filter))).await;
    present?;
    stored.map(|durable| Some(Taking::Durable(durable)))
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
    if let Ok(answer) = timeout(PATIENCE, &mut subscribing).await {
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
