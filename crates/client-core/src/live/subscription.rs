//! The plain subscription or the replay that feeds a table without storage.

use super::intake::{Arrival, EVENTS_PER_TURN};
use super::unique_name;
use crate::connection::request_queue::session_ended;
use crate::connection::state::SourceDelay;
use crate::consumer::{Consumer, ConsumerBuilder, Message};
use crate::{Client, ClientError, ConnectionStatus, ResumeToken, WhenFull};
use enroute_filter::{Filter, Limits};
use enroute_live::{Table, TableOptions};
use futures::future::{BoxFuture, OptionFuture};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// The shortest time between two copies of a replay's position.
const TOKEN_INTERVAL: Duration = Duration::from_millis(100);

pub(super) struct SubscriptionFeed {
    consumer: Consumer,
    /// A consumer with a wider filter, which replaces this one when it has started. The table ignores duplicates.
    successor: Option<BoxFuture<'static, Result<Consumer, ClientError>>>,
    /// The position at which a successor resumes, which is before the row that needs it, and the time of that copy.
    token: Option<(ResumeToken, Instant)>,
    scope: Filter,
    /// The marked clearings that the scope misses.
    clearings: Option<Filter>,
    since: Option<Duration>,
    /// The events that the table has yet to take in.
    events: Vec<Arrival>,
    /// Whether a replay has returned its whole history, and whether the table has been given all of it.
    is_caught_up: bool,
    is_serving: bool,
    /// Whether the table depends on events that a reconnect does not bring back.
    has_volatile_events: bool,
    /// The session's losses and lost connections before the table started. Brokers report losses per session.
    earlier: SessionLosses,
    /// The session's gaps at that time, including those of delays.
    earlier_gaps: u64,
    /// The number of sources whose events the table waits for.
    delays: u64,
    /// The scope, as access rules have last narrowed it.
    narrowed: Option<Filter>,
}

/// The totals of a session since it began.
struct SessionLosses {
    lost: u64,
    interruptions: u64,
}

fn losses(connection: &watch::Receiver<ConnectionStatus>) -> SessionLosses {
    let status = connection.borrow();
    SessionLosses { lost: status.lost() + status.bounded_gaps, interruptions: status.interruptions() }
}

fn builder(client: &Client, filter: Filter) -> ConsumerBuilder {
    client.consumer(filter).name(&unique_name()).ignore_losses()
}

fn from_start(builder: ConsumerBuilder, since: Option<Duration>) -> ConsumerBuilder {
    match since {
        None => builder.when_full(WhenFull::HoldUp),
        Some(since) => builder.since(since),
    }
}

pub(super) fn with_clearings(filter: &Filter, clearings: Option<&Filter>) -> Option<Filter> {
    Filter::any_of(filter.conjunctions().iter().chain(clearings?.conjunctions()).cloned(), &Limits::default()).ok()
}

/// Subscribes to the scope and its clearings. If the broker does not grant the whole scope that way, it judges the
/// scope alone, so that the clearings neither cause nor hide a refusal.
async fn subscribe(client: &Client, options: &TableOptions) -> Result<Consumer, ClientError> {
    if let Some(filter) = with_clearings(&options.scope, options.clearings().as_ref()) {
        match from_start(builder(client, filter), options.since).await {
            Ok(consumer) if client.narrowed(consumer.name()).is_none_or(|it| covers(&it, &options.scope)) => {
                return Ok(consumer);
            }
            Ok(_) | Err(ClientError::Refused(_)) => {}
            Err(error) => return Err(error),
        }
    }
    from_start(builder(client, options.scope.clone()), options.since).await
}

impl SubscriptionFeed {
    pub(super) async fn start(client: &Client, options: &TableOptions) -> Result<SubscriptionFeed, ClientError> {
        let since = options.since;
        let earlier = losses(&client.connection());
        let earlier_gaps = client.connection().borrow().gaps();
        Ok(SubscriptionFeed {
            consumer: subscribe(client, options).await?,
            clearings: options.clearings(),
            successor: None,
            token: None,
            scope: options.scope.clone(),
            since,
            events: Vec::new(),
            is_caught_up: since.is_none(),
            is_serving: since.is_none(),
            has_volatile_events: since.is_none(),
            earlier,
            earlier_gaps,
            delays: 0,
            narrowed: None,
        })
    }

