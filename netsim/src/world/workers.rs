//! Pools of workers that share a durable subscription, with an acknowledgement timeout and a limit on attempts.
//!
//! Most jobs succeed. Some are rejected at every attempt, and some outlast the timeout once. Each acknowledged event
//! must be finished by a worker, or become a dead letter after failures that the workers have caused. A stop of the
//! broker is not such a failure. A rejection may name a delay or give up, which [`Retries`] checks.

use crate::World;
use crate::oracle::backlogs::Owner;
use crate::oracle::history::number_of;
use crate::oracle::require;
use crate::oracle::retries::{Retries, draw_retry};
use enroute_broker::Input;
use enroute_broker::output::Output;
use enroute_filter::{Event, Filter, Limits};
use enroute_types::{
    Attachment, ClientId, Command, ConsumerLimits, DurableCommand, DurableOptions, Nack, Position, Refusal, Reply,
    RequestId, Retry, SetCommand, StartPosition, Time,
};
use rand::RngExt;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// The attempts after which a job becomes a dead letter. A pool has more workers than that.
const MAX_ATTEMPTS: u8 = 3;
const WORKERS: usize = 5;
const ACK_TIMEOUT: Duration = Duration::from_secs(2);
const WORK_TIME: Duration = Duration::from_millis(400);
/// The share of the rejections that give up.
const GIVE_UP_SHARE: f64 = 0.25;
/// The requests of a worker that have a consequence.
const CREATE: RequestId = RequestId(1);
const ATTACH: RequestId = RequestId(2);
const FINISH: RequestId = RequestId(3);
const REDELIVER: RequestId = RequestId(4);

/// The behaviour of a job, which follows from the number of its publication.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Job {
    Healthy,
    /// Every worker rejects it.
    Invalid,
    /// Its first attempt outlasts the timeout.
    Slow,
}

impl Job {
    fn of(number: usize) -> Job {
        match number % 11 {
            3 => Job::Invalid,
            7 => Job::Slow,
            _ => Job::Healthy,
        }
    }
}

/// One delivery of a job.
#[derive(Clone, Copy, Debug)]
struct Attempt {
    /// The number of the publication.
    number: usize,
    at: Position,
    times_out_at: Time,
}

/// The workers of one subscription.
#[derive(Debug)]
struct Pool {
    host: usize,
    filter: Filter,
    key: Option<String>,
    connections: Vec<ClientId>,
    /// The number of the first publication after the subscription's confirmation.
    first_owed: Option<usize>,
    /// The publications that have reached a worker.
    started: BTreeSet<usize>,
    /// The publications that a worker has acknowledged.
    finished: BTreeSet<usize>,
    /// The number of rejections of each publication.
    rejections: BTreeMap<usize, u32>,
    retries: Retries,
    /// The dead letters that the unanswered redelivery must return, and those that an answered one has not returned yet.
    requested: Option<BTreeMap<usize, Position>>,
    returning: BTreeMap<usize, Position>,
}

/// The pools of a world.
#[derive(Debug, Default)]
pub(crate) struct Workers {
    pools: BTreeMap<Arc<str>, Pool>,
    /// The pool of each connection so far.
    names: BTreeMap<ClientId, Arc<str>>,
}

impl Workers {
    pub(crate) fn owns(&self, client: ClientId) -> bool {
        self.names.contains_key(&client)
    }

    pub(crate) fn is_used(&self) -> bool {
        !self.pools.is_empty()
    }

    /// The pool of a worker that is connected, with its name.
    fn pool_of(&mut self, client: ClientId) -> Option<(Arc<str>, &mut Pool)> {
        let name = self.names.get(&client)?;
        let pool = self.pools.get_mut(name).filter(|pool| pool.connections.contains(&client))?;
        Some((name.clone(), pool))
    }

    /// Ends the connections of a broker's workers, and returns them.
    pub(crate) fn disconnect(&mut self, host: usize) -> Vec<ClientId> {
        let mut ended = Vec::new();
        for pool in self.pools.values_mut().filter(|pool| pool.host == host) {
            pool.retries = Retries::default();
            pool.requested = None;
            ended.append(&mut pool.connections);
        }
        ended
    }
}

impl World {
    pub(crate) fn start_workers(&mut self, host: usize, name: Arc<str>, filter: Filter, key: Option<String>) {
        let pool = Pool {
            host,
            filter,
            key,
            connections: Vec::new(),
            first_owed: None,
            started: BTreeSet::new(),
            finished: BTreeSet::new(),
            rejections: BTreeMap::new(),
            retries: Retries::default(),
            requested: None,
            returning: BTreeMap::new(),
        };
        self.workers.pools.insert(name, pool);
        self.connect_workers(host);
    }

