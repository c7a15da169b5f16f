//! A chaos run for a replica set: three replicas suffer one fault after another, while clients publish and consume.
//!
//! Each replica is a process in its own network namespace. After each fault the set must heal: all three replicas are
//! ready, and every producer gets acknowledgements again. Only then does the next fault begin. The seed decides the
//! kinds and durations of the faults, but the timing of real processes differs between runs.
//!
//! The clients' observations go to a history checker. In the end all replicas are killed and detached, and each copy
//! alone must complete the history. That finds a replica whose data is wrong although it has never served it.

mod damage;
mod disks;
mod history;
mod hosts;
mod report;
mod workload;

pub use hosts::is_network_private;
pub use report::ChaosReport;

use crate::platform::Signal;
use damage::{Damage, Method};
use enroute_netsim::seeded;
use history::Subscription;
use hosts::{Cut, Hosts, Status};
use rand::seq::SliceRandom;
use rand::{Rng, RngExt};
use report::Outcome;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use workload::Workload;

/// The time limit for healing, and for every other wait.
const DEADLINE: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The time for which a set must stay healthy, under one leader, before the next fault.
const CALM: Duration = Duration::from_secs(1);
/// The longest ordinary fault. Most of them outlast an election, and some end during one.
const MAX_FAULT_MILLISECONDS: u64 = 5_000;
/// After this long, the others have purged the entries that a stopped replica lacks.
const OUTAGE: Duration = Duration::from_secs(18);
const LEADER_SHARE: f64 = 0.7;

/// The log lines that show which mechanisms a run has exercised.
const COUNTED_LINES: [(&str, &str); 2] =
    [("snapshots installed", "installed a snapshot"), ("purges of the Raft log", "purged the Raft log")];

/// A kind of fault of one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FaultKind {
    /// SIGKILL, and a restart.
    Kill,
    /// SIGTERM, and a restart.
    Terminate,
    /// SIGSTOP, and SIGCONT.
    Freeze,
    /// The replica reaches neither the other replicas nor the clients.
    Isolate,
    /// It reaches the clients, but not the other replicas.
    Partition,
    /// Its packets to one other replica are dropped.
    CutLink,
    /// It cannot connect to the other replicas, but they can connect to it.
    BlockOutbound,
    /// The other replicas cannot connect to it, but it can connect to them.
    BlockInbound,
    /// It is killed, and restarts without its data directory.
    Wipe,
    /// It is killed, and restarts with one flipped bit in one of its files.
    FlipBit,
    /// It is killed, and restarts with one of its files cut short.
    Truncate,
    /// Its disk completes no sync.
    HangDisk,
    /// The syncs of all three replicas are slow, and it is killed meanwhile.
    SlowDisks,
    /// It is killed, and restarts from an earlier snapshot of its disk.
    RollBack,
}

impl FaultKind {
    /// All kinds.
    pub const ALL: [FaultKind; 14] = {
        use FaultKind::*;
        [
            Kill,
            Terminate,
            Freeze,
            Isolate,
            Partition,
            CutLink,
            BlockOutbound,
            BlockInbound,
            Wipe,
            FlipBit,
            Truncate,
            HangDisk,
            SlowDisks,
            RollBack,
        ]
    };

    fn name(self) -> &'static str {
        match self {
            FaultKind::Kill => "kill",
            FaultKind::Terminate => "terminate",
            FaultKind::Freeze => "freeze",
            FaultKind::Isolate => "isolate",
            FaultKind::Partition => "partition",
            FaultKind::CutLink => "cut one link",
            FaultKind::BlockOutbound => "block outbound",
            FaultKind::BlockInbound => "block inbound",
            FaultKind::Wipe => "wipe",
            FaultKind::FlipBit => "flip a bit",
            FaultKind::Truncate => "truncate a file",
            FaultKind::HangDisk => "hang the disk",
            FaultKind::SlowDisks => "kill on slow disks",
            FaultKind::RollBack => "roll back",
        }
    }

    fn damages_data(self) -> bool {
        matches!(self, FaultKind::Wipe | FaultKind::FlipBit | FaultKind::Truncate)
    }
}

/// The settings of a run.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Chaos {
    /// The `enroute` program, built with the feature `replicas`.
    pub program: PathBuf,
    /// An empty or new directory for the replicas' data, their logs, and the timeline `steps`.
    pub folder: PathBuf,
    /// The seed of the faults.
    pub seed: u64,
    /// The time after which no further fault begins. Every kind of fault happens at least once.
    pub duration: Duration,
}

