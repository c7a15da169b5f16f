//! The oracle for failovers.
//!
//! - A deposed leader never moves to another incarnation.
//! - It answers no request from its ledger, delivers nothing to a new consumer, and does not report a position of its
//!   successor as lost. A client that connects only to ask such things is an **interview**.
//! - Its bookmarks name no entry that it has not stored, because the successor may lack that.
//! - During the failover of a converged network, no broker reports that a confirmed durable subscription of the
//!   replicated broker has no home.

use crate::World;
use enroute_broker::Input;
use enroute_broker::output::Output;
use enroute_filter::{Event, Filter};
use enroute_types::{
    Attachment, ClientId, Command, DurableCommand, EventId, Mode, Position, Purpose, Refusal, Reply, RequestId, Time,
};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The time for which brokers wait for a successor.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(10);
/// A name that no subscription and no producer has.
const UNKNOWN: &str = "\0unknown";
/// The name of an interview's replay. Its request has the number 0, and may be answered.
const REPLAY: &str = "\0past";
/// A bookmark has the inverted id of its hub, and this bit in its incarnation.
const BOOKMARK_BIT: u64 = 1 << 49;

/// A client of a deposed leader.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Interview {
    client: ClientId,
    /// A position of the successor, after which the client has asked for a replay.
    resumes_after: EventId,
    /// The last entry that the leader has stored.
    stored: Position,
}

/// The latest failover of a broker in a converged network.
#[derive(Debug)]
pub(crate) struct CalmFailover {
    at: Time,
    /// The brokers that could reach it then, each with its generation.
    witnesses: BTreeMap<usize, u64>,
}

impl Interview {
    /// Whether an output tells this client something that only the current leader knows.
    fn is_misled_by(&self, output: &Output) -> bool {
        match output {
            Output::Reply { reply: Reply::Refused(Refusal::StorageFailed { .. }), .. } => false,
            // A replay reads other sources without the ledger.
            Output::Reply { reply: Reply::SourceComplete(source), .. } if *source != self.resumes_after.origin => false,
            Output::Reply { client, reply: Reply::SourceComplete(_) | Reply::SessionNotice(_), .. } => {
                *client == self.client
            }
            Output::Reply { client, reply: Reply::Bookmark { ids, .. }, .. } => {
                let mut own = ids.iter().filter(|id| id.origin.0 == !self.resumes_after.origin.0);
                let place =
                    |id: &EventId| Position { incarnation: id.incarnation & !BOOKMARK_BIT, number: id.sequence };
                *client == self.client && own.any(|id| place(id) > self.stored)
            }
            Output::Reply { client, request, .. } => *client == self.client && request.0 > 0,
            Output::DeliverDurably { client, delivery, .. } => {
                *client == self.client && delivery.subscriptions[..] != [REPLAY.into()]
            }
            Output::Gap { client, gap } => {
                let EventId { origin, incarnation, .. } = self.resumes_after;
                let covers_successor = gap.until.origin == origin && gap.until.incarnation >= incarnation;
                *client == self.client && covers_successor && !gap.is_unreachable()
            }
            _ => false,
        }
    }
}

