//! The source of a stream's events: live subscriptions, or a replay that continues live.
//!
//! A stream of server-sent events is always a replay, if only from the present. Unlike a live subscription, a replay
//! knows which events are durable, and delivers those of each broker in order. Its position is therefore a valid point
//! to resume from: the last durable event of each broker, and the stream's start for all other brokers.

use super::cover::cover;
use super::migrate;
use crate::access::Caller;
use crate::http::input::parse_duration;
use crate::http::output::missing;
use crate::http::parameters::Parameters;
use crate::problem::Problem;
use axum::http::HeaderMap;
use enroute_client_core::consumer::{Consumer, Message, PublishTime};
use enroute_client_core::{Client, ClientError, Delivery, ResumeToken};
use enroute_filter::Filter;
use enroute_types::BrokerId;
use futures::StreamExt;
use futures::future::try_join_all;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, SystemTime};

/// A resumed stream replays this much extra, because another gateway's clock may differ.
const CLOCK_MARGIN: Duration = Duration::from_secs(1);
/// Maximum brokers in an id, which must fit a request header. The events of further ones are repeated.
pub(super) const MAX_ID_BROKERS: usize = 100;

/// Longer than any retention, but small enough for time arithmetic not to overflow.
const MAX_REPLAY_AGE: Duration = Duration::from_secs(100 * 365 * 86_400);

/// An event, with its time of publication if that is known.
pub(super) type Received = (Delivery, Option<PublishTime>);

/// The position from which a stream replays durable events.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ReplayStart {
    position: ResumeToken,
    /// The time before the position's start that is replayed too.
    margin: Duration,
    /// Whether the request has asked for a replay, and must fail without one. A browser that reconnects must not.
    is_required: bool,
    /// Whether the stream starts now, and so has no past.
    is_new: bool,
    /// The sources that the previous stream has reported as unreachable, and not as complete.
    pub(super) delayed: Vec<BrokerId>,
}

/// A source that has subscribed.
pub(crate) struct Begun {
    pub(crate) source: Source,
    /// The brokers that the subscriptions have not reached yet.
    pub(crate) missing: Vec<String>,
    pub(crate) fallback: Option<Fallback>,
}

/// The way in which a source differs from a replay of exactly the stream's filters.
pub(crate) enum Fallback {
    /// The replay has a wider filter, because the union exceeds a limit.
    Widened,
    /// The broker has refused the replay, so the stream has only live events.
    Live { reason: ClientError, has_missed_events: bool },
}

/// The subscriptions of a stream, named 1, 2, …
pub(crate) struct Source {
    consumer: Consumer,
    /// The filters to test here, if the broker has only one that covers them all.
    filters: Option<Vec<Filter>>,
}

impl ReplayStart {
    /// Parses `?since=2h`, `?since=EVENT`, or the `Last-Event-ID` of a reconnecting browser.
    pub(crate) fn of(parameters: &Parameters, headers: &HeaderMap) -> Result<Option<ReplayStart>, Problem> {
        let last = headers.get("last-event-id").and_then(|id| id.to_str().ok()).and_then(ReplayStart::from_id);
        match parameters.all("since").last() {
            _ if last.is_some() => Ok(last),
            None => Ok(None),
            Some(text) => ReplayStart::parse(text).map(Some).ok_or_else(|| {
                Problem::bad("parameter_value", format!("since must be a duration or an event id, not {text:?}"))
                    .hint("write 90s, 15m, 2h or 7d, or the id of an event")
            }),
        }
    }

    /// Returns the start of a new stream.
    pub(crate) fn now() -> ReplayStart {
        ReplayStart { is_new: true, ..ReplayStart::at(ResumeToken::at(SystemTime::now())) }
    }

    fn at(position: ResumeToken) -> ReplayStart {
        ReplayStart { position, margin: Duration::ZERO, is_required: false, is_new: false, delayed: Vec::new() }
    }

    fn parse(text: &str) -> Option<ReplayStart> {
        let required = |position| ReplayStart { is_required: true, ..ReplayStart::at(position) };
        if let Ok(event) = text.parse() {
            return Some(required(ResumeToken::at(SystemTime::now()).after(event)));
        }
        if let Some(start) = ReplayStart::from_id(text) {
            return Some(ReplayStart { is_required: true, ..start });
        }
        let since = parse_duration(text.strip_prefix('+').unwrap_or(text))?;
        (since <= MAX_REPLAY_AGE).then(|| required(ResumeToken::ago(since)))
    }

    /// Parses the id of a server-sent event: a position, and `!SOURCE` for each delayed source.
    fn from_id(id: &str) -> Option<ReplayStart> {
        let mut parts = id.split('!');
        let start = ReplayStart::from_position(parts.next()?)?;
        let delayed = parts.take(MAX_ID_BROKERS).map(|source| u64::from_str_radix(source, 16).ok().map(BrokerId));
        Some(ReplayStart { delayed: delayed.collect::<Option<_>>()?, ..start })
    }

    fn from_position(id: &str) -> Option<ReplayStart> {
        match id.parse() {
            Ok(position) => Some(ReplayStart { margin: CLOCK_MARGIN, ..ReplayStart::at(position) }),
            Err(_) => migrate::position_of(id).map(ReplayStart::at),
        }
    }

