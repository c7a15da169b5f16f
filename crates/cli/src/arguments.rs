//! The command line.

use crate::commands::{
    access, advertise, config, demo, durable, filter, key, network, pages, publish, request, run, status, subscribe,
    top, trace,
};
use clap::{ArgAction, Parser, Subcommand, ValueEnum};

/// Content-based publish/subscribe: subscribers filter events by their attributes, and a network of brokers routes each
/// event towards the subscribers that want it.
#[derive(Parser)]
#[command(name = "enroute", version, propagate_version = true)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    pub(crate) command: Command,
    /// Log level: error, warn, info, debug, trace, or directives such as enroute_node=debug [env: ENROUTE_LOG]
    // `logging` reads the variable itself, because clap would treat it as a conflict with `verbose`.
    #[arg(long, value_name = "LEVEL", global = true)]
    pub(crate) log: Option<String>,
    /// Log more: -v for info (the default of `run`), -vv for debug, -vvv for trace
    #[arg(short, long, action = ArgAction::Count, global = true, conflicts_with = "log")]
    pub(crate) verbose: u8,
    /// Format of the log on standard error
    #[arg(long, value_name = "FORMAT", global = true, default_value = "text", env = "ENROUTE_LOG_FORMAT")]
    pub(crate) log_format: LogFormat,
}

/// See [`Arguments::log_format`].
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum LogFormat {
    /// Human-readable lines
    Text,
    /// One JSON object per line
    Json,
}

/// The commands, in the order of the reference. [`crate::help`] groups them.
#[derive(Subcommand)]
pub(crate) enum Command {
    /// Run a demo: route a month of flight and weather events through eight brokers in this process
    Demo(demo::Options),
    /// Run a broker
    #[command(visible_alias = "serve")]
    Run(run::Options),
    /// Publish events from a file or standard input: JSON, CSV or TSV
    #[command(visible_alias = "publish")]
    Pub(publish::Options),
    /// Subscribe, and print each matching event as a line of JSON
    #[command(visible_alias = "subscribe")]
    Sub(subscribe::Options),
    /// Print the latest event of each key, then the rows that enter, change, leave or fall silent
    Live(crate::commands::live::Options),
    /// Serve a named table of the latest event of each key, which `enroute live` can query from anywhere
    Table(crate::commands::tables::Options),
    /// Make a stored table stop reporting its losses so far, once you have published the missing rows again
    AcceptLosses(crate::commands::tables::AcceptOptions),
    /// Send a request and print the reply
    Request(request::Options),
    /// Advertise what will be published, so that publishers start without a delay
    Advertise(advertise::Options),
    /// Wait until the hubs have stored a leaf's durable events, so that it can be switched off
    ///
    /// This covers the durable events that the leaf has accepted so far. Events that no core broker wants, and local
    /// events, are stored nowhere else.
    WaitUploaded(crate::commands::wake::Options),
    /// Wait until a leaf and its hubs have stored each other's durable events, so that it can be switched off
    ///
    /// This is `wait-uploaded`, and also waits until the leaf's durable subscriptions have their events. It prints how
    /// many of those wait for a consumer.
    Sync(crate::commands::wake::Options),
    /// Show a broker's health, links, clients and counters
    Status(status::Options),
    /// Show live rates and backlogs of clients, links and groups
    Top(top::Options),
    /// Show how an event would be routed, without publishing it
    Trace(trace::Options),
    /// Create, inspect and manage durable subscriptions
    #[command(subcommand)]
    Durable(durable::DurableCommand),
    /// Edit and inspect filter sets: durable subscriptions with many named filters
    #[command(subcommand)]
    Set(crate::commands::set::SetCommand),
    /// Set up a fleet of hubs and sites, watch and steer its sites, or remove a broker
    #[command(subcommand)]
    Fleet(crate::commands::fleet::FleetCommand),
    /// Show or delete the producer id of an idempotent producer
    #[command(subcommand)]
    Producer(crate::commands::producer::ProducerCommand),
    /// Check or repair the log of durable events in a data directory
    #[command(subcommand)]
    Log(crate::commands::log::LogCommand),
    /// Back up the data directory of a running or stopped broker
    Backup(crate::commands::backup::Options),
    /// Create and manage a replica set: three processes that act as one highly available broker
    #[command(subcommand)]
    Replicas(crate::commands::replicas::ReplicasCommand),
    /// Explain, evaluate and compare filters without a broker
    #[command(subcommand)]
    Filter(filter::FilterCommand),
    /// Check or reload access rules (ACLs)
    #[command(subcommand)]
    Access(access::AccessCommand),
    /// Check a broker configuration, or print an example
    #[command(subcommand)]
    Config(config::ConfigCommand),
    /// Create a closed network, and manage its members
    #[command(subcommand)]
    Network(network::NetworkCommand),
    /// Create an invitation that admits a broker or client to a closed network
    ///
    /// A peer that this network key has invited before keeps its role, its team, its rights and the length of its
    /// invitation, unless an option changes them. The terms that were signed go to standard error.
    Invite(network::invite::Options),
    /// Show the identity in a data directory, creating it if needed
    Key(key::Options),
    /// Generate a token for a gateway user, with the lines for the configuration
    #[cfg(feature = "gateway")]
    Token(crate::commands::token::Options),
    /// Print a shell completion script
    Completions(pages::Completions),
    /// Write a man page for each command into a directory
    Man(pages::Manual),
    /// Print the version
    Version,
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn the_command_line_is_consistent() {
        Arguments::command().debug_assert();
    }
}
