//! Stored sessions: their queues and their takeover across the network. netsim tests both under random faults.

mod failover;
mod network;
mod queues;
mod site;
mod transfers;

use crate::support::{SECOND, World, decode, int, parse};
use enroute_broker::*;
use enroute_filter::Event;
use enroute_types::*;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Numbers for clients and requests, above those of the fixtures.
static NEXT: AtomicU64 = AtomicU64::new(1 << 32);

/// A client with one session.
#[derive(Clone, Copy, Debug)]
struct Holder {
    broker: BrokerId,
    client: ClientId,
    opening: u64,
}

fn change(build: impl FnOnce(&mut SessionChange)) -> SessionChange {
    let mut change = SessionChange::default();
    build(&mut change);
    change
}

fn subscribe(key: &str, filter: &str) -> SessionChange {
    change(|it| it.put.push((key.into(), SessionEntry::subscription("", parse(filter), true))))
}

fn persistent() -> SessionChange {
    change(|it| it.is_persistent = Some(true))
}

/// The change of a clean session with a will.
fn with_will() -> SessionChange {
    change(|it| (it.alarm, it.put) = (Some(Some(Duration::ZERO)), vec![("will".into(), SessionEntry::value("gone"))]))
}

fn send(world: &mut World, broker: BrokerId, client: ClientId, command: Command) -> u64 {
    let request = NEXT.fetch_add(1, Ordering::Relaxed);
    world.input(broker, Input::Command { client, request: RequestId(request), command });
    request
}

fn new_client(world: &mut World, broker: BrokerId) -> Holder {
    let client = ClientId(NEXT.fetch_add(1, Ordering::Relaxed));
    world.input(broker, Input::ClientConnected { client });
    Holder { broker, client, opening: 0 }
}

/// Starts a gateway, which watches for due sessions.
fn watch(world: &mut World, broker: BrokerId) -> Holder {
    let watcher = new_client(world, broker);
    send(world, broker, watcher.client, Command::WatchSessions);
    watcher
}

fn publish(world: &mut World, broker: BrokerId, mode: Mode, event: Event) {
    let (client, request) = (ClientId(7), RequestId(NEXT.fetch_add(1, Ordering::Relaxed)));
    world.input(broker, Input::PublishAs { client, request, purpose: Purpose::Event(mode), event });
}

/// Starts linked core brokers with logs and gateways.
fn cores<const N: usize>(world: &mut World) -> [BrokerId; N] {
    let brokers: [BrokerId; N] = std::array::from_fn(|index| world.start_with_log(&format!("core{index}")));
    for (index, broker) in brokers.iter().enumerate() {
        watch(world, *broker);
        for other in &brokers[..index] {
            world.link(*broker, *other);
        }
    }
    world.advance(SECOND);
    brokers
}

impl Holder {
    /// Starts a claim.
    fn claim(world: &mut World, broker: BrokerId, name: &str, mode: OpenMode, change: SessionChange) -> Holder {
        let (holder, mut options) = (new_client(world, broker), OpenSession::default());
        (options.mode, options.change) = (mode, change);
        let command = SessionCommand::Open { name: name.into(), options, clock_ms: 1 + world.now.0 / 1_000 };
        Holder { opening: holder.send(world, command), ..holder }
    }

    /// Claims a session, and waits until it is open.
    fn open(world: &mut World, broker: BrokerId, name: &str, mode: OpenMode, change: SessionChange) -> Holder {
        let holder = Holder::claim(world, broker, name, mode, change);
        for _ in 0..500 {
            if holder.state(world).is_some() {
                return holder;
            }
            world.advance(SECOND / 100);
        }
        panic!("the session did not open: {:?}", holder.reply(world, holder.opening));
    }

    fn resume(world: &mut World, broker: BrokerId, name: &str) -> Holder {
        Holder::open(world, broker, name, OpenMode::Resume, persistent())
    }

    fn send(&self, world: &mut World, command: SessionCommand) -> u64 {
        send(world, self.broker, self.client, Command::Session { handle: 1, command: Box::new(command) })
    }

    /// Sends a command, and returns its reply after a second.
    fn call(&self, world: &mut World, command: SessionCommand) -> Option<Reply> {
        let request = self.send(world, command);
        world.advance(SECOND);
        self.reply(world, request)
    }

    fn update(&self, world: &mut World, change: SessionChange) {
        assert_eq!(self.call(world, SessionCommand::Update(change)), Some(Reply::Stored));
    }

    fn release(&self, world: &mut World) {
        assert_eq!(self.call(world, SessionCommand::Release(SessionChange::default())), Some(Reply::Stored));
    }

    fn reply(&self, world: &World, request: u64) -> Option<Reply> {
        world.inboxes.get(&(self.broker, self.client))?.replies.get(&request).cloned()
    }

    fn state(&self, world: &World) -> Option<SessionState> {
        match world.inboxes.get(&(self.broker, self.client))?.replies.get(&self.opening)? {
            Reply::Session(state) => Some(SessionState::clone(state)),
            _ => None,
        }
    }

    fn is_present(&self, world: &World) -> bool {
        self.state(world).expect("it is open").is_present
    }

    /// Takes the latest notice.
    fn notice(&self, world: &mut World) -> Option<SessionNotice> {
        match world.inboxes.get_mut(&(self.broker, self.client))?.replies.remove(&0)? {
            Reply::SessionNotice(notice) => Some(notice),
            _ => None,
        }
    }

    /// Takes the deliveries, as sequence numbers and the values of `x`.
    fn take(&self, world: &mut World) -> Vec<(u64, i64)> {
        let inbox = world.inboxes.entry((self.broker, self.client)).or_default();
        let taken = inbox.durable.drain(..).map(|(at, it)| (at.number, int(&decode(&it.event), "x")));
        let taken: Vec<_> = taken.collect();
        if !taken.is_empty() {
            self.send(world, SessionCommand::Credit(taken.len() as u32));
        }
        taken
    }
}
