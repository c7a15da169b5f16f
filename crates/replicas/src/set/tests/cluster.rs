//! The machines of a set, the faults that befall them, and the check of their logs.

use super::publisher::{self, History, number_of};
use crate::machine::Machine;
use crate::net::MemoryNetwork;
use crate::set::report::Report;
use crate::set::supervisor::Supervisor;
use crate::set::timers::Timers;
use crate::set::view::View;
use crate::set::{SetFile, admin};
use crate::store::{Directory, TestDisk};
use crate::{Error, ReplicaId};
use enroute_client_core::{ReplicaRole, ReplicaSetStatus};
use enroute_testkit::Random;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// The fourth machine is the target of moves.
pub(super) const ADDRESSES: [&str; 4] = ["a:7441", "b:7441", "c:7441", "d:7441"];
/// The time of all correct clocks when a test begins, in Unix milliseconds.
pub(super) const EPOCH: u64 = 1_800_000_000_000;

pub(super) struct Cluster {
    pub(super) set: SetFile,
    pub(super) network: MemoryNetwork,
    pub(super) disks: Vec<TestDisk>,
    pub(super) clocks: [u64; 4],
    /// The milliseconds that each machine takes to open its directory.
    pub(super) opening: [u64; 4],
    /// The address at which each machine listens from its next start on.
    pub(super) addresses: [&'static str; 4],
    /// The timers that each machine has from its next start on.
    pub(super) timers: [Timers; 4],
    pub(super) history: Arc<Mutex<History>>,
    pub(super) random: Random,
    seed: u64,
    started: Instant,
    processes: [Option<Process>; 4],
}

struct Process {
    view: Arc<View>,
    stop: CancellationToken,
    supervisor: JoinHandle<Result<(), Error>>,
    publisher: JoinHandle<()>,
}

/// The seeds of a test. Set `ENROUTE_TEST_SEED` for others.
pub(super) fn seeds(count: u64) -> impl Iterator<Item = u64> {
    let first = enroute_testkit::seed(1);
    first..first + count
}

/// Lets virtual time pass.
pub(super) async fn pass(milliseconds: u64) {
    tokio::time::sleep(Duration::from_millis(milliseconds)).await; // sleep: time is paused
}

impl Cluster {
    pub(super) fn new(seed: u64) -> Cluster {
        let network = MemoryNetwork::new(seed);
        network.set_max_delay(Duration::from_millis(4));
        Cluster {
            set: SetFile::new(&ADDRESSES.map(String::from)[..3]).unwrap(),
            network,
            disks: (0..4).map(|machine| TestDisk::new(seed * 4 + machine)).collect(),
            clocks: [EPOCH; 4],
            opening: [0; 4],
            addresses: ADDRESSES,
            timers: Default::default(),
            history: Arc::default(),
            random: Random(seed),
            seed,
            started: Instant::now(),
            processes: Default::default(),
        }
    }

    /// Returns a set that has formed and acknowledges events.
    pub(super) async fn formed(seed: u64) -> Cluster {
        let mut cluster = Cluster::new(seed);
        cluster.start_all();
        cluster.healthy().await;
        cluster
    }

    pub(super) fn start(&mut self, machine: usize) {
        assert!(self.processes[machine].is_none());
        let (clock, started) = (self.clocks[machine], self.started);
        let clock = Box::new(move || clock + started.elapsed().as_millis() as u64);
        let endpoint = self.network.endpoint(self.addresses[machine]);
        let (disk, path) = (self.disks[machine].disk(), self.disks[machine].path());
        let view = Arc::new(View::new(self.set.clone(), clock, self.timers[machine], disk.monitor.clone()));
        let (stop, (tenures, received)) = (CancellationToken::new(), mpsc::unbounded_channel());
        let supervisor = tokio::spawn({
            let (view, stop, opening) = (view.clone(), stop.clone(), self.opening[machine]);
            async move {
                let supervisor = Supervisor::new(view, endpoint, disk, path, tenures, stop).await?;
                pass(opening).await;
                supervisor.run(supervisor.open().await).await
            }
        });
        let publisher = tokio::spawn(publisher::run(machine, received, self.history.clone()));
        self.processes[machine] = Some(Process { view, stop, supervisor, publisher });
    }

    /// Starts those of the first three machines that do not run.
    pub(super) fn start_all(&mut self) {
        for machine in 0..3 {
            if self.processes[machine].is_none() {
                self.start(machine);
            }
        }
    }

    /// Cuts the power of a machine.
    pub(super) fn kill(&mut self, machine: usize) {
        let Some(process) = self.processes[machine].take() else { return };
        assert!(!process.supervisor.is_finished(), "seed {}: machine {machine} has failed", self.seed);
        self.disks[machine].power_failure();
        process.supervisor.abort();
        process.publisher.abort();
    }

    pub(super) fn wipe(&mut self, machine: usize) {
        self.kill(machine);
        self.disks[machine].wipe();
    }

    /// Asks a replica to shut down, without waiting for that.
    pub(super) fn begin_stop(&self, machine: usize) {
        self.processes[machine].as_ref().unwrap().stop.cancel();
    }

    /// Shuts a replica down gracefully.
    pub(super) async fn stop(&mut self, machine: usize) {
        let process = self.processes[machine].take().unwrap();
        process.stop.cancel();
        tokio::time::timeout(Duration::from_secs(10), process.supervisor).await.unwrap().unwrap().unwrap();
    }

    /// Replaces the data of a stopped machine with a copy of another stopped machine's.
    pub(super) fn copy_data(&self, from: usize, to: usize) {
        self.disks[to].wipe();
        let mut copy = std::process::Command::new("cp");
        copy.arg("-R").arg(self.disks[from].path().join(".")).arg(self.disks[to].path());
        assert!(copy.status().unwrap().success());
    }