    /// Returns the position after the events that a source has returned. Its start stays the same, so that the margin
    /// does not add up over many reconnections.
    pub(crate) fn advanced(&self, source: &Source) -> ResumeToken {
        let Some(token) = source.consumer.brief_resume_token() else { return self.position.clone() };
        let events = token.last_events().take(MAX_ID_BROKERS);
        events.fold(ResumeToken::at(self.position.start()), ResumeToken::after)
    }

    fn age(&self) -> Duration {
        if self.is_new {
            return Duration::ZERO;
        }
        // A position counts whole milliseconds, which must not add events from before it.
        let age = self.position.start().elapsed().unwrap_or_default().saturating_sub(Duration::from_millis(1));
        (age + self.margin).min(MAX_REPLAY_AGE)
    }
}

impl Source {
    pub(super) fn buffered_len(&self) -> usize {
        self.consumer.buffered_len()
    }

    /// Subscribes. With a start, the source is a replay if the broker allows one.
    pub(crate) async fn begin(
        client: Client,
        filters: Vec<Filter>,
        past: Option<&ReplayStart>,
        caller: &Caller,
    ) -> Result<Begun, Problem> {
        let mut fallback = None;
        if let Some(past) = past {
            let filter = super::union(&filters).unwrap_or_else(|_| {
                fallback = Some(Fallback::Widened);
                let wider = cover(&filters);
                // Without this, the broker's access rule for the same user could refuse the wider filter.
                caller.authorize_filter(wider.clone()).unwrap_or(wider)
            });
            let replay = client.consumer(filter).name("1").since(past.age()).after(past.position.last_events());
            match replay.ignore_losses().await {
                Ok(consumer) => {
                    let missing = missing([consumer.subscribed().clone()]);
                    let filters = Some(filters).filter(|filters| filters.len() > 1 || fallback.is_some());
                    return Ok(Begun { source: Source { consumer, filters }, missing, fallback });
                }
                Err(error) if past.is_required => return Err(error.into()),
                Err(reason) => fallback = Some(Fallback::Live { reason, has_missed_events: !past.is_new }),
            }
        }
        let permit = |(name, filter): (String, Filter)| {
            let client = &client;
            async move { client.subscribe(&name, filter).await }
        };
        let placed = try_join_all(names().zip(filters).map(permit)).await?;
        let source = Source { consumer: Consumer::of_session(client), filters: None };
        Ok(Begun { source, missing: missing(placed), fallback })
    }

    pub(crate) fn client(&self) -> &Client {
        self.consumer.client()
    }

    /// Polls for the next event. Returns `None` at the end.
    pub(crate) fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<Received>> {
        self.consumer.poll_next_unpin(context).map(|next| Some(self.labelled(next?.ok()?)))
    }

    /// Returns the next event, if one is available.
    pub(crate) fn try_next(&mut self) -> Option<Received> {
        let message = self.consumer.try_next()?.ok()?;
        Some(self.labelled(message))
    }

    /// Returns the reason why the source ended, if known.
    pub(crate) fn ended(&self) -> Option<ClientError> {
        self.consumer.ended()
    }

    fn labelled(&self, message: Message) -> Received {
        let published = message.publish_time();
        let (delivery, _) = message.split();
        match &self.filters {
            Some(filters) => (named(delivery, filters), published),
            None => (delivery, published),
        }
    }
}

fn names() -> impl Iterator<Item = String> {
    (1..).map(|number: usize| number.to_string())
}

/// Labels a replayed event with the filters that it matches, as if each were a separate subscription. An
/// event that only a wider filter has brought gets no label.
fn named(delivery: Delivery, filters: &[Filter]) -> Delivery {
    let matching = names().zip(filters).filter(|(_, filter)| filter.matches(&delivery.event));
    let subscriptions = matching.map(|(name, _)| Arc::from(name)).collect();
    Delivery { subscriptions, ..delivery }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::UNIX_EPOCH;

    #[test]
    fn replay_starts_are_parsed() {
        let event = "eb24c97cd14991e5-1797912809028-1";
        let id = format!("resume1.1000000.1.{event}");
        let read = |text: &str| {
            let position = ReplayStart::parse(text).unwrap().position;
            (position.start(), position.last_events().map(|event| event.to_string()).collect::<String>())
        };
        let second = |seconds| UNIX_EPOCH + Duration::from_secs(seconds);
        assert_eq!(read(&id), (second(1_000), event.to_owned()));
        assert_eq!(read(&format!("{event}@1000000")), (second(990), event.to_owned()));
        assert_eq!(read(event).1, event);
        assert_eq!(ReplayStart::parse("180h0m0s").unwrap().age().as_secs() / 86_400, 7);
        for bad in [
            "",
            "h",
            "2",
            "2w",
            "-1s",
            "1h30",
            "é",
            "99999999999999999999d",
            "9999999999999999d",
            "18446744073709551615s",
        ] {
            assert_eq!(ReplayStart::parse(bad), None, "{bad}");
        }
        assert_eq!(ReplayStart::from_id("17"), None);
    }
}
