//! Stored lz4 frames that some clients cannot read.

use super::*;
use crate::IfMissing;
use crate::codec::lz4;
use crate::header::{HEADER_LEN, RecordBatches, crc_of};
use crate::partition::partition_options;
use crate::store::{ByteSource, FlushTiming, NewBatch};
use crate::testing::flags::AT_LEAST_ONE_BATCH;

pub fn values(from: usize) -> Vec<NewRecord> {
    let value = |index: usize| (0..9_000).map(|word| (word * index / 7).to_string()).collect::<String>();
    (from..from + 3).map(|index| record("key", &value(index), NOW + index as i64)).collect()
}

pub fn linked(records: &[NewRecord]) -> Bytes {
    lz4_batch(records, lz4::compress_linked)
}

pub fn without_end(records: &[NewRecord]) -> Bytes {
    lz4_batch(records, |body| {
        let mut frame = codec::compress(Codec::Lz4, body).unwrap();
        frame.truncate(frame.len() - 4);
        frame
    })
}

pub fn lz4_batch(records: &[NewRecord], compress: impl Fn(&[u8]) -> Vec<u8>) -> Bytes {
    let (mut header, body) = build_batch(records);
    let body = compress(&body);
    header.attributes = header.attributes.with_codec(Codec::Lz4);
    header.producer_id = 7;
    header.producer_epoch = 1;
    header.base_sequence = 40;
    header.seal(&body);
    Bytes::from([&header.encode()[..], &body].concat())
}

pub fn legacy_config() -> LogConfig {
    LogConfig { may_have_legacy_lz4: true, ..LogConfig::default() }
}

/// A partition that had these batches when it was opened. An append would refuse them.
pub async fn opened_with(store: Arc<dyn Store>, config: LogConfig, batches: &[Bytes]) -> Arc<Partition> {
    let id = PartitionId { topic: Uuid::from_u128(1), index: 0 };
    let config = Arc::new(config);
    store.create(id, partition_options(id, &config)).await.unwrap();
    let (bytes, _) = store.open(id, partition_options(id, &config)).await.unwrap();
    let mut next = 0;
    for batch in batches {
        let header = BatchHeader { base_offset: next, ..BatchHeader::parse(batch).unwrap() };
        let append = NewBatch {
            base_offset: next,
            last_offset: header.last_offset(),
            max_timestamp: header.max_timestamp,
            parts: [&header.encode(), &batch[HEADER_LEN..]],
            delta: &Vec::new,
        };
        bytes.append(append, FlushTiming::Now).unwrap();
        next = header.last_offset() + 1;
    }
    bytes.flush();
    bytes.durable_end().wait_for(|durable| durable.end == next).await.unwrap();
    bytes.close().await.unwrap();
    LogManager::new(store, Arc::new(ManualClock::at(NOW))).open(id, config, IfMissing::Fail).await.unwrap()
}

pub async fn check(store: Arc<dyn Store>) {
    let all: Vec<NewRecord> = (0..4).flat_map(|batch| values(batch * 3)).collect();
    let plain = |at: usize| batch_of(&all[at..at + 3], Codec::Lz4, |_| {});
    let batches = [plain(0), linked(&all[3..6]), without_end(&all[6..9]), plain(9)];
    let partition = opened_with(store, legacy_config(), &batches).await;
    let fetch = |from, max_bytes, one| partition.fetch(from, max_bytes, one, IsolationLevel::ReadUncommitted);
    let bytes = read_slice(fetch(0, usize::MAX, AT_LEAST_ONE_BATCH).await.unwrap().slice).await.unwrap();
    for (index, batch) in RecordBatches::new(&bytes).enumerate() {
        let (header, batch) = batch.unwrap();
        codec::check(Codec::Lz4, &batch[HEADER_LEN..]).unwrap();
        let before = BatchHeader::parse(&batches[index]).unwrap();
        let base_offset = index as Offset * 3;
        let leader_epoch = before.leader_epoch;
        let crc = crc_of(batch);
        let batch_length = (batch.len() - 12) as i32;
        assert_eq!(header, BatchHeader { base_offset, leader_epoch, crc, batch_length, ..before });
    }
    let read = read_records(bytes).unwrap();
    assert_eq!(read.iter().map(|record| record.offset).collect::<Vec<_>>(), (0..12).collect::<Vec<_>>());
    assert!(read.iter().zip(&all).all(|(read, sent)| read.value == sent.value && read.timestamp == sent.timestamp));
    // A fetch returns no more bytes than it asks for, except for one batch.
    let second = fetch(3, 1, AT_LEAST_ONE_BATCH).await.unwrap().slice;
    assert_eq!(second.next_offset, 6);
    let len = second.len();
    assert_ne!(len, batches[1].len());
    assert_eq!(fetch(3, len + 1, AT_LEAST_ONE_BATCH).await.unwrap().slice.next_offset, 6);
    let none = fetch(3, len.min(batches[1].len()) - 1, false).await.unwrap().slice;
    assert!(none.is_empty() && none.next_offset == 3);
    // Other batches are not copied.
    let [ByteSource::File(_)] = fetch(9, usize::MAX, AT_LEAST_ONE_BATCH).await.unwrap().slice.pieces[..] else {
        return;
    };
    assert!(partition.handle().unwrap().checked_lz4.as_ref().unwrap().covers(&(9..12)));
}
