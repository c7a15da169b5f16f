//! The errors for options and commands that have been renamed.

use clap::error::ErrorKind;
use clap::{Command, Error};
use std::ffi::OsString;

/// A command, a word that it no longer accepts, and the present one.
const RENAMED: [(&str, &str, &str); 8] = [
    ("sub", "--at-once", "--max-in-flight"),
    ("sub", "--within", "--ack-wait"),
    ("sub", "--by", "--key"),
    ("sub", "--handle", "--exec"),
    ("pub", "--as", "--producer-id"),
    ("durable", "forget", "delete"),
    ("durable create", "--since", "--from"),
    ("filter explain", "--sample", "--event"),
];

/// Replaces the parser's error if the command line has a renamed word.
pub(crate) fn explain(error: Error, program: Command, arguments: &[OsString]) -> Error {
    if !matches!(error.kind(), ErrorKind::UnknownArgument | ErrorKind::InvalidSubcommand) {
        return error;
    }
    let given = given_command(program, arguments);
    let has = |word: &str| arguments.iter().any(|argument| argument.to_string_lossy().split('=').next() == Some(word));
    match RENAMED.iter().find(|(command, old, _)| *command == given && has(old)) {
        Some((command, old, new)) => {
            Error::raw(error.kind(), format!("`enroute {command} {old}` is now called `enroute {command} {new}`\n"))
        }
        None => error,
    }
}

/// The names of the subcommands that precede the error, such as `durable create`.
fn given_command(program: Command, arguments: &[OsString]) -> String {
    let matches = program.ignore_errors(true).try_get_matches_from(arguments).unwrap_or_default();
    let subcommands = std::iter::successors(matches.subcommand(), |(_, matches)| matches.subcommand());
    Vec::from_iter(subcommands.map(|(name, _)| name)).join(" ")
}
