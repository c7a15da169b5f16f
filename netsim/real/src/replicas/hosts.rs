//! The three hosts of a run: their network namespaces, their processes and their data directories.
//!
//! The run's own namespace routes between the hosts, and holds the clients. It has no other interface, so no packet
//! can leave the machine. A partition is a set of routing rules that drop packets silently.

use crate::namespace::{Namespace, ip};
use crate::platform::{Signal, signal};
use crate::preload;
use crate::process::multiaddress;
use enroute_client::Multiaddr;
use serde::Deserialize;
use std::fs::{self, File};
use std::io::{self, Write};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};
use tokio::time::timeout;

const BROKER_PORT: u16 = 7440;
const REPLICA_PORT: u16 = 7441;
const PROBE_PORT: u16 = 7442;
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// The priority of the rules of a partition.
const RULE_PRIORITY: &str = "100";

/// A short retention makes checkpoints, snapshots and purging frequent. With `refuse` it cannot excuse a lost event.
const CONFIG: &str = "retention_age = \"8s\"\nretention_size = \"128 MiB\"\nretention_policy = \"refuse\"\n";

/// A replica's own status.
#[derive(Clone, Debug, Deserialize)]
pub(super) struct Status {
    pub(super) id: Option<String>,
    pub(super) role: String,
    pub(super) ready: bool,
    pub(super) term: Option<u64>,
    pub(super) applied: Option<u64>,
}

/// The packets that a partition drops.
#[derive(Clone, Copy, Debug)]
pub(super) enum Cut {
    /// All packets from one host to another.
    Packets { from: usize, to: usize },
    /// The connections that one host has opened to another. Those in the other direction still work.
    Connections { from: usize, to: usize },
    /// All packets from a host to the clients.
    Clients { from: usize },
}

/// One replica's machine. Dropping it kills the process and deletes the namespace.
pub(super) struct Host {
    child: Option<Child>,
    namespace: Namespace,
    pub(super) data_dir: PathBuf,
    pub(super) log: PathBuf,
    /// The file that controls `disk.c`.
    sync_delay: PathBuf,
}

/// The hosts of a replica set.
pub(super) struct Hosts {
    pub(super) hosts: Vec<Host>,
    program: PathBuf,
    folder: PathBuf,
    disk_library: PathBuf,
    /// The `ip` commands that end the current partition.
    repairs: Vec<Vec<String>>,
}

/// Whether this process is in a network namespace without routes, as `unshare --net` creates it.
pub fn is_network_private() -> bool {
    fs::read_to_string("/proc/net/route").is_ok_and(|table| table.lines().count() <= 1)
}

impl Hosts {
    /// Creates the namespaces, the set file and the configuration.
    pub(super) async fn create(program: &Path, folder: &Path) -> io::Result<Hosts> {
        if !is_network_private() {
            return Err(io::Error::other("the run changes routes, so it needs its own network namespace"));
        }
        ip(&["link", "set", "lo", "up"])?;
        fs::write("/proc/sys/net/ipv4/ip_forward", "1")?;
        let mut hosts = Vec::new();
        for index in 0..3 {
            let namespace = Namespace::create(index)?;
            ip(&["-n", namespace.name(), "route", "add", "default", "via", &namespace.outside.to_string()])?;
            let (data_dir, log) = (folder.join(format!("{index}.data")), folder.join(format!("{index}.log")));
            let sync_delay = folder.join(format!("{index}.delay"));
            preload::set(&sync_delay, 0)?;
            hosts.push(Host { child: None, namespace, data_dir, log, sync_delay });
        }
        let disk_library = preload::compile(folder, "disk", include_str!("disk.c"))?;
        let hosts =
            Hosts { hosts, program: program.to_owned(), folder: folder.to_owned(), disk_library, repairs: Vec::new() };
        let addresses = hosts.hosts.iter().map(|host| host.address(REPLICA_PORT).to_string());
        let set_file = output(hosts.command().args(["replicas", "new"]).args(addresses)).await?;
        fs::write(folder.join("replicas.set"), set_file)?;
        fs::write(folder.join("enroute.toml"), CONFIG)?;
        Ok(hosts)
    }

    fn command(&self) -> Command {
        let mut command = Command::new(&self.program);
        command.kill_on_drop(true);
        command
    }

    pub(super) fn brokers(&self) -> Vec<Multiaddr> {
        self.hosts.iter().map(|host| multiaddress(host.address(BROKER_PORT))).collect()
    }

    pub(super) fn start_replica(&mut self, index: usize) -> io::Result<()> {
        let mut command = self.hosts[index].run_command(&self.program)?;
        command.arg("--config").arg(self.folder.join("enroute.toml"));
        command.arg("--replicas").arg(self.folder.join("replicas.set"));
        command.arg("--replica-http").arg(self.hosts[index].address(PROBE_PORT).to_string());
        command.env("LD_PRELOAD", &self.disk_library).env("ENROUTE_SYNC_DELAY", &self.hosts[index].sync_delay);
        self.hosts[index].child = Some(command.spawn()?);
        Ok(())
    }

