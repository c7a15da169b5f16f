//! `enroute durable`: manages the durable subscriptions of a network.

mod report;

use crate::commands::subscribe::{any_of, within_topics};
use crate::connection::{BrokerOption, close_session, pending_brokers};
use crate::failure::Failure;
use crate::filter_text::Parameters;
use crate::output::{EventFormat, EventLine, Output, tell};
use crate::table::counted;
use crate::values::{self, Position};
use clap::{Args, Subcommand};
use enroute_client::{Client, ClientError, DurableHandle, DurableOptions, Refusal, RejectionKind, Subscribed};
use enroute_filter::Filter;
use enroute_types::TABLE_SUBSCRIPTION_PREFIX;
use std::time::Duration;

#[derive(Subcommand)]
pub(crate) enum DurableCommand {
    /// List the durable subscriptions of all core brokers, with their backlogs
    ///
    /// The exit code is 1 if a broker could not be asked. A leaf broker's subscriptions are listed only at that leaf.
    List {
        /// Print one JSON object instead of a table
        #[arg(long)]
        json: bool,
        /// List only the subscriptions of the connected broker
        #[arg(long)]
        local: bool,
        #[command(flatten)]
        broker: BrokerOption,
    },
    /// Create a durable subscription without consuming it
    Create(Create),
    /// Show a subscription's home, filter, options and backlog
    Show {
        #[command(flatten)]
        target: Target,
        /// Print one JSON object
        #[arg(long)]
        json: bool,
    },
    /// Change a subscription's filter or delivery options
    Update(Update),
    /// Move a subscription to another position, to skip events or to receive them again
    Seek {
        #[command(flatten)]
        target: Target,
        /// The next event to deliver: start, end, 2h (ago), 2026-12-24 (UTC), 2026-12-24T08:00+01:00 or an event id
        #[arg(value_name = "POSITION", value_parser = values::position)]
        position: Position,
        /// Disconnect attached consumers instead of refusing
        #[arg(long)]
        force: bool,
    },
    /// Print the oldest unacknowledged events without consuming them
    Peek {
        #[command(flatten)]
        target: Target,
        /// Maximum number of events to print, up to 1000
        #[arg(long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=1000))]
        count: u32,
        /// Print ids and payloads too, as `sub --full` does
        #[arg(long)]
        full: bool,
        /// Print whole JSON documents, as `sub --document` does
        #[arg(long)]
        document: bool,
    },
    /// Discard a subscription's backlog, and keep the subscription
    Purge {
        #[command(flatten)]
        target: Target,
        /// Discard its dead letters instead, and keep its backlog
        #[arg(long)]
        dead_letters: bool,
    },
    /// Append a subscription's dead letters to its backlog
    Redeliver(Target),
    /// Delete a subscription with its backlog and its dead letters, and disconnect its consumers
    Delete(Target),
}

#[derive(Args)]
pub(crate) struct Target {
    /// The subscription's name
    #[arg(value_name = "NAME")]
    name: String,
    /// Use the connected broker without looking for the subscription's home
    #[arg(long)]
    here: bool,
    #[command(flatten)]
    broker: BrokerOption,
}

#[derive(Args)]
pub(crate) struct Create {
    #[command(flatten)]
    target: Target,
    /// Store the events that match this filter, or any of several. Optional with --topic
    #[arg(value_name = "FILTER", required_unless_present = "topics")]
    filters: Vec<String>,
    /// Store only the messages of this MQTT topic filter, such as 'home/+/celsius' or 'home/#'. Repeatable
    #[arg(long = "topic", value_name = "PATTERN")]
    topics: Vec<String>,
    #[command(flatten)]
    parameters: Parameters,
    /// The first event: start, end, 2h (ago), 2026-12-24 (UTC), 2026-12-24T08:00+01:00 or an event id [default: end]
    #[arg(long, value_name = "POSITION", value_parser = values::position)]
    from: Option<Position>,
    #[command(flatten)]
    delivery: DeliveryOptions,
    /// If the subscription exists, apply the given filter, options and position to it, even if that discards events
    #[arg(long)]
    force: bool,
}

