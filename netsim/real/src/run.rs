//! Runs a scenario with real brokers.

use crate::RealError;
use crate::client::{Session, SharedOracle, TestClient};
use crate::deferred::Deferred;
use crate::faults::needs_clocks;
use crate::network::{Change, Network, TIMELINE};
use crate::oracle::Oracle;
use crate::setup;
use crate::trial::{Act, Trial};
use crate::unsupported::{refused_mesh, simulator_only};
use enroute_client::NodeStatus;
use enroute_netsim::layout::Layout;
use enroute_netsim::{Action, Moment, Report, Scenario, Script, Settle, Step};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, interval, sleep_until, timeout_at};

/// The timeout for replies, far above every timeout of a broker.
const REPLY_TIMEOUT: Duration = Duration::from_secs(60);

/// The time without a delivery after which a `settle` step fails by default.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);

/// A `settle` step judges the durable subscriptions this long before its limit, so that it names their missing events.
const LAST_POLLS: Duration = Duration::from_secs(2);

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
    /// The number of steps at the beginning that change settings, which apply from the brokers' first start.
    configured: usize,
    deferred: Deferred,
    /// The last poll before a fault, unless an event has been published since.
    pub(crate) polled_at: Option<Instant>,
    /// The size of each log before the first publication, if the scenario has leaves.
    pub(crate) log_marks: Option<Vec<u64>>,
    pub(crate) moments: Vec<Moment>,
    /// A file with the time of each step, for comparison with the brokers' logs.
    timeline: File,
}

