//! Broker processes and the links between them.

mod change;
mod link;
mod mesh;

pub(crate) use change::{Change, Way};
pub(crate) use link::Link;

use crate::RealError;
use crate::clock::Clock;
use crate::log::Reader;
use crate::namespace::Namespace;
use crate::ports::Ports;
use crate::process::{Gateway, OwnConfig, Process, ProcessConfig, Profile, multiaddress};
use crate::proxy::{Proxy, Wire};
use crate::status::{Goal, StatusView, Streak, Traffic, parent_id, reachable_from};
use enroute_client::{Client, Multiaddr, NodeStatus};
use enroute_netsim::Dial;
use futures::future::join_all;
use mesh::Gate;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitStatus;
use std::time::Duration;
use tokio::net::TcpSocket;
use tokio::time::{MissedTickBehavior, interval, timeout};

/// The interval between status polls while the network converges.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The timeout of a status request. A broker that is killed or stopped meanwhile never replies.
const STATUS_TIMEOUT: Duration = Duration::from_secs(10);
/// The wait for the end of a dead broker's log, which the child of a wrapper script may keep open.
const LOG_TIMEOUT: Duration = Duration::from_secs(5);
/// The most brokers that start at the same time.
const PARALLEL_STARTS: usize = 16;
/// The file beside the brokers' directories in which a run lists its steps.
pub(crate) const TIMELINE: &str = "steps";
/// The directory beside them that has the key of a closed network.
pub(crate) const NETWORK_KEY: &str = "enroute-network";
/// The most reads in flight in one direction of a link. Many small events on a long link need more than a proxy's default.
const LINK_CHUNKS: usize = 1_024;

/// The configuration of a [`Network`].
#[derive(Clone, Debug)]
pub struct Plans {
    /// The names of the brokers.
    pub brokers: Vec<String>,
    /// The links, each with the indices of its two brokers and its properties.
    pub links: Vec<([usize; 2], Wire)>,
    /// Whether the first end of a link dials, or both.
    pub dial: Dial,
    /// The `enroute` executable.
    pub program: PathBuf,
    /// The directory for the brokers' data.
    pub folder: PathBuf,
    /// The keepalive interval. Default: that of the brokers.
    pub keep_alive_ms: Option<u64>,
    /// Whether brokers merge the filters that they announce.
    pub merge: bool,
    /// Whether each broker runs in its own network namespace. This needs root and the program `ip`.
    pub namespaces: bool,
}

/// A broker, which may be down.
struct Broker {
    plan: ProcessConfig,
    process: Option<Process>,
    /// Declared after the process, so that it is dropped later.
    _space: Namespace,
    /// The broker's id. It is empty until the first start.
    id: String,
    /// The number of starts.
    starts: u64,
    /// Whether the process is stopped with SIGSTOP.
    frozen: bool,
    /// The proxy for clients, which allows their connections to be silenced.
    front: Proxy,
    /// Holds its fixed ports while it is down.
    reserved: Vec<TcpSocket>,
    /// The broker to which a leaf was attached at the last poll.
    parent: Option<usize>,
}

/// A network of broker processes on this machine. Dropping it kills them.
pub struct Network {
    program: PathBuf,
    brokers: Vec<Broker>,
    links: Vec<Link>,
    /// The addresses that the core brokers announce, if some of them choose their links.
    gates: Vec<Gate>,
    leaves: BTreeSet<usize>,
    /// The silenced links, as the broker's index and start count, and its id for the link.
    dead: BTreeSet<((usize, u64), u64)>,
    traffic: Traffic,
}

impl Network {
    /// Prepares a network and starts only its proxies. It must be called within a tokio runtime.
    ///
    /// # Errors
    /// [`RealError::Io`].
    pub async fn new(plans: Plans) -> Result<Network, RealError> {
        Network::with_leaves(plans, BTreeSet::new()).await
    }

