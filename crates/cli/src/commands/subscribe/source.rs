//! The consumer that `sub` reads from.

use super::Options;
use super::acks::Acks;
use super::program::broker_ack_wait;
use crate::commands::durable::refused;
use crate::connection::report_subscribed;
use crate::failure::{Context, Failure};
use crate::output::tell;
use crate::table::counted;
use enroute_client::consumer::{AckHandle, Consumer, ConsumerBuilder, Message, PublishTime};
use enroute_client::{Client, ClientError, Delivery, DurableHandle, DurableInfo, Refusal, ResumeToken};
use enroute_filter::Filter;
use futures::FutureExt;
use std::collections::VecDeque;
use std::time::Duration;
use tokio::time::{Instant, interval};

/// How often `--exit-when-caught-up` checks the backlog of a durable subscription.
const BACKLOG_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// A consumer, with the events that are printed and not yet acknowledged. The consumer ignores losses, because
/// `losses.rs` reports those of the whole session, also while the output is blocked.
pub(super) struct Source {
    /// Dropped before `held`, so that a group does not give printed events to other members.
    pub(super) consumer: Consumer,
    held: VecDeque<AckHandle>,
    /// The attribute of `--newest-by`, until the history has been read.
    newest_by: Option<String>,
    /// The newest events that are still to be printed.
    newest: VecDeque<Message>,
    /// The time at which the last event was published, if it is known.
    pub(super) published: Option<PublishTime>,
    ends_when_caught_up: bool,
}

impl Drop for Source {
    /// The events of a shared subscription are not at fault if their lines were not read, so they keep their attempts.
    fn drop(&mut self) {
        if self.held.front().is_some_and(AckHandle::can_nack) {
            self.held.drain(..).for_each(AckHandle::release);
        }
    }
}

