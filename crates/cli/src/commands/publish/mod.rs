//! `enroute pub`: publishes the records of a file or pipe.

mod feed;
mod in_flight;
mod messages;
mod migrate;
mod rate_limit;
mod resume;
mod stall_timeout;
mod summary;

use crate::connection::{BrokerOption, advertise_all, close_session, report_notices};
use crate::failure::Failure;
use crate::filter_text::Parameters;
use crate::input::open_source;
use crate::output::{Progress, tell};
use crate::runtime::{Interrupts, current_thread};
use crate::table::counted;
use crate::values;
use clap::Args;
use enroute_client::{Client, ClientError};
use enroute_filter::{Event, Filter, JsonReader};
use enroute_input::files::{Decimal, Format, RecordOptions, parse_delimiter};
use enroute_types::{Mode, Receipt, Refusal, RejectionKind};
use feed::{Feed, Item, ReadOptions};
use in_flight::{Answered, InFlight};
use messages::Topic;
use rate_limit::RateLimit;
use resume::{Producer, Skipped};
use stall_timeout::StallTimeout;
use std::future::pending;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use summary::Summary;
use tokio::time::timeout;

/// The time to wait for outstanding receipts after an interrupt or error.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

const UNACKNOWLEDGED_HINT: &str = "events that were not acknowledged may or may not have been published";

#[derive(Args)]
pub(crate) struct Options {
    /// The file to publish: JSON objects, or CSV or TSV with a header. Without it, or with -, standard input is read
    ///
    /// JSON objects may be one per line, span several lines, or form an array. The input may be gzip-compressed, in UTF-8
    /// or in UTF-16 with a byte-order mark, and of any size. A record may have 1 MiB without its white space. The type of
    /// a table column (number, boolean or string) is inferred from all of its cells, or from the first rows if the table
    /// comes through a pipe.
    #[arg(value_name = "FILE")]
    file: Option<PathBuf>,
    /// Publish each line as a message to this MQTT topic, such as van/command. With --durable, it has QoS 1
    ///
    /// Subscribers receive the line unchanged, whether it is JSON or a text such as 21.5. Indented JSON is one message.
    /// With --format, --delimiter, --decimal or --each, or from a .csv or .tsv file, each record is sent as a JSON object
    /// instead.
    #[arg(long, value_name = "TOPIC", conflicts_with_all = ["times", "document", "payload"])]
    topic: Option<String>,
    /// The input format [default: detected from the content]
    #[arg(long, value_name = "FORMAT")]
    format: Option<Format>,
    /// The character between the cells of a table, or `tab` [default: the only one that fits; a tab in a .tsv file]
    #[arg(long, value_name = "CHAR", value_parser = parse_delimiter, conflicts_with = "each")]
    delimiter: Option<u8>,
    /// The decimal separator in a table. With this option, thousands separators are read too [default: detected]
    #[arg(long, value_enum, value_name = "SIGN")]
    decimal: Option<Decimal>,
    /// Publish the elements of this array inside each JSON document, such as `features` for GeoJSON
    ///
    /// A nested array has a dotted name, which may lead through other arrays. The documents may be of any size.
    #[arg(long, value_name = "ARRAY", value_parser = enroute_input::array_name, conflicts_with = "decimal")]
    each: Option<String>,
    #[command(flatten)]
    broker: BrokerOption,
    /// Read this attribute as a timestamp: RFC 3339, or seconds or milliseconds since 1970. Repeatable
    ///
    /// A record with another value is invalid, unless that is null or empty.
    #[arg(long = "time", value_name = "ATTR")]
    times: Vec<String>,
    /// Send each record as a whole JSON document, so that `sub --document` restores its nesting, nulls and key order
    #[arg(long)]
    document: bool,
    /// Send the original text of each record as the event's payload
    #[arg(long)]
    payload: bool,
    /// Stop at the first invalid record, or the first with a value that no attribute can hold, such as NaN
    #[arg(long)]
    strict: bool,
    /// Deliver each event in order, even if links or brokers on the way fail. An event is repeated only if it is in
    /// flight when the connection to the broker fails
    #[arg(long)]
    reliable: bool,
    /// As --reliable, and the broker stores each event on disk before it acknowledges it. Without --producer-id, events
    /// that are in flight when the broker fails may be duplicated
    #[arg(long, conflicts_with = "reliable")]
    durable: bool,
    /// Publish as an idempotent producer: a rerun with the same input resumes after the last stored record. Stops at the
    /// first invalid record
    #[arg(long, value_name = "ID", requires = "durable", conflicts_with = "reliable")]
    #[arg(value_parser = values::name)]
    producer_id: Option<String>,
    /// Skip as many records as the broker has of the producer id, even if the input differs from what it stored
    #[arg(long, requires = "producer_id", conflicts_with = "reliable")]
    force_resume: bool,
    /// Use another --broker when the one that has the producer id is unreachable. Events may then be duplicated
    #[arg(long, requires = "producer_id", conflicts_with = "reliable")]
    allow_failover: bool,
    /// Publish at most this many events per second
    #[arg(long, value_name = "N", value_parser = values::positive)]
    rate: Option<f64>,
    /// Declare that every event matches this filter; the broker refuses others. Repeatable
    #[arg(long, value_name = "FILTER")]
    advertise: Vec<String>,
    #[command(flatten)]
    parameters: Parameters,
}

