//! Produces records to one topic, in rounds that keep the order of each key.

use super::client::{Blocking, CRASHED, Reporter, WARNING_INTERVAL, look_up};
use super::flush::flush;
use super::refusals::Refusals;
use super::round::{Keyed, Phase, Round};
use super::{Kafka, Target, properties, record};
use crate::export::{Destination, Lost, Outcome, Ticket};
use crate::failure::{Context, Failure, Occurrences};
use crate::message::Outgoing;
use crate::template::attribute_text;
use bytes::Bytes;
use futures::future::OptionFuture;
use rdkafka::ClientContext;
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode as Code};
use rdkafka::message::{Headers, OwnedHeaders};
use rdkafka::producer::{BaseRecord, DeliveryResult, Producer, ProducerContext, ThreadedProducer};
use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until};

/// Upper limits for the lengths and other numbers that the protocol adds.
const RECORD_OVERHEAD_BYTES: usize = 64;
const HEADER_OVERHEAD_BYTES: usize = 10;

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
            round: Round::default(),
            failures: HashMap::new(),
            flushing: None,
            held: None,
            refusals: Refusals::default(),
            hasher: RandomState::new(),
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

struct Record {
    ticket: Ticket,
    keyed: Option<Keyed>,
    key: Option<Vec<u8>>,
    value: Option<Bytes>,
    headers: OwnedHeaders,
    is_redelivered: bool,
}

impl Record {
    fn bytes(&self) -> usize {
        let length = |bytes: Option<&[u8]>| bytes.map_or(0, <[u8]>::len);
        let headers: usize =
            self.headers.iter().map(|it| HEADER_OVERHEAD_BYTES + it.key.len() + length(it.value)).sum();
        RECORD_OVERHEAD_BYTES + length(self.key.as_deref()) + length(self.value.as_deref()) + headers
    }
}

/// The record that could not join its round. All later ones stay in the export's window.
enum Held {
    Waiting(Record),
    /// It returns to the window without having been sent.
    Returned(Ticket, Outcome),
}

pub(crate) struct Exporter<'a> {
    target: &'a Target,
    producer: Blocking<ThreadedProducer<Callbacks>>,
    reports: UnboundedReceiver<Report>,
    round: Round,
    /// The failures in this round, by the hash of the key.
    failures: HashMap<u64, KafkaError>,
    flushing: Option<JoinHandle<()>>,
    held: Option<Held>,
    refusals: Refusals,
    hasher: RandomState,
    /// The start of the round, or the latest report or warning.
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

    /// Adds a record to the round, or holds it for the next one. The error is the reason why it cannot be sent.
    fn offer(&mut self, record: Record) -> Result<(), String> {
        let refusal = record.keyed.and_then(|it| self.refusals.get(it));
        // An operator's `durable redeliver` counts as a first delivery.
        if let Some(refusal) = refusal.filter(|it| it.is_overtaken && record.is_redelivered) {
            return Err(format!("{}, and now has a newer record of its key", refusal.reason));
        }
        let (goes_alone, bytes) = (refusal.is_some(), record.bytes());
        if self.round.in_flight() == 0 {
            self.waiting_since = Instant::now();
        } else if goes_alone || !self.round.admits(record.keyed, bytes, self.target.batching.size) {
            self.round.close();
            self.held = Some(Held::Waiting(record));
            return Ok(());
        }
        let base = BaseRecord::with_opaque_to(&self.target.topic, Box::new(record.ticket)).headers(record.headers);
        match self.producer.send(BaseRecord { key: record.key.as_deref(), payload: record.value.as_deref(), ..base }) {
            Ok(()) => {}
            Err((error, _)) if concerns_content(&error) => return Err(error.to_string()),
            Err((error, _)) => {
                let _ = self.producer.context().reports.send((record.ticket, Err(error)));
                self.round.close();
            }
        }
        self.round.add(record.ticket, record.keyed, bytes);
        if goes_alone {
            self.round.close();
        } else if self.round.in_flight() >= self.target.max_in_flight {
            self.round.seal();
        }
        Ok(())
    }

    /// Sends the round when it is complete or has lingered, and waits for a report. This method is cancel safe.
    async fn report(&mut self) -> Report {
        loop {
            let (is_filling, in_flight) = (self.round.phase() == Phase::Filling, self.round.in_flight());
            if !is_filling && self.flushing.is_none() && self.reports.is_empty() {
                self.flushing = Some(self.producer.run(|producer| flush(producer.client())));
            }
            // A flush that outlasted its round would split the batches of the next one.
            let may_report = in_flight > 1 || self.flushing.is_none();
            let wait = if is_filling { self.target.batching.linger } else { WARNING_INTERVAL };
            tokio::select! {
                biased;
                report = self.reports.recv(), if may_report => {
                    self.waiting_since = Instant::now();
                    return report.expect("the producer holds the sender");
                }
                Some(_) = OptionFuture::from(self.flushing.as_mut()) => self.flushing = None,
                () = sleep_until(self.waiting_since + wait), if in_flight > 0 => if is_filling {
                    self.round.seal();
                } else {
                    // librdkafka retries some errors silently, such as a lack of in-sync replicas.
                    let text = format!("warning: Kafka has confirmed no record for {WARNING_INTERVAL:?}; retrying");
                    self.producer.context().reporter.log(text);
                    self.waiting_since = Instant::now();
                },
            }
        }
    }

    /// Returns the outcome of a record that must follow a failed one of its key.
    fn after_failure(&self, keyed: Option<Keyed>) -> Option<Outcome> {
        self.failures.get(&keyed?.key).map(retry)
    }

    fn stored(&mut self, keyed: Option<Keyed>) -> Outcome {
        if let Some(keyed) = keyed {
            self.refusals.stored(keyed);
        }
        // If librdkafka has split the batch after all, a repeat makes the newest record of the key the last one again.
        self.after_failure(keyed).unwrap_or(Outcome::Delivered)
    }

    fn failed(&mut self, keyed: Option<Keyed>, error: &KafkaError) -> Outcome {
        let failure = not_stored(error);
        // Kafka refuses a whole batch for one record. `BatchRefused` shrinks the window until that record is alone.
        let is_at_fault = concerns_content(error) && self.round.is_single();
        if is_at_fault && !keyed.is_some_and(|it| self.refusals.refused(it, failure.to_string())) {
            return Outcome::Rejected(failure.to_string());
        }
        self.round.close();
        self.failures.extend(keyed.map(|it| (it.key, error.clone())));
        retry(error)
    }

    fn start_round(&mut self) {
        self.round = Round::default();
        if let Some(Held::Waiting(record)) = self.held.take() {
            let ticket = record.ticket;
            let outcome = self.after_failure(record.keyed).or_else(|| self.offer(record).err().map(Outcome::Rejected));
            self.held = outcome.map(|outcome| Held::Returned(ticket, outcome));
        }
        self.failures.clear();
    }
}

