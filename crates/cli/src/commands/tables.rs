//! Serves named tables for live queries: `enroute table`, and the `[[table]]` sections of a broker's configuration.

use crate::connection::{BrokerOption, close_session, reporting_notices};
use crate::failure::{Context, Failure};
use crate::filter_text::Parameters;
use crate::output::tell;
use crate::runtime::{Interrupts, current_thread};
use crate::table::counted;
use crate::values::{self, Position};
use clap::Args;
use enroute_broker::software::Software;
use enroute_client::Client;
use enroute_client::live::{ServedTable, TableOptions, check_table_name, page_filter};
use enroute_filter::Filter;
use enroute_node::Node;
use enroute_session::units;
use serde::Deserialize;
use serde::de::IntoDeserializer;
use std::time::{Duration, UNIX_EPOCH};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

/// The longest time for which a starting broker waits until its tables' subscriptions have propagated.
const START_TIMEOUT: Duration = Duration::from_secs(1);

/// The options that private and named tables share.
#[derive(Args)]
pub(crate) struct TableArguments {
    /// Keep the event with the greatest value of this attribute, such as a version [default: the last published]
    #[arg(long, value_name = "ATTRIBUTE", value_parser = values::attribute)]
    order: Option<String>,
    /// Fill the table with the durable events since a duration such as 7d, a date, a time, or `start`
    #[arg(long, value_name = "TIME", value_parser = period)]
    since: Option<Duration>,
    /// Evict the least recently updated row beyond this many rows [default: 1000000]
    #[arg(long, value_name = "N")]
    max_rows: Option<usize>,
    /// Evict the least recently updated row beyond this much memory [default: 1GiB]
    #[arg(long, value_name = "SIZE", value_parser = size)]
    max_size: Option<usize>,
}

/// Parses the start of a replay as the time since then.
fn period(text: &str) -> Result<Duration, String> {
    match values::position(text) {
        Ok(Position::Start) => Ok(UNIX_EPOCH.elapsed().unwrap_or_default()),
        Ok(Position::End) => Ok(Duration::ZERO),
        Ok(Position::Ago(duration)) => Ok(duration),
        Ok(Position::Time(time)) => Ok(time.elapsed().unwrap_or_default()),
        Ok(Position::Event(_)) | Err(_) => Err("expected start, a duration such as 7d, or a past date or time".into()),
    }
}

fn size(text: &str) -> Result<usize, String> {
    let bytes = text.parse().or_else(|_| units::size(text.into_deserializer()));
    bytes.map_err(|error: serde::de::value::Error| error.to_string())
}

impl TableArguments {
    pub(crate) fn options(&self, scope: &str, key: &str, parameters: &Parameters) -> Result<TableOptions, Failure> {
        let scope = parameters.parse_all(&[scope.to_owned()])?.swap_remove(0);
        self.apply(TableOptions::new(scope, key), None).map_err(Failure::usage)
    }

    fn apply(&self, mut options: TableOptions, max_readers: Option<usize>) -> Result<TableOptions, String> {
        (options.order, options.since) = (self.order.clone(), self.since);
        options.max_rows = self.max_rows.unwrap_or(options.max_rows);
        options.max_bytes = self.max_size.unwrap_or(options.max_bytes);
        options.max_readers = max_readers.unwrap_or(options.max_readers);
        options.check().map(|()| options)
    }
}

#[derive(Args)]
pub(crate) struct Options {
    /// The name by which `enroute live --table` finds the table. It must be unique in the network
    #[arg(value_name = "NAME", value_parser = values::name)]
    name: String,
    /// The filter for the table's events. It must match all events about the keys, whatever their state
    #[arg(value_name = "SCOPE")]
    scope: String,
    /// The attribute that identifies a row
    #[arg(long, value_name = "ATTRIBUTE", value_parser = values::attribute)]
    key: String,
    #[command(flatten)]
    table: TableArguments,
    /// Refuse further queries while this many are active [default: 256]
    #[arg(long, value_name = "N")]
    max_readers: Option<usize>,
    #[command(flatten)]
    parameters: Parameters,
    #[command(flatten)]
    broker: BrokerOption,
}