impl Chaos {
    /// Collects the settings.
    pub fn new(program: PathBuf, folder: PathBuf, seed: u64, duration: Duration) -> Chaos {
        Chaos { program, folder, seed, duration }
    }

    /// Runs the faults, and stops early at the first one that causes a violation. This needs root, and a process whose
    /// [network is private](is_network_private).
    ///
    /// # Errors
    /// If the namespaces or the set file cannot be created.
    pub async fn run(&self) -> io::Result<ChaosReport> {
        fs::create_dir_all(&self.folder)?;
        if fs::read_dir(&self.folder)?.next().is_some() {
            return Err(io::Error::other(format!("{} is not empty", self.folder.display())));
        }
        let hosts = Hosts::create(&self.program, &self.folder).await?;
        let mut run = Run {
            workload: Workload::new(hosts.brokers(), Default::default()),
            hosts,
            damage: Damage::default(),
            steps: File::create(self.folder.join("steps"))?,
            started: Instant::now(),
            replacements: 0,
            report: ChaosReport { seed: self.seed, ..ChaosReport::default() },
        };
        let result = run.play(self).await;
        run.finish(result)
    }
}

/// A set in which all replicas are ready.
struct Healthy {
    leader: usize,
    statuses: Vec<Status>,
}

struct Run {
    hosts: Hosts,
    workload: Workload,
    damage: Damage,
    steps: File,
    started: Instant,
    replacements: u64,
    report: ChaosReport,
}

impl Run {
    async fn play(&mut self, chaos: &Chaos) -> io::Result<()> {
        for index in 0..3 {
            self.hosts.start_replica(index)?;
        }
        self.wait_until_healthy(None).await?;
        let workload = self.workload.clone();
        retry("creating the subscriptions", || workload.create_subscriptions()).await?;
        let (mut producers, mut consumers) = (workload.start_producers_and_auditor(), workload.start_consumers());
        let mut healthy = self.wait_until_healthy(Some(Instant::now())).await?;

        let (mut random, mut deck) = (seeded(chaos.seed, "replica-faults"), FaultKind::ALL.to_vec());
        deck.shuffle(&mut random);
        while let Some(kind) = deck.pop() {
            let is_first_round = self.report.outcomes.len() < FaultKind::ALL.len();
            if !is_first_round && self.started.elapsed() >= chaos.duration {
                break;
            }
            let is_outage = kind == FaultKind::Kill && !is_first_round && random.random_bool(0.5);
            let ordinary = Duration::from_millis(random.random_range(0..MAX_FAULT_MILLISECONDS));
            healthy = self.suffer(kind, if is_outage { OUTAGE } else { ordinary }, &healthy, &mut random).await?;
            if deck.is_empty() {
                // Damage has more cases than the other faults: one for each kind of file.
                deck = [&FaultKind::ALL[..], &[FaultKind::Kill, FaultKind::FlipBit, FaultKind::Truncate]].concat();
                deck.shuffle(&mut random);
            }
        }

        producers.shutdown().await;
        let missing = || workload.history(|history| history.missing(Subscription::Shared).next());
        let drained = retry("draining", || std::future::ready(missing().map_or(Ok(()), Err))).await;
        workload.history(|history| history.drained(Subscription::Shared));
        drained?;
        consumers.shutdown().await;
        self.check_each_copy().await
    }

