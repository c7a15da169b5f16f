//! The position of a replay at all its sources.

use enroute_types::{BrokerId, EventId};
use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Identifies the text form and its version.
const PREFIX: &str = "resume1.";

/// The position of a replay at every broker. Pass it to [`resume`](crate::consumer::ConsumerBuilder::resume).
///
/// It holds the last consumed event of each broker, and the replay's start time for the brokers that have delivered
/// nothing yet. That time is compared with the client's clock when the replay resumes. The text form, from `Display`
/// and `FromStr`, is safe in a shell, a URL and a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResumeToken {
    /// The start time, in milliseconds since the Unix epoch.
    start_ms: u64,
    pub(crate) last: BTreeMap<BrokerId, EventId>,
}

/// The error for a text that is not a [`ResumeToken`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this is not a valid resume token")]
#[non_exhaustive]
pub struct InvalidResumeToken;

impl ResumeToken {
    /// The position of the first event that was published at or after `time`.
    pub fn at(time: SystemTime) -> ResumeToken {
        ResumeToken { start_ms: millis(time.duration_since(UNIX_EPOCH).unwrap_or_default()), last: BTreeMap::new() }
    }

    /// The position of the first event that was published within this time before now.
    pub fn ago(duration: Duration) -> ResumeToken {
        ResumeToken::at(SystemTime::now().checked_sub(duration).unwrap_or(UNIX_EPOCH))
    }

    /// Moves the position at the event's broker to just after that event.
    #[must_use]
    pub fn after(mut self, event: EventId) -> ResumeToken {
        self.last.insert(event.origin, event);
        self
    }

    /// The time from which brokers without a position are replayed.
    pub fn start(&self) -> SystemTime {
        UNIX_EPOCH.checked_add(Duration::from_millis(self.start_ms)).unwrap_or_else(SystemTime::now)
    }

    /// The last consumed event of each broker, and a position of the same form for each hub with an archive.
    pub fn last_events(&self) -> impl ExactSizeIterator<Item = EventId> {
        self.last.values().copied()
    }

    /// The time since the start, or `None` if the start is in the future.
    pub(crate) fn age(&self) -> Option<Duration> {
        SystemTime::now().duration_since(UNIX_EPOCH).ok()?.checked_sub(Duration::from_millis(self.start_ms))
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

impl fmt::Display for ResumeToken {
    /// The number of events comes first, so that a token that has lost some is invalid.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{PREFIX}{}.{}", self.start_ms, self.last.len())?;
        for event in self.last.values() {
            write!(f, ".{event}")?;
        }
        Ok(())
    }
}

impl FromStr for ResumeToken {
    type Err = InvalidResumeToken;

    fn from_str(text: &str) -> Result<ResumeToken, InvalidResumeToken> {
        let mut parts = text.trim().strip_prefix(PREFIX).ok_or(InvalidResumeToken)?.split('.');
        let mut number = || parts.next().and_then(|part| part.parse::<u64>().ok()).ok_or(InvalidResumeToken);
        let (start_ms, count) = (number()?, number()?);
        let mut token = ResumeToken { start_ms, last: BTreeMap::new() };
        for part in parts {
            token = token.after(part.parse().map_err(|_| InvalidResumeToken)?);
        }
        if token.last.len() as u64 == count { Ok(token) } else { Err(InvalidResumeToken) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_read_as_it_is_written_and_only_whole() {
        let id = |origin| EventId { origin: BrokerId(origin), incarnation: 17, sequence: 3 };
        let token = ResumeToken::at(UNIX_EPOCH + Duration::from_secs(5)).after(id(2)).after(id(1));
        let text = token.to_string();
        assert_eq!(text, "resume1.5000.2.0000000000000001-17-3.0000000000000002-17-3");
        assert_eq!(format!("{text}\n").parse(), Ok(token));
        for length in 0..text.len() {
            assert_eq!(text[..length].parse::<ResumeToken>(), Err(InvalidResumeToken), "{length}");
        }
    }
}