/// One run of the command.
struct Publisher {
    client: Client,
    feed: Feed,
    skipped: Skipped,
    /// The first line that the broker refused to an idempotent producer.
    refused_line: Option<u64>,
    strict: bool,
    /// `None` without `--rate`.
    rate_limit: Option<RateLimit>,
    in_flight: InFlight,
    stall_timeout: StallTimeout,
    progress: Option<Progress>,
    summary: Summary,
}

pub(crate) fn run(options: Options) -> Result<(), Failure> {
    let filters = options.parameters.parse_all(&options.advertise)?;
    let reader = JsonReader {
        times: options.times.clone(),
        requires_times: true,
        strict: options.strict,
        ..JsonReader::default()
    };
    let Options { format, delimiter, decimal, payload, document, .. } = options;
    let records = RecordOptions {
        format,
        delimiter,
        decimal,
        each: options.each,
        times: options.times,
        ..RecordOptions::of_file(options.file.as_deref())
    };
    let mode = match (options.reliable, options.durable) {
        (true, _) => Mode::Reliable,
        (_, true) => Mode::Durable,
        _ => Mode::BestEffort,
    };
    let Options { force_resume, allow_failover, .. } = options;
    if allow_failover && options.broker.addresses().len() < 2 {
        return Err(Failure::usage("--allow-failover needs more than one --broker"));
    }
    let producer = options.producer_id.map(|id| Producer { id, force_resume, allow_failover });
    let topic = options.topic.map(|topic| Topic::new(&topic, mode, &records, options.file.as_deref())).transpose()?;
    let source = open_source(options.file.as_deref()).map_err(|failure| match topic {
        Some(_) => failure.hint("messages come from a file or standard input: echo open | enroute pub --topic TOPIC"),
        None => failure,
    })?;
    let read_options = ReadOptions { records, reader, payload, document, topic };
    let stall_timeout = StallTimeout::new(source.is_file());
    let feed = Feed::start(source, read_options)?;
    current_thread(async {
        let mut interrupts = Interrupts::new()?;
        let broker = options.broker.on_current_runtime();
        let client = interrupts.interruptible(connect(&broker, producer.as_ref(), filters)).await?;
        let (named, skipped) = match &producer {
            Some(producer) => Some(interrupts.interruptible(producer.begin(&client)).await?).unzip(),
            None => (None, None),
        };
        let mut publisher = Publisher {
            client: client.clone(),
            feed,
            skipped: skipped.unwrap_or_default(),
            refused_line: None,
            // An idempotent producer stops at an invalid line, so that a rerun can resume there once the line is
            // corrected.
            strict: options.strict || named.is_some(),
            rate_limit: options.rate.map(RateLimit::new),
            in_flight: InFlight::new(mode, named),
            stall_timeout,
            progress: Some(Progress::new(None)),
            summary: Summary::default(),
        };
        let started = Instant::now();
        let work = async {
            tokio::select! {
                result = publisher.publish_all() => result,
                () = async { report_notices(&client).await; pending().await } => Ok(()),
            }
        };
        let result = interrupts.interruptible(work).await;
        if matches!(result, Err(Failure::Interrupted)) {
            publisher.report_wait();
        }
        let finish = async {
            publisher.drain_with_timeout().await;
            // Omit the summary if the command failed before it published anything.
            if publisher.summary.published > 0 || !matches!(result, Err(Failure::Problem(_))) {
                publisher.summary.print(mode, started.elapsed());
            }
            close_session(&client).await;
            Ok(())
        };
        // Interrupting the cleanup does not change the result.
        let _ = interrupts.interruptible(finish).await;
        match result {
            Ok(()) if publisher.summary.errors > 0 => Err(Failure::Reported),
            other => other,
        }
    })
}