pub(crate) fn run(options: Options) -> Result<(), Failure> {
    let table = options.table.options(&options.scope, &options.key, &options.parameters)?;
    let table = options.table.apply(table, options.max_readers).map_err(Failure::usage)?;
    current_thread(async {
        let mut interrupts = Interrupts::new()?;
        let client = interrupts.interruptible(options.broker.connect_persistent()).await?;
        let table = interrupts.interruptible(serve(&client, &options.name, table)).await?;
        tell(format_args!("serving the table '{}'", options.name));
        let result = tokio::select! {
            () = interrupts.next() => Ok(()),
            error = reporting_notices(&client, table.ended()) => Err(Failure::new("the table has stopped").because(&error)),
        };
        let stats = table.stats();
        tell(format_args!(
            "{} from {}; {} ignored, {} evicted, {} lost",
            counted(stats.rows as u64, "row", "rows"),
            counted(stats.events, "event", "events"),
            stats.ignored,
            stats.evicted,
            stats.lost
        ));
        drop(table);
        close_session(&client).await;
        result
    })
}

/// Serves a table on a session that publishes nothing else.
async fn serve(client: &Client, name: &str, options: TableOptions) -> Result<ServedTable, Failure> {
    // Without an advertisement, the network would tell this broker of every subscription.
    client.advertise_nowait("pages", page_filter(name)).await.context("cannot advertise")?;
    client.serve_table(name, options).await.context(format!("cannot serve the table '{name}'"))
}

/// The tables of a broker's configuration.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Config {
    table: Vec<TableSection>,
}

#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
struct TableSection {
    name: String,
    scope: Filter,
    key: String,
    order: Option<String>,
    since: Option<String>,
    max_rows: Option<usize>,
    #[serde(default, deserialize_with = "units::optional_size")]
    max_size: Option<usize>,
    max_readers: Option<usize>,
}

impl TableSection {
    fn options(&self) -> Result<TableOptions, String> {
        let TableSection { name, scope, key, order, since, max_rows, max_size, max_readers } = self.clone();
        let since = since.map(|text| match text.trim().parse::<f64>() {
            Ok(_) => Err("a duration needs a unit, such as 7d".to_owned()),
            Err(_) => period(&text),
        });
        let since = since.transpose().map_err(|error| format!("in `since` of the table {name:?}: {error}"))?;
        let table = TableArguments { order, since, max_rows, max_size };
        let options = check_table_name(&name).and_then(|()| table.apply(TableOptions::new(scope, key), max_readers));
        options.map_err(|error| format!("in the table {name:?}: {error}"))
    }
}

impl Config {
    /// Parses a TOML text that contains only `[[table]]` sections.
    pub(crate) fn read(text: &str) -> Result<Config, String> {
        let config: Config = toml::from_str(text).map_err(|error| error.to_string())?;
        for (index, table) in config.table.iter().enumerate() {
            table.options()?;
            if config.table[..index].iter().any(|other| other.name == table.name) {
                return Err(format!("two tables have the name {:?}", table.name));
            }
        }
        Ok(config)
    }

    /// Starts the tables, which no access rule restricts. Each task returns only if its table fails.
    pub(crate) async fn start(&self, node: &Node) -> Result<JoinSet<Failure>, Failure> {
        let (mut tasks, (starting, mut all_started)) = (JoinSet::new(), mpsc::channel::<()>(1));
        for table in &self.table {
            let (name, options, starting) =
                (table.name.clone(), table.options().map_err(Failure::new)?, starting.clone());
            let software =
                Software::client(concat!("enroute ", env!("CARGO_PKG_VERSION")), &format!("table {name}")).to_string();
            // The broker's policy for slow subscribers may disconnect a table during a burst.
            let session = enroute_node::Options { software, reconnect: true, ..Default::default() };
            let client = node.client_with(session).await.context("cannot connect a table to the broker")?;
            tasks.spawn(async move {
                let table = serve(&client, &name, options).await;
                drop(starting);
                match table {
                    Ok(table) => Failure::new(format!("the table '{name}' has stopped")).because(&table.ended().await),
                    Err(failure) => failure,
                }
            });
        }
        drop(starting);
        let _ = tokio::time::timeout(START_TIMEOUT, all_started.recv()).await;
        Ok(tasks)
    }
}
