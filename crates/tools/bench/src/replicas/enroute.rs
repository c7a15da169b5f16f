//! An Enroute replica set with default settings.

use super::{DEADLINE, EVENT_BYTES, System, ports};
use crate::Failure;
use crate::forward::broker::{BrokerCommand, enroute_program};
use crate::forward::input::Events;
use crate::forward::process::Process;
use enroute_client::{Builder, Client, Mode, parse_address};
use serde_json::Value;
use std::collections::VecDeque;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;
use tokio::time::timeout;

const SET_FILE: &str = "bench.set";

pub(super) struct ReplicaSet {
    directory: PathBuf,
    client_ports: [u16; 3],
    replica_addresses: [String; 3],
    runtime: Runtime,
}

impl ReplicaSet {
    pub(super) fn create(directory: PathBuf) -> Result<ReplicaSet, Failure> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let replica_addresses = ports()?.map(|port| format!("127.0.0.1:{port}"));
        let set = ReplicaSet { directory, client_ports: ports()?, replica_addresses, runtime };
        let [a, b, c] = &set.replica_addresses;
        std::fs::write(set.directory.join(SET_FILE), set.replicas_command(&["new", a, b, c])?)?;
        Ok(set)
    }

    /// Runs `enroute replicas`, and returns its output.
    fn replicas_command(&self, arguments: &[&str]) -> Result<Vec<u8>, Failure> {
        let mut command = Command::new(enroute_program(None)?);
        let output = command.arg("replicas").args(arguments).current_dir(&self.directory).output()?;
        match output.status.success() {
            true => Ok(output.stdout),
            false => Err(format!("enroute replicas: {}", String::from_utf8_lossy(&output.stderr).trim()).into()),
        }
    }

    /// Connects to the leader, with the other replicas for failover.
    async fn connect(&self, leader: usize) -> Result<Client, Failure> {
        let address = |step: usize| parse_address(&format!("127.0.0.1:{}", self.client_ports[(leader + step) % 3]));
        let builder = Builder::new(address(0)?).add_broker(address(1)?).add_broker(address(2)?);
        Ok(builder.reconnect(true).connect().await?)
    }
}

impl System for ReplicaSet {
    fn labels(&self) -> [String; 2] {
        ["Enroute, TLS".into(), "two of three have synced".into()]
    }

    fn start_server(&self, index: usize) -> Result<Process, Failure> {
        let (port, name) = (self.client_ports[index], format!("enroute-{index}"));
        let mut command = BrokerCommand::new(&enroute_program(None)?, port).command;
        command.args(["--replicas", SET_FILE, "--replica-listen", &self.replica_addresses[index], "--data-dir", &name]);
        Ok(Process::start_listener(&name, command.current_dir(&self.directory), &[port], &self.directory)?)
    }

    fn leader(&self) -> Result<usize, Failure> {
        let output = self.replicas_command(&["status", "--replicas", SET_FILE, "--json"])?;
        let status: Value = serde_json::from_slice(&output)?;
        let ready = status["replicas"].as_array().into_iter().flatten().filter(|replica| replica["ready"] == true);
        let leader = self.replica_addresses.iter().position(|address| status["leader"] == address.as_str());
        leader.filter(|_| ready.count() == 3).ok_or_else(|| format!("the set is not ready: {status}").into())
    }

    fn publish(&self, leader: usize, window: usize, duration: Duration) -> Result<f64, Failure> {
        let measure = async {
            let (client, mut events) = (self.connect(leader).await?, Events::new(EVENT_BYTES));
            client.publish_as(Mode::Durable, events.next(0)).await?;
            let (started, mut unacknowledged, mut sent) = (Instant::now(), VecDeque::new(), 0);
            while started.elapsed() < duration {
                unacknowledged.push_back(client.publish_as_nowait(Mode::Durable, events.next(0)).await?);
                sent += 1;
                if unacknowledged.len() == window
                    && let Some(oldest) = unacknowledged.pop_front()
                {
                    oldest.await?;
                }
            }
            for publication in unacknowledged {
                publication.await?;
            }
            Ok(f64::from(sent) / started.elapsed().as_secs_f64())
        };
        self.runtime.block_on(async { timeout(duration + DEADLINE, measure).await? })
    }

    fn fail_over(&self, leader: usize, fail: &dyn Fn() -> Result<(), Failure>) -> Result<Duration, Failure> {
        let measure = async {
            let (client, mut events) = (self.connect(leader).await?, Events::new(EVENT_BYTES));
            let mut producer = client.publisher("bench").await?;
            producer.publish(events.next(0)).await?;
            let started = Instant::now();
            fail()?;
            // The leader may still acknowledge one event before the signal takes effect.
            producer.publish(events.next(0)).await?;
            producer.publish(events.next(0)).await?;
            Ok(started.elapsed())
        };
        self.runtime.block_on(async { timeout(DEADLINE, measure).await? })
    }
}
