//! Transaction markers: control batches with one record. Its key is COMMIT or ABORT and its value has the coordinator's
//! epoch, in the format of Kafka's `ControlRecordType` and `EndTransactionMarker`.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::header::{Attributes, BatchHeader, HEADER_LEN};
use super::records::{self, NewRecord};

/// The format version, with which both the key and the value begin.
const VERSION: i16 = 0;

// The marker's type in the key.
const ABORT: i16 = 0;
const COMMIT: i16 = 1;

/// The coordinator's decision on a producer's transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EndMarker {
    pub producer_id: i64,
    /// The producer's epoch: the partition refuses lower ones after this marker. From Kafka's `transaction.version` 2
    /// on, it is one above the epoch of the transaction's batches.
    pub producer_epoch: i16,
    /// Leader epoch of the coordinator's partition. Markers of previous coordinators are refused.
    pub coordinator_epoch: i32,
    /// Whether the transaction is committed. Otherwise it is aborted.
    pub commit: bool,
    /// A coordinator on another broker numbers its attempts to send markers, so that a delayed copy of an earlier attempt can be
    /// refused. All other markers have 0. The number is not stored in the log.
    pub attempt: u64,
    /// The marker's timestamp, so that a transaction has the same time in all its partitions. By default the time of the append.
    pub decided_ms: Option<i64>,
}

impl EndMarker {
    /// The header and the encoded record of the marker's batch. Offset and leader epoch are still to be set.
    pub(super) fn batch(&self, now_ms: i64) -> (BatchHeader, Vec<u8>) {
        let mut key = BytesMut::with_capacity(4);
        key.put_i16(VERSION);
        key.put_i16(if self.commit { COMMIT } else { ABORT });

        let mut value = BytesMut::with_capacity(6);
        value.put_i16(VERSION);
        value.put_i32(self.coordinator_epoch);

        let timestamp = self.decided_ms.unwrap_or(now_ms);
        let record = NewRecord { key: Some(key.freeze()), value: Some(value.freeze()), timestamp };
        let (mut header, body) = records::build_batch(&[record]);
        header.attributes = Attributes::control_batch();
        header.producer_id = self.producer_id;
        header.producer_epoch = self.producer_epoch;
        // Computes the CRC again, because the header has changed.
        header.seal(&body);
        (header, body)
    }

    /// Reads a marker; `None` for other control batches and for markers that compaction has emptied.
    pub(super) fn read(header: &BatchHeader, batch: &[u8]) -> Option<Self> {
        if !header.attributes.control() || header.count == 0 {
            return None;
        }
        let record = records::views(batch.get(HEADER_LEN..)?, header.count).next()?.ok()?;

        let mut key = record.key?;
        let _key_version = key.try_get_i16().ok()?;
        let commit = match key.try_get_i16().ok()? {
            COMMIT => true,
            ABORT => false,
            _ => return None,
        };

        let mut value = record.value?;
        let _value_version = value.try_get_i16().ok()?;
        let coordinator_epoch = value.try_get_i32().ok()?;

        let producer_id = header.producer_id;
        let producer_epoch = header.producer_epoch;
        Some(Self { producer_id, producer_epoch, coordinator_epoch, commit, attempt: 0, decided_ms: None })
    }
}

/// One batch of the broker's own topics.
#[derive(Debug)]
pub enum DecodedBatch {
    /// Records without a transaction.
    Records(Vec<records::Record>),
    /// Records that apply once their producer's transaction is committed.
    Transactional { producer_id: i64, producer_epoch: i16, records: Vec<records::Record> },
    /// Commits or aborts all records that the producer wrote since its last marker.
    Marker { offset: i64, marker: EndMarker },
}

/// Decodes consecutive whole batches.
pub fn decode_batches(batches: Bytes) -> Result<Vec<DecodedBatch>, super::LogError> {
    let mut decoded = Vec::new();
    for batch in super::header::RecordBatches::new(&batches) {
        let (header, batch) = batch.map_err(records::RecordError::from)?;
        if header.attributes.control() {
            if let Some(marker) = EndMarker::read(&header, batch) {
                decoded.push(DecodedBatch::Marker { offset: header.base_offset, marker });
            }
            continue;
        }

        let records = records::read_batch(&header, &batches.slice_ref(batch))?;
        decoded.push(if header.attributes.transactional() {
            DecodedBatch::Transactional {
                producer_id: header.producer_id,
                producer_epoch: header.producer_epoch,
                records,
            }
        } else {
            DecodedBatch::Records(records)
        });
    }
    Ok(decoded)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marker_has_kafkas_bytes_and_round_trips() {
        let marker = EndMarker {
            producer_id: 7,
            producer_epoch: 3,
            coordinator_epoch: 9,
            commit: true,
            attempt: 0,
            decided_ms: None,
        };
        let (header, body) = marker.batch(1_000);
        // Length, attributes, deltas, key length, key, value length, value, no headers: as Kafka writes it.
        assert_eq!(body, [32, 0, 0, 0, 8, 0, 0, 0, 1, 12, 0, 0, 0, 0, 0, 9, 0]);
        assert!(header.attributes.control() && header.attributes.transactional());
        assert_eq!((header.base_sequence, header.count), (-1, 1));
        let batch = [&header.encode()[..], &body].concat();
        assert_eq!(EndMarker::read(&header, &batch), Some(marker));
        let abort = EndMarker { commit: false, ..marker };
        let (header, body) = abort.batch(1_000);
        assert_eq!(EndMarker::read(&header, &[&header.encode()[..], &body].concat()), Some(abort));
        assert_eq!(EndMarker::read(&header, &batch[..70]), None, "a truncated batch is not a marker");
    }
}