    /// Like [`Network::new`]. The links whose first end is a leaf are its uplinks, in dialling order.
    pub(crate) async fn with_leaves(plans: Plans, leaves: BTreeSet<usize>) -> Result<Network, RealError> {
        let space = |number| if plans.namespaces { Namespace::create(number) } else { Ok(Namespace::loopback()) };
        let spaces = (0..plans.brokers.len()).map(space).collect::<Result<Vec<_>, _>>()?;
        let mut peers = vec![Vec::new(); plans.brokers.len()];
        let mut links = Vec::new();
        let mut queues = vec![None; plans.brokers.len()];
        for (ends, wire) in plans.links {
            for end in ends {
                queues[end] = [queues[end], wire.queue].into_iter().flatten().min();
            }
            let diallers = match plans.dial {
                Dial::Both if !leaves.contains(&ends[0]) => 2,
                Dial::One | Dial::Both => 1,
            };
            let mut proxies = Vec::new();
            for &dialler in &ends[..diallers] {
                let proxy = Proxy::with_capacity(spaces[dialler].outside, wire, LINK_CHUNKS).await?;
                peers[dialler].push(proxy.address());
                proxies.push(proxy);
            }
            links.push(Link::new(ends, wire, proxies));
        }
        let mut brokers = Vec::new();
        let mut folders = BTreeSet::from([TIMELINE.to_owned(), NETWORK_KEY.to_owned()]);
        for (((name, mut peers), space), queue) in plans.brokers.into_iter().zip(peers).zip(spaces).zip(queues) {
            let mut settings = toml::Table::new();
            if leaves.contains(&brokers.len()) {
                let parents: Vec<String> = peers.drain(..).map(|peer| multiaddress(peer).to_string()).collect();
                settings.insert("leaf".into(), parents.into());
            }
            let plan = ProcessConfig {
                folder: plans.folder.join(folder_name(&name, &mut folders)),
                name,
                host: space.inside,
                peers,
                keep_alive_ms: plans.keep_alive_ms,
                merge: plans.merge,
                queue,
                within: space.within(),
                clock: None,
                disk_full: false,
                settings,
                profile: Profile::default(),
                ports: None,
                is_provisioned: false,
                own: OwnConfig::default(),
            };
            let front = Proxy::start(Namespace::loopback().outside, Wire::default()).await?;
            let id = String::new();
            brokers.push(Broker {
                plan,
                process: None,
                _space: space,
                id,
                starts: 0,
                frozen: false,
                front,
                reserved: Vec::new(),
                parent: None,
            });
        }
        let (dead, traffic) = (BTreeSet::new(), Traffic::default());
        Ok(Network { program: plans.program, brokers, links, gates: Vec::new(), leaves, dead, traffic })
    }

    /// Starts a broker with its previous identity, unless it is running.
    ///
    /// # Errors
    /// [`RealError::Start`].
    pub async fn start(&mut self, broker: usize) -> Result<(), RealError> {
        if self.runs(broker) { Ok(()) } else { self.start_together(&[broker]).await }
    }

    /// Starts brokers that are down, all at the same time.
    async fn start_together(&mut self, brokers: &[usize]) -> Result<(), RealError> {
        // Only Linux lets a broker listen on a port that is still reserved.
        if !cfg!(target_os = "linux") {
            for &broker in brokers {
                self.brokers[broker].reserved.clear();
            }
        }
        let starts = brokers.iter().map(|&broker| Process::start(&self.program, &self.brokers[broker].plan));
        for (&broker, process) in brokers.iter().zip(join_all(starts).await) {
            self.note_start(broker, process?);
        }
        Ok(())
    }

    fn note_start(&mut self, broker: usize, process: Process) {
        let it = &mut self.brokers[broker];
        it.reserved.clear();
        (it.id, it.starts) = (process.id.clone(), it.starts + 1);
        let address = process.address;
        if let (Some(ports), Gateway { http: Some(http), mqtt: Some(mqtt) }) = (&mut it.plan.ports, process.gateway) {
            *ports = Ports { broker: address, http, mqtt };
        }
        it.process = Some(process);
        self.lead_to(broker, Some(address));
    }

