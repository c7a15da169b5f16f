//! `enroute pub`: publish what stands in a file or comes through a pipe.

mod feed;
mod numbers;
mod objects;
mod pace;
mod patience;
mod preamble;
mod records;
mod rows;
mod sent;
mod table;
mod tally;
mod unreadable;

use crate::arguments;
use crate::connection::{BrokerOption, advertise_all, say_goodbye, tell_notices};
use crate::failure::Failure;
use crate::filter_text::Parameters;
use crate::input::Source;
use crate::output::{Progress, tell};
use crate::runtime::{Interrupts, this_thread};
use crate::table::counted;
use clap::Args;
use enroute_broker::{Mode, Receipt, Refusal};
use enroute_client::{Client, ClientError};
use enroute_filter::{Event, Filter, JsonReader};
use feed::{Feed, Item, Manner};
use pace::Pace;
use patience::Patience;
use records::Format;
use sent::Sent;
use std::future::pending;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use tally::Tally;
use tokio::time::timeout;

/// How long receipts are waited for when the rest has been cut short.
const LAST_RECEIPTS: Duration = Duration::from_secs(2);

const UNKNOWN: &str = "what had no receipt yet may or may not have been published";

/// The options.
#[derive(Args)]
pub(crate) struct Options {
    /// JSON objects (a line each, over several lines, or in an array), CSV or TSV with a header; none or - is standard input
    ///
    /// Plain or gzip, in UTF-8 or UTF-16, of any size; one event may have 16 MiB of text. The columns of a table are numbers, true and
    /// false, or text, as all of their cells say; where the table comes through a pipe, as its first rows say.
    #[arg(value_name = "FILE")]
    file: Option<PathBuf>,
    /// Read FILE as this, whatever it looks like
    #[arg(long, value_name = "FORMAT")]
    format: Option<Format>,
    /// What stands before the decimals of a table's numbers; separators of thousands are read then [default: judged by the content]
    #[arg(long, value_enum, value_name = "SIGN")]
    decimal: Option<numbers::Decimal>,
    #[command(flatten)]
    broker: BrokerOption,
    /// Read this attribute as a time (RFC 3339, or seconds or thousandths since 1970); repeatable
    #[arg(long = "time", value_name = "ATTR")]
    times: Vec<String>,
    /// Send each event's text along as its payload
    #[arg(long)]
    payload: bool,
    /// Stop at the first bad line instead of reporting it and going on; odd values, such as arrays, make a line bad
    #[arg(long)]
    strict: bool,
    /// Every subscriber gets each event exactly once and in order, whatever links and brokers fail on the way
    #[arg(long)]
    reliable: bool,
    /// As --reliable, also if the publisher's broker fails: each event counts as published when it is stored there. Without --as,
    /// the events that were under way when it failed may come twice
    #[arg(long, conflicts_with = "reliable")]
    durable: bool,
    /// Publish under this name: started again with the same input, go on behind the last event that the broker has. Stops at the first bad
    /// line
    #[arg(long = "as", value_name = "NAME", requires = "durable", value_parser = arguments::name)]
    name: Option<String>,
    /// Publish at most this many events a second
    #[arg(long, value_name = "N", value_parser = arguments::positive)]
    rate: Option<f64>,
    /// Advertise first that what is published matches this filter; repeatable. Without it anything may be published
    #[arg(long, value_name = "FILTER")]
    advertise: Vec<String>,
    #[command(flatten)]
    parameters: Parameters,
}

/// One run of the command.
struct Publisher {
    client: Client,
    feed: Feed,
    /// Events at the beginning that the broker has already.
    known: u64,
    strict: bool,
    /// When the next event may go; none if it always may.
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
    let source = Source::open(options.file.as_deref())?;
    let patience = Patience::new(source.is_file());
    let feed = Feed::start(source, manner)?;
    this_thread(async {
        let mut interrupts = Interrupts::new()?;
        let client = interrupts.cut_short(connect(&options.broker, filters)).await?;
        let named = match options.name {
            Some(name) => Some(interrupts.cut_short(begin(&client, &name)).await?),
            None => None,
        };
        let mut publisher = Publisher {
            client: client.clone(),
            feed,
            known: named.as_ref().map_or(0, enroute_client::Publisher::last),
            // A later start goes on with the bad line, when that is right.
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
            // Who is told that nothing can be read need not be told how much was.
            if publisher.tally.published > 0 || !matches!(result, Err(Failure::Problem(_))) {
                publisher.tally.tell(mode, started.elapsed());
            }
            say_goodbye(&client).await;
            Ok(())
        };
        // What has come of the work stays so, however soon this ends.
        let _ = interrupts.cut_short(finish).await;
        match result {
            Ok(()) if publisher.tally.bad > 0 => Err(Failure::Reported),
            other => other,
        }
    })
}

