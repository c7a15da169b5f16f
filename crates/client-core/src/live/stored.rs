//! The durable subscription that feeds a stored table, and the saving of its rows.
//!
//! The table acknowledges an event only after the broker has stored the blocks with its effect. After a crash, each
//! event is therefore in the blocks, is delivered again, or is counted among the subscription's gaps.
//!
//! An unreachable source makes the table incomplete too, but only until the table has taken in that source's events.

use super::intake::{Arrival, EVENTS_PER_TURN};
use super::retained::read_retained;
use super::subscription::with_clearings;
use super::wake_after;
use crate::client::expect_stored;
use crate::client::unexpected;
use crate::connection::request_queue::session_ended;
use crate::consumer::{AckHandle, Consumer, Message};
use crate::{Client, ClientError, DurableHandle};
use bytes::Bytes;
use enroute_filter::{Filter, Test};
use enroute_live::{Block, Table, UnconfirmedChange};
use enroute_types::{
    ASK_ATTRIBUTE, Command, DurableInfo, DurableOptions, Problem, Refusal, Reply, StartPosition, StateBytes,
    StateCommand, TABLE_ATTRIBUTE, TABLE_SUBSCRIPTION_PREFIX, guard_tables,
};
use futures::future::{BoxFuture, OptionFuture, Shared};
use std::io;
use std::time::{Duration, UNIX_EPOCH};
use tokio::time::Instant;

/// A save begins after this time, or at this many unacknowledged events or bytes.
const SAVE_INTERVAL: Duration = Duration::from_millis(200);
const SAVE_EVENTS: u64 = 1_024;
const SAVE_BYTES: usize = 256 << 10;
/// The part of a block that fits into one request.
const PART_BYTES: usize = 512 << 10;
/// A table with gaps asks at this interval whether the broker has withdrawn them.
const GAPS_INTERVAL: Duration = Duration::from_secs(2);
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// A table that cannot save for this long stops answering, because the broker soon withholds its events.
const STUCK_TIME: Duration = Duration::from_secs(15);
/// A starting table waits for the backlogs of other brokers until no event has arrived for this long.
const BACKLOG_TIMEOUT: Duration = Duration::from_secs(3);
/// Any table may grow to this size, even if the broker's space for tables is full.
const SMALL_TABLE_BYTES: usize = 4 << 20;

/// How a table is stored. This is internal to Enroute's crates.
#[derive(Clone, Debug)]
pub struct Storage {
    /// The time since 1970 up to which losses are no longer reported.
    pub accepted_until: Option<Duration>,
    /// The code of a definition that may delete stored rows.
    pub confirmed_change: Option<String>,
    /// Waits until the broker has joined its network, and returns false if that takes too long.
    pub joined: Shared<BoxFuture<'static, bool>>,
    /// Whether a new table starts with the retained messages, which makes its broker keep them.
    pub reads_retained: bool,
    /// Compresses a block. The program supplies this, so that clients need no such library.
    pub compress: fn(&[u8]) -> io::Result<Vec<u8>>,
    /// The inverse.
    pub decompress: fn(&[u8]) -> io::Result<Vec<u8>>,
}

impl Storage {
    /// The name of a table's durable subscription is this prefix and the table's name.
    pub const PREFIX: &str = TABLE_SUBSCRIPTION_PREFIX;
}

/// A table's place in its broker's log.
#[derive(Clone)]
struct Store {
    handle: DurableHandle,
    storage: Storage,
    /// See [`TableOptions::clearings`](enroute_live::TableOptions::clearings).
    clearings: Option<Filter>,
}

/// The result of a save.
struct Saved {
    /// The subscription after the acknowledgement.
    info: DurableInfo,
    /// Known if the save had a block.
    is_full: Option<bool>,
    /// The new consumer, if the filter has changed.
    consumer: Option<Consumer>,
}

