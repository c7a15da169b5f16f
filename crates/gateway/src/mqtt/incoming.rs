//! Messages from a client, tracked until they are acknowledged.

use super::message::MessageConverter;
use super::packet::{Malformed, Packet, Publish, PublishAckReason, QoS, Reason, ack};
use super::service::Service;
use crate::access::Caller;
use crate::payload::Converted;
use crate::problem::Problem;
use enroute_protocol::{Receipt, Refusal};
use enroute_session::{ClientError, Publication};
use std::collections::{BTreeSet, HashMap, VecDeque};
use std::num::NonZeroU16;

/// Maximum unacknowledged QoS 1 and 2 messages from a client.
pub(super) const RECEIVE_MAXIMUM: u16 = 1_024;
/// Maximum topic aliases that a client may assign.
pub(super) const MAX_INBOUND_ALIASES: u16 = 64;

/// The inbound state of one connection.
#[derive(Debug, Default)]
pub(super) struct Incoming {
    pub(super) converter: MessageConverter,
    /// Packet ids of QoS 2 messages that the client has not released.
    pub(super) received: BTreeSet<NonZeroU16>,
    aliases: HashMap<u16, String>,
    /// Messages in order of arrival, which is also the order of their acknowledgements.
    open: VecDeque<Pending>,
}

#[derive(Debug)]
struct Pending {
    id: NonZeroU16,
    qos: QoS,
    state: State,
}

#[derive(Debug)]
enum State {
    /// The publication, and a warning for the client.
    Published(Publication, Option<String>),
    Refused(PublishAckReason, String),
    /// A retransmission of a message that is already published.
    Duplicate,
}

impl Incoming {
    /// `received` carries the unreleased QoS 2 ids over from the previous connection.
    pub(super) fn new(received: BTreeSet<NonZeroU16>) -> Incoming {
        Incoming { received, ..Incoming::default() }
    }

    /// Returns whether the receive maximum is reached.
    pub(super) fn is_full(&self) -> bool {
        self.open.len() >= usize::from(RECEIVE_MAXIMUM)
    }

    /// Authorises and publishes a message. `client` names the sender in the log.
    pub(super) async fn publish(
        &mut self,
        mut publish: Publish,
        client: &str,
        caller: &Caller,
        service: &Service,
    ) -> Result<(), Malformed> {
        self.resolve_alias(&mut publish)?;
        check(&publish)?;
        let (id, qos) = (publish.packet_id, publish.qos);
        if let Some(id) = id.filter(|_| qos == QoS::ExactlyOnce) {
            if self.received.contains(&id) {
                self.open.push_back(Pending { id, qos, state: State::Duplicate });
                return Ok(());
            }
            if self.received.len() >= usize::from(RECEIVE_MAXIMUM) {
                return Err(Malformed::new(Reason::ReceiveMaximumExceeded, "too many unacknowledged messages"));
            }
            self.received.insert(id);
        }
        let state = match self.event(&publish, caller) {
            Err((reason, detail)) => {
                service.refusals.add(client, &publish.topic, &detail);
                State::Refused(reason, detail)
            }
            Ok(Converted { event, warning }) => {
                if let Some(warning) = &warning {
                    service.refusals.warn(client, &publish.topic, warning);
                }
                let sessions = service.app.sessions(caller).await.map_err(|error| broken(&error))?;
                let publication = sessions.publisher.publish_as_nowait(service.mode(&publish), event).await;
                State::Published(publication.map_err(|error| broken(&error))?, warning)
            }
        };
        if let Some(id) = id {
            self.open.push_back(Pending { id, qos, state });
        }
        Ok(())
    }

    fn event(&mut self, publish: &Publish, caller: &Caller) -> Result<Converted, (PublishAckReason, String)> {
        let invalid = |problem: Problem| (PublishAckReason::TopicNameInvalid, problem.detail().to_owned());
        let converted = self.converter.event(publish).map_err(invalid)?;
        let denied = |problem: Problem| (PublishAckReason::NotAuthorized, problem.detail().to_owned());
        caller.authorize_publish(&converted.event).map_err(denied)?;
        Ok(converted)
    }

