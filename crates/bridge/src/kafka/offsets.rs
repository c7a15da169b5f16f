//! Offsets by partition, and their conversion from and to librdkafka's lists.

use rdkafka::error::KafkaResult;
use rdkafka::{Offset, TopicPartitionList};
use std::collections::BTreeMap;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Partition {
    pub(super) topic: String,
    pub(super) number: i32,
}

/// The offset of the next record of each partition.
pub(super) type Offsets = BTreeMap<Partition, i64>;

/// Omits the partitions that have an error or no offset.
pub(super) fn known(list: &TopicPartitionList) -> Offsets {
    let known = list.elements().into_iter().filter_map(|it| match (it.error(), it.offset()) {
        (Ok(()), Offset::Offset(offset)) => {
            Some((Partition { topic: it.topic().into(), number: it.partition() }, offset))
        }
        _ => None,
    });
    known.collect()
}

pub(super) fn to_list(offsets: &Offsets) -> KafkaResult<TopicPartitionList> {
    let mut list = TopicPartitionList::with_capacity(offsets.len());
    for (partition, offset) in offsets {
        list.add_partition(&partition.topic, partition.number).set_offset(Offset::Offset(*offset))?;
    }
    Ok(list)
}