/// The end of a delay, which takes effect after the backlog of that moment.
struct Recovery {
    /// The delays that remain.
    delays: u64,
    /// The events that are left of that backlog.
    backlog: u64,
}

/// The broker's [lag](DurableInfo::source_lag), which holds for the table after the backlog of that moment.
struct Lag {
    length: Duration,
    asked_at: Instant,
    /// The events that are left of that backlog.
    backlog: u64,
}

pub(super) struct StoredFeed {
    store: Store,
    /// The filter of the subscription, without the marked clearings.
    scope: Filter,
    /// `None` until a save has attached a new one.
    consumer: Option<Consumer>,
    /// The events that the table has yet to take in.
    events: Vec<Arrival>,
    /// The last event since the last save began, and the number and size of those events.
    unacked: Option<AckHandle>,
    unacked_events: u64,
    unacked_bytes: usize,
    saving: Option<BoxFuture<'static, Saved>>,
    last_save: Instant,
    last_event: Instant,
    /// The events that are left of the backlog from before the start, or `u64::MAX` until that is known.
    backlog: u64,
    backlog_at_save: u64,
    is_caught_up: bool,
    /// The start of the history, while a new table reads that.
    history: Option<StartPosition>,
    max_bytes: usize,
    /// The session's gaps, and that number when the last save began. The subscription counts each of them only once.
    session_gaps: u64,
    counted_gaps: u64,
    /// The gaps of the subscription.
    gaps: u64,
    /// The number of sources whose events the table waits for.
    delays: u64,
    /// Set once the broker has the events of some of them.
    recovery: Option<Recovery>,
    lag: Option<Lag>,
    is_full: bool,
    /// Whether a save has ended since the start.
    pub(super) has_saved: bool,
    /// Set if the table runs with its stored definition instead of the configured one.
    pub(super) unconfirmed_change: Option<Problem>,
}

impl StoredFeed {
    /// Loads the table's rows, and attaches to its subscription. Also returns whether the table is new.
    pub(super) async fn open(
        client: &Client,
        name: &str,
        storage: Storage,
        table: &mut Table,
        started: Instant,
    ) -> Result<(StoredFeed, bool), ClientError> {
        let handle = client.durable_handle_here(&format!("{}{name}", Storage::PREFIX)).await?.force(true);
        let mut store = Store { handle, storage, clearings: None };
        let (exists, is_new) = match store.load(table).await {
            Err(ClientError::Refused(Refusal::UnknownName { .. })) => (false, true),
            loaded => (true, !loaded?),
        };
        let unconfirmed_change = protect_rows(name, table, &store.storage)?;
        let options = table.options().clone();
        store.clearings = options.clearings();
        table.finish_loading(store.storage.accepted_until);
        // Unlike `Start`, this position reports a gap for the events that retention has deleted.
        let history = options.since.filter(|_| is_new).map(StartPosition::Ago);
        let mut is_complete = history.is_none() || store.storage.joined.clone().await;
        if !exists {
            store
                .handle
                .create(store.filter(&options.scope), history.unwrap_or_default(), DurableOptions::default())
                .await?;
        }
        // The subscription exists by now, so it gets the messages that replace these.
        if is_new && store.storage.reads_retained {
            is_complete &= store.storage.joined.clone().await;
            is_complete &= read_retained(client, &options.scope, table, started).await?;
        }
        if !is_complete {
            table.set_horizon(Duration::ZERO);
        }
        let wider = table.take_wider_scope();
        let seek = history.filter(|_| exists || wider.is_some());
        let scope = wider.unwrap_or_else(|| options.scope.clone());
        let (consumer, now) = (Some(store.attach(&scope, seek).await?), Instant::now());
        let feed = StoredFeed {
            store,
            scope,
            consumer,
            events: Vec::new(),
            unacked: None,
            unacked_events: 0,
            unacked_bytes: 0,
            saving: None,
            last_save: now,
            last_event: now,
            backlog: u64::MAX,
            backlog_at_save: u64::MAX,
            is_caught_up: false,
            history,
            max_bytes: options.max_bytes,
            session_gaps: 0,
            counted_gaps: 0,
            gaps: 0,
            delays: 0,
            recovery: None,
            lag: None,
            is_full: false,
            has_saved: false,
            unconfirmed_change,
        };
        Ok((feed, is_new))
    }