    /// Sets the destination of the proxies through which a broker is dialled.
    fn lead_to(&self, broker: usize, address: Option<SocketAddr>) {
        for link in &self.links {
            for (side, proxy) in link.proxies.iter().enumerate() {
                if link.ends[1 - side] == broker {
                    proxy.set_target(address);
                }
            }
        }
        self.brokers[broker].front.set_target(address);
    }

    /// Keeps the ports of a broker that has exited from leading to one of another network.
    fn note_exit(&mut self, broker: usize) {
        self.lead_to(broker, None);
        let it = &mut self.brokers[broker];
        it.reserved = it.plan.ports.map(Ports::reserve).unwrap_or_default();
    }

    /// Starts all brokers that are down.
    ///
    /// # Errors
    /// [`RealError::Start`].
    pub async fn start_all(&mut self) -> Result<(), RealError> {
        loop {
            // Earlier brokers dial later ones, and wait longer after each failure.
            let down: Vec<usize> = (0..self.brokers.len()).rev().filter(|&broker| !self.runs(broker)).collect();
            let Some(&first) = down.last() else { return Ok(()) };
            let batch: Vec<usize> =
                down.into_iter().filter(|&it| !self.lacks_first_uplink(it)).take(PARALLEL_STARTS).collect();
            // Leaves may list each other first.
            self.start_together(&if batch.is_empty() { vec![first] } else { batch }).await?;
        }
    }

    /// Whether a leaf that started now would fail over, and then stay with that other uplink.
    fn lacks_first_uplink(&self, broker: usize) -> bool {
        self.leaves.contains(&broker)
            && self.links().find(|ends| ends[0] == broker).is_some_and(|ends| !self.runs(ends[1]))
    }

    /// Kills a broker with SIGKILL, if it is running.
    ///
    /// # Errors
    /// [`RealError::Io`].
    pub async fn kill(&mut self, broker: usize) -> Result<(), RealError> {
        self.brokers[broker].frozen = false;
        if let Some(process) = self.brokers[broker].process.take() {
            process.kill().await?;
            self.note_exit(broker);
        }
        Ok(())
    }

    /// Stops a broker cleanly, if it is running. It must exit with one of these codes.
    pub(crate) async fn stop(&mut self, broker: usize, codes: &[i32]) -> Result<(), RealError> {
        self.freeze(broker, false)?;
        let Some(process) = self.brokers[broker].process.take() else { return Ok(()) };
        let stopped = process.stop(codes).await;
        self.note_exit(broker);
        stopped.map_err(|error| named(self.name(broker), &error))
    }

    /// Adds settings for a broker's next starts.
    pub(crate) fn configure(&mut self, broker: usize, settings: toml::Table) {
        self.brokers[broker].plan.settings.extend(settings);
    }

    pub(crate) fn set_own_config(&mut self, broker: usize, config: OwnConfig) {
        self.brokers[broker].plan.own = config;
    }

    /// Gives each broker its name, HTTP and MQTT, and lets it keep the ports of its first start.
    pub(crate) fn serve_applications(&mut self) {
        for it in &mut self.brokers {
            let any = SocketAddr::new(it.plan.host, 0);
            it.plan.ports = Some(Ports { broker: any, http: any, mqtt: any });
        }
    }

    pub(crate) fn plan(&self, broker: usize) -> &ProcessConfig {
        &self.brokers[broker].plan
    }

    pub(crate) fn all_links(&self) -> &[Link] {
        &self.links
    }

    /// The session that requests the status of a running broker.
    pub(crate) fn monitor(&self, broker: usize) -> Option<&Client> {
        self.brokers[broker].process.as_ref()?.monitor.as_ref()
    }

    /// The id and the gateway of a running broker.
    pub(crate) fn gateway(&self, broker: usize) -> Option<(&str, Gateway)> {
        self.brokers[broker].process.as_ref().map(|process| (process.id.as_str(), process.gateway))
    }

    /// Cuts a link, which closes its connections and refuses new ones.
    pub fn cut(&mut self, link: usize) {
        self.links[link].cut(None);
    }

    /// Heals a link.
    pub fn heal(&mut self, link: usize) {
        self.links[link].heal(None);
    }

    /// Resets a link's connections. New ones are accepted immediately.
    pub fn reset(&self, link: usize) {
        self.links[link].apply(Proxy::reset);
    }