    /// Resolves or records the message's topic alias.
    fn resolve_alias(&mut self, publish: &mut Publish) -> Result<(), Malformed> {
        let alias = publish.properties.as_ref().and_then(|properties| properties.topic_alias).map(NonZeroU16::get);
        let invalid = |detail| Malformed::new(Reason::TopicAliasInvalid, detail);
        match alias {
            Some(alias) if alias > MAX_INBOUND_ALIASES => {
                return Err(invalid(format!("topic alias {alias}, at most {MAX_INBOUND_ALIASES} allowed")));
            }
            Some(alias) if publish.topic.is_empty() => {
                let topic = self.aliases.get(&alias).ok_or_else(|| invalid(format!("unknown topic alias {alias}")))?;
                publish.topic = topic.as_str().into();
            }
            Some(alias) => drop(self.aliases.insert(alias, publish.topic.to_string())),
            None if publish.topic.is_empty() => {
                return Err(Malformed::new(Reason::TopicNameInvalid, "the topic is empty"));
            }
            None => {}
        }
        Ok(())
    }

    /// Waits for the outcome of the oldest message and returns its acknowledgement. Pends forever if there is no
    /// message. Cancel safe.
    pub(super) async fn acknowledgement(&mut self) -> Result<Packet, ClientError> {
        let Some(oldest) = self.open.front_mut() else { return std::future::pending().await };
        let answer = match &mut oldest.state {
            State::Published(publication, warning) => published(publication.await, warning.take()),
            State::Refused(reason, detail) => Ok((*reason, Some(std::mem::take(detail)))),
            State::Duplicate => Ok((PublishAckReason::Success, None)),
        };
        let (id, qos) = (oldest.id, oldest.qos);
        self.open.pop_front();
        let (reason, detail) = answer?;
        let mut acknowledgement = ack(id, reason);
        acknowledgement.reason_string = detail.map(Into::into);
        if qos == QoS::AtLeastOnce {
            return Ok(Packet::PublishAck(acknowledgement));
        }
        if reason as u8 >= 0x80 {
            self.received.remove(&id);
        }
        Ok(Packet::PublishReceived(acknowledgement))
    }
}

/// Checks the protocol rules for a client's PUBLISH.
fn check(publish: &Publish) -> Result<(), Malformed> {
    let is_pattern = |topic: &str| topic.contains(['+', '#', '\0']);
    let properties = publish.properties.as_ref();
    let answer_to = properties.and_then(|properties| properties.response_topic.as_ref());
    let (reason, detail) = if publish.dup && publish.qos == QoS::AtMostOnce {
        (Reason::MalformedPacket, "a QoS 0 message has the DUP flag")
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

/// Maps the broker's answer to a reason code. A transient error closes the connection instead, because MQTT clients
/// retransmit only after reconnecting.
fn published(
    answer: Result<Receipt, ClientError>,
    warning: Option<String>,
) -> Result<(PublishAckReason, Option<String>), ClientError> {
    match answer {
        Ok(_) => Ok((PublishAckReason::Success, warning)),
        Err(error @ ClientError::Refused(Refusal::NotPermitted(_))) => {
            Ok((PublishAckReason::NotAuthorized, Some(error.to_string())))
        }
        Err(error @ ClientError::Unsendable(_)) => Ok((PublishAckReason::QuotaExceeded, Some(error.to_string()))),
        Err(error @ ClientError::Refused(Refusal::Limit { .. })) if error.to_string().contains("retained") => {
            Ok((PublishAckReason::QuotaExceeded, Some(error.to_string())))
        }
        Err(error) => Err(error),
    }
}

fn broken(error: &ClientError) -> Malformed {
    Malformed::new(Reason::ServerShuttingDown, error)
}