    /// Causes one fault, ends it after `duration`, and waits until the set has healed.
    async fn suffer(
        &mut self,
        kind: FaultKind,
        duration: Duration,
        before: &Healthy,
        random: &mut impl Rng,
    ) -> io::Result<Healthy> {
        let (was_leader, step) = (random.random_bool(LEADER_SHARE), random.random_range(1..=2));
        let victim = if was_leader { before.leader } else { (before.leader + step) % 3 };
        // The choice of a file draws as many numbers as there are files, which must not change the later faults.
        let mut random = seeded(random.random(), "damage");
        self.note(&format!("{}: replica {victim} for {duration:?}; the leader is {}", kind.name(), before.leader))?;
        self.workload.observations.lock().longest_stall = Duration::ZERO;

        let others = [(victim + step) % 3, (victim + 3 - step) % 3];
        let packets = others.into_iter().flat_map(|other| [(victim, other), (other, victim)]);
        let packets = packets.map(|(from, to)| Cut::Packets { from, to });
        let cuts: Vec<Cut> = match kind {
            FaultKind::Isolate => packets.chain([Cut::Clients { from: victim }]).collect(),
            FaultKind::Partition => packets.collect(),
            FaultKind::CutLink => packets.take(1).collect(),
            FaultKind::BlockOutbound => others.map(|to| Cut::Connections { from: victim, to }).into(),
            FaultKind::BlockInbound => others.map(|from| Cut::Connections { from, to: victim }).into(),
            _ => Vec::new(),
        };
        if !cuts.is_empty() {
            cuts.into_iter().try_for_each(|cut| self.hosts.cut(cut))?;
            sleep(duration).await; // sleep: the duration of the fault
            self.hosts.heal()?;
        } else if kind == FaultKind::Freeze {
            self.hosts.hosts[victim].signal(Signal::Stop)?;
            sleep(duration).await; // sleep: the duration of the fault
            self.hosts.hosts[victim].signal(Signal::Continue)?;
        } else if kind == FaultKind::HangDisk {
            self.hang_disk(victim, duration).await?;
        } else if kind == FaultKind::SlowDisks {
            self.slow_disks(victim, duration, &mut random).await?;
        } else if kind == FaultKind::RollBack {
            self.roll_back(victim, duration).await?;
        } else {
            self.stop(victim, kind, &mut random).await?;
            // A quick return lets the damaged replica take part in the election.
            sleep(if kind.damages_data() { duration / 4 } else { duration }).await; // sleep: the duration of the fault
            self.hosts.start_replica(victim)?;
        }

        self.note("the fault has ended")?;
        let after = self.wait_until_healthy(Some(Instant::now())).await?;
        let stall = self.workload.observations.lock().longest_stall;
        self.note(&format!("healed; publishing stalled for {stall:?}"))?;
        self.report.outcomes.push(Outcome { kind, was_leader, stall });
        for index in (0..3).filter(|&index| before.statuses[index].id != after.statuses[index].id) {
            self.replacements += 1;
            if index != victim || !kind.damages_data() {
                return Err(io::Error::other(format!("replica {index} gave up its data, which was not just damaged")));
            }
        }
        Ok(after)
    }

    /// Stops a replica, and does to its data what the fault says.
    async fn stop(&mut self, index: usize, kind: FaultKind, random: &mut impl Rng) -> io::Result<()> {
        let host = &mut self.hosts.hosts[index];
        let signal = if kind == FaultKind::Terminate { Signal::Terminate } else { Signal::Kill };
        let status = timeout(DEADLINE, host.stop(signal)).await;
        let status = status.map_err(|_| io::Error::other(format!("replica {index} did not stop")))??;
        let method = match kind {
            FaultKind::Terminate if !status.success() => {
                return Err(io::Error::other(format!("replica {index} answered SIGTERM with {status}")));
            }
            FaultKind::Wipe => return fs::remove_dir_all(&host.data_dir),
            FaultKind::FlipBit => Method::FlipBit,
            FaultKind::Truncate => Method::Truncate,
            _ => return Ok(()),
        };
        let change = self.damage.apply(&host.data_dir.join("replica"), method, random)?;
        self.note(&format!("damaged {change}"))
    }

    /// Waits until the set has been healthy for a while, and until all producers have had acknowledgements since then.
    async fn wait_until_healthy(&mut self, progress_since: Option<Instant>) -> io::Result<Healthy> {
        let (deadline, mut since) = (Instant::now() + DEADLINE, Instant::now());
        let mut previous = None;
        loop {
            if !self.workload.history(|history| history.anomalies.is_empty()) {
                return Err(io::Error::other("the history has anomalies"));
            }
            let statuses = self.statuses().await?;
            let ready: Vec<Status> = statuses.iter().flatten().filter(|status| status.ready).cloned().collect();
            let leader = ready.iter().position(|status| status.role == "leader");
            let is_healthy = ready.len() == 3 && ready.iter().all(|status| status.term == ready[0].term);
            let current = leader.filter(|_| is_healthy).map(|leader| (leader, ready[0].term));
            if std::mem::replace(&mut previous, current) != current {
                since = Instant::now();
            }
            let acknowledged = self.workload.observations.lock().last_acknowledged;
            let stalled = acknowledged.iter().position(|&last| progress_since.is_some_and(|it| last < it.max(since)));
            match (current, stalled) {
                (Some((leader, _)), None) if since.elapsed() >= CALM => return Ok(Healthy { leader, statuses: ready }),
                _ if Instant::now() < deadline => sleep(POLL_INTERVAL).await, // sleep: the polling interval
                (Some(_), Some(producer)) => {
                    return Err(io::Error::other(format!("producer {producer} makes no progress: {statuses:?}")));
                }
                _ => return Err(io::Error::other(format!("the set has not healed in {DEADLINE:?}: {statuses:?}"))),
            }
        }
    }