/// Connects and advertises the filters.
async fn connect(broker: &BrokerOption, producer: Option<&Producer>, filters: Vec<Filter>) -> Result<Client, Failure> {
    let client = match producer {
        Some(producer) => producer.connect(broker).await?,
        None => broker.connect_persistent().await?,
    };
    advertise_all(&client, filters).await?;
    Ok(client)
}

impl Publisher {
    /// Publishes the whole input. Publishing is pipelined: receipts are handled while later events are in flight.
    async fn publish_all(&mut self) -> Result<(), Failure> {
        let mut more = true;
        while more || !self.in_flight.is_empty() {
            tokio::select! {
                // Resend failed events before sending new ones.
                biased;
                first = self.in_flight.first() => more &= self.handle_receipts(first).await?,
                item = next(&mut self.feed, &self.rate_limit), if more && self.in_flight.has_room() => match item {
                    None => more = false,
                    Some(item) => more = self.publish_batch(item).await?,
                },
            }
        }
        if self.summary.errors > 0 { Ok(()) } else { self.skipped.finish() }
    }

    /// Publishes an item and, without a rate limit, the rest of its batch. Returns whether to continue.
    async fn publish_batch(&mut self, item: Item) -> Result<bool, Failure> {
        let mut next = Some(item);
        while let Some(item) = next {
            if !self.publish(item).await? {
                return Ok(false);
            }
            let more = self.rate_limit.is_none() && self.in_flight.has_room();
            next = if more { self.feed.try_next() } else { None };
        }
        Ok(true)
    }

    /// Returns whether to continue.
    async fn publish(&mut self, item: Item) -> Result<bool, Failure> {
        match item {
            Item::Event { event, .. } if self.skipped.has_more() => self.skipped.skip(&event).map(|()| true),
            Item::Event { line, event } => {
                if let Some(rate_limit) = &mut self.rate_limit {
                    rate_limit.advance();
                }
                self.in_flight.publish(&self.client, line, event).await.map_err(|error| lost(&error))?;
                Ok(true)
            }
            Item::Warning { line, message } => {
                self.summary.warn(line, &message);
                Ok(true)
            }
            Item::Invalid { line, message } => Ok(self.refuse(line, &message)),
            Item::Empty(why) => {
                self.summary.empty_reason = Some(why);
                Ok(true)
            }
            Item::Failed(failure) => Err(failure),
        }
    }

    /// Handles a receipt and all others that have arrived. Returns whether to continue.
    async fn handle_receipts(&mut self, first: Answered) -> Result<bool, Failure> {
        let (mut next, mut more) = (Some(first), true);
        while let Some((line, event, receipt)) = next {
            more &= self.handle_receipt(line, event, receipt).await?;
            next = self.in_flight.try_first();
        }
        Ok(more)
    }

