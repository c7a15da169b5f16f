//! Starts `enroute run` on loopback, for all benchmarks.

use crate::forward::process::Process;
use crate::forward::servers::beside_this_program;
use std::num::NonZero;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The line that a broker logs when it serves clients.
const READY_LINE: &str = "node started";

/// The program that an option names, or else the one in the same directory as this program.
pub(crate) fn enroute_program(chosen: Option<&Path>) -> Result<PathBuf, String> {
    chosen.map_or_else(|| beside_this_program("enroute"), |program| Ok(program.to_owned()))
}

/// The command of a broker. The caller adds its own options.
pub(crate) struct BrokerCommand {
    pub(crate) command: Command,
    port: u16,
    /// Whether the broker starts on fewer CPUs than it runs on.
    is_confined: bool,
}

impl BrokerCommand {
    pub(crate) fn new(program: &Path, port: u16) -> BrokerCommand {
        BrokerCommand::of(Command::new(program), port)
    }

    /// A broker counts its CPUs once, and matches on that many threads. This one therefore starts on `threads` CPUs, and
    /// then gets all of them for its other work. It needs `taskset`.
    pub(crate) fn with_match_threads(program: &Path, port: u16, threads: NonZero<usize>) -> BrokerCommand {
        let mut command = Command::new("taskset");
        command.args(["-c", &first_cpus(threads)]).arg(program).env("TOKIO_WORKER_THREADS", all_cpus().to_string());
        BrokerCommand { is_confined: true, ..BrokerCommand::of(command, port) }
    }

    fn of(mut command: Command, port: u16) -> BrokerCommand {
        command.args(["run", "--listen", &multiaddr(port)]);
        BrokerCommand { command, port, is_confined: false }
    }

    /// Starts the broker, and waits until it serves clients. It can be started again.
    pub(crate) fn start(&mut self, name: &str) -> Result<Process, String> {
        let mut broker = Process::start_server(name, &mut self.command, self.port, READY_LINE)?;
        broker.address = multiaddr(self.port);
        if self.is_confined {
            let arguments = ["-a", "-p", "-c", &first_cpus(all_cpus()), &broker.id().to_string()];
            let output = Command::new("taskset").args(arguments).output().map_err(|error| error.to_string())?;
            if !output.status.success() {
                return Err(format!("taskset: {}", String::from_utf8_lossy(&output.stderr).trim()));
            }
        }
        Ok(broker)
    }
}

fn multiaddr(port: u16) -> String {
    format!("/ip4/127.0.0.1/tcp/{port}")
}

fn all_cpus() -> NonZero<usize> {
    std::thread::available_parallelism().unwrap_or(NonZero::<usize>::MIN)
}

fn first_cpus(count: NonZero<usize>) -> String {
    format!("0-{}", count.get() - 1)
}
