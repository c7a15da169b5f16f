//! Serves named tables for live queries: `enroute table`, and the `[[table]]` sections of a broker's configuration.

use crate::connection::{BrokerOption, close_session, reporting_notices};
use crate::failure::{Context, Failure};
use crate::filter_text::Parameters;
use crate::output::tell;
use crate::runtime::{Interrupts, current_thread};
use crate::table::counted;
use crate::values::{self, Position};
use clap::{ArgGroup, Args};
use enroute_client::Client;
use enroute_client::live::{ServedTable, Storage, TableOptions, check_table_name, page_filter};
use enroute_client_core::units;
use enroute_filter::Filter;
use enroute_node::Node;
use enroute_types::attribute::internal_only;
use enroute_types::software::Software;
use flate2::Compression;
use flate2::bufread::{DeflateDecoder, DeflateEncoder};
use futures::FutureExt;
use futures::future::OptionFuture;
use parking_lot::Mutex;
use serde::de::{Error, IntoDeserializer};
use serde::{Deserialize, Deserializer};
use std::convert::Infallible;
use std::io::{self, Read};
use std::sync::{Arc, Weak};
use std::time::{Duration, UNIX_EPOCH};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

/// The longest time for which a starting broker waits until its tables' subscriptions have propagated.
const START_TIMEOUT: Duration = Duration::from_secs(1);
/// The longest time for which a new stored table waits for the network. It then reports that it is incomplete.
const JOIN_TIMEOUT: Duration = Duration::from_secs(10);

/// The options that private and named tables share.
#[derive(Args)]
pub(crate) struct TableArguments {
    /// The attribute that identifies a row
    #[arg(long, value_name = "ATTRIBUTE", value_parser = values::attribute, group = "keys")]
    key: Option<String>,
    /// Identify a row by expressions instead, such as "site, device" or "COALESCE(after.id, before.id)"
    #[arg(long, value_name = "EXPRESSION,…", group = "keys")]
    key_by: Option<String>,
    /// Delete a key's row at an event that matches this filter
    #[arg(long, value_name = "FILTER")]
    delete_when: Option<String>,
    /// Remove a row when its key has had no event for this long
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    expire_after: Option<Duration>,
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
    pub(crate) fn options(
        &self,
        scope: &str,
        max_readers: Option<usize>,
        parameters: &Parameters,
    ) -> Result<TableOptions, Failure> {
        let scope = parameters.parse_all(&[scope.to_owned()])?.swap_remove(0);
        let delete_when = parameters.parse_all(self.delete_when.as_slice())?.pop();
        if self.key.as_ref().is_some_and(|key| key.contains([',', '(', '['])) {
            tell("warning: --key is the literal name of one attribute; use --key-by for several, or for an expression");
        }
        self.define(scope, delete_when, max_readers).map_err(Failure::usage)
    }

    fn define(
        &self,
        scope: Filter,
        delete_when: Option<Filter>,
        max_readers: Option<usize>,
    ) -> Result<TableOptions, String> {
        let mut options = match (&self.key, &self.key_by) {
            (Some(attribute), None) => TableOptions::new(scope, attribute),
            (None, Some(expressions)) => TableOptions::key_by(scope, expressions)?,
            _ => return Err("set either `key` or `key_by`".into()),
        };
        options = delete_when.into_iter().fold(options, TableOptions::delete_when);
        options = self.expire_after.into_iter().fold(options, TableOptions::expire_after);
        (options.order, options.since) = (self.order.clone(), self.since);
        options.max_rows = self.max_rows.unwrap_or(options.max_rows);
        options.max_bytes = self.max_size.unwrap_or(options.max_bytes);
        options.max_readers = max_readers.unwrap_or(options.max_readers);
        options.check().map(|()| options)
    }
}

#[derive(Args)]
#[command(group(ArgGroup::new("keys").required(true)))]
pub(crate) struct Options {
    /// The name by which `enroute live --table` finds the table. It must be unique in the network
    #[arg(value_name = "NAME", value_parser = values::name)]
    name: String,
    /// The filter for the table's events. It must match all events about the keys, whatever their state
    #[arg(value_name = "SCOPE")]
    scope: String,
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
    let table = options.table.options(&options.scope, options.max_readers, &options.parameters)?;
    current_thread(async {
        let mut interrupts = Interrupts::new()?;
        let client = interrupts.interruptible(options.broker.connect_persistent()).await?;
        let table = interrupts.interruptible(serve(&client, &options.name, table, None)).await?;
        tell(format_args!("serving the table '{}'", options.name));
        let result = tokio::select! {
            () = interrupts.next() => Ok(()),
            error = reporting_notices(&client, table.ended()) => Err(Failure::new("the table has stopped").because(&error)),
        };
        let stats = table.stats();
        tell(format_args!(
            "{} from {}; {} ignored, {} evicted, {} lost, {} outranked",
            counted(stats.rows as u64, "row", "rows"),
            counted(stats.events, "event", "events"),
            stats.ignored,
            stats.evicted,
            stats.lost,
            stats.outranked
        ));
        drop(table);
        close_session(&client).await;
        result
    })
}

