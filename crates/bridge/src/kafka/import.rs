//! Consumes topics in a consumer group.
//!
//! Polling and storing take turns. A rebalance happens only during a poll, so librdkafka normally has the offsets of
//! all imported records when it gives up a partition. It fetches ahead and commits in the meantime.

use super::client::{Blocking, CRASHED, look_up};
use super::group::Member;
use super::offsets::Offsets;
use super::{Import, Kafka, properties, record};
use crate::failure::{Context, Failure};
use crate::import::{MAX_BATCH, Source};
use crate::message::Incoming;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode as Code};
use std::time::Duration;
use tokio::task::JoinHandle;

/// The longest wait for a first record. It delays only a shutdown.
const POLL_TIMEOUT: Duration = Duration::from_millis(250);
/// The wait for further queued errors.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(1);

impl Kafka {
    pub(crate) async fn importer(&self, import: &Import) -> Result<Importer<'_>, Failure> {
        let member = Member::new(&self.name, import.starts.clone());
        let consumer: BaseConsumer<_> = import.config.create_with_context(member).map_err(properties::invalid)?;
        let consumer = Blocking::new(consumer);
        let topics = import.topics.clone();
        consumer.run(move |consumer| subscribe(consumer, &topics)).await.context(CRASHED)??;
        Ok(Importer {
            bridge: &self.name,
            skips_schema_prefix: import.skips_schema_prefix,
            consumer,
            max_records: MAX_BATCH.into(),
            polling: None,
            received: Offsets::new(),
            failure: None,
        })
    }
}

pub(crate) struct Importer<'a> {
    bridge: &'a str,
    skips_schema_prefix: bool,
    consumer: Blocking<BaseConsumer<Member>>,
    max_records: usize,
    /// A poll outlives a cancelled `receive`.
    polling: Option<JoinHandle<KafkaResult<Batch>>>,
    /// The offsets after the messages that `receive` has returned.
    received: Offsets,
    /// The failure that follows those messages.
    failure: Option<Failure>,
}

struct Batch {
    messages: Vec<Incoming>,
    positions: Offsets,
    /// The reason why the consumer must be replaced after this batch.
    error: Option<KafkaError>,
}

impl Source for Importer<'_> {
    const IS_GROUP_MEMBER: bool = true;

    fn limit_batch(&mut self, messages: usize) {
        self.max_records = messages;
    }

    async fn receive(&mut self) -> Result<Vec<Incoming>, Failure> {
        loop {
            if let Some(failure) = self.failure.take() {
                return Err(failure);
            }
            let (bridge, skips) = (self.bridge.to_owned(), self.skips_schema_prefix);
            let max_records = self.max_records;
            let polled = self
                .polling
                .get_or_insert_with(|| self.consumer.run(move |it| poll(it, &bridge, skips, max_records)))
                .await;
            self.polling = None;
            let batch = polled.context(CRASHED)?.context(CRASHED)?;
            self.failure = batch.error.map(|error| Failure::temporary("cannot continue to consume").because(&error));
            if !batch.messages.is_empty() || batch.positions != self.received {
                self.received = batch.positions;
                return Ok(batch.messages);
            }
        }
    }

    async fn acknowledge(&mut self) -> Result<(), Failure> {
        let offsets = self.received.clone();
        if let Err(error) = self.consumer.run(move |it| it.context().store(it, offsets)).await.context(CRASHED)? {
            // The next poll now counts as progress, so the commit is repeated for the partitions that remain.
            self.received.clear();
            self.consumer.context().report_commit(&error);
        }
        Ok(())
    }
}

fn subscribe(consumer: &BaseConsumer<Member>, topics: &[String]) -> Result<(), Failure> {
    let drain = || while consumer.poll(DRAIN_TIMEOUT).is_some() {};
    for topic in topics {
        if let Some(code) = look_up(consumer.client(), topic, &consumer.context().reporter, drain)? {
            let is_refused = matches!(code, Code::UnknownTopicOrPartition | Code::TopicAuthorizationFailed);
            let failure = Failure::temporary(format_args!("cannot consume the topic {topic}: {code}"));
            return Err(failure.permanent_if(is_refused));
        }
    }
    consumer.subscribe(&Vec::from_iter(topics.iter().map(String::as_str))).context("cannot subscribe")
}

fn poll(
    consumer: &BaseConsumer<Member>,
    bridge: &str,
    skips_schema_prefix: bool,
    max_records: usize,
) -> KafkaResult<Batch> {
    let (mut records, mut error) = (Vec::new(), None);
    while records.len() < max_records {
        match consumer.poll(if records.is_empty() { POLL_TIMEOUT } else { Duration::ZERO }) {
            Some(Ok(message)) => records.push(record::incoming(&message, bridge, skips_schema_prefix)),
            Some(Err(reported)) => {
                error = Some(reported).filter(ends_consumer);
                break;
            }
            None => break,
        }
    }
    let findings = consumer.context().take_findings();
    let messages = findings.losses.into_iter().map(record::of_loss).chain(records).collect();
    let mut positions = consumer.context().positions(consumer)?;
    if error.as_ref().is_some_and(is_invalid_offset) {
        consumer.context().withdraw_deleted(consumer, &mut positions)?;
    }
    Ok(Batch { messages, positions, error: error.or(findings.error) })
}

/// librdkafka recovers from all other errors, which the reporter has logged.
fn ends_consumer(error: &KafkaError) -> bool {
    matches!(error, KafkaError::MessageConsumptionFatal(_))
        || error.rdkafka_error_code() == Some(Code::Fatal)
        || is_invalid_offset(error)
}

fn is_invalid_offset(error: &KafkaError) -> bool {
    matches!(error.rdkafka_error_code(), Some(Code::AutoOffsetReset | Code::LogTruncation))
}
