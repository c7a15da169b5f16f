//! `enroute fleet`: the roster of a network's brokers.

use crate::connection::{BrokerOption, close_session};
use crate::failure::{Context, Failure};
use crate::output::{Output, tell};
use crate::runtime::{Interrupts, current_thread};
use crate::table::{Table, counted, span};
use clap::Subcommand;
use enroute_client::{Client, FleetBroker};
use serde_json::json;
use std::collections::BTreeMap;

#[derive(Subcommand)]
pub(crate) enum FleetCommand {
    /// List all brokers, and whether each is online, asleep, overdue or retired
    List {
        /// Print one JSON object
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        broker: BrokerOption,
    },
    /// Declare that an absent broker will not return, which frees its sessions and names
    Retire {
        /// The name, broker id or peer id of the absent broker
        #[arg(value_name = "NAME")]
        absent: String,
        #[command(flatten)]
        broker: BrokerOption,
    },
}

pub(crate) fn run(command: &FleetCommand) -> Result<(), Failure> {
    let (FleetCommand::List { broker, .. } | FleetCommand::Retire { broker, .. }) = command;
    let work = async {
        let client = broker.connect().await?;
        let result = match command {
            FleetCommand::List { json, .. } => list(&client, *json).await,
            FleetCommand::Retire { absent, .. } => retire(&client, absent).await,
        };
        close_session(&client).await;
        result
    };
    current_thread(async { Interrupts::new()?.interruptible(work).await })
}

async fn list(client: &Client, json: bool) -> Result<(), Failure> {
    let mut brokers = client.fleet().await.context("cannot list the brokers")?;
    brokers.sort_by(|a, b| a.name.cmp(&b.name));
    let mut output = Output::new();
    if json {
        output.json(&json!({ "brokers": brokers }))?;
    } else {
        output.line(table(&brokers))?;
    }
    output.flush()
}

fn table(brokers: &[FleetBroker]) -> Table {
    let names: BTreeMap<_, _> = brokers.iter().filter(|it| !it.name.is_empty()).map(|it| (&it.id, &it.name)).collect();
    let mut table = Table::new(&["name", "id", "hub", "state", "absent", "notes"]);
    for broker in brokers {
        let hub = broker.hub.as_ref().map(|hub| names.get(hub).copied().unwrap_or(hub).clone());
        let subscriptions = broker.durable_subscriptions.filter(|count| *count > 0);
        let notes = [
            broker.has_duplicate_key.then(|| "duplicate key".to_owned()),
            broker.is_drained.then(|| "drained".to_owned()),
            subscriptions.map(|count| counted(count, "durable subscription", "durable subscriptions")),
        ];
        table.row([
            broker.name.clone(),
            broker.id.clone(),
            hub.unwrap_or_else(|| "-".into()),
            broker.state.to_string(),
            broker.absent_seconds.map_or_else(|| "-".into(), span),
            notes.into_iter().flatten().collect::<Vec<_>>().join(", "),
        ]);
    }
    table
}

async fn retire(client: &Client, broker: &str) -> Result<(), Failure> {
    let retired = client.retire_broker(broker).await.context(format!("cannot retire '{broker}'"))?;
    let outcome = match retired.is_drained {
        true => "it was drained, so subscribers get no gap",
        false => "its last events may not have arrived, so subscribers get a gap",
    };
    tell(format_args!("retired broker {}; {outcome}", retired.id));
    Ok(())
}
