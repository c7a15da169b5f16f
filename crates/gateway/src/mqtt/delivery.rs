//! Turns the events for a client into PUBLISH packets.

use super::connection::Connection;
use super::feed::{Arrival, Cause};
use super::lifetime::Age;
use super::message;
use super::migrate;
use super::outgoing::Source;
use super::packet::{Publish, PublishProperties, QoS};
use super::subscription::{Selection, Subscription};
use enroute_filter::Event;
use std::collections::HashMap;
use std::num::NonZeroU16;
use std::sync::Arc;
use tokio::time::Instant;

/// Maximum topic aliases towards a client. The client may allow fewer.
const MAX_OUTBOUND_ALIASES: u16 = 32;
/// Maximum copies of one message for a client. Each takes memory and a packet id, whatever the receive maximum is.
const MAX_COPIES: usize = 256;

/// The topic aliases assigned towards the client.
#[derive(Debug, Default)]
pub(super) struct Aliases {
    numbers: HashMap<String, NonZeroU16>,
    limit: u16,
}

impl Connection {
    /// Sends or queues an event, unless it no longer applies to this client.
    pub(super) fn deliver(&mut self, arrival: Arrival) {
        self.feed.overtaken.expire(message::now);
        if self.send_common(&arrival).is_none() {
            self.deliver_individually(arrival);
        }
    }

    fn deliver_individually(&mut self, Arrival { event, cause }: Arrival) {
        if let Cause::Retained(number) = cause
            && let Some(subscription) = self.subscriptions.get(number)
        {
            self.feed.overtaken.note(&subscription.pattern, &event, message::now());
        }
        let (first, others) = self.copies(&event, &cause);
        if let (None, Cause::Shared(number, Some(_))) = (&first, &cause)
            && self.has_lost_rights(*number)
        {
            // The other members get the unacknowledged message when this one has left.
            return self.caller.revoked().cancel();
        }
        if let (None, Cause::Queued { sequence: Some(_), .. }) = (&first, &cause)
            && !self.caller.is_within_filter(&event)
        {
            self.service.app.devices().count_dropped(1);
            self.service.refusals.log_withheld(&self.software);
        }
        let is_retained = matches!(cause, Cause::Retained(_));
        let (source, is_redelivery) = match cause {
            Cause::Queued { sequence: Some(sequence), is_redelivery, .. } => {
                self.offline_backlog = self.offline_backlog.saturating_sub(1);
                if !is_redelivery {
                    self.outgoing.note_first_delivery(sequence);
                }
                (Source::Queue(Arc::new(sequence)), is_redelivery)
            }
            Cause::Shared(_, Some(ticket)) => (Source::Shared(ticket), false),
            _ => (Source::Memory, false),
        };
        let Some(first) = first else { return self.outgoing.settle(source) };
        if first.qos == QoS::AtMostOnce && others.is_empty() && self.outgoing.is_drained() {
            self.outgoing.settle(source);
            return self.send(first);
        }
        // The queue has no retained messages, skips expired ones, and repeats all copies of a message or none.
        let expires = message::expires(&first);
        let needs_pin = is_retained || first.qos == QoS::ExactlyOnce && (expires || !others.is_empty());
        let sequence = if let Source::Queue(sequence) = &source { Some(sequence) } else { None };
        let sources: Vec<_> = others.iter().map(|_| sequence.cloned().map_or(Source::Memory, Source::Queue)).collect();
        for (publish, source) in [(first, source)].into_iter().chain(others.into_iter().zip(sources)) {
            let dup = is_redelivery && publish.qos > QoS::AtMostOnce;
            self.outgoing.push(Publish { dup, ..publish }, source, needs_pin);
        }
        self.send_queued();
    }

    /// Returns whether a reload has changed the messages that a shared subscription selects. The client is then in the
    /// queue of members who may read more than it.
    fn has_lost_rights(&self, number: u32) -> bool {
        let Some(Subscription { pattern, options, selection, .. }) = self.subscriptions.get(number) else {
            return false;
        };
        let current = Selection::of(pattern, &options.conditions, &self.caller, &self.service.policy.get().views);
        !current.is_ok_and(|current| (&current.filter, &current.denials) == (&selection.filter, &selection.denials))
    }

    /// Sends the queued messages that may go now.
    pub(super) fn send_queued(&mut self) {
        while !self.wire.is_full()
            && let Some(publish) = self.outgoing.pop()
        {
            self.send(publish);
        }
    }

