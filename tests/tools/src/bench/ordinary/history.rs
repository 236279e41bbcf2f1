//! Gives the empty topic of a stopped cluster a history, by writing rows as `docs/bucket-format.md` describes them: segments, data
//! objects and producers. The batches are left out, so the old records cannot be read.

use std::sync::Arc;

use anyhow::Result;
use bytes::{Buf, BufMut};
use lockgate_harness::batch::now_ms;
use slatedb::config::{FlushOptions, FlushType};
use slatedb::{Db, PrefixExtractor, PrefixTarget, Settings, SstBlockSize, WriteBatch};
use uuid::Uuid;

use crate::bench::store::{MeteredStore, PREFIX};

const HOUR_MS: i64 = 3_600_000;
/// The class of a retention of 30 days, and the length of its time spans.
const CLASS: u8 = 11;
const TIME_SPAN_MS: i64 = 6 * HOUR_MS;
const PARTITION_KEY: u8 = 1;
const SEGMENT_KEY: u8 = 2;
const STATE_KEY: u8 = 3;

const RECORDS_PER_HOUR: i64 = 2_000;
/// Three shards have a million after 30 days.
const OBJECTS_PER_HOUR: i64 = 463;
const RUNS_PER_OBJECT: i64 = 4;
const RUN_BYTES: u32 = 1 << 20;
/// The producers that each partition has seen on the last day. Earlier ones have expired.
const PRODUCERS: i64 = 100;

pub(super) struct History {
    pub(super) topic: Uuid,
    pub(super) shards: u32,
    pub(super) hours: i64,
}

/// One hour of a shard.
struct Hour {
    number: i64,
    ends_ms: i64,
}

impl History {
    /// The end of each partition.
    pub(super) fn end(&self) -> i64 {
        self.hours * RECORDS_PER_HOUR
    }

    pub(super) fn objects(&self) -> i64 {
        self.hours * OBJECTS_PER_HOUR * i64::from(self.shards)
    }

    pub(super) fn write(&self, store: &MeteredStore) -> Result<()> {
        let runtime = tokio::runtime::Runtime::new()?;
        for shard in 1..=self.shards {
            runtime.block_on(self.write_shard(store, &format!("{PREFIX}/shards/{shard}")))?;
        }
        Ok(())
    }

    async fn write_shard(&self, store: &MeteredStore, folder: &str) -> Result<()> {
        // The brokers merge the files, and collect the garbage.
        let settings = Settings {
            compactor_options: None,
            garbage_collector_options: None,
            l0_max_ssts: 100,
            l0_max_ssts_per_key: 100,
            l0_sst_size_bytes: 32 << 20,
            ..Settings::default()
        };
        let db = Db::builder(folder, store.client()?)
            .with_settings(settings)
            .with_sst_block_size(SstBlockSize::Block8Kib)
            .with_filter_policies(Vec::new())
            .with_segment_extractor(Arc::new(SegmentExtractor))
            .build()
            .await?;
        let partitions = self.partition_numbers(&db).await?;

        let now_ms = now_ms();
        for number in 0..self.hours {
            let hour = Hour { number, ends_ms: now_ms - (self.hours - 1 - number) * HOUR_MS };
            let mut rows = WriteBatch::new();
            for &partition in &partitions {
                hour.add_segment(partition, &mut rows);
            }
            for counter in number * OBJECTS_PER_HOUR + 1..=(number + 1) * OBJECTS_PER_HOUR {
                let name = hour.add_object(counter, &partitions, &mut rows);
                store.add_without_content(
                    &format!("{folder}/records/{name}"),
                    RUNS_PER_OBJECT as u64 * u64::from(RUN_BYTES),
                );
            }
            db.write(rows).await?;
        }

        for &partition in &partitions {
            db.write(self.producers(partition, now_ms - HOUR_MS)).await?;
        }
        db.flush_with_options(FlushOptions { flush_type: FlushType::MemTable }).await?;
        Ok(db.close().await?)
    }

