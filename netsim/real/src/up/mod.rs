//! `netsim up`, which keeps a network of real brokers running for other programs, and `netsim do`, which causes its
//! faults. This module belongs to the program `netsim-real`, and is not a stable API.

mod arguments;
mod command;
mod config;
mod control;
mod description;
mod family;
mod orders;
mod plan;
mod registry;

use crate::network::{Change, Network, POLL_INTERVAL};
use crate::status::{Goal, Streak};
use crate::{RealError, Settings, StopSignals, find_broker, setup};
use arguments::{Arguments, Order, Up};
use config::Files;
use control::{Caller, Listener, Request};
use description::Description;
use enroute_client::NodeStatus;
use family::Family;
use plan::Plan;
use registry::Entry;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io::{self, Write};
use std::process::ExitCode;
use std::time::Duration;
use tokio::time::{MissedTickBehavior, interval};

/// The time that the brokers have to find each other.
const READY_TIMEOUT: Duration = Duration::from_secs(120);

/// The number of lines that are shown from the log of a broker that has died.
const LOG_LINES: usize = 20;

/// The message and the exit code of a command that has failed.
#[derive(Debug, Serialize, Deserialize)]
struct Failure {
    message: String,
    code: u8,
}

impl<T: ToString> From<T> for Failure {
    fn from(error: T) -> Failure {
        Failure { message: error.to_string(), code: 2 }
    }
}

/// Runs the command on this process's command line.
pub async fn main() -> ExitCode {
    let result = match Arguments::read() {
        Ok(Arguments::Up(arguments)) => up(arguments).await,
        Ok(Arguments::Do { network, within_ms, order }) => send(network, Request { order, within_ms }).await,
        Ok(Arguments::EndCommand { marker, group }) => {
            Family { marker, group: group.parse().ok() }.kill();
            Ok(0)
        }
        Err(refusal) => Err(refusal.into()),
    };
    ExitCode::from(result.unwrap_or_else(|Failure { message, code }| {
        note(&message);
        code
    }))
}

/// Writes to standard error. A closed pipe must not end the network.
fn note(message: &str) {
    let _ = writeln!(io::stderr(), "netsim: {message}");
}

fn print(text: &str) -> io::Result<()> {
    match io::stdout().write_all(text.as_bytes()) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        result => result,
    }
}

async fn send(network: Option<String>, request: Request) -> Result<u8, Failure> {
    let folder = registry::find(network.as_deref().filter(|name| !name.is_empty())).await?;
    print(&control::call(&folder, &request).await?)?;
    Ok(0)
}

async fn up(arguments: Up) -> Result<u8, Failure> {
    let mut plan = Plan::read(&arguments)?;
    let program = find_broker(arguments.enroute.clone())?;
    let files = Files::read(&arguments.config, &plan.layout, &program)?;
    let mut signals = StopSignals::install()?;
    let entry = Entry::claim(arguments.name.as_deref(), &arguments.scenario)?;
    let mut listener = Listener::open(&entry.folder).await?;
    let folder = std::path::absolute(arguments.keep.clone().unwrap_or_else(|| entry.folder.join("brokers")))?;
    let settings = Settings { program: program.clone(), folder, seed: plan.layout.settings.seed, namespaces: false };
    let mut network = setup::network(&plan.scenario, &plan.layout, settings).await?;
    network.serve_applications();
    for change in &plan.profiles {
        network.apply(change).await?;
    }
    files.apply(&mut network, &mut plan.layout, &entry.folder).await?;
    let mut host = Host { network, plan, files, entry, has_lost_broker: false };
    let result = host.run(&arguments, &mut listener, &mut signals).await;
    // The ports are free, and nothing writes to the directory, before it is removed and the command returns.
    for broker in 0..host.network.brokers() {
        host.network.kill(broker).await?;
    }
    result
}

/// The running network.
struct Host<'a> {
    network: Network,
    plan: Plan,
    files: Files<'a>,
    entry: Entry,
    /// Whether a broker has ever exited by itself.
    has_lost_broker: bool,
}

