//! The readers. Each connects again and again, and the functions for one connection return when it has failed.

use super::context::{Context, Phase, items, pause};
use super::ledger::{Repeat, Serial};
use super::plan::{BROKERS, HUBS, Kind, ReaderPlan};
use super::sessions::Session;
use enroute_client::consumer::ConsumerError;
use enroute_client::{Builder, Filter, Gap, ResumeToken, ValueRef};
use enroute_netsim::seeded;
use futures::future::join_all;
use rand::RngExt;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

/// Longer than any run.
const WHOLE_HISTORY: Duration = Duration::from_hours(48);

pub(super) struct Reader {
    pub(super) cx: Arc<Context>,
    pub(super) plan: ReaderPlan,
    /// Its index in the ledger.
    index: usize,
}

/// The state that a client keeps between its connections.
enum Client {
    Consumer,
    Table,
    Mqtt(Session),
    Replay(Option<ResumeToken>),
    ServerSent { last_id: Option<String> },
    Plain,
}

pub(super) fn serial_of(attributes: &Value) -> Option<Serial> {
    attributes["serial"].as_u64().map(|serial| serial as Serial)
}

impl Reader {
    pub(super) fn new(cx: &Arc<Context>, plan: &ReaderPlan) -> Reader {
        Reader { cx: Arc::clone(cx), plan: plan.clone(), index: cx.ledger.lock().add_reader(plan.clone()) }
    }

    pub(super) fn confirm(&self) {
        self.cx.ledger.lock().confirm(self.index);
    }

    pub(super) fn receive(&self, serial: Option<Serial>, repeat: Repeat) {
        self.cx.ledger.lock().receive(self.index, serial, repeat);
    }

    pub(super) fn complain(&self, rule: &'static str, detail: impl Display) {
        self.cx.ledger.lock().complain(self.index, rule, detail);
    }

    /// Reads until it is dropped.
    pub(super) async fn run(self) {
        self.cx.reaches(Phase::Repaired, self.plan.delay.unwrap_or_default()).await;
        self.create().await;
        join_all((0..self.clients()).map(|number| self.run_client(format!("{}-{number}", self.plan.name())))).await;
    }

    fn clients(&self) -> usize {
        if matches!(self.plan.kind, Kind::Group | Kind::FilterSet | Kind::SharedSession) { 2 } else { 1 }
    }

    /// Creates the subscriptions that exist without a connection.
    async fn create(&self) {
        let (name, filter) = (self.plan.name(), self.plan.filter());
        let durable = |settings| vec![(format!("PUT /v1/durable/{name}"), settings)];
        let member = |class| {
            (format!("PUT /v1/sets/{name}/filters?name={class}"), json!({"filter": format!("class = {class}")}))
        };
        let requests = match self.plan.kind {
            Kind::Durable => durable(json!({"filter": filter})),
            Kind::Backfill => durable(json!({"filter": filter, "from": "start"})),
            Kind::Group => durable(json!({"filter": filter, "key": "publisher"})),
            Kind::FilterSet => self.plan.classes.clone().map(member).collect(),
            Kind::Table => Vec::new(),
            _ => return,
        };
        for (request, body) in requests {
            self.cx.retry(self.plan.broker, &request, "", &body).await;
        }
        self.confirm();
    }

    async fn run_client(&self, name: String) {
        let (kind, mut random) = (self.plan.kind, seeded(self.cx.seed, &name));
        let mut client = match kind {
            Kind::Durable | Kind::Backfill | Kind::Group | Kind::FilterSet => Client::Consumer,
            Kind::Table => Client::Table,
            Kind::Session | Kind::RoamingSession | Kind::CleanSession => {
                Client::Mqtt(Session::new(name, random.random_range(1..=2)))
            }
            Kind::SharedSession => Client::Mqtt(Session::new(name, 1)),
            Kind::Replay | Kind::RoamingReplay | Kind::History => Client::Replay(None),
            Kind::ServerSent => Client::ServerSent { last_id: None },
            Kind::Plain => Client::Plain,
        };
        let ends_with_connection = matches!(kind, Kind::Plain | Kind::CleanSession);
        let stays = ends_with_connection || matches!(client, Client::Consumer | Client::Table);
        loop {
            let broker = match kind {
                Kind::RoamingSession | Kind::SharedSession => random.random_range(HUBS),
                Kind::RoamingReplay => random.random_range(0..BROKERS.len()),
                _ => self.plan.broker,
            };
            self.cx.ledger.lock().note(format_args!("{} connects to {}", self.plan.name(), BROKERS[broker]));
            let stay = Duration::from_secs(random.random_range(3..30));
            tokio::select! {
                _ = self.read(&mut client, broker) => {}
                false = self.cx.reaches(Phase::Repaired, stay), if !stays => {}
            }
            if ends_with_connection {
                self.cx.ledger.lock().end_subscription(self.index);
            }
            pause().await;
        }
    }

    async fn read(&self, client: &mut Client, broker: usize) -> Option<()> {
        match client {
            Client::Consumer => self.consume().await,
            Client::Table => self.read_table().await,
            Client::Mqtt(session) => session.read(self, broker).await,
            Client::Replay(token) => self.replay(broker, token).await,
            Client::ServerSent { last_id } => self.read_server_sent(last_id).await,
            Client::Plain => self.read_plain().await,
        }
    }

