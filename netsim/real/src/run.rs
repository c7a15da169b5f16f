//! Runs a scenario with real brokers.

use crate::RealError;
use crate::client::{Session, SharedOracle, TestClient};
use crate::faults::needs_clocks;
use crate::network::{Network, Plans};
use crate::oracle::Oracle;
use crate::setup::{script, wires};
use crate::trial::{Act, Trial};
use crate::unsupported::simulator_only;
use enroute_client::NodeStatus;
use enroute_netsim::{Action, Scenario, Script, Settle};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, interval, sleep_until, timeout_at};

/// The timeout for replies, far above every timeout of a broker.
const REPLY_TIMEOUT: Duration = Duration::from_secs(60);

/// The settings of a run that are not part of the scenario.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The `enroute` executable.
    pub program: PathBuf,
    /// The directory for the brokers' data and logs.
    pub folder: PathBuf,
    /// The random seed.
    pub seed: u64,
    /// Whether each broker runs in its own network namespace.
    pub namespaces: bool,
}

/// A running scenario.
pub(crate) struct Run {
    pub(crate) scenario: Scenario,
    pub(crate) seed: u64,
    pub(crate) network: Network,
    pub(crate) clients: Vec<TestClient>,
    pub(crate) oracle: SharedOracle,
    /// The requests that await a reply.
    pub(crate) pending: JoinSet<()>,
    pub(crate) settles: Vec<Settle>,
    pub(crate) started: Instant,
    /// The time of the next action. It does not depend on how long the previous one took.
    due: Instant,
    /// The last status of each broker.
    pub(crate) statuses: BTreeMap<usize, NodeStatus>,
    pub(crate) acts: Vec<Act>,
    /// A file with the time of each step, for comparison with the brokers' logs.
    timeline: File,
}

impl Run {
    /// Starts the brokers of a scenario.
    pub(crate) async fn start(Trial { scenario, acts }: Trial, settings: Settings) -> Result<Run, RealError> {
        let Settings { program, folder, seed, namespaces } = settings;
        let plans = Plans {
            brokers: scenario.topology.names()?,
            links: wires(&scenario, seed)?,
            dial: scenario.links.dial,
            program,
            folder: folder.clone(),
            keep_alive_ms: scenario.times.keep_alive_ms,
            merge: scenario.merge,
            namespaces,
        };
        let mut network = Network::new(plans).await?;
        if acts.iter().any(needs_clocks) {
            network.own_clocks()?;
        }
        std::fs::create_dir_all(&folder)?;
        let mut run = Run {
            scenario,
            seed,
            network,
            clients: Vec::new(),
            oracle: SharedOracle::default(),
            pending: JoinSet::new(),
            settles: Vec::new(),
            started: Instant::now(),
            due: Instant::now(),
            statuses: BTreeMap::new(),
            acts,
            timeline: File::create(folder.join("steps"))?,
        };
        run.network.start_all().await?;
        run.disturb();
        Ok(run)
    }

    /// Connects the clients and runs all steps.
    pub(crate) async fn steps(&mut self, mut script: Script) -> Result<(), RealError> {
        for action in script.begin() {
            self.play(0, action).await?;
        }
        for (number, act) in self.drawn().into_iter().enumerate() {
            let done = serde_json::to_string(&act).unwrap_or_default();
            writeln!(self.timeline, "{:9.3} s  {number} {done}", self.started.elapsed().as_secs_f64())?;
            self.recover().await?;
            self.due = Instant::now();
            match act {
                Act::Step(step) => {
                    for action in script.read(number, step)? {
                        self.play(number, action).await?;
                    }
                }
                Act::Fault(fault) => self.fault(fault, &script.names).await?,
            }
        }
        self.answers(Instant::now() + REPLY_TIMEOUT).await;
        self.statuses = self.network.look().await;
        Ok(())
    }

    /// Adds and connects a client.
    async fn add_client(&mut self, name: String, home: usize) {
        let (subscriptions, advertisements) = (BTreeMap::new(), BTreeMap::new());
        self.clients.push(TestClient { name, home, session: None, sessions: 0, subscriptions, advertisements });
        self.oracle.with(|oracle| oracle.add_client(home));
        self.connect(self.clients.len() - 1).await;
    }

