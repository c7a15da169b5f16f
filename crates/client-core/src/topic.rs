//! MQTT topics. A message is an event with its topic's levels as attributes, exactly as if a device had sent it, and a
//! topic filter is an ordinary [`Filter`].
//!
//! ```
//! # use enroute_filter::Limits;
//! # use enroute_client_core::{Mode, topic};
//! let warm = topic::filter("home/+/celsius")?.and(&"value > 20".parse()?, &Limits::default())?;
//! let reading = topic::event("home/kitchen/celsius", "21.5", Mode::BestEffort)?;
//! assert!(warm.matches(&reading));
//! assert_eq!(topic::of(&reading), Some("home/kitchen/celsius"));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

use crate::conversion::{MAX_LEVELS, topics};
use crate::{Client, ClientError};
use bytes::Bytes;
use enroute_filter::{Event, EventError, Filter, LimitExceeded, ValueRef};
use enroute_types::{Mode, Receipt};

/// The reason why a topic, a topic filter or a message is invalid.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TopicError {
    /// The topic of a message contains a wildcard or NUL.
    #[error("invalid topic {0:?}: + and # are wildcards")]
    Wildcard(String),
    /// A topic filter has a misplaced wildcard.
    #[error("invalid topic filter {0:?}: + must be a whole level, and # the last level")]
    Pattern(String),
    /// It is empty, or too long for MQTT.
    #[error("a topic has 1 to 65,535 bytes")]
    Length,
    /// It has too many levels.
    #[error("a topic has at most {} levels", MAX_LEVELS)]
    TooDeep,
    /// The filter exceeds a limit.
    #[error(transparent)]
    Filter(#[from] LimitExceeded),
    /// The message exceeds a limit.
    #[error(transparent)]
    Event(#[from] EventError),
}

/// Converts a topic filter, in which `+` matches one level and a final `#` matches any number.
///
/// # Errors
/// A wildcard is misplaced, or the pattern is empty or exceeds a limit.
pub fn filter(pattern: &str) -> Result<Filter, TopicError> {
    topics::check_length(pattern)?;
    topics::filter(pattern)
}

/// Builds a message that you will publish in this mode. MQTT subscribers receive the payload byte for byte, with QoS 1
/// if it is durable. Filters see the fields of a JSON object, or a short text as the attribute `value`.
///
/// # Errors
/// The topic is empty or has a wildcard, or the message exceeds a limit.
pub fn event(topic: &str, payload: impl Into<Bytes>, mode: Mode) -> Result<Event, TopicError> {
    Ok(topics::message(topic, payload.into(), mode)?.event)
}

/// Returns an event's topic if its levels agree with it. Access rules test the levels, so a publisher could forge the
/// attribute `topic` alone.
pub fn of(event: &Event) -> Option<&str> {
    event.get("topic").and_then(ValueRef::as_str).filter(|_| topics::is_consistent(event))
}

impl Client {
    /// Publishes a [message](event) to an MQTT topic: `client.publish_topic(Mode::Durable, "van/command", "open")`.
    ///
    /// # Errors
    /// As [`Client::publish_as`], and [`ClientError::Refused`] if the message is invalid.
    pub async fn publish_topic(
        &self,
        mode: Mode,
        topic: &str,
        payload: impl Into<Bytes>,
    ) -> Result<Receipt, ClientError> {
        let event = event(topic, payload, mode).map_err(ClientError::invalid)?;
        self.publish_as(mode, event).await
    }
}
