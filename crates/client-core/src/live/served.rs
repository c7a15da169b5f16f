//! The handle of a named table, and the task that serves it.

use super::channel::Channel;
use super::evictions::Evictions;
use super::intake::Intake;
use super::refusals::Refusals;
use super::{Storage, wake_after};
use crate::connection::request_queue::session_ended;
use crate::{Client, ClientError};
use enroute_filter::Event;
use enroute_live::{Change, Counters, ReaderId, Reply, Request, TableOptions, TableStats, Warning, check_table_name};
use enroute_types::{Problem, ask_filter, page_filter};
use futures::future::BoxFuture;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio::time::Instant;
use tracing::Instrument;

/// A table announces its start or reconnect several times, because the brokers of its readers may still be
/// reconnecting too. The delay doubles from the first to the last.
const FIRST_ANNOUNCEMENT_DELAY: Duration = Duration::from_millis(250);
const LAST_ANNOUNCEMENT_DELAY: Duration = Duration::from_secs(8);

/// A named table that this client serves, returned by [`Client::serve_table`]. Dropping it stops the table.
///
/// The table logs evictions, ignored events and losses as warnings, and also reports them to its readers.
#[derive(Debug)]
#[must_use = "dropping it stops the table"]
pub struct ServedTable {
    state: watch::Receiver<(TableStats, Option<ClientError>)>,
    has_saved: watch::Receiver<bool>,
    refusals: Arc<Refusals>,
    evictions: Arc<Evictions>,
    unconfirmed_change: Option<Problem>,
    task: AbortHandle,
}

// Released as unwind safe. The handle only reads values that the task replaces as a whole.
impl std::panic::UnwindSafe for ServedTable {}
impl std::panic::RefUnwindSafe for ServedTable {}

impl Client {
    /// Keeps the latest event of each key, and answers the [live queries](crate::live) that name this table, from
    /// anywhere in the network. A name must have only one table.
    ///
    /// # Errors
    /// As [`Client::live`].
    pub async fn serve_table(&self, name: &str, options: TableOptions) -> Result<ServedTable, ClientError> {
        start(self.clone(), name.to_owned(), options, None).await
    }

    /// As [`Client::serve_table`], and keeps the rows in the log of the broker, which must run in this process.
    #[doc(hidden)]
    pub async fn serve_stored_table(
        &self,
        name: &str,
        options: TableOptions,
        storage: Storage,
    ) -> Result<ServedTable, ClientError> {
        start(self.clone(), name.to_owned(), options, Some(storage)).await
    }
}

/// The future is boxed, so that it is compiled once instead of in every program that serves a table.
fn start(
    client: Client,
    name: String,
    options: TableOptions,
    storage: Option<Storage>,
) -> BoxFuture<'static, Result<ServedTable, ClientError>> {
    Box::pin(async move {
        check_table_name(&name).and_then(|()| options.check()).map_err(ClientError::invalid)?;
        let channel = async {
            let mut channel = Channel::open(&client, ask_filter(&name), page_filter(&name)).await?;
            channel.send_confirmed(Reply::Started.to_event(&name, ReaderId::ALL)).await.map(|()| channel)
        };
        let is_stored = storage.is_some();
        let intake = async {
            match storage {
                Some(storage) => Intake::stored(&client, &name, options, storage).await,
                None => Intake::named(&client, options).await,
            }
        };
        // Either may wait for an unreachable broker, and local events must not be missed meanwhile.
        let (intake, channel) = futures::future::try_join(intake, channel).await?;
        let (sender, state) = watch::channel((TableStats::default(), None));
        let (saves, has_saved) = watch::channel(false);
        let (logged, announcement) = (Counters::default(), Some((Instant::now(), FIRST_ANNOUNCEMENT_DELAY)));
        let refusals = Arc::<Refusals>::default();
        let evictions = Arc::<Evictions>::default();
        let unconfirmed_change = intake.unconfirmed_change();
        let mut task = TableTask {
            name,
            refusals: Arc::clone(&refusals),
            evictions: is_stored.then(|| Arc::clone(&evictions)),
            intake,
            channel,
            announcement,
            logged,
            next_logged_loss: 1,
        };
        let run = async move {
            loop {
                task.turn();
                sender.send_if_modified(|(stats, _)| {
                    *stats = task.intake.table.stats();
                    false
                });
                if task.intake.has_saved() && !*saves.borrow() {
                    saves.send_replace(true);
                }
                if let Err(error) = task.wait().await {
                    return sender.send_modify(|(_, ended)| *ended = Some(error));
                }
            }
        };
        let task = tokio::spawn(run.in_current_span()).abort_handle();
        Ok(ServedTable { state, has_saved, refusals, evictions, unconfirmed_change, task })
    })
}

impl ServedTable {
    /// The table's size and totals.
    pub fn stats(&self) -> TableStats {
        self.state.borrow().0
    }

