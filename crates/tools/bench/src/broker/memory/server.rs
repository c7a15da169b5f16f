//! The brokers of the memory benchmark. All store their state in a directory.

use crate::Failure;
use crate::forward::broker::BrokerCommand;
use crate::forward::process::Process;
use crate::forward::servers::start_mosquitto;
use crate::support::platform::{self, Signal};
use enroute_testkit::reserve_port;
use serde_json::Value;
use std::fmt;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

const SET_FILE: &str = "bench.set";
/// The time limit for an election and for a shutdown.
const DEADLINE: Duration = Duration::from_secs(120);

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum System {
    Enroute,
    Leader,
    Mosquitto,
}

impl fmt::Display for System {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            System::Enroute => "Enroute",
            System::Leader => "Enroute, leader of three",
            System::Mosquitto => "Mosquitto",
        })
    }
}

#[derive(Clone, Copy)]
pub(super) struct Addresses {
    pub(super) mqtt: SocketAddr,
    pub(super) http: Option<SocketAddr>,
    pub(super) native: SocketAddr,
}

/// The addresses of one process.
struct Ports {
    mqtt: SocketAddr,
    http: SocketAddr,
    native: SocketAddr,
    replica: SocketAddr,
}

pub(super) struct Server {
    system: System,
    program: PathBuf,
    limit_mib: Option<u64>,
    directory: PathBuf,
    ports: Vec<Ports>,
    processes: Vec<Process>,
    /// The index of the process that serves the clients.
    leader: usize,
}

impl Server {
    pub(super) fn start(
        system: System,
        program: &Path,
        limit: Option<u64>,
        directory: &Path,
    ) -> Result<Server, Failure> {
        let address = || reserve_port().map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
        let ports = |_| Ok(Ports { mqtt: address()?, http: address()?, native: address()?, replica: address()? });
        let ports = (0..if system == System::Leader { 3 } else { 1 }).map(ports).collect::<std::io::Result<_>>()?;
        let (program, directory) = (std::path::absolute(program)?, directory.to_owned());
        let mut server =
            Server { system, program, limit_mib: limit, directory, ports, processes: Vec::new(), leader: 0 };
        if system == System::Leader {
            let replicas = server.ports.iter().map(|ports| ports.replica.to_string());
            let set = server.command().args(["replicas", "new"]).args(replicas).output()?.stdout;
            std::fs::write(server.directory.join(SET_FILE), set)?;
        }
        server.restart()?;
        Ok(server)
    }

    /// Stops all processes gracefully, and starts them again.
    pub(super) fn restart(&mut self) -> Result<(), Failure> {
        for process in &self.processes {
            platform::send(process.id(), Signal::Terminate)?;
        }
        wait_for("a shutdown", || self.processes.iter().all(|it| it.resident_bytes() == 0).then_some(()))?;
        self.processes.clear();
        self.processes = (0..self.ports.len()).map(|index| self.spawn(index)).collect::<Result<_, _>>()?;
        if self.system == System::Leader {
            self.leader = wait_for("an election", || self.find_leader())?;
        }
        wait_for("the start", || self.refused_messages().ok()).map(drop)
    }

    fn command(&self) -> Command {
        let mut command = Command::new(&self.program);
        command.current_dir(&self.directory);
        command
    }

    fn spawn(&self, index: usize) -> Result<Process, String> {
        let (Ports { mqtt, http, native, replica }, name) = (&self.ports[index], format!("enroute-{index}"));
        if self.system == System::Mosquitto {
            return start_mosquitto("Mosquitto", mqtt.port(), &self.directory);
        }
        let mut command = BrokerCommand::new(&self.program, native.port()).command;
        command.current_dir(&self.directory).args(["--data-dir", &name]);
        command.args(["--mqtt", &mqtt.to_string(), "--http", &http.to_string()]);
        command.envs(self.limit_mib.map(|limit| ("ENROUTE_RUN_MEMORY_LIMIT", format!("{limit}MiB"))));
        if self.system == System::Leader {
            command.args(["--replicas", SET_FILE, "--replica-listen", &replica.to_string()]);
            // The replicas share one disk and the CPUs, and a failover would end the measurement.
            command.env("ENROUTE_RUN_REPLICA_ELECTION_TIMEOUT", "5s");
        }
        Process::start_listener(&name, &mut command, &[mqtt.port(), http.port()], &self.directory)
    }

    fn find_leader(&self) -> Option<usize> {
        let output = self.command().args(["replicas", "status", "--replicas", SET_FILE, "--json"]).output().ok()?;
        let status: Value = serde_json::from_slice(&output.stdout).ok()?;
        let ready = status["replicas"].as_array()?.iter().filter(|replica| replica["ready"] == true).count();
        self.ports.iter().position(|ports| status["leader"] == ports.replica.to_string()).filter(|_| ready == 3)
    }

    pub(super) fn process(&self) -> &Process {
        &self.processes[self.leader]
    }

    pub(super) fn addresses(&self) -> Addresses {
        let Ports { mqtt, http, native, .. } = self.ports[self.leader];
        Addresses { mqtt, http: (self.system != System::Mosquitto).then_some(http), native }
    }

    /// The number of MQTT messages that the broker has refused. Mosquitto has no limit that would refuse any.
    pub(super) fn refused_messages(&self) -> Result<u64, Failure> {
        let Some(http) = self.addresses().http else { return Ok(0) };
        let (mut stream, mut metrics) = (TcpStream::connect(http)?, String::new());
        stream.set_read_timeout(Some(DEADLINE))?;
        stream.write_all(format!("GET /metrics HTTP/1.1\r\nHost: {http}\r\nConnection: close\r\n\r\n").as_bytes())?;
        stream.read_to_string(&mut metrics)?;
        let count = metrics.lines().find_map(|line| line.strip_prefix("enroute_refused_messages_total "));
        Ok(count.ok_or("the broker reports no metrics")?.parse()?)
    }
}

fn wait_for<T>(what: &str, attempt: impl Fn() -> Option<T>) -> Result<T, Failure> {
    let deadline = Instant::now() + DEADLINE;
    while Instant::now() < deadline {
        if let Some(result) = attempt() {
            return Ok(result);
        }
        std::thread::sleep(Duration::from_millis(200)); // sleep: between attempts
    }
    Err(format!("{what} has timed out").into())
}