    /// Connects the workers of a broker that have no connection.
    pub(crate) fn connect_workers(&mut self, host: usize) {
        let is_waiting = |pool: &Pool| pool.host == host && pool.connections.is_empty();
        let waiting = self.workers.pools.iter().filter(|(_, pool)| is_waiting(pool));
        let names = Vec::from_iter(waiting.map(|(name, _)| name.clone()));
        if self.hosts[host].is_serving() {
            for name in names {
                (0..WORKERS).for_each(|_| self.connect_worker(&name));
            }
        }
    }

    fn connect_worker(&mut self, name: &Arc<str>) {
        let client = self.clients.new_connection();
        let Some(pool) = self.workers.pools.get_mut(name) else { return };
        pool.connections.push(client);
        let host = pool.host;
        let mut options = DurableOptions::default();
        options.max_attempts = Some(MAX_ATTEMPTS);
        options.key = pool.key.as_deref().map(Arc::from);
        let create = DurableCommand::Create { filter: pool.filter.clone(), start: StartPosition::End, options };
        self.workers.names.insert(client, name.clone());
        self.oracle.disturb();
        self.feed(host, Input::ClientConnected { client });
        self.send_from_worker(client, CREATE, create);
    }

    fn send_from_worker(&mut self, client: ClientId, request: RequestId, command: DurableCommand) {
        if let Some((name, &mut Pool { host, .. })) = self.workers.pool_of(client) {
            let command = Command::Durable { name, command };
            self.feed_alone(host, Input::Command { client, request, command });
        }
    }

    /// Asks for the dead letters of a pool, unless its workers are away or the last request is open.
    pub(crate) fn redeliver(&mut self, name: &str) {
        let Some(pool) = self.workers.pools.get_mut(name).filter(|pool| pool.requested.is_none()) else { return };
        let Some(&client) = pool.connections.first().filter(|_| pool.first_owed.is_some()) else { return };
        let owner = Owner::DeadLetters(name.into());
        let letters = self.hosts[pool.host].disk.audit.backlogs.waiting(&owner);
        pool.requested = Some(letters.filter_map(|(at, event)| Some((number_of(event)?, at))).collect());
        self.oracle.disturb();
        self.send_from_worker(client, REDELIVER, DurableCommand::RedeliverDeadLetters);
    }

    pub(crate) fn on_worker_output(&mut self, client: ClientId, output: Output) {
        let next_publication = self.oracle.publications();
        let Some((name, pool)) = self.workers.pool_of(client) else { return };
        match output {
            // The workers wait for the broker's restart.
            Output::Reply { reply: Reply::Refused(Refusal::StorageFailed { .. }), .. }
                if self.hosts[pool.host].disk.has_failed() =>
            {
                pool.retries = Retries::default();
            }
            Output::Reply { reply: Reply::Refused(refusal), .. } => {
                self.complain(format!("a worker of {name} was refused: {refusal}"));
            }
            Output::Reply { request: CREATE, .. } => {
                pool.first_owed.get_or_insert(next_publication);
                let mut attachment = Attachment::default();
                attachment.shared = Some(ConsumerLimits { at_once: 1, within: Some(ACK_TIMEOUT) });
                self.send_from_worker(client, ATTACH, DurableCommand::Attach(attachment));
            }
            Output::Reply { request: REDELIVER, .. } => {
                pool.returning.extend(pool.requested.take().unwrap_or_default())
            }
            Output::DeliverDurably { at, delivery, .. } => {
                let event = Event::from_bytes(delivery.event, &Limits::default()).ok();
                let Some(number) = event.as_ref().and_then(number_of) else {
                    return self.complain(format!("a worker of {name} got an event that was never published"));
                };
                for letters in pool.requested.iter_mut().chain([&mut pool.returning]) {
                    letters.remove(&number);
                }
                let is_late = pool.started.insert(number) && Job::of(number) == Job::Slow;
                let time = if is_late { ACK_TIMEOUT + WORK_TIME / 2 } else { WORK_TIME };
                let key = pool.key.as_ref().and_then(|key| Some(format!("{:?}", event.as_ref()?.get(key)?)));
                let checked = pool.retries.deliver(at, key, self.now);
                self.report(format_args!("for publication {number}, the pool {name}"), checked);
                let attempt = Attempt { number, at, times_out_at: self.now + ACK_TIMEOUT };
                self.later(time, Box::new(move |world| world.finish_job(client, attempt)));
            }
            _ => {}
        }
    }

