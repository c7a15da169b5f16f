//! `enroute fleet`: the roster of a network's brokers.

mod waiting;

use crate::clock::unix_seconds;
use crate::connection::BrokerOption;
use crate::failure::{Context, Failure};
use crate::output::{Output, tell};
use crate::table::{Table, count, counted, span};
use clap::Subcommand;
use enroute_client::{Client, FleetBroker, FleetInvitation, Presence};
use serde_json::json;
use std::collections::BTreeMap;

#[derive(Subcommand)]
pub(crate) enum FleetCommand {
    #[cfg(feature = "gateway")]
    #[command(flatten)]
    Provision(super::provision::ProvisionCommand),
    /// List all brokers: whether each is online, and a site's invitation, last refusal and backlog
    List {
        /// Print one JSON object
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        broker: BrokerOption,
    },
    /// Declare that an absent broker will not return. Frees its sessions and names, and reports the commands for it
    Retire {
        /// The name, broker id or peer id of the absent broker
        #[arg(value_name = "NAME")]
        absent: String,
        #[command(flatten)]
        broker: BrokerOption,
    },
}

pub(crate) fn run(command: &FleetCommand) -> Result<(), Failure> {
    match command {
        #[cfg(feature = "gateway")]
        FleetCommand::Provision(command) => super::provision::run(command),
        FleetCommand::List { json, broker } => broker.with_client(async |client| list(client, *json).await),
        FleetCommand::Retire { absent, broker } => broker.with_client(async |client| retire(client, absent).await),
    }
}

async fn list(client: &Client, json: bool) -> Result<(), Failure> {
    let mut brokers = client.fleet().await.context("cannot list the brokers")?;
    brokers.sort_by(|a, b| a.name.cmp(&b.name));
    let mut output = Output::new();
    if json {
        output.json(&json!({ "brokers": brokers }))?;
    } else {
        let now = unix_seconds();
        output.line(table(&brokers, now))?;
        let refusals = refusals(&brokers, now);
        if !refusals.is_empty() {
            output.line(format_args!("\n{refusals}"))?;
        }
    }
    output.flush()
}

/// Returns a function that gives the name of a broker id, or else that id.
fn labels(brokers: &[FleetBroker]) -> impl Fn(&String) -> String {
    let names: BTreeMap<_, _> = brokers.iter().filter(|it| !it.name.is_empty()).map(|it| (&it.id, &it.name)).collect();
    move |id| names.get(id).map_or(id, |name| *name).clone()
}

/// Formats a time in seconds since 1970: `in 3 d`, or `5 h ago`.
fn relative(time: u64, now: u64) -> String {
    time.checked_sub(now)
        .filter(|left| *left > 0)
        .map_or_else(|| span(now - time) + " ago", |left| format!("in {}", span(left)))
}

fn rights(invitation: &FleetInvitation) -> String {
    match [&invitation.publish, &invitation.subscribe].map(|filter| filter.as_deref().unwrap_or("all")) {
        [publish, subscribe] if publish == subscribe => publish.to_owned(),
        [publish, subscribe] => format!("publish {publish}; subscribe {subscribe}"),
    }
}

fn notes(broker: &FleetBroker, now: u64) -> String {
    let subscriptions = broker.durable_subscriptions.filter(|count| *count > 0);
    let renewal = broker.invitation.as_ref().and_then(|it| it.renewed_until);
    let notes = [
        broker.has_duplicate_key.then(|| "duplicate key".to_owned()),
        broker.is_drained.then(|| "drained".to_owned()),
        subscriptions.map(|count| counted(count, "durable subscription", "durable subscriptions")),
        renewal.map(|until| format!("has a renewal waiting that expires {}", relative(until, now))),
    ];
    notes.into_iter().flatten().collect::<Vec<_>>().join(", ")
}

/// The table of all brokers. An open network has no columns for invitations.
fn table(brokers: &[FleetBroker], now: u64) -> Table {
    let (label, has_standing) = (labels(brokers), brokers.iter().any(|it| it.standing.is_some()));
    let admission: &[&str] = if has_standing { &["standing", "expires", "rights"] } else { &[] };
    let mut table =
        Table::new(&[&["name", "id", "hub", "state", "absent", "backlog"], admission, &["peer id", "notes"]].concat());
    for broker in brokers {
        let invitation = broker.invitation.as_ref();
        let presence = [
            Some(broker.name.clone()),
            Some(broker.id.clone()),
            broker.hub.as_ref().map(&label),
            Some(broker.state.to_string()),
            broker.absent_seconds.map(span),
            broker.backlog.map(count),
        ];
        let admission = [
            broker.standing.map(|it| it.to_string()),
            invitation.map(|it| relative(it.expires_at, now)),
            invitation.map(rights),
        ];
        let cells = presence.into_iter().chain(admission.into_iter().filter(|_| has_standing));
        let cells = cells.chain([broker.peer_id.clone(), Some(notes(broker, now))]);
        table.row(cells.map(|cell| cell.unwrap_or_else(|| "-".into())));
    }
    table
}

/// The last refusal of each broker that is absent and not retired.
fn refusals(brokers: &[FleetBroker], now: u64) -> Table {
    let (label, mut table) = (labels(brokers), Table::new(&["name", "last refused", "by", "reason"]));
    for broker in brokers.iter().filter(|it| !matches!(it.state, Presence::Online | Presence::Retired)) {
        if let Some(refusal) = &broker.last_refusal {
            table.row([
                label(&broker.id),
                relative(refusal.at.min(now), now),
                label(&refusal.hub),
                refusal.reason.clone(),
            ]);
        }
    }
    table
}

async fn retire(client: &Client, broker: &str) -> Result<(), Failure> {
    let retired = client.retire_broker(broker).await.context(format!("cannot retire '{broker}'"))?;
    let outcome = match retired.is_drained {
        true => "it was drained, so subscribers get no gap",
        false => "its last events may not have arrived, so the subscribers that could receive them get a gap",
    };
    tell(format_args!("retired broker {}; {outcome}", retired.id));
    if retired.hub.is_some() {
        tell(waiting::report(client, &retired).await);
    }
    Ok(())
}
