//! The processes of one measurement.

use crate::forward::process::Process;
use crate::forward::role::{Arrived, Command, Role, Sent};
pub use crate::forward::servers::find;
use crate::forward::servers::{Chain, certify};
use crate::workload::Workload;
use serde::Serialize;
use std::net::TcpListener;
use std::path::{Path, PathBuf};

/// Who forwards.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, clap::ValueEnum)]
#[serde(rename_all = "snake_case")]
pub enum System {
    /// Enroute, in each of the modes.
    Enroute,
    /// Enroute with best effort, and the subscriber's session on the subscriber's own runtime.
    EnrouteInline,
    /// Enroute with reliable events.
    #[value(skip)]
    EnrouteReliable,
    /// Enroute with durable events.
    #[value(skip)]
    EnrouteDurable,
    /// Bare libp2p streams and relays.
    Stream,
    /// Zenoh, through routers.
    Zenoh,
    /// The same over TLS.
    ZenohTls,
    /// NATS: Debian's nats-server, with the least clients that the protocol allows.
    Nats,
    /// The same server, with NATS' own client library for Rust.
    NatsLibrary,
    /// The same over TLS.
    NatsTls,
    /// The same server with its store, JetStream, in files.
    Jetstream,
    /// Mosquitto: Debian's.
    Mosquitto,
    /// Mosquitto with quality of service 1.
    #[value(name = "mosquitto-1")]
    Mosquitto1,
    /// Mosquitto with quality of service 2.
    #[value(name = "mosquitto-2")]
    Mosquitto2,
}

/// What is forwarded how.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Case {
    /// Brokers in the chain.
    pub brokers: usize,
    /// Bytes of an event.
    pub body: usize,
    /// Subscriptions of others, placed at the last broker.
    pub foreign: usize,
    /// Subscribers at the last broker, each of which gets every event.
    pub subscribers: usize,
}

impl System {
    /// Those that promise nothing.
    pub const BEST_EFFORT: [System; 6] =
        [System::Enroute, System::Stream, System::Zenoh, System::Nats, System::NatsLibrary, System::Mosquitto];

    /// Its name.
    pub fn name(self) -> &'static str {
        match self {
            System::Enroute => "enroute",
            System::EnrouteInline => "enroute-inline",
            System::EnrouteReliable => "enroute-reliable",
            System::EnrouteDurable => "enroute-durable",
            System::Stream => "stream",
            System::Zenoh => "zenoh",
            System::ZenohTls => "zenoh-tls",
            System::Nats => "nats",
            System::NatsLibrary => "nats-library",
            System::NatsTls => "nats-tls",
            System::Jetstream => "jetstream",
            System::Mosquitto => "mosquitto",
            System::Mosquitto1 => "mosquitto-1",
            System::Mosquitto2 => "mosquitto-2",
        }
    }

    /// Whether it is Enroute, in whatever mode.
    pub fn is_enroute(self) -> bool {
        matches!(self, System::Enroute | System::EnrouteInline | System::EnrouteReliable | System::EnrouteDurable)
    }

    /// Whether its brokers store what they get.
    pub(crate) fn stores(self) -> bool {
        matches!(self, System::EnrouteDurable | System::Jetstream) || self.server() == Some("mosquitto")
    }

    /// Whether its brokers have a directory.
    fn has_directory(self) -> bool {
        self.stores() || self.has_certificate()
    }

    /// Whether its brokers show a certificate, which is in their directory.
    pub(crate) fn has_certificate(self) -> bool {
        matches!(self, System::ZenohTls | System::NatsTls)
    }

    /// Debian's program for its broker, if that is one.
    pub fn server(self) -> Option<&'static str> {
        match self {
            System::Nats | System::NatsLibrary | System::NatsTls | System::Jetstream => Some("nats-server"),
            System::Mosquitto | System::Mosquitto1 | System::Mosquitto2 => Some("mosquitto"),
            System::Enroute
            | System::EnrouteInline
            | System::EnrouteReliable
            | System::EnrouteDurable
            | System::Stream
            | System::Zenoh
            | System::ZenohTls => None,
        }
    }

    /// Whether this program plays it.
    pub fn is_own(self) -> bool {
        self.is_enroute() || self == System::Stream
    }

    /// Whether it is measured in a case: others' subscriptions mean nothing where topics are exact, and servers that store
    /// stand alone.
    pub fn takes(self, case: &Case) -> bool {
        let has_topics = case.foreign == 0 && (!self.stores() || case.brokers == 1);
        self.is_enroute() || has_topics && (self != System::Stream || case.subscribers == 1)
    }
}

/// Running processes; they end with this value.
#[derive(Debug)]
pub struct Network {
    brokers: Vec<Process>,
    foreign: Option<Process>,
    subscriber: Process,
    publisher: Process,
    subscribers: u64,
    /// Last, so that the brokers end before it does.
    _data: Data,
}

/// A directory for what brokers store, which goes with this value.
#[derive(Debug)]
struct Data(PathBuf);