    async fn partition_numbers(&self, db: &Db) -> Result<Vec<u32>> {
        let mut rows = db.scan(header_key(PARTITION_KEY, 0)..header_key(SEGMENT_KEY, 0)).await?;
        let mut numbers = Vec::new();
        while let Some(row) = rows.next().await? {
            if row.value[1..].starts_with(self.topic.as_bytes()) {
                numbers.push(row.key.slice(6..).get_u32());
            }
        }
        Ok(numbers)
    }

    fn producers(&self, partition: u32, seen_ms: i64) -> WriteBatch {
        let mut rows = WriteBatch::new();
        for producer in 0..PRODUCERS {
            let mut key = header_key(STATE_KEY, partition);
            key.put_u8(b'p');
            key.put_i64(1_000_000 + producer);

            let first_offset = self.end() - 5 * (producer + 1);
            let mut row = vec![1];
            row.put_i64(first_offset + 5);
            row.put_u8(2); // version of the state
            row.put_i16(0); // epoch
            row.put_i64(seen_ms);
            row.put_u32(5); // contiguous sequence numbers
            row.put_u8(5); // batches
            for sequence in 0..5 {
                row.put_i32(sequence);
                row.put_i32(0); // last offset delta
                row.put_i64(first_offset + i64::from(sequence));
                row.put_i64(seen_ms);
            }
            row.put_i32(-1); // coordinator epoch
            row.put_i64(-1); // open transaction
            rows.put(key, row);
        }
        rows
    }
}

impl Hour {
    fn first_offset(&self) -> i64 {
        self.number * RECORDS_PER_HOUR
    }

    fn time_span(&self) -> u32 {
        (self.ends_ms / TIME_SPAN_MS) as u32
    }

    fn add_segment(&self, partition: u32, rows: &mut WriteBatch) {
        let mut key = header_key(SEGMENT_KEY, partition);
        key.put_i64(self.first_offset());

        let mut row = vec![1, CLASS];
        row.put_u32(self.time_span());
        row.put_i64(self.first_offset() + RECORDS_PER_HOUR);
        row.put_i64(RECORDS_PER_HOUR << 10); // bytes
        row.put_i64(self.ends_ms); // largest timestamp
        row.put_i64(self.ends_ms - HOUR_MS); // first append
        rows.put(key, row);
    }

    /// Adds the row of an object of epoch 1, and returns the object's name.
    fn add_object(&self, counter: i64, partitions: &[u32], rows: &mut WriteBatch) -> String {
        let mut key = vec![CLASS];
        for number in [self.time_span(), u32::MAX, 1, counter as u32] {
            key.put_u32(number);
        }

        let mut row = vec![1];
        for run in counter * RUNS_PER_OBJECT..(counter + 1) * RUNS_PER_OBJECT {
            row.put_u32(partitions[run as usize % partitions.len()]);
            row.put_i64(self.first_offset());
            row.put_i64(self.first_offset() + RECORDS_PER_HOUR - 1);
            row.put_u32(RUN_BYTES);
        }
        rows.put(key, row);
        format!("{CLASS}-{}/{:010}-{counter:010}", self.time_span(), 1)
    }
}

fn header_key(kind: u8, partition: u32) -> Vec<u8> {
    let mut key = vec![0, 0, 0, 0, 0, kind];
    key.put_u32(partition);
    key
}

/// Class and time span, the first five bytes of each key, separate SlateDB's files.
struct SegmentExtractor;

impl PrefixExtractor for SegmentExtractor {
    fn name(&self) -> &str {
        "lockgate-segment-1"
    }

    fn prefix_len(&self, target: &PrefixTarget) -> Option<usize> {
        let (PrefixTarget::Point(key) | PrefixTarget::Prefix(key)) = target;
        if key.len() >= 5 { Some(5) } else { None }
    }
}