    async fn consume(&self) -> Option<()> {
        let settings = json!({"durable": self.plan.name(), "shared": self.clients() > 1});
        let consumer = self.cx.call(self.plan.broker, "POST /v1/consumers", "", &settings).await?;
        let request = format!("POST /v1/consumers/{}", consumer["id"].as_str()?);
        let mut after = 0;
        let mut held = BTreeMap::<u64, Option<Serial>>::new();
        let mut seen = BTreeSet::new();
        loop {
            let body = json!({"after": after, "ack": held.keys().collect::<Vec<_>>(), "wait": "2s"});
            let page = self.cx.call(self.plan.broker, &request, "", &body).await?;
            self.cx.ledger.lock().acknowledge(self.index, std::mem::take(&mut held).into_values().flatten());
            for gap in items(&page["gaps"]) {
                self.on_gap(gap);
            }
            for event in items(&page["events"]) {
                let serial = serial_of(&event["attributes"]);
                self.receive(serial, if seen.insert(serial) { Repeat::IfUnacknowledged } else { Repeat::Never });
                if self.plan.kind == Kind::FilterSet
                    && event["matched"] != json!([event["attributes"]["class"].to_string()])
                {
                    self.complain("unwanted", event);
                }
                after = event["number"].as_u64()?;
                held.insert(after, serial);
            }
            // Faults should find some events unacknowledged.
            pause().await;
        }
    }

    /// Reads the rows only after the faults, so that a row that a restart has lost does not count.
    async fn read_table(&self) -> Option<()> {
        self.cx.reaches(Phase::Quiet, WHOLE_HISTORY).await;
        let request = format!("GET /v1/live?table={}", self.plan.name());
        let mut response = self.cx.open(self.plan.broker, &request, "", &Value::Null).await?;
        loop {
            let change: Value = serde_json::from_str(&response.line().await?).unwrap_or_default();
            if let Some(key) = change.get("key") {
                self.receive(key.as_u64().map(|key| key as Serial), Repeat::IfUnacknowledged);
            }
        }
    }

    async fn replay(&self, broker: usize, token: &mut Option<ResumeToken>) -> Option<()> {
        let (address, _) = self.cx.addresses.lock()[broker].clone()?;
        let client = Builder::new(address).reconnect(false).connect().await.ok()?;
        let builder = client.consumer(Filter::parse(&self.plan.filter()).expect("a valid filter"));
        let builder = match token.clone() {
            Some(token) => builder.resume(token),
            None => builder.since(if self.plan.kind == Kind::History { WHOLE_HISTORY } else { Duration::ZERO }),
        };
        let mut consumer = builder.await.ok()?;
        self.confirm();
        loop {
            *token = consumer.resume_token().cloned();
            match consumer.next().await? {
                Ok(message) => match message.event().get("serial") {
                    Some(ValueRef::Int(serial)) => self.receive(serial.try_into().ok(), Repeat::Never),
                    _ => self.receive(None, Repeat::Never),
                },
                Err(ConsumerError::Gap(gap)) => self.cx.ledger.lock().gap(self.index, gap),
                Err(ConsumerError::Ended(_) | ConsumerError::Interrupted) => return None,
                Err(loss) => self.complain("gap", loss),
            }
        }
    }

    fn stream_request(&self) -> String {
        self.plan.filter().bytes().fold("GET /v1/events?filter=".into(), |text, byte| format!("{text}%{byte:02X}"))
    }

    async fn read_server_sent(&self, last_id: &mut Option<String>) -> Option<()> {
        let resume = last_id.as_ref().map(|id| format!("last-event-id: {id}\r\n")).unwrap_or_default();
        let headers = format!("accept: text/event-stream\r\n{resume}");
        let mut response = self.cx.open(self.plan.broker, &self.stream_request(), &headers, &Value::Null).await?;
        loop {
            // An empty line ends a message.
            let mut fields = BTreeMap::new();
            while let Some((name, value)) = response.line().await?.split_once(':') {
                fields.insert(name.to_owned(), value.trim().to_owned());
            }
            if let Some(id) = fields.remove("id") {
                *last_id = Some(id);
                self.confirm();
            }
            self.on_item(&fields.get("data").and_then(|data| serde_json::from_str(data).ok()).unwrap_or_default());
        }
    }

    async fn read_plain(&self) -> Option<()> {
        let mut response = self.cx.open(self.plan.broker, &self.stream_request(), "", &Value::Null).await?;
        self.confirm();
        loop {
            let item: Value = serde_json::from_str(&response.line().await?).unwrap_or_default();
            // A subscription that some broker has not confirmed has no guarantee.
            if item.get("missing").is_some() {
                return None;
            }
            self.on_item(&item);
        }
    }

    /// Handles an event or a notification of an HTTP response.
    fn on_item(&self, item: &Value) {
        if let Some(attributes) = item.get("attributes") {
            self.receive(serial_of(attributes), Repeat::Never);
        } else if let Some(gap) = item.get("gap") {
            self.on_gap(gap);
        } else if item.get("lost").is_some() {
            self.complain("gap", item);
        }
    }

    fn on_gap(&self, gap: &Value) {
        match ["after", "until"].map(|end| gap[end].as_str()?.parse().ok()) {
            [Some(after), Some(until)] => self.cx.ledger.lock().gap(self.index, Gap { after, until }),
            _ => self.complain("gap", gap),
        }
    }
}
