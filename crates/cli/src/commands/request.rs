//! `enroute request`: sends a request and prints the replies.

use crate::connection::{BrokerOption, close_session, connect_before};
use crate::event_text::EventOptions;
use crate::failure::Failure;
use crate::output::{Output, tell};
use crate::runtime::{Interrupts, current_thread};
use crate::values;
use clap::Args;
use enroute_client::{Client, RequestError};
use enroute_filter::Event;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

#[derive(Args)]
pub(crate) struct Options {
    /// The request, as a JSON object such as '{"kind":"quote","symbol":"ACME"}'
    #[arg(value_name = "EVENT")]
    event: String,
    #[command(flatten)]
    broker: BrokerOption,
    #[command(flatten)]
    reading: EventOptions,
    /// Send the request as a whole JSON document, and print the replies as documents
    #[arg(long)]
    document: bool,
    /// Print the replies of all responders instead of only the first
    #[arg(long)]
    all: bool,
    /// How long to wait for replies
    #[arg(long, value_name = "DURATION", value_parser = values::duration, default_value = "5s")]
    timeout: Duration,
}

pub(crate) fn run(options: Options) -> Result<(), Failure> {
    let event = options.reading.read_as(&options.event, options.document)?;
    current_thread(async {
        let mut interrupts = Interrupts::new()?;
        let until = Instant::now() + options.timeout;
        let client = interrupts.interruptible(connect_before(Some(until), options.broker.connect())).await?;
        let result = interrupts.interruptible(print_answers(&client, event, until, &options)).await;
        close_session(&client).await;
        result
    })
}

async fn print_answers(client: &Client, event: Event, until: Instant, options: &Options) -> Result<(), Failure> {
    let mut output = Output::new();
    let (mut count, mut ended) = (0, RequestError::Nobody);
    let failed = |error: &RequestError| Failure::new("the request failed").because(error);
    let asked = timeout_at(until, client.request_all(event)).await;
    let mut answers = asked.map_err(|_| failed(&RequestError::TimedOut))?.map_err(|error| failed(&error.into()))?;
    while options.all || count == 0 {
        match timeout_at(until, answers.next()).await {
            Ok(Ok(Some(answer))) if options.document => output.line(answer.to_document())?,
            Ok(Ok(Some(answer))) => output.line(answer.to_json())?,
            Ok(Ok(None)) => break,
            Ok(Err(error)) => return Err(failed(&error.into())),
            Err(_) => {
                ended = RequestError::TimedOut;
                break;
            }
        }
        output.flush()?;
        count += 1;
    }
    match ended {
        RequestError::TimedOut if count > 0 => {
            tell("warning: timed out before all subscribers had replied");
            Ok(())
        }
        _ if count > 0 => Ok(()),
        RequestError::Nobody => Err(Failure::NoResponders),
        ended => Err(failed(&ended)),
    }
}
