//! `enroute fleet`: the roster of a network's brokers, and the operation of its sites and hubs.

mod apply;
mod hand_over;
mod waiting;

use crate::clock::unix_seconds;
use crate::connection::BrokerOption;
use crate::failure::{Context, Failure};
use crate::output::{Output, tell};
use crate::table::{Table, count, counted, span};
use clap::Subcommand;
use enroute_client::{Client, ClientError, FleetBroker, FleetInvitation, Presence, SiteReport};
use enroute_types::RejectionKind;
use enroute_types::diagnostics::name_brokers;
use serde_json::json;
use std::collections::BTreeMap;

#[derive(Subcommand)]
pub(crate) enum FleetCommand {
    #[cfg(feature = "gateway")]
    #[command(flatten)]
    Provision(super::provision::ProvisionCommand),
    /// List all brokers: whether each is online, and a site's health, last event, backlog, version and invitation
    List {
        /// Print one JSON object
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        broker: BrokerOption,
    },
    /// Hand the output of `fleet update` or `network renew` to the fleet. An absent site gets its part on its return
    Apply(apply::Options),
    /// List the durable events that wait for an absent site
    Waiting(waiting::Options),
    /// Upload the durable events of a stopped hub to the other hubs, so that it can be retired without a loss
    HandOver(hand_over::Options),
    /// Declare that an absent broker will not return. Frees its sessions and names, and reports the commands for it
    Retire {
        /// The name, broker id or peer id of the absent broker
        #[arg(value_name = "NAME")]
        absent: String,
        /// Also retire a hub that has not been handed over. Its durable events and stored subscriptions are then lost
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        broker: BrokerOption,
    },
}

pub(crate) fn run(command: &FleetCommand) -> Result<(), Failure> {
    match command {
        #[cfg(feature = "gateway")]
        FleetCommand::Provision(command) => super::provision::run(command),
        FleetCommand::List { json, broker } => broker.with_client(async |client| list(client, *json).await),
        FleetCommand::Apply(options) => apply::run(options),
        FleetCommand::Waiting(options) => waiting::run(options),
        FleetCommand::HandOver(options) => hand_over::run(options),
        FleetCommand::Retire { absent, force, broker } => {
            broker.with_client(async |client| retire(client, absent, *force).await)
        }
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
        broker.has_pending_hubs.then(|| "new hubs pending".to_owned()),
    ];
    notes.into_iter().flatten().collect::<Vec<_>>().join(", ")
}

/// A site's health, with its problems.
fn health(SiteReport { health, problems, .. }: &SiteReport) -> Option<String> {
    health
        .as_ref()
        .map(|health| if problems.is_empty() { health.clone() } else { format!("{health}: {}", problems.join(", ")) })
}

/// The table of all brokers. It has the columns for reports, archives and invitations only if the network has those.
fn table(brokers: &[FleetBroker], now: u64) -> Table {
    type Cell<'a> = &'a dyn Fn(&FleetBroker) -> Option<String>;
    let label = labels(brokers);
    let has_reports = brokers.iter().any(|it| it.report.version.is_some());
    let has_events = has_reports || brokers.iter().any(|it| it.last_event_seconds.is_some());
    let has_standing = brokers.iter().any(|it| it.standing.is_some());
    let columns: [(&str, bool, Cell<'_>); 14] = [
        ("name", true, &|it| Some(it.name.clone())),
        ("id", true, &|it| Some(it.id.clone())),
        ("hub", true, &|it| it.hub.as_ref().map(&label)),
        ("state", true, &|it| Some(it.state.to_string())),
        ("absent", true, &|it| it.absent_seconds.map(span)),
        ("backlog", true, &|it| it.backlog.map(count)),
        ("last event", has_events, &|it| it.last_event_seconds.map(|seconds| span(seconds) + " ago")),
        ("health", has_reports, &|it| health(&it.report)),
        ("version", has_reports, &|it| it.report.version.clone()),
        ("standing", has_standing, &|it| it.standing.map(|standing| standing.to_string())),
        ("expires", has_standing, &|it| it.invitation.as_ref().map(|terms| relative(terms.expires_at, now))),
        ("rights", has_standing, &|it| it.invitation.as_ref().map(rights)),
        ("peer id", true, &|it| it.peer_id.clone()),
        ("notes", true, &|it| Some(notes(it, now))),
    ];
    let shown = || columns.iter().filter(|(_, is_shown, _)| *is_shown);
    let mut table = Table::new(&Vec::from_iter(shown().map(|(heading, ..)| *heading)));
    for broker in brokers {
        table.row(shown().map(|(.., cell)| cell(broker).unwrap_or_else(|| "-".into())));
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

async fn retire(client: &Client, broker: &str, force: bool) -> Result<(), Failure> {
    let result = if force { client.force_retire_broker(broker).await } else { client.retire_broker(broker).await };
    let retired = result.map_err(|error| {
        let failure = Failure::new(format!("cannot retire '{broker}'")).because(&error);
        match error {
            ClientError::Refused(refusal)
                if refusal.rejection().is_some_and(|it| it.kind == RejectionKind::WouldDiscard) =>
            {
                failure.hint("--force retires it anyway, which is right if its disk is lost")
            }
            _ => failure,
        }
    })?;
    let is_site = retired.invitation.as_ref().is_some_and(|it| it.subscribe.is_some() || it.team.is_some())
        || retired.hub.is_some() && retired.invitation.is_none();
    let outcome = match retired.is_drained {
        _ if force && retired.hub.is_none() => "the events and subscriptions that only it had are lost",
        true => "it was drained, so subscribers get no gap",
        false => "its last events may not have arrived, so the subscribers that could receive them get a gap",
    };
    tell(format_args!("retired broker {}; {outcome}", name_brokers(&retired.id, |_| Some(&retired.name))));
    if is_site {
        tell(waiting::report(client, &retired).await);
    }
    Ok(())
}
