//! Follows a page of the manual from top to bottom, as a reader would, and compares the output that the page shows.
//!
//! - In a `console` block, a line that starts with `$ ` is a command, and the lines below it are its output, including
//!   standard error. A backslash continues a command on the next line. Other blocks are not run.
//! - `…` matches any text within a line. Alone on a line, it matches any number of lines. The width of spaces is ignored.
//!   So is the order between lines of JSON and other lines, and among table rows that start with `NAME (…)`.
//! - A command must succeed, unless the page shows a line that starts with `error:`, or continues with `echo $?`.
//! - A block that starts with `# Terminal N` runs in that terminal, and its last command may keep running. The test
//!   continues when the output has appeared. A later block for that terminal shows more output, or `^C` to stop it.
//! - If the text before a block ends with ``as `NAME`:``, the block is saved as that file.

mod output;
mod page;
mod terminal;

use crate::{TempDir, reserve_port};
use page::{Action, Step};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::Path;
use std::time::{Duration, Instant};
use terminal::Terminal;

/// A generous limit on every wait. Reaching it fails the test.
const DEADLINE: Duration = Duration::from_secs(90);

/// Each of these ports is replaced by a reserved one, in commands, files and output. Variables replace the default port
/// of brokers and clients, but a page must spell out the port of a gateway.
const PORTS: [&str; 7] = ["7440", "7441", "7442", "7480", "1883", "1884", "1885"];

/// These commands change nothing, and report a state that settles a moment after its cause. A reader is slow enough
/// not to notice that, and the test repeats them until they print what the page shows.
const QUERIES: [&str; 7] = [
    "enroute status",
    "enroute fleet list",
    "enroute trace",
    "enroute durable list",
    "enroute durable show",
    "enroute durable peek",
    "enroute live --table",
];

/// Runs the page in a temporary directory, with the directory of `program` first on `PATH`. That directory has links to
/// the repository's `examples` and `netsim`.
///
/// # Panics
///
/// If the page has no command, or a command fails or prints something else. The message names the line of the page.
pub fn follow(page: &str, program: &Path) {
    let mut reader = Reader::new(program);
    let mut page: String = page.split_inclusive('\n').map(with_default_port).collect();
    for (shown, reserved) in &reader.ports {
        page = replace_number(&page, shown, reserved);
    }
    let steps = page::steps(&page);
    assert!(steps.iter().any(|step| matches!(step.action, Action::Run(_))), "the page has no command");
    for (index, step) in steps.iter().enumerate() {
        let shows_status = steps.get(index + 1).is_some_and(|next| next.action == Action::Run("echo $?".to_owned()));
        let may_fail = shows_status || step.output.iter().any(|line| line.starts_with("error:"));
        if let Err(error) = reader.perform(step, may_fail) {
            panic!("line {} of the page: {error}", step.line);
        }
    }
}

/// Spells out the default port of a broker, so that it is replaced. The files of a fleet name their own ports.
fn with_default_port(line: &str) -> String {
    match line.contains("/enroute.toml") {
        true => line.to_owned(),
        false => line.replace("$ enroute run ", "$ ENROUTE_RUN_LISTEN=127.0.0.1:7440 enroute run "),
    }
}

/// Replaces a number where it is not part of a longer one.
fn replace_number(text: &str, from: &str, to: &str) -> String {
    let replace = |part: &str| {
        let digits = part.trim_end_matches(|c: char| !c.is_ascii_digit());
        if digits == from { part.replacen(from, to, 1) } else { part.to_owned() }
    };
    text.split_inclusive(|c: char| !c.is_ascii_digit()).map(replace).collect()
}

/// The terminals and files of one page. The terminals come first, so that their processes end before the files go.
struct Reader {
    terminals: BTreeMap<Option<String>, Terminal>,
    directory: TempDir,
    ports: BTreeMap<&'static str, String>,
    path: OsString,
}

impl Reader {
    fn new(program: &Path) -> Reader {
        let directory = TempDir::new("transcript");
        for name in ["examples", "netsim"] {
            let original = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..").join(name);
            std::os::unix::fs::symlink(original, directory.join(name)).expect("the directory is writable");
        }
        let ports = PORTS.map(|port| (port, reserve_port().expect("a free port").to_string())).into();
        let mut path = program.parent().expect("the program has a directory").as_os_str().to_owned();
        path.extend([":".into(), std::env::var_os("PATH").unwrap_or_default()]);
        Reader { terminals: BTreeMap::new(), directory, ports, path }
    }

    fn terminal(&mut self, step: &Step) -> &mut Terminal {
        self.terminals.entry(step.terminal.clone()).or_insert_with(|| {
            let address = OsString::from(format!("127.0.0.1:{}", self.ports["7440"]));
            let variables = [("PATH", &self.path), ("ENROUTE_BROKER", &address)];
            Terminal::open(&self.directory, &variables)
        })
    }

    fn perform(&mut self, step: &Step, may_fail: bool) -> Result<(), String> {
        let deadline = Instant::now() + DEADLINE;
        match &step.action {
            Action::Save { name, content } => {
                self.directory.write(name, content);
                Ok(())
            }
            Action::Run(command) if step.terminal.is_none() => {
                let is_query = QUERIES.iter().any(|query| command.starts_with(query));
                let terminal = self.terminal(step);
                loop {
                    terminal.start(command, may_fail);
                    terminal.expect(&step.output);
                    let result = terminal.wait_for_exit(Instant::now() + DEADLINE);
                    if result.is_ok() || !is_query || Instant::now() > deadline {
                        return result;
                    }
                }
            }
            Action::Run(command) => {
                let terminal = self.terminal(step);
                terminal.wait_for_exit(deadline)?;
                terminal.start(command, may_fail);
                terminal.expect(&step.output);
                terminal.wait_for_output(deadline)
            }
            Action::Watch => {
                let terminal = self.terminal(step);
                terminal.expect(&step.output);
                terminal.wait_for_output(deadline)
            }
            Action::Interrupt => {
                let terminal = self.terminal(step);
                terminal.interrupt();
                terminal.expect(&step.output);
                terminal.wait_for_exit(deadline)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn follow_blocks(blocks: &[&str]) {
        let page: String = blocks.iter().map(|block| format!("```console\n{block}\n```\n")).collect();
        follow(&page, Path::new("/bin/sh"));
    }

    #[test]
    fn terminals_share_files_and_keep_their_commands_running() {
        follow_blocks(&[
            "$ mkfifo pipe; name=ann",
            "# Terminal 1\n$ echo ready; cat pipe\nready",
            "$ echo hello \\\n    $name > pipe",
            "# Terminal 1\nhello ann\n$ false\n$ echo $?\n1",
        ]);
    }

    #[test]
    #[should_panic(expected = "line 2 of the page")]
    fn other_output_fails() {
        follow_blocks(&["$ echo one; echo two\none"]);
    }

    #[test]
    #[should_panic(expected = "line 3 of the page")]
    fn other_output_of_a_running_command_fails() {
        follow_blocks(&["# Terminal 1\n$ echo one; tail -f /dev/null\ntwo"]);
    }

    #[test]
    #[should_panic(expected = "exited with 1")]
    fn a_failure_that_the_page_does_not_show_fails() {
        follow_blocks(&["$ false"]);
    }

    #[test]
    fn only_whole_numbers_are_replaced() {
        assert_eq!(replace_number("a:7440 17440 74401 7440", "7440", "9"), "a:9 17440 74401 9");
    }
}
