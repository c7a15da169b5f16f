//! Plays a fleet scenario with one process per broker, and a proxy from each leaf to each hub. This module is internal
//! to `netsim real`.

mod device;
mod files;
mod gaps;
mod resources;

use crate::clock::Clock;
use crate::platform::allow_open_files;
use crate::process::{Process, ProcessConfig};
use crate::{Proxy, RealError, Wire};
use device::Device;
use enroute_netsim::fleet::{
    Action, ClockError, DRAIN_TIMEOUT, FleetReport, HUBS, HubUsage, Ledger, Measurement, Plan, name, script, simulate,
};
use files::Files;
use futures::{StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};
use tokio::time::{Instant, interval, sleep_until};

const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
/// The number of brokers that start or stop at a time.
const CONCURRENCY: usize = 16;
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// An upper bound for the sockets, pipes and files that this process opens for each broker.
const FILES_PER_BROKER: u64 = 12;

/// Runs a fleet with real brokers in an empty directory, and then simulates it.
///
/// # Errors
/// If a broker cannot be started or stopped. Violations are not errors; the report lists them.
pub async fn run(plan: &Plan, program: &Path, folder: &Path) -> Result<FleetReport, RealError> {
    if fs::read_dir(folder).is_ok_and(|mut entries| entries.next().is_some()) {
        return Err(io::Error::other(format!("{} is not empty", folder.display())).into());
    }
    allow_open_files(100 + FILES_PER_BROKER * plan.leaves().end as u64)?;
    let (mut fleet, mut phases) = (Fleet::new(plan, program, folder).await?, Vec::new());
    for (name, actions) in script(plan) {
        if fleet.ledger.lock().is_good() {
            phases.push(fleet.measure(name, actions).await?);
        }
    }
    fleet.check_gaps(0..plan.leaves().end).await?;
    let real = fleet.ledger.lock().outcome(phases);
    for (_, process) in std::mem::take(&mut fleet.running).into_values().rev() {
        process.kill().await?;
    }
    let mut report = simulate(plan, None);
    report.real = Some(real);
    Ok(report)
}

struct Fleet<'a> {
    plan: &'a Plan,
    program: &'a Path,
    files: Files<'a>,
    /// The clock of each broker, or none if the plan leaves the clocks alone.
    clocks: Vec<Clock>,
    /// The time that has passed in an instant so far.
    skipped: Duration,
    ledger: Arc<Mutex<Ledger>>,
    running: BTreeMap<usize, (Device, Process)>,
    /// The link from the second hub to the first.
    core_link: Proxy,
    uplinks: Vec<[Proxy; HUBS]>,
    /// The CPU time of each hub's current process that belongs to earlier phases.
    reported_cpu: [f64; HUBS],
    /// The end of the last wait, so that the time of publishing does not lengthen an interval.
    due: Instant,
}