    async fn statuses(&mut self) -> io::Result<Vec<Option<Status>>> {
        let mut statuses = Vec::new();
        for (index, host) in self.hosts.hosts.iter_mut().enumerate() {
            if let Some(status) = host.exited() {
                return Err(io::Error::other(format!("replica {index} has ended by itself with {status}")));
            }
            statuses.push(host.status().await);
        }
        Ok(statuses)
    }

    /// Kills all replicas, and checks that each of them alone has everything that the set has acknowledged.
    async fn check_each_copy(&mut self) -> io::Result<()> {
        let statuses = self.wait_until_healthy(None).await?.statuses;
        let applied = statuses.iter().map(|status| status.applied).max().flatten();
        for host in &self.hosts.hosts {
            let caught_up = async || match host.status().await {
                Some(status) if status.applied >= applied => Ok(()),
                status => Err(status),
            };
            retry("catching up", caught_up).await?;
        }
        self.note("checking each copy")?;
        for host in &mut self.hosts.hosts {
            host.stop(Signal::Kill).await?;
        }
        for (index, broker) in self.hosts.brokers().into_iter().enumerate() {
            self.hosts.start_detached(index).await?;
            let mut history = self.workload.history(|history| history.clone());
            history.anomalies.clear();
            history.is_detached = true;
            let copy = Workload::new(vec![broker], history);
            let result = retry(&format!("reading the copy of replica {index}"), || copy.check_final_state()).await;
            for (anomaly, details) in copy.history(|history| std::mem::take(&mut history.anomalies)) {
                self.report.violations.push(format!("{anomaly:?} in the copy of replica {index}: {details}"));
            }
            result?;
            self.hosts.hosts[index].stop(Signal::Kill).await?;
        }
        Ok(())
    }

    /// Adds a line to the timeline, and to the log of each replica.
    fn note(&mut self, text: &str) -> io::Result<()> {
        let line = format!("{:.1} s: {text}", self.started.elapsed().as_secs_f64());
        writeln!(self.steps, "{line}")?;
        self.hosts.hosts.iter().try_for_each(|host| host.annotate(&line))
    }

    fn finish(mut self, result: io::Result<()>) -> io::Result<ChaosReport> {
        let (mut report, observations) = (self.report, self.workload.observations.lock());
        let history = &observations.history;
        report.elapsed = self.started.elapsed();
        report.violations.extend(result.err().map(|error| error.to_string()));
        report.violations.extend(history.anomalies.iter().map(|(anomaly, details)| format!("{anomaly:?}: {details}")));
        report.counts = vec![
            ("acknowledged events", history.acknowledged_counts().sum()),
            ("deliveries to both subscriptions", history.deliveries),
            ("replicas replaced", self.replacements),
        ];
        let mut logs = String::new();
        for host in &self.hosts.hosts {
            logs += &String::from_utf8_lossy(&fs::read(&host.log)?);
        }
        report.counts.extend(COUNTED_LINES.map(|(name, words)| (name, logs.matches(words).count() as u64)));
        report.violations.extend(logs.lines().filter(|line| line.contains("panicked")).map(str::to_owned));
        for ((kind, _), count) in self.damage.counts {
            *report.damaged_files.entry(kind).or_default() += count;
        }
        for (error, count) in &observations.errors {
            writeln!(self.steps, "a client's session ended {count} times with: {error}")?;
        }
        Ok(report)
    }
}

/// Repeats an attempt until it succeeds, or until the deadline.
async fn retry<E, F>(what: &str, mut attempt: impl FnMut() -> F) -> io::Result<()>
where
    E: std::fmt::Debug,
    F: Future<Output = Result<(), E>>,
{
    let mut last_error = None;
    let attempts = async {
        while let Err(error) = attempt().await {
            last_error = Some(error);
            sleep(POLL_INTERVAL).await; // sleep: between attempts
        }
    };
    let result = timeout(DEADLINE, attempts).await;
    result.map_err(|_| io::Error::other(format!("{what} did not succeed in {DEADLINE:?}: {last_error:?}")))
}