#[derive(Args)]
pub(crate) struct Update {
    #[command(flatten)]
    target: Target,
    /// The new filter. With several, the subscription stores the events that match any
    #[arg(value_name = "FILTER")]
    filters: Vec<String>,
    /// Make this MQTT topic filter the new filter. With FILTER too, a message must match both. Repeatable
    #[arg(long = "topic", value_name = "PATTERN")]
    topics: Vec<String>,
    #[command(flatten)]
    parameters: Parameters,
    #[command(flatten)]
    delivery: DeliveryOptions,
    /// Remove the ordering key
    #[arg(long, conflicts_with = "key")]
    no_key: bool,
    /// Change the filter or key even if that discards waiting events or affects attached consumers
    #[arg(long)]
    force: bool,
}

#[derive(Args)]
pub(crate) struct DeliveryOptions {
    /// Ordering key for shared consumers: events with the same value of this attribute are delivered one at a time
    #[arg(long, value_name = "ATTR", value_parser = values::attribute)]
    key: Option<String>,
    /// Failed delivery attempts after which an event becomes a dead letter. A new subscription allows 16
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..))]
    max_attempts: Option<u8>,
    /// Delay before the first redelivery, which doubles with each attempt. A new subscription waits 100ms
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    backoff: Option<Duration>,
    /// Longest delay before a redelivery. A new subscription waits at most 60s
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    max_backoff: Option<Duration>,
}

impl DeliveryOptions {
    pub(crate) fn options(&self) -> Result<DurableOptions, Failure> {
        if self.backoff.zip(self.max_backoff).is_some_and(|(first, longest)| first > longest) {
            return Err(Failure::usage("--backoff is longer than --max-backoff"));
        }
        let mut options = DurableOptions::default();
        options.key = self.key.as_deref().map(Into::into);
        options.max_attempts = self.max_attempts;
        options.backoff = self.backoff;
        options.max_backoff = self.max_backoff;
        Ok(options)
    }
}

pub(crate) fn run(command: DurableCommand) -> Result<(), Failure> {
    match command {
        DurableCommand::List { json, local, broker } => {
            broker.with_client(async |client| report::list(client, local, json).await)
        }
        DurableCommand::Create(options) => create(&options),
        DurableCommand::Show { target, json } => target.run(async |handle| {
            let info = handle.show().await.map_err(|error| target.failed("show", &error))?;
            report::show(&info, handle.client().connection().borrow().broker_name(), json)
        }),
        DurableCommand::Update(options) => update(&options),
        DurableCommand::Seek { target, position, force } => target.run(async |handle| {
            let before = backlog(&handle).await;
            let handle = handle.force(force);
            handle.seek(position.start()).await.map_err(|error| target.failed("seek", &error))?;
            tell(format_args!("moved '{}' to the new position", target.name));
            match position {
                Position::End => report_discarded(&target.name, before),
                _ => report_shrunk(&handle, before).await,
            }
            Ok(())
        }),
        DurableCommand::Peek { target, count, full, document } => {
            target.run(async |handle| peek(&target, handle, count, EventFormat { full, age: false, document }).await)
        }
        DurableCommand::Purge { target, dead_letters: true } => target.run(async |handle| {
            let events = handle.purge_dead_letters().await;
            let events = events.map_err(|error| target.failed("purge the dead letters of", &error))?;
            report_discarded_letters(&target.name, events);
            Ok(())
        }),
        DurableCommand::Purge { target, dead_letters: false } => target.run(async |handle| {
            let events = handle.purge().await.map_err(|error| target.failed("purge", &error))?;
            report_discarded(&target.name, Some(events));
            Ok(())
        }),
        DurableCommand::Redeliver(target) => target.run(async |handle| {
            let events = handle.redeliver_dead_letters().await;
            let events = events.map_err(|error| target.failed("redeliver the dead letters of", &error))?;
            tell(format_args!("redelivering {} of '{}'", counted(events, "dead letter", "dead letters"), target.name));
            Ok(())
        }),
        DurableCommand::Delete(target) => target.broker.with_client(async |client| delete(&target, client).await),
    }
}

