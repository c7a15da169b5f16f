//! Process, connection, disk and clock faults, and the clients' recovery from them.

use crate::RealError;
use crate::network::{Change, POLL_INTERVAL};
use crate::process::MONITOR;
use crate::random::Targets;
use crate::run::Run;
use crate::trial::{Act, Fault};
use enroute_netsim::Names;
use std::collections::BTreeSet;
use tokio::time::Instant;

/// Whether a step needs brokers with adjustable clocks.
pub(crate) fn needs_clocks(act: &Act) -> bool {
    match act {
        Act::Fault(Fault::Clock { .. }) => true,
        Act::Fault(Fault::RandomFaults(plan)) => plan.needs_clocks(),
        Act::Fault(_) | Act::Step(_) => false,
    }
}

impl Run {
    /// Takes the scenario's steps and expands the random faults among them.
    pub(crate) fn drawn(&mut self) -> Vec<Act> {
        let name = |broker| self.network.name(broker).to_owned();
        let targets = Targets {
            brokers: (0..self.network.brokers()).map(name).collect(),
            links: self.network.links().map(|ends| ends.map(name)).collect(),
            clients: self.clients.iter().map(|person| person.name.clone()).collect(),
        };
        let seeds = (self.seed..).zip(std::mem::take(&mut self.acts));
        let drawn = seeds.flat_map(|(seed, act)| match act {
            Act::Fault(Fault::RandomFaults(plan)) => plan.draw(seed, &targets),
            act => vec![act],
        });
        drawn.collect()
    }

    /// Injects a fault. Faults that leave processes and connections intact excuse no lost event.
    pub(crate) async fn fault(&mut self, fault: Fault, names: &Names) -> Result<(), RealError> {
        match fault {
            Fault::Freeze { broker } => self.change(Change::Freeze(names.broker(&broker)?)).await?,
            Fault::Thaw { broker } => self.change(Change::Thaw(names.broker(&broker)?)).await?,
            Fault::Silence { link } => self.change(Change::Silence(names.link(&link)?)).await?,
            Fault::SilenceClients { broker } => {
                let broker = names.broker(&broker)?;
                self.network.silence_clients(broker);
                for client in self.clients_of(broker) {
                    if let Some(session) = &mut self.clients[client].session {
                        session.silenced = true;
                    }
                }
                self.disturb();
            }
            Fault::Log { broker, reader } => self.network.log_reader(names.broker(&broker)?, reader),
            Fault::Disk { broker, full } => self.network.fill_disk(names.broker(&broker)?, full)?,
            Fault::Clock { broker, ahead_s } => self.network.set_clock(names.broker(&broker)?, ahead_s)?,
            Fault::RandomFaults(_) => unreachable!("drawn before anything is done"),
        }
        Ok(())
    }

    /// Changes the network, and lets the oracle and the clients follow.
    pub(crate) async fn change(&mut self, change: Change) -> Result<(), RealError> {
        match change {
            Change::Restart(broker) if self.network.runs(broker) => return Ok(()),
            // The brokers' counters of a link end with its connection.
            Change::Cut(_) | Change::Partition { .. } | Change::Crash(_) | Change::Stop(_) | Change::Freeze(_) => {
                // The faults of a whole fleet must not be drawn out by a poll for each.
                if self.polled_at.is_none_or(|at| at.elapsed() > POLL_INTERVAL) {
                    self.network.look().await;
                    self.polled_at = Some(Instant::now());
                }
            }
            _ => {}
        }
        self.network.apply(&change).await?;
        self.disturb();
        match change {
            Change::Crash(broker) | Change::Stop(broker) => {
                self.oracle.with(|oracle| oracle.kill(broker));
                for client in self.clients_of(broker) {
                    self.drop_session(client);
                }
            }
            Change::Restart(broker) => {
                for client in self.clients_of(broker) {
                    self.connect(client).await;
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Drops a session whose connection has ended. Its remaining deliveries are still recorded.
    pub(crate) fn drop_session(&mut self, client: usize) {
        if let Some(session) = self.clients[client].session.take() {
            self.oracle.with(|oracle| oracle.history.session_ends(client));
            self.pending.spawn(session.end());
        }
    }

    /// Restarts brokers that have exited, which is a violation, and reconnects clients that have lost their connection.
    pub(crate) async fn recover(&mut self) -> Result<(), RealError> {
        for (broker, status) in self.network.ended()? {
            self.oracle.complain(format!("{} exited unexpectedly: {status}", self.network.name(broker)));
            self.change(Change::Crash(broker)).await?;
            self.change(Change::Restart(broker)).await?;
        }
        for client in 0..self.clients.len() {
            let person = &self.clients[client];
            let over = person.session.as_ref().is_some_and(|session| session.is_over());
            if over && self.network.serves(person.home) {
                if self.oracle.with(|oracle| oracle.is_calm()) {
                    self.oracle.complain(format!("{} was disconnected without a fault", person.name));
                }
                self.drop_session(client);
                self.connect(client).await;
            }
        }
        Ok(())
    }

    /// Describes the first broker whose last status disagrees with its clients about which connections are alive.
    pub(crate) fn stale_connection(&self) -> Option<String> {
        self.statuses.iter().find_map(|(&home, status)| {
            // The broker of a closed network has a client of its own, without a peer id.
            let clients = status.clients.iter().filter(|it| it.software != MONITOR && !it.peer_id.is_empty());
            let served: BTreeSet<&str> = clients.map(|client| client.peer_id.as_str()).collect();
            let sessions = || self.clients.iter().filter(|it| it.home == home).filter_map(|it| it.session.as_ref());
            let connected: BTreeSet<&str> = sessions().map(|session| session.peer_id.as_str()).collect();
            let is_wrong = served != connected || sessions().any(|session| session.silenced);
            is_wrong.then(|| format!("{} or one of its clients still holds a dead connection", self.network.name(home)))
        })
    }
}
