//! The kinds of subscription that `sub` reads from.

use super::Options;
use super::acks::Acks;
use super::program::broker_ack_wait;
use crate::commands::durable::refused;
use crate::connection::report_subscribed;
use crate::failure::{Context, Failure};
use crate::output::tell;
use enroute_client::{
    Client, ClientError, ConsumerOptions, Delivery, DurableHandle, DurableInfo, DurableSubscription, EventId,
    GroupMessage, GroupOptions, Member, Message, Refusal, Replay, ResumeToken, SharedSubscription,
};
use enroute_filter::Filter;
use futures::FutureExt;
use std::collections::VecDeque;
use std::ops::Deref;
use std::time::Duration;
use tokio::time::{Instant, interval};

/// How often `--exit-when-caught-up` checks the backlog of a durable subscription.
const BACKLOG_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// A subscription, with the events that are printed and not yet acknowledged.
pub(super) enum Source {
    Plain(Client),
    Durable(DurableSubscription, Option<EventId>),
    Shared(SharedSubscription, Vec<Message>),
    Group(Member, Vec<GroupMessage>),
    Replay(History),
}

pub(super) struct History {
    replay: Replay,
    /// The attribute of `--newest-by`, until the history has been read.
    newest_by: Option<String>,
    /// The newest events that are still to be printed.
    newest: VecDeque<Delivery>,
    ends_when_caught_up: bool,
}

impl Source {
    pub(super) async fn attach(
        handle: &DurableHandle,
        filter: Option<Filter>,
        options: &Options,
    ) -> Result<Source, Failure> {
        let (name, client) = (handle.name(), handle.client());
        let failed = |error| refused(format!("cannot attach to '{name}'"), &error, "--force-filter");
        let change = match &filter {
            Some(filter) => describe_change(name, filter, handle.show().await),
            None => None,
        };
        let (source, subscribed) = if options.shared {
            let shared = consume_shared(handle, filter, options).await.map_err(failed)?;
            let subscribed = shared.subscribed().clone();
            (Source::Shared(shared, Vec::new()), subscribed)
        } else {
            let durable = handle.consume(filter).await.map_err(failed)?;
            let subscribed = durable.subscribed().clone();
            (Source::Durable(durable, None), subscribed)
        };
        if let Some(change) = change {
            tell(change);
        }
        report_subscribed(client, name, &subscribed);
        Ok(source)
    }

    pub(super) async fn join(
        client: &Client,
        name: &str,
        filter: Filter,
        options: &Options,
    ) -> Result<Source, Failure> {
        let mut group = GroupOptions::new();
        if let Some(events) = options.max_in_flight {
            group = group.max_in_flight(events);
        }
        if let Some(key) = &options.key {
            group = group.key(key);
        }
        let member = client.join_group(name, filter, group).await.context(format!("cannot join the group '{name}'"))?;
        report_subscribed(client, name, member.subscribed());
        Ok(Source::Group(member, Vec::new()))
    }

    pub(super) async fn replay(
        client: &Client,
        filter: Filter,
        start: &ResumeToken,
        options: &Options,
    ) -> Result<Source, Failure> {
        let replay = client.resume("1", filter, start).await.context("cannot subscribe")?;
        report_subscribed(client, "1", replay.subscribed());
        Ok(Source::Replay(History {
            replay,
            newest_by: options.newest_by.clone(),
            newest: VecDeque::new(),
            ends_when_caught_up: options.exit_when_caught_up,
        }))
    }

    /// Returns the next event if it has already arrived.
    pub(super) fn try_next(&mut self) -> Option<Delivery> {
        match self {
            Source::Plain(client) => client.try_next(),
            Source::Durable(durable, last) => durable.try_next().inspect(|next| *last = Some(next.id)),
            Source::Shared(shared, held) => shared.try_next().map(|message| hold(held, message)),
            Source::Group(member, held) => member.try_next().map(|message| hold(held, message)),
            Source::Replay(history) => history.try_next(),
        }
    }

    /// Waits for the next event. Returns `None` when a replay has caught up and is to end there.
    pub(super) async fn next(&mut self) -> Result<Option<Delivery>, Failure> {
        let (next, reason) = match self {
            Source::Plain(client) => (client.next().await, None),
            Source::Durable(durable, last) => {
                (durable.next().await.inspect(|next| *last = Some(next.id)), durable.ended())
            }
            Source::Shared(shared, held) => (shared.next().await.map(|message| hold(held, message)), shared.ended()),
            Source::Group(member, held) => (member.next().await.map(|message| hold(held, message)), member.ended()),
            Source::Replay(history) => match history.next().await {
                None if history.ends_when_caught_up && history.replay.is_caught_up() => return Ok(None),
                next => (next, history.replay.ended()),
            },
        };
        next.map(Some).ok_or_else(|| ended(reason))
    }

    /// The number of earlier deliveries of the last event.
    pub(super) fn redeliveries(&self) -> u8 {
        match self {
            Source::Shared(_, held) => held.last().map_or(0, Message::redeliveries),
            Source::Plain(_) | Source::Durable(..) | Source::Group(..) | Source::Replay(_) => 0,
        }
    }

    pub(super) fn has_unacknowledged(&self) -> bool {
        match self {
            Source::Durable(_, last) => last.is_some(),
            Source::Shared(_, held) => !held.is_empty(),
            Source::Group(_, held) => !held.is_empty(),
            Source::Plain(_) | Source::Replay(_) => false,
        }
    }