    /// Handles an event's receipt, and returns whether to continue. An event that was lost with its connection is
    /// resent.
    async fn handle_receipt(
        &mut self,
        line: u64,
        event: Event,
        receipt: Result<Receipt, ClientError>,
    ) -> Result<bool, Failure> {
        match receipt {
            Ok(receipt) => {
                if let Some(refused) = self.refused_line.take() {
                    tell(format_args!("warning: the broker stored later records, so a rerun will skip line {refused}"));
                }
                self.summary.add(&receipt);
                if let Some(progress) = &self.progress {
                    progress.advance();
                }
                self.stall_timeout.reset();
                Ok(true)
            }
            Err(error @ ClientError::Refused(Refusal::TakenOver { .. })) => Err(lost(&error)),
            // The producer's events that were in flight after a refused one. A rerun publishes them.
            Err(ClientError::Refused(_)) if self.in_flight.has_producer() && self.summary.errors > 0 => Ok(false),
            Err(error) if is_rejected(&error, RejectionKind::OutOfSequence) => {
                let hint = "run the command again with the same input; it resumes after the last stored record";
                Err(stopped_at(line, &error).hint(hint))
            }
            Err(error) if is_rejected(&error, RejectionKind::LogFull) => Err(stopped_at(line, &error)),
            // All later events would fail in the same way.
            Err(error @ ClientError::Refused(Refusal::NothingStored | Refusal::StorageFailed { .. })) => {
                Err(stopped_at(line, &error))
            }
            Err(error @ (ClientError::Refused(_) | ClientError::Unsendable(_))) => {
                if self.in_flight.has_producer() && self.summary.errors == 0 {
                    self.refused_line = Some(line);
                }
                Ok(self.refuse(line, &error.to_string()))
            }
            Err(ClientError::Disconnected { .. }) => {
                self.stall_timeout.wait_for_connection(&self.client).await?;
                self.summary.resent += 1;
                self.in_flight.publish(&self.client, line, event).await.map_err(|error| lost(&error))?;
                Ok(true)
            }
            Err(error) => Err(lost(&error)),
        }
    }

    async fn drain(&mut self) -> Result<(), Failure> {
        while !self.in_flight.is_empty() {
            let (line, event, receipt) = self.in_flight.first().await;
            self.handle_receipt(line, event, receipt).await?;
        }
        Ok(())
    }

    /// Reports an unpublished line, and returns whether to continue.
    fn refuse(&mut self, line: u64, message: &str) -> bool {
        self.summary.errors += 1;
        tell(format_args!("error: line {line}: {message}"));
        !self.strict
    }

    /// Prints what the command is still waiting for after an interrupt.
    fn report_wait(&self) {
        let published = counted(self.summary.published, "event", "events");
        let awaited = match self.in_flight.len() {
            0 => "the connection to close".to_owned(),
            receipts => counted(receipts as u64, "acknowledgement", "acknowledgements"),
        };
        tell(format_args!("{published} published; waiting for {awaited}; press ctrl-C again to stop immediately"));
    }

    /// Waits briefly for the events in flight, so that the summary counts them.
    async fn drain_with_timeout(&mut self) {
        let _ = timeout(DRAIN_TIMEOUT, self.drain()).await;
        self.progress = None;
    }
}

/// Returns the next item once the rate limit allows it. Cancel safe.
async fn next(feed: &mut Feed, rate_limit: &Option<RateLimit>) -> Option<Item> {
    if let Some(rate_limit) = rate_limit {
        rate_limit.wait().await;
    }
    feed.next().await
}

fn is_rejected(error: &ClientError, kind: RejectionKind) -> bool {
    matches!(error, ClientError::Refused(refusal) if refusal.rejection().is_some_and(|it| it.kind == kind))
}

fn stopped_at(line: u64, error: &ClientError) -> Failure {
    Failure::new(format!("publishing has stopped at line {line}")).because(error)
}

fn lost(error: &ClientError) -> Failure {
    Failure::new("publishing has stopped").because(error).hint(UNACKNOWLEDGED_HINT)
}