    /// Waits for an event, the end of the history, or the successor. Cancel safe.
    pub(super) async fn changed(&mut self, table: &mut Table) -> Result<(), ClientError> {
        let next =
            async { if self.is_caught_up { self.consumer.next().await } else { self.consumer.next_past().await } };
        tokio::select! {
            next = next => match next {
                Some(Ok(message)) => self.accept(message),
                None if !self.is_caught_up && self.consumer.is_caught_up() => self.is_caught_up = true,
                _ => return Err(self.consumer.ended().unwrap_or_else(session_ended)),
            },
            Some(started) = OptionFuture::from(self.successor.as_mut()) => self.replace(started, table),
        }
        Ok(())
    }

    fn replace(&mut self, started: Result<Consumer, ClientError>, table: &mut Table) {
        self.successor = None;
        match started {
            Ok(consumer) => {
                self.read(self.consumer.buffered_len());
                (self.consumer, self.is_caught_up) = (consumer, self.is_serving);
                if !self.is_serving {
                    table.reset_counts();
                }
            }
            Err(error) => tracing::warn!(%error, "the table cannot subscribe to the clearing of its retained topics"),
        }
    }

    fn read(&mut self, limit: usize) {
        for _ in 0..limit {
            let Some(Ok(message)) = self.consumer.try_next() else { break };
            self.accept(message);
        }
    }

    fn accept(&mut self, message: Message) {
        let id = message.id();
        // Only a durable event advances the token.
        let is_durable = self.consumer.resume_token().is_some_and(|token| token.last.get(&id.origin) == Some(&id));
        self.has_volatile_events |= !is_durable;
        let age = if self.since.is_some() { message.least_age() } else { Duration::ZERO };
        self.events.push((id, message.split().0.event, age));
    }

    pub(super) fn take_events(&mut self) -> Vec<Arrival> {
        self.read(EVENTS_PER_TURN);
        std::mem::take(&mut self.events)
    }

    /// Reports the state to a table that has taken in the events. Returns its scope if that has been narrowed.
    pub(super) fn update(
        &mut self,
        table: &mut Table,
        connection: &watch::Receiver<ConnectionStatus>,
    ) -> Option<Filter> {
        let total = losses(connection);
        let lost = total.lost.saturating_sub(self.earlier.lost);
        let interruptions = total.interruptions.saturating_sub(self.earlier.interruptions);
        let is_open = |delay: &&SourceDelay| !delay.is_lost && delay.earlier_gaps >= self.earlier_gaps;
        let delays = connection.borrow().delays.values().filter(is_open).count() as u64;
        // The end of a delay can overtake its events.
        self.delays = if self.consumer.buffered_len() == 0 { delays } else { delays.max(self.delays) };
        table.set_lost(lost + self.delays + if self.has_volatile_events { interruptions } else { 0 });
        if interruptions > 0 && !self.has_volatile_events {
            table.set_interrupted();
        }
        if self.is_caught_up && self.successor.is_none() {
            match table.take_wider_scope() {
                Some(filter) => self.widen(filter),
                None => {
                    if self.token.as_ref().is_none_or(|(_, copied)| copied.elapsed() >= TOKEN_INTERVAL) {
                        self.token = self.consumer.resume_token().map(|token| (token.clone(), Instant::now()));
                    }
                    self.is_serving = true;
                    table.set_caught_up();
                }
            }
        }
        let granted = self.consumer.client().narrowed(self.consumer.name());
        let granted = granted.filter(|granted| self.narrowed.as_ref() != Some(granted))?;
        table.narrow(&granted);
        self.narrowed = Some(granted.clone());
        (!covers(&granted, &self.scope)).then_some(granted)
    }

    fn widen(&mut self, filter: Filter) {
        let filter = with_clearings(&filter, self.clearings.as_ref()).unwrap_or(filter);
        let client = self.consumer.client().clone();
        let successor = match &self.token {
            Some((token, _)) => builder(&client, filter).resume(token.clone()),
            None => from_start(builder(&client, filter), self.since),
        };
        self.successor = Some(Box::pin(async move {
            loop {
                client.connected().await?;
                match successor.clone().await {
                    Err(ClientError::Disconnected { .. }) => tokio::task::yield_now().await,
                    started => return started,
                }
            }
        }));
    }
}

fn covers(wider: &Filter, narrower: &Filter) -> bool {
    narrower.conjunctions().iter().all(|part| wider.conjunctions().iter().any(|wide| wide.covers(part)))
}
