//! Broker processes and the links between them.

use crate::RealError;
use crate::clock::Clock;
use crate::log::Reader;
use crate::namespace::Namespace;
use crate::process::{Gateway, Process, ProcessConfig, multiaddress};
use crate::proxy::{Proxy, Wire};
use crate::status::{StatusView, Traffic, counts, reachable_from};
use enroute_client::{Multiaddr, NodeStatus};
use enroute_netsim::Dial;
use futures::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::process::ExitStatus;
use std::time::Duration;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};

/// The interval between status polls while the network converges.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The timeout of a status request. A broker that is killed or stopped meanwhile never replies.
const STATUS_TIMEOUT: Duration = Duration::from_secs(10);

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
}

/// A link, which may be cut.
#[derive(Debug)]
struct Link {
    ends: [usize; 2],
    cut: bool,
    /// One proxy for each end that dials, in the order of `ends`.
    proxies: Vec<Proxy>,
}

impl Link {
    /// Applies a fault or a repair to each of the link's proxies.
    fn apply(&self, change: impl Fn(&Proxy)) {
        for proxy in &self.proxies {
            change(proxy);
        }
    }
}

/// A network of broker processes on this machine. Dropping it kills them.
pub struct Network {
    program: PathBuf,
    brokers: Vec<Broker>,
    links: Vec<Link>,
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
                Dial::One => 1,
                Dial::Both => 2,
            };
            let mut proxies = Vec::new();
            for &dialler in &ends[..diallers] {
                let proxy = Proxy::start(spaces[dialler].outside, wire).await?;
                peers[dialler].push(proxy.address());
                proxies.push(proxy);
            }
            links.push(Link { ends, cut: false, proxies });
        }
        let mut brokers = Vec::new();
        for (((name, peers), space), queue) in plans.brokers.into_iter().zip(peers).zip(spaces).zip(queues) {
            let plan = ProcessConfig {
                folder: plans.folder.join(&name),
                name,
                host: space.inside,
                peers,
                keep_alive_ms: plans.keep_alive_ms,
                merge: plans.merge,
                queue,
                within: space.within(),
                clock: None,
                disk_full: false,
                settings: toml::Table::new(),
                is_provisioned: false,
            };
            let front = Proxy::start(Namespace::loopback().outside, Wire::default()).await?;
            let id = String::new();
            brokers.push(Broker { plan, process: None, _space: space, id, starts: 0, frozen: false, front });
        }
        let (dead, traffic) = (BTreeSet::new(), Traffic::default());
        Ok(Network { program: plans.program, brokers, links, dead, traffic })
    }

    /// Starts a broker with its previous identity, unless it is running.
    ///
    /// # Errors
    /// [`RealError::Start`].
    pub async fn start(&mut self, broker: usize) -> Result<(), RealError> {
        let it = &mut self.brokers[broker];
        if it.process.is_some() {
            return Ok(());
        }
        let process = Process::start(&self.program, &it.plan).await?;
        (it.id, it.starts) = (process.id.clone(), it.starts + 1);
        for link in &self.links {
            for (side, proxy) in link.proxies.iter().enumerate() {
                if link.ends[1 - side] == broker {
                    proxy.lead_to(process.address);
                }
            }
        }
        it.front.lead_to(process.address);
        it.process = Some(process);
        Ok(())
    }

    /// Starts all brokers that are down.
    ///
    /// # Errors
    /// [`RealError::Start`].
    pub async fn start_all(&mut self) -> Result<(), RealError> {
        for broker in 0..self.brokers.len() {
            self.start(broker).await?;
        }
        Ok(())
    }

    /// Kills a broker with SIGKILL, if it is running.
    ///
    /// # Errors
    /// [`RealError::Io`].
    pub async fn kill(&mut self, broker: usize) -> Result<(), RealError> {
        self.brokers[broker].frozen = false;
        if let Some(process) = self.brokers[broker].process.take() {
            process.kill().await?;
        }
        Ok(())
    }

    /// Stops a broker cleanly, if it is running.
    pub(crate) async fn stop(&mut self, broker: usize) -> Result<(), RealError> {
        let Some(process) = self.brokers[broker].process.take() else { return Ok(()) };
        process.stop().await.map_err(|error| named(self.name(broker), &error))
    }

    /// Adds settings for a broker's next starts.
    pub(crate) fn configure(&mut self, broker: usize, settings: toml::Table) {
        self.brokers[broker].plan.settings.extend(settings);
    }

    /// Makes a broker a leaf of those that it dials. [`Network::settle`] supports only core brokers.
    pub(crate) fn make_leaf(&mut self, broker: usize) {
        let plan = &mut self.brokers[broker].plan;
        let parents: Vec<String> = plan.peers.drain(..).map(|peer| multiaddress(peer).to_string()).collect();
        plan.settings.insert("leaf".into(), parents.into());
    }

    /// The id and the gateway of a running broker.
    pub(crate) fn gateway(&self, broker: usize) -> Option<(&str, Gateway)> {
        self.brokers[broker].process.as_ref().map(|process| (process.id.as_str(), process.gateway))
    }

    /// Cuts a link, which closes its connections and refuses new ones.
    pub fn cut(&mut self, link: usize) {
        self.links[link].cut = true;
        self.links[link].apply(Proxy::cut);
    }

    /// Heals a link.
    pub fn heal(&mut self, link: usize) {
        self.links[link].cut = false;
        self.links[link].apply(Proxy::heal);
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
            let dead = status.broker.links.iter().filter(|link| ids.contains(&link.neighbour.as_str()));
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
        statuses
    }

    /// Describes why these statuses are not those of a converged network, or returns `None` if they are.
    pub fn unsettled(&self, statuses: &BTreeMap<usize, NodeStatus>) -> Option<String> {
        let running = self.brokers.iter().enumerate().filter(|&(place, _)| self.serves(place));
        let names: BTreeMap<usize, (&str, &str)> =
            running.map(|(place, it)| (place, (it.plan.name.as_str(), it.id.as_str()))).collect();
        let view = StatusView { names, links: self.intact_links(), statuses };
        view.unsettled().or_else(|| statuses.iter().find_map(|(&place, status)| self.stale_link(place, status)))
    }

    /// Describes a silenced link that a broker has not yet noticed.
    fn stale_link(&self, place: usize, status: &NodeStatus) -> Option<String> {
        let it = &self.brokers[place];
        let dead = status.broker.links.iter().find(|link| self.dead.contains(&((place, it.starts), link.link)));
        dead.map(|link| format!("{} holds a dead link to {}", it.plan.name, link.neighbour))
    }

    /// The intact links between responsive brokers, in both directions.
    fn intact_links(&self) -> BTreeSet<[usize; 2]> {
        let intact_links = |&link: &&Link| !link.cut && link.ends.iter().all(|&end| self.serves(end));
        self.links.iter().filter(intact_links).flat_map(|link| [link.ends, [link.ends[1], link.ends[0]]]).collect()
    }

    /// The connected component of each broker.
    pub(crate) fn parts(&self) -> Vec<usize> {
        let links = self.intact_links();
        let part = |broker| reachable_from(&links, broker).first().copied().unwrap_or(broker);
        (0..self.brokers.len()).map(part).collect()
    }

    /// Waits until two consecutive polls show the same converged network. Returns the time until the first of them, and
    /// the last statuses.
    ///
    /// # Errors
    /// [`RealError::Unsettled`] with the condition that was not met.
    pub async fn settle(&mut self, within: Duration) -> Result<(Duration, BTreeMap<usize, NodeStatus>), RealError> {
        let start = Instant::now();
        let mut ticks = interval(POLL_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut before: Option<(Duration, Vec<u64>)> = None;
        loop {
            ticks.tick().await;
            let statuses = self.look().await;
            let why = self.unsettled(&statuses);
            let now = counts(&statuses);
            before = match (before, &why) {
                (Some((took, known)), None) if known == now => return Ok((took, statuses)),
                (_, None) => Some((start.elapsed(), now)),
                (_, Some(_)) => None,
            };
            if start.elapsed() > within {
                let why = why.unwrap_or_else(|| "the network is still active".into());
                return Err(RealError::Unsettled { within, why });
            }
        }
    }
}

/// Adds a broker's name to an error.
fn named(broker: &str, error: &io::Error) -> RealError {
    io::Error::new(error.kind(), format!("broker {broker}: {error}")).into()
}
