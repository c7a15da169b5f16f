//! The MQTT client of a simulated broker, as the requests that the core receives for it.
//!
//! It has the names, filters and payloads of a real one, whose bytes count, and takes any refusal for a violation.

use super::{Ledger, Publication, name};
use crate::World;
use crate::world::mqtt::commands::{acknowledge, in_session, open, subscribe};
use crate::world::mqtt::messages::{message, retained};
use enroute_broker::Input;
use enroute_broker::output::Output;
use enroute_filter::{Event, Filter, Limits};
use enroute_types::session_delivery::REDELIVERY;
use enroute_types::{
    ClientId, Command, Mode, OpenMode, Purpose, Reply, RequestId, RetainedQuery, SessionChange, SessionCommand,
};
use enroute_wire::session_name::SessionName;
use std::collections::BTreeMap;

/// A request whose reply leads to the next step.
#[derive(Debug)]
enum Step {
    Connect,
    Subscribe,
    Publish,
}

pub(super) struct Device {
    broker: usize,
    client: ClientId,
    last_request: u64,
    pending: BTreeMap<RequestId, Step>,
}

impl Device {
    pub(super) fn connect(broker: usize, world: &mut World) -> Device {
        let client = world.connect_guest(broker);
        let mut device = Device { broker, client, last_request: 0, pending: BTreeMap::new() };
        let name = SessionName { user: None, client_id: &name(broker), stated_user: None }.encode();
        let open = open(&name, OpenMode::Resume, SessionChange::default(), world.wall_clock(broker));
        device.send(Some(Step::Connect), in_session(open), world);
        device
    }

    pub(super) fn release_session(&mut self, world: &mut World) {
        self.send(None, in_session(SessionCommand::Release(SessionChange::default())), world);
    }

    pub(super) fn publish(&mut self, Publication { topic, payload, is_retained }: &Publication, world: &mut World) {
        let content = match is_retained {
            true => retained(world.wall_clock(self.broker)),
            false => Event::builder().attribute("mqtt.qos", 1),
        };
        let base = message(content, topic).expect("the ledger's topics are valid");
        let fields = crate::read_event(payload).expect("the ledger's payloads are JSON");
        let event = base.merged(&fields, payload.as_bytes()).expect("the ledger's payloads are small");
        let request = self.request(Some(Step::Publish));
        let purpose = Purpose::Event(Mode::Durable);
        world.feed(self.broker, Input::PublishAs { client: self.client, request, purpose, event });
    }

    pub(super) fn handle(&mut self, output: Output, ledger: &mut Ledger, world: &mut World) {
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
            Output::Reply { request, reply, .. } => self.on_reply(request, &reply, ledger, world),
            Output::DeliverDurably { at, delivery, tries, .. } => {
                let Ok(event) = Event::from_bytes(delivery.event, &Limits::default()) else {
                    return ledger.complain(self.broker, "received an invalid event");
                };
                ledger.delivered(self.broker, topic_of(&event), &event.payload(), tries & REDELIVERY != 0);
                self.send(None, in_session(acknowledge(vec![at.number])), world);
                self.send(None, in_session(SessionCommand::Credit(1)), world);
            }
            output => ledger.complain(self.broker, format!("has the unexpected output {output:?}")),
        }
    }

    fn on_reply(&mut self, request: RequestId, reply: &Reply, ledger: &mut Ledger, world: &mut World) {
        let Some(step) = self.pending.remove(&request) else { return };
        let pattern = ledger.subscription(self.broker);
        match step {
            Step::Connect => {
                let is_session_present = matches!(reply, Reply::Session(state) if state.is_present);
                ledger.connected(self.broker, is_session_present);
                if !is_session_present {
                    self.send(Some(Step::Subscribe), in_session(subscribe(&pattern, filter(&pattern))), world);
                }
            }
            Step::Subscribe => {
                ledger.subscribed(self.broker);
                self.send(None, Command::FindRetained(RetainedQuery::new(filter(&pattern), Some(&pattern))), world);
            }
            Step::Publish => ledger.acknowledged(self.broker),
        }
    }

    fn request(&mut self, step: Option<Step>) -> RequestId {
        self.last_request += 1;
        self.pending.extend(step.map(|step| (RequestId(self.last_request), step)));
        RequestId(self.last_request)
    }

    fn send(&mut self, step: Option<Step>, command: Command, world: &mut World) {
        let request = self.request(step);
        world.feed_alone(self.broker, Input::Command { client: self.client, request, command });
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
