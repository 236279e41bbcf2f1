//! Encoding of requests for high watermarks: partitions by topic, and the results in the same order.

use std::collections::BTreeMap;
use std::ops::Range;

use lockgate_common::limits;
use lockgate_log::store::{Offset, PartitionId};

use super::{MalformedMessage, PROTOCOL, proto, uuid, uuid_bytes};

/// The high watermark that a response has for a partition that another broker leads.
const NOT_LEADER: Offset = -1;

pub(in crate::rpc) fn watermarks_request(partitions: &[PartitionId]) -> proto::HighWatermarksRequest {
    let mut topics: BTreeMap<_, Vec<i32>> = BTreeMap::new();
    for partition in partitions {
        topics.entry(partition.topic).or_default().push(partition.index);
    }

    let topics = topics
        .into_iter()
        .map(|(id, partitions)| proto::high_watermarks_request::Topic { id: uuid_bytes(id), partitions });
    proto::HighWatermarksRequest { version: PROTOCOL, topics: topics.collect() }
}

/// Decodes the requested partitions.
pub(in crate::rpc) fn watermarks_wanted(
    request: proto::HighWatermarksRequest,
) -> Result<Vec<PartitionId>, MalformedMessage> {
    let mut wanted = Vec::new();
    for topic in request.topics {
        let id = uuid("topics", &topic.id)?;
        if wanted.len() + topic.partitions.len() > limits::PEER_WATERMARKS {
            return Err(MalformedMessage::new("partitions", "has too many entries"));
        }
        wanted.extend(topic.partitions.into_iter().map(|index| PartitionId { topic: id, index }));
    }
    Ok(wanted)
}

/// Encodes the readable offsets of each requested partition, which are `None` if another broker leads it.
pub(in crate::rpc) fn watermarks_response(
    readable: impl Iterator<Item = Option<Range<Offset>>>,
) -> proto::HighWatermarksResponse {
    let (log_starts, offsets) = readable
        .map(|readable| match readable {
            Some(Range { start, end }) => (start, end),
            None => (0, NOT_LEADER),
        })
        .unzip();
    proto::HighWatermarksResponse { offsets, log_starts }
}

/// Returns the readable offsets of the requested partitions, without those that another broker leads.
///
/// The response names no partitions. It has the order of the request, which is sorted by topic, so the caller has to
/// pass the same sorted list here and to [`watermarks_request`].
pub(in crate::rpc) fn watermarks(
    sorted_partitions: &[PartitionId],
    response: proto::HighWatermarksResponse,
) -> Vec<(PartitionId, Range<Offset>)> {
    let mut readable = Vec::new();
    let offsets = response.log_starts.into_iter().zip(response.offsets);
    for (&partition, (log_start, high_watermark)) in sorted_partitions.iter().zip(offsets) {
        if high_watermark > NOT_LEADER {
            readable.push((partition, log_start..high_watermark));
        }
    }
    readable
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn watermarks_round_trip_and_too_many_are_refused() {
        let id = |topic, index| PartitionId { topic: Uuid::from_u128(topic), index };
        let sorted = [id(1, 0), id(1, 4), id(2, 1)];
        assert_eq!(watermarks_wanted(watermarks_request(&sorted)), Ok(sorted.to_vec()));
        let response = watermarks_response([Some(3..5), None, Some(0..0)].into_iter());
        assert_eq!(watermarks(&sorted, response), [(id(1, 0), 3..5), (id(2, 1), 0..0)]);
        let many: Vec<_> = (0..=limits::PEER_WATERMARKS as i32).map(|index| id(1, index)).collect();
        assert!(watermarks_wanted(watermarks_request(&many)).is_err());
        let mut nameless = watermarks_request(&sorted);
        nameless.topics[0].id.clear();
        assert!(watermarks_wanted(nameless).is_err());
    }
}