impl Data {
    /// Beside a program, since a directory for temporary files may be in memory.
    fn beside(program: &Path, system: System) -> Data {
        Data(program.with_file_name(format!("forward-{}-{}", system.name(), std::process::id())))
    }

    fn directory(&self, number: usize) -> Result<PathBuf, String> {
        let directory = self.0.join(number.to_string());
        let made = std::fs::create_dir_all(&directory);
        made.map_err(|error| format!("cannot make {}: {error}", directory.display()))?;
        Ok(directory)
    }
}

impl Drop for Data {
    fn drop(&mut self) {
        // There is none if no broker has one.
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

/// A broker takes huge pages when it has so many filters.
const HUGE_PAGES_FROM: usize = 20_000;

/// The programs that play the roles.
#[derive(Clone, Debug)]
pub struct Programs {
    /// This one.
    pub own: PathBuf,
    /// The one for the peers.
    pub peers: PathBuf,
    /// What this one is to draw events and the subscriptions of others from.
    pub workload: Option<Workload>,
}

impl Programs {
    fn start(&self, name: &str, system: System, case: &Case, role: &Role) -> Result<Process, String> {
        if !system.is_own() {
            return Process::start(name, &mut std::process::Command::new(&self.peers), role);
        }
        let mut command = std::process::Command::new(&self.own);
        command.arg("forward-role").args(self.workload.iter().flat_map(|workload| ["--workload", workload.name()]));
        // As `enroute run` has it: see docs/decisions/0012-mimalloc.md.
        command.env("MIMALLOC_PURGE_DELAY", "60000");
        if case.foreign < HUGE_PAGES_FROM {
            command.env("MIMALLOC_ALLOW_THP", "0");
        }
        Process::start(name, &mut command, role)
    }
}

impl Network {
    /// Starts everything and sends events until some arrive.
    ///
    /// # Errors
    /// If a process does not start, or nothing arrives.
    pub fn start(programs: &Programs, system: System, case: &Case) -> Result<Network, String> {
        let data = Data::beside(&programs.own, system);
        let (mut brokers, mut chain) = (Vec::<Process>::new(), Chain::default());
        for number in 1..=case.brokers {
            let name = format!("broker {number}");
            let port = free_port()?;
            let upstream = brokers.last().map(|broker| broker.address.clone());
            let data_dir = system.has_directory().then(|| data.directory(number)).transpose()?;
            if let Some(directory) = data_dir.as_deref().filter(|_| system.has_certificate()) {
                certify(directory)?;
            }
            brokers.push(match system.server() {
                Some(_) => chain.start(&name, system, port, &data.directory(number)?)?,
                None => {
                    let role = Role::Broker { system: system.name().into(), port, upstream, data_dir };
                    programs.start(&name, system, case, &role)?
                }
            });
        }
        let (first, last) = (brokers[0].address.clone(), brokers[case.brokers - 1].address.clone());
        let foreign = (case.foreign > 0).then(|| {
            let role = Role::Foreign { address: last.clone(), subscriptions: case.foreign };
            programs.start("foreign", system, case, &role)
        });
        let foreign = foreign.transpose()?;
        let name = system.name().to_owned();
        let role = Role::Subscriber { system: name.clone(), address: last, connections: case.subscribers };
        let subscriber = programs.start("subscriber", system, case, &role)?;
        let role = Role::Publisher { system: name, address: first, body: case.body };
        let publisher = programs.start("publisher", system, case, &role)?;
        let subscribers = case.subscribers as u64;
        let mut network = Network { brokers, foreign, subscriber, publisher, subscribers, _data: data };
        for _ in 0..100 {
            let (sent, arrived) = network.publish(0.2, Some(1_000.0))?;
            if arrived.events == sent.events * network.subscribers {
                return Ok(network);
            }
        }
        Err(format!("{}: what is sent does not all arrive", system.name()))
    }

    /// Publishes for some time, at a rate or as fast as it goes, and waits for what arrives.
    ///
    /// # Errors
    /// If a process has ended.
    pub fn publish(&mut self, seconds: f64, rate: Option<f64>) -> Result<(Sent, Arrived), String> {
        let sent: Sent = self.publisher.ask(&Command::Publish { seconds, rate })?;
        let arrived = self.subscriber.ask(&Command::Collect { events: sent.events * self.subscribers })?;
        Ok((sent, arrived))
    }

    /// How many blocks of memory each of Enroute's brokers has asked for so far.
    ///
    /// # Errors
    /// If a process has ended.
    pub fn allocations(&mut self) -> Result<Vec<u64>, String> {
        self.brokers.iter_mut().map(|broker| broker.ask(&Command::Allocations)).collect()
    }

    /// All processes, from publisher to subscriber.
    pub fn processes(&self) -> impl Iterator<Item = &Process> {
        let publisher = std::iter::once(&self.publisher);
        publisher.chain(&self.brokers).chain(&self.foreign).chain(std::iter::once(&self.subscriber))
    }
}

pub(crate) fn free_port() -> Result<u16, String> {
    let listener = TcpListener::bind("127.0.0.1:0").and_then(|listener| listener.local_addr());
    listener.map(|address| address.port()).map_err(|error| error.to_string())
}