    /// The source of the table's health problems, for a broker in this process.
    #[doc(hidden)]
    pub fn problem_source(&self) -> Box<dyn Fn() -> Vec<Problem> + Send + Sync> {
        let refusals = Arc::clone(&self.refusals);
        let evictions = Arc::clone(&self.evictions);
        let change = self.unconfirmed_change.clone();
        Box::new(move || [refusals.problem(), evictions.problem(), change.clone()].into_iter().flatten().collect())
    }

    /// The same for the number of rows that it has evicted, if it is stored.
    #[doc(hidden)]
    pub fn eviction_source(&self) -> Box<dyn Fn() -> u64 + Send + Sync> {
        let evictions = Arc::clone(&self.evictions);
        Box::new(move || evictions.total())
    }

    /// Waits until a stored table has saved the state with which it has started. Returns false if it stops first.
    #[doc(hidden)]
    pub async fn saved(&self) -> bool {
        self.has_saved.clone().wait_for(|has_saved| *has_saved).await.is_ok()
    }

    /// Waits until the table has stopped, because the session has ended or access rules no longer permit it.
    pub async fn ended(&self) -> ClientError {
        let mut state = self.state.clone();
        let ended = state.wait_for(|(_, ended)| ended.is_some()).await;
        ended.ok().and_then(|state| state.1.clone()).unwrap_or_else(session_ended)
    }
}

impl Drop for ServedTable {
    fn drop(&mut self) {
        self.task.abort();
    }
}

struct TableTask {
    name: String,
    refusals: Arc<Refusals>,
    /// Present if the table is stored.
    evictions: Option<Arc<Evictions>>,
    intake: Intake,
    channel: Channel,
    /// The time of the last announcement, and the delay until the next.
    announcement: Option<(Instant, Duration)>,
    logged: Counters,
    /// An overloaded table loses events all the time, so their total is logged only when it has doubled.
    next_logged_loss: u64,
}

impl TableTask {
    /// Takes in events, and sends the pages that are due.
    fn turn(&mut self) {
        self.update();
        for (reader, label, reply) in self.intake.table.serve_labelled() {
            self.send(reader, label.as_deref(), &reply);
        }
    }

    fn send(&mut self, reader: ReaderId, label: Option<&str>, reply: &Reply) {
        if let Reply::Refused(reason) = reply {
            self.refusals.record(&self.name, reason);
        }
        self.channel.send(reply.to_labelled_event(&self.name, reader, label));
    }

    fn update(&mut self) {
        let narrowed = self.intake.update().map(|scope| Change::Warning(Warning::Narrowed(scope)));
        let (counters, lost) = (self.intake.table.counters(), self.intake.table.stats().lost);
        if let Some(evictions) = &self.evictions {
            evictions.record(&self.name, self.intake.table.stats().evicted);
        }
        for change in counters.changes_since(std::mem::replace(&mut self.logged, counters)).chain(narrowed) {
            match change {
                Change::Warning(warning) => tracing::warn!(table = self.name, "{warning}"),
                Change::Lost(_) if lost >= self.next_logged_loss => {
                    self.next_logged_loss = lost.saturating_mul(2);
                    tracing::warn!(table = self.name, lost, "the table has missed events, so rows may be out of date");
                }
                _ => {}
            }
        }
    }

    async fn wait(&mut self) -> Result<(), ClientError> {
        tokio::task::coop::consume_budget().await;
        if let Some((_, delay)) = self.announcement.filter(|(last, delay)| last.elapsed() >= *delay) {
            self.announce(delay * 2);
        }
        let until_announcement = self.announcement.map(|(last, delay)| delay.saturating_sub(last.elapsed()));
        let delay = self.intake.table.next_wake().into_iter().chain(until_announcement).min();
        tokio::select! {
            result = self.intake.changed() => result?,
            event = self.channel.next() => match event? {
                Some(event) => self.on_request(&event),
                None => self.announce(FIRST_ANNOUNCEMENT_DELAY),
            },
            () = wake_after(delay) => {}
        }
        Ok(())
    }

    fn announce(&mut self, next_delay: Duration) {
        self.channel.send(Reply::Started.to_event(&self.name, ReaderId::ALL));
        self.announcement = (next_delay <= LAST_ANNOUNCEMENT_DELAY).then(|| (Instant::now(), next_delay));
    }

    fn on_request(&mut self, event: &Event) {
        let Some((reader, request)) = Request::from_event(event) else { return };
        // The table needs the current time for the ask's deadline.
        self.update();
        let (had_rival, label) = (self.intake.table.has_rival(), request.label());
        if let Some(reply) = self.intake.table.request(reader, request) {
            self.send(reader, label.as_deref(), &reply);
        }
        if self.intake.table.has_rival() && !had_rival {
            tracing::warn!(table = self.name, "{}", Warning::DuplicateName);
        }
    }
}