    /// Connects a disconnected client if its broker is up, and restores its advertisements and subscriptions.
    pub(crate) async fn connect(&mut self, client: usize) {
        let person = &mut self.clients[client];
        let Some(address) = self.network.front(person.home).filter(|_| person.session.is_none()) else { return };
        person.sessions += 1;
        match Session::open(address, self.oracle.clone(), client, person.sessions).await {
            Ok(session) => person.session = Some(session),
            Err(error) => {
                let complaint = format!("{} cannot connect: {error}", person.name);
                return self.oracle.complain(complaint);
            }
        }
        for (name, filter) in self.clients[client].advertisements.clone() {
            self.advertise(client, &name, filter).await;
        }
        for (name, filter) in self.clients[client].subscriptions.clone() {
            self.subscribe(client, &name, filter).await;
        }
    }

    /// Ends a client's connection.
    async fn disconnect(&mut self, client: usize) {
        if let Some(session) = self.clients[client].session.take() {
            self.oracle.with(|oracle| oracle.history.session_ends(client));
            session.end().await;
        }
    }

    /// Reports a change of brokers or links to the oracle.
    pub(crate) fn disturb(&self) {
        let parts = self.network.parts();
        self.oracle.with(|oracle| oracle.disturb(parts));
    }

    async fn play(&mut self, step: usize, action: Action) -> Result<(), RealError> {
        match action {
            Action::Come { name, broker } => self.add_client(name, broker).await,
            Action::Settle(within) => self.settle(step, within).await?,
            Action::Wait(span) => {
                self.due += span;
                if self.due > Instant::now() {
                    sleep_until(self.due).await;
                }
            }
            Action::Subscribe { client, name, filter, wait } => {
                self.subscribe(client, &name, filter).await;
                if wait {
                    self.answers(Instant::now() + REPLY_TIMEOUT).await;
                }
            }
            Action::Unsubscribe { client, name } => self.unsubscribe(client, &name).await,
            Action::UnsubscribeAll => {
                for client in 0..self.clients.len() {
                    for name in self.clients[client].subscriptions.clone().into_keys() {
                        self.unsubscribe(client, &name).await;
                    }
                }
            }
            Action::Advertise { client, name, filter } => self.advertise(client, &name, filter).await,
            Action::Unadvertise { client, name } => self.unadvertise(client, &name).await,
            Action::Disconnect(client) => self.disconnect(client).await,
            Action::Connect(client) => self.connect(client).await,
            Action::Publish { client, event, mode } => self.publish(client, mode, &event).await,
            Action::Cut(link) => {
                self.network.look().await;
                self.network.cut(link);
                self.disturb();
            }
            Action::Heal(link) => {
                self.network.heal(link);
                self.disturb();
            }
            Action::Stall(link, span) => {
                self.network.stall(link, span);
                self.disturb();
            }
            Action::Partition(groups) => self.partition(&groups).await,
            Action::Crash(broker) => self.crash(broker).await?,
            Action::Restart(broker) => self.restart(broker).await?,
            Action::Expect { client, received } => {
                let verdict = self.oracle.with(|oracle| oracle.history.verdicts()[client]);
                if let Some(wrong) = verdict.differs(received) {
                    self.oracle.complain(format!("{} {wrong}", self.clients[client].name));
                }
            }
            // Such scenarios are refused before anything starts.
            Action::OnlyVirtual(_) => return Err(RealError::OnlyVirtual { what: format!("step {step}") }),
        }
        Ok(())
    }

