//! Two Mosquitto brokers with a bridge over TLS, and Mosquitto's own clients.
//!
//! Use a recent release: 2.0.11 ignores the limit on messages in flight, and its bridge can stall after a disconnect.
//! The configuration favours Mosquitto: topics have one letter, queues are unlimited, the bridge sends no
//! notifications and has the shortest retry delay, and messages are not synced to disk before they are acknowledged.

use super::site::{Arrivals, Guarantee, Key};
use crate::Failure;
use crate::forward::network::free_port;
use crate::forward::process::Process;
use crate::forward::servers;
use enroute_real::Proxy;
use std::net::Ipv4Addr;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, Command};

/// MQTT has only 65,535 message ids, so a backlog is published in parts of this size.
const MAX_QUEUED: usize = 10_000;
const DEFAULT_KEEP_ALIVE: Duration = Duration::from_secs(60);

/// Configures and starts brokers.
pub(super) struct Launcher<'a> {
    /// Its parent has the certificate.
    pub(super) directory: &'a Path,
    pub(super) in_flight: usize,
    pub(super) keep_alive: Option<Duration>,
}

impl Launcher<'_> {
    /// Starts a broker that accepts bridges on `tls_port`.
    pub(super) fn hub(&self, port: u16, tls_port: u16) -> Result<Process, Failure> {
        let path = self.directory.display();
        let tls =
            format!("listener {tls_port} 127.0.0.1\ncertfile {path}/../certificate.pem\nkeyfile {path}/../key.pem\n");
        self.broker("hub", port, &tls)
    }

    /// Starts a broker with a bridge to the port `uplink`.
    pub(super) fn edge(&self, name: &str, port: u16, uplink: u16, topics: &str) -> Result<Process, Failure> {
        let (path, keep_alive) = (self.directory.display(), self.keep_alive.unwrap_or(DEFAULT_KEEP_ALIVE).as_secs());
        let bridge = format!(
            "connection {name}\naddress 127.0.0.1:{uplink}\nbridge_cafile {path}/../certificate.pem\n\
             cleansession false\nnotifications false\nrestart_timeout 1\nkeepalive_interval {keep_alive}\n{topics}"
        );
        self.broker(name, port, &bridge)
    }

    fn broker(&self, name: &str, port: u16, more: &str) -> Result<Process, Failure> {
        let (path, in_flight) = (self.directory.display(), self.in_flight);
        // `user` keeps a broker that root has started from losing access to its files. Otherwise it is ignored.
        let text = format!(
            "user root\nallow_anonymous true\npersistence true\npersistence_location {path}/\n\
             persistence_file {name}.db\nmax_inflight_messages {in_flight}\nmax_queued_messages 0\n\
             set_tcp_nodelay true\nlistener {port} 127.0.0.1\n{more}"
        );
        let file = self.directory.join(format!("{name}.conf"));
        std::fs::write(&file, text)?;
        let mut command = std::process::Command::new(servers::find("mosquitto").ok_or("mosquitto is missing")?);
        Ok(tokio::task::block_in_place(|| Process::start_server(name, command.arg("-c").arg(file), port, " running"))?)
    }
}

pub(super) struct MosquittoSite {
    edge_port: u16,
    /// The connected publishers for QoS 1 and QoS 0.
    publishers: [Child; 2],
    _subscriber: Child,
    _brokers: [Process; 2],
}

impl MosquittoSite {
    /// The parent of `directory` has the certificate.
    pub(super) fn start(
        directory: &Path,
        link: &Proxy,
        in_flight: usize,
        keep_alive: Option<Duration>,
        arrivals: &Arrivals,
    ) -> Result<MosquittoSite, Failure> {
        let (edge_port, hub_port, tls_port) = (free_port()?, free_port()?, free_port()?);
        let launcher = Launcher { directory, in_flight, keep_alive };
        let hub = launcher.hub(hub_port, tls_port)?;
        link.lead_to((Ipv4Addr::LOCALHOST, tls_port).into());
        let edge = launcher.edge("edge", edge_port, link.address().port(), "topic r out 1\ntopic a out 0\n")?;
        let mut subscriber = client("mosquitto_sub", hub_port);
        let mut subscriber = subscriber.args(["-q", "1", "-t", "r", "-t", "a"]).stdout(Stdio::piped()).spawn()?;
        let mut lines = BufReader::new(subscriber.stdout.take().ok_or("no output")?).lines();
        let arrivals = arrivals.clone();
        tokio::spawn(async move {
            while let Ok(Some(line)) = lines.next_line().await {
                arrivals.record(line.as_bytes());
            }
        });
        let publishers = [publisher(edge_port, Guarantee::Durable)?, publisher(edge_port, Guarantee::BestEffort)?];
        Ok(MosquittoSite { edge_port, publishers, _subscriber: subscriber, _brokers: [edge, hub] })
    }

    pub(super) async fn publish(&mut self, guarantee: Guarantee, records: &[String]) -> Result<Vec<Key>, Failure> {
        if records.len() <= MAX_QUEUED {
            write_lines(&mut self.publishers[guarantee as usize], records).await?;
        } else {
            for part in records.chunks(MAX_QUEUED) {
                let mut publisher = publisher(self.edge_port, guarantee)?;
                write_lines(&mut publisher, part).await?;
                if !publisher.wait().await?.success() {
                    return Err("mosquitto_pub has failed".into());
                }
            }
        }
        Ok(records.iter().map(|record| Key::of(record.as_bytes())).collect())
    }
}

/// The first line of the broker's help, which names its version.
pub(super) fn version() -> Option<String> {
    let help = std::process::Command::new(servers::find("mosquitto")?).arg("-h").output().ok()?;
    String::from_utf8_lossy(&help.stdout).lines().next().map(str::to_owned)
}

fn client(program: &str, port: u16) -> Command {
    let mut command = Command::new(program);
    command.args(["-h", "127.0.0.1", "-p", &port.to_string(), "--nodelay"]).kill_on_drop(true);
    command
}

/// Starts a client that publishes each line of its input.
fn publisher(port: u16, guarantee: Guarantee) -> std::io::Result<Child> {
    let (qos, topic) = match guarantee {
        Guarantee::Durable => ("1", "r"),
        Guarantee::BestEffort => ("0", "a"),
    };
    client("mosquitto_pub", port).args(["-l", "-q", qos, "-t", topic]).stdin(Stdio::piped()).spawn()
}

async fn write_lines(publisher: &mut Child, records: &[String]) -> Result<(), Failure> {
    let input = publisher.stdin.as_mut().ok_or("no input")?;
    Ok(input.write_all((records.join("\n") + "\n").as_bytes()).await?)
}
