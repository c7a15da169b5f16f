//! Plays a fleet scenario with one process per broker, and a proxy from each leaf to each hub. This module is internal
//! to `netsim real`.

mod device;
mod resources;

use crate::platform::allow_open_files;
use crate::process::{Process, ProcessConfig};
use crate::{Proxy, RealError, Wire};
use device::Device;
use enroute_netsim::fleet::{
    Action, DRAIN_TIMEOUT, FleetReport, HUBS, HubUsage, Ledger, Measurement, Plan, name, script, simulate,
};
use futures::{StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::ops::Range;
use std::path::{Path, PathBuf};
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
    let real = fleet.ledger.lock().outcome(phases);
    for (_, process) in std::mem::take(&mut fleet.running).into_values().rev() {
        process.kill().await?;
    }
    let mut report = simulate(plan);
    report.real = Some(real);
    Ok(report)
}

struct Fleet<'a> {
    plan: &'a Plan,
    program: &'a Path,
    folder: &'a Path,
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
        Ok(Fleet {
            plan,
            program,
            folder,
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
        let log_bytes = resources::log_bytes(&self.data_dir(hub))?;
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
            Action::Stop(brokers) => self.end(brokers, Process::stop).await?,
            Action::Kill(hub) => self.end(hub..hub + 1, Process::kill).await?,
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
            self.running.insert(broker, (Device::connect(broker, mqtt, self.ledger.clone()), process));
        }
        Ok(())
    }

    async fn end(&mut self, brokers: Range<usize>, end: impl AsyncFn(Process) -> io::Result<()>) -> io::Result<()> {
        let processes = brokers.clone().filter_map(|broker| Some(self.running.remove(&broker)?.1));
        stream::iter(processes).map(|process| end(process)).buffer_unordered(CONCURRENCY).try_collect::<()>().await?;
        for broker in brokers {
            self.ledger.lock().set_running(broker, false);
            // Another process may get its port.
            self.proxies_to(broker).for_each(Proxy::cut);
        }
        Ok(())
    }

    fn wipe(&self, hub: usize) -> io::Result<()> {
        self.ledger.lock().lose_session(hub);
        for entry in fs::read_dir(self.data_dir(hub))? {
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

    fn data_dir(&self, broker: usize) -> PathBuf {
        self.folder.join(name(broker)).join("data")
    }

    fn config(&self, broker: usize) -> ProcessConfig {
        let mut settings = self.plan.settings(broker);
        settings.insert("gateway".into(), toml::toml! { mqtt = "127.0.0.1:0" }.into());
        if let Some(site) = broker.checked_sub(HUBS) {
            let parents: Vec<String> = self.uplinks[site].iter().map(|proxy| proxy.address().to_string()).collect();
            settings.insert("leaf".into(), parents.into());
            // The smallest limit makes a leaf reserve 16 MiB of the disk instead of 64.
            settings.insert("retention_size".into(), "128 MiB".into());
        }
        ProcessConfig {
            name: name(broker),
            folder: self.folder.join(name(broker)),
            host: LOOPBACK,
            peers: if broker == 1 { vec![self.core_link.address()] } else { Vec::new() },
            keep_alive_ms: None,
            merge: false,
            queue: None,
            within: Vec::new(),
            clock: None,
            disk_full: false,
            settings,
        }
    }
}
