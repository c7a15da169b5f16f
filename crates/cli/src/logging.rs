//! Sets up logging to standard error. [`crate::output::Log`] drops lines if that is blocked.

use crate::arguments::{Arguments, Command, LogFormat};
use crate::failure::Failure;
use crate::output::{Log, finish, tell};
use std::env;
use std::io::{self, IsTerminal};
use tracing_subscriber::EnvFilter;

/// The environment variable that sets the log level if no option does.
const LOG_VARIABLE: &str = "ENROUTE_LOG";

/// Installs the subscriber for this process.
pub(crate) fn start(arguments: &Arguments) -> Result<(), Failure> {
    let variable = env::var(LOG_VARIABLE).ok().filter(|_| arguments.verbose == 0);
    let (origin, directives) = match (&arguments.log, variable) {
        (Some(log), _) => ("--log", log.clone()),
        (None, Some(log)) if !log.trim().is_empty() => (LOG_VARIABLE, log),
        (None, _) => ("-v", default_directives(&arguments.command, arguments.verbose)),
    };
    let filter = EnvFilter::try_new(&directives).map_err(|error| {
        Failure::usage(format!("{origin}: '{directives}' is not a valid log level or directive"))
            .because(&error)
            .hint("use error, warn, info, debug or trace, or a directive such as enroute_node=debug")
    })?;
    let builder = tracing_subscriber::fmt().with_env_filter(filter).with_writer(|| Log).log_internal_errors(false);
    match arguments.log_format {
        LogFormat::Text => builder.with_ansi(io::stderr().is_terminal()).init(),
        LogFormat::Json => builder.json().init(),
    }
    Ok(())
}

/// Dependencies log only errors below `-vv`. A broker logs at info level by default, and the other commands print their
/// own messages.
fn default_directives(command: &Command, verbose: u8) -> String {
    let least = u8::from(matches!(command, Command::Run(_)));
    match verbose.max(least) {
        0 if matches!(command, Command::Table(_)) => "error,enroute_client_core::live=warn",
        0 => "error",
        // The Raft library logs an error for each message to a replica that is down.
        1 => "error,enroute=info,openraft=off",
        2 => "warn,enroute=debug",
        _ => "trace",
    }
    .to_owned()
}

/// Prints panics through the message queue. The default hook could block for ever on a full pipe.
pub(crate) fn report_panics() {
    std::panic::set_hook(Box::new(|panic| {
        let thread = std::thread::current();
        let trace = std::backtrace::Backtrace::capture();
        tell(format_args!("internal error: thread '{}' {panic}\n{trace}", thread.name().unwrap_or("unnamed")));
        finish();
    }));
}
