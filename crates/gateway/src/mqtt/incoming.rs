//! Messages from a client, tracked until they are acknowledged.
//!
//! In a persistent session, a QoS 2 message and its packet id are stored in one atomic change. A crash can therefore
//! neither lose the message nor let its retransmission publish it again.

use super::message::MessageConverter;
use super::packet::{MAX_PAYLOAD_BYTES, Malformed, Packet, Publish, PublishAckReason, QoS, Reason, ack, ack_2};
use super::service::Service;
use super::session::Session;
use super::stored;
use super::unconfirmed::{Room, Unconfirmed};
use crate::access::Caller;
use crate::config::MqttLimits;
use crate::payload::Converted;
use crate::problem::Problem;
use crate::publisher::Publisher;
use crate::quotas::InFlight;
use crate::topics;
use enroute_client_core::memory::Lease;
use enroute_client_core::{ClientError, Publication, SessionChange};
use enroute_filter::Event;
use enroute_types::Refusal;
use futures::FutureExt;
use futures::future::{BoxFuture, poll_fn};
use std::collections::{BTreeSet, HashMap, VecDeque};
use std::num::NonZeroU16;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::time::timeout;

/// Maximum time that a QoS 0 message waits for the retained one before it, which a full disk would hold up.
const ORDERING_TIMEOUT: Duration = Duration::from_secs(5);

/// The inbound state of one connection.
pub(super) struct Incoming {
    pub(super) converter: MessageConverter,
    sender: Sender,
    limits: InputLimits,
    /// Packet ids of QoS 2 messages that the client has not released.
    received: BTreeSet<NonZeroU16>,
    aliases: HashMap<u16, String>,
    /// Requests in order of arrival, which is also the order of their acknowledgements.
    open: VecDeque<Pending>,
    /// The QoS 0 messages in progress, which a will must not overtake.
    unconfirmed: Unconfirmed,
    in_flight: InFlight,
    /// Whether the latest QoS 0 message was retained.
    was_retained: bool,
}

/// The part of [`MqttLimits`] that a connection keeps.
struct InputLimits {
    max_payload_size: Option<usize>,
    receive_maximum: u16,
    max_topic_aliases: u16,
}

/// The client whose messages these are.
pub(super) struct Sender {
    pub(super) service: Arc<Service>,
    /// Its name in the log.
    pub(super) name: String,
    pub(super) caller: Caller,
    /// The broker client that the connections of its user share.
    pub(super) publisher: Publisher,
    /// Its stored session, if that can be resumed.
    pub(super) session: Option<Arc<Session>>,
    /// Whether its protocol version can refuse a message.
    pub(super) has_reason_codes: bool,
}

/// A PUBLISH or PUBREL that has not been answered yet.
struct Pending {
    id: NonZeroU16,
    /// The message's QoS and topic, or `None` for PUBREL.
    message: Option<(QoS, String)>,
    state: State,
    /// A warning for the client.
    warning: Option<String>,
    room: Room,
}

enum State {
    Publishing(Publication),
    Storing(BoxFuture<'static, Result<(), ClientError>>),
    Refused(PublishAckReason, String),
    Done,
}

impl Incoming {
    /// `received` carries the unreleased QoS 2 ids over from the previous connection.
    pub(super) fn new(sender: Sender, limits: MqttLimits, received: BTreeSet<NonZeroU16>) -> Incoming {
        let MqttLimits { max_payload_size, receive_maximum, max_topic_aliases, .. } = limits;
        let limits = InputLimits { max_payload_size, receive_maximum, max_topic_aliases };
        let in_flight = InFlight::new(sender.service.app.memory());
        Incoming {
            converter: Default::default(),
            sender,
            limits,
            received,
            aliases: Default::default(),
            open: Default::default(),
            unconfirmed: Default::default(),
            in_flight,
            was_retained: false,
        }
    }

    /// Returns whether the receive maximum is reached, or further messages have no room in the memory.
    pub(super) fn is_full(&self) -> bool {
        self.open.len() >= usize::from(self.limits.receive_maximum) || self.in_flight.must_wait()
    }