    async fn settle(&mut self, step: usize, within: Duration) -> Result<(), RealError> {
        let (start, deadline) = (Instant::now(), Instant::now() + within);
        loop {
            self.recover().await?;
            let answered = self.answers(deadline).await;
            let begin = start.elapsed();
            let (took, statuses) = match self.network.settle(deadline.saturating_duration_since(Instant::now())).await {
                Ok(settled) => settled,
                Err(error) => break self.oracle.complain(format!("step {step}: {error}")),
            };
            self.statuses = statuses;
            match self.stale_connection() {
                Some(why) if Instant::now() > deadline => break self.oracle.complain(format!("step {step}: {why}")),
                // A client that finds its connection dead reconnects, so the network must converge again.
                Some(_) => continue,
                None => {}
            }
            if answered && self.deliveries(deadline).await {
                self.oracle.with(Oracle::judge);
            }
            let ([_, control], total) =
                (self.network.traffic().sums(), self.oracle.with(|oracle| oracle.history.total()));
            self.settles.push(Settle::since(&self.settles, step, begin + took, control, total));
            break;
        }
        Ok(())
    }

    /// Waits for all replies. A timeout is a violation.
    async fn answers(&mut self, deadline: Instant) -> bool {
        while let Ok(answer) = timeout_at(deadline, self.pending.join_next()).await {
            match answer {
                None => return true,
                Some(Ok(())) => {}
                Some(Err(error)) => self.oracle.complain(format!("a request has failed: {error}")),
            }
        }
        let open = self.pending.len();
        self.oracle.complain(format!("{open} requests timed out"));
        false
    }

    /// Waits until the clients have received everything that the brokers have sent them.
    async fn deliveries(&mut self, deadline: Instant) -> bool {
        let mut ticks = interval(Duration::from_millis(5));
        loop {
            let late = self.clients.iter().find_map(|person| {
                let session = person.session.as_ref()?;
                let clients = &self.statuses.get(&person.home)?.clients;
                let sent = clients.iter().find(|it| it.peer_id == session.peer_id)?.delivered;
                let received = session.received();
                (sent > received).then(|| format!("{} received {received} of {sent} deliveries", person.name))
            });
            let Some(late) = late else { return true };
            if Instant::now() > deadline {
                self.oracle.complain(late);
                return false;
            }
            ticks.tick().await;
        }
    }

    /// Cuts all links between groups. The brokers that are in no group form one more.
    async fn partition(&mut self, groups: &[Vec<usize>]) {
        self.network.look().await;
        let group = |broker: usize| groups.iter().position(|group| group.contains(&broker));
        let links: Vec<[usize; 2]> = self.network.links().collect();
        for (link, _) in links.iter().enumerate().filter(|(_, ends)| group(ends[0]) != group(ends[1])) {
            self.network.cut(link);
        }
        self.disturb();
    }

    pub(crate) fn clients_of(&self, broker: usize) -> Vec<usize> {
        (0..self.clients.len()).filter(|&client| self.clients[client].home == broker).collect()
    }

    pub(crate) async fn crash(&mut self, broker: usize) -> Result<(), RealError> {
        self.network.look().await;
        self.network.kill(broker).await?;
        self.oracle.with(|oracle| oracle.kill(broker));
        self.disturb();
        for client in self.clients_of(broker) {
            self.drop_session(client);
        }
        Ok(())
    }

    pub(crate) async fn restart(&mut self, broker: usize) -> Result<(), RealError> {
        if self.network.runs(broker) {
            return Ok(());
        }
        self.network.start(broker).await?;
        self.disturb();
        for client in self.clients_of(broker) {
            self.connect(client).await;
        }
        Ok(())
    }
}

/// Runs a scenario with real broker processes. It must be called within a tokio runtime.
///
/// # Errors
/// If the scenario needs the simulator, or a broker fails to start. Violations are not errors; the report lists them.
pub async fn run(trial: impl Into<Trial>, settings: Settings) -> Result<enroute_netsim::Report, RealError> {
    let trial = trial.into();
    if let Some(what) = simulator_only(&trial) {
        return Err(RealError::OnlyVirtual { what });
    }
    let script = script(&trial, settings.seed)?;
    let mut run = Run::start(trial, settings).await?;
    run.steps(script).await?;
    let report = run.report();
    for client in 0..run.clients.len() {
        run.disconnect(client).await;
    }
    Ok(report)
}

/// The path of an executable in the same directory as `program`.
pub fn beside(program: &Path, name: &str) -> PathBuf {
    program.with_file_name(format!("{name}{}", std::env::consts::EXE_SUFFIX))
}
