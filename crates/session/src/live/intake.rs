//! A table together with the subscription or replay that feeds it.

use super::unique_name;
use crate::connection::request_queue::session_ended;
use crate::consumer::{Consumer, Message};
use crate::{Client, ClientError, ConnectionStatus, Delivery, WhenFull};
use enroute_filter::Filter;
use enroute_live::{Table, TableOptions};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// The most events that a table takes in before it serves its readers.
const EVENTS_PER_TURN: usize = 4_096;

pub(super) struct Intake {
    pub(super) table: Table,
    client: Client,
    name: String,
    events: Events,
    /// The event that ended the last wait.
    first: Option<(Delivery, Duration)>,
    started: Instant,
    connection: watch::Receiver<ConnectionStatus>,
    /// The session's losses before the table started.
    earlier_losses: u64,
    /// The scope, as access rules have last narrowed it.
    narrowed: Option<Filter>,
}

struct Events {
    consumer: Consumer,
    is_replay: bool,
    /// Whether a replay has returned its whole history.
    is_caught_up: bool,
}

impl Intake {
    pub(super) async fn start(client: &Client, options: TableOptions) -> Result<Intake, ClientError> {
        options.check().map_err(ClientError::invalid)?;
        let (name, scope, connection) = (unique_name(), options.scope.clone(), client.connection());
        let earlier_losses = losses(&connection.borrow(), options.since.is_some());
        let builder = client.consumer(scope).name(&name).ignore_losses();
        let builder = match options.since {
            None => builder.when_full(WhenFull::HoldUp),
            Some(since) => builder.since(since),
        };
        let events = Events { consumer: builder.await?, is_replay: options.since.is_some(), is_caught_up: false };
        let (table, client, started) = (Table::new(options, rand::random()), client.clone(), Instant::now());
        Ok(Intake { table, client, name, events, first: None, started, connection, earlier_losses, narrowed: None })
    }

    /// Waits until [`Intake::update`] has something to do, and fails when the events have ended. Cancel safe.
    pub(super) async fn changed(&mut self) -> Result<(), ClientError> {
        tokio::select! {
            next = self.events.next() => self.first = next?,
            Ok(()) = self.connection.changed() => {}
        }
        Ok(())
    }

    /// Gives the table the time, the events that have arrived, and the losses. Returns the new scope if access rules
    /// have narrowed it.
    pub(super) fn update(&mut self) -> Option<Filter> {
        let (is_connected, losses) = {
            let status = self.connection.borrow_and_update();
            (status.is_connected(), losses(&status, self.events.is_replay))
        };
        self.table.advance(self.started.elapsed(), is_connected);
        self.table.set_lost(losses.saturating_sub(self.earlier_losses));
        if self.events.is_caught_up {
            self.table.set_caught_up();
        }
        let arrived = self.first.take().into_iter().chain(std::iter::from_fn(|| self.events.try_next()));
        let events = arrived.take(EVENTS_PER_TURN).map(|(delivery, age)| (delivery.id, delivery.event, age));
        self.table.put_all(&events.collect::<Vec<_>>());
        let scope = self.client.narrowed(&self.name).filter(|scope| self.narrowed.as_ref() != Some(scope))?;
        self.table.narrow(&scope);
        self.narrowed = Some(scope.clone());
        Some(scope)
    }
}

/// The losses that may concern a table. Brokers report them per session. A replay resumes after a lost connection.
fn losses(status: &ConnectionStatus, is_replay: bool) -> u64 {
    status.lost() + status.gaps() + if is_replay { 0 } else { status.interruptions() }
}

impl Events {
    /// Waits for the next event and its age. Returns `None` once, when a replay has delivered its whole history.
    async fn next(&mut self) -> Result<Option<(Delivery, Duration)>, ClientError> {
        let only_past = self.is_replay && !self.is_caught_up;
        let next = if only_past { self.consumer.next_past().await } else { self.consumer.next().await };
        match next {
            Some(Ok(message)) => Ok(Some(self.with_age(message))),
            None if only_past && self.consumer.is_caught_up() => {
                self.is_caught_up = true;
                Ok(None)
            }
            _ => Err(self.consumer.ended().unwrap_or_else(session_ended)),
        }
    }

    fn try_next(&mut self) -> Option<(Delivery, Duration)> {
        let message = self.consumer.try_next()?.ok()?;
        Some(self.with_age(message))
    }

    fn with_age(&self, message: Message) -> (Delivery, Duration) {
        let age = if self.is_replay { message.age() } else { Duration::ZERO };
        (message.split().0, age)
    }
}
