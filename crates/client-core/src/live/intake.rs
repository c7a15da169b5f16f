//! A table together with the source of its events.

use super::stored::{Storage, StoredFeed};
use super::subscription::SubscriptionFeed;
use crate::client::unexpected;
use crate::memory::Charge;
use crate::{Client, ClientError, ConnectionStatus};
use enroute_filter::{Event, Filter};
use enroute_live::{Table, TableOptions};
use enroute_types::{Command, EventId, Problem, Reply};
use std::time::{Duration, UNIX_EPOCH};
use tokio::sync::watch;
use tokio::time::Instant;

/// The most events that a table takes in before it serves its readers.
pub(super) const EVENTS_PER_TURN: usize = 4_096;
/// A replay that reaches further back is one from the start.
const ALL_HISTORY: Duration = Duration::from_secs(50 * 365 * 86_400);
/// The inaccuracy of a replayed event's age.
const AGE_TOLERANCE: Duration = Duration::from_secs(5);

/// An event with its id and its age.
pub(super) type Arrival = (EventId, Event, Duration);

pub(super) struct Intake {
    pub(super) table: Table,
    feed: Feed,
    started: Instant,
    connection: watch::Receiver<ConnectionStatus>,
    /// For a named table whose replay covers its broker's age: that period and that age. An older event shows that the
    /// network has a longer past.
    covered: Option<(Duration, Duration)>,
    /// Present if the table runs in a broker's process.
    charge: Option<Charge>,
}

enum Feed {
    Subscription(Box<SubscriptionFeed>),
    Stored(Box<StoredFeed>),
}

/// Returns the broker's age, and whether its log has entries of earlier runs.
async fn broker_age(client: &Client) -> Result<(Duration, bool), ClientError> {
    match client.execute(Command::Age).await? {
        Reply::Age(millis, has_earlier_runs) => Ok((Duration::from_millis(millis), has_earlier_runs)),
        reply => Err(unexpected(reply)),
    }
}

impl Intake {
    fn new(client: &Client, mut table: Table, feed: Feed, started: Instant) -> Intake {
        let account = client.memory().get();
        if let Some(share) = account.and_then(|account| account.reader_share()) {
            table.set_reader_share(share);
        }
        let charge = account.cloned().map(Charge::for_table);
        Intake { table, feed, started, connection: client.connection(), covered: None, charge }
    }

    pub(super) async fn private(client: &Client, options: TableOptions) -> Result<Intake, ClientError> {
        options.check().map_err(ClientError::invalid)?;
        let feed = Feed::Subscription(Box::new(SubscriptionFeed::start(client, &options).await?));
        let table = Table::new(options, rand::random());
        Ok(Intake::new(client, table, feed, Instant::now()))
    }

    /// The readers of a named table do not know how far back it reaches, so it warns them if its broker is older.
    pub(super) async fn named(client: &Client, options: TableOptions) -> Result<Intake, ClientError> {
        let since = options.since;
        let mut intake = Intake::private(client, options).await?;
        match (since, broker_age(client).await) {
            (None, Ok((_, true))) => intake.table.set_horizon(Duration::ZERO),
            (Some(since), Ok((age, _))) if since < age => intake.table.set_horizon(since),
            (Some(since), Ok((age, _))) if since < ALL_HISTORY => intake.covered = Some((since, age)),
            _ => {}
        }
        Ok(intake)
    }

    pub(super) async fn stored(
        client: &Client,
        name: &str,
        options: TableOptions,
        storage: Storage,
    ) -> Result<Intake, ClientError> {
        let (age, has_earlier_runs) = broker_age(client).await?;
        let started = Instant::now();
        let since = options.since.unwrap_or_default();
        let mut table = Table::stored(options, rand::random(), age);
        let (mut feed, is_new) = StoredFeed::open(client, name, storage, &mut table, started).await?;
        if is_new && has_earlier_runs && since < age {
            table.set_horizon(since);
        }
        if is_new {
            // Already the first block must say whether the table is partial.
            table.set_gaps(0, UNIX_EPOCH.elapsed().unwrap_or_default());
        }
        feed.save(&mut table);
        let covered = (is_new && !since.is_zero() && since < ALL_HISTORY).then_some((since, age));
        if table.has_rows_of_others(client.broker()) {
            table.set_interrupted();
        }
        let feed = Feed::Stored(Box::new(feed));
        Ok(Intake { covered, ..Intake::new(client, table, feed, started) })
    }

    /// The problem of a stored table whose configured definition needs a confirmation.
    pub(super) fn unconfirmed_change(&self) -> Option<Problem> {
        match &self.feed {
            Feed::Subscription(_) => None,
            Feed::Stored(feed) => feed.unconfirmed_change.clone(),
        }
    }

    /// Whether the table is stored, and has saved the state with which it has started.
    pub(super) fn has_saved(&self) -> bool {
        matches!(&self.feed, Feed::Stored(feed) if feed.has_saved)
    }

    /// Waits until [`Intake::update`] has something to do, and fails when the events have ended. Cancel safe.
    pub(super) async fn changed(&mut self) -> Result<(), ClientError> {
        if let Some(charge) = &mut self.charge {
            charge.set(self.table.memory());
        }
        let feed = async {
            match &mut self.feed {
                Feed::Subscription(feed) => feed.changed(&mut self.table).await,
                Feed::Stored(feed) => feed.changed(&mut self.table).await,
            }
        };
        tokio::select! {
            result = feed => result,
            Ok(()) = self.connection.changed() => Ok(()),
        }
    }

    /// Gives the table the time, the events that have arrived, and the losses. Returns the new scope if access rules
    /// have narrowed it.
    pub(super) fn update(&mut self) -> Option<Filter> {
        let is_connected = self.connection.borrow_and_update().is_connected();
        let (events, is_working) = match &mut self.feed {
            Feed::Subscription(feed) => (feed.take_events(), true),
            Feed::Stored(feed) => (feed.take_events(), !feed.is_stuck()),
        };
        let now = self.started.elapsed();
        self.table.advance(now, is_connected && is_working);
        self.table.put_all(&events);
        if let Some((since, _)) =
            self.covered.take_if(|(_, age)| events.iter().any(|it| it.2 > *age + now + AGE_TOLERANCE))
        {
            self.table.set_horizon(since);
        }
        match &mut self.feed {
            Feed::Subscription(feed) => feed.update(&mut self.table, &self.connection),
            Feed::Stored(feed) => {
                let gaps = self.connection.borrow().gaps();
                feed.update(&mut self.table, gaps);
                None
            }
        }
    }
}
