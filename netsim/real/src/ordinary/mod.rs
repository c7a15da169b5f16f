//! Runs two hubs, three leaves and every kind of reader under **ordinary faults**: stops, crashes, and links that are
//! cut or silent. No log loses anything, so these faults may only delay durable events. This module is internal to
//! `netsim real`.

mod context;
mod health;
mod ledger;
mod plan;
mod publishers;
mod readers;
mod sessions;

pub use plan::Plan;

use crate::{Network, Plans, RealError};
use context::{Context, Phase, pause};
use enroute_netsim::{Dial, seeded};
use ledger::Ledger;
use parking_lot::Mutex;
use plan::{Action, BROKERS, Kind, LEAVES, ReaderPlan, UNWANTED_CLASS};
use rand::RngExt;
use readers::Reader;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, fs, io};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

/// The longest wait without progress.
const DEADLINE: Duration = Duration::from_secs(90);

/// The result of a run.
#[derive(Debug)]
pub struct Report {
    headline: String,
    deliveries: BTreeMap<Kind, usize>,
    violations: BTreeMap<(String, &'static str), String>,
}

impl Report {
    /// Whether no rule was violated.
    pub fn is_good(&self) -> bool {
        self.violations.is_empty()
    }

    /// The number of deliveries to all readers, without repeats.
    pub fn deliveries(&self) -> usize {
        self.deliveries.values().sum()
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.headline)?;
        for (kind, count) in &self.deliveries {
            writeln!(f, "{count:8} deliveries to {kind:?}")?;
        }
        for ((subject, rule), detail) in &self.violations {
            writeln!(f, "VIOLATION {subject}: {rule}: {detail}")?;
        }
        writeln!(f, "violations: {}", self.violations.len())
    }
}

/// Runs a plan in an empty directory, and writes the file `timeline` there.
///
/// # Errors
/// If the network cannot be set up. Violations are not errors; the report lists them.
pub async fn run(plan: &Plan, program: &Path, folder: &Path) -> Result<Report, RealError> {
    if fs::read_dir(folder).is_ok_and(|mut entries| entries.next().is_some()) {
        return Err(io::Error::other(format!("{} is not empty", folder.display())).into());
    }
    let mut run = Run::new(plan, program, folder).await?;
    let result = run.play().await;
    run.readers.shutdown().await;
    for broker in 0..BROKERS.len() {
        run.network.kill(broker).await?;
    }
    let ledger = run.cx.ledger.lock();
    let written = fs::write(folder.join("timeline"), &ledger.timeline);
    result?;
    written?;
    let archive = if plan.has_archive() { ", archives" } else { "" };
    let nested = if plan.is_nested() { ", a nested leaf" } else { "" };
    let (faults, events) = (plan.actions.len() / 2, ledger.publications.len());
    let headline = format!("seed {}{archive}{nested}: {faults} faults, {events} events", plan.seed);
    Ok(Report { headline, deliveries: ledger.deliveries.clone(), violations: ledger.violations.clone() })
}

struct Run<'a> {
    plan: &'a Plan,
    cx: Arc<Context>,
    readers: JoinSet<()>,
    network: Network,
}

