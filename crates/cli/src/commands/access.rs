//! `enroute access`: test and reload access rules.

use super::config;
use crate::connection::BrokerOption;
use crate::event_text::EventOptions;
use crate::failure::{Context, Failure};
use crate::filter_text;
use crate::output::{Output, print};
use clap::{Args, Subcommand};
use enroute_node::{Permit, Right, parse_who};
use std::path::PathBuf;

#[derive(Subcommand)]
pub(crate) enum AccessCommand {
    /// Test what a configuration's access rules allow a client to do, without a broker
    Check(CheckOptions),
    /// Reload a running broker's access rules, gateway users and certificate, as SIGHUP does
    Reload {
        #[command(flatten)]
        broker: BrokerOption,
    },
}

/// See [`AccessCommand::Check`].
#[derive(Args)]
pub(crate) struct CheckOptions {
    /// The broker's configuration file
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// The client's peer id, team:NAME or user:NAME; repeatable [default: an anonymous client]
    #[arg(long, value_name = "NAME", value_parser = parse_who)]
    who: Vec<String>,
    /// Test publishing this event, a JSON object; repeatable
    #[arg(long, value_name = "EVENT")]
    publish: Vec<String>,
    /// Test subscribing with this filter; repeatable
    #[arg(long, value_name = "FILTER", allow_hyphen_values = true)]
    subscribe: Vec<String>,
    /// Test using this name of a durable subscription, group or producer; repeatable
    #[arg(long = "name", value_name = "NAME")]
    names: Vec<String>,
    #[command(flatten)]
    reading: EventOptions,
}

pub(crate) fn run(command: AccessCommand) -> Result<(), Failure> {
    match command {
        AccessCommand::Check(options) => check(&options),
        AccessCommand::Reload { broker } => broker.with_client(async |client| {
            let rules = client.reload_access().await.context("the reload failed")?;
            print(format_args!("reloaded: {rules} access rules"))
        }),
    }
}

/// Prints a line that starts with yes or no for each test. Fails if any answer is no.
fn check(options: &CheckOptions) -> Result<(), Failure> {
    let configuration = config::load(Some(&options.config), &config::Environment::of_process())?;
    configuration.print_warnings();
    let permit = configuration.access.permit(&options.who);
    let events = options.publish.iter().map(|text| options.reading.read(text)).collect::<Result<Vec<_>, _>>()?;
    let filters = options.subscribe.iter().map(|text| filter_text::parse(text)).collect::<Result<Vec<_>, _>>()?;
    let mut output = Output::new();
    output.text(format_args!("rule: {}", permit.rule().unwrap_or("none")))?;
    if events.is_empty() && filters.is_empty() && options.names.is_empty() {
        show(&permit, &mut output)?;
        return output.flush();
    }
    let mut is_refused = false;
    let mut answer = |answer: Result<String, String>| {
        is_refused |= answer.is_err();
        match answer {
            Ok(yes) => output.text(yes),
            Err(denial) => output.text(format_args!("no: {denial}")),
        }
    };
    for (event, text) in events.iter().zip(&options.publish) {
        answer(
            permit.publish(event).map(|()| format!("yes: it may publish {text}")).map_err(|denial| denial.to_string()),
        )?;
    }
    for filter in &filters {
        answer(permit.subscribe(filter).map_err(|denial| denial.to_string()).map(|has| match has == *filter {
            true => format!("yes: it may subscribe to {filter:#}"),
            false => format!("yes, but narrowed to: {has}"),
        }))?;
    }
    for name in &options.names {
        answer(permit.use_name(name).map(|()| format!("yes: it may use the name {name:?}")))?;
    }
    output.flush()?;
    if is_refused { Err(Failure::Reported) } else { Ok(()) }
}

fn show(permit: &Permit, output: &mut Output) -> Result<(), Failure> {
    output.text(format_args!("publish: {}", permit.may(Right::Publish)))?;
    output.text(format_args!("subscribe: {}", permit.may(Right::Subscribe)))?;
    let owned: Vec<&str> = permit.owned_names().collect();
    if !owned.is_empty() {
        output.line(format_args!("owns: {owned:?}"))?;
    }
    output.line(format_args!("admin: {}", permit.may(Right::Operate)))
}