#[derive(Args)]
pub(crate) struct AcceptOptions {
    /// The name of the stored table
    #[arg(value_name = "TABLE", value_parser = values::name)]
    table: String,
    #[command(flatten)]
    broker: BrokerOption,
}

pub(crate) fn accept_losses(AcceptOptions { table, broker }: &AcceptOptions) -> Result<(), Failure> {
    broker.with_client(async |client| {
        client.accept_losses(table).await.context(format!("cannot accept the losses of the table '{table}'"))?;
        tell(format_args!("the table '{table}' no longer reports its losses so far"));
        Ok(())
    })
}

/// Serves a table on a session that publishes nothing else.
async fn serve(
    client: &Client,
    name: &str,
    options: TableOptions,
    storage: Option<Storage>,
) -> Result<ServedTable, Failure> {
    // A publisher without an advertisement would undo the saving of the broker's other advertisements.
    client.advertise_nowait("pages", internal_only(page_filter(name))).await.context("cannot advertise")?;
    let table = match storage {
        Some(storage) => client.serve_stored_table(name, options, storage).await,
        None => client.serve_table(name, options).await,
    };
    table.context(format!("cannot serve the table '{name}'"))
}

/// The tables of a broker's configuration.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Config {
    table: Vec<TableSection>,
    /// Whether the broker has peers or parents to connect to.
    #[serde(skip)]
    pub(crate) joins_network: bool,
    /// Whether a new stored table reads the retained messages. A leaf without MQTT would have to copy them all for it.
    #[serde(skip)]
    pub(crate) reads_retained: bool,
}

#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
struct TableSection {
    name: String,
    scope: Filter,
    key: Option<String>,
    key_by: Option<String>,
    delete_when: Option<Filter>,
    expire_after: Option<String>,
    #[serde(default)]
    store: bool,
    #[serde(default, deserialize_with = "text_or_time")]
    accept_losses_until: Option<String>,
    confirm_change: Option<String>,
    order: Option<String>,
    #[serde(default, deserialize_with = "text_or_time")]
    since: Option<String>,
    max_rows: Option<usize>,
    #[serde(default, deserialize_with = "units::optional_size")]
    max_size: Option<usize>,
    max_readers: Option<usize>,
}

/// Reads a string, or the text of an unquoted TOML date or time.
fn text_or_time<'de, D: Deserializer<'de>>(from: D) -> Result<Option<String>, D::Error> {
    match toml::Value::deserialize(from)? {
        toml::Value::String(text) => Ok(Some(text)),
        toml::Value::Datetime(time) => Ok(Some(time.to_string())),
        other => {
            Err(D::Error::custom(format!("invalid type: {}, expected a string, a date or a time", other.type_str())))
        }
    }
}

impl TableSection {
    fn options(&self) -> Result<TableOptions, String> {
        let TableSection { name, scope, key, key_by, delete_when, order, max_rows, max_size, .. } = self.clone();
        let duration = |setting: &str, text: &Option<String>, parse: fn(&str) -> Result<Duration, String>| {
            let parsed = text.as_ref().map(|text| match text.trim().parse::<f64>() {
                Ok(_) => Err("a duration needs a unit, such as 7d".to_owned()),
                Err(_) => parse(text),
            });
            parsed.transpose().map_err(|error| format!("in `{setting}` of the table {name:?}: {error}"))
        };
        let since = duration("since", &self.since, period)?;
        let expire_after = duration("expire_after", &self.expire_after, values::duration)?;
        let table = TableArguments { key, key_by, delete_when: None, expire_after, order, since, max_rows, max_size };
        let options = match self.accepted_until()? {
            Some(_) if !self.store => Err("`accept_losses_until` needs `store = true`".to_owned()),
            _ if self.confirm_change.is_some() && !self.store => {
                Err("`confirm_change` needs `store = true`".to_owned())
            }
            _ => check_table_name(&name).and_then(|()| table.define(scope, delete_when, self.max_readers)),
        };
        options.map_err(|error| format!("in the table {name:?}: {error}"))
    }

    fn accepted_until(&self) -> Result<Option<Duration>, String> {
        match self.accept_losses_until.as_deref().map(values::position) {
            Some(Ok(Position::Time(time))) => Ok(time.duration_since(UNIX_EPOCH).ok()),
            Some(_) => Err(format!(
                "in `accept_losses_until` of the table {:?}: expected a past date, or a past time with a zone",
                self.name
            )),
            None => Ok(None),
        }
    }

    fn storage(&self, joined: impl Future<Output = bool> + Send + 'static, reads_retained: bool) -> Option<Storage> {
        self.store.then_some(Storage {
            accepted_until: self.accepted_until().ok().flatten(),
            confirmed_change: self.confirm_change.clone(),
            joined: joined.boxed().shared(),
            reads_retained,
            compress: |block| read_all(DeflateEncoder::new(block, Compression::new(2))),
            decompress: |block| read_all(DeflateDecoder::new(block)),
        })
    }
}