    /// Authorises and publishes a message. Its lease ends when the broker has answered.
    pub(super) async fn publish(&mut self, publish: &mut Publish, lease: Option<Lease>) -> Result<(), Malformed> {
        let result = self.try_publish(publish, lease).await;
        result.inspect_err(|malformed| match malformed.reason {
            Reason::PacketTooLarge => self.sender.log_blocking_refusal(&publish.topic, &malformed.detail),
            _ => self.sender.log_refusal(&publish.topic, &malformed.detail),
        })
    }

    async fn try_publish(&mut self, publish: &mut Publish, lease: Option<Lease>) -> Result<(), Malformed> {
        self.resolve_alias(publish)?;
        check(publish)?;
        if publish.payload.len() > MAX_PAYLOAD_BYTES {
            let detail = format!("a payload of {} bytes, at most {MAX_PAYLOAD_BYTES} allowed", publish.payload.len());
            return Err(Malformed::new(Reason::PacketTooLarge, detail));
        }
        let exactly_once = publish.packet_id.filter(|_| publish.qos == QoS::ExactlyOnce);
        let mut bytes = 0;
        let (state, warning) = match exactly_once {
            Some(id) if self.received.contains(&id) => (State::Done, None),
            // MQTT 3.1.1 does not announce the limit, and the range of packet ids bounds the set anyway.
            Some(_) if self.sender.has_reason_codes && self.received.len() >= self.limits.receive_maximum.into() => {
                return Err(Malformed::new(Reason::ReceiveMaximumExceeded, "too many unacknowledged messages"));
            }
            _ => match self.event(publish) {
                Ok(Converted { event, warning }) => {
                    bytes = event.as_bytes().len();
                    (self.submit(publish, event, exactly_once).await?, warning)
                }
                Err((reason, detail)) => (State::Refused(reason, detail), None),
            },
        };
        if let Some(warning) = &warning {
            self.sender.service.refusals.warn(&self.sender.name, &publish.topic, warning);
        }
        match (publish.packet_id, state) {
            (Some(id), state) => {
                let message = Some((publish.qos, publish.topic.to_string()));
                let room = Room::take(lease, bytes, &mut self.in_flight);
                self.open.push_back(Pending { id, message, state, warning, room });
            }
            (None, State::Publishing(publication)) => {
                let room = Room::take(lease, bytes, &mut self.in_flight);
                self.unconfirmed.push(publication, publish, room, &mut self.in_flight);
            }
            (None, State::Refused(_, detail)) => self.sender.log_refusal(&publish.topic, &detail),
            (None, State::Storing(stored)) => {
                if let Err(error) = stored.await {
                    self.sender.log_refusal(&publish.topic, &error.to_string());
                }
            }
            (None, State::Done) => {}
        }
        Ok(())
    }

    /// Handles PUBREL. PUBCOMP waits for the write, because the client may then use the packet id for a new message.
    pub(super) fn release(&mut self, id: NonZeroU16) {
        let was_received = self.received.remove(&id);
        let state = self.sender.session.as_ref().filter(|_| was_received).map_or(State::Done, |session| {
            let mut change = SessionChange::default();
            change.remove.push(stored::key(stored::INBOUND, id));
            State::Storing(Box::pin(session.update(change)))
        });
        self.open.push_back(Pending { id, message: None, state, warning: None, room: Room::InFlight(0) });
    }

    /// Passes an event to the broker.
    async fn submit(&mut self, publish: &Publish, event: Event, once: Option<NonZeroU16>) -> Result<State, Malformed> {
        if let Err(error) = self.sender.publisher.admit(&event).await {
            let reason = refusal(&error).ok_or_else(|| Malformed::new(Reason::ServerBusy, &error))?;
            return Ok(State::Refused(reason, Problem::from(error).detail().to_owned()));
        }
        // A retained message is forwarded only once it is stored, so the next plain one would overtake it.
        if publish.qos == QoS::AtMostOnce
            && std::mem::replace(&mut self.was_retained, publish.retain)
            && !publish.retain
        {
            let _ = Box::pin(timeout(ORDERING_TIMEOUT, poll_fn(|context| self.poll_unconfirmed(context)))).await;
        }
        self.received.extend(once);
        if let Some((id, session)) = once.zip(self.sender.session.as_ref()) {
            let mut change = SessionChange::default();
            change.put.push(stored::marker(stored::INBOUND, id));
            change.publish = Some(event);
            return Ok(State::Storing(Box::pin(session.update(change))));
        }
        let Sender { service, publisher, .. } = &self.sender;
        if let Some(local) = service.sessions.local().filter(|_| publish.retain) {
            let result = Box::pin(local.publish(&publisher.client, event)).await;
            return Ok(State::Storing(Box::pin(std::future::ready(result))));
        }
        let publication = publisher.client.publish_as_nowait(service.mode(publish), event).await;
        publication.map(State::Publishing).map_err(|error| Malformed::new(Reason::ServerShuttingDown, error))
    }