impl Host<'_> {
    async fn run(&mut self, arguments: &Up, listener: &mut Listener, signals: &mut StopSignals) -> Result<u8, Failure> {
        tokio::select! {
            started = self.start() => started?,
            _ = signals.recv() => return Err("interrupted before the network was ready".into()),
        }
        let description = self.describe();
        std::fs::write(self.entry.file(), description.json())?;
        let text = if arguments.json { description.json() } else { description.greeting() };
        let lifetime = async {
            let Some((program, words)) = arguments.command.split_first() else {
                print(&text)?;
                note("press Ctrl-C to stop the network, and see `netsim do --help` for its faults");
                signals.recv().await;
                return Ok(0);
            };
            // Standard output belongs to the command.
            let _ = io::stderr().write_all(text.as_bytes());
            command::run(program, words, description.variables(), signals).await
        };
        let result: Result<u8, Failure> = tokio::select! {
            biased;
            code = lifetime => code,
            Err(error) = self.serve(listener) => Err(error.into()),
        };
        self.report_exits().await?;
        result.map(|code| if self.has_lost_broker && arguments.command.is_empty() { 1 } else { code })
    }

    async fn start(&mut self) -> Result<(), Failure> {
        self.network.start_all().await?;
        let mut streak = Streak::new(Goal::Routes, READY_TIMEOUT);
        let mut ticks = interval(POLL_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let statuses = self.network.look().await;
            let unmet = self.network.unmet(Goal::Routes, &statuses);
            if let Some(refusal) = unmet.as_ref().and_then(|_| self.lasting_refusal(&statuses)) {
                return Err(refusal.into());
            }
            if streak.note(unmet, &statuses)?.is_some() {
                return self.create_durables().await;
            }
        }
    }

    /// Creates the scenario's durable subscriptions, for the user's programs to consume. Those of a kept directory keep
    /// their events, so a filter that would discard some is an error.
    async fn create_durables(&self) -> Result<(), Failure> {
        for ((broker, name), filter) in &self.plan.durables {
            let Some(monitor) = self.network.monitor(*broker) else { continue };
            let created = async {
                let handle = monitor.durable_handle_here(name).await?;
                match handle.show().await {
                    Ok(_) => handle.update(Some(filter.clone()), Default::default()).await,
                    Err(_) => handle.create(filter.clone(), Default::default(), Default::default()).await,
                }
            };
            let at = self.network.name(*broker);
            created
                .await
                .map_err(|error| format!("cannot create the durable subscription {name} at '{at}': {error}"))?;
        }
        Ok(())
    }

    /// Describes the refusal of a broker for its invitation or by an access rule, which no wait would end. The status
    /// has only the text of a refusal, and also lists passing ones, such as those of a full broker.
    fn lasting_refusal(&self, statuses: &BTreeMap<usize, NodeStatus>) -> Option<String> {
        let is_lasting = |reason: &str| reason.contains("invit") || reason.contains("may neither publish");
        statuses.iter().find_map(|(&broker, status)| {
            let mut lasting = status.refused.iter().filter(|it| is_lasting(&it.reason));
            lasting.find_map(|refusal| {
                let (&other, _) =
                    statuses.iter().find(|(_, it)| it.addresses.iter().any(|own| own.ends_with(&refusal.peer_id)))?;
                let [broker, other] = [broker, other].map(|it| self.network.name(it));
                Some(format!("'{broker}' refuses '{other}': {}", refusal.reason))
            })
        })
    }

    fn describe(&self) -> Description {
        Description::of(&self.network, &self.plan.layout, &self.entry)
    }

    /// Carries out the steps of `netsim do`. A caller that waits for convergence does not hold up the others.
    async fn serve(&mut self, listener: &mut Listener) -> Result<Infallible, RealError> {
        let mut waiting = Vec::new();
        let mut ticks = interval(POLL_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                (Request { order, within_ms }, caller) = listener.next() => match (self.execute(&order).await, order.goal()) {
                    (Ok(_), Some(goal)) => waiting.push((Streak::new(goal, Duration::from_millis(within_ms)), caller)),
                    (reply, _) => caller.reply(reply),
                },
                _ = ticks.tick() => self.poll(&mut waiting).await?,
            }
        }
    }

    /// Returns the text for the caller to print.
    async fn execute(&mut self, order: &Order) -> Result<String, Failure> {
        for change in order.changes(&self.plan.layout, &self.network)? {
            if let Change::Restart(broker) = change
                && !self.network.runs(broker)
            {
                self.files.warn_of_changes(broker);
            }
            self.network.apply(&change).await?;
        }
        Ok(match order {
            Order::Status { json: true } => self.describe().json(),
            Order::Status { json: false } => self.describe().status(),
            Order::Env => self.describe().exports(),
            _ => String::new(),
        })
    }

    /// Shows the end of each dead broker's log, because the file is deleted with the network.
    async fn report_exits(&mut self) -> Result<(), RealError> {
        for (broker, status) in self.network.ended()? {
            self.has_lost_broker = true;
            note(&format!("broker {} has exited unexpectedly ({status})", self.network.name(broker)));
            let log = self.network.reap(broker).await;
            let lines: Vec<&str> = log.lines().collect();
            note(&format!("its log ends with:\n{}", lines[lines.len().saturating_sub(LOG_LINES)..].join("\n")));
        }
        Ok(())
    }

    /// Reports the brokers that have exited, and answers the callers whose wait is over.
    async fn poll(&mut self, waiting: &mut Vec<(Streak, Caller)>) -> Result<(), RealError> {
        self.report_exits().await?;
        if waiting.is_empty() {
            return Ok(());
        }
        let statuses = self.network.look().await;
        for (mut streak, caller) in std::mem::take(waiting) {
            match streak.note(self.network.unmet(streak.goal, &statuses), &statuses) {
                Ok(None) => waiting.push((streak, caller)),
                Ok(Some(_)) => caller.reply(Ok(String::new())),
                Err(error) => caller.reply(Err(Failure { code: 1, ..error.into() })),
            }
        }
        Ok(())
    }
}