impl Source {
    pub(super) fn new(consumer: Consumer) -> Source {
        Source {
            consumer,
            held: VecDeque::new(),
            newest_by: None,
            newest: VecDeque::new(),
            published: None,
            ends_when_caught_up: false,
        }
    }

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
        let consumer = start_durable(handle.consumer(filter), options).await.map_err(failed)?;
        if let Some(change) = change {
            tell(change);
        }
        report_subscribed(client, name, consumer.subscribed());
        Ok(Source::new(consumer))
    }

    pub(super) async fn join(
        client: &Client,
        name: &str,
        filter: Filter,
        options: &Options,
    ) -> Result<Source, Failure> {
        let mut group = with_limits(client.consumer(filter).group(name), options);
        if let Some(key) = &options.key {
            group = group.key(key);
        }
        let member = group.await.context(format!("cannot join the group '{name}'"))?;
        report_subscribed(client, name, member.subscribed());
        Ok(Source::new(member))
    }

    pub(super) async fn replay(
        client: &Client,
        filter: Filter,
        start: &ResumeToken,
        options: &Options,
    ) -> Result<Source, Failure> {
        let replay = client.consumer(filter).name("1").resume(start.clone()).ignore_losses();
        let replay = replay.await.context("cannot subscribe")?;
        report_subscribed(client, "1", replay.subscribed());
        let mut source = Source::new(replay);
        (source.newest_by, source.ends_when_caught_up) = (options.newest_by.clone(), options.exit_when_caught_up);
        Ok(source)
    }

    /// Returns the next event if it has already arrived.
    pub(super) fn try_next(&mut self) -> Option<Delivery> {
        if self.newest_by.is_some() || !self.newest.is_empty() {
            return self.newest.pop_front().map(|newest| self.hold(newest));
        }
        let next =
            if self.ends_when_caught_up { self.consumer.next_past().now_or_never()? } else { self.consumer.try_next() };
        Some(self.hold(next?.ok()?))
    }

    /// Waits for the next event. Returns `None` when a replay has caught up and is to end there.
    ///
    /// Cancelling this while it reads the history for `--newest-by` loses values, so only an exit may do that.
    pub(super) async fn next(&mut self) -> Result<Option<Delivery>, Failure> {
        self.read_newest().await?;
        if let Some(newest) = self.newest.pop_front() {
            return Ok(Some(self.hold(newest)));
        }
        let next = if self.ends_when_caught_up { self.consumer.next_past().await } else { self.consumer.next().await };
        match next {
            Some(Ok(message)) => Ok(Some(self.hold(message))),
            None if self.ends_when_caught_up && self.consumer.is_caught_up() => Ok(None),
            _ => Err(ended(self.consumer.ended())),
        }
    }

    /// Reads the history for `--newest-by`, unless that is done.
    async fn read_newest(&mut self) -> Result<(), Failure> {
        let Some(attribute) = &self.newest_by else { return Ok(()) };
        let (newest, incomplete) = self.consumer.newest_messages_by(attribute).await;
        match incomplete {
            Some(incomplete) if incomplete.ended.is_some() => return Err(ended(incomplete.ended)),
            Some(incomplete) => tell(format_args!("warning: {incomplete}")),
            None => {}
        }
        (self.newest, self.newest_by) = (newest.into(), None);
        Ok(())
    }

    /// Keeps the means to acknowledge a message until its line is processed.
    fn hold(&mut self, message: Message) -> Delivery {
        self.published = message.publish_time();
        let (delivery, handle) = message.split();
        self.held.extend(handle);
        delivery
    }

    /// The number of earlier deliveries of the last event.
    pub(super) fn redeliveries(&self) -> u8 {
        self.held.back().and_then(AckHandle::redeliveries).unwrap_or(0)
    }

    pub(super) fn has_unacknowledged(&self) -> bool {
        !self.held.is_empty()
    }

    /// Acknowledges all events so far but the last `unprocessed`, without waiting for the broker.
    pub(super) fn acknowledge(&mut self, unprocessed: usize, acks: &Acks) -> Result<(), Failure> {
        let count = self.held.len().saturating_sub(unprocessed);
        let is_cumulative = self.held.front().is_some_and(AckHandle::is_cumulative);
        let implied = if is_cumulative { count.saturating_sub(1) } else { 0 };
        for handle in self.held.drain(..count).skip(implied) {
            if let Some(confirmation) = handle.ack().map_err(|error| ended(Some(error)))? {
                acks.track(confirmation);
            }
        }
        Ok(())
    }

    /// The position after the last printed event. There is none until `--newest-by` has printed all its values.
    pub(super) fn resume_token(&self) -> Option<&ResumeToken> {
        self.consumer.resume_token().filter(|_| self.newest_by.is_none() && self.newest.is_empty())
    }

    /// Whether `--newest-by` is still reading the history, and so has printed nothing.
    pub(super) fn is_reading_newest(&self) -> bool {
        self.newest_by.is_some()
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

/// Applies the options that durable subscriptions and groups have in common.
fn with_limits(builder: ConsumerBuilder, options: &Options) -> ConsumerBuilder {
    let builder = builder.ignore_losses();
    match options.max_in_flight {
        Some(events) => builder.max_in_flight(events),
        None => builder,
    }
}

async fn start_durable(builder: ConsumerBuilder, options: &Options) -> Result<Consumer, ClientError> {
    let mut builder = with_limits(if options.shared { builder.shared() } else { builder }, options);
    if let Some(timeout) = options.ack_wait {
        builder = builder.ack_wait(if options.exec.is_some() { broker_ack_wait(timeout) } else { timeout });
    }
    if let Some(key) = &options.key {
        builder = builder.key(key);
    }
    builder.await
}

/// A new subscription or a changed filter may be a typing error, so the user should see it.
fn describe_change(name: &str, filter: &Filter, before: Result<DurableInfo, ClientError>) -> Option<String> {
    match before {
        Err(ClientError::Refused(Refusal::UnknownName { .. })) => {
            Some(format!("created the durable subscription '{name}'"))
        }
        Ok(before) if before.filter != filter.to_string() => {
            let backlog = counted(before.waiting, "event", "events");
            Some(format!(
                "changed the filter of '{name}' from {} to {filter}; its backlog had {backlog}",
                before.filter
            ))
        }
        Ok(_) | Err(_) => None,
    }
}
