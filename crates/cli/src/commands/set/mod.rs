//! `enroute set`: edits and inspects the filters of a filter set.

mod input;

use crate::commands::durable::{DeliveryOptions, open, report_done};
use crate::connection::{BrokerOption, close_session};
use crate::event_text::EventOptions;
use crate::failure::Failure;
use crate::filter_text::{self, Parameters};
use crate::input::json_argument;
use crate::output::{Output, tell};
use crate::table::counted;
use crate::values;
use clap::{Args, Subcommand};
use enroute_client::filter_set::{FilterSet, ReplaceReport};
use enroute_client::{ClientError, Refusal};
use input::{FilterLine, FilterList};
use std::path::PathBuf;

#[derive(Subcommand)]
pub(crate) enum SetCommand {
    /// Create an empty set. `enroute durable` manages its queue, and `enroute sub --durable` consumes it
    Create {
        #[command(flatten)]
        target: Target,
        /// Accept only filters that this one covers [default: all that you may read]
        #[arg(long, value_name = "FILTER")]
        within: Option<String>,
        #[command(flatten)]
        delivery: DeliveryOptions,
    },
    /// Add or replace filters, creating the set if needed
    Put(Put),
    /// Make the filters below a prefix equal to a list, writing only the differences
    Replace(Replace),
    /// Remove a filter
    Remove {
        #[command(flatten)]
        target: Target,
        /// The filter's name
        name: String,
    },
    /// Print the filters as lines of JSON
    List {
        #[command(flatten)]
        target: Target,
        /// The start of their names
        prefix: Option<String>,
    },
    /// Print the names of the filters that match an event, without publishing it
    Match {
        #[command(flatten)]
        target: Target,
        /// A JSON object, a file, or - for standard input
        event: String,
        #[command(flatten)]
        reading: EventOptions,
        /// Read the event as `pub --document` does
        #[arg(long)]
        document: bool,
    },
}

#[derive(Args)]
pub(crate) struct Target {
    /// The set's name
    #[arg(value_parser = values::name)]
    set: String,
    /// Skip the lookup of its home
    #[arg(long)]
    here: bool,
    #[command(flatten)]
    broker: BrokerOption,
}

#[derive(Args)]
pub(crate) struct Put {
    #[command(flatten)]
    target: Target,
    /// The filter's name
    #[arg(required_unless_present = "file", requires = "filter")]
    name: Option<String>,
    /// The filter
    filter: Option<String>,
    /// Read lines or a JSON array of {"name":…,"filter":…}; - is standard input. Bad entries are named and skipped, with
    /// exit code 1
    #[arg(long, conflicts_with = "name")]
    file: Option<PathBuf>,
    #[command(flatten)]
    parameters: Parameters,
}

#[derive(Args)]
pub(crate) struct Replace {
    #[command(flatten)]
    target: Target,
    /// The start of the names to replace, such as acme/; "" is the whole set
    prefix: String,
    /// Read a JSON array of {"name":…,"filter":…}; - is standard input. A bad or truncated input removes nothing
    #[arg(long)]
    file: PathBuf,
    /// Require exactly this many filters, and also accept lines, as `set list` prints them. Take N from the database
    #[arg(long, value_name = "N")]
    count: Option<u64>,
    #[command(flatten)]
    parameters: Parameters,
}

pub(crate) fn run(command: SetCommand) -> Result<(), Failure> {
    match command {
        SetCommand::Create { target, within, delivery } => {
            let (within, options) = (within.as_deref().map(filter_text::parse).transpose()?, delivery.options()?);
            target.run(async |set| {
                set.create(within, options).await.map_err(target.failed("create"))?;
                tell(format_args!("'{}' is a filter set at broker {}", set.name(), set.queue().client().broker()));
                Ok(())
            })
        }
        SetCommand::Put(options) => put(options),
        SetCommand::Replace(options) => replace(options),
        SetCommand::Remove { target, name } => {
            target.run(async |set| match set.remove(&name).await.map_err(target.failed("edit"))? {
                true => Ok(()),
                false => Err(Failure::new(format!("'{}' has no filter {name:?}", set.name()))),
            })
        }
        SetCommand::List { target, prefix } => {
            target.run(async |set| list(&target, set, &prefix.unwrap_or_default()).await)
        }
        SetCommand::Match { target, event, reading, document } => {
            let event = reading.read_as(&json_argument(&event, "event")?, document)?;
            target.run(async |set| {
                let mut output = Output::new();
                output.json(&set.matches(&event).await.map_err(target.failed("match against"))?)?;
                output.flush()
            })
        }
    }
}

