//! Checks and repairs of two shards, of which one lends records to the other.

use std::collections::BTreeMap;

use lockgate_common::format::Format;
use lockgate_log::store::header::StoredBatchHeader;
use object_store::path::Path;
use object_store::{ObjectStoreExt, PutPayload};

use super::*;
use crate::object_reads::{get, list};
use crate::tests::LARGE_SEGMENT_BYTES;
use crate::tests::{NEVER_MOVED, NO_OFFSET_SKIP, WITH_CHECKSUMS, WITHOUT_CHECKSUMS};
use crate::{CreatedPartition, Fault, OffsetSkip, SKIPPED_OFFSETS, ShardReport, check, repair};

const END: Offset = 12;
type Objects = BTreeMap<Path, Bytes>;

/// A batch for this offset. Every fourth one is large enough for a data object.
fn batch_of_varying_size(offset: Offset) -> Bytes {
    batch(offset, 1, offset, if offset % 4 == 1 { 1 << 20 } else { 3_000 })
}

/// One partition stays in shard 1, and one moves on to shard 2. Both have records in files and in the write-ahead log.
async fn filled_cluster() -> (Cluster, [PartitionId; 2], Objects) {
    let mut cluster = Cluster::with_shards(3, manual_settings()).await;
    let ids = [new_id(), new_id()];
    let options = PartitionOptions { retention_ms: -1, ..options(LARGE_SEGMENT_BYTES) };
    cluster.shard(1).enable_format(Format::DataObjects).await.expect("enabled");
    for id in ids {
        cluster.catalog.lock().insert(id, (1, PartitionPlacement::default()));
        cluster.shard(1).create(id, &options).await.expect("created");
    }
    for offset in 0..END {
        for (index, id) in ids.into_iter().enumerate() {
            let (handle, _) = cluster.open_with(id, options.clone()).await.expect("opened");
            append(&*handle, &expected_batch(index, offset), FlushTiming::Soon).expect("appended");
            wait_durable(&*handle, offset + 1).await;
        }
        match offset {
            3 | 6 => cluster.shard(1).flush_memory().await.expect("flushed"),
            8 => _ = cluster.move_to(ids[1], 2).await,
            _ => {}
        }
    }
    cluster.close().await;
    let objects = cluster.objects().await;
    (cluster, ids, objects)
}

fn expected_batch(partition: usize, offset: Offset) -> Bytes {
    static BATCHES: std::sync::LazyLock<Vec<Bytes>> =
        std::sync::LazyLock::new(|| (0..END).map(batch_of_varying_size).collect());
    if partition == 0 { record(offset) } else { BATCHES[offset as usize].clone() }
}

impl Cluster {
    async fn close(&mut self) {
        for number in 0..3 {
            _ = self.shard(number).close().await;
        }
        self.former_brokers.clear();
    }

    async fn objects(&self) -> Objects {
        let mut objects = Objects::new();
        for path in list(&*self.bucket.store, &self.bucket.prefix).await.expect("listed").into_keys() {
            objects.insert(path.clone(), get(&self.bucket, &path).await.expect("read").expect("found"));
        }
        objects
    }

    async fn replace_bucket(&mut self, objects: &Objects) {
        self.test_store = TestStore::new(ConditionalWrites::Honored);
        self.bucket = bucket_on(self.test_store.clone());
        for (path, bytes) in objects {
            self.bucket.store.put(path, PutPayload::from(bytes.clone())).await.expect("written");
        }
    }

    async fn damaged(&self) -> Vec<ShardReport> {
        check(&self.bucket, WITH_CHECKSUMS)
            .await
            .expect("checked")
            .into_iter()
            .filter(ShardReport::is_damaged)
            .collect()
    }

    /// Returns how many records are gone. The reports have to name exactly these.
    async fn repair_and_read(&mut self, ids: [PartitionId; 2], case: &str) -> usize {
        let before = self.objects().await;
        let reports = self.damaged().await;
        assert!(before == self.objects().await, "{case}: a check only reads");
        for report in &reports {
            let repaired = repair(&self.bucket, report, WITH_CHECKSUMS, NO_OFFSET_SKIP).await.expect(case).expect(case);
            assert!(repaired.is_complete && repaired.report.lost == report.lost, "{case}: {:?}", self.damaged().await);
        }
        let after = self.objects().await;
        assert!(before.keys().all(|path| after.contains_key(path)), "{case}: nothing is deleted");
        for number in 1..3 {
            self.take_over(number).await;
        }
        let mut gone = 0;
        for (index, id) in ids.into_iter().enumerate() {
            let mut log = match self.open_with(id, small_segments()).await {
                Err(StoreError::NotFound) => Bytes::new(),
                opened => read_all(&*opened.expect(case).0, 0, Offset::MAX, 8 << 20).await.into(),
            };
            let mut batches = BTreeMap::new();
            while let Some(header) = StoredBatchHeader::parse(&log) {
                batches.insert(header.last_offset, log.split_to(header.size as usize));
            }
            for offset in 0..END {
                let is_named = reports.iter().any(|report| {
                    report.lost.iter().any(|lost| lost.id == id && lost.offsets.contains(&offset))
                        || (report.lacks_writes
                            && self.catalog.lock()[&id].0 == report.shard
                            && report.ends.get(&id).is_none_or(|end| *end <= offset))
                });
                let is_gone = batches.get(&offset) != Some(&expected_batch(index, offset));
                assert_eq!(is_gone, is_named, "{case}: offset {offset} of partition {index}, {reports:?}");
                gone += usize::from(is_gone);
            }
        }
        self.close().await;
        gone
    }
}