    /// Acknowledges all events so far, without waiting for the broker.
    pub(super) fn acknowledge(&mut self, acks: &Acks) {
        match self {
            Source::Durable(durable, last) => {
                if let Some(event) = last.take() {
                    acks.track(durable.ack_pipelined(event));
                }
            }
            Source::Shared(_, held) => {
                for message in held.drain(..) {
                    acks.track(message.ack());
                }
            }
            Source::Group(_, held) => held.clear(),
            Source::Plain(_) | Source::Replay(_) => {}
        }
    }

    /// The position after the last printed event. There is none until `--newest-by` has printed all its values.
    pub(super) fn resume_token(&self) -> Option<&ResumeToken> {
        let Source::Replay(History { replay, newest_by: None, newest, .. }) = self else { return None };
        newest.is_empty().then(|| replay.resume_token())
    }

    /// Whether `--newest-by` is still reading the history, and so has printed nothing.
    pub(super) fn is_reading_newest(&self) -> bool {
        matches!(self, Source::Replay(History { newest_by: Some(_), .. }))
    }
}

impl History {
    fn try_next(&mut self) -> Option<Delivery> {
        if self.newest_by.is_some() {
            return None;
        }
        self.newest.pop_front().or_else(|| match self.ends_when_caught_up {
            true => self.replay.next_past().now_or_never().flatten(),
            false => self.replay.try_next(),
        })
    }

    /// Cancelling this while it reads the history for `--newest-by` loses values, so only an exit may do that.
    async fn next(&mut self) -> Option<Delivery> {
        if let Some(attribute) = &self.newest_by {
            let newest = match self.replay.try_newest_by(attribute).await {
                Ok(newest) => newest,
                Err(incomplete) if incomplete.ended.is_some() => return None,
                Err(incomplete) => {
                    tell(format_args!("warning: {incomplete}"));
                    incomplete.newest
                }
            };
            (self.newest, self.newest_by) = (newest.into(), None);
        }
        match self.newest.pop_front() {
            Some(newest) => Some(newest),
            None if self.ends_when_caught_up => self.replay.next_past().await,
            None => self.replay.next().await,
        }
    }
}

/// Returns when all events that were waiting at the time of the call, at the home or in a backlog on its way there,
/// have been acknowledged by any consumer.
pub(super) async fn backlog_drained(handle: &DurableHandle) -> Result<(), Failure> {
    let (mut started, mut polls) = (Instant::now(), interval(BACKLOG_POLL_INTERVAL));
    polls.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    // A gap is not part of the backlog, and may arrive just after the first answer. The second check waits for it.
    let mut was_drained = false;
    loop {
        polls.tick().await;
        let asked_at = Instant::now();
        let is_drained = match handle.show().await {
            Ok(info) => {
                if info.is_catching_up {
                    // The age of a waiting event counts from its arrival.
                    started = Instant::now();
                }
                let elapsed = asked_at.saturating_duration_since(started).as_secs();
                let has_only_newer = info.oldest_seconds.is_some_and(|age| age < elapsed);
                !info.is_backfilling && !info.is_catching_up && (info.waiting == 0 || has_only_newer)
            }
            Err(ClientError::Disconnected { .. }) => false,
            Err(error) => return Err(Failure::new("cannot check the backlog").because(&error)),
        };
        if is_drained && was_drained {
            return Ok(());
        }
        was_drained = is_drained;
    }
}

pub(super) fn ended(reason: Option<ClientError>) -> Failure {
    let failure = Failure::new("the subscription has ended");
    match reason {
        Some(error) => failure.because(&error),
        None => failure,
    }
}

async fn consume_shared(
    handle: &DurableHandle,
    filter: Option<Filter>,
    options: &Options,
) -> Result<SharedSubscription, ClientError> {
    let mut consumer = ConsumerOptions::new();
    if let Some(events) = options.max_in_flight {
        consumer = consumer.max_in_flight(events);
    }
    if let Some(timeout) = options.ack_wait {
        consumer = consumer.ack_wait(if options.exec.is_some() { broker_ack_wait(timeout) } else { timeout });
    }
    let Some(key) = &options.key else { return handle.consume_shared(filter, consumer).await };
    match handle.consume_shared(filter.clone(), consumer.clone().key(key)).await {
        // Release 0.1.1 ignored `--by` here, and its workers must start while others are still attached.
        Err(error @ (ClientError::Refused(_) | ClientError::Unsendable(_))) if options.old.by.is_some() => {
            let shared = handle.consume_shared(filter, consumer).await?;
            tell(format_args!("warning: --by is ignored: {error}"));
            Ok(shared)
        }
        attached => attached,
    }
}

/// Keeps a message until its line is written.
fn hold<T: Deref<Target = Delivery>>(held: &mut Vec<T>, message: T) -> Delivery {
    let delivery = message.clone();
    held.push(message);
    delivery
}

/// A new subscription or a changed filter may be a typing error, so the user should see it.
fn describe_change(name: &str, filter: &Filter, before: Result<DurableInfo, ClientError>) -> Option<String> {
    match before {
        Err(ClientError::Refused(Refusal::UnknownName { .. })) => {
            Some(format!("created the durable subscription '{name}'"))
        }
        Ok(before) if before.filter != filter.to_string() => {
            Some(format!("changed the filter of '{name}' from {} to {filter}", before.filter))
        }
        Ok(_) | Err(_) => None,
    }
}
