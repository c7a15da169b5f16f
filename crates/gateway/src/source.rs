//! Where a stream's events come from: new ones, or those of the past first.

use crate::parameters::Parameters;
use crate::problem::Problem;
use axum::http::HeaderMap;
use enroute_filter::{Filter, Limits};
use enroute_protocol::EventId;
use enroute_session::{Client, ClientError, Delivery, Replay, Subscribed};
use futures::future::try_join_all;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// What may have been on its way when a reader's connection was lost comes again.
const ON_THE_WAY: Duration = Duration::from_secs(10);

/// Longer than any broker keeps events, and short enough to reckon with.
const LONGEST: Duration = Duration::from_secs(100 * 365 * 86_400);

/// From when on a stream brings durable events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Past {
    since: Duration,
    /// From its broker only what follows this one.
    after: Option<EventId>,
    /// Whether a browser wants to go on by itself, which should not fail for want of a past.
    is_resumed: bool,
}

/// The subscriptions of a stream, called 1, 2, …
pub(crate) enum Source {
    New(Client),
    /// All filters are one subscription.
    Past(Client, Replay, Vec<Filter>),
}

impl Past {
    /// `?since=2h`, `?since=EVENT`, or where a browser was that has lost its connection.
    pub(crate) fn of(parameters: &Parameters, headers: &HeaderMap) -> Result<Option<Past>, Problem> {
        let last = headers.get("last-event-id").and_then(|id| id.to_str().ok()).and_then(Past::of_mark);
        match parameters.all("since").last() {
            _ if last.is_some() => Ok(last),
            None => Ok(None),
            Some(text) => Past::of_text(text).map(Some).ok_or_else(|| {
                Problem::bad("parameter_value", format!("since must be a duration or an event id, not {text:?}"))
                    .cure("write 90s, 15m, 2h or 7d, or the id of an event")
            }),
        }
    }

    fn of_text(text: &str) -> Option<Past> {
        if let Ok(event) = text.parse() {
            return Some(Past { since: Duration::ZERO, after: Some(event), is_resumed: false });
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
        (since <= LONGEST).then_some(Past { since, after: None, is_resumed: false })
    }

    /// Marks an event for a reader that may have to go on behind it: its id, and when it was written.
    pub(crate) fn mark(id: EventId) -> String {
        format!("{id}@{}", now().as_millis())
    }

    fn of_mark(mark: &str) -> Option<Past> {
        let (event, written) = mark.split_once('@')?;
        let written = Duration::from_millis(written.parse().ok()?);
        let since = (now().saturating_sub(written) + ON_THE_WAY).min(LONGEST);
        Some(Past { since, after: Some(event.parse().ok()?), is_resumed: true })
    }
}

fn now() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

impl Source {
    /// Places the subscriptions; which brokers do not know of them yet.
    pub(crate) async fn begin(
        client: Client,
        filters: Vec<Filter>,
        past: Option<Past>,
    ) -> Result<(Source, Vec<String>), Problem> {
        if let Some(past) = past {
            match replay(&client, &filters, past).await {
                Ok(replay) => {
                    let missing = missing([replay.subscribed().clone()]);
                    return Ok((Source::Past(client, replay, filters), missing));
                }
                Err(_) if past.is_resumed => {}
                Err(problem) => return Err(problem),
            }
        }
        let place = |(name, filter): (String, Filter)| {
            let client = &client;
            async move { client.subscribe(&name, filter).await }
        };
        let placed = try_join_all(names().zip(filters).map(place)).await.map_err(|error| Problem::from(&error))?;
        Ok((Source::New(client), missing(placed)))
    }

    pub(crate) fn client(&self) -> &Client {
        match self {
            Source::New(client) | Source::Past(client, ..) => client,
        }
    }

    /// Waits for the next event; `None` when there will be no more.
    pub(crate) async fn next(&mut self) -> Option<Delivery> {
        match self {
            Source::New(client) => client.next().await,
            Source::Past(_, replay, filters) => replay.next().await.map(|delivery| named(delivery, filters)),
        }
    }

    /// The next event if it is here already.
    pub(crate) fn try_next(&mut self) -> Option<Delivery> {
        match self {
            Source::New(client) => client.try_next(),
            Source::Past(_, replay, filters) => replay.try_next().map(|delivery| named(delivery, filters)),
        }
    }

    /// Why there are no more events, if that is known.
    pub(crate) fn ended(&self) -> Option<ClientError> {
        match self {
            Source::New(client) => client.connection().borrow().last_error().cloned(),
            Source::Past(_, replay, _) => replay.ended(),
        }
    }
}

async fn replay(client: &Client, filters: &[Filter], past: Past) -> Result<Replay, Problem> {
    let limits = Limits::default();
    let any = filters.iter().try_fold(Filter::never(), |any, filter| any.or(filter, &limits));
    let any = any.map_err(|excess| Problem::from(&excess))?;
    client.replay("1", any, past.since, past.after).await.map_err(|error| Problem::from(&error))
}

fn names() -> impl Iterator<Item = String> {
    (1..).map(|number: usize| number.to_string())
}

/// With the names of the filters that match, as if each were a subscription.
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
    fn a_past_as_people_and_browsers_write_it() {
        let event: EventId = "eb24c97cd14991e5-1797912809028-1".parse().unwrap();
        let past = |seconds, after| Some(Past { since: Duration::from_secs(seconds), after, is_resumed: false });
        assert_eq!(Past::of_text("90s"), past(90, None));
        assert_eq!(Past::of_text("7d"), past(604_800, None));
        assert_eq!(Past::of_text(&event.to_string()), past(0, Some(event)));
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
            assert_eq!(Past::of_text(bad), None, "{bad}");
        }
        let resumed = Past::of_mark(&Past::mark(event)).unwrap();
        assert!(resumed.after == Some(event) && resumed.since >= ON_THE_WAY && resumed.since < 2 * ON_THE_WAY);
        assert_eq!(Past::of_mark("17"), None);
    }
}