    pub(super) fn cut(&self, one: usize, other: usize) {
        self.network.cut(ADDRESSES[one], ADDRESSES[other]);
        self.network.cut(ADDRESSES[other], ADDRESSES[one]);
    }

    pub(super) fn isolate(&self, machine: usize) {
        for other in (0..4).filter(|other| *other != machine) {
            self.cut(machine, other);
        }
    }

    pub(super) fn any_machine(&mut self) -> usize {
        self.random.below(3) as usize
    }

    /// Lets a random time pass, up to a limit.
    pub(super) async fn pass_up_to(&mut self, milliseconds: u64) {
        pass(self.random.below(milliseconds)).await;
    }

    pub(super) fn view(&self, machine: usize) -> &View {
        &self.processes[machine].as_ref().unwrap().view
    }

    pub(super) fn report(&self, machine: usize) -> Report {
        self.view(machine).own()
    }

    pub(super) fn id(&self, machine: usize) -> ReplicaId {
        self.report(machine).id.unwrap()
    }

    fn running(&self) -> impl Iterator<Item = usize> {
        (0..4).filter(|machine| self.processes[*machine].is_some())
    }

    pub(super) fn leader(&self) -> usize {
        let leaders = self.running().filter(|machine| self.report(*machine).role == ReplicaRole::Leader);
        leaders.max_by_key(|machine| self.report(*machine).term).unwrap()
    }

    pub(super) fn followers(&self) -> [usize; 2] {
        [(self.leader() + 1) % 3, (self.leader() + 2) % 3]
    }

    pub(super) fn receipts(&self) -> usize {
        self.history.lock().receipts.len()
    }

    pub(super) fn tenures(&self) -> Vec<publisher::TenureRecord> {
        self.history.lock().tenures.clone()
    }

    /// The status that `enroute replicas status` prints.
    pub(super) async fn status(&self) -> ReplicaSetStatus {
        crate::set::status::of_set(&self.set, &admin::survey(&self.network.dialer("operator"), &self.set, None).await)
    }

    /// The kinds of the set's problems, once the replicas have refreshed their reports.
    pub(super) async fn problems(&self) -> Vec<String> {
        pass(200).await;
        self.status().await.problems.into_iter().map(|problem| problem.kind).collect()
    }

    pub(super) async fn relocate(&self, old: usize, new: usize) -> Result<SetFile, Error> {
        let dialer = self.network.dialer("operator");
        let moving = admin::relocate(&dialer, &self.set, ADDRESSES[old], ADDRESSES[new]);
        tokio::time::timeout(Duration::from_secs(60), moving).await.unwrap()
    }

    /// Waits for a condition, and returns how long that took.
    pub(super) async fn until(&mut self, what: &str, condition: impl Fn(&Cluster) -> bool) -> Duration {
        let started = Instant::now();
        while !condition(self) {
            if let Some(process) = self.processes.iter_mut().flatten().find(|it| it.supervisor.is_finished()) {
                panic!("seed {}: a replica has ended: {:?}", self.seed, (&mut process.supervisor).await);
            }
            let reports = || self.running().map(|machine| format!("{:?}\n", self.report(machine))).collect::<String>();
            assert!(started.elapsed().as_secs() < 60, "seed {}: waiting for {what}\n{}", self.seed, reports());
            pass(10).await;
        }
        started.elapsed()
    }

    /// Waits until this many more events are acknowledged.
    pub(super) async fn publish(&mut self, events: usize) -> Duration {
        let wanted = self.receipts() + events;
        self.until("receipts", |cluster| cluster.receipts() >= wanted).await
    }

    /// Waits until three replicas are ready and events are acknowledged.
    pub(super) async fn healthy(&mut self) {
        self.publish(1).await;
        let ready = |cluster: &Cluster| cluster.running().filter(|machine| cluster.report(*machine).ready).count();
        self.until("three ready replicas", |cluster| ready(cluster) == 3).await;
    }

    /// Checks that the set works, and that each replica's log has every acknowledged event once and in order.
    pub(super) async fn check(mut self) {
        self.network.heal();
        self.healthy().await;
        let (seed, receipts) = (self.seed, self.history.lock().receipts.clone());
        let voters: Vec<usize> = self.running().filter(|machine| self.report(*machine).ready).collect();
        self.publish(2).await;
        let applied = voters.iter().map(|machine| self.report(*machine).applied).max().unwrap();
        self.until("equal logs", |cluster| voters.iter().all(|machine| cluster.report(*machine).applied > applied + 4))
            .await;
        for machine in self.running().collect::<Vec<_>>() {
            self.stop(machine).await;
        }
        for machine in voters {
            let directory = Directory::lock(self.disks[machine].disk(), &self.disks[machine].path()).unwrap();
            let store = directory.open(self.set.id, self.set.keypair()).unwrap();
            let state = Machine::open(store.files.clone()).unwrap();
            let log = state.read_all().await;
            let is_sequence = log.iter().map(|(_, entry)| number_of(entry)).eq(1..=log.len() as u64);
            assert!(is_sequence, "seed {seed}: machine {machine} has a gap or a duplicate");
            for (event, at) in &receipts {
                let stored = log.get(*event as usize - 1).map(|(at, _)| at);
                assert_eq!(stored, Some(at), "seed {seed}: machine {machine} has lost event {event}");
            }
            state.close().await;
            store.close().await;
        }
        let history = self.history.lock();
        assert_eq!(history.violations, [""; 0], "seed {seed}");
        assert!(
            history.tenures.is_sorted_by(|a, b| a.incarnation < b.incarnation),
            "seed {seed}: {:?}",
            history.tenures
        );
    }
}