fn without(objects: &Objects, parts: &[&str]) -> Objects {
    objects.clone().into_iter().filter(|(path, _)| !parts.iter().any(|part| path.as_ref().contains(part))).collect()
}

#[tokio::test(start_paused = true)]
async fn repair_names_exactly_the_records_that_each_object_takes_with_it() {
    let (mut cluster, ids, objects) = filled_cluster().await;
    assert!(cluster.damaged().await.is_empty());
    let mut losses = BTreeMap::<_, usize>::new();
    for (path, bytes) in without(&objects, &["shards/0/", "floors/"]) {
        let folder = path.as_ref().split('/').nth(3).expect("a folder").to_owned();
        let mut flipped = bytes.to_vec();
        // Manifests and lists of compactions have no checksum, but begin with their version.
        let at = if matches!(&*folder, "manifest" | "compactions") { 0 } else { bytes.len() / 3 };
        for byte in flipped.iter_mut().skip(at).take(1) {
            *byte ^= 4;
        }
        for (how, content) in
            [("missing", None), ("flipped", Some(flipped.into())), ("cut", Some(bytes.slice(..bytes.len() / 2)))]
        {
            let mut damaged = without(&objects, &[path.as_ref()]);
            damaged.extend(content.map(|content| (path.clone(), content)));
            cluster.replace_bucket(&damaged).await;
            *losses.entry(folder.clone()).or_default() += cluster.repair_and_read(ids, &format!("{path} {how}")).await;
        }
    }
    losses.retain(|_, lost| *lost > 0);
    assert_eq!(Vec::from_iter(losses.keys()), ["compacted", "records", "wal"]);
}

#[tokio::test(start_paused = true)]
async fn repair_keeps_what_is_left_without_whole_folders() {
    let (mut cluster, ids, objects) = filled_cluster().await;
    for (parts, lost) in [
        (&["1/manifest/"][..], 0),
        (&["shards/1/"], 21),
        (&["shards/2/"], 3),
        (&["1/manifest/", "1/wal/", "1/compactions/", "floors/"], 7),
        (&["1/wal/", "floors/"], 7),
    ] {
        cluster.replace_bucket(&without(&objects, parts)).await;
        assert_eq!(cluster.repair_and_read(ids, &format!("{parts:?}")).await, lost, "{parts:?}");
    }
    cluster.replace_bucket(&without(&objects, &["1/compacted/"])).await;
    cluster.repair_and_read(ids, "no files").await;
    let kept = cluster.objects().await.into_keys().filter(|path| path.as_ref().contains("set-aside/1/"));
    assert_eq!(kept.count(), 2, "the data objects without rows");
}

#[tokio::test(start_paused = true)]
async fn compacted_segment_is_readable_after_the_open_one_is_lost() {
    let mut cluster = Cluster::with_shards(3, manual_settings()).await;
    let id = new_id();
    cluster.catalog.lock().insert(id, (1, PartitionPlacement::default()));
    cluster.shard(1).create(id, &small_segments()).await.expect("created");
    let handle = cluster.open(id).await;
    fill(&handle, 0..3).await;
    handle.roll().expect("rolled");
    cluster.shard(1).flush_memory().await.expect("flushed");
    let earlier = cluster.objects().await;
    // These write all rows of the partition again, except that of its open segment.
    handle.replace(0..3, Box::new([Ok(record(2))].into_iter())).await.expect("compacted");
    handle.trim(1).await.expect("trimmed");
    cluster.shard(1).flush_memory().await.expect("flushed");
    cluster.close().await;

    let objects = cluster.objects().await;
    let earlier_in = |folder| earlier.keys().map(Path::as_ref).filter(move |path| path.contains(folder));
    let mut lost_headers = 0;
    for file in earlier_in("1/compacted/") {
        cluster.replace_bucket(&without(&objects, &Vec::from_iter(earlier_in("1/wal/").chain([file])))).await;
        let report = cluster.damaged().await.remove(0);
        if !report.lacks_writes {
            continue;
        }
        lost_headers += 1;
        assert!(
            repair(&cluster.bucket, &report, WITH_CHECKSUMS, NO_OFFSET_SKIP)
                .await
                .expect(file)
                .expect(file)
                .is_complete
        );
        cluster.take_over(1).await;
        let handle = cluster.open(id).await;
        fill(&handle, 3..4).await;
        assert_records(&handle, 1, 2..4).await;
        cluster.close().await;
    }
    assert_eq!(lost_headers, 1);
}

