//! What a scenario has done to a world: at once, or later, beside the steps that follow.

use crate::action::{Action, Order};
use crate::world::{Happening, World};
use std::time::Duration;

/// For how long a broker is down that [crashes behind something](World::crash_behind).
const DOWN: Duration = Duration::from_millis(500);

/// No answer takes longer: far above every wait of a broker.
const ANSWER: Duration = Duration::from_secs(60);

impl World {
    /// Does what the step of a number comes to.
    pub(crate) fn play(&mut self, step: usize, action: Action) {
        match action {
            Action::Come { name, broker } => _ = self.add_client(&name, broker),
            Action::Settle(within) => self.settle_at(step, within),
            Action::Wait(span) => self.run_for(span),
            Action::Subscribe { client, name, filter, wait } => {
                let ticket = self.subscribe(client, &name, filter).filter(|_| wait);
                if let Some(Err(unsettled)) = ticket.map(|ticket| self.await_answer(ticket, ANSWER)) {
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

    /// Does something after a while, whatever else is done meanwhile. A network does not settle before.
    pub(crate) fn later(&mut self, after: Duration, order: Order) {
        let number = self.orders.keys().next_back().map_or(0, |last| last + 1);
        self.orders.insert(number, order);
        self.schedule(self.now + after, Happening::Order { number });
    }

    pub(crate) fn on_order(&mut self, number: u64) {
        if let Some(order) = self.orders.remove(&number) {
            order(self);
        }
    }

    /// The broker that does the thing of this number crashes right behind it, and starts again after a while.
    pub fn crash_behind(&mut self, number: u64) {
        self.until_crash = Some(number);
    }

    /// Counts what a broker has done. True if it has crashed.
    pub(crate) fn crashes_behind_this(&mut self, host: usize) -> bool {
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
        self.later(DOWN, Box::new(start));
        true
    }
}
