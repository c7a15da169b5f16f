//! Brokers as processes, and their links.

use crate::RealError;
use crate::clock::Clock;
use crate::log::Reader;
use crate::process::{Plan, Process, multiaddress};
use crate::proxy::{Proxy, Wire};
use crate::space::Space;
use crate::view::{Traffic, View, counts, within_reach};
use enroute_client::{Multiaddr, NodeStatus};
use enroute_netsim::Dial;
use futures::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::process::ExitStatus;
use std::time::Duration;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};

/// Between two looks at a network that is not settled yet.
const LOOK: Duration = Duration::from_millis(50);
/// How long a broker may take to say how it is. One that is killed or stopped meanwhile never does.
const STATUS: Duration = Duration::from_secs(10);

/// What to build.
#[derive(Clone, Debug)]
pub struct Plans {
    /// The names of the brokers.
    pub brokers: Vec<String>,
    /// Links by the places of their ends, and what they do to bytes.
    pub links: Vec<([usize; 2], Wire)>,
    /// Which end dials: the first, or both.
    pub dial: Dial,
    /// The program `enroute`.
    pub program: PathBuf,
    /// Where the brokers keep what they keep.
    pub folder: PathBuf,
    /// Between signs of life; the brokers' default if left out.
    pub keep_alive_ms: Option<u64>,
    /// Whether they merge what they announce.
    pub merge: bool,
    /// Whether each is in a network namespace of its own, which takes root and the program `ip`.
    pub namespaces: bool,
}

/// A broker, running or not.
struct Broker {
    plan: Plan,
    process: Option<Process>,
    /// Dropped after the process.
    _space: Space,
    /// Its id, once it has run.
    id: String,
    /// How often it has been started.
    lives: u64,
    /// Whether its process stands still.
    frozen: bool,
    /// By which its clients may come, so that their connections can go dead.
    front: Proxy,
}

/// A link, whole or cut.
#[derive(Debug)]
struct Link {
    ends: [usize; 2],
    cut: bool,
    /// One for each end that dials, in the order of the ends.
    proxies: Vec<Proxy>,
}

/// A network of processes on this machine; they are killed when it is dropped.
pub struct Network {
    program: PathBuf,
    brokers: Vec<Broker>,
    links: Vec<Link>,
    /// Links that have gone dead without a word: the broker and its life, and its number for the link.
    dead: BTreeSet<((usize, u64), u64)>,
    traffic: Traffic,
}