/// Waits until a broker knows the others, if there is one to wait for. Returns false if it has reached none in time.
async fn joined(node: Option<Weak<Node>>, client: Client, table: String) -> bool {
    let Some(node) = node.and_then(|node| node.upgrade()) else { return true };
    let has_joined = tokio::time::timeout(JOIN_TIMEOUT, node.joined(1)).await.is_ok();
    // Every reachable broker answers a lookup, after it has announced its streams.
    let _ = client.durable_handle(&format!("{}{table}", Storage::PREFIX)).await;
    has_joined
}

fn read_all(mut reader: impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    reader.read_to_end(&mut bytes)?;
    Ok(bytes)
}

impl Config {
    pub(crate) fn has_same_tables(&self, other: &Config) -> bool {
        self.table == other.table
    }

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

    /// Checks that the tables can run at a broker without a data directory.
    pub(crate) fn check_without_log(&self) -> Result<(), Failure> {
        let Some(table) = self.table.iter().find(|table| table.store) else { return Ok(()) };
        Err(Failure::new(format!("the table '{}' has `store = true`, which needs a data directory", table.name))
            .hint("set `data_dir`, or pass --data-dir"))
    }

    /// Starts the tables, which no access rule restricts. Each task returns only if its table fails.
    pub(crate) async fn start(&self, node: &Arc<Node>) -> Result<JoinSet<Failure>, Failure> {
        let mut tasks = JoinSet::new();
        let (starting, mut all_started) = mpsc::channel::<()>(1);
        let subscriptions = node.status_ext().await.map(|status| status.durable).unwrap_or_default();
        let stored: Vec<&str> = subscriptions.iter().filter_map(|it| it.name.strip_prefix(Storage::PREFIX)).collect();
        // Stored rows are never deleted automatically, because the broker may have been started with the wrong file.
        for name in stored.iter().filter(|name| !self.table.iter().any(|it| it.store && it.name == **name)) {
            let remedy = format!("run `enroute durable delete {}{name}`", Storage::PREFIX);
            tracing::warn!("the stored table '{name}' is no longer configured, and its backlog grows: {remedy}");
        }
        for table in &self.table {
            let configured = ConfiguredTable {
                section: table.clone(),
                node: Arc::downgrade(node),
                joins_network: self.joins_network,
                reads_retained: self.reads_retained,
            };
            tasks.spawn(configured.run(starting.clone()).map(|Err(failure)| failure));
        }
        drop(starting);
        let _ = tokio::time::timeout(START_TIMEOUT, all_started.recv()).await;
        Ok(tasks)
    }
}

/// A table that a broker serves.
struct ConfiguredTable {
    section: TableSection,
    node: Weak<Node>,
    joins_network: bool,
    reads_retained: bool,
}

impl ConfiguredTable {
    /// Serves the table until it fails. `starting` is dropped when it has started.
    async fn run(self, starting: mpsc::Sender<()>) -> Result<Infallible, Failure> {
        let name = &self.section.name;
        let (mut client, mut table) = self.open(false).await?;
        let problems = Arc::new(Mutex::new(table.problem_source()));
        let current = Arc::clone(&problems);
        self.node()?.report_table_problems(Box::new(move || current.lock()()));
        let mut requests = self.section.store.then_some(self.node()?).map(|node| node.requests_to_accept_losses(name));
        drop(starting);
        loop {
            let request = tokio::select! {
                error = table.ended() => return Err(Failure::new(format!("the table '{name}' has stopped")).because(&error)),
                Some(Some(request)) = OptionFuture::from(requests.as_mut().map(mpsc::Receiver::recv)) => request,
            };
            // The counts of losses never fall while a table runs, so it starts again from its stored rows.
            drop(table);
            client.close().await;
            (client, table) = self.open(true).await?;
            *problems.lock() = table.problem_source();
            if table.saved().await {
                // The operator may have stopped waiting.
                let _ = request.send(());
            }
        }
    }

    fn node(&self) -> Result<Arc<Node>, Failure> {
        self.node.upgrade().ok_or_else(|| Failure::new("the broker has stopped"))
    }

    async fn open(&self, accepts_losses: bool) -> Result<(Client, ServedTable), Failure> {
        let name = &self.section.name;
        let software =
            Software::client(concat!("enroute ", env!("CARGO_PKG_VERSION")), &format!("table {name}")).to_string();
        // The broker's policy for slow subscribers may disconnect a table during a burst.
        let session = enroute_node::Options { software, reconnect: true, ..Default::default() };
        let client = self.node()?.client_with(session).await.context("cannot connect a table to the broker")?;
        let joining = self.joins_network.then(|| self.node.clone());
        let mut storage = self.section.storage(joined(joining, client.clone(), name.clone()), self.reads_retained);
        if let Some(storage) = storage.as_mut().filter(|_| accepts_losses) {
            storage.accepted_until = Some(Duration::from_millis(u64::MAX));
        }
        let table = serve(&client, name, self.section.options().map_err(Failure::new)?, storage).await?;
        self.node()?.report_table_evictions(table.eviction_source());
        Ok((client, table))
    }
}
