//! Wills. A will is an entry of the stored session, so it survives a crash. The gateway that loses the connection
//! publishes it. If the will has a delay, or that gateway fails, the session's home does; see [`super::expiry`].

use super::incoming::check;
use super::message::MessageConverter;
use super::packet::{ConnectAckReason, LastWill, Malformed, Publish, QoS, Reason, will_to_publish};
use super::stored::seconds;
use crate::access::{Access, Caller};
use crate::token::TokenId;
use enroute_filter::Event;
use std::num::NonZeroU16;
use std::time::Duration;

/// The time within which a client's last packet is assumed to have been published.
const PUBLICATION_TIME: Duration = Duration::from_millis(250);

/// A message to publish when a connection ends without DISCONNECT.
#[derive(Clone, Debug)]
pub(super) struct Will {
    pub(super) publish: Publish,
    /// The will delay interval in seconds.
    pub(super) delay: u32,
    /// The mark of its session, if that has a No Local subscription.
    pub(super) sender: Option<i64>,
    /// The time since its client was last heard.
    pub(super) silence: Duration,
    /// The configured token with which it was registered.
    pub(super) token: Option<TokenId>,
}

impl Will {
    /// Checks that the will of a CONNECT can be published.
    pub(super) fn new(will: LastWill) -> Result<Will, Malformed> {
        let delay = will.will_delay_interval_sec.unwrap_or_default();
        // The packet id is needed only to encode the will.
        let packet_id = (will.qos > QoS::AtMostOnce).then_some(NonZeroU16::MIN);
        let publish = Publish { packet_id, ..will_to_publish(will) };
        let converts = |()| match MessageConverter::default().event(&publish) {
            Ok(_) => Ok(()),
            Err(problem) => Err(Malformed::new(Reason::TopicNameInvalid, problem.detail())),
        };
        match check(&publish).and_then(converts) {
            Ok(()) => Ok(Will { publish, delay, sender: None, silence: Duration::ZERO, token: None }),
            Err(Malformed { reason, detail, .. }) => {
                let is_topic = reason == Reason::TopicNameInvalid;
                let refusal =
                    if is_topic { ConnectAckReason::TopicNameInvalid } else { ConnectAckReason::ProtocolError };
                Err(Malformed { reason, refusal, detail: format!("invalid will: {detail}") })
            }
        }
    }

    /// Converts the will to an event.
    ///
    /// A retained will is dated to its client's last packet. If the client has connected on the other side of a
    /// partition since, its messages there replace the will when the brokers meet. An expiry has to count from now.
    pub(super) fn event(&self) -> Option<Event> {
        let mut converter = MessageConverter { client: self.sender, ..MessageConverter::default() };
        if self.publish.properties.as_ref().is_none_or(|properties| properties.message_expiry_interval.is_none()) {
            converter.age = self.silence.saturating_sub(PUBLICATION_TIME);
        }
        converter.event(&self.publish).ok().map(|converted| converted.event)
    }

    /// Returns the event if the caller may publish it, and logs the reason otherwise.
    pub(super) fn authorized_event(&self, caller: &Caller) -> Option<Event> {
        let event = self.event()?;
        let denied = caller.authorize_will(&event).err();
        if let Some(problem) = &denied {
            tracing::warn!(%caller, reason = problem.detail(), "cannot publish an MQTT will");
        }
        denied.is_none().then_some(event)
    }

    /// Drops a stored will whose token has been revoked. Its user's name may belong to a replacement by now.
    pub(super) fn unless_revoked(self, access: &Access, client: &str) -> Option<Will> {
        if self.token.is_some_and(|token| access.is_revoked(token)) {
            tracing::warn!(client, reason = "the holder of its token is revoked", "cannot publish an MQTT will");
            return None;
        }
        Some(self)
    }

    /// Returns the time after a disconnect at which the will is due. The end of the session makes it due earlier.
    pub(super) fn due_after(&self, expiry: u32) -> Duration {
        seconds(self.delay.min(expiry))
    }
}