/// Of two homes, this takes the connected broker.
async fn delete(target: &Target, client: &Client) -> Result<(), Failure> {
    let local = open(client, &target.name, true).await?;
    let mut before = local.show().await.ok();
    if before.is_none()
        && !target.here
        && let Ok(home) = client.durable_handle(&target.name).await
    {
        before = home.show().await.ok();
    }
    let deleted = if target.here { local.delete().await } else { client.delete_durable(&target.name).await };
    deleted.map_err(|error| target.failed("delete", &error))?;
    tell(format_args!("deleted '{}'", target.name));
    report_discarded(&target.name, before.as_ref().map(|info| info.waiting));
    if let Some(letters @ 1..) = before.map(|info| info.dead_letters) {
        report_discarded_letters(&target.name, letters);
    }
    if let Some(table) = target.name.strip_prefix(TABLE_SUBSCRIPTION_PREFIX) {
        tell(format_args!("discarded the stored rows of the table '{table}'"));
    }
    Ok(())
}

/// The number of waiting events, if the client may see it.
async fn backlog(handle: &DurableHandle) -> Option<u64> {
    handle.show().await.ok().map(|info| info.waiting)
}

fn report_discarded(name: &str, events: Option<u64>) {
    if let Some(events) = events {
        tell(format_args!("discarded {} of '{name}'", counted(events, "event", "events")));
    }
}

fn report_discarded_letters(name: &str, letters: u64) {
    tell(format_args!("discarded {} of '{name}'", counted(letters, "dead letter", "dead letters")));
}

/// Publishers and consumers change the backlog too, so this gives both sizes instead of their difference.
async fn report_shrunk(handle: &DurableHandle, before: Option<u64>) {
    if let Some(before) = before
        && let Some(after) = backlog(handle).await
        && after < before
    {
        let events = counted(before, "event", "events");
        tell(format_args!("the backlog of '{}' had {events}, and now has {after}", handle.name()));
    }
}

fn create(create: &Create) -> Result<(), Failure> {
    let Create { target, from, force, .. } = create;
    if values::name(&target.name).map_err(Failure::usage)? != target.name {
        return Err(Failure::usage("a name must not start or end with a space"));
    }
    let filters = within_topics(create.parameters.parse_all(&create.filters)?, &create.topics)?;
    let filter = any_of(&filters)?.unwrap_or_else(Filter::never);
    let options = create.delivery.options()?;
    target.run(async |handle| {
        let failed = |error| target.failed("create", &error);
        let name = &target.name;
        let before = backlog(&handle).await;
        let exists = before.is_some();
        if exists && *force {
            let handle = handle.force(true);
            let subscribed = handle.update(Some(filter), options).await.map_err(failed)?;
            if let Some(position) = from {
                handle.seek(position.start()).await.map_err(failed)?;
            }
            report_done(&handle, &format!("updated '{name}'"), &subscribed);
            report_shrunk(&handle, before).await;
            return Ok(());
        }
        let start = from.map(Position::start).unwrap_or_default();
        let subscribed = handle.create(filter, start, options).await.map_err(failed)?;
        let done = match (exists, from) {
            (false, _) => format!("created '{name}' at broker {}", handle.client().broker()),
            (true, None) => format!("'{name}' already exists with this filter and these options"),
            (true, Some(_)) => {
                format!("'{name}' already exists and keeps its position; `enroute durable seek` moves it")
            }
        };
        report_done(&handle, &done, &subscribed);
        Ok(())
    })
}

fn update(update: &Update) -> Result<(), Failure> {
    let filter = any_of(&within_topics(update.parameters.parse_all(&update.filters)?, &update.topics)?)?;
    let mut options = update.delivery.options()?;
    if update.no_key {
        options.key = Some("".into());
    }
    if filter.is_none() {
        if options == DurableOptions::default() {
            let hint = "give a filter, --topic, --key, --no-key, --max-attempts, --backoff or --max-backoff";
            return Err(Failure::usage("there is nothing to update").hint(hint));
        } else if update.force && options.key.is_none() {
            return Err(Failure::usage("--force has no effect without a filter, --key or --no-key"));
        } else if !update.parameters.is_empty() {
            return Err(Failure::usage("--set has no effect without a filter"));
        }
    }
    update.target.run(async |handle| {
        let handle = handle.force(update.force);
        let before = if update.force { backlog(&handle).await } else { None };
        let subscribed =
            handle.update(filter, options).await.map_err(|error| update.target.failed("update", &error))?;
        report_done(&handle, &format!("updated '{}'", handle.name()), &subscribed);
        report_shrunk(&handle, before).await;
        Ok(())
    })
}

