//! Negative acknowledgements that choose the next attempt.

use crate::{NameHash, Position, Refusal, RejectionKind};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The time at which a rejected event is delivered again. Each rejection uses up one delivery attempt, and the last
/// attempt makes the event a dead letter, whatever it asks for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Retry {
    /// After the subscription's backoff.
    #[default]
    Backoff,
    /// After this delay, which is at most [`Retry::MAX_DELAY`]. Later events with the same ordering key wait too. The
    /// broker does not store the delay, so its restart ends it early.
    After(Duration),
    /// Never: the event becomes a dead letter, as after its last attempt.
    Never,
}

impl Retry {
    /// The longest delay, 24 hours.
    pub const MAX_DELAY: Duration = Duration::from_secs(24 * 3_600);

    /// Refuses a delay that is too long.
    #[doc(hidden)]
    pub fn check(self) -> Result<(), Refusal> {
        match self {
            Retry::After(delay) if delay > Retry::MAX_DELAY => Err(RejectionKind::InvalidArgument
                .refusal(format_args!("the delay of a nack must not exceed 24 hours, but it is {delay:?}"))),
            Retry::Backoff | Retry::After(_) | Retry::Never => Ok(()),
        }
    }
}

/// The rejection of one event of a shared durable subscription.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Nack {
    /// The position of the event.
    pub at: Position,
    /// The reason for a dead letter.
    pub reason: String,
    /// The time of the next attempt.
    pub retry: Retry,
    /// The names that have failed, if the other names of a set's message have succeeded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub names: Option<Vec<NameHash>>,
}

impl Nack {
    /// Rejects a whole message.
    pub fn new(at: Position, reason: &str, retry: Retry) -> Nack {
        Nack { at, reason: reason.to_owned(), retry, names: None }
    }

    /// Rejects only these names of a set's message.
    #[must_use]
    pub fn for_names(self, names: Vec<NameHash>) -> Nack {
        Nack { names: Some(names), ..self }
    }
}