/// A session that has made its advertisements.
async fn connect(broker: &BrokerOption, filters: Vec<Filter>) -> Result<Client, Failure> {
    let client = broker.connect_for_good().await?;
    advertise_all(&client, filters).await?;
    Ok(client)
}

/// Takes the publisher's name, and says where it goes on.
async fn begin(client: &Client, name: &str) -> Result<enroute_client::Publisher, Failure> {
    let publisher = client.publisher(name).await;
    let publisher = publisher.map_err(|error| Failure::new(format!("cannot publish as '{name}'")).because(&error))?;
    if publisher.last() > 0 {
        tell(format_args!(
            "the broker has {} of '{name}': going on behind",
            counted(publisher.last(), "event", "events")
        ));
    }
    Ok(publisher)
}

impl Publisher {
    /// Publishes all there is; receipts are taken in while later events are already on their way.
    async fn publish_all(&mut self) -> Result<(), Failure> {
        let mut more = true;
        while more || !self.sent.is_empty() {
            tokio::select! {
                // What has failed is published again before anything new.
                biased;
                (line, event, receipt) = self.sent.first() => more &= self.take_in(line, event, receipt).await?,
                item = next(&mut self.feed, &self.pace), if more && self.sent.has_room() => match item {
                    None => more = false,
                    Some(item) => more = self.publish_with_what_is_here(item).await?,
                },
            }
        }
        match self.known {
            0 => Ok(()),
            _ => Err(Failure::new("nothing is published: the broker has more events of this name than the input has")
                .hint("--as goes on with the same input; take another name for another one")),
        }
    }

    /// Publishes an item, and if nothing says when, those that have been read with it; whether to go on.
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

    /// Publishes an item; whether to go on.
    async fn publish(&mut self, item: Item) -> Result<bool, Failure> {
        match item {
            Item::Event { .. } if self.known > 0 => {
                self.known -= 1;
                Ok(true)
            }
            Item::Event { line, event, arrays, left_out } => {
                self.pace.as_mut().map(Pace::advance);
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

    /// Takes in what became of an event; whether to go on. One that was lost with its connection is published again on the next.
    async fn take_in(
        &mut self,
        line: u64,
        event: Event,
        receipt: Result<Receipt, ClientError>,
    ) -> Result<bool, Failure> {
        match receipt {
            Ok(receipt) => {
                self.tally.add(&receipt);
                self.progress.iter().for_each(Progress::advance);
                self.patience.renew();
                Ok(true)
            }
            Err(error @ ClientError::Refused(Refusal::TakenOver { .. })) => Err(lost(&error)),
            // It would be the same with all that follow.
            Err(error @ ClientError::Refused(Refusal::NothingStored | Refusal::StorageFailed { .. })) => {
                Err(Failure::new(format!("publishing has stopped at line {line}")).because(&error))
            }
            Err(error @ (ClientError::Refused(_) | ClientError::Unsendable(_))) => {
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

    /// Reports a line that is not published; whether to go on.
    fn refuse(&mut self, line: u64, message: &str) -> bool {
        self.tally.bad += 1;
        tell(format_args!("error: line {line}: {message}"));
        !self.strict
    }

    /// Says what is still waited for after an interrupt.
    fn tell_wait(&self) {
        let published = counted(self.tally.published, "event", "events");
        let awaited = match self.sent.len() {
            0 => "the end of the session".to_owned(),
            receipts => counted(receipts as u64, "receipt", "receipts"),
        };
        tell(format_args!("{published} published; waiting for {awaited}; press ctrl-C again to stop at once"));
    }

    /// What was on its way when something cut the rest short is counted too.
    async fn take_in_last_receipts(&mut self) {
        let _ = timeout(LAST_RECEIPTS, self.take_in_the_rest()).await;
        self.progress = None;
    }
}

/// The next item, when its time has come. Cancelling the wait changes nothing.
async fn next(feed: &mut Feed, pace: &Option<Pace>) -> Option<Item> {
    if let Some(pace) = pace {
        pace.wait().await;
    }
    feed.next().await
}

fn lost(error: &ClientError) -> Failure {
    Failure::new("publishing has stopped").because(error).hint(UNKNOWN)
}