    fn event(&self, publish: &Publish) -> Result<Converted, (PublishAckReason, String)> {
        if let Some(limit) = self.limits.max_payload_size.filter(|limit| publish.payload.len() > *limit) {
            let detail = format!("a payload of {} bytes, but max_payload_size is {limit}", publish.payload.len());
            return Err((PublishAckReason::QuotaExceeded, detail));
        }
        let converted = self.converter.event(publish).map_err(|problem| {
            let is_topic = topics::attributes(&publish.topic).is_err();
            let reason = if is_topic { PublishAckReason::TopicNameInvalid } else { PublishAckReason::QuotaExceeded };
            (reason, problem.detail().to_owned())
        })?;
        let authorized = self.sender.caller.authorize_publish(&converted.event);
        authorized.map_err(|problem| (PublishAckReason::NotAuthorized, problem.detail().to_owned()))?;
        Ok(converted)
    }

    /// Resolves or records the message's topic alias.
    fn resolve_alias(&mut self, publish: &mut Publish) -> Result<(), Malformed> {
        let alias = publish.properties.as_ref().and_then(|properties| properties.topic_alias).map(NonZeroU16::get);
        let invalid = |detail| Malformed::new(Reason::TopicAliasInvalid, detail);
        let limit = self.limits.max_topic_aliases;
        match alias {
            Some(alias) if alias > limit => {
                return Err(invalid(format!("topic alias {alias}, at most {limit} allowed")));
            }
            Some(alias) if publish.topic.is_empty() => {
                let topic = self.aliases.get(&alias).ok_or_else(|| invalid(format!("unknown topic alias {alias}")))?;
                publish.topic = topic.as_str().into();
            }
            Some(alias) => drop(self.aliases.insert(alias, publish.topic.to_string())),
            None => {}
        }
        Ok(())
    }

    /// Waits for the outcome of the oldest request and returns its acknowledgement. Pends forever if there is none.
    /// Cancel safe.
    ///
    /// # Errors
    /// A transient error must close the connection, because MQTT clients retransmit only after reconnecting.
    pub(super) async fn acknowledgement(&mut self) -> Result<Packet, Malformed> {
        let result = poll_fn(|context| self.poll_oldest(context)).await;
        self.acknowledge_oldest(result)
    }

    /// As [`Incoming::acknowledgement`], but returns `None` when the answers to QoS 0 messages have made room for more.
    pub(super) async fn progress(&mut self) -> Result<Option<Packet>, Malformed> {
        let had_to_wait = self.in_flight.must_wait();
        let result = poll_fn(|context| match self.poll_oldest(context) {
            Poll::Pending if had_to_wait && !self.in_flight.must_wait() => Poll::Ready(None),
            polled => polled.map(Some),
        })
        .await;
        result.map(|result| self.acknowledge_oldest(result)).transpose()
    }

    fn poll_oldest(&mut self, context: &mut Context<'_>) -> Poll<Result<(), ClientError>> {
        // QoS 0 messages return their room also while a request waits for the disk.
        let _ = self.poll_unconfirmed(context);
        if !self.in_flight.is_charged() {
            self.unconfirmed.ignore_success();
        }
        match self.open.front_mut().map(|oldest| &mut oldest.state) {
            None => Poll::Pending,
            Some(State::Publishing(publication)) => publication.poll_unpin(context).map_ok(drop),
            Some(State::Storing(stored)) => stored.poll_unpin(context),
            Some(State::Refused(..) | State::Done) => Poll::Ready(Ok(())),
        }
    }

