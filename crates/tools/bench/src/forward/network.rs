//! The processes of one measurement.

use crate::forward::broker::{BrokerCommand, enroute_program};
use crate::forward::foreign::Reference;
use crate::forward::process::Process;
use crate::forward::role::{Arrived, Command, Role, Sent};
use crate::forward::run::Method;
pub use crate::forward::servers::find;
use crate::forward::servers::{Chain, broker_directory, data_directory, generate_certificate, start_in_chain};
use crate::workload::Workload;
use enroute_testkit::TempDir;
use serde::Serialize;
use std::path::PathBuf;

/// A messaging system under test.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, clap::ValueEnum)]
#[serde(rename_all = "snake_case")]
pub enum System {
    /// Enroute, with each guarantee in `--modes`.
    Enroute,
    /// Enroute with best-effort delivery and the subscriber's session on the application's runtime.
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
    /// Zenoh over TLS.
    ZenohTls,
    /// Debian's nats-server with minimal clients.
    Nats,
    /// nats-server with the official Rust client.
    NatsLibrary,
    /// nats-server with the official Rust client, over TLS.
    NatsTls,
    /// nats-server with JetStream file storage.
    Jetstream,
    /// Debian's Mosquitto.
    Mosquitto,
    /// Mosquitto with QoS 1.
    #[value(name = "mosquitto-1")]
    Mosquitto1,
    /// Mosquitto with QoS 2.
    #[value(name = "mosquitto-2")]
    Mosquitto2,
}

/// The parameters of one measurement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Case {
    /// Brokers in the chain.
    pub brokers: usize,
    /// Size of an event in bytes.
    pub body: usize,
    /// Number of background subscriptions at the last broker.
    pub foreign: usize,
    /// Clients that the background subscriptions are spread over. Each of `foreign_brokers` has at least one.
    pub foreign_clients: usize,
    /// Further brokers that have those clients, each with a link to the last broker.
    pub foreign_brokers: usize,
    /// Subscribers at the last broker, each of which gets every event.
    pub subscribers: usize,
}

impl System {
    /// The systems without a delivery guarantee.
    pub const BEST_EFFORT: [System; 6] =
        [System::Enroute, System::Stream, System::Zenoh, System::Nats, System::NatsLibrary, System::Mosquitto];

    /// The name in tables and on the command line.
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

    /// Whether this is a variant of Enroute.
    pub fn is_enroute(self) -> bool {
        matches!(self, System::Enroute | System::EnrouteInline | System::EnrouteReliable | System::EnrouteDurable)
    }

    /// Whether the system's brokers write messages to disk.
    pub(crate) fn stores(self) -> bool {
        matches!(self, System::EnrouteDurable | System::Jetstream) || self.server() == Some("mosquitto")
    }

    /// Whether the system's brokers need a directory.
    fn has_directory(self) -> bool {
        self.stores() || self.has_certificate()
    }

    /// Whether the system's brokers use a TLS certificate from their directory.
    pub(crate) fn has_certificate(self) -> bool {
        matches!(self, System::ZenohTls | System::NatsTls)
    }

    /// The external server program, if the system uses one.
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

    /// Whether `enroute-bench` itself runs the system's processes.
    pub fn is_own(self) -> bool {
        self.is_enroute() || self == System::Stream
    }

    /// Whether a case applies to this system. Background subscriptions cost nothing with exact topics, and other
    /// systems with storage are measured only as a single server.
    pub fn takes(self, case: &Case) -> bool {
        let has_topics = case.foreign == 0 && (!self.stores() || case.brokers == 1);
        self.is_enroute() || has_topics && (self != System::Stream || case.subscribers == 1)
    }
}

/// The running processes of a measurement. Dropping the value kills them.
#[derive(Debug)]
pub struct Network {
    brokers: Vec<Process>,
    foreign: Option<Process>,
    subscriber: Process,
    publisher: Process,
    subscribers: u64,
    /// A matcher with the background subscriptions, if they are a workload's.
    pub reference: Option<Reference>,
    /// The matches of the latest events that the background subscriptions did not receive. Negative for a surplus.
    pub missing_matches: i64,
    /// Declared last, so that the brokers exit before their files are deleted.
    _data: TempDir,
}

/// Number of filters from which `enroute run` enables huge pages.
const HUGE_PAGES_THRESHOLD: usize = 20_000;

/// The publisher's window if events match background subscriptions. A full queue of such events would take many seconds
/// to deliver.
const MATCHING_WINDOW: usize = 1_024;
/// The number of times that the background subscriptions may fall idle before their matches count as missing.
const MAX_IDLE_WAITS: usize = 10;

/// The programs that run the roles.
#[derive(Clone, Debug)]
pub struct Programs {
    /// Path of `enroute-bench`.
    pub own: PathBuf,
    /// Path of the program that runs the other systems.
    pub peers: PathBuf,
    /// The source of Enroute's events and background subscriptions.
    pub workload: Option<Workload>,
}