impl Destination for Exporter<'_> {
    fn capacity(&self) -> usize {
        if self.held.is_some() || self.round.phase() == Phase::Closed { 0 } else { usize::MAX }
    }

    async fn send(&mut self, ticket: Ticket, message: &Outgoing) -> Result<(), String> {
        let key = self.chosen_key(message).or_else(|| record::key(&message.event));
        let keyed =
            key.as_ref().map(|key| Keyed { key: self.hasher.hash_one(key), event: self.hasher.hash_one(&message.id) });
        let (value, headers) = (record::value(message), record::headers(message));
        self.offer(Record { ticket, keyed, key, value, headers, is_redelivered: message.is_redelivered })
    }

    async fn next(&mut self) -> Result<(Ticket, Outcome), Lost> {
        if let Some(Held::Returned(ticket, outcome)) = self.held.take_if(|it| matches!(it, Held::Returned(..))) {
            return Ok((ticket, outcome));
        }
        let (ticket, result) = self.report().await;
        if result.is_err()
            && let Some((_, reason)) = self.producer.client().fatal_error()
        {
            return Err(Lost { failure: Failure::temporary(reason).at(CRASHED), outcomes: Vec::new() });
        }
        let keyed = self.round.remove(ticket);
        let outcome = match result {
            Ok(()) => self.stored(keyed),
            Err(error) => self.failed(keyed, &error),
        };
        if self.round.in_flight() == 0 {
            self.start_round();
        }
        Ok((ticket, outcome))
    }
}

fn not_stored(error: &KafkaError) -> Failure {
    Failure::temporary("Kafka did not store the record").because(error)
}

fn retry(error: &KafkaError) -> Outcome {
    let failure = not_stored(error);
    if concerns_content(error) { Outcome::BatchRefused(failure) } else { Outcome::Unavailable(failure) }
}

fn concerns_content(error: &KafkaError) -> bool {
    matches!(
        error.rdkafka_error_code(),
        Some(Code::MessageSizeTooLarge | Code::MessageBatchTooLarge | Code::InvalidRecord)
    )
}
