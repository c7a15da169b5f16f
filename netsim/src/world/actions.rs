//! Runs a scenario's actions on a world, immediately or after a delay.

use crate::{Action, Order, World};
use std::time::Duration;

/// The downtime of a broker after [`World::crash_after_output`].
const CRASH_DOWNTIME: Duration = Duration::from_millis(500);

/// The timeout for replies, far above every timeout of a broker.
const REPLY_TIMEOUT: Duration = Duration::from_secs(60);

impl World {
    /// Runs the actions of a step.
    pub(crate) fn play(&mut self, step: usize, actions: impl IntoIterator<Item = Action>) {
        for action in actions {
            self.play_one(step, action);
        }
    }

    fn play_one(&mut self, step: usize, action: Action) {
        match action {
            Action::Come { name, broker } => _ = self.add_client(&name, broker),
            Action::Settle(within) => self.settle_at(step, Some(within)),
            Action::Wait(span) => self.run_for(span),
            Action::Subscribe { client, name, filter, wait } => {
                let ticket = self.subscribe(client, &name, filter).filter(|_| wait);
                if let Some(Err(unsettled)) = ticket.map(|ticket| self.await_answer(ticket, REPLY_TIMEOUT)) {
                    self.complain(format!("subscription {name}: {unsettled}"));
                }
            }
            Action::Unsubscribe { client, name } => {
                if self.clients[client].subscriptions.contains_key(&*name) {
                    self.unsubscribe(client, &name);
                }
            }
            Action::UnsubscribeAll => {
                self.unsubscribe_all();
                self.forget_all();
                self.leave_all();
                for client in 0..self.clients.len() {
                    self.end_replay(client);
                }
            }
            Action::SubscribeDurably { client, name, filter, shared } => {
                self.subscribe_durably(client, &name, filter, shared);
            }
            Action::Acknowledge { client, name, but } => _ = self.acknowledge(client, &name, but),
            Action::Advertise { client, name, filter } => _ = self.advertise(client, &name, filter),
            Action::Unadvertise { client, name } => {
                if self.clients[client].advertisements.contains_key(&*name) {
                    self.unadvertise(client, &name);
                }
            }
            Action::Disconnect(client) => self.disconnect(client),
            Action::Connect(client) => self.connect(client),
            Action::Publish { client, event, mode } => _ = self.publish_as(client, &event, mode),
            Action::Cut(link) => self.cut(link),
            Action::Heal(link) => self.heal(link),
            Action::Flap { link, times, down, up } => self.flap(link, times, down, up),
            Action::Stall(link, span) => self.stall(link, span),
            Action::Partition(groups) => self.partition(&groups),
            Action::Crash(broker) => self.crash(broker),
            Action::Restart(broker) => self.start(broker),
            Action::Expect { client, received } => {
                if let Some(wrong) = self.verdict(client).differs(received) {
                    self.complain(format!("{} {wrong}", self.clients[client].name));
                }
            }
            Action::OnlyVirtual(order) => order(self),
        }
    }

    /// Schedules an operation while other steps continue. The network does not converge before it has run.
    pub(crate) fn later(&mut self, after: Duration, order: Order) {
        self.scheduler.defer(self.now + after, order);
    }

    /// Schedules the operation of a `later` step.
    pub(crate) fn plan(&mut self, after: Duration, order: Order) {
        self.scheduler.planned_until = self.scheduler.planned_until.max(self.now + after);
        self.later(after, order);
    }

    /// Counts the outputs of all brokers, and crashes the broker that emits this one right after it. The broker
    /// restarts soon afterwards.
    pub fn crash_after_output(&mut self, number: u64) {
        self.until_crash = Some(number);
    }

    /// Counts a broker's output. Returns true if that has crashed it.
    pub(crate) fn count_down_to_crash(&mut self, host: usize) -> bool {
        let Some(left) = &mut self.until_crash else { return false };
        *left = left.saturating_sub(1);
        if *left > 0 {
            return false;
        }
        self.until_crash = None;
        self.crash(host);
        let start = move |world: &mut World| {
            world.start(host);
            world.connect_all();
        };
        self.later(CRASH_DOWNTIME, Box::new(start));
        true
    }
}