impl Programs {
    fn start(&self, name: &str, system: System, case: &Case, role: &Role) -> Result<Process, String> {
        if !system.is_own() {
            return Process::start(name, &mut std::process::Command::new(&self.peers), role);
        }
        let mut command = std::process::Command::new(&self.own);
        command.arg("forward-role").args(self.workload.iter().flat_map(|workload| ["--workload", workload.name()]));
        if self.workload.is_some() && case.foreign > 0 {
            command.args(["--window", &MATCHING_WINDOW.to_string()]);
        }
        // Configure the allocator like `enroute run` does; see docs/design/core-and-node.md#memory.
        command.env("MIMALLOC_PURGE_DELAY", "60000");
        if case.foreign < HUGE_PAGES_THRESHOLD {
            command.env("MIMALLOC_ALLOW_THP", "0");
        }
        Process::start(name, &mut command, role)
    }
}

impl Network {
    /// Starts all processes and sends test events until a whole batch arrives.
    ///
    /// # Errors
    /// If a process does not start, or nothing arrives.
    pub fn start(programs: &Programs, system: System, case: &Case) -> Result<Network, String> {
        Network::start_as(programs, system, case, Method::default())
    }

    /// As [`Network::start`], with the brokers that a method asks for.
    pub(crate) fn start_as(
        programs: &Programs,
        system: System,
        case: &Case,
        method: Method,
    ) -> Result<Network, String> {
        let data = data_directory(&format!("forward-{}", system.name()))?;
        let (mut brokers, mut chain) = (Vec::<Process>::new(), Chain::new(case.brokers));
        for number in 1..=case.brokers {
            let name = format!("broker {number}");
            let port = free_port()?;
            let upstream = brokers.last().map(|broker| broker.address.clone());
            let data_dir = system.has_directory().then(|| broker_directory(&data, number)).transpose()?;
            if let Some(directory) = data_dir.as_deref().filter(|_| system.has_certificate()) {
                generate_certificate(directory)?;
            }
            brokers.push(match system.server() {
                Some(_) => chain.start(&name, system, port, &broker_directory(&data, number)?)?,
                None if method.standalone && system.is_enroute() => {
                    let directory = broker_directory(&data, number)?;
                    let broker = match method.match_threads {
                        Some(threads) => BrokerCommand::with_match_threads(&enroute_program(None)?, port, threads),
                        None => BrokerCommand::new(&enroute_program(None)?, port),
                    };
                    start_in_chain(broker, &name, upstream.as_deref(), system.stores(), &directory)?
                }
                None => {
                    let role = Role::Broker { system: system.name().into(), port, upstream, data_dir };
                    programs.start(&name, system, case, &role)?
                }
            });
        }
        let (first, last) = (brokers[0].address.clone(), brokers[case.brokers - 1].address.clone());
        let foreign = (case.foreign > 0).then(|| {
            let Case { foreign: subscriptions, foreign_clients: clients, foreign_brokers: brokers, .. } = *case;
            let role = Role::Foreign { address: last.clone(), subscriptions, clients, brokers };
            programs.start("foreign", system, case, &role)
        });
        let foreign = foreign.transpose()?;
        let name = system.name().to_owned();
        let role = Role::Subscriber { system: name.clone(), address: last, connections: case.subscribers };
        let subscriber = programs.start("subscriber", system, case, &role)?;
        let role = Role::Publisher { system: name, address: first, body: case.body };
        let publisher = programs.start("publisher", system, case, &role)?;
        let subscribers = case.subscribers as u64;
        let workload = programs.workload.filter(|_| case.foreign > 0);
        let reference = workload.map(|workload| Reference::new(&workload.open(1), case.foreign));
        let mut network = Network {
            brokers,
            foreign,
            subscriber,
            publisher,
            subscribers,
            reference,
            missing_matches: 0,
            _data: data,
        };
        for _ in 0..100 {
            let (sent, arrived) = network.publish(0.2, Some(1_000.0))?;
            if arrived.events == sent.events * network.subscribers && network.missing_matches == 0 {
                return Ok(network);
            }
        }
        Err(format!("{}: what is sent does not all arrive", system.name()))
    }

    /// Publishes for `seconds`, at `rate` or as fast as possible, and waits for the deliveries.
    ///
    /// # Errors
    /// If a process has ended.
    pub fn publish(&mut self, seconds: f64, rate: Option<f64>) -> Result<(Sent, Arrived), String> {
        let sent: Sent = self.publisher.ask(&Command::Publish { seconds, rate })?;
        let arrived = self.subscriber.ask(&Command::Collect { events: sent.events * self.subscribers })?;
        if let (Some(reference), Some(foreign)) = (&mut self.reference, &mut self.foreign) {
            let mut missing = reference.advance(sent.events).cast_signed();
            for _ in 0..MAX_IDLE_WAITS {
                let matches: Arrived = foreign.ask(&Command::Collect { events: missing.cast_unsigned() })?;
                missing -= matches.events.cast_signed();
                if missing <= 0 {
                    break;
                }
            }
            self.missing_matches = missing;
        }
        Ok((sent, arrived))
    }

    /// The number of allocations so far in each Enroute broker.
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
    enroute_testkit::reserve_port().map_err(|error| error.to_string())
}