    /// Blocks a link for a while. It stays connected and loses nothing.
    pub fn stall(&self, link: usize, time: Duration) {
        self.links[link].apply(|proxy| proxy.stall(time));
    }

    /// Silently drops the traffic of a link's current connections. New connections work. The network has not converged
    /// until both ends have noticed.
    pub async fn silence(&mut self, link: usize) {
        let ends = self.links[link].ends;
        for (place, status) in self.look().await {
            let others = ends.iter().filter(|&&end| end != place && ends.contains(&place));
            let ids: Vec<&str> = others.map(|&end| self.brokers[end].id.as_str()).collect();
            let dead = status.link_queues.iter().filter(|link| ids.contains(&link.neighbour.as_str()));
            self.dead.extend(dead.map(|link| ((place, self.brokers[place].starts), link.link)));
        }
        self.links[link].apply(Proxy::silence);
    }

    /// Silently drops the traffic of the clients that are connected through [`Network::front`].
    pub fn silence_clients(&self, broker: usize) {
        self.brokers[broker].front.silence();
    }

    /// Stops a broker's process with SIGSTOP or resumes it, if it is running.
    ///
    /// # Errors
    /// [`RealError::Io`] if the broker has exited.
    pub fn freeze(&mut self, broker: usize, frozen: bool) -> Result<(), RealError> {
        let it = &mut self.brokers[broker];
        if let Some(process) = &it.process {
            process.freeze(frozen).map_err(|error| named(&it.plan.name, &error))?;
            it.frozen = frozen;
        }
        Ok(())
    }

    /// Makes a broker's disk full, or frees it. The state persists across restarts.
    ///
    /// # Errors
    /// [`RealError::Io`] if the broker has exited, or if this system does not support the file size limit.
    pub fn fill_disk(&mut self, broker: usize, full: bool) -> Result<(), RealError> {
        let it = &mut self.brokers[broker];
        if let Some(process) = &it.process {
            process.fill_disk(full).map_err(|error| named(&it.plan.name, &error))?;
        }
        it.plan.disk_full = full;
        Ok(())
    }

    /// Sets the behaviour of a running broker's log reader until the next restart.
    pub fn log_reader(&self, broker: usize, reader: Reader) {
        if let Some(process) = &self.brokers[broker].process {
            process.log_reader(reader);
        }
    }

    /// Gives each broker that starts from now on its own wall clock, for [`Network::set_clock`].
    ///
    /// # Errors
    /// [`RealError::Io`] if there is no C compiler, `cc`.
    pub fn own_clocks(&mut self) -> Result<(), RealError> {
        let Some(folder) = self.brokers.first().and_then(|it| it.plan.folder.parent()) else { return Ok(()) };
        let library = Clock::library(folder)?;
        for broker in &mut self.brokers {
            broker.plan.clock = Some(Clock::new(&library, &broker.plan.folder)?);
        }
        Ok(())
    }

    /// Sets a broker's clock offset in seconds. A negative offset sets it back, at most to January 1970.
    ///
    /// # Errors
    /// [`RealError::Io`] unless [`Network::own_clocks`] was called.
    pub fn set_clock(&self, broker: usize, ahead_s: i64) -> Result<(), RealError> {
        let clock = self.brokers[broker].plan.clock.as_ref();
        Ok(clock.ok_or_else(|| io::Error::other("the brokers were started without adjustable clocks"))?.set(ahead_s)?)
    }

    /// The brokers that have exited by themselves, with their exit status.
    ///
    /// # Errors
    /// [`RealError::Io`].
    pub fn ended(&mut self) -> Result<Vec<(usize, ExitStatus)>, RealError> {
        let mut ended = Vec::new();
        for (place, it) in self.brokers.iter_mut().enumerate() {
            if let Some(process) = &mut it.process {
                ended.extend(process.ended()?.map(|status| (place, status)));
            }
        }
        Ok(ended)
    }