    /// Waits for an event, or until a save is due or has ended. Cancel safe.
    pub(super) async fn changed(&mut self, table: &mut Table) -> Result<(), ClientError> {
        let delay = self.until_save(table);
        tokio::select! {
            biased;
            Some(saved) = OptionFuture::from(self.saving.as_mut()) => self.on_saved(saved, table),
            Some(next) = OptionFuture::from(self.consumer.as_mut().map(Consumer::next)) => match next {
                Some(Ok(message)) => self.accept(message),
                _ => match self.consumer.take().and_then(|consumer| consumer.ended()) {
                    // After a reconnect, the broker does not know yet that this client is the table.
                    Some(ClientError::Refused(_)) => {}
                    error => return Err(error.unwrap_or_else(session_ended)),
                },
            },
            () = wake_after(delay) => {}
        }
        Ok(())
    }

    fn accept(&mut self, message: Message) {
        let age = message.least_age();
        let (delivery, handle) = message.split();
        (self.unacked, self.backlog) = (handle, self.backlog.saturating_sub(1));
        self.unacked_events += 1;
        if let Some(recovery) = &mut self.recovery {
            recovery.backlog = recovery.backlog.saturating_sub(1);
        }
        if let Some(lag) = &mut self.lag {
            lag.backlog = lag.backlog.saturating_sub(1);
        }
        self.unacked_bytes += delivery.event.as_bytes().len();
        self.events.push((delivery.id, delivery.event, age));
    }

    pub(super) fn take_events(&mut self) -> Vec<Arrival> {
        while self.events.len() < EVENTS_PER_TURN
            && let Some(Ok(message)) = self.consumer.as_mut().and_then(Consumer::try_next)
        {
            self.accept(message);
        }
        if !self.events.is_empty() {
            self.last_event = Instant::now();
        }
        std::mem::take(&mut self.events)
    }

    pub(super) fn is_stuck(&self) -> bool {
        self.saving.is_some() && self.last_save.elapsed() >= STUCK_TIME
    }

    /// Saves a table that has taken in the events, if that is due.
    pub(super) fn update(&mut self, table: &mut Table, session_gaps: u64) {
        self.session_gaps = session_gaps;
        if let Some(lag) = self.lag.take_if(|it| it.backlog == 0) {
            table.set_lag(lag.length.saturating_add(lag.asked_at.elapsed()));
        }
        if self.until_save(table) == Some(Duration::ZERO) {
            self.save(table);
        }
    }

    fn until_save(&self, table: &Table) -> Option<Duration> {
        let is_urgent = self.unacked_events >= SAVE_EVENTS || self.unacked_bytes >= SAVE_BYTES;
        let needs_info =
            !self.is_caught_up || self.consumer.is_none() || self.session_gaps != self.counted_gaps || self.delays > 0;
        let interval = match self.unacked.is_some() || needs_info || table.has_blocks() {
            true => Some(if is_urgent { Duration::ZERO } else { SAVE_INTERVAL }),
            false => (self.gaps > 0).then_some(GAPS_INTERVAL),
        };
        interval.filter(|_| self.saving.is_none()).map(|it| it.saturating_sub(self.last_save.elapsed()))
    }

    pub(super) fn save(&mut self, table: &mut Table) {
        let scope = table.take_wider_scope().or_else(|| self.consumer.is_none().then(|| self.scope.clone()));
        if let Some(scope) = &scope {
            self.scope = scope.clone();
            // The next consumer gets the same events again, together with those that only its filter matches.
            self.consumer = None;
            self.unacked = None;
            self.backlog = u64::MAX;
            self.lag = None;
        }
        // The table is ready only after a save that covers its backlog, because that save may widen the scope.
        self.backlog_at_save = self.backlog;
        self.saving =
            Some(Box::pin(self.store.clone().save(table.take_blocks(), self.unacked.take(), scope, self.history)));
        (self.unacked_events, self.unacked_bytes) = (0, 0);
        (self.last_save, self.counted_gaps) = (Instant::now(), self.session_gaps);
    }