    /// Writes a message to the client.
    pub(super) fn send(&mut self, mut publish: Publish) {
        let (id, payload_bytes) = (publish.packet_id, publish.payload.len());
        let new_alias = self.aliases.shorten(&mut publish);
        if self.wire.put_publish(publish) {
            self.aliases.numbers.extend(new_alias);
            return self.device.count_sent(payload_bytes);
        }
        // The message exceeds the client's maximum packet size, so MQTT requires treating it as delivered.
        self.service.app.devices().count_dropped(1);
        if let Some(id) = id {
            self.outgoing.on_acknowledged(id);
        }
    }

    /// Returns one message for each subscription identifier and view, starting with the highest QoS.
    fn copies(&self, event: &Event, cause: &Cause) -> (Option<Publish>, Vec<Publish>) {
        let mut matching = match cause {
            _ if !self.caller.may_read(event) => Vec::new(),
            Cause::Queued { sequence: Some(_), age, .. }
                if self.offline_backlog > 0
                    && migrate::is_missed_qos_0(qos(event, cause), *age, self.since.elapsed()) =>
            {
                Vec::new()
            }
            Cause::Live(_, names) => names.iter().filter_map(|name| self.subscriptions.named(name)).collect(),
            Cause::Queued { .. } => self.subscriptions.matching(event),
            Cause::Retained(number) | Cause::Shared(number, _) => self.subscriptions.get(*number).into_iter().collect(),
        };
        matching.retain(|subscription| !self.feed.overtaken.contains(&subscription.pattern, event));
        let is_own = self.incoming.converter.client.is_some_and(|own| message::is_from(event, own));
        if is_own && !matches!(cause, Cause::Retained(_)) {
            matching.retain(|subscription| !subscription.options.no_local);
        }
        if matching.len() < 2 {
            return (copy(event, cause, &matching, self.held_up_since), Vec::new());
        }
        matching.sort_by_key(|subscription| subscription.delivery_key());
        let alike = matching.chunk_by(|one, other| one.delivery_key() == other.delivery_key());
        let mut copies: Vec<_> =
            alike.filter_map(|alike| copy(event, cause, alike, self.held_up_since)).take(MAX_COPIES).collect();
        copies.sort_by_key(|publish| std::cmp::Reverse(publish.qos));
        let mut copies = copies.into_iter();
        (copies.next(), copies.collect())
    }
}

/// Returns the message for subscriptions that the client cannot tell apart.
pub(super) fn copy(
    event: &Event,
    cause: &Cause,
    subscriptions: &[&Subscription],
    held_up_since: Option<Instant>,
) -> Option<Publish> {
    let (topic, id) = subscriptions.first()?.delivery_key();
    let carried = if let Cause::Queued { age, .. } = cause { Some(*age) } else { None };
    let age = || Age { carried, held_up: held_up_since.map(|since| since.elapsed()).unwrap_or_default() };
    let mut publish = message::publish(event, topic, age)?;
    let granted = subscriptions.iter().map(|subscription| subscription.qos()).max()?;
    publish.qos = if granted == QoS::AtMostOnce { granted } else { qos(event, cause).min(granted) };
    let is_as_published = subscriptions.iter().any(|subscription| subscription.options.retain_as_published);
    publish.retain = matches!(cause, Cause::Retained(_)) || publish.retain && is_as_published;
    if let Some(properties) = &mut publish.properties {
        properties.subscription_ids = id.into_iter().collect();
    }
    Some(publish)
}

/// Returns the QoS with which an event was published. A durable event of another protocol has QoS 1.
fn qos(event: &Event, cause: &Cause) -> QoS {
    match (message::qos(event), cause) {
        (QoS::AtMostOnce, Cause::Queued { is_durable: true, .. }) if !message::is_retained(event) => QoS::AtLeastOnce,
        (qos, _) => qos,
    }
}

impl Aliases {
    pub(super) fn new(limit: u16) -> Aliases {
        Aliases { numbers: HashMap::new(), limit: limit.min(MAX_OUTBOUND_ALIASES) }
    }

    pub(super) fn are_allowed(&self) -> bool {
        self.limit > 0
    }

    /// Replaces the topic with its alias, or adds a free alias. Returns that one, to record once the message is sent.
    fn shorten(&self, publish: &mut Publish) -> Option<(String, NonZeroU16)> {
        let PublishProperties { topic_alias, .. } = publish.properties.as_mut().filter(|_| self.are_allowed())?;
        if let Some(number) = self.numbers.get(&*publish.topic) {
            (*topic_alias, publish.topic) = (Some(*number), Default::default());
            return None;
        }
        *topic_alias = NonZeroU16::new(self.numbers.len() as u16 + 1).filter(|number| number.get() <= self.limit);
        topic_alias.map(|number| (publish.topic.to_string(), number))
    }
}
