//! Copies over HTTP: through the emulators of all clouds, over a slow link, and at real sizes beside a floor.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use futures_util::{StreamExt, TryStreamExt, stream};
use lockgate_bucket::Bucket;
use lockgate_harness::arguments::{Brokers, ByteCount};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::emulator::Emulator;
use lockgate_harness::guide::Prompt;
use lockgate_harness::step;
use lockgate_log::store::conformance::batch;
use lockgate_store_bucket::testing::write_sample_point;
use lockgate_tools::bench::store::{DataObjects, Delays, MeteredStore, ObjectKind};
use object_store::memory::InMemory;
use object_store::{ObjectStore, ObjectStoreExt};

use super::{options, prompt_of, restored};

const SMALL_OBJECT_BYTES: usize = 460 << 10;

pub(super) fn new_store() -> Result<MeteredStore> {
    MeteredStore::start(Delays::S3, DataObjects::Keep)
}

/// Each prefix gets a bucket of its own, as a backup needs one. The store keeps all buckets' objects together.
pub(super) fn url(store: &MeteredStore, prefix: &str) -> String {
    format!("s3://{prefix}/{prefix}?region=us-east-1&endpoint=http://{}", store.address())
}

/// A prompt that also has the keys of the stores.
pub(super) fn prompt_with_store(cluster: &Cluster) -> Result<Prompt> {
    let mut prompt = prompt_of(cluster)?;
    for (name, value) in MeteredStore::environment() {
        prompt.setup += &format!(" {name}={value}");
    }
    Ok(prompt)
}

/// A store with a point below `cluster/`.
fn store_with_point(objects: u32, object_bytes: impl Into<ByteCount>, file_bytes: &[usize]) -> Result<MeteredStore> {
    let ByteCount(object_bytes) = object_bytes.into();
    let store = new_store()?;
    let memory =
        Bucket { store: Arc::new(InMemory::new()), prefix: "cluster".into(), url: String::new(), local: false };
    tokio::runtime::Runtime::new()?.block_on(async {
        write_sample_point(&memory, objects, &batch(0, 1, 0, object_bytes), file_bytes).await?;
        let mut listing = memory.store.list(None);
        while let Some(meta) = listing.try_next().await? {
            store.insert(meta.location.as_ref(), memory.store.get(&meta.location).await?.bytes().await?);
        }
        Ok(store)
    })
}

/// Runs `lockgate backup copy`, prints its time and memory, and returns the time (seconds) and the memory (MiB).
fn copy(from: &MeteredStore, to: &MeteredStore) -> Result<(f64, f64)> {
    let exports = MeteredStore::environment().into_iter().map(|(name, value)| format!("export {name}={value}\n"));
    let measure = "import resource, subprocess, sys; subprocess.run(sys.argv[1:], check=True); \
                   print(resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss)";
    let command =
        format!("lockgate backup copy --from '{}' --to '{}' --keep 7", url(from, "cluster"), url(to, "backup"));
    let began = Instant::now();
    let output = Prompt::new(exports.collect())?.run(&format!("python3 -c '{measure}' {command} 2>&1"))?;
    let seconds = began.elapsed().as_secs_f64();
    let (text, kib) = output.trim().rsplit_once('\n').context("no output")?;
    let mib = kib.parse::<f64>()? / 1024.0;
    println!("{text}\n{seconds:.1} s, {mib:.0} MiB");
    Ok((seconds, mib))
}

#[test]
fn store_copies_by_itself_and_the_result_is_read() -> Result<()> {
    let store = store_with_point(3, SMALL_OBJECT_BYTES, &[9 << 20])?;
    copy(&store, &store)?;
    let traffic = store.counts().total();
    ensure!(traffic.written_bytes < 1 << 16 && traffic.read_bytes > 10 << 20, "{traffic:?}");
    Ok(())
}