    fn update_delays(&mut self, info: &DurableInfo) {
        if let Some(recovery) = self.recovery.take_if(|it| it.backlog == 0) {
            self.delays = recovery.delays;
        }
        if info.delayed_sources >= self.delays || info.waiting == 0 {
            (self.delays, self.recovery) = (info.delayed_sources, None);
        } else {
            self.recovery.get_or_insert(Recovery { delays: info.delayed_sources, backlog: info.waiting });
        }
    }

    fn update_lag(&mut self, info: &DurableInfo) {
        let is_behind = info.is_backfilling || info.is_catching_up || info.delayed_sources > 0;
        if !is_behind && (self.lag.is_none() || info.waiting == 0) {
            self.lag = info.source_lag.map(|length| Lag { length, asked_at: self.last_save, backlog: info.waiting });
        }
    }

    fn on_saved(&mut self, Saved { info, is_full, consumer }: Saved, table: &mut Table) {
        (self.saving, self.gaps) = (None, info.gaps);
        self.has_saved = true;
        self.consumer = consumer.or(self.consumer.take());
        self.update_delays(&info);
        self.update_lag(&info);
        table.set_delays(self.delays, UNIX_EPOCH.elapsed().unwrap_or_default());
        table.set_gaps(info.gaps, UNIX_EPOCH.elapsed().unwrap_or_default());
        match is_full.filter(|is_full| std::mem::replace(&mut self.is_full, *is_full) != *is_full) {
            Some(true) => {
                tracing::warn!(subscription = info.name, "the stored tables of this broker are full, and stop growing");
                table.set_max_bytes(table.stats().bytes.max(SMALL_TABLE_BYTES).min(self.max_bytes));
            }
            Some(false) => table.set_max_bytes(self.max_bytes),
            None => {}
        }
        if info.is_backfilling || info.is_catching_up && self.last_event.elapsed() < BACKLOG_TIMEOUT {
            return;
        }
        self.backlog = self.backlog.min(info.waiting.saturating_sub(self.unacked_events));
        if self.backlog_at_save == 0 || info.waiting == 0 {
            (self.is_caught_up, self.history) = (true, None);
            table.set_caught_up();
        }
    }
}

/// Returns the problem of a table that keeps its stored definition, because the configured one would delete rows.
fn protect_rows(name: &str, table: &mut Table, storage: &Storage) -> Result<Option<Problem>, ClientError> {
    let total = table.stats().rows;
    let describe = |UnconfirmedChange { rows, code }| {
        let cause = format!("the new definition of the stored table '{name}' can delete {rows} of its {total} rows");
        let remedy =
            format!("correct the definition, or add `confirm_change = \"{code}\"` to it, and restart the broker");
        (cause, remedy)
    };
    match table.protect_rows(storage.confirmed_change.as_deref()) {
        Ok(None) => Ok(None),
        Ok(Some(change)) => {
            let (cause, remedy) = describe(change);
            let cause = format!("{cause}, so the previous one still applies");
            tracing::warn!("{cause}: {remedy}");
            Ok(Some(Problem::new("table_change_unconfirmed", cause, remedy)))
        }
        Err(change) => {
            let (cause, remedy) = describe(change);
            Err(ClientError::invalid(format_args!("{cause}: {remedy}")))
        }
    }
}

/// Keeps asks and pages out of the log.
fn without_pages(scope: &Filter) -> Filter {
    let others = Filter::builder().test(ASK_ATTRIBUTE, Test::Absent).test(TABLE_ATTRIBUTE, Test::Absent).build();
    others.ok().filter(|_| *scope == Filter::always()).unwrap_or_else(|| guard_tables(scope))
}

