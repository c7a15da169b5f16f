//! Produces records to one topic.

use super::client::{Blocking, CRASHED, Reporter, WARNING_INTERVAL, look_up};
use super::{Kafka, Target, properties, record};
use crate::export::{Destination, Lost, Outcome, Ticket};
use crate::failure::{Context, Failure, Occurrences};
use crate::message::Outgoing;
use crate::template::attribute_text;
use rdkafka::ClientContext;
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode as Code};
use rdkafka::producer::{BaseRecord, DeliveryResult, Producer, ProducerContext, ThreadedProducer};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::{Instant, timeout_at};

type Report = (Ticket, KafkaResult<()>);

impl Kafka {
    pub(crate) async fn exporter<'a>(&self, target: &'a Target) -> Result<Exporter<'a>, Failure> {
        let (sender, reports) = unbounded_channel();
        let callbacks = Callbacks { reporter: Reporter::new(&self.name, "export"), reports: sender };
        let producer: ThreadedProducer<_> =
            target.config.create_with_context(callbacks).map_err(properties::invalid)?;
        let producer = Blocking::new(producer);
        let topic = target.topic.clone();
        producer.run(move |producer| find_topic(producer, &topic)).await.context(CRASHED)??;
        Ok(Exporter {
            target,
            producer,
            reports,
            in_flight: 0,
            sole: None,
            waiting_since: Instant::now(),
            keyless: Occurrences::default(),
        })
    }
}

fn find_topic(producer: &ThreadedProducer<Callbacks>, topic: &str) -> Result<(), Failure> {
    let Some(code) = look_up(producer.client(), topic, &producer.context().reporter, || ())? else { return Ok(()) };
    // An unknown topic is retried, because Kafka may be creating it.
    let failure = Failure::temporary(format_args!("cannot produce to the topic {topic}: {code}"));
    Err(failure.permanent_if(code == Code::TopicAuthorizationFailed))
}

struct Callbacks {
    reporter: Reporter,
    /// The export's window limits the length of this queue.
    reports: UnboundedSender<Report>,
}

impl ClientContext for Callbacks {
    fn log(&self, _: RDKafkaLogLevel, _: &str, text: &str) {
        self.reporter.log(text);
    }

    fn error(&self, error: KafkaError, reason: &str) {
        self.reporter.error(&error, reason);
    }
}

impl ProducerContext for Callbacks {
    type DeliveryOpaque = Box<Ticket>;

    fn delivery(&self, result: &DeliveryResult<'_>, ticket: Box<Ticket>) {
        let _ = self.reports.send((*ticket, result.as_ref().map(drop).map_err(|(error, _)| error.clone())));
    }
}

pub(crate) struct Exporter<'a> {
    target: &'a Target,
    producer: Blocking<ThreadedProducer<Callbacks>>,
    reports: UnboundedReceiver<Report>,
    in_flight: usize,
    /// A record that has been alone in flight since it was sent, so that it shares its batch with no other.
    sole: Option<Ticket>,
    waiting_since: Instant,
    keyless: Occurrences,
}

impl Exporter<'_> {
    /// Returns the value of `export.key`. Only a tombstone is expected to lack it.
    fn chosen_key(&mut self, message: &Outgoing) -> Option<Vec<u8>> {
        let name = self.target.key.as_ref()?;
        let key = attribute_text(&message.event, name);
        if key.is_none()
            && record::value(message).is_some()
            && let Some(warning) = self.keyless.add(format_args!("warning: an event lacks {name:?} for `export.key`"))
        {
            self.producer.context().reporter.log(warning);
        }
        key.map(String::into_bytes)
    }

    /// librdkafka retries some errors silently, such as a lack of in-sync replicas, so a long wait is logged.
    async fn report(&mut self) -> Report {
        loop {
            let report = timeout_at(self.waiting_since + WARNING_INTERVAL, self.reports.recv()).await;
            self.waiting_since = Instant::now();
            if let Ok(report) = report {
                self.in_flight -= 1;
                return report.expect("the producer holds the sender");
            }
            if self.in_flight > 0 {
                let text = format!("warning: Kafka has confirmed no record for {WARNING_INTERVAL:?}; retrying");
                self.producer.context().reporter.log(text);
            }
        }
    }
}

impl Destination for Exporter<'_> {
    async fn send(&mut self, ticket: Ticket, message: &Outgoing) -> Result<(), String> {
        let key = self.chosen_key(message).or_else(|| record::key(&message.event));
        let record = BaseRecord::with_opaque_to(&self.target.topic, Box::new(ticket)).headers(record::headers(message));
        match self.producer.send(BaseRecord { key: key.as_deref(), payload: record::value(message), ..record }) {
            Ok(()) => {}
            Err((error, _)) if concerns_content(&error) => return Err(error.to_string()),
            Err((error, _)) => _ = self.producer.context().reports.send((ticket, Err(error))),
        }
        self.sole = (self.in_flight == 0).then_some(ticket);
        if self.in_flight == 0 {
            self.waiting_since = Instant::now();
        }
        self.in_flight += 1;
        Ok(())
    }

    async fn next(&mut self) -> Result<(Ticket, Outcome), Lost> {
        let (ticket, result) = self.report().await;
        let Err(error) = result else { return Ok((ticket, Outcome::Delivered)) };
        if let Some((_, reason)) = self.producer.client().fatal_error() {
            return Err(Lost { failure: Failure::temporary(reason).at(CRASHED), outcomes: Vec::new() });
        }
        let failure = Failure::temporary("Kafka did not store the record").because(&error);
        // Kafka refuses a whole batch for one record. `Unavailable` shrinks the window until that record is alone.
        let is_at_fault = concerns_content(&error) && self.sole == Some(ticket);
        Ok((ticket, if is_at_fault { Outcome::Rejected(failure.to_string()) } else { Outcome::Unavailable(failure) }))
    }
}

fn concerns_content(error: &KafkaError) -> bool {
    matches!(
        error.rdkafka_error_code(),
        Some(Code::MessageSizeTooLarge | Code::MessageBatchTooLarge | Code::InvalidRecord)
    )
}
