//! Reads the ids of server-sent events that clients have kept from earlier releases.

use enroute_client_core::ResumeToken;
use std::time::{Duration, UNIX_EPOCH};

/// Such an id holds the time at which it was written, and so misses the events that were in flight.
const MARGIN: Duration = Duration::from_secs(10);

/// Converts an id of the form `EVENT@MILLISECONDS`.
pub(super) fn position_of(id: &str) -> Option<ResumeToken> {
    let (event, written) = id.split_once('@')?;
    let start = Duration::from_millis(written.parse().ok()?).saturating_sub(MARGIN);
    Some(ResumeToken::at(UNIX_EPOCH.checked_add(start)?).after(event.parse().ok()?))
}