impl Run {
    /// Starts the brokers of a scenario.
    pub(crate) async fn start(Trial { scenario, acts }: Trial, settings: Settings) -> Result<Run, RealError> {
        let (folder, seed) = (settings.folder.clone(), settings.seed);
        let first = acts.first().and_then(Act::step).filter(|step| matches!(step, Step::ChooseLinks { .. }));
        let mut layout = Layout::of(&Scenario { steps: Vec::from_iter(first.cloned()), ..scenario.clone() }, seed)?;
        if let Some(what) = refused_mesh(&layout, settings.namespaces) {
            return Err(RealError::OnlyVirtual { what });
        }
        let mut network = setup::network(&scenario, &layout, settings).await?;
        let mut configured = 0;
        if let Some(step) = first {
            setup::choose_links(&mut network, &mut layout, step).await?;
            configured += 1;
        }
        for act in &acts[configured..] {
            let change = act.step().and_then(|step| Change::of_step(step, &layout.names));
            let Some(change @ Change::Configure(..)) = change else { break };
            network.apply(&change).await?;
            configured += 1;
        }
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
            configured,
            deferred: Deferred::default(),
            polled_at: None,
            log_marks: None,
            moments: Vec::new(),
            timeline: File::create(folder.join(TIMELINE))?,
        };
        let has_limited_link = run.scenario.links.bandwidth.is_some()
            || layout.settings.own.values().any(|link| link.bandwidth.is_some())
            || run.acts.iter().any(|act| matches!(act.step(), Some(Step::Slow { bandwidth: Some(_), .. })));
        run.oracle.with(|oracle| oracle.has_limited_link = has_limited_link);
        let limits = run.acts.iter().filter_map(|act| match act.step()? {
            Step::SetRetention { bytes, age_ms, .. } => Some((*bytes, *age_ms)),
            _ => None,
        });
        let least_bytes = limits.clone().filter_map(|(bytes, _)| bytes).min();
        let least_age_ms = limits.filter_map(|(_, age_ms)| age_ms).min();
        run.oracle.with(|oracle| oracle.durable.least_log_bytes = least_bytes.map(u64::from));
        run.oracle.with(|oracle| oracle.durable.least_log_age = least_age_ms.map(Duration::from_millis));
        run.oracle.with(|oracle| oracle.bounds = layout.settings.bounds);
        run.oracle.with(|oracle| oracle.leaves = layout.settings.uplinks.into_keys().collect());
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
            let (name, done) = act.describe();
            self.begin_step(name);
            writeln!(self.timeline, "{:9.3} s  {number} {done}", self.started.elapsed().as_secs_f64())?;
            self.recover().await?;
            self.due = Instant::now();
            self.play_deferred(Some(self.due)).await?;
            match act {
                Act::Step(_) if number < self.configured => {}
                Act::Step(step) => self.step(number, step, &mut script).await?,
                Act::Fault(fault) => self.fault(fault, &script.names).await?,
            }
        }
        if !self.deferred.is_empty()
            || self.oracle.with(|oracle| {
                (oracle.unjudged() > 0 || oracle.durable.has_unjudged()) && oracle.history.complaints().is_empty()
            })
        {
            let end = self.moments.len();
            self.begin_step("end".into());
            self.settle(end, None).await?;
        }
        self.answers(Instant::now() + REPLY_TIMEOUT).await;
        self.statuses = self.network.look().await;
        Ok(())
    }

    fn begin_step(&mut self, what: String) {
        self.moments.push(Moment { step: self.moments.len(), at_us: self.started.elapsed().as_micros() as u64, what });
    }

    async fn step(&mut self, number: usize, step: Step, script: &mut Script) -> Result<(), RealError> {
        if let Step::Later { after_ms, step } = step {
            let at = self.due + Duration::from_millis(after_ms);
            match Change::of_step(&step, &script.names) {
                Some(change) => self.deferred.add(at, change),
                None => script.expand(number, *step)?.for_each(|action| self.deferred.add_action(at, action)),
            }
            return Ok(());
        }
        match Change::of_step(&step, &script.names) {
            Some(change @ Change::Configure(broker, _)) if self.network.runs(broker) => {
                for change in [Change::Crash(broker), change, Change::Restart(broker)] {
                    self.change(change).await?;
                }
            }
            Some(change) => self.change(change).await?,
            None if step == (Step::Settle { within_ms: None }) => self.settle(number, None).await?,
            None => {
                for action in script.expand(number, step)? {
                    self.play_deferred(Some(Instant::now())).await?;
                    self.play(number, action).await?;
                }
            }
        }
        Ok(())
    }

    /// Makes the changes of `later` steps at their times: those up to a time, or all.
    async fn play_deferred(&mut self, until: Option<Instant>) -> Result<(), RealError> {
        while let Some((due, change)) = self.deferred.next(until) {
            if due > Instant::now() {
                sleep_until(due).await;
            }
            self.change(change).await?;
        }
        Ok(())
    }

    /// Adds and connects a client.
    async fn add_client(&mut self, name: String, home: usize) {
        self.clients.push(TestClient { name, home, ..TestClient::default() });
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
        for (name, (filter, is_shared)) in self.clients[client].durables.clone() {
            self.subscribe_durably(client, &name, filter, is_shared).await;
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
            Action::Settle(within) => self.settle(step, Some(within)).await?,
            Action::Wait(span) => {
                self.due += span;
                self.play_deferred(Some(self.due)).await?;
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
                    self.delete_durables(client).await;
                }
            }
            Action::SubscribeDurably { client, name, filter, shared } => {
                self.subscribe_durably(client, &name, filter, shared).await;
            }
            Action::Acknowledge { client, name, but } => self.acknowledge(client, &name, but),
            flap @ Action::Flap { .. } => {
                self.deferred.add_action(self.due, flap);
                self.play_deferred(Some(self.due)).await?;
            }
            Action::Advertise { client, name, filter } => self.advertise(client, &name, filter).await,
            Action::Unadvertise { client, name } => self.unadvertise(client, &name).await,
            Action::Disconnect(client) => self.disconnect(client).await,
            Action::Connect(client) => self.connect(client).await,
            Action::Publish { client, event, mode } => {
                self.mark_logs()?;
                self.polled_at = None;
                self.publish(client, mode, &event).await;
            }
            Action::Expect { client, received } => {
                let verdict = self.oracle.with(|oracle| oracle.history.verdicts()[client]);
                if let Some(wrong) = verdict.differs(received) {
                    self.oracle.complain(format!("{} {wrong}", self.clients[client].name));
                }
            }
            other => {
                // Scenarios with further actions are refused before anything starts.
                let refused = || RealError::OnlyVirtual { what: format!("step {step}") };
                let change = Change::of_action(other).ok_or_else(refused)?;
                self.deferred.note(&change);
                self.change(change).await?;
            }
        }
        Ok(())
    }

    /// Measures the logs before the first publication. The time for that does not shorten the following wait.
    fn mark_logs(&mut self) -> std::io::Result<()> {
        if self.log_marks.is_none() && self.oracle.with(|oracle| !oracle.leaves.is_empty()) {
            let start = Instant::now();
            self.log_marks = Some(self.log_sizes()?);
            self.due += start.elapsed();
        }
        Ok(())
    }

    /// Without a limit, it waits for as long as a backlog is being delivered.
    async fn settle(&mut self, step: usize, within: Option<Duration>) -> Result<(), RealError> {
        let start = Instant::now();
        self.play_deferred(None).await?;
        let mut deadline = Instant::now() + within.unwrap_or(SETTLE_TIMEOUT);
        loop {
            self.recover().await?;
            let answered = self.answers(deadline).await;
            let begin = start.elapsed();
            let delivered = self.oracle.with(|oracle| oracle.latency.delays().deliveries);
            let (took, statuses) = match self.network.settle(deadline.saturating_duration_since(Instant::now())).await {
                Ok(settled) => settled,
                Err(_) if within.is_none() && self.oracle.with(|it| it.latency.delays().deliveries) > delivered => {
                    deadline = Instant::now() + SETTLE_TIMEOUT;
                    continue;
                }
                Err(error) => break self.oracle.complain(format!("step {step}: {error}")),
            };
            self.statuses = statuses;
            match self.stale_connection() {
                Some(why) if Instant::now() > deadline => break self.oracle.complain(format!("step {step}: {why}")),
                // A client that finds its connection dead reconnects, so the network must converge again.
                Some(_) => continue,
                None => {}
            }
            // Leaves may have moved since the last fault.
            let parts = self.network.parts();
            // Brokers may be idle for a while before they fetch the events of a durable subscription.
            if self.oracle.with(|oracle| oracle.durable.awaited(&parts)) > 0 {
                if within.is_none() && self.oracle.with(|it| it.latency.delays().deliveries) > delivered {
                    deadline = Instant::now() + SETTLE_TIMEOUT;
                }
                if Instant::now() + LAST_POLLS < deadline {
                    continue;
                }
            }
            if answered && self.deliveries(deadline).await {
                self.oracle.with(|oracle| oracle.parts = parts.into());
                self.oracle.with(Oracle::judge);
            }
            let ([_, control], total) =
                (self.network.traffic().sums(), self.oracle.with(|oracle| oracle.total_as_judged()));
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

    pub(crate) fn clients_of(&self, broker: usize) -> Vec<usize> {
        (0..self.clients.len()).filter(|&client| self.clients[client].home == broker).collect()
    }
}

/// Runs a scenario with real broker processes. It must be called within a tokio runtime.
///
/// # Errors
/// If the scenario needs the simulator, or a broker fails to start. Violations are not errors; the report lists them.
pub async fn run(trial: impl Into<Trial>, settings: Settings) -> Result<Report, RealError> {
    let trial = trial.into();
    if let Some(what) = simulator_only(&trial) {
        return Err(RealError::OnlyVirtual { what });
    }
    let script = Script::new(&trial.without_faults(), settings.seed)?;
    let mut run = Run::start(trial, settings).await?;
    run.steps(script).await?;
    let report = run.report()?;
    for client in 0..run.clients.len() {
        run.disconnect(client).await;
    }
    Ok(report)
}

/// The path of an executable in the same directory as `program`.
pub fn beside(program: &Path, name: &str) -> PathBuf {
    program.with_file_name(format!("{name}{}", std::env::consts::EXE_SUFFIX))
}

/// The broker executable: the given one, or else `enroute` beside this program or on the `PATH`.
///
/// # Errors
/// If there is none.
pub fn find_broker(given: Option<PathBuf>) -> std::io::Result<PathBuf> {
    if let Some(path) = given {
        return Ok(path);
    }
    let (near, path) = (beside(&std::env::current_exe()?, "enroute"), std::env::var_os("PATH").unwrap_or_default());
    let missing = format!("`enroute` is neither at {} nor on the PATH; name it with --enroute", near.display());
    let mut candidates = [near].into_iter().chain(std::env::split_paths(&path).map(|folder| folder.join("enroute")));
    candidates.find(|path| path.is_file()).ok_or_else(|| std::io::Error::other(missing))
}
