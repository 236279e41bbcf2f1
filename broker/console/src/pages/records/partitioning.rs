//! The partition for a record that the console sends. A key has to go where the topic's producers put it.

use futures_util::future::join_all;
use lockgate_catalog::Topic;
use lockgate_catalog::acl::Operation;
use lockgate_client::Partitioner;

use super::{partition_field, scan};
use crate::PageError;
use crate::context::PageContext;
use crate::queries::records::{Scan, ScanStart};

/// The newest records of the first partitions show how a topic is partitioned.
const SAMPLED_PARTITIONS: i32 = 16;
const SAMPLED_RECORDS: usize = 10;

/// Chooses the partition for a record. The first of these rules that applies decides:
///
/// 1. The form names a partition.
/// 2. The form names a partitioner.
/// 3. The record returns to the topic that it came from, and keeps its `former_partition`.
/// 4. The partitioner is guessed from the topic's newest records.
pub(super) async fn choose_partition(
    context: &PageContext,
    topic: &Topic,
    key: Option<&[u8]>,
    former_partition: Option<i32>,
) -> Result<i32, PageError> {
    if let Some(partition) = partition_field(&context.request, "to_partition", topic)? {
        return Ok(partition);
    }

    let former_partition = former_partition.filter(|index| (0..topic.partitions).contains(index));
    let partitioner = match context.request.field("partitioner") {
        "murmur2" => Partitioner::Murmur2,
        "crc32" => Partitioner::Crc32,
        _ => match former_partition {
            Some(partition) => return Ok(partition),
            None => guess_partitioner(context, topic, key).await,
        },
    };
    Ok(partitioner.partition(key, topic.partitions))
}

/// Detects the partitioner if that matters for this key and the user may read the topic. Otherwise it is that of Java.
async fn guess_partitioner(context: &PageContext, topic: &Topic, key: Option<&[u8]>) -> Partitioner {
    let partitioners_differ = key.is_some()
        && Partitioner::Murmur2.partition(key, topic.partitions) != Partitioner::Crc32.partition(key, topic.partitions);
    if partitioners_differ && context.may_on_topic(Operation::Read, topic.name.as_str()) {
        detect_partitioner(context, topic).await
    } else {
        Partitioner::Murmur2
    }
}

/// The partitioner that explains more of the newest keys. Without evidence, it is that of Java.
async fn detect_partitioner(context: &PageContext, topic: &Topic) -> Partitioner {
    let scans = (0..topic.partitions.min(SAMPLED_PARTITIONS)).map(|partition| {
        let from_newest = Scan::new(topic, partition, ScanStart::Before(i64::MAX));
        scan(context, topic, Scan { limit: Some(SAMPLED_RECORDS), shares: SAMPLED_PARTITIONS as u16, ..from_newest })
    });
    let results = join_all(scans).await;

    let partition_of = |hash: u32| (hash % topic.partitions as u32) as i32;
    let mut by_murmur2 = 0;
    let mut by_crc32 = 0;
    for record in results.into_iter().filter_map(Result::ok).flat_map(|result| result.records) {
        let Some([murmur2, crc32]) = record.key_hashes else { continue };
        if partition_of(murmur2) == record.partition {
            by_murmur2 += 1;
        }
        if partition_of(crc32) == record.partition {
            by_crc32 += 1;
        }
    }
    if by_crc32 > by_murmur2 { Partitioner::Crc32 } else { Partitioner::Murmur2 }
}
