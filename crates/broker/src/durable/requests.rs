//! The sender of a request, and the checks that requests of several kinds share.

use super::memory::check_subscriber_memory;
use crate::context::Context;
use crate::journal::{Journal, Settings};
use crate::{ClientId, DurableOptions, Refusal, RejectionKind, RequestId};
use enroute_covering::filter_covers;
use enroute_filter::Filter;
use std::sync::Arc;
use std::time::Duration;

/// The most durable subscriptions of a broker.
const MAX_SUBSCRIPTIONS: usize = 65_536;
const MIN_BACKOFF: Duration = Duration::from_millis(1);
const MAX_BACKOFF: Duration = Duration::from_secs(7 * 86_400);
const MAX_KEY_BYTES: usize = 255;
/// The most characters of a filter in the extension of the status.
pub(super) const MAX_STATUS_FILTER: usize = 500;

/// A client's request about one subscription.
#[derive(Clone, Debug)]
pub(super) struct Caller {
    pub(super) client: ClientId,
    pub(super) request: RequestId,
    /// The subscription.
    pub(super) name: Arc<str>,
}

/// Refuses a client that may not read all events of a subscription.
pub(super) fn check_readable(name: &str, filter: &Filter, readable: Option<&Filter>) -> Result<(), Refusal> {
    match readable.is_none_or(|readable| filter_covers(readable, filter)) {
        true => Ok(()),
        false => Err(RejectionKind::NotOwner.refusal(format_args!(
            "the durable subscription '{name}' stores events that this client's access rule does not let it read; use \
             a subscription with another name"
        ))),
    }
}

/// Whether the subscription may be defined: it exists, or there is room for one more.
pub(super) fn check_room_for(name: &str, journal: &Journal, cx: &Context) -> Result<(), Refusal> {
    journal.check_storage(0, cx)?;
    let subscriptions = &journal.ledger().subscriptions;
    if !subscriptions.contains_key(name) {
        check_subscriber_memory("durable subscriptions", cx)?;
    }
    match subscriptions.contains_key(name) || subscriptions.len() < MAX_SUBSCRIPTIONS {
        true => Ok(()),
        false => {
            Err(Refusal::Limit { what: "durable subscriptions of this broker".into(), limit: MAX_SUBSCRIPTIONS as u64 })
        }
    }
}

/// The settings that result from changing some options.
pub(super) fn with_options(current: &Settings, options: DurableOptions) -> Result<Settings, Refusal> {
    let key = options.key.map_or_else(|| current.key.clone(), |key| Some(key).filter(|key| !key.is_empty()));
    let backoff = options.backoff.unwrap_or(current.backoff);
    let max_backoff = options.max_backoff.unwrap_or(current.max_backoff.max(backoff));
    let max_attempts = options.max_attempts.unwrap_or(current.max_attempts);
    let message = if max_attempts == 0 {
        "the number of delivery attempts must be at least 1"
    } else if backoff < MIN_BACKOFF || max_backoff > MAX_BACKOFF {
        "a backoff must be between 1 ms and 7 days"
    } else if max_backoff < backoff {
        "the maximum backoff must not be shorter than the first backoff"
    } else if key.as_ref().is_some_and(|key| key.len() > MAX_KEY_BYTES) {
        "the name of an ordering key must not exceed 255 bytes"
    } else {
        return Ok(Settings { key, max_attempts, backoff, max_backoff });
    };
    Err(RejectionKind::InvalidArgument.refusal(message))
}

pub(super) fn unsupported() -> Refusal {
    RejectionKind::Unsupported.refusal("this broker does not support the command")
}