#[tokio::test(start_paused = true)]
async fn repair_fences_the_owner_and_can_be_interrupted_at_each_write() {
    let (mut cluster, ids, objects) = filled_cluster().await;
    for writes in 1..=6 {
        cluster.replace_bucket(&without(&objects, &["/records/"])).await;
        cluster.take_over(1).await;
        assert_eq!(cluster.shard(1).find_missing_objects().await.expect("searched").len(), 2);
        let found = cluster.damaged().await.remove(0);
        let store = cluster.test_store.clone();
        store.delay(Duration::from_millis(10));
        let limit = store.puts.load(Ordering::SeqCst) + writes;
        let interruption = async {
            while store.puts.load(Ordering::SeqCst) < limit {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        tokio::select! {
            _ = repair(&cluster.bucket, &found, WITHOUT_CHECKSUMS, NO_OFFSET_SKIP) => panic!("finished after {writes} writes"),
            () = interruption => {}
        }
        assert!(cluster.shard(1).prove_ownership().await.is_err());
        let opened = Shard::open(&cluster.bucket, 1, None, environment(manual_settings())).await;
        assert!(
            matches!(&opened, Err(StoreError::Corrupt(reason)) if reason.contains("repair")),
            "{writes}: {:?}",
            opened.err()
        );
        assert!(cluster.damaged().await[0].objects.values().any(|fault| *fault == Fault::RepairUnfinished));
        assert_eq!(cluster.repair_and_read(ids, "interrupted").await, 2);
    }
}

#[tokio::test(start_paused = true)]
async fn repair_loses_nothing_that_the_owner_has_in_memory() {
    let (mut cluster, ids, objects) = filled_cluster().await;
    cluster.take_over(1).await;
    for path in objects.keys().filter(|path| path.as_ref().contains("1/wal/")) {
        cluster.bucket.store.delete(path).await.expect("deleted");
    }
    cluster.shard(1).save_memory().await.expect("saved");
    cluster.close().await;
    assert_eq!(cluster.repair_and_read(ids, "saved").await, 0);
}

#[tokio::test(start_paused = true)]
async fn partitions_skip_offsets_once_after_a_repair_with_lost_writes() {
    let (mut cluster, [id, _], objects) = filled_cluster().await;
    for (lost_folders, is_spared, end) in [
        (&["1/wal/", "floors/"][..], false, 7 + SKIPPED_OFFSETS),
        (&["1/wal/", "floors/"], true, 7),
        (&["shards/1/"], false, SKIPPED_OFFSETS),
        (&["1/records/"], false, END),
    ] {
        cluster.replace_bucket(&without(&objects, lost_folders)).await;
        let mut skip = OffsetSkip::default();
        skip.created_partitions.push(CreatedPartition::new(id, NEVER_MOVED));
        if is_spared {
            skip.spared_topics.insert(id.topic);
        }
        let report = cluster.damaged().await.remove(0);
        assert!(
            repair(&cluster.bucket, &report, WITH_CHECKSUMS, Some(&skip))
                .await
                .expect("run")
                .expect("damaged")
                .is_complete
        );

        for _opening in 0..2 {
            cluster.take_over(1).await;
            let (_, log) = cluster.open_with(id, small_segments()).await.expect("opened");
            assert_eq!(log.end, end, "{lost_folders:?}");
            cluster.close().await;
        }
        assert!(cluster.damaged().await.is_empty(), "{lost_folders:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn moved_partition_skips_offsets_also_if_both_of_its_shards_are_lost() {
    let (mut cluster, [_, id], objects) = filled_cluster().await;
    let (shard, placement) = cluster.catalog.lock()[&id];
    for (lost_folders, end) in
        [(&["shards/2/"][..], 9 + SKIPPED_OFFSETS), (&["shards/1/", "shards/2/"], SKIPPED_OFFSETS)]
    {
        cluster.replace_bucket(&without(&objects, lost_folders)).await;
        cluster.catalog.lock().insert(id, (shard, placement));
        for report in cluster.damaged().await {
            let mut skip = OffsetSkip::default();
            if report.shard == shard {
                skip.created_partitions.push(CreatedPartition::new(id, placement.last_move));
            }
            repair(&cluster.bucket, &report, WITH_CHECKSUMS, Some(&skip)).await.expect("run").expect("damaged");
        }

        for number in 1..3 {
            cluster.take_over(number).await;
        }
        let (handle, log) = cluster.open_with(id, small_segments()).await.expect("opened");
        assert_eq!(log.end, end, "{lost_folders:?}");
        fill(&handle, end..end + 1).await;

        _ = cluster.move_to(id, 1).await;
        assert_records(&cluster.open(id).await, end, [end]).await;
        cluster.close().await;
        assert!(cluster.damaged().await.is_empty(), "{lost_folders:?}");
    }
}