    /// Marks a broker that has exited by itself as down, and returns its log.
    pub(crate) async fn reap(&mut self, broker: usize) -> String {
        let Some(process) = self.brokers[broker].process.take() else { return String::new() };
        self.brokers[broker].frozen = false;
        self.note_exit(broker);
        timeout(LOG_TIMEOUT, process.into_log()).await.unwrap_or_default()
    }

    /// The number of connections that have been reset, on all links.
    pub fn struck(&self) -> usize {
        self.links.iter().flat_map(|link| &link.proxies).map(Proxy::struck).sum()
    }

    /// The links, as pairs of broker indices.
    pub fn links(&self) -> impl Iterator<Item = [usize; 2]> {
        self.links.iter().map(|link| link.ends)
    }

    /// The name of a broker.
    pub fn name(&self, broker: usize) -> &str {
        &self.brokers[broker].plan.name
    }

    /// Whether a broker has been started and not killed.
    pub fn runs(&self, broker: usize) -> bool {
        self.brokers[broker].process.is_some()
    }

    /// The current client address of a broker, or `None` if it is down.
    pub fn address(&self, broker: usize) -> Option<Multiaddr> {
        self.brokers[broker].process.as_ref().map(|process| multiaddress(process.address))
    }

    /// The address of a broker's client proxy, whose connections can be silenced. It is `None` if the broker is down or
    /// frozen.
    pub fn front(&self, broker: usize) -> Option<Multiaddr> {
        self.serves(broker).then(|| multiaddress(self.brokers[broker].front.address()))
    }

    /// Whether a broker is running and not frozen.
    pub fn serves(&self, broker: usize) -> bool {
        self.runs(broker) && !self.brokers[broker].frozen
    }

    /// The number of brokers.
    pub fn brokers(&self) -> usize {
        self.brokers.len()
    }

    /// The traffic of each link, up to the last poll before its connection ended.
    pub(crate) fn traffic(&self) -> &Traffic {
        &self.traffic
    }

    /// Polls the status of the running brokers, by index. Brokers that do not reply are omitted.
    pub async fn look(&mut self) -> BTreeMap<usize, NodeStatus> {
        let awake = self.brokers.iter().enumerate().filter(|(_, it)| !it.frozen);
        let running = awake.filter_map(|(place, it)| Some((place, it.process.as_ref()?)));
        let asking = running.map(|(place, process)| async move {
            let status = timeout(STATUS_TIMEOUT, process.monitor.as_ref()?.status()).await;
            Some((place, status.ok()?.ok()?))
        });
        let statuses: BTreeMap<usize, NodeStatus> = join_all(asking).await.into_iter().flatten().collect();
        let places: BTreeMap<&str, usize> =
            self.brokers.iter().enumerate().map(|(place, it)| (it.id.as_str(), place)).collect();
        for (&place, status) in &statuses {
            self.traffic.note((place, self.brokers[place].starts), status, &places);
        }
        let parents = statuses.iter().map(|(&place, it)| (place, parent_id(it).and_then(|id| places.get(id).copied())));
        for (place, parent) in parents.collect::<Vec<_>>() {
            self.brokers[place].parent = parent;
        }
        statuses
    }

    /// Describes why these statuses are not those of a converged network, or returns `None` if they are.
    pub fn unsettled(&self, statuses: &BTreeMap<usize, NodeStatus>) -> Option<String> {
        self.unmet(Goal::Idle, statuses)
    }

