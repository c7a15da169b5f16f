//! Chooses the offset at which an assigned partition starts.
//!
//! librdkafka must not reset an offset by itself, because that would hide a loss. Instead, each assignment compares the
//! committed offsets with those that Kafka has. If an offset becomes invalid later, the import joins the group again.

use super::client::{RESPONSE_TIMEOUT, lock};
use super::offsets::{Offsets, Partition, known, to_list};
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer, ConsumerContext};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode as Code};
use rdkafka::{ClientConfig, Offset, TopicPartitionList};
use serde::Deserialize;
use std::collections::BTreeSet;
use std::sync::Mutex;

/// The start of a topic that is new to the group.
#[derive(Clone, Copy, Default, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
pub(super) enum Start {
    #[default]
    Earliest,
    Latest,
}

/// Records that the import can no longer read.
pub(super) struct Loss {
    pub(super) partition: Partition,
    /// The committed offset.
    pub(super) offset: i64,
    pub(super) reason: String,
}

/// It outlives an import's consumers, because Kafka deletes a group's offsets with their topic.
pub(super) struct Starts {
    start: Start,
    /// The configuration of a consumer for which a partition ends at its high watermark.
    read_uncommitted: ClientConfig,
    /// The committed offsets that this process has seen.
    seen: Mutex<Offsets>,
    /// The first ends that were found for [`Start::Latest`]. A failed commit must not move them.
    latest: Mutex<Offsets>,
}

impl Starts {
    pub(super) fn new(start: Start, consumer: &ClientConfig) -> Starts {
        let mut read_uncommitted = consumer.clone();
        read_uncommitted.remove("group.id").set("isolation.level", "read_uncommitted");
        Starts { start, read_uncommitted, seen: Mutex::default(), latest: Mutex::default() }
    }

    pub(super) fn remember(&self, committed: Offsets) {
        lock(&self.seen).extend(committed);
    }

    /// Returns the oldest offset of each partition whose committed one is missing or out of range.
    pub(super) fn choose<C: ConsumerContext>(
        &self,
        consumer: &BaseConsumer<C>,
        assigned: &TopicPartitionList,
    ) -> KafkaResult<(Offsets, Vec<Loss>)> {
        if self.start == Start::Latest {
            let mut topics = BTreeSet::from_iter(assigned.elements().iter().map(|it| it.topic().to_owned()));
            topics.retain(|topic| lock(&self.seen).keys().all(|it| it.topic != *topic));
            topics.iter().try_for_each(|topic| self.skip_if_new(consumer, topic))?;
        }
        let committed = self.committed(consumer, assigned)?;
        let firsts = edges(consumer, assigned, Offset::Beginning)?;
        let mut ends = edges(consumer, assigned, Offset::End)?;
        // For the import's own consumer, a partition ends before the oldest open transaction.
        if ends.iter().any(|(partition, end)| committed.get(partition) > Some(end)) {
            ends = edges(&self.read_uncommitted.create::<BaseConsumer>()?, assigned, Offset::End)?;
        }
        let (mut starts, mut losses) = (Offsets::new(), Vec::new());
        for (partition, first) in firsts {
            let (number, Some(&end)) = (partition.number, ends.get(&partition)) else { continue };
            if let Some(&offset) = lock(&self.seen).get(&partition) {
                let again = format!("the committed offset {offset}; importing it again from offset {first}");
                let reason = if !committed.contains_key(&partition) {
                    format!("partition {number} was recreated or its group was deleted, and Kafka has lost {again}")
                } else if offset < first {
                    format!("Kafka deleted offsets {offset} to {} of partition {number} before their import", first - 1)
                } else if offset > end {
                    format!("partition {number} was truncated or recreated, and ends before {again}")
                } else {
                    continue;
                };
                losses.push(Loss { partition: partition.clone(), offset, reason });
            }
            starts.insert(partition, first);
        }
        Ok((starts, losses))
    }

    /// Commits the ends of a topic for which the group has no offset. That includes the partitions of other members,
    /// which would otherwise take theirs for added ones.
    fn skip_if_new<C: ConsumerContext>(&self, consumer: &BaseConsumer<C>, topic: &str) -> KafkaResult<()> {
        let (metadata, mut all) = (consumer.fetch_metadata(Some(topic), RESPONSE_TIMEOUT)?, TopicPartitionList::new());
        for partition in metadata.topics().iter().flat_map(|it| it.partitions()) {
            all.add_partition(topic, partition.id());
        }
        if all.count() == 0 {
            return Err(KafkaError::MetadataFetch(Code::UnknownTopicOrPartition));
        }
        if !self.committed(consumer, &all)?.is_empty() {
            return Ok(());
        }
        let mut ends = edges(consumer, &all, Offset::End)?;
        for (partition, end) in &mut ends {
            *end = *lock(&self.latest).entry(partition.clone()).or_insert(*end);
        }
        if ends.len() < all.count() {
            return Err(KafkaError::MetadataFetch(Code::LeaderNotAvailable));
        }
        consumer.commit(&to_list(&ends)?, CommitMode::Sync)
    }

    /// Asks for the group's offsets, and remembers them.
    fn committed<C: ConsumerContext>(
        &self,
        consumer: &BaseConsumer<C>,
        partitions: &TopicPartitionList,
    ) -> KafkaResult<Offsets> {
        let answer = consumer.committed_offsets(partitions.clone(), RESPONSE_TIMEOUT)?;
        answer.elements().iter().try_for_each(|it| it.error())?;
        self.remember(known(&answer));
        Ok(known(&answer))
    }
}

fn edges<C: ConsumerContext>(
    consumer: &BaseConsumer<C>,
    partitions: &TopicPartitionList,
    edge: Offset,
) -> KafkaResult<Offsets> {
    // A clone would refer to the internal state of the consumer that made the list.
    let mut query = TopicPartitionList::new();
    partitions.elements().iter().try_for_each(|it| query.add_partition_offset(it.topic(), it.partition(), edge))?;
    consumer.offsets_for_times(query, RESPONSE_TIMEOUT).map(|answer| known(&answer))
}