    fn acknowledge_oldest(&mut self, result: Result<(), ClientError>) -> Result<Packet, Malformed> {
        let Pending { id, message, state, warning, room } = self.open.pop_front().expect("the oldest request exists");
        room.release(&mut self.in_flight);
        let refused = match (result, state) {
            (Err(error), _) => {
                let Some(reason) = refusal(&error) else {
                    if let Some((_, topic)) = &message {
                        self.sender.log_refusal(topic, &error.to_string());
                    }
                    return Err(Malformed::new(Reason::ServerBusy, error));
                };
                Some((reason, error.to_string()))
            }
            (Ok(()), State::Refused(reason, detail)) => Some((reason, detail)),
            (Ok(()), _) => None,
        };
        let Some((qos, topic)) = message else { return Ok(Packet::PublishComplete(ack_2(id))) };
        let mut answer = ack(id, PublishAckReason::Success);
        answer.reason_string = warning.map(Into::into);
        if let Some((reason, detail)) = refused {
            // MQTT 3.1.1 allows acknowledging a forbidden message (section 3.3.5), but no other that is dropped.
            if !self.sender.has_reason_codes && reason != PublishAckReason::NotAuthorized {
                self.sender.log_blocking_refusal(&topic, &detail);
                return Err(Malformed::new(Reason::QuotaExceeded, detail));
            }
            self.sender.log_refusal(&topic, &detail);
            if qos == QoS::ExactlyOnce {
                self.received.remove(&id);
            }
            (answer.reason_code, answer.reason_string) = (reason, Some(detail.into()));
        }
        Ok(if qos == QoS::AtLeastOnce { Packet::PublishAck(answer) } else { Packet::PublishReceived(answer) })
    }

    /// As [`Incoming::acknowledgement`], but returns `None` once the broker has processed all messages.
    pub(super) async fn drain(&mut self) -> Option<Packet> {
        if !self.open.is_empty() {
            return self.acknowledgement().await.ok();
        }
        poll_fn(|context| self.poll_unconfirmed(context)).await;
        None
    }

    fn poll_unconfirmed(&mut self, context: &mut Context<'_>) -> Poll<()> {
        self.unconfirmed
            .poll(context, &mut self.in_flight, |topic, error| self.sender.log_refusal(topic, &error.to_string()))
    }
}

impl Sender {
    fn log_refusal(&self, topic: &str, detail: &str) {
        self.service.refusals.add(&self.name, topic, detail);
    }

    fn log_blocking_refusal(&self, topic: &str, detail: &str) {
        self.service.refusals.add_blocking(&self.name, topic, detail);
    }
}

/// Checks the protocol rules for a client's PUBLISH.
pub(super) fn check(publish: &Publish) -> Result<(), Malformed> {
    let is_pattern = topics::has_wildcard_or_nul;
    let properties = publish.properties.as_ref();
    let answer_to = properties.and_then(|properties| properties.response_topic.as_ref());
    let (reason, detail) = if publish.dup && publish.qos == QoS::AtMostOnce {
        (Reason::MalformedPacket, "a QoS 0 message has the DUP flag")
    } else if publish.topic.is_empty() {
        (Reason::TopicNameInvalid, "the topic is empty")
    } else if is_pattern(&publish.topic) {
        (Reason::TopicNameInvalid, "the topic contains a wildcard or a NUL character")
    } else if answer_to.is_some_and(|topic| is_pattern(topic)) {
        (Reason::ProtocolError, "the response topic contains a wildcard or a NUL character")
    } else if properties.is_some_and(|properties| !properties.subscription_ids.is_empty()) {
        (Reason::ProtocolError, "a client's PUBLISH must not have a subscription identifier")
    } else {
        return Ok(());
    };
    Err(Malformed::new(reason, detail))
}

/// Returns the reason code for an error of the broker, or `None` if sending the message again may succeed.
pub(super) fn refusal(error: &ClientError) -> Option<PublishAckReason> {
    match error {
        ClientError::Refused(Refusal::NotPermitted(_) | Refusal::NotAdvertised) => {
            Some(PublishAckReason::NotAuthorized)
        }
        ClientError::Refused(Refusal::Limit { what, .. }) if what.contains("retained") => {
            Some(PublishAckReason::QuotaExceeded)
        }
        ClientError::Unsendable(_) => Some(PublishAckReason::QuotaExceeded),
        _ => None,
    }
}