    fn finish_job(&mut self, client: ClientId, attempt: Attempt) {
        let Some((_, &mut Pool { host, .. })) = self.workers.pool_of(client) else { return };
        if self.is_suspended(host) {
            return self.when_awake(host, move |world| world.finish_job(client, attempt));
        }
        if Job::of(attempt.number) == Job::Invalid {
            return self.reject_job(host, client, attempt);
        }
        let Some((name, pool)) = self.workers.pool_of(client) else { return };
        pool.finished.insert(attempt.number);
        let command = Command::Acknowledge { name, upto: attempt.at };
        self.feed(host, Input::Command { client, request: FINISH, command });
    }

    fn reject_job(&mut self, host: usize, client: ClientId, Attempt { number, at, times_out_at }: Attempt) {
        let Some((name, pool)) = self.workers.pool_of(client) else { return };
        *pool.rejections.entry(number).or_default() += 1;
        let gives_up = self.retry_random.random_bool(GIVE_UP_SHARE);
        let retry = if gives_up { Retry::Never } else { draw_retry(&mut self.retry_random) };
        // The broker ignores the rejection of an event that it has taken back.
        if self.now < times_out_at {
            pool.retries.reject(at, retry, self.now);
        }
        self.send_nack(host, client, FINISH, name, Nack::new(at, "it is invalid", retry));
    }

    /// Sends a rejection with the command that a client library would choose.
    pub(crate) fn send_nack(&mut self, host: usize, client: ClientId, request: RequestId, name: Arc<str>, nack: Nack) {
        let command = match nack {
            Nack { retry: Retry::Backoff, names: None, at, reason, .. } => {
                let command = Command::Refuse { name, at, reason: reason.into() };
                return self.feed(host, Input::Command { client, request, command });
            }
            Nack { retry: Retry::Backoff, names: Some(names), at, reason, .. } => {
                Command::FilterSet { name, command: Box::new(SetCommand::Fail { at, names, reason }) }
            }
            nack => {
                self.oracle.history.count(if nack.retry == Retry::Never { "nacks_given_up" } else { "nacks_delayed" });
                Command::Nack { name, nack }
            }
        };
        self.feed_alone(host, Input::Command { client, request, command });
    }

    /// Checks that the pools have finished their jobs, and that the invalid ones are dead letters.
    pub(crate) fn check_workers(&mut self) {
        let pools = std::mem::take(&mut self.workers.pools);
        for (name, pool) in &pools {
            if !self.is_gone(pool.host) {
                let checked = self.check_pool(name, pool);
                self.report(format_args!("the pool {name}"), checked);
            }
        }
        self.workers.pools = pools;
    }

    fn check_pool(&mut self, name: &str, pool: &Pool) -> Result<(), String> {
        let first_owed = pool.first_owed.ok_or("was never confirmed")?;
        let log = self.log(pool.host);
        let is_trimmed = |event: &Event| log.has_budget && log.has_discarded(event, &Owner::Subscription(name.into()));
        for (number, at) in &pool.returning {
            let is_lost = log.losses.has_taken(&Owner::DeadLetters(name.into()), *at);
            if !is_lost && !self.oracle.reliable.get(*number).is_some_and(|it| is_trimmed(&it.event)) {
                return Err(format!("never got the dead letter of publication {number} again"));
            }
        }
        let owed = self.oracle.reliable.acknowledged().filter(|(number, event)| {
            *number >= first_owed
                && pool.filter.matches(&event.event)
                && !event.has_expired(self.now)
                && !self.is_gone(event.host)
                && !is_trimmed(&event.event)
        });
        let mut invalid = 0;
        for number in Vec::from_iter(owed.map(|(number, _)| number)) {
            let is_done = if Job::of(number) == Job::Invalid {
                invalid += 1;
                pool.rejections.contains_key(&number)
            } else {
                pool.finished.contains(&number)
            };
            if !is_done {
                return Err(format!("never finished publication {number}"));
            }
            self.oracle.history.count("jobs_checked");
        }
        let mut listed = self.hosts[pool.host].core.iter().flat_map(|core| core.status_ext().durable);
        let info = listed.find(|it| it.name == name).ok_or("has no subscription")?;
        require(info.waiting == 0, "keeps a backlog")?;
        // Dead letters do not prevent the deletion of their segment.
        let deleted = self.log(pool.host).deleted_dead_letters(name);
        require(info.dead_letters + deleted >= invalid, "lacks a dead letter")?;
        Ok(())
    }
}