    /// Describes why these statuses do not meet a goal, or returns `None` if they do.
    pub(crate) fn unmet(&self, goal: Goal, statuses: &BTreeMap<usize, NodeStatus>) -> Option<String> {
        let running = self.brokers.iter().enumerate().filter(|&(place, _)| self.serves(place));
        let names: BTreeMap<usize, (&str, &str)> =
            running.map(|(place, it)| (place, (it.plan.name.as_str(), it.id.as_str()))).collect();
        let is_frozen = |end: usize| self.brokers[end].frozen;
        let is_silent = |link: &&Link| {
            goal == Goal::Routes
                && !link.is_cut()
                && (0..2).any(|side| link.is_stalled(side) || is_frozen(link.ends[side]))
        };
        let (mut links, mut silent) = (self.intact_links(), BTreeSet::new());
        for [here, there] in self.links.iter().filter(is_silent).flat_map(|it| [it.ends, [it.ends[1], it.ends[0]]]) {
            links.retain(|link| *link != [here, there]);
            silent.insert((here, self.brokers[there].id.as_str()));
        }
        let (links, uplinks) = self.split(links);
        let optional = self.links.iter().filter(|link| link.is_optional).map(|link| link.ends);
        let optional = optional.flat_map(|[a, b]| [[a, b], [b, a]]).collect();
        let unmet = StatusView { names, links, optional, uplinks, silent, statuses }.unmet(goal);
        let stale = || statuses.iter().find_map(|(&place, status)| self.stale_link(place, status));
        unmet.or_else(|| stale().filter(|_| goal == Goal::Idle))
    }

    /// Describes a silenced link that a broker has not yet noticed.
    fn stale_link(&self, place: usize, status: &NodeStatus) -> Option<String> {
        let it = &self.brokers[place];
        let dead = status.link_queues.iter().find(|link| self.dead.contains(&((place, it.starts), link.link)));
        dead.map(|link| format!("{} holds a dead link to {}", it.plan.name, link.neighbour))
    }

    /// The intact links between responsive brokers.
    fn intact_links(&self) -> Vec<[usize; 2]> {
        let is_intact = |link: &&Link| link.is_intact() && link.ends.iter().all(|&end| self.serves(end));
        self.links.iter().filter(is_intact).map(|link| link.ends).collect()
    }

    /// Divides links into those of the core, in both directions, and uplinks.
    fn split(&self, links: Vec<[usize; 2]>) -> (BTreeSet<[usize; 2]>, BTreeSet<[usize; 2]>) {
        let (uplinks, core): (BTreeSet<_>, _) = links.into_iter().partition(|ends| self.leaves.contains(&ends[0]));
        (core.into_iter().flat_map(|[a, b]| [[a, b], [b, a]]).collect(), uplinks)
    }

    /// The connected component of each broker. Of a leaf's uplinks, only the one in use counts.
    pub(crate) fn parts(&self) -> Vec<usize> {
        let (mut links, uplinks) = self.split(self.intact_links());
        let used = uplinks.into_iter().filter(|&[leaf, parent]| self.brokers[leaf].parent == Some(parent));
        links.extend(used.flat_map(|[a, b]| [[a, b], [b, a]]));
        let part = |broker| reachable_from(&links, broker).first().copied().unwrap_or(broker);
        (0..self.brokers.len()).map(part).collect()
    }

    /// Waits until two consecutive polls show the same converged network. Returns the time until the first of them, and
    /// the last statuses.
    ///
    /// # Errors
    /// [`RealError::Unsettled`] with the condition that was not met.
    pub async fn settle(&mut self, within: Duration) -> Result<(Duration, BTreeMap<usize, NodeStatus>), RealError> {
        self.reach(Goal::Idle, within).await
    }

    /// Like [`Network::settle`], for any goal.
    pub(crate) async fn reach(
        &mut self,
        goal: Goal,
        within: Duration,
    ) -> Result<(Duration, BTreeMap<usize, NodeStatus>), RealError> {
        let mut streak = Streak::new(goal, within);
        let mut ticks = interval(POLL_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let statuses = self.look().await;
            if let Some(took) = streak.note(self.unmet(goal, &statuses), &statuses)? {
                return Ok((took, statuses));
            }
        }
    }
}

/// The name of a broker's directory: its own name, as far as that is a valid and unused one, also where case is ignored.
fn folder_name(broker: &str, used: &mut BTreeSet<String>) -> String {
    let mut name = broker[..broker.floor_char_boundary(200)].replace(['/', '\0'], "_");
    while ["", ".", ".."].contains(&name.as_str()) || !used.insert(name.to_lowercase()) {
        name = format!("{name}-{}", used.len());
    }
    name
}

/// Adds a broker's name to an error.
fn named(broker: &str, error: &io::Error) -> RealError {
    io::Error::new(error.kind(), format!("broker {broker}: {error}")).into()
}