impl<'a> Run<'a> {
    async fn new(plan: &'a Plan, program: &Path, folder: &Path) -> Result<Run<'a>, RealError> {
        let plans = Plans {
            brokers: BROKERS.map(String::from).into(),
            links: plan.links.clone(),
            dial: Dial::One,
            program: program.into(),
            folder: folder.into(),
            keep_alive_ms: None,
            merge: false,
            namespaces: false,
        };
        let mut network = Network::with_leaves(plans, LEAVES.collect()).await?;
        for broker in 0..BROKERS.len() {
            network.configure(broker, plan.settings(broker));
        }
        let (ledger, phase) = (Mutex::new(Ledger::new(plan.is_nested())), watch::Sender::new(Phase::Faults));
        let cx = Arc::new(Context { seed: plan.seed, ledger, phase, addresses: Mutex::default() });
        Ok(Run { plan, cx, readers: JoinSet::new(), network })
    }

    async fn play(&mut self) -> Result<(), RealError> {
        self.set_up().await?;
        match self.publish_among_faults().await {
            Ok(()) => self.judge().await,
            Err(error) => self.cx.ledger.lock().violate("the network", "stuck", error),
        }
        self.check_processes()
    }

    async fn set_up(&mut self) -> Result<(), RealError> {
        for broker in 0..BROKERS.len() {
            self.apply(Action::Start(broker)).await?;
        }
        if let Some((name, problem)) = self.await_health().await.first() {
            return Err(RealError::Unsettled { within: DEADLINE, why: format!("{name}: {problem}") });
        }
        for reader in self.plan.readers.iter().filter(|it| it.delay.is_none()) {
            self.start_reader(reader);
        }
        self.await_readers().await;
        Ok(())
    }

    fn start_reader(&mut self, plan: &ReaderPlan) {
        self.readers.spawn(Reader::new(&self.cx, plan).run());
    }

    async fn publish_among_faults(&mut self) -> Result<(), RealError> {
        let publish = |number| publishers::publish(Arc::clone(&self.cx), self.plan.clone(), number);
        let publishers: JoinSet<()> = (0..publishers::PUBLISHERS).map(publish).collect();
        for reader in self.plan.readers.iter().filter(|it| it.delay.is_some()) {
            self.start_reader(reader);
        }
        let mut now = Duration::ZERO;
        for &(at, action) in &self.plan.actions {
            sleep(at - std::mem::replace(&mut now, at)).await; // sleep: the schedule of the faults
            self.apply(action).await?;
        }
        self.cx.phase.send_replace(Phase::Repaired);
        // Later events can reveal a loss, but can also hide a stall.
        if seeded(self.plan.seed, "end").random_bool(0.5) {
            sleep(self.plan.duration / 6).await; // sleep: the publishers continue
        }
        self.cx.phase.send_replace(Phase::Quiet);
        timeout(DEADLINE, publishers.join_all())
            .await
            .map_err(|_| io::Error::other("an event is never acknowledged"))?;
        Ok(())
    }

    async fn apply(&mut self, action: Action) -> Result<(), RealError> {
        self.check_processes()?;
        let target = match action {
            Action::Stop(broker) | Action::Kill(broker) | Action::Start(broker) => {
                // Another process may take the ports of a broker that is down.
                self.cx.addresses.lock()[broker] = None;
                BROKERS[broker].to_owned()
            }
            Action::Cut(link) | Action::Silence(link) | Action::Heal(link) => {
                self.plan.links[link].0.map(|end| BROKERS[end]).join(" to ")
            }
        };
        self.cx.ledger.lock().note(format_args!("FAULT {action:?}: {target}"));
        match action {
            Action::Stop(broker) => self.network.stop(broker, &[0]).await?,
            Action::Kill(broker) => self.network.kill(broker).await?,
            Action::Start(broker) => {
                self.network.start(broker).await?;
                let (id, gateway) = self.network.gateway(broker).expect("it has started");
                self.cx.ledger.lock().broker_ids[broker] = id.to_owned();
                self.cx.addresses.lock()[broker] = self.network.address(broker).map(|address| (address, gateway));
            }
            Action::Cut(link) => self.network.cut(link),
            // The repair discards what has been held back.
            Action::Silence(link) => self.network.stall(link, self.plan.duration + DEADLINE),
            Action::Heal(link) => {
                self.network.reset(link);
                self.network.stall(link, Duration::ZERO);
                self.network.heal(link);
            }
        }
        Ok(())
    }

    fn check_processes(&mut self) -> Result<(), RealError> {
        for (broker, status) in self.network.ended()? {
            self.cx.ledger.lock().violate(BROKERS[broker], "exit", status);
        }
        Ok(())
    }

    /// Judges the readers before the final replays begin, because those could end a stall.
    async fn judge(&mut self) {
        self.await_readers().await;
        for (name, problem) in self.await_health().await {
            self.cx.ledger.lock().violate(&name, "health", problem);
        }
        if self.cx.ledger.lock().violations.is_empty() {
            for broker in 0..BROKERS.len() {
                self.start_reader(&ReaderPlan {
                    kind: Kind::History,
                    broker,
                    classes: 0..UNWANTED_CLASS + 1,
                    delay: None,
                });
            }
            self.await_readers().await;
        }
    }

    /// Waits until the readers lack nothing. If they make no more progress, the rest is lost.
    async fn await_readers(&self) {
        let (mut fewest, mut progress_at) = (usize::MAX, Instant::now());
        while progress_at.elapsed() < DEADLINE {
            pause().await;
            match self.cx.ledger.lock().outstanding() {
                0 => return,
                left if left < fewest => (fewest, progress_at) = (left, Instant::now()),
                _ => {}
            }
        }
        self.cx.ledger.lock().close();
    }

    /// Returns the problems that have not ended in time.
    async fn await_health(&self) -> Vec<(String, String)> {
        let began = Instant::now();
        loop {
            let problems = health::problems(&self.cx, self.plan).await;
            if problems.is_empty() || began.elapsed() > DEADLINE {
                return problems;
            }
            pause().await;
        }
    }
}