fn put(Put { target, name, filter, file, parameters }: Put) -> Result<(), Failure> {
    let mut filters: Vec<_> = name.into_iter().zip(parameters.parse_all(filter.as_slice())?).collect();
    let list = file.map(|file| FilterList::read(&file, &parameters)).transpose()?.unwrap_or_default();
    filters.extend(list.filters);
    target.run(async |set| {
        let report = set.put_many(filters).await.map_err(target.failed("edit"))?;
        for refused in &report.refused {
            tell(format_args!("filter {:?}: {}", refused.name, refused.reason));
        }
        let done = format!("stored {} in '{}'", counted(report.stored, "filter", "filters"), set.name());
        report_done(set.queue(), &done, &report.subscribed);
        match list.invalid + report.refused.len() as u64 {
            0 => Ok(()),
            bad => Err(Failure::new(format!("{} not stored", counted(bad, "filter was", "filters were")))),
        }
    })
}

fn replace(Replace { target, prefix, file, count, parameters }: Replace) -> Result<(), Failure> {
    let list = match count {
        Some(0) => {
            return Err(Failure::new("a failed export has 0 lines too, so the set is unchanged")
                .hint("to remove all filters below the prefix, give the array [] without --count"));
        }
        Some(_) => FilterList::read(&file, &parameters)?,
        None => FilterList::from_array(&file, &parameters)?,
    };
    if list.invalid > 0 {
        let invalid = counted(list.invalid, "filter is", "filters are");
        return Err(Failure::new(format!("{invalid} invalid, so the set is unchanged")));
    }
    if let Some(count) = count.filter(|count| *count != list.valid) {
        let found = counted(list.valid, "filter", "filters");
        return Err(Failure::new(format!("the input has {found} instead of {count}, so the set is unchanged")));
    }
    target.run(async |set| {
        let ReplaceReport { stored, unchanged, removed, subscribed, .. } =
            set.replace(&prefix, list.filters).await.map_err(target.failed("edit"))?;
        let stored = counted(stored, "filter", "filters");
        let done = format!("stored {stored} in '{}', removed {removed} and left {unchanged} unchanged", set.name());
        report_done(set.queue(), &done, &subscribed);
        Ok(())
    })
}

async fn list(target: &Target, set: &FilterSet, prefix: &str) -> Result<(), Failure> {
    let (mut output, mut after) = (Output::new(), None);
    loop {
        let page = set.list(prefix, after.as_deref(), u32::MAX).await.map_err(target.failed("list"))?;
        for named in page.filters {
            output.json(&FilterLine { name: named.name.to_string(), filter: named.filter.to_string() })?;
        }
        after = page.next;
        if after.is_none() {
            return output.flush();
        }
    }
}

impl Target {
    /// Runs an operation at the set's home.
    fn run(&self, operation: impl AsyncFnOnce(&FilterSet) -> Result<(), Failure>) -> Result<(), Failure> {
        self.broker.with_client(async |client| {
            let set = FilterSet::from(open(client, &self.set, self.here).await?);
            let result = operation(&set).await;
            close_session(set.queue().client()).await;
            result
        })
    }

    fn failed(&self, verb: &str) -> impl FnOnce(ClientError) -> Failure {
        let what = format!("cannot {verb} '{}'", self.set);
        move |error| match error {
            ClientError::Refused(Refusal::UnknownName { .. }) => Failure::new(format!("{what}: no set has this name"))
                .hint("`enroute durable list` shows the names, and `enroute set put` creates a set"),
            error => Failure::new(what).because(&error),
        }
    }
}
