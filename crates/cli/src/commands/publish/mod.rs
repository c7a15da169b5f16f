//! `enroute pub`: publishes the records of a file or pipe.

mod feed;
mod in_flight;
mod numbers;
mod objects;
mod preamble;
mod rate_limit;
mod records;
mod resume;
mod rows;
mod stall_timeout;
mod summary;
mod table;
mod unsupported;

use crate::arguments;
use crate::connection::{BrokerOption, advertise_all, say_goodbye, tell_notices};
use crate::failure::Failure;
use crate::filter_text::Parameters;
use crate::input::Source;
use crate::output::{Progress, tell};
use crate::runtime::{Interrupts, this_thread};
use crate::table::counted;
use clap::Args;
use enroute_broker::{Mode, Receipt, Refusal, RejectionKind};
use enroute_client::{Client, ClientError};
use enroute_filter::{Event, Filter, JsonReader};
use feed::{Feed, Item, Manner};
use in_flight::Sent;
use rate_limit::Pace;
use records::Format;
use resume::{Producer, Skipped};
use stall_timeout::Patience;
use std::future::pending;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use summary::Tally;
use tokio::time::timeout;

/// The time to wait for outstanding receipts after an interrupt or error.
const LAST_RECEIPTS: Duration = Duration::from_secs(2);

const UNKNOWN: &str = "events that were not acknowledged may or may not have been published";

#[derive(Args)]
pub(crate) struct Options {
    /// The file to publish: JSON objects, or CSV or TSV with a header. Without it, or with -, standard input is read
    ///
    /// JSON objects may be one per line, span several lines, or form an array. The input may be gzip-compressed, in UTF-8
    /// or UTF-16, and of any size; one record may have 16 MiB. The type of a table column (number, boolean or string) is
    /// inferred from all of its cells, or from the first rows if the table comes through a pipe.
    #[arg(value_name = "FILE")]
    file: Option<PathBuf>,
    /// The input format [default: detected from the content]
    #[arg(long, value_name = "FORMAT")]
    format: Option<Format>,
    /// The decimal separator in a table. With this option, thousands separators are read too [default: detected]
    #[arg(long, value_enum, value_name = "SIGN")]
    decimal: Option<numbers::Decimal>,
    #[command(flatten)]
    broker: BrokerOption,
    /// Read this attribute as a timestamp: RFC 3339, or seconds or milliseconds since 1970. Repeatable
    #[arg(long = "time", value_name = "ATTR")]
    times: Vec<String>,
    /// Send the original text of each record as the event's payload
    #[arg(long)]
    payload: bool,
    /// Stop at the first invalid record, or the first with a value that would be dropped, such as an array
    #[arg(long)]
    strict: bool,
    /// Deliver each event exactly once and in order, even if links or brokers on the way fail
    #[arg(long)]
    reliable: bool,
    /// As --reliable, and the broker stores each event on disk before it acknowledges it. Without --producer-id, events
    /// that are in flight when the broker fails may be duplicated
    #[arg(long, conflicts_with = "reliable")]
    durable: bool,
    /// Publish as an idempotent producer: a rerun with the same input resumes after the last stored record. Stops at the
    /// first invalid record
    #[arg(long, alias = "as", value_name = "ID", requires = "durable", conflicts_with = "reliable")]
    #[arg(value_parser = arguments::name)]
    producer_id: Option<String>,
    /// Skip as many records as the broker has of the producer id, even if the input differs from what it stored
    #[arg(long, requires = "producer_id", conflicts_with = "reliable")]
    force_resume: bool,
    /// Use another --broker when the one that has the producer id is unreachable. Events may then be duplicated
    #[arg(long, requires = "producer_id", conflicts_with = "reliable")]
    allow_failover: bool,
    /// Publish at most this many events per second
    #[arg(long, value_name = "N", value_parser = arguments::positive)]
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
    pace: Option<Pace>,
    sent: Sent,
    patience: Patience,
    progress: Option<Progress>,
    tally: Tally,
}

pub(crate) fn run(options: Options) -> Result<(), Failure> {
    let filters = options.parameters.parse_all(&options.advertise)?;
    let reader = JsonReader { times: options.times, strict: options.strict, ..JsonReader::default() };
    let manner = Manner { format: options.format, decimal: options.decimal, reader, payload: options.payload };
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
    let source = Source::open(options.file.as_deref())?;
    let patience = Patience::new(source.is_file());
    let feed = Feed::start(source, manner)?;
    this_thread(async {
        let mut interrupts = Interrupts::new()?;
        let client = interrupts.cut_short(connect(&options.broker, producer.as_ref(), filters)).await?;
        let (named, skipped) = match &producer {
            Some(producer) => Some(interrupts.cut_short(producer.begin(&client)).await?).unzip(),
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
            pace: options.rate.map(Pace::new),
            sent: Sent::promised(mode, named),
            patience,
            progress: Some(Progress::new(None)),
            tally: Tally::default(),
        };
        let started = Instant::now();
        let work = async {
            tokio::select! {
                result = publisher.publish_all() => result,
                () = async { tell_notices(&client).await; pending().await } => Ok(()),
            }
        };
        let result = interrupts.cut_short(work).await;
        if matches!(result, Err(Failure::Interrupted)) {
            publisher.tell_wait();
        }
        let finish = async {
            publisher.take_in_last_receipts().await;
            // Omit the summary if the command failed before it published anything.
            if publisher.tally.published > 0 || !matches!(result, Err(Failure::Problem(_))) {
                publisher.tally.tell(mode, started.elapsed());
            }
            say_goodbye(&client).await;
            Ok(())
        };
        // Interrupting the cleanup does not change the result.
        let _ = interrupts.cut_short(finish).await;
        match result {
            Ok(()) if publisher.tally.bad > 0 => Err(Failure::Reported),
            other => other,
        }
    })
}