async fn peek(target: &Target, handle: DurableHandle, count: u32, format: EventFormat) -> Result<(), Failure> {
    let events = handle.peek(count).await.map_err(|error| target.failed("peek at", &error))?;
    let (mut output, names) = (Output::new(), [handle.name().into()]);
    for waiting in &events {
        output.line(format.text(&EventLine {
            id: waiting.id,
            event: &waiting.event,
            subscriptions: &names,
            matched: &waiting.matched,
            tries: 0,
            published: None,
        }))?;
    }
    output.flush()?;
    if events.len() < count as usize
        && let Ok(info) = handle.show().await
        && info.waiting > events.len() as u64
    {
        tell(format_args!(
            "showing {} of {} waiting events; one reply holds at most 1 MiB",
            events.len(),
            info.waiting
        ));
    }
    Ok(())
}

pub(crate) fn report_done(handle: &DurableHandle, done: &str, subscribed: &Subscribed) {
    tell(done);
    if let Some(pending) = pending_brokers(subscribed, handle.client().broker()) {
        tell(format_args!("the filter is not active everywhere yet: {pending}"));
    }
}

impl Target {
    /// Runs an operation at the subscription's home.
    fn run(&self, operation: impl AsyncFnOnce(DurableHandle) -> Result<(), Failure>) -> Result<(), Failure> {
        self.broker.with_client(async |client| {
            let handle = open(client, &self.name, self.here).await?;
            let home = handle.client().clone();
            let result = operation(handle).await;
            close_session(&home).await;
            result
        })
    }

    fn failed(&self, verb: &str, error: &ClientError) -> Failure {
        refused(format!("cannot {verb} '{}'", self.name), error, "--force")
    }
}

/// Finds the home of a subscription, or takes the connected broker if `here` is set.
pub(crate) async fn open(client: &Client, name: &str, here: bool) -> Result<DurableHandle, Failure> {
    let handle = if here { client.durable_handle_here(name).await } else { client.durable_handle(name).await };
    handle.map_err(|error| refused(format!("cannot connect to the home of '{name}'"), &error, "--force"))
}

/// A failed operation on a durable subscription, with a hint. `force` is the option that overrides refusals.
pub(crate) fn refused(what: String, error: &ClientError, force: &str) -> Failure {
    if let ClientError::Refused(Refusal::UnknownName { .. }) = error {
        return Failure::new(format!("{what}: no durable subscription has this name"))
            .hint("`enroute durable list` shows the names, and `enroute durable create` creates a subscription");
    }
    let failure = Failure::new(what).because(error);
    let refusal = match error {
        ClientError::Refused(refusal) => refusal,
        ClientError::Address { .. } | ClientError::Unreachable { .. } => {
            return failure.hint(
                "start the home with --listen 0.0.0.0:PORT, and behind NAT or in a container also with --announce \
                 HOST:PORT; or give its address with --broker",
            );
        }
        _ => return failure,
    };
    let hint = match (refusal, refusal.rejection().map(|rejection| rejection.kind)) {
        (Refusal::SeveralHomes { .. }, _) => {
            "`enroute durable list` shows the homes; choose one with --broker and --here".to_owned()
        }
        (_, Some(RejectionKind::FilterChange)) => {
            format!("check the filter and --key, or add {force} to change them anyway")
        }
        (_, Some(RejectionKind::AlreadyExists)) => {
            "use `enroute durable update`, or add --force to apply this configuration to it".to_owned()
        }
        (_, Some(RejectionKind::HomeUnreachable)) => {
            "wait for the home to return; if it is gone for good, --here uses the connected broker instead".to_owned()
        }
        (_, Some(RejectionKind::InUse)) => {
            "stop its consumers and try again; `seek --force` disconnects them".to_owned()
        }
        _ => return failure,
    };
    failure.hint(hint)
}
