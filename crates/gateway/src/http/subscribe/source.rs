//! The source of a stream's events: live subscriptions, or a replay that continues live.

use crate::http::parameters::Parameters;
use crate::problem::Problem;
use axum::http::HeaderMap;
use enroute_filter::{Filter, Limits};
use enroute_protocol::EventId;
use enroute_session::{Client, ClientError, Delivery, Replay, Subscribed};
use futures::future::try_join_all;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// A resumed stream replays this much extra, to cover events that were in flight when the connection was lost.
const RESUME_MARGIN: Duration = Duration::from_secs(10);

/// Longer than any retention, but small enough for time arithmetic not to overflow.
const MAX_REPLAY_AGE: Duration = Duration::from_secs(100 * 365 * 86_400);

/// The position from which a stream replays durable events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ReplayStart {
    since: Duration,
    /// From this event's broker, only later events are replayed.
    after: Option<EventId>,
    /// Whether a browser is reconnecting automatically. Its stream must not fail if replay is unavailable.
    is_resumed: bool,
}

/// The subscriptions of a stream, named 1, 2, …
pub(crate) enum Source {
    Live(Client),
    /// A replay of the union of all filters.
    Replay(Client, Replay, Vec<Filter>),
}

impl ReplayStart {
    /// Parses `?since=2h`, `?since=EVENT`, or the `Last-Event-ID` of a reconnecting browser.
    pub(crate) fn of(parameters: &Parameters, headers: &HeaderMap) -> Result<Option<ReplayStart>, Problem> {
        let last =
            headers.get("last-event-id").and_then(|id| id.to_str().ok()).and_then(ReplayStart::from_resume_token);
        match parameters.all("since").last() {
            _ if last.is_some() => Ok(last),
            None => Ok(None),
            Some(text) => ReplayStart::parse(text).map(Some).ok_or_else(|| {
                Problem::bad("parameter_value", format!("since must be a duration or an event id, not {text:?}"))
                    .hint("write 90s, 15m, 2h or 7d, or the id of an event")
            }),
        }
    }

    fn parse(text: &str) -> Option<ReplayStart> {
        if let Ok(event) = text.parse() {
            return Some(ReplayStart { since: Duration::ZERO, after: Some(event), is_resumed: false });
        }
        let (number, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
        let seconds = match unit {
            "s" => 1,
            "m" => 60,
            "h" => 3_600,
            "d" => 86_400,
            _ => return None,
        };
        let since = Duration::from_secs(number.parse::<u64>().ok()?.checked_mul(seconds)?);
        (since <= MAX_REPLAY_AGE).then_some(ReplayStart { since, after: None, is_resumed: false })
    }

    /// Returns the SSE id from which a reader can resume: the event's id and the time it was sent.
    pub(crate) fn resume_token(id: EventId) -> String {
        format!("{id}@{}", now().as_millis())
    }

    fn from_resume_token(resume_token: &str) -> Option<ReplayStart> {
        let (event, written) = resume_token.split_once('@')?;
        let written = Duration::from_millis(written.parse().ok()?);
        let since = (now().saturating_sub(written) + RESUME_MARGIN).min(MAX_REPLAY_AGE);
        Some(ReplayStart { since, after: Some(event.parse().ok()?), is_resumed: true })
    }
}

fn now() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

impl Source {
    /// Subscribes, and also returns the brokers that the subscriptions have not reached yet.
    pub(crate) async fn begin(
        client: Client,
        filters: Vec<Filter>,
        past: Option<ReplayStart>,
    ) -> Result<(Source, Vec<String>), Problem> {
        if let Some(past) = past {
            match replay(&client, &filters, past).await {
                Ok(replay) => {
                    let missing = missing([replay.subscribed().clone()]);
                    return Ok((Source::Replay(client, replay, filters), missing));
                }
                Err(_) if past.is_resumed => {}
                Err(problem) => return Err(problem),
            }
        }
        let permit = |(name, filter): (String, Filter)| {
            let client = &client;
            async move { client.subscribe(&name, filter).await }
        };
        let placed = try_join_all(names().zip(filters).map(permit)).await?;
        Ok((Source::Live(client), missing(placed)))
    }

    pub(crate) fn client(&self) -> &Client {
        match self {
            Source::Live(client) | Source::Replay(client, ..) => client,
        }
    }

    /// Waits for the next event. Returns `None` at the end.
    pub(crate) async fn next(&mut self) -> Option<Delivery> {
        match self {
            Source::Live(client) => client.next().await,
            Source::Replay(_, replay, filters) => replay.next().await.map(|delivery| named(delivery, filters)),
        }
    }

    /// Returns the next event, if one is available.
    pub(crate) fn try_next(&mut self) -> Option<Delivery> {
        match self {
            Source::Live(client) => client.try_next(),
            Source::Replay(_, replay, filters) => replay.try_next().map(|delivery| named(delivery, filters)),
        }
    }

    /// Returns the reason why the source ended, if known.
    pub(crate) fn ended(&self) -> Option<ClientError> {
        match self {
            Source::Live(client) => client.connection().borrow().last_error().cloned(),
            Source::Replay(_, replay, _) => replay.ended(),
        }
    }
}

async fn replay(client: &Client, filters: &[Filter], past: ReplayStart) -> Result<Replay, Problem> {
    let limits = Limits::default();
    let any = filters.iter().try_fold(Filter::never(), |any, filter| any.or(filter, &limits));
    let any = any?;
    client.replay("1", any, past.since, past.after).await.map_err(Problem::from)
}

fn names() -> impl Iterator<Item = String> {
    (1..).map(|number: usize| number.to_string())
}

/// Labels a replayed event with the filters that it matches, as if each were a separate subscription.
fn named(delivery: Delivery, filters: &[Filter]) -> Delivery {
    let matching = names().zip(filters).filter(|(_, filter)| filter.matches(&delivery.event));
    let subscriptions = matching.map(|(name, _)| Arc::from(name)).collect();
    Delivery { subscriptions, ..delivery }
}

fn missing(placed: impl IntoIterator<Item = Subscribed>) -> Vec<String> {
    let missing = placed.into_iter().flat_map(|placed| match placed {
        Subscribed::InForce { .. } => Vec::new(),
        Subscribed::Partial { missing } => missing,
    });
    let mut missing: Vec<String> = missing.map(|broker| broker.to_string()).collect();
    missing.sort_unstable();
    missing.dedup();
    missing
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replay_starts_are_parsed() {
        let event: EventId = "eb24c97cd14991e5-1797912809028-1".parse().unwrap();
        let past = |seconds, after| Some(ReplayStart { since: Duration::from_secs(seconds), after, is_resumed: false });
        assert_eq!(ReplayStart::parse("90s"), past(90, None));
        assert_eq!(ReplayStart::parse("7d"), past(604_800, None));
        assert_eq!(ReplayStart::parse(&event.to_string()), past(0, Some(event)));
        for bad in [
            "",
            "h",
            "2",
            "2w",
            "-1s",
            "1.5h",
            "é",
            "99999999999999999999d",
            "9999999999999999d",
            "18446744073709551615s",
        ] {
            assert_eq!(ReplayStart::parse(bad), None, "{bad}");
        }
        let resumed = ReplayStart::from_resume_token(&ReplayStart::resume_token(event)).unwrap();
        assert!(resumed.after == Some(event) && resumed.since >= RESUME_MARGIN && resumed.since < 2 * RESUME_MARGIN);
        assert_eq!(ReplayStart::from_resume_token("17"), None);
    }
}