impl World {
    /// Asks a deposed leader about each of its broker's producers and durable subscriptions, and about unknown ones.
    pub(crate) fn interview(&mut self, number: u64) {
        let client = self.clients.new_connection();
        let Some(leader) = self.deposed.get_mut(&number) else { return };
        let host = leader.host;
        let resumes_after = EventId { origin: self.hosts[host].id, incarnation: leader.incarnation + 1, sequence: 2 };
        leader.interviews.push(Interview { client, resumes_after, stored: leader.log.stored() });
        let (request, event) = (RequestId(1), Event::builder().build().expect("an event may be empty"));
        let ask = |command| Input::Command { client, request, command };
        let publish = |purpose| Input::PublishAs { client, request, purpose, event: event.clone() };
        let filter = Filter::always();
        let since = Duration::ZERO;
        let after = vec![resumes_after];
        let replay = Command::Replay { name: REPLAY.into(), filter, since, after };
        // The claims come first, because a reply that forgets its fence still waits behind any earlier one.
        let mut inputs = vec![Input::ClientConnected { client }];
        let producers = self.hosts[host].producers.iter().map(|&producer| self.clients[producer].name.clone());
        for name in producers.chain([UNKNOWN.into()]) {
            inputs.push(ask(Command::Publisher { name }));
            inputs.extend([u64::MAX, 1].map(|sequence| publish(Purpose::Numbered(sequence))));
        }
        inputs.push(ask(Command::Forget { name: UNKNOWN.into() }));
        inputs.push(Input::Command { client, request: RequestId(0), command: replay });
        let mut commands = vec![Command::ListDurable { after: None }];
        let local = self.oracle.durable.subscriptions().filter(|((home, _), ..)| *home == host);
        for name in local.map(|((_, name), ..)| name.clone()).chain([UNKNOWN.into()]) {
            commands.push(Command::LocateDurable { name: name.clone() });
            let durable = [DurableCommand::Show, DurableCommand::Attach(Attachment::default())];
            commands.extend(durable.map(|command| Command::Durable { name: name.clone(), command }));
        }
        for input in inputs {
            self.feed_deposed(number, input);
        }
        for command in commands {
            let input = Input::Command { client, request, command };
            self.drive_deposed(number, |core, now, outputs| core.process(input, now, outputs));
        }
        self.feed_deposed(number, publish(Purpose::Event(Mode::Durable)));
    }

    /// Checks the outputs of a deposed leader.
    pub(crate) fn check_fencing(&mut self, number: u64, outputs: &[Output]) {
        let Some(leader) = self.deposed.get_mut(&number) else { return };
        let mut offences = Vec::new();
        if std::mem::replace(&mut leader.incarnation, leader.core.incarnation()) != leader.incarnation {
            offences.push(format!("jumped to incarnation {}", leader.incarnation));
        }
        for interview in &leader.interviews {
            let misleading = outputs.iter().filter(|output| interview.is_misled_by(output));
            offences.extend(misleading.map(|output| format!("answered from memory: {output:?}")));
        }
        let name = self.hosts[leader.host].name.clone();
        for offence in offences {
            self.complain(format!("a deposed leader has {offence} (broker {name})"));
        }
    }

    /// Records the brokers that must wait for a failover which begins now.
    pub(crate) fn note_failover(&mut self, host: usize) {
        if self.oracle.calm {
            let parts = self.net.graph().parts();
            let reaching = (0..self.hosts.len()).filter(|&other| other != host && parts[other] == parts[host]);
            let witnesses = reaching.map(|other| (other, self.hosts[other].generation)).collect();
            self.oracle.failovers.insert(host, CalmFailover { at: self.now, witnesses });
        }
    }

    /// Checks a lookup that has found no home. `asked` is the moment of its request.
    pub(crate) fn check_no_home(&mut self, asker: usize, name: &Arc<str>, asked: u64) {
        let (timeout, durable) = (FAILOVER_TIMEOUT.min(self.settings.config.grace), &self.oracle.durable);
        let is_overlooked = |(home, failover): &(&usize, &CalmFailover)| {
            self.now.since(failover.at) < timeout
                && failover.witnesses.get(&asker) == Some(&self.hosts[asker].generation)
                && durable.confirmed_at(&(**home, name.clone())).is_some_and(|moment| moment < asked)
        };
        let is_own = durable.may_exist(&(asker, name.clone()));
        if let Some((&home, _)) = self.oracle.failovers.iter().find(is_overlooked).filter(|_| !is_own) {
            let [asker, home] = [asker, home].map(|host| self.hosts[host].name.clone());
            self.complain(format!("a lookup during a failover overlooked the home: {asker} missed {name} at {home}"));
        }
    }
}
