//! `enroute completions`, `enroute man` and `enroute version`.

use crate::arguments::Arguments;
use crate::failure::Failure;
use crate::output::Output;
use clap::{Args, CommandFactory};
use clap_complete::Shell;
use std::path::PathBuf;

/// The options of `completions`.
#[derive(Args)]
pub(crate) struct Completions {
    /// The shell to generate the script for
    shell: Shell,
}

/// The options of `man`.
#[derive(Args)]
pub(crate) struct Manual {
    /// The output directory, such as /usr/local/share/man/man1. It is created if needed
    #[arg(value_name = "DIR")]
    directory: PathBuf,
}

pub(crate) fn completions(options: &Completions) -> Result<(), Failure> {
    let mut script = Vec::new();
    clap_complete::generate(options.shell, &mut Arguments::command(), "enroute", &mut script);
    let mut output = Output::new();
    output.line(String::from_utf8_lossy(&script).trim_end())?;
    output.flush()
}

pub(crate) fn version() -> Result<(), Failure> {
    let mut output = Output::new();
    output.line(Arguments::command().render_version().trim_end())?;
    output.flush()
}

pub(crate) fn manual(options: &Manual) -> Result<(), Failure> {
    let name = options.directory.display();
    std::fs::create_dir_all(&options.directory)
        .and_then(|()| clap_mangen::generate_to(Arguments::command(), &options.directory))
        .map_err(|error| Failure::new(format!("cannot write man pages into {name}")).because(&error))
}
