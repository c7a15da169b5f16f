//! `enroute producer`: the producer ids of a broker.

use crate::connection::{BrokerOption, close_session};
use crate::failure::{Context, Failure};
use crate::output::{Output, tell};
use crate::runtime::{Interrupts, current_thread};
use crate::table::printable;
use crate::values;
use clap::{Args, Subcommand};
use enroute_client::{Client, ClientError};
use enroute_types::Refusal;
use serde_json::json;

#[derive(Subcommand)]
pub(crate) enum ProducerCommand {
    /// Show how many events a broker has stored under a producer id
    Show {
        #[command(flatten)]
        target: Target,
        /// Print one JSON object for each broker that has the id
        #[arg(long)]
        json: bool,
    },
    /// Delete a producer id, so that it can be used for a new input. Its events stay in the log
    Delete {
        #[command(flatten)]
        target: Target,
    },
}

#[derive(Args)]
pub(crate) struct Target {
    /// The producer id. With several --broker addresses, it is looked up at each
    #[arg(value_name = "ID", value_parser = values::name)]
    id: String,
    #[command(flatten)]
    broker: BrokerOption,
}

pub(crate) fn run(command: &ProducerCommand) -> Result<(), Failure> {
    current_thread(async { Interrupts::new()?.interruptible(run_at_each_broker(command)).await })
}

async fn run_at_each_broker(command: &ProducerCommand) -> Result<(), Failure> {
    let (ProducerCommand::Show { target, .. } | ProducerCommand::Delete { target }) = command;
    let (mut is_found, mut failure) = (false, None);
    for (_, session) in target.broker.connect_to_each().await {
        let result = async {
            let client = session?;
            let result = run_at(&client, command, &target.id).await;
            close_session(&client).await;
            result
        };
        match result.await {
            Ok(has_id) => is_found |= has_id,
            Err(error) => failure = failure.or(Some(error)),
        }
    }
    match failure {
        Some(failure) => Err(failure),
        None if is_found => Ok(()),
        None => Err(Failure::new(format!("the producer id '{}' was not found", target.id))
            .hint("only the broker that stored its events has it; name that one with --broker")),
    }
}

/// Returns whether the broker has the id.
async fn run_at(client: &Client, command: &ProducerCommand, id: &str) -> Result<bool, Failure> {
    let info = match client.describe_producer(id).await {
        Ok(Some(info)) => info,
        Ok(None) | Err(ClientError::Refused(Refusal::NothingStored)) => return Ok(false),
        Err(error) => return Err(Failure::new(format!("cannot look up the producer id '{id}'")).because(&error)),
    };
    let (broker, events) = (client.broker().to_string(), info.last);
    let digest = info.digest.map(|digest| format!("{digest:016x}"));
    let mut output = Output::new();
    match command {
        ProducerCommand::Show { json: true, .. } => {
            output.json(&json!({ "id": id, "broker": broker, "events": events, "digest": digest }))?;
        }
        ProducerCommand::Show { json: false, .. } => {
            let (id, digest) = (printable(id), digest.as_deref().unwrap_or("unknown"));
            output.line(format_args!("id      {id}\nbroker  {broker}\nevents  {events}\ndigest  {digest}"))?;
        }
        ProducerCommand::Delete { .. } => {
            client.delete_producer(id).await.context(format!("cannot delete the producer id '{id}'"))?;
            tell(format_args!("deleted the producer id '{id}' at broker {broker}"));
        }
    }
    output.flush().map(|()| true)
}
