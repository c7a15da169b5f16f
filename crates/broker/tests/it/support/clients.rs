//! The operations of clients in a [`World`]. Those that return a request number do not advance time.

use super::{World, decode, durable_subscription, event, int, parse};
use enroute_broker::*;
use enroute_filter::Event;
use enroute_types::*;
use std::sync::Arc;
use std::time::Duration;

impl World {
    pub(crate) fn command(&mut self, broker: BrokerId, client: u64, command: Command) -> u64 {
        self.last_request += 1;
        let (client, request) = (ClientId(client), RequestId(self.last_request));
        self.input(broker, Input::Command { client, request, command });
        self.last_request
    }

    /// Sends a command, and lets time pass until it is answered.
    pub(crate) fn call(&mut self, broker: BrokerId, client: u64, command: Command) -> Reply {
        let give_up = self.now + Duration::from_secs(60);
        let request = self.command(broker, client, command);
        let client = ClientId(client);
        loop {
            let inbox = self.inboxes.entry((broker, client)).or_default();
            if let Some(answer) = inbox.replies.remove(&request) {
                return answer;
            }
            assert!(self.now < give_up, "request {request} is not answered");
            self.advance(Duration::from_millis(1));
        }
    }

    /// As [`World::call`], for a command that must not be refused.
    pub(crate) fn demand(&mut self, broker: BrokerId, client: u64, command: Command) {
        let reply = self.call(broker, client, command);
        assert!(!matches!(reply, Reply::Refused(_)), "{reply:?}");
    }

    pub(crate) fn subscribe(&mut self, broker: BrokerId, client: u64, name: &str, filter: &str) -> u64 {
        self.command(broker, client, Command::Subscribe { name: name.into(), filter: parse(filter) })
    }

    pub(crate) fn publish(&mut self, broker: BrokerId, client: u64, event: Event) -> u64 {
        self.publish_as(broker, client, Purpose::default(), event)
    }

    pub(crate) fn publish_as(&mut self, broker: BrokerId, client: u64, purpose: Purpose, event: Event) -> u64 {
        self.last_request += 1;
        let (client, request) = (ClientId(client), RequestId(self.last_request));
        self.input(broker, Input::PublishAs { client, request, purpose, event });
        self.last_request
    }

    /// The reply to a command, if it has arrived.
    pub(crate) fn reply(&self, broker: BrokerId, client: u64, request: u64) -> Option<&Reply> {
        self.inboxes.get(&(broker, ClientId(client)))?.replies.get(&request)
    }

    /// Advances time until a command has its reply.
    pub(crate) fn answer(&mut self, broker: BrokerId, client: u64, request: u64) -> Reply {
        let give_up = self.now + Duration::from_secs(60);
        while self.reply(broker, client, request).is_none() {
            assert!(self.now < give_up, "request {request} at {} is not answered", self.names[&broker]);
            self.advance(Duration::from_millis(1));
        }
        self.reply(broker, client, request).expect("checked").clone()
    }

    pub(crate) fn deliveries(&self, broker: BrokerId, client: u64) -> &[(EventId, Event, Vec<Arc<str>>)] {
        self.inboxes.get(&(broker, ClientId(client))).map_or(&[], |inbox| &inbox.deliveries)
    }

    /// The gaps reported to a client.
    pub(crate) fn gaps(&self, broker: BrokerId, client: u64) -> &[Gap] {
        self.inboxes.get(&(broker, ClientId(client))).map_or(&[], |inbox| &inbox.gaps)
    }

    pub(crate) fn unsubscribe(&mut self, broker: BrokerId, client: u64, name: &str) -> u64 {
        self.command(broker, client, Command::Unsubscribe { name: name.into() })
    }

    /// Advertises a filter for client 1, with the filter's text as its name.
    pub(crate) fn advertise(&mut self, broker: BrokerId, filter: &str) -> u64 {
        self.command(broker, 1, Command::Advertise { name: filter.into(), filter: parse(filter) })
    }

    pub(crate) fn disconnect(&mut self, broker: BrokerId, client: u64) {
        self.input(broker, Input::ClientDisconnected { client: ClientId(client) });
    }

    pub(crate) fn await_command(&mut self, broker: BrokerId, client: u64, command: Command) -> Reply {
        let request = self.command(broker, client, command);
        self.answer(broker, client, request)
    }

    pub(crate) fn await_subscribe(&mut self, broker: BrokerId, client: u64, name: &str, filter: &str) -> Reply {
        let request = self.subscribe(broker, client, name, filter);
        self.answer(broker, client, request)
    }

    pub(crate) fn await_publish(&mut self, broker: BrokerId, client: u64, event: Event) -> Reply {
        let request = self.publish(broker, client, event);
        self.answer(broker, client, request)
    }

    /// Publishes an event with the attribute `x`, and waits until the broker has accepted it.
    pub(crate) fn publish_in(&mut self, mode: Mode, broker: BrokerId, x: i64) {
        let request = self.publish_as(broker, 9, Purpose::Event(mode), event("x", x));
        let reply = self.answer(broker, 9, request);
        assert!(matches!(reply, Reply::Published(_)), "{reply:?}");
    }

    /// Attaches a client to the durable subscription "all" for `x > 0`, and waits for the reply.
    pub(crate) fn subscribe_durably(&mut self, broker: BrokerId, client: u64) -> Reply {
        self.await_command(broker, client, durable_subscription("all", "x > 0"))
    }

    /// Joins the group "jobs" for `x > 0`, and waits for the confirmation.
    pub(crate) fn join(&mut self, broker: BrokerId, client: u64, at_once: u16, key: Option<&str>) {
        let (filter, sharing) = (parse("x > 0"), MemberOptions { at_once, by: key.map(Into::into) });
        let reply = self.await_command(broker, client, Command::Join { name: "jobs".into(), filter, sharing });
        assert!(matches!(reply, Reply::InForce { .. }), "{reply:?}");
    }

    /// The values of `x` that a client's plain subscriptions have received, in order.
    pub(crate) fn values(&self, broker: BrokerId, client: u64) -> Vec<i64> {
        self.deliveries(broker, client).iter().map(|(_, event, _)| int(event, "x")).collect()
    }

    /// The values of `x` that a client has received from durable subscriptions, replays and groups, in order.
    pub(crate) fn consumed(&self, broker: BrokerId, client: u64) -> Vec<i64> {
        let durable = self.inboxes.get(&(broker, ClientId(client))).map_or(&[][..], |inbox| &inbox.durable);
        durable.iter().map(|(_, delivery)| int(&decode(&delivery.event), "x")).collect()
    }

    /// Tells a broker with `reader_bytes` that a client has taken its deliveries so far.
    pub(crate) fn take_deliveries(&mut self, broker: BrokerId, client: u64) {
        let tokens = std::mem::take(&mut self.inboxes.entry((broker, ClientId(client))).or_default().untaken);
        self.input(broker, Input::Taken(tokens));
    }

    /// Whether any subscriber matches an event with this value of `x`.
    pub(crate) fn interested(&mut self, broker: BrokerId, x: i64) -> Interested {
        let now = self.now;
        self.broker(broker).interested(&event("x", x), now)
    }

    /// Traces an event with this value of `x`.
    pub(crate) fn trace(&mut self, broker: BrokerId, x: i64) -> Trace {
        let now = self.now;
        self.broker(broker).trace(&event("x", x), now)
    }
}
