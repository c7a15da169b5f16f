//! Membership in a consumer group: assignments, and the offsets that librdkafka commits.

use super::client::{RESPONSE_TIMEOUT, Reporter, lock};
use super::offsets::{Offsets, Partition, known, to_list};
use super::starts::{Loss, Starts};
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer, ConsumerContext, RebalanceProtocol};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode as Code};
use rdkafka::types::RDKafkaRespErr;
use rdkafka::{ClientContext, Offset, TopicPartitionList};
use std::sync::{Arc, Mutex};

/// The results of the rebalances since the last batch.
#[derive(Default)]
pub(super) struct Findings {
    pub(super) losses: Vec<Loss>,
    pub(super) error: Option<KafkaError>,
}

pub(super) struct Member {
    pub(super) reporter: Reporter,
    starts: Arc<Starts>,
    /// The first offsets of the assigned partitions that have no valid committed one yet.
    uncommitted: Mutex<Offsets>,
    findings: Mutex<Findings>,
}

impl Member {
    pub(super) fn new(bridge: &str, starts: Arc<Starts>) -> Member {
        Member {
            reporter: Reporter::new(bridge, "import"),
            starts,
            uncommitted: Mutex::default(),
            findings: Mutex::default(),
        }
    }

    pub(super) fn take_findings(&self) -> Findings {
        std::mem::take(&mut lock(&self.findings))
    }

    /// The offsets to commit once everything that has been polled is stored. They also pass the markers of
    /// transactions, whose later deletion would otherwise look like a loss.
    pub(super) fn positions(&self, consumer: &BaseConsumer<Member>) -> KafkaResult<Offsets> {
        let mut positions = lock(&self.uncommitted).clone();
        positions.extend(known(&consumer.position()?));
        Ok(positions)
    }

    /// Hands offsets to librdkafka, which commits them on its timer, at a rebalance and when the consumer closes.
    ///
    /// A partition's start is committed immediately. The timer would omit one that is below the committed offset.
    pub(super) fn store(&self, consumer: &BaseConsumer<Member>, mut offsets: Offsets) -> KafkaResult<()> {
        consumer.store_offsets(&to_list(&offsets)?)?;
        let mut uncommitted = lock(&self.uncommitted);
        offsets.retain(|partition, _| uncommitted.contains_key(partition));
        if !offsets.is_empty() {
            consumer.commit(&to_list(&offsets)?, CommitMode::Sync)?;
            uncommitted.retain(|partition, _| !offsets.contains_key(partition));
            self.starts.remember(offsets);
        }
        Ok(())
    }

    /// Withdraws the offsets that Kafka may have deleted with their topic, from librdkafka and from `positions`.
    ///
    /// A closing consumer commits every valid stored offset, even an unchanged one. That would hide a recreation.
    pub(super) fn withdraw_deleted(&self, consumer: &BaseConsumer<Member>, positions: &mut Offsets) -> KafkaResult<()> {
        let (assigned, mut withdrawn) = (consumer.assignment()?, TopicPartitionList::new());
        let committed = consumer.committed_offsets(assigned.clone(), RESPONSE_TIMEOUT);
        let committed = committed.as_ref().map(known).unwrap_or_default();
        for it in assigned.elements() {
            let partition = Partition { topic: it.topic().into(), number: it.partition() };
            if !committed.contains_key(&partition) && !lock(&self.uncommitted).contains_key(&partition) {
                positions.remove(&partition);
                withdrawn.add_partition_offset(&partition.topic, partition.number, Offset::Invalid)?;
            }
        }
        consumer.store_offsets(&withdrawn)
    }

    pub(super) fn report_commit(&self, error: &KafkaError) {
        if !matches!(error.rdkafka_error_code(), Some(Code::RebalanceInProgress | Code::NoOffset | Code::State)) {
            self.reporter.error(error, &format!("cannot commit the offsets: {error}"));
        }
    }

    fn choose_starts(&self, consumer: &BaseConsumer<Member>, assigned: &mut TopicPartitionList) -> KafkaResult<()> {
        let (starts, losses) = self.starts.choose(consumer, assigned)?;
        lock(&self.findings).losses.extend(losses);
        for (partition, start) in starts {
            assigned.set_partition_offset(&partition.topic, partition.number, Offset::Offset(start))?;
            lock(&self.uncommitted).insert(partition, start);
        }
        Ok(())
    }

    fn assign(&self, consumer: &BaseConsumer<Member>, assigned: &mut TopicPartitionList) -> KafkaResult<()> {
        // One partition without a leader must not stop those that can start at their committed offsets.
        if assigned.count() > 0
            && let Err(error) = self.choose_starts(consumer, assigned)
        {
            self.reporter.error(&error, &format!("cannot look up the offsets: {error}"));
        }
        if is_cooperative(consumer) { consumer.incremental_assign(assigned) } else { consumer.assign(assigned) }?;
        self.reporter.log(format_args!("assigned partitions: {}", consumer.assignment()?.count()));
        Ok(())
    }

    fn revoke(&self, consumer: &BaseConsumer<Member>, revoked: &TopicPartitionList) -> KafkaResult<()> {
        lock(&self.uncommitted).retain(|it, _| revoked.find_partition(&it.topic, it.number).is_none());
        if is_cooperative(consumer) { consumer.incremental_unassign(revoked) } else { consumer.unassign() }
    }
}

impl ClientContext for Member {
    fn log(&self, _: RDKafkaLogLevel, _: &str, text: &str) {
        self.reporter.log(text);
    }

    fn error(&self, error: KafkaError, reason: &str) {
        self.reporter.error(&error, reason);
    }
}

impl ConsumerContext for Member {
    fn commit_callback(&self, result: KafkaResult<()>, offsets: &TopicPartitionList) {
        match result.and_then(|()| offsets.elements().iter().try_for_each(|it| it.error())) {
            Ok(()) => self.starts.remember(known(offsets)),
            Err(error) => self.report_commit(&error),
        }
    }

    fn rebalance(&self, consumer: &BaseConsumer<Member>, change: RDKafkaRespErr, partitions: &mut TopicPartitionList) {
        let result = match change {
            RDKafkaRespErr::RD_KAFKA_RESP_ERR__ASSIGN_PARTITIONS => self.assign(consumer, partitions),
            _ => self.revoke(consumer, partitions),
        };
        if let Err(error) = result {
            lock(&self.findings).error = Some(error);
        }
    }
}

fn is_cooperative(consumer: &BaseConsumer<Member>) -> bool {
    matches!(consumer.rebalance_protocol(), RebalanceProtocol::Cooperative)
}