#[test]
fn restore_reads_only_the_objects_without_a_matching_checksum() -> Result<()> {
    const BYTES: u64 = 20 * 900_000;
    let cluster = Cluster::of_folder(Brokers(1), |_| options(&["shards = 1"]))?;
    let store = new_store()?;
    let prompt = prompt_with_store(&cluster)?;
    let first = url(&store, "first");
    let backup = url(&store, "backup");
    let restore = |to: &str| format!("lockgate backup restore --from '{backup}' --to '{}'", url(&store, to));
    let bytes_read_by = |command: &str| {
        let before = store.counts();
        prompt.run(command).map(|_| store.counts().since(&before).total().read_bytes)
    };
    let announced_bytes = || -> Result<u64> {
        Ok(prompt.run(&format!("{} --dry-run --json | jq -j .bytes_to_read", restore("none")))?.parse()?)
    };
    prompt.run(&format!(
        "lockgate topic create large; printf '%0900000d\n' $(seq 20) | lockgate produce large
        lockgate backup create; lockgate backup copy --to '{first}'"
    ))?;

    step("a backup reads each object once, and merges many lists of checksums");
    let copy = format!("lockgate backup copy --from '{first}' --to '{backup}' --keep 1");
    let read = bytes_read_by(&copy)?;
    ensure!((BYTES..BYTES + BYTES / 10).contains(&read), "{read}");
    let (object, mut content) = store.last_object("backup/private/backup/clusters/")?;
    let (shard, _) = object.split_once("/records/").context("no data object")?;
    for number in 0..40 {
        store.insert(&format!("{shard}/checksums/z{number}"), "a list that is corrupt".into());
    }
    prompt.run(&copy)?;
    ensure!(store.last_object(&format!("{shard}/checksums/z")).is_err());

    step("a restore reads next to nothing");
    ensure!(announced_bytes()? < BYTES / 100);
    let read = bytes_read_by(&restore("new"))?;
    ensure!(read < BYTES / 100, "{read}");
    prompt.run(&format!("lockgate --cluster '{}' cluster check --direct", url(&store, "new")))?;

    step("an object that has changed is read");
    content[1_000] ^= 1;
    store.insert(&object, content.clone().into());
    ensure!(announced_bytes()? >= content.len() as u64);
    prompt.fails(&restore("damaged"), "corrupt")?;

    step("a store that refuses to copy says why");
    store.refuse_copies();
    let other = url(&store, "other");
    prompt
        .prints(&format!("lockgate backup copy --from '{first}' --to '{other}' 2>&1"), "machine: AccessDenied")
        .map(drop)
}

#[test]
#[ignore = "make test-backups"]
fn point_travels_through_all_clouds() -> Result<()> {
    let cluster = Cluster::of_folder(Brokers(1), |_| options(&[]))?;
    let s3 = lockgate_harness::bucket::Bucket::start()?;
    let azure = Emulator::of_azure(Ipv4Addr::LOCALHOST)?;
    let google = Emulator::of_google(Ipv4Addr::LOCALHOST)?;

    let mut prompt = prompt_of(&cluster)?;
    prompt.setup += &format!(" AWS_ACCESS_KEY_ID=test AWS_SECRET_ACCESS_KEY=test {}", azure.login);
    // Google's login is for reading only: without an account, a write asks the metadata service for a token.
    let account = r#"{"private_key": "", "private_key_id": "", "client_email": "", "disable_oauth": true}"#;
    prompt.setup += &format!(" GOOGLE_SERVICE_ACCOUNT_KEY='{account}'");
    prompt.setup += " GCE_METADATA_HOST=127.0.0.1:1 GCE_METADATA_IP=127.0.0.1:1";

    step("write records and a point");
    let content = "lockgate consume orders -b -e | cksum";
    prompt.run(&format!(
        "curl --fail --request PUT http://{}/second; lockgate topic create orders --partitions 1
        seq 1000 | lockgate produce orders; printf '%0900000d\n' 1 2 3 | lockgate produce orders; lockgate backup create",
        s3.address()
    ))?;

    step("copy the point from store to store");
    let in_s3 = format!("s3://lockgate/tests?region=us-east-1&endpoint=http://{}", s3.address());
    let mut from = format!("file://{}", cluster.bucket().display());
    for first in [&in_s3, &azure.url, &google.url] {
        // Only S3's emulator has a second bucket. The others copy by themselves in the restore.
        let mut targets = vec![first.clone(), first.replace("s3://lockgate", "s3://second")];
        targets.dedup();
        for to in targets {
            prompt.run(&format!("lockgate backup copy --from '{from}' --to '{to}' --keep 1"))?;
            prompt.prints(&format!("lockgate backup verify --from '{to}' --checksums"), "complete")?;
            from = to;
        }
        let new = first.replace("/tests", "/restored");
        prompt.run(&format!(
            "lockgate backup restore --from '{from}' --to '{new}'
            lockgate --cluster '{new}' cluster check --direct"
        ))?;
    }

    step("restore it from the last store");
    let new = restored(&prompt, &format!("lockgate backup restore --from '{from}' --to $NEW"), &options(&[]))?;
    ensure!(prompt_of(&new)?.run(content)? == prompt.run(content)?);
    Ok(())
}

