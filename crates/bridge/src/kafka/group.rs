//! Membership in a consumer group: the offset at which each assigned partition starts.
//!
//! librdkafka must not reset an offset by itself, because that would hide a loss. Instead, each assignment compares the
//! committed offsets with those that Kafka has. If an offset becomes invalid later, the import joins the group again.

use super::client::{RESPONSE_TIMEOUT, Reporter, lock};
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::consumer::{BaseConsumer, Consumer, ConsumerContext, RebalanceProtocol};
use rdkafka::error::{KafkaError, KafkaResult};
use rdkafka::types::RDKafkaRespErr;
use rdkafka::{ClientContext, Offset, TopicPartitionList};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::sync::Mutex;

/// The start of a partition for which the group has no offset.
#[derive(Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Start {
    #[default]
    Earliest,
    Latest,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Partition {
    pub(super) topic: String,
    pub(super) number: i32,
}

/// The offset of the next record of each partition.
pub(super) type Offsets = BTreeMap<Partition, i64>;

/// Records that the import can no longer read.
pub(super) struct Loss {
    pub(super) partition: Partition,
    /// The committed offset.
    pub(super) offset: i64,
    pub(super) reason: String,
}

/// The results of the rebalances since the last batch.
#[derive(Default)]
pub(super) struct Findings {
    pub(super) losses: Vec<Loss>,
    pub(super) error: Option<KafkaError>,
}

pub(super) struct Member {
    pub(super) reporter: Reporter,
    start: Start,
    /// The first offsets of the assigned partitions that do not start at a committed one.
    starts: Mutex<Offsets>,
    findings: Mutex<Findings>,
}

impl Member {
    pub(super) fn new(bridge: &str, start: Start) -> Member {
        Member {
            reporter: Reporter::new(bridge, "import"),
            start,
            starts: Mutex::default(),
            findings: Mutex::default(),
        }
    }

    pub(super) fn take_findings(&self) -> Findings {
        std::mem::take(&mut lock(&self.findings))
    }

    /// The offsets to commit once everything that has been polled is stored. They also pass the markers of
    /// transactions, whose later deletion would otherwise look like a loss.
    pub(super) fn positions(&self, consumer: &BaseConsumer<Member>) -> KafkaResult<Offsets> {
        let mut positions = lock(&self.starts).clone();
        positions.extend(offsets(&consumer.position()?));
        Ok(positions)
    }

    /// Gives a valid offset to each partition whose committed one is missing or out of range.
    fn choose_starts(&self, consumer: &BaseConsumer<Member>, assigned: &mut TopicPartitionList) -> KafkaResult<()> {
        let edge = |edge| {
            let mut query = assigned.clone();
            query.set_all_offsets(edge)?;
            consumer.offsets_for_times(query, RESPONSE_TIMEOUT).map(|answer| offsets(&answer))
        };
        let committed = consumer.committed_offsets(assigned.clone(), RESPONSE_TIMEOUT)?;
        committed.elements().iter().try_for_each(|it| it.error())?;
        let (committed, firsts, ends) = (offsets(&committed), edge(Offset::Beginning)?, edge(Offset::End)?);
        for (partition, first) in firsts {
            let Some(&end) = ends.get(&partition) else { continue };
            let start = match (committed.get(&partition), self.start) {
                (None, Start::Earliest) => first,
                (None, Start::Latest) => end,
                (Some(&offset), _) => {
                    let Some(reason) = loss(partition.number, offset, first, end) else { continue };
                    lock(&self.findings).losses.push(Loss { partition: partition.clone(), offset, reason });
                    first
                }
            };
            assigned.set_partition_offset(&partition.topic, partition.number, Offset::Offset(start))?;
            lock(&self.starts).insert(partition, start);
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
        lock(&self.starts).retain(|it, _| revoked.find_partition(&it.topic, it.number).is_none());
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

/// Returns the offsets that are known.
fn offsets(list: &TopicPartitionList) -> Offsets {
    let known = list.elements().into_iter().filter_map(|it| match (it.error(), it.offset()) {
        (Ok(()), Offset::Offset(offset)) => {
            Some((Partition { topic: it.topic().into(), number: it.partition() }, offset))
        }
        _ => None,
    });
    known.collect()
}

/// Describes the loss if the committed offset lies outside the partition.
fn loss(partition: i32, committed: i64, first: i64, end: i64) -> Option<String> {
    if committed < first {
        Some(format!("Kafka deleted offsets {committed} to {} of partition {partition} before their import", first - 1))
    } else if committed > end {
        Some(format!(
            "partition {partition} was truncated or recreated, and ends before the committed offset {committed}; \
             importing it again from offset {first}"
        ))
    } else {
        None
    }
}