impl<'a> Fleet<'a> {
    async fn new(plan: &'a Plan, program: &'a Path, folder: &'a Path) -> io::Result<Fleet<'a>> {
        let (wire, mut uplinks) = (Wire { delay: plan.delay(), ..Wire::default() }, Vec::new());
        for _ in plan.leaves() {
            uplinks.push([Proxy::start(LOOPBACK, wire).await?, Proxy::start(LOOPBACK, wire).await?]);
        }
        let (files, mut clocks) = (Files { plan, folder }, Vec::new());
        if plan.is_closed() {
            // Each start replaces these addresses by those of the broker's own proxies.
            files.provision(program, uplinks[0].each_ref().map(Proxy::address)).await?;
        }
        if plan.moves_clocks() {
            let library = Clock::library(folder)?;
            for broker in 0..plan.leaves().end {
                clocks.push(Clock::new(&library, &files.directory(broker))?);
            }
        }
        Ok(Fleet {
            plan,
            program,
            files,
            clocks,
            skipped: Duration::ZERO,
            ledger: Arc::new(Mutex::new(Ledger::new(plan))),
            running: BTreeMap::new(),
            core_link: Proxy::start(LOOPBACK, Wire::default()).await?,
            uplinks,
            reported_cpu: [0.0; HUBS],
            due: Instant::now(),
        })
    }

    async fn measure(&mut self, name: &'static str, actions: Vec<Action>) -> Result<Measurement, RealError> {
        let (began, before) = (Instant::now(), self.uplink_bytes());
        self.due = began;
        for action in actions {
            if self.ledger.lock().is_good() {
                self.play(action).await?;
            }
        }
        let hubs = [self.take_usage(0)?, self.take_usage(1)?];
        Ok(Measurement::new(name, began.elapsed(), &before, &self.uplink_bytes(), hubs))
    }

    fn uplink_bytes(&self) -> Vec<u64> {
        self.uplinks.iter().map(|proxies| proxies.iter().map(|proxy| proxy.traffic().bytes).sum()).collect()
    }

    /// A hub's resources since the last call or its start.
    fn take_usage(&mut self, hub: usize) -> io::Result<HubUsage> {
        let Some(pid) = self.running.get(&hub).and_then(|(_, process)| process.pid()) else {
            return Ok(HubUsage::default());
        };
        let cpu_seconds =
            resources::cpu_seconds(pid).map(|all| all - std::mem::replace(&mut self.reported_cpu[hub], all));
        let log_bytes = crate::disk::log_bytes(&self.files.data_dir(hub))?;
        Ok(HubUsage { log_bytes, messages: None, cpu_seconds, memory_bytes: resources::memory_bytes(pid) })
    }

    async fn play(&mut self, action: Action) -> Result<(), RealError> {
        match action {
            Action::Publish { client, site } => {
                let message = self.ledger.lock().publish(client, site);
                self.running.entry(client).and_modify(|(device, _)| device.publish(&message));
                return Ok(());
            }
            Action::Wait(span) => {
                self.due += span;
                sleep_until(self.due).await;
                return Ok(());
            }
            Action::Start(brokers) => self.start(brokers).await?,
            Action::Stop(brokers) => self.end(brokers, async |process| process.stop(&[0]).await).await?,
            Action::Kill(broker) => self.end(broker..broker + 1, Process::kill).await?,
            Action::SetClock { site, error } => self.set_clock(site, error)?,
            Action::Suspend(sites) => self.set_suspended(sites, true)?,
            Action::Resume(sites) => self.set_suspended(sites, false)?,
            Action::Skip(span) => {
                self.skipped += span;
                self.clocks.iter().try_for_each(|clock| clock.set_suspended(self.skipped))?;
            }
            Action::Wipe(hub) => self.wipe(hub)?,
            Action::Reach { hub, is_reachable } => {
                self.uplinks.iter().map(|it| &it[hub]).for_each(if is_reachable { Proxy::heal } else { Proxy::cut });
            }
            Action::Drain => self.drain().await,
        }
        self.due = Instant::now();
        Ok(())
    }

    async fn start(&mut self, brokers: Range<usize>) -> Result<(), RealError> {
        let (program, configs) = (self.program, brokers.map(|it| (it, self.config(it))).collect::<Vec<_>>());
        let start = async |(broker, config)| (broker, Process::start(program, &config).await);
        let mut starts = stream::iter(configs).map(start).buffer_unordered(CONCURRENCY);
        while let Some((broker, process)) = starts.next().await {
            let process = process?;
            for proxy in self.proxies_to(broker) {
                proxy.lead_to(process.address);
                proxy.heal();
            }
            if broker < HUBS {
                self.reported_cpu[broker] = 0.0;
            }
            self.ledger.lock().set_running(broker, true);
            let mqtt = process.gateway.mqtt.expect("the configuration has a gateway");
            let device = Device::connect(broker, mqtt, self.files.client_token(broker)?, self.ledger.clone());
            self.running.insert(broker, (device, process));
        }
        Ok(())
    }

    async fn end(&mut self, brokers: Range<usize>, end: impl AsyncFn(Process) -> io::Result<()>) -> io::Result<()> {
        self.check_gaps(brokers.clone()).await?;
        let processes = brokers.clone().filter_map(|broker| Some(self.running.remove(&broker)?.1));
        stream::iter(processes).map(|process| end(process)).buffer_unordered(CONCURRENCY).try_collect::<()>().await?;
        for broker in brokers {
            self.ledger.lock().set_running(broker, false);
            // Another process may get its port.
            self.proxies_to(broker).for_each(Proxy::cut);
        }
        Ok(())
    }

    async fn check_gaps(&self, brokers: Range<usize>) -> io::Result<()> {
        // A violation ends a run, possibly while sites are suspended.
        for (&broker, (_, process)) in self.running.range(brokers).take_while(|_| self.ledger.lock().is_good()) {
            let http = process.gateway.http.expect("the configuration has a gateway");
            let gaps = gaps::read(http, self.files.status_token(broker)?.as_deref()).await?;
            self.ledger.lock().check_gaps(broker, gaps);
        }
        Ok(())
    }

    fn set_clock(&self, site: usize, error: Option<ClockError>) -> io::Result<()> {
        let seconds = |span: Duration| span.as_secs() as i64;
        match error {
            None => self.clocks[site].set(0),
            Some(ClockError::Unset) => self.clocks[site].unset(self.skipped),
            Some(ClockError::Behind(span)) => self.clocks[site].set(-seconds(span)),
            Some(ClockError::Ahead(span)) => self.clocks[site].set(seconds(span)),
        }
    }

    fn set_suspended(&self, sites: Range<usize>, is_suspended: bool) -> io::Result<()> {
        for (&site, (_, process)) in self.running.range(sites) {
            process.freeze(is_suspended)?;
            if is_suspended {
                self.uplinks[site - HUBS].iter().for_each(Proxy::reset);
            }
            self.ledger.lock().set_suspended(site, is_suspended);
        }
        Ok(())
    }

    fn wipe(&self, hub: usize) -> io::Result<()> {
        self.ledger.lock().lose_session(hub);
        for entry in fs::read_dir(self.files.data_dir(hub))? {
            match entry?.path() {
                path if path.ends_with("identity.key") => {}
                path if path.is_dir() => fs::remove_dir_all(path)?,
                path => fs::remove_file(path)?,
            }
        }
        Ok(())
    }

    async fn drain(&self) {
        let (deadline, mut ticks) = (Instant::now() + DRAIN_TIMEOUT, interval(POLL_INTERVAL));
        while ticks.tick().await < deadline {
            let ledger = self.ledger.lock();
            if ledger.is_drained() || !ledger.is_good() {
                return;
            }
        }
        self.ledger.lock().time_out();
    }

    fn proxies_to(&self, broker: usize) -> impl Iterator<Item = &Proxy> {
        self.uplinks
            .iter()
            .map_while(move |proxies| proxies.get(broker))
            .chain((broker == 0).then_some(&self.core_link))
    }

    fn config(&self, broker: usize) -> ProcessConfig {
        let mut settings = self.plan.settings(broker);
        if let Some(site) = broker.checked_sub(HUBS) {
            let parents: Vec<String> = self.uplinks[site].iter().map(|proxy| proxy.address().to_string()).collect();
            settings.insert("leaf".into(), parents.into());
            // The smallest limit makes a leaf reserve 16 MiB of the disk instead of 64.
            settings.insert("retention_size".into(), "128 MiB".into());
        }
        ProcessConfig {
            name: name(broker),
            folder: self.files.directory(broker),
            host: LOOPBACK,
            peers: if broker == 1 { vec![self.core_link.address()] } else { Vec::new() },
            keep_alive_ms: None,
            merge: false,
            queue: None,
            within: Vec::new(),
            clock: self.clocks.get(broker).cloned(),
            disk_full: false,
            settings,
            is_provisioned: self.plan.is_closed(),
            profile: Default::default(),
            ports: None,
            own: Default::default(),
        }
    }
}
