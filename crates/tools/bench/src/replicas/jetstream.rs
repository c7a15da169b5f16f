//! A NATS cluster with one JetStream stream of three replicas, and a minimal client for it.

use super::{DEADLINE, EVENT_BYTES, RETRY_INTERVAL, System, ports};
use crate::Failure;
use crate::forward::process::Process;
use serde_json::Value;
use std::io::{BufRead, BufReader, BufWriter, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

const STREAM: &str = r#"{"name":"BENCH","subjects":["bench"],"storage":"file","num_replicas":3}"#;
const BUFFER_BYTES: usize = 64 << 10;
/// A cluster without a leader may not answer at all.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct Cluster {
    program: PathBuf,
    version: String,
    is_synced: bool,
    directory: PathBuf,
    client_ports: [u16; 3],
}

/// The server's version, such as `2.10.27`.
pub(super) fn version(program: &Path) -> Result<String, Failure> {
    let output = Command::new(program).arg("--version").output();
    let output = output.map_err(|error| format!("cannot start {}: {error}", program.display()))?;
    let text = String::from_utf8_lossy(&output.stdout);
    Ok(text.trim().rsplit_once(" v").ok_or_else(|| format!("no version of nats-server in '{text}'"))?.1.to_owned())
}

/// Whether this version has the setting `sync_interval`.
pub(super) fn can_sync(version: &str) -> bool {
    version.split('.').map(|number| number.parse().unwrap_or(0)).ge([2_u32, 10])
}

impl Cluster {
    pub(super) fn create(program: &Path, version: &str, is_synced: bool, directory: PathBuf) -> Result<Self, Failure> {
        let (client_ports, route_ports) = (ports()?, ports()?);
        let routes = route_ports.map(|port| format!("\"nats://127.0.0.1:{port}\"")).join(", ");
        let sync = if is_synced { ", sync_interval: always" } else { "" };
        for (index, (client, route)) in client_ports.into_iter().zip(route_ports).enumerate() {
            let store = directory.join(format!("nats-{index}"));
            let config = format!(
                "server_name: n{index}\nlisten: \"127.0.0.1:{client}\"\njetstream {{ store_dir: {store:?}{sync} }}\n\
                 cluster {{ name: bench, listen: \"127.0.0.1:{route}\", routes: [{routes}] }}\n"
            );
            std::fs::write(store.with_extension("conf"), config)?;
        }
        Ok(Cluster { program: program.to_owned(), version: version.to_owned(), is_synced, directory, client_ports })
    }
}

impl System for Cluster {
    fn labels(&self) -> [String; 2] {
        let (setting, guarantee) = match self.is_synced {
            true => ("`sync_interval: always`", "two of three have synced"),
            false => ("default settings", "two of three have written, without a sync"),
        };
        [format!("JetStream {}, {setting}", self.version), guarantee.into()]
    }

    fn start_server(&self, index: usize) -> Result<Process, Failure> {
        let (name, mut command) = (format!("nats-{index}"), Command::new(&self.program));
        command.arg("--config").arg(self.directory.join(format!("{name}.conf")));
        Ok(Process::start_listener(&name, &mut command, &[self.client_ports[index]], &self.directory)?)
    }

    fn leader(&self) -> Result<usize, Failure> {
        let mut connection = Connection::open(self.client_ports[0], REQUEST_TIMEOUT)?;
        let mut info = connection.request("$JS.API.STREAM.INFO.BENCH", "")?;
        if info["error"]["code"] == 404 {
            info = connection.request("$JS.API.STREAM.CREATE.BENCH", STREAM)?;
        }
        let followers = info["cluster"]["replicas"].as_array().into_iter().flatten();
        let current = followers.filter(|follower| follower["current"] == true).count();
        let leader = (0..3).find(|index| info["cluster"]["leader"] == format!("n{index}"));
        leader.filter(|_| current == 2).ok_or_else(|| format!("the stream is not ready: {info}").into())
    }