impl Network {
    /// Prepares a network; nothing runs yet but the proxies. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// [`RealError::Io`].
    pub async fn new(plans: Plans) -> Result<Network, RealError> {
        let space = |number| if plans.namespaces { Space::namespace(number) } else { Ok(Space::loopback()) };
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
            let plan = Plan {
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
            };
            let front = Proxy::start(Space::loopback().outside, Wire::default()).await?;
            brokers.push(Broker {
                plan,
                process: None,
                _space: space,
                id: String::new(),
                lives: 0,
                frozen: false,
                front,
            });
        }
        let (dead, traffic) = (BTreeSet::new(), Traffic::default());
        Ok(Network { program: plans.program, brokers, links, dead, traffic })
    }

    /// Starts a broker, with the identity of its earlier lives. Nothing happens if it runs.
    ///
    /// # Errors
    /// [`RealError::Start`].
    pub async fn start(&mut self, broker: usize) -> Result<(), RealError> {
        let it = &mut self.brokers[broker];
        if it.process.is_some() {
            return Ok(());
        }
        let process = Process::start(&self.program, &it.plan).await?;
        (it.id, it.lives) = (process.id.clone(), it.lives + 1);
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

    /// Starts all brokers that do not run.
    ///
    /// # Errors
    /// [`RealError::Start`].
    pub async fn start_all(&mut self) -> Result<(), RealError> {
        for broker in 0..self.brokers.len() {
            self.start(broker).await?;
        }
        Ok(())
    }

    /// Kills a broker without a word (SIGKILL). Nothing happens if it does not run.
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

    /// Cuts a link: its connections are closed, and new ones refused.
    pub fn cut(&mut self, link: usize) {
        self.links[link].cut = true;
        self.links[link].proxies.iter().for_each(Proxy::cut);
    }

    /// Heals a link.
    pub fn heal(&mut self, link: usize) {
        self.links[link].cut = false;
        self.links[link].proxies.iter().for_each(Proxy::heal);
    }

    /// Resets the connections of a link, of which there may be new ones at once.
    pub fn reset(&self, link: usize) {
        self.links[link].proxies.iter().for_each(Proxy::reset);
    }

    /// Lets nothing through a link for a while. It stays up, and nothing is lost.
    pub fn stall(&self, link: usize, time: Duration) {
        self.links[link].proxies.iter().for_each(|proxy| proxy.stall(time));
    }

    /// The connections of a link go dead, and neither end is told; new ones work.
    /// The network has not settled until both have noticed.
    pub async fn silence(&mut self, link: usize) {
        let ends = self.links[link].ends;
        for (place, status) in self.look().await {
            let others = ends.iter().filter(|&&end| end != place && ends.contains(&place));
            let ids: Vec<&str> = others.map(|&end| self.brokers[end].id.as_str()).collect();
            let dead = status.broker.links.iter().filter(|link| ids.contains(&link.neighbour.as_str()));
            self.dead.extend(dead.map(|link| ((place, self.brokers[place].lives), link.link)));
        }
        self.links[link].proxies.iter().for_each(Proxy::silence);
    }

    /// The same for the connections of a broker's clients, as far as they came by [`Network::front`].
    pub fn silence_clients(&self, broker: usize) {
        self.brokers[broker].front.silence();
    }

    /// Lets a broker's process stand still (SIGSTOP), or go on. Nothing happens if it does not run.
    ///
    /// # Errors
    /// [`RealError::Io`] if it has ended by itself.
    pub fn freeze(&mut self, broker: usize, frozen: bool) -> Result<(), RealError> {
        let it = &mut self.brokers[broker];
        if let Some(process) = &it.process {
            process.freeze(frozen).map_err(|error| named(&it.plan.name, &error))?;
            it.frozen = frozen;
        }
        Ok(())
    }

    /// Takes all room from a broker's disk, or gives it back. The next life finds it so, too.
    ///
    /// # Errors
    /// [`RealError::Io`] if the broker has ended by itself, or if this machine knows no such limits.
    pub fn fill_disk(&mut self, broker: usize, full: bool) -> Result<(), RealError> {
        let it = &mut self.brokers[broker];
        if let Some(process) = &it.process {
            process.fill_disk(full).map_err(|error| named(&it.plan.name, &error))?;
        }
        it.plan.disk_full = full;
        Ok(())
    }

    /// Says who reads a broker's log, in this life. Nothing happens if it does not run.
    pub fn log_reader(&self, broker: usize, reader: Reader) {
        self.brokers[broker].process.iter().for_each(|process| process.log_reader(reader));
    }

    /// Gives each broker that is started from now on a wall clock of its own, for [`Network::set_clock`].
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

    /// Sets a broker's clock so many seconds ahead of the right time, or back; at most to January 1970.
    ///
    /// # Errors
    /// [`RealError::Io`] if it has none of its own.
    pub fn set_clock(&self, broker: usize, ahead_s: i64) -> Result<(), RealError> {
        let clock = self.brokers[broker].plan.clock.as_ref();
        Ok(clock.ok_or_else(|| io::Error::other("the brokers were started without adjustable clocks"))?.set(ahead_s)?)
    }

    /// Brokers that have ended by themselves, and how.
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

    /// How many connections have been reset, of all links.
    pub fn struck(&self) -> usize {
        self.links.iter().flat_map(|link| &link.proxies).map(Proxy::struck).sum()
    }

    /// The links, by the places of their ends.
    pub fn links(&self) -> impl Iterator<Item = [usize; 2]> {
        self.links.iter().map(|link| link.ends)
    }

    /// The name of a broker.
    pub fn name(&self, broker: usize) -> &str {
        &self.brokers[broker].plan.name
    }

    /// Whether a broker has been started and not been killed.
    pub fn runs(&self, broker: usize) -> bool {
        self.brokers[broker].process.is_some()
    }

    /// Where clients of a broker connect, in its present life; `None` if it does not run.
    pub fn address(&self, broker: usize) -> Option<Multiaddr> {
        self.brokers[broker].process.as_ref().map(|process| multiaddress(process.address))
    }

    /// The same by way of a proxy, so that the connection can go dead without a word. `None` also while the broker stands still.
    pub fn front(&self, broker: usize) -> Option<Multiaddr> {
        self.serves(broker).then(|| multiaddress(self.brokers[broker].front.address()))
    }

    /// Whether a broker runs and does not stand still.
    pub fn serves(&self, broker: usize) -> bool {
        self.runs(broker) && !self.brokers[broker].frozen
    }

    /// How many brokers there are.
    pub fn brokers(&self) -> usize {
        self.brokers.len()
    }

    /// What has gone over the links, as far as anybody looked before they were lost.
    pub(crate) fn traffic(&self) -> &Traffic {
        &self.traffic
    }

    /// What the brokers that run say of themselves, by their places. Those that do not answer are left out.
    pub async fn look(&mut self) -> BTreeMap<usize, NodeStatus> {
        let awake = self.brokers.iter().enumerate().filter(|(_, it)| !it.frozen);
        let running = awake.filter_map(|(place, it)| Some((place, it.process.as_ref()?)));
        let asking = running.map(|(place, process)| async move {
            let status = timeout(STATUS, process.monitor.status()).await;
            Some((place, status.ok()?.ok()?))
        });
        let statuses: BTreeMap<usize, NodeStatus> = join_all(asking).await.into_iter().flatten().collect();
        let places: BTreeMap<&str, usize> =
            self.brokers.iter().enumerate().map(|(place, it)| (it.id.as_str(), place)).collect();
        for (&place, status) in &statuses {
            self.traffic.note((place, self.brokers[place].lives), status, &places);
        }
        statuses
    }

    /// One look at the whole: what is not as it would be if the network had settled, or `None`.
    pub fn unsettled(&self, statuses: &BTreeMap<usize, NodeStatus>) -> Option<String> {
        let running = self.brokers.iter().enumerate().filter(|&(place, _)| self.serves(place));
        let names: BTreeMap<usize, (&str, &str)> =
            running.map(|(place, it)| (place, (it.plan.name.as_str(), it.id.as_str()))).collect();
        let view = View { names, links: self.whole(), statuses };
        view.unsettled().or_else(|| statuses.iter().find_map(|(&place, status)| self.holds_dead(place, status)))
    }

    /// A broker has not noticed that a link has gone dead.
    fn holds_dead(&self, place: usize, status: &NodeStatus) -> Option<String> {
        let it = &self.brokers[place];
        let dead = status.broker.links.iter().find(|link| self.dead.contains(&((place, it.lives), link.link)));
        dead.map(|link| format!("{} holds a dead link to {}", it.plan.name, link.neighbour))
    }

    /// Links that are whole and whose ends run and do not stand still, both ways round.
    fn whole(&self) -> BTreeSet<[usize; 2]> {
        let whole = |&link: &&Link| !link.cut && link.ends.iter().all(|&end| self.serves(end));
        self.links.iter().filter(whole).flat_map(|link| [link.ends, [link.ends[1], link.ends[0]]]).collect()
    }

    /// For each broker the part of the network that it is in: those that a path joins have the same.
    pub(crate) fn parts(&self) -> Vec<usize> {
        let links = self.whole();
        let part = |broker| within_reach(&links, broker).first().copied().unwrap_or(broker);
        (0..self.brokers.len()).map(part).collect()
    }

    /// Waits until two looks in a row show a settled network, and the same one. Gives the time until the first of them, and
    /// the last look.
    ///
    /// # Errors
    /// [`RealError::Unsettled`] with what is not as it should be.
    pub async fn settle(&mut self, within: Duration) -> Result<(Duration, BTreeMap<usize, NodeStatus>), RealError> {
        let start = Instant::now();
        let mut ticks = interval(LOOK);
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

/// An error that says which broker it is about.
fn named(broker: &str, error: &io::Error) -> RealError {
    io::Error::new(error.kind(), format!("broker {broker}: {error}")).into()
}
