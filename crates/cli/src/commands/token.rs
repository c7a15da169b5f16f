//! `enroute token`: creates a gateway user.

use crate::failure::Failure;
use crate::output::{print, tell};
use clap::Args;
use enroute_gateway::{TokenHash, new_token};

#[derive(Args)]
pub(crate) struct Options {
    /// The user's name
    name: String,
}

/// Prints the configuration to standard output, which may be appended to a file, and the token to standard error.
pub(crate) fn run(options: &Options) -> Result<(), Failure> {
    let token = new_token();
    tell(format_args!("Token for {} (it is shown only once): {token}", options.name));
    let name = toml::Value::from(options.name.as_str());
    print(format_args!("\n[[gateway.users]]\nname = {name}\ntoken = \"{}\"", TokenHash::of(&token)))
}
