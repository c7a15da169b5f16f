//! `enroute token`: creates a gateway user.

use crate::failure::Failure;
use crate::output::{print, tell};
use clap::Args;
use enroute_gateway::{TokenHash, new_token};

#[derive(Args)]
pub(crate) struct Options {
    /// The user's name
    name: String,
    /// Let the user read the status, the metrics and the other reports, and do nothing else. Under access rules, it
    /// needs a rule with admin = true
    #[arg(long)]
    monitor: bool,
}

/// Prints the configuration to standard output, which may be appended to a file, and the token to standard error.
pub(crate) fn run(options: &Options) -> Result<(), Failure> {
    let token = new_token();
    tell(format_args!("Token for {} (it is shown only once): {token}", options.name));
    let name = toml::Value::from(options.name.as_str());
    let monitor = if options.monitor { "\nmonitor = true" } else { "" };
    print(format_args!("\n[[gateway.users]]\nname = {name}\ntoken = \"{}\"{monitor}", TokenHash::of(&token)))
}