    /// Converts a stopped replica's directory, and runs an ordinary broker on it.
    pub(super) async fn start_detached(&mut self, index: usize) -> io::Result<()> {
        output(self.command().args(["replicas", "detach"]).arg(&self.hosts[index].data_dir)).await?;
        let host = &mut self.hosts[index];
        host.child = Some(host.run_command(&self.program)?.spawn()?);
        Ok(())
    }

    /// Starts dropping packets, until [`Hosts::heal`].
    pub(super) fn cut(&mut self, cut: Cut) -> io::Result<()> {
        let inside = |index: usize| self.hosts[index].namespace.inside;
        let (place, selector) = match cut {
            Cut::Packets { from, to } => (String::new(), format!("from {} to {}", inside(from), inside(to))),
            Cut::Connections { from, to } => {
                (String::new(), format!("from {} to {} ipproto tcp dport {REPLICA_PORT}", inside(from), inside(to)))
            }
            Cut::Clients { from } => {
                let namespace = &self.hosts[from].namespace;
                (format!("-n {}", namespace.name()), format!("to {}", namespace.outside))
            }
        };
        let rule = |verb| format!("{place} rule {verb} priority {RULE_PRIORITY} {selector} blackhole");
        ip(&rule("add").split_whitespace().collect::<Vec<_>>())?;
        self.repairs.push(rule("delete").split_whitespace().map(str::to_owned).collect());
        Ok(())
    }

    /// Ends the partition.
    pub(super) fn heal(&mut self) -> io::Result<()> {
        for repair in self.repairs.drain(..) {
            ip(&repair.iter().map(String::as_str).collect::<Vec<_>>())?;
        }
        Ok(())
    }
}

impl Host {
    fn address(&self, port: u16) -> SocketAddr {
        SocketAddr::new(self.namespace.inside, port)
    }

    fn open_log(&self) -> io::Result<File> {
        File::options().create(true).append(true).open(&self.log)
    }

    /// Adds a line of the run's own to the replica's log.
    pub(super) fn annotate(&self, line: &str) -> io::Result<()> {
        self.open_log()?.write_all(format!("== {line}\n").as_bytes())
    }

    fn run_command(&self, program: &Path) -> io::Result<Command> {
        let within = self.namespace.within();
        let mut command = Command::new(&within[0]);
        command.args(&within[1..]).arg(program).arg("run").arg("--data-dir").arg(&self.data_dir);
        // Only the run's own namespaces can reach this port.
        command.args(["--listen", &format!("0.0.0.0:{BROKER_PORT}"), "--open-network"]);
        command.stdin(Stdio::null()).stdout(self.open_log()?).stderr(self.open_log()?).kill_on_drop(true);
        crate::platform::tie_to_this_process(&mut command)?;
        Ok(command)
    }

    /// Makes each sync take this much longer.
    pub(super) fn delay_syncs(&self, delay: Duration) -> io::Result<()> {
        preload::set(&self.sync_delay, delay.as_millis().try_into().unwrap_or(i64::MAX))
    }

    /// Copies the data directory of the running replica, as a disk snapshot would.
    pub(super) async fn take_snapshot(&self) -> io::Result<PathBuf> {
        let snapshot = self.data_dir.with_extension("snapshot");
        self.signal(Signal::Stop)?;
        let copied = output(Command::new("cp").arg("-a").args([&self.data_dir, &snapshot])).await;
        self.signal(Signal::Continue).and(copied).map(|_| snapshot)
    }

    pub(super) fn signal(&self, which: Signal) -> io::Result<()> {
        self.child.as_ref().map_or(Ok(()), |child| signal(child, which))
    }

    /// Sends a signal, and waits until the process has exited.
    pub(super) async fn stop(&mut self, which: Signal) -> io::Result<ExitStatus> {
        self.signal(which)?;
        self.child.take().ok_or_else(|| io::Error::other("the replica is not running"))?.wait().await
    }

    /// The exit status, if the process has exited without being stopped.
    pub(super) fn exited(&mut self) -> Option<ExitStatus> {
        self.child.as_mut()?.try_wait().ok()?
    }

    /// The replica's own status, if it answers.
    pub(super) async fn status(&self) -> Option<Status> {
        let address = self.address(PROBE_PORT);
        let request = async {
            let (mut stream, mut response) = (TcpStream::connect(address).await?, String::new());
            stream.write_all(format!("GET /status HTTP/1.0\r\nhost: {address}\r\n\r\n").as_bytes()).await?;
            stream.read_to_string(&mut response).await.map(|_| response)
        };
        let response = timeout(PROBE_TIMEOUT, request).await.ok()?.ok()?;
        serde_json::from_str(response.split_once("\r\n\r\n")?.1).ok()
    }
}

/// Runs a command that must succeed, and returns its standard output.
async fn output(command: &mut Command) -> io::Result<Vec<u8>> {
    let description = format!("{:?}", command.as_std());
    let output = command.output().await.map_err(|error| io::Error::other(format!("{description}: {error}")))?;
    match output.status.success() {
        true => Ok(output.stdout),
        false => Err(io::Error::other(format!("{description}: {}", String::from_utf8_lossy(&output.stderr).trim()))),
    }
}