impl Store {
    /// The filter of the subscription for a scope.
    fn filter(&self, scope: &Filter) -> Filter {
        without_pages(with_clearings(scope, self.clearings.as_ref()).as_ref().unwrap_or(scope))
    }

    async fn send(&self, command: StateCommand) -> Result<Reply, ClientError> {
        self.handle.client().execute(Command::State(self.handle.name().into(), command)).await
    }

    /// Returns whether there were any blocks.
    async fn load(&self, table: &mut Table) -> Result<bool, ClientError> {
        let mut from = 0;
        loop {
            let blocks = match self.send(StateCommand::Read(from)).await? {
                Reply::State(blocks) if blocks.is_empty() => return Ok(from > 0),
                Reply::State(blocks) => blocks,
                reply => return Err(unexpected(reply)),
            };
            for (number, block) in blocks {
                let block = (self.storage.decompress)(&block.0).map_err(ClientError::invalid)?;
                table.load(number, &block).map_err(ClientError::invalid)?;
                from = number + 1;
                tokio::task::yield_now().await;
            }
        }
    }

    async fn attach(&self, scope: &Filter, history: Option<StartPosition>) -> Result<Consumer, ClientError> {
        let filter = self.filter(scope);
        // Only a client that uses the state may attach.
        self.send(StateCommand::Read(u64::MAX)).await?;
        // Unlike an attachment with a filter, an update returns only when the backlog is counted.
        if self.handle.show().await?.filter != filter.to_string() {
            self.handle.update(Some(filter), DurableOptions::default()).await?;
        }
        // The log has only those events of other brokers that the earlier filter matched.
        if let Some(start) = history {
            self.handle.seek(start).await?;
        }
        self.handle.consumer(None).ignore_losses().await
    }

    async fn save(
        self,
        blocks: Vec<Block>,
        last: Option<AckHandle>,
        scope: Option<Filter>,
        history: Option<StartPosition>,
    ) -> Saved {
        let mut is_full = None;
        for block in blocks {
            is_full = Some(self.retry(|| self.write(&block)).await == 0);
        }
        // A failed acknowledgement only repeats events.
        if let Some(Ok(Some(confirmation))) = last.map(AckHandle::ack) {
            let _ = confirmation.await;
        }
        let consumer = match &scope {
            Some(scope) => Some(self.retry(|| self.attach(scope, history)).await),
            None => None,
        };
        Saved { info: self.retry(|| self.handle.show()).await, is_full, consumer }
    }

    /// Stores a block, and returns the bytes by which the broker's tables may still grow.
    async fn write(&self, block: &Block) -> Result<u64, ClientError> {
        let bytes = Bytes::from((self.storage.compress)(&block.bytes).map_err(ClientError::invalid)?);
        for (index, part) in bytes.chunks(PART_BYTES).enumerate() {
            expect_stored(
                self.send(StateCommand::Write(index * PART_BYTES, StateBytes(bytes.slice_ref(part)))).await?,
            )?;
        }
        match self.send(StateCommand::Commit(block.number, block.keep_from)).await? {
            Reply::Count(room) => Ok(room),
            reply => Err(unexpected(reply)),
        }
    }

    /// Repeats a request until it succeeds. A broker whose log fails keeps running, so its tables must not end.
    async fn retry<T, F: Future<Output = Result<T, ClientError>>>(&self, request: impl Fn() -> F) -> T {
        let mut failures = 0_u64;
        loop {
            match request().await {
                Ok(value) => return value,
                Err(error) if failures.is_power_of_two() => {
                    tracing::warn!(subscription = self.handle.name(), %error, "cannot store a table; the broker keeps trying");
                }
                Err(_) => {}
            }
            failures += 1;
            wake_after(Some(RETRY_DELAY)).await;
        }
    }
}
