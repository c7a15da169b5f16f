//! Starts consumers. Each feed exists before its request is sent, so that a cancelled start unsubscribes.

use super::Consumer;
use super::feed::{AttachedFeed, Feed, PlainFeed, SessionFeed};
use super::history::ReplayCursor;
use crate::consume::attached::{Attached, Kind, ReplayState};
use crate::consume::queue::SubscriptionQueue;
use crate::{Client, ClientError, ResumeToken, Subscribed};
use enroute_filter::Filter;
use enroute_types::Command;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

impl Consumer {
    /// Returns a consumer of the events of [`Client::next`], for front ends that give a session several filters. It has
    /// no subscription of its own and reports no losses. [`Consumer::ended`] returns the session's last error.
    #[doc(hidden)]
    pub fn of_session(client: Client) -> Consumer {
        let feed = SessionFeed { events: client.arrivals().into(), client };
        Consumer::new(Feed::Session(feed), Subscribed::Partial { missing: Vec::new() })
    }

    pub(super) async fn plain(
        client: Client,
        filter: Filter,
        queue: SubscriptionQueue,
    ) -> Result<Consumer, ClientError> {
        let feed = PlainFeed { client, queue: Arc::new(queue) };
        let subscribed = feed.client.subscribe_stream(filter, &feed.queue).await?;
        Ok(Consumer::new(Feed::Plain(feed), subscribed))
    }

    /// Attaches to a durable subscription, or joins a group.
    pub(super) async fn attach(
        attached: Attached,
        request: Command,
        reports_losses: bool,
    ) -> Result<Consumer, ClientError> {
        let subscribed = attached.start(request).await?;
        let feed = AttachedFeed { attached: Arc::new(attached), reports_losses, count: 0, replay: None };
        Ok(Consumer::new(Feed::Attached(feed), subscribed))
    }

    /// Starts a replay at `token`, whose start time is `since` ago.
    pub(super) async fn replay(
        client: Client,
        name: Arc<str>,
        filter: Filter,
        (since, token): (Duration, ResumeToken),
        reports_losses: bool,
    ) -> Result<Consumer, ClientError> {
        let past = ReplayState {
            filter,
            since,
            started: Instant::now(),
            last: token.last.clone(),
            run_ends: Default::default(),
            with_gaps: Default::default(),
            bookmark: None,
            is_caught_up: false,
        };
        let request = past.command(&name, past.started);
        let attached = Arc::new(Attached::new(client, name, Kind::Replay));
        attached.queue.lock().state.past = Some(past);
        let subscribed = attached.start(request).await?;
        let feed = AttachedFeed { attached, reports_losses, count: 0, replay: Some(ReplayCursor::new(token)) };
        Ok(Consumer::new(Feed::Attached(feed), subscribed))
    }

    fn new(feed: Feed, subscribed: Subscribed) -> Consumer {
        Consumer { feed, subscribed, has_reported_end: false }
    }
}