#[test]
#[ignore = "make test-backups"]
fn slow_link_carries_each_byte_once() -> Result<()> {
    // The largest file alone needs longer than a request may take.
    let from = store_with_point(100, SMALL_OBJECT_BYTES, &[200 << 20, 30 << 20, 30 << 20])?;
    let to = new_store()?;
    from.limit_link(5 << 20);
    to.limit_link(5 << 20);
    copy(&from, &to)?;
    let read = from.counts().total().read_bytes >> 20;
    let written = to.counts().total().written_bytes >> 20;
    println!("{read} MiB read, {written} MiB written");
    ensure!(read < 330 && written < 330);
    Ok(())
}

#[test]
#[ignore = "make test-backups"]
fn second_copy_lists_each_side_once_in_little_memory() -> Result<()> {
    let mut memory = Vec::new();
    for objects in [100_000, 1_000_000] {
        let store = store_with_point(objects, ByteCount(1), &[])?;
        // This is the backup that a first copy leaves.
        store.copy_prefix("cluster/shards/", "backup/private/backup/clusters/00000000/shards/");
        let (key, json) = store.last_object("cluster/private/points/")?;
        let verified = String::from_utf8(json)?.replace("\"is_verified\":false", "\"is_verified\":true");
        store.insert(&key.replace("cluster/private", "backup/private/backup"), verified.into());

        memory.push(copy(&store, &store)?.1);
        let counts = store.counts();
        println!("{objects} objects:\n{counts}");
        let records = counts[ObjectKind::Records];
        ensure!(records.lists == u64::from(2 * objects / 1_000) && records.gets + records.deleted_objects == 0);
    }

    ensure!(memory[1] < 1.5 * memory[0], "{memory:?}");
    Ok(())
}

/// Reads, writes and reads back all objects in ranges of 8 MiB, with as many bytes in transfer as the command has.
async fn floor_seconds(from: &MeteredStore, to: &MeteredStore, transfers: usize) -> Result<f64> {
    const RANGE_BYTES: u64 = 8 << 20;
    let source = from.client()?;
    let target = to.client()?;
    let began = Instant::now();
    let mut ranges = Vec::new();
    for meta in source.list(None).try_collect::<Vec<_>>().await? {
        for start in (0..meta.size).step_by(RANGE_BYTES as usize) {
            ranges.push((meta.location.clone(), start..meta.size.min(start + RANGE_BYTES)));
        }
    }
    let copies = stream::iter(ranges).map(|(path, range)| {
        let source = source.clone();
        let target = target.clone();
        tokio::spawn(async move {
            let copy = path.clone().join(range.start.to_string());
            target.put(&copy, source.get_range(&path, range).await?.into()).await?;
            target.get(&copy).await?.bytes().await.map(drop)
        })
    });
    for copied in copies.buffer_unordered(transfers).collect::<Vec<_>>().await {
        copied??;
    }
    Ok(began.elapsed().as_secs_f64())
}

#[test]
#[ignore = "make test-backups"]
fn copy_keeps_up_with_the_floor() -> Result<()> {
    for (objects, files) in [(20_000, vec![]), (0, vec![512 << 20; 8])] {
        let from = store_with_point(objects, SMALL_OBJECT_BYTES, &files)?;
        let transfers = if files.is_empty() { 128 } else { 16 };
        let floor = tokio::runtime::Runtime::new()?.block_on(floor_seconds(&from, &new_store()?, transfers))?;
        let (between, _) = copy(&from, &new_store()?)?;
        let (within, _) = copy(&from, &from)?;
        println!(
            "floor {floor:.1} s; {:.2} of its speed between stores, {:.2} within one",
            floor / between,
            floor / within
        );
        ensure!(floor / between > 0.5, "far below the floor's speed");
    }
    Ok(())
}
