//! A broker's MQTT gateway and its one client, as the requests that the core receives from them.
//!
//! It shares the commands and messages of a [`World`](crate::World)'s gateways, but not their procedures. Those serve
//! devices that move, stall and compete for sessions. They report each step to the oracles, and excuse the refusals that
//! a fault causes. This gateway plays one fixed sequence with the real gateway's names and filters, whose bytes the
//! simulation counts, and takes any refusal for a violation.

use super::clock::WallClock;
use crate::fleet::{Ledger, Publication, name};
use crate::world::mqtt::commands::{acknowledge, in_session, open, subscribe};
use crate::world::mqtt::messages::{message, retained};
use enroute_broker::Input;
use enroute_broker::output::Output;
use enroute_filter::{Event, Filter, Limits};
use enroute_types::session_delivery::REDELIVERY;
use enroute_types::{
    ClientId, Command, Mode, OpenMode, Purpose, Reply, RequestId, RetainedQuery, SessionChange, SessionCommand, Time,
};
use enroute_wire::session_name::SessionName;
use std::collections::BTreeMap;

/// The gateway's own connection, which also publishes, and the one that holds the client's session.
const SHARED: ClientId = ClientId(1);
const HOLDER: ClientId = ClientId(2);

/// A request whose reply leads to the next step.
#[derive(Debug)]
enum Step {
    Serve,
    Connect,
    Subscribe,
    Publish,
}

#[derive(Default)]
pub(super) struct Gateway {
    broker: usize,
    clock: WallClock,
    last_request: u64,
    pending: BTreeMap<RequestId, Step>,
    /// The inputs that the broker has yet to receive.
    pub(super) outbox: Vec<Input>,
}

impl Gateway {
    pub(super) fn start(broker: usize, clock: WallClock) -> Gateway {
        let outbox = [SHARED, HOLDER].map(|client| Input::ClientConnected { client }).into();
        let mut gateway = Gateway { broker, clock, outbox, ..Gateway::default() };
        gateway.command(SHARED, Some(Step::Serve), Command::KeepRetained);
        gateway
    }

    pub(super) fn disconnect(&mut self) {
        self.session(None, SessionCommand::Release(SessionChange::default()));
    }

    pub(super) fn publish(&mut self, Publication { topic, payload, is_retained }: &Publication, now: Time) {
        let content =
            if *is_retained { retained(self.clock.read(now)) } else { Event::builder().attribute("mqtt.qos", 1) };
        let base = message(content, topic).expect("the ledger's topics are valid");
        let fields = crate::read_event(payload).expect("the ledger's payloads are JSON");
        let event = base.merged(&fields, payload.as_bytes()).expect("the ledger's payloads are small");
        let (request, purpose) = (self.request(Some(Step::Publish)), Purpose::Event(Mode::Durable));
        self.outbox.push(Input::PublishAs { client: SHARED, request, purpose, event });
    }

    /// Handles a broker's output for a client.
    pub(super) fn handle(&mut self, output: Output, ledger: &mut Ledger, now: Time) {
        match output {
            Output::Reply { reply: Reply::Refused(refusal), .. } => {
                ledger.complain(self.broker, format!("was refused: {refusal}"));
            }
            Output::Reply { reply: Reply::Retained(page), .. } => {
                for event in page.events.iter().filter_map(|it| Event::from_bytes(it.clone(), &Limits::default()).ok())
                {
                    ledger.delivered_retained(self.broker, topic_of(&event), &event.payload());
                }
            }
            Output::Reply { request, reply, .. } => {
                self.on_reply(request, matches!(reply, Reply::Session(state) if state.is_present), ledger, now);
            }
            Output::DeliverDurably { at, delivery, tries, .. } => {
                let Ok(event) = Event::from_bytes(delivery.event, &Limits::default()) else {
                    return ledger.complain(self.broker, "received an invalid event");
                };
                ledger.delivered(self.broker, topic_of(&event), &event.payload(), tries & REDELIVERY != 0);
                self.session(None, acknowledge(vec![at.number]));
                self.session(None, SessionCommand::Credit(1));
            }
            output => ledger.complain(self.broker, format!("has the unexpected output {output:?}")),
        }
    }

    fn on_reply(&mut self, request: RequestId, is_session_present: bool, ledger: &mut Ledger, now: Time) {
        let Some(step) = self.pending.remove(&request) else { return };
        let pattern = ledger.subscription(self.broker);
        match step {
            Step::Serve => {
                self.command(SHARED, None, Command::WatchSessions);
                let name = SessionName { user: None, client_id: &name(self.broker), stated_user: None }.encode();
                let open = open(&name, OpenMode::Resume, SessionChange::default(), self.clock.read(now));
                self.session(Some(Step::Connect), open);
            }
            Step::Connect => {
                ledger.connected(self.broker, is_session_present);
                if !is_session_present {
                    self.session(Some(Step::Subscribe), subscribe(&pattern, filter(&pattern)));
                }
            }
            Step::Subscribe => {
                ledger.subscribed(self.broker);
                self.command(SHARED, None, Command::FindRetained(RetainedQuery::new(filter(&pattern), Some(&pattern))));
            }
            Step::Publish => ledger.acknowledged(self.broker),
        }
    }

    fn request(&mut self, step: Option<Step>) -> RequestId {
        self.last_request += 1;
        self.pending.extend(step.map(|step| (RequestId(self.last_request), step)));
        RequestId(self.last_request)
    }

    fn command(&mut self, client: ClientId, step: Option<Step>, command: Command) {
        let request = self.request(step);
        self.outbox.push(Input::Command { client, request, command });
    }

    fn session(&mut self, step: Option<Step>, command: SessionCommand) {
        self.command(HOLDER, step, in_session(command));
    }
}

fn topic_of(event: &Event) -> &str {
    event.get("topic").and_then(|topic| topic.as_str()).unwrap_or_default()
}

/// Translates a topic filter that ends in `#`.
fn filter(pattern: &str) -> Filter {
    let test = |(text, level)| match text {
        "#" if level > 1 => None,
        "#" | "+" => Some(format!("topic.l{level} IS NOT NULL")),
        _ => Some(format!("topic.l{level} = '{text}'")),
    };
    let tests: Vec<String> = pattern.split('/').zip(1..).filter_map(test).collect();
    Filter::parse(&tests.join(" AND ")).expect("the ledger's topics need no quoting")
}