    fn publish(&self, leader: usize, window: usize, duration: Duration) -> Result<f64, Failure> {
        let mut connection = Connection::open(self.client_ports[leader], DEADLINE)?;
        let (started, mut unacknowledged, mut sent) = (Instant::now(), 0, 0);
        while started.elapsed() < duration {
            connection.send("bench", &[0; EVENT_BYTES])?;
            (sent, unacknowledged) = (sent + 1, unacknowledged + 1);
            if unacknowledged == window {
                connection.acknowledgement()?;
                unacknowledged -= 1;
            }
        }
        (0..unacknowledged).try_for_each(|_| connection.acknowledgement())?;
        Ok(f64::from(sent) / started.elapsed().as_secs_f64())
    }

    /// The publisher is connected to a follower and repeats its event, so this measures only the servers' failover.
    fn fail_over(&self, leader: usize, fail: &dyn Fn() -> Result<(), Failure>) -> Result<Duration, Failure> {
        let mut connection = Connection::open(self.client_ports[(leader + 1) % 3], RETRY_INTERVAL)?;
        let (started, mut acknowledged) = (Instant::now(), 0);
        fail()?;
        // The leader may still acknowledge one event before the signal takes effect.
        while acknowledged < 2 {
            if started.elapsed() > DEADLINE {
                return Err(format!("JetStream has not recovered in {DEADLINE:?}").into());
            }
            connection.send("bench", &[0; EVENT_BYTES])?;
            acknowledged += u32::from(connection.acknowledgement().is_ok());
        }
        Ok(started.elapsed())
    }
}

/// A connection that receives the replies to all its messages on one subject.
struct Connection {
    output: BufWriter<TcpStream>,
    input: BufReader<TcpStream>,
    line: String,
    reply: Vec<u8>,
    inbox: String,
}

impl Connection {
    fn open(port: u16, timeout: Duration) -> Result<Connection, Failure> {
        let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(timeout))?;
        let inbox = format!("inbox.{}", stream.local_addr()?.port());
        let input = BufReader::with_capacity(BUFFER_BYTES, stream.try_clone()?);
        let mut output = BufWriter::with_capacity(BUFFER_BYTES, stream);
        write!(output, "CONNECT {{\"verbose\":false,\"pedantic\":false}}\r\nSUB {inbox} 1\r\n")?;
        Ok(Connection { output, input, line: String::new(), reply: Vec::new(), inbox })
    }

    fn send(&mut self, subject: &str, payload: &[u8]) -> std::io::Result<()> {
        write!(self.output, "PUB {subject} {} {}\r\n", self.inbox, payload.len())?;
        self.output.write_all(payload)?;
        self.output.write_all(b"\r\n")
    }

    /// Returns the next reply. It flushes the output only before it has to wait, so that messages are sent in batches.
    fn receive(&mut self) -> Result<&[u8], Failure> {
        loop {
            if self.input.buffer().is_empty() {
                self.output.flush()?;
            }
            self.line.clear();
            if self.input.read_line(&mut self.line)? == 0 {
                return Err("the NATS server has closed the connection".into());
            }
            match self.line.split_once(' ') {
                Some(("MSG", rest)) => {
                    let length: usize = rest.split_whitespace().last().unwrap_or_default().parse()?;
                    self.reply.resize(length + 2, 0);
                    self.input.read_exact(&mut self.reply)?;
                    return Ok(&self.reply[..length]);
                }
                None if self.line == "PING\r\n" => self.output.write_all(b"PONG\r\n")?,
                _ => {}
            }
        }
    }

    fn request(&mut self, subject: &str, body: &str) -> Result<Value, Failure> {
        self.send(subject, body.as_bytes())?;
        Ok(serde_json::from_slice(self.receive()?)?)
    }

    fn acknowledgement(&mut self) -> Result<(), Failure> {
        let reply = self.receive()?;
        if reply.starts_with(br#"{"stream""#) { Ok(()) } else { Err(String::from_utf8_lossy(reply).into()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_compared_by_their_numbers() {
        assert_eq!(["2.9.10", "2.10.0", "2.12.1-beta", "3.0.0"].map(can_sync), [false, true, true, true]);
    }
}
