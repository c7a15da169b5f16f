//! `enroute live`: prints the rows that match a query, and then their changes.

use super::tables::TableArguments;
use crate::connection::{BrokerOption, close_session, connect_before, reporting_notices};
use crate::failure::{Context, Failure};
use crate::filter_text::Parameters;
use crate::output::{Printer, reader_gone, tell};
use crate::runtime::{Interrupts, current_thread};
use crate::values;
use clap::{ArgGroup, Args};
use enroute_client::live::{Change, LiveQuery, Query, Source, Warning, ask_filter, page_filter};
use enroute_client::{Client, ClientError, Refusal};
use enroute_types::attribute::internal_only;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

const NO_ANSWER_HINT: &str = "check the table's name, and that it is running and reachable; a table of an older \
    release also ignores a filter that it cannot read, such as one with CAST";

#[derive(Args)]
#[command(
    override_usage = "enroute live [OPTIONS] --key <ATTRIBUTE> <SCOPE>\n       enroute live [OPTIONS] --table <NAME>"
)]
#[command(group(ArgGroup::new("source").required(true).args(["scope", "table"])))]
pub(crate) struct Options {
    /// The filter for a private table. It must match all events about the keys, whatever their state
    #[arg(value_name = "SCOPE", requires = "keys")]
    scope: Option<String>,
    #[command(flatten)]
    private: TableArguments,
    /// Query this named table instead, which `enroute table` or a broker serves
    #[arg(long, value_name = "NAME", value_parser = values::name)]
    #[arg(conflicts_with_all = ["key", "key_by", "delete_when", "expire_after", "order", "since", "max_rows", "max_size"])]
    table: Option<String>,
    /// Print only the rows that match this filter. A row leaves when it stops matching
    #[arg(long = "where", value_name = "FILTER")]
    filter: Option<String>,
    /// Print only the key and these attributes, and an update only when they change
    #[arg(long, value_name = "ATTRIBUTE,…", value_delimiter = ',', value_parser = selected)]
    select: Vec<String>,
    /// Print at most one change per key in this interval, such as 1m
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    every: Option<Duration>,
    /// Print an update with "silent":true when a key has had no event for this long
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    silent: Option<Duration>,
    /// Print {"stale":true} when the table has not answered for this long
    #[arg(long, value_name = "DURATION", value_parser = values::duration, default_value = "30s")]
    stale_after: Duration,
    /// Exit after the current rows of --since or --table. The exit code is 1 if events were missed or rows evicted
    #[arg(long, conflicts_with = "every")]
    exit_when_ready: bool,
    /// Exit after this time. The exit code is 1 if the result is not ready then
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    timeout: Option<Duration>,
    #[command(flatten)]
    parameters: Parameters,
    #[command(flatten)]
    broker: BrokerOption,
}

/// Parses an element of a list such as `celsius, humidity`.
fn selected(text: &str) -> Result<String, String> {
    values::attribute(text.trim())
}

impl Options {
    fn source(&self) -> Result<Source, Failure> {
        match &self.scope {
            Some(scope) => {
                let table = self.private.options(scope, None, &self.parameters)?;
                if self.exit_when_ready && table.since.is_none() {
                    return Err(Failure::usage(
                        "--exit-when-ready needs --since or --table, because a new table is empty",
                    ));
                }
                Ok(table.into())
            }
            None => Ok(Source::named(self.table.clone().unwrap_or_default())),
        }
    }

    fn incomplete(&self) -> Failure {
        let Some(table) = &self.table else {
            return Failure::new("the result is incomplete: the table has missed events or evicted rows");
        };
        Failure::new("the result is incomplete: the table has missed events, evicted rows, or been restored").hint(format!(
            "a stored table remembers a loss, such as a restore from a backup: publish the missing rows again, and run \
             `enroute accept-losses {table}`"
        ))
    }

    fn query(&self) -> Result<Query, Failure> {
        let filter = self.parameters.parse_all(self.filter.as_slice())?.pop();
        let mut query = filter.map_or_else(Query::default, Query::new).select(&self.select);
        query = query.every(self.every.unwrap_or_default()).timeout(self.stale_after);
        if let Some(silent) = self.silent {
            query = query.silent(silent);
        }
        query.check().map_err(Failure::usage)?;
        Ok(query)
    }
}

