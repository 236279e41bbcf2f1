//! Decodes fetched batches one at a time, so that compressed ones take little memory until they are read.

use std::collections::HashSet;
use std::sync::Arc;

use bytes::Bytes;
use krafka::{ConsumerRecord, TimestampType};
use lockgate_client::admin::{AbortedTransaction, FetchedBatches, TopicPartition};
use lockgate_log::header::{BatchHeader, BatchHeaderError, HEADER_LEN, RecordBatches, crc_of};
use lockgate_log::records::{self, RecordError};
use lockgate_log::{DecodedBatch, LogError, decode_batches};

#[derive(Debug, thiserror::Error)]
pub(super) enum BatchError {
    #[error("its checksum is wrong")]
    Checksum,
    #[error(transparent)]
    Header(#[from] BatchHeaderError),
    #[error(transparent)]
    Record(#[from] RecordError),
    #[error(transparent)]
    Marker(#[from] LogError),
}

/// The whole batches of one partition in one response, as far as they are not decoded yet.
pub(super) struct Batches {
    bytes: Bytes,
    /// The first offset that is not decoded yet. The first batch may begin below it.
    pub(super) position: i64,
    /// The offset after the last batch.
    pub(super) end: i64,
    /// The aborted transactions that are not reached yet, the earliest last.
    aborted: Vec<AbortedTransaction>,
    /// The producers whose transaction at `position` is aborted.
    aborted_producers: HashSet<i64>,
}

impl Batches {
    /// Returns `None` if no whole batch reaches `offset`, at which the fetch has begun.
    pub(super) fn new(fetched: FetchedBatches, offset: i64) -> Result<Option<Self>, BatchError> {
        let FetchedBatches { bytes, mut aborted } = fetched;
        let mut length = 0;
        let mut end = offset;
        for batch in RecordBatches::new(&bytes) {
            match batch {
                Ok((header, batch)) => {
                    length += batch.len();
                    end = end.max(header.last_offset().saturating_add(1));
                }
                // A broker may cut the last batch off.
                Err(BatchHeaderError::Short(_)) => {}
                // The next fetch begins with this batch, and reports it then.
                Err(_) if end > offset => {}
                Err(error) => return Err(error.into()),
            }
        }
        if end == offset {
            return Ok(None);
        }

        aborted.sort_by_key(|transaction| std::cmp::Reverse(transaction.first_offset));
        let bytes = bytes.slice(..length);
        Ok(Some(Self { bytes, position: offset, end, aborted, aborted_producers: HashSet::new() }))
    }

    pub(super) fn len(&self) -> usize {
        self.bytes.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// Adds the next batch's visible records below `end` to `records`. Returns its size without compression.
    /// After an error, nothing is added and the position stays.
    pub(super) fn decode_next(
        &mut self,
        partition: &TopicPartition,
        end: i64,
        records: &mut Vec<ConsumerRecord>,
    ) -> Result<usize, BatchError> {
        let header = BatchHeader::parse(&self.bytes)?;
        let batch = self.bytes.slice(..header.total_len());
        if crc_of(&batch) != header.crc {
            return Err(BatchError::Checksum);
        }

        let mut plain_len = batch.len();
        if self.is_visible(&header, &batch)? {
            let plain = decompress(&header, &batch)?;
            plain_len = plain.len();
            let mut decoded = decode_records(partition, &header, &plain)?;
            decoded.retain(|record| (self.position..end).contains(&record.offset));
            records.append(&mut decoded);
        }

        self.bytes = self.bytes.slice(batch.len()..);
        self.position = self.position.max(header.last_offset().saturating_add(1));
        Ok(plain_len)
    }

    /// Whether the batch is neither a marker nor part of an aborted transaction. It has to see all batches, in order.
    fn is_visible(&mut self, header: &BatchHeader, batch: &Bytes) -> Result<bool, BatchError> {
        while let Some(transaction) = self.aborted.pop_if(|next| next.first_offset <= header.last_offset()) {
            self.aborted_producers.insert(transaction.producer_id);
        }

        if header.attributes.control() {
            if let [DecodedBatch::Marker { marker, .. }] = decode_batches(batch.clone())?.as_slice()
                && !marker.commit
            {
                self.aborted_producers.remove(&header.producer_id);
            }
            return Ok(false);
        }
        Ok(!(header.attributes.transactional() && self.aborted_producers.contains(&header.producer_id)))
    }
}

fn decompress(header: &BatchHeader, batch: &Bytes) -> Result<Bytes, RecordError> {
    if header.attributes.codec() == Some(lockgate_log::codec::Codec::None) {
        return Ok(batch.slice(HEADER_LEN..));
    }

    let mut buffer = Vec::new();
    records::plain(header, batch, &mut buffer)?;
    Ok(buffer.into())
}

fn decode_records(
    partition: &TopicPartition,
    header: &BatchHeader,
    plain: &Bytes,
) -> Result<Vec<ConsumerRecord>, RecordError> {
    let topic: Arc<str> = partition.topic.as_str().into();
    let share = |bytes: &[u8]| plain.slice_ref(bytes);

    let mut decoded = Vec::new();
    for view in records::views(plain, header.count) {
        let view = view?;
        let offset = header.offset(view.offset_delta);
        let mut record =
            ConsumerRecord::new(topic.clone(), partition.partition, offset, view.key.map(share), view.value.map(share));
        record.timestamp = header.timestamp(view.timestamp_delta);
        if header.attributes.log_append_time() {
            record.timestamp_type = TimestampType::LogAppendTime;
        }
        for (name, value) in view.each_header() {
            record.headers.push((String::from_utf8_lossy(name).into_owned(), value.map(share)));
        }
        decoded.push(record);
    }
    Ok(decoded)
}

#[cfg(test)]
mod tests {
    use lockgate_log::header::Attributes;
    use lockgate_log::records::NewRecord;
    use rand::RngExt;

    use super::*;

    fn batch(base_offset: i64, producer_id: i64, attributes: Attributes, records: &[NewRecord]) -> Vec<u8> {
        let (header, body) = records::build_batch(records);
        let mut header = BatchHeader { base_offset, producer_id, attributes, ..header };
        header.seal(&body);
        [&header.encode()[..], &body].concat()
    }

    fn record(key: &'static [u8]) -> NewRecord {
        NewRecord { key: Some(key.into()), value: Some(Bytes::from_static(&[0; 6])), timestamp: 1 }
    }

    fn read_offsets(fetched: FetchedBatches, start: i64) -> Result<Vec<i64>, BatchError> {
        let mut records = Vec::new();
        if let Some(mut batches) = Batches::new(fetched, start)? {
            while !batches.is_empty() {
                batches.decode_next(&TopicPartition::new("orders", 0), i64::MAX, &mut records)?;
            }
        }
        Ok(records.iter().map(|record| record.offset).collect())
    }

    #[test]
    fn only_committed_records_of_whole_batches_are_read() {
        let mut random = lockgate_seed::rng(0);
        for _ in 0..200 {
            let mut bytes = Vec::new();
            let mut aborted = Vec::new();
            let mut committed = Vec::new();
            // Whether the open transaction of each producer is to be committed.
            let mut will_commit: [Option<bool>; 3] = [None; 3];
            let mut offset = 0;
            for _ in 0..40 {
                let producer = random.random_range(0..3);
                let producer_id = producer as i64;
                if let Some(commit) = will_commit[producer].take_if(|_| random.random_bool(0.4)) {
                    let marker = record(if commit { &[0, 0, 0, 1] } else { &[0, 0, 0, 0] });
                    bytes.extend(batch(offset, producer_id, Attributes::control_batch(), &[marker]));
                    offset += 1;
                    continue;
                }

                let begins = will_commit[producer].is_none();
                if *will_commit[producer].get_or_insert(random.random()) {
                    committed.extend([offset, offset + 1]);
                } else if begins {
                    aborted.push(AbortedTransaction { producer_id, first_offset: offset });
                }
                let records = [record(b"a"), record(b"b")];
                bytes.extend(batch(offset, producer_id, Attributes(0).with_transactional(), &records));
                offset += 2;
            }
            let cut_off = batch(offset, -1, Attributes(0), &[record(b"c")]);
            bytes.extend(&cut_off[..random.random_range(0..cut_off.len())]);

            let start = random.random_range(0..2);
            committed.retain(|offset| *offset >= start);
            let read = read_offsets(FetchedBatches { bytes: bytes.into(), aborted }, start);
            assert_eq!(read.expect("valid batches"), committed);
        }
    }

    #[test]
    fn damaged_record_is_an_error() {
        let mut bytes = batch(0, -1, Attributes(0), &[record(b"a")]);
        bytes[HEADER_LEN + 5] ^= 1;
        let read = read_offsets(FetchedBatches { bytes: bytes.into(), aborted: Vec::new() }, 0);
        assert!(matches!(read, Err(BatchError::Checksum)), "{read:?}");
    }
}