/// Connects and advertises the filters.
async fn connect(broker: &BrokerOption, producer: Option<&Producer>, filters: Vec<Filter>) -> Result<Client, Failure> {
    let client = match producer {
        Some(producer) => producer.connect(broker).await?,
        None => broker.connect_for_good().await?,
    };
    advertise_all(&client, filters).await?;
    Ok(client)
}

impl Publisher {
    /// Publishes the whole input. Publishing is pipelined: receipts are handled while later events are in flight.
    async fn publish_all(&mut self) -> Result<(), Failure> {
        let mut more = true;
        while more || !self.sent.is_empty() {
            tokio::select! {
                // Resend failed events before sending new ones.
                biased;
                (line, event, receipt) = self.sent.first() => more &= self.take_in(line, event, receipt).await?,
                item = next(&mut self.feed, &self.pace), if more && self.sent.has_room() => match item {
                    None => more = false,
                    Some(item) => more = self.publish_with_what_is_here(item).await?,
                },
            }
        }
        if self.tally.bad > 0 { Ok(()) } else { self.skipped.finish() }
    }

    /// Publishes an item and, without a rate limit, the rest of its batch. Returns whether to continue.
    async fn publish_with_what_is_here(&mut self, item: Item) -> Result<bool, Failure> {
        let mut next = Some(item);
        while let Some(item) = next {
            if !self.publish(item).await? {
                return Ok(false);
            }
            let more = self.pace.is_none() && self.sent.has_room();
            next = if more { self.feed.next_here() } else { None };
        }
        Ok(true)
    }

    /// Returns whether to continue.
    async fn publish(&mut self, item: Item) -> Result<bool, Failure> {
        match item {
            Item::Event { event, .. } if self.skipped.has_more() => self.skipped.skip(&event).map(|()| true),
            Item::Event { line, event, arrays, left_out } => {
                if let Some(pace) = &mut self.pace {
                    pace.advance();
                }
                self.tally.arrays += arrays;
                self.tally.left_out += left_out;
                self.sent.publish(&self.client, line, event).await.map_err(|error| lost(&error))?;
                Ok(true)
            }
            Item::Odd { line, message } => {
                self.tally.warn(line, &message);
                Ok(true)
            }
            Item::Bad { line, message } => Ok(self.refuse(line, &message)),
            Item::Nothing(why) => {
                self.tally.nothing = Some(why);
                Ok(true)
            }
            Item::Failed(failure) => Err(failure),
        }
    }

    /// Handles an event's receipt, and returns whether to continue. An event that was lost with its connection is
    /// resent.
    async fn take_in(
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
                self.tally.add(&receipt);
                if let Some(progress) = &self.progress {
                    progress.advance();
                }
                self.patience.renew();
                Ok(true)
            }
            Err(error @ ClientError::Refused(Refusal::TakenOver { .. })) => Err(lost(&error)),
            // The producer's events that were in flight after a refused one. A rerun publishes them.
            Err(ClientError::Refused(_)) if self.sent.has_producer() && self.tally.bad > 0 => Ok(false),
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
                if self.sent.has_producer() && self.tally.bad == 0 {
                    self.refused_line = Some(line);
                }
                Ok(self.refuse(line, &error.to_string()))
            }
            Err(ClientError::Disconnected { .. }) => {
                self.patience.wait_for_connection(&self.client).await?;
                self.tally.again += 1;
                self.sent.publish(&self.client, line, event).await.map_err(|error| lost(&error))?;
                Ok(true)
            }
            Err(error) => Err(lost(&error)),
        }
    }

    async fn take_in_the_rest(&mut self) -> Result<(), Failure> {
        while !self.sent.is_empty() {
            let (line, event, receipt) = self.sent.first().await;
            self.take_in(line, event, receipt).await?;
        }
        Ok(())
    }

    /// Reports an unpublished line, and returns whether to continue.
    fn refuse(&mut self, line: u64, message: &str) -> bool {
        self.tally.bad += 1;
        tell(format_args!("error: line {line}: {message}"));
        !self.strict
    }

    /// Prints what the command is still waiting for after an interrupt.
    fn tell_wait(&self) {
        let published = counted(self.tally.published, "event", "events");
        let awaited = match self.sent.len() {
            0 => "the connection to close".to_owned(),
            receipts => counted(receipts as u64, "acknowledgement", "acknowledgements"),
        };
        tell(format_args!("{published} published; waiting for {awaited}; press ctrl-C again to stop immediately"));
    }

    /// Waits briefly for the events in flight, so that the summary counts them.
    async fn take_in_last_receipts(&mut self) {
        let _ = timeout(LAST_RECEIPTS, self.take_in_the_rest()).await;
        self.progress = None;
    }
}

/// Returns the next item once the rate limit allows it. Cancel safe.
async fn next(feed: &mut Feed, pace: &Option<Pace>) -> Option<Item> {
    if let Some(pace) = pace {
        pace.wait().await;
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
    Failure::new("publishing has stopped").because(error).hint(UNKNOWN)
}