pub(crate) fn run(options: Options) -> Result<(), Failure> {
    let (source, query) = (options.source()?, options.query()?);
    current_thread(async {
        let mut interrupts = Interrupts::new()?;
        let until = options.timeout.map(|time| Instant::now() + time);
        let client = interrupts.interruptible(connect_before(until, options.broker.connect_persistent())).await?;
        let mut run = Run { options: &options, live: None, printer: Printer::start()?, is_ready: false };
        let work = async {
            let printing = run.print(&client, source, query);
            let Some(until) = until else { return Some(printing.await) };
            timeout_at(until, printing).await.ok()
        };
        let result = tokio::select! {
            result = reporting_notices(&client, work) => result,
            () = interrupts.next() => Some(if options.exit_when_ready { Err(Failure::Interrupted) } else { Ok(()) }),
            () = reader_gone() => Some(Err(Failure::BrokenPipe)),
        };
        if let Some(live) = run.live.take() {
            live.close().await;
        }
        close_session(&client).await;
        interrupts.interruptible(run.printer.finish()).await?;
        result.unwrap_or_else(|| match &options.table {
            _ if run.is_ready && !options.exit_when_ready => Ok(()),
            Some(name) => Err(Failure::new(format!("timed out waiting for the table '{name}'")).hint(NO_ANSWER_HINT)),
            None => Err(Failure::new("timed out without a complete result")),
        })
    })
}

/// One run of the command.
struct Run<'a> {
    options: &'a Options,
    live: Option<LiveQuery>,
    printer: Printer,
    is_ready: bool,
}

impl Run<'_> {
    /// Prints changes until the query fails or `--exit-when-ready` is satisfied.
    async fn print(&mut self, client: &Client, source: Source, query: Query) -> Result<(), Failure> {
        if let Source::Named(name) = &source {
            // A publisher without an advertisement would undo the saving of the broker's other advertisements.
            client.advertise_nowait("asks", internal_only(ask_filter(name))).await.context("cannot advertise")?;
        }
        let live = client.live(source, query).await.map_err(|error| match (&error, &self.options.table) {
            (ClientError::Refused(Refusal::NotPermitted(_)), Some(name)) => {
                let (asks, pages) = (ask_filter(name), page_filter(name));
                let rows = pages.to_string().replacen("enroute.table", "enroute.rows", 1);
                Failure::new(format!("the broker's access rules do not grant the table '{name}'")).hint(format!(
                    "this client's rule needs {asks} in `publish`, and in `subscribe` either ({rows} AND CONDITION) \
                     for some rows, or {pages} for every row"
                ))
            }
            _ => Failure::new("cannot start the live query").because(&error),
        });
        let live = self.live.insert(live?);
        let mut is_complete = true;
        loop {
            let mut next = live.try_next();
            if next.is_none() {
                self.printer.flush().await?;
                next = live.next().await;
            }
            let Some(change) = next else {
                let failure = Failure::new("the live query has ended");
                return Err(if let Some(error) = live.ended() { failure.because(&error) } else { failure });
            };
            is_complete &=
                !matches!(change, Change::Lost(_) | Change::Warning(Warning::Evicted(_) | Warning::ForgottenDeletions));
            if let Change::Warning(warning) = &change {
                tell(format_args!("warning: {warning}"));
                continue;
            }
            self.printer.line(|out| out.extend_from_slice(change.to_json().as_bytes())).await?;
            match (change, &self.options.table) {
                (Change::Ready, _) if self.options.exit_when_ready && is_complete => return Ok(()),
                (Change::Ready, _) if self.options.exit_when_ready => {
                    return Err(self.options.incomplete());
                }
                (Change::Ready, _) => self.is_ready = true,
                (Change::Stale, Some(name)) if self.options.exit_when_ready => {
                    return Err(Failure::new(format!("the table '{name}' does not answer")).hint(NO_ANSWER_HINT));
                }
                (Change::Stale, _) => self.is_ready = false,
                _ => {}
            }
        }
    }
}
