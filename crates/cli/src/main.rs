//! The `enroute` program: runs a broker, publishes, subscribes, and inspects a network.
//!
//! This file parses the command line and dispatches to a module under `commands`. Standard output carries only results,
//! and messages go to standard error. The exit codes are 0 for success (also when the reader of the output leaves),
//! 1 for a failure, 2 for a usage error, 3 for a request without responders, and 130 for an interrupt before the work
//! was done.

mod arguments;
mod clock;
mod commands;
mod connection;
mod event_text;
mod failure;
mod filter_text;
mod help;
mod input;
mod logging;
mod memory;
mod output;
mod platform;
#[cfg(all(test, feature = "gateway"))]
mod reference;
mod renamed;
mod runtime;
mod table;
mod values;

use arguments::{Arguments, Command};
use clap::{CommandFactory, FromArgMatches};
use failure::Failure;
use std::process::ExitCode;

// See docs/design/core-and-node.md#memory.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let small_pages = memory::SmallPages::begin();
    let words = Vec::from_iter(std::env::args_os());
    let matches = help::grouped(Arguments::command()).try_get_matches_from(&words);
    let matches = matches.unwrap_or_else(|error| renamed::explain(error, Arguments::command(), &words).exit());
    let arguments = Arguments::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    // A program that `sub` starts would inherit the setting.
    let is_plain_subscriber = matches!(&arguments.command, Command::Sub(options) if !options.runs_program());
    let _small_pages = is_plain_subscriber.then_some(small_pages);
    connection::set_command(matches.subcommand_name().unwrap_or_default());
    logging::report_panics();
    let result = logging::start(&arguments).and_then(|()| dispatch(arguments.command));
    let code = match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            output::report(&failure);
            failure.exit_code()
        }
    };
    output::finish();
    code
}

fn dispatch(command: Command) -> Result<(), Failure> {
    match command {
        Command::Demo(options) => commands::demo::run(&options),
        Command::Run(options) => commands::run::run(options),
        Command::Pub(options) => commands::publish::run(options),
        Command::Sub(options) => commands::subscribe::run(options),
        Command::Live(options) => commands::live::run(options),
        Command::Table(options) => commands::tables::run(options),
        Command::AcceptLosses(options) => commands::tables::accept_losses(&options),
        Command::Request(options) => commands::request::run(options),
        Command::Advertise(options) => commands::advertise::run(options),
        Command::WaitUploaded(options) => commands::wake::wait_uploaded(&options),
        Command::Sync(options) => commands::wake::sync(&options),
        Command::Status(options) => commands::status::run(&options),
        Command::Top(options) => commands::top::run(&options),
        Command::Trace(options) => commands::trace::run(options),
        Command::Set(command) => commands::set::run(command),
        Command::Durable(command) => commands::durable::run(command),
        Command::Fleet(command) => commands::fleet::run(&command),
        Command::Producer(command) => commands::producer::run(&command),
        Command::Log(command) => commands::log::run(&command),
        Command::Backup(options) => commands::backup::run(&options),
        Command::Replicas(command) => commands::replicas::run(command),
        Command::Filter(command) => commands::filter::run(command),
        Command::Access(command) => commands::access::run(command),
        Command::Config(command) => commands::config::run(command),
        Command::Network(command) => commands::network::run(command),
        Command::Invite(options) => commands::network::invite::run(&options),
        Command::Key(options) => commands::key::run(&options),
        #[cfg(feature = "gateway")]
        Command::Token(options) => commands::token::run(&options),
        Command::Completions(options) => commands::pages::completions(&options, Arguments::command()),
        Command::Man(options) => commands::pages::manual(&options, Arguments::command()),
        Command::Version => commands::pages::version(&Arguments::command()),
    }
}
