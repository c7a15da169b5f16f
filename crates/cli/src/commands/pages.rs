//! `enroute completions`, `enroute man` and `enroute version`.

use crate::failure::{Context, Failure};
use crate::output::print;
use clap::{Args, Command};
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

pub(crate) fn completions(options: &Completions, mut program: Command) -> Result<(), Failure> {
    let mut script = Vec::new();
    clap_complete::generate(options.shell, &mut program, "enroute", &mut script);
    print(String::from_utf8_lossy(&script).trim_end())
}

pub(crate) fn version(program: &Command) -> Result<(), Failure> {
    print(program.render_version().trim_end())
}

pub(crate) fn manual(options: &Manual, program: Command) -> Result<(), Failure> {
    let name = options.directory.display();
    std::fs::create_dir_all(&options.directory)
        .and_then(|()| clap_mangen::generate_to(program, &options.directory))
        .context(format!("cannot write man pages into {name}"))
}
