//! A cluster without its bucket, and the removal of files from the bucket.

use std::collections::HashMap;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use lockgate_client::admin::{AlterMode, Alteration, ConfigChange, ConfigResource};
use lockgate_harness::arguments::{BrokerIndex, Brokers, PartitionIndex, Partitions, RecordCount};
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::kcat::{Kcat, KcatRecord};
use lockgate_harness::moves::move_and_wait;
use lockgate_harness::operator::Operator;
use lockgate_harness::sequence::{SequenceProducer, each_once};
use lockgate_harness::store_proxy::{Faults, StoreOutage};
use lockgate_harness::{step, until};

const TOPIC: &str = "orders";
/// Time limit for detecting an outage and for recovering from it, on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(90);
/// Limit of a broker's resident memory (bytes). It is far more than an idle broker needs.
const MAX_MEMORY: u64 = 256 << 20;
const FILL_RECORDS: usize = 24_000;

/// Waits until `/readyz` has this status and text.
fn until_readyz_is(broker: &Broker, wanted: u16, reason: &str) -> Result<()> {
    let answered = until(TIMEOUT, &format!("/readyz answers {wanted} {reason:?}"), || {
        // Every request leaves a socket in TIME_WAIT for a minute.
        std::thread::sleep(Duration::from_millis(50));
        broker.health("/readyz").is_ok_and(|(status, why)| status == wanted && why.contains(reason)).then_some(())
    });
    answered.with_context(|| broker.log_tail())
}

#[test]
fn cluster_reports_missing_bucket_and_recovers() -> Result<()> {
    let mut cluster = Cluster::start_on_store(Brokers(2), &Options::default())?;
    cluster.settled()?;
    Operator::of(&cluster.brokers[0])?.create_topic(TOPIC, Partitions(4), &[])?;
    let kcat = cluster.kcat(&cluster.bootstrap())?;
    let flow = SequenceProducer::start(&kcat, TOPIC)?;
    Operator::of(&cluster.brokers[0])?.await_new_records(TOPIC, RecordCount(200))?;

    let set = |faults: Faults| {
        for proxy in &cluster.proxies {
            proxy.set(faults.clone());
        }
    };
    for (proxy, cut) in cluster.proxies.iter().zip([StoreOutage::Refuse, StoreOutage::Swallow]) {
        proxy.set(Faults { cut: Some(cut), ..Faults::default() });
    }
    for broker in &cluster.brokers {
        until_readyz_is(broker, 503, "the bucket does not answer")?;
        // Health checks that replace instances must not replace these brokers.
        ensure!(broker.health("/healthz")?.0 == 200, "a broker without its bucket must stay healthy");
    }

    set(Faults { refuses_writes: true, ..Faults::default() });
    // This broker still has unflushed records from the time when its requests failed.
    until_readyz_is(&cluster.brokers[1], 503, "writes to the bucket are slow or failing")?;
    // The broker has to stay unready for the whole outage, also after it has discarded what it could not write.
    std::thread::sleep(Duration::from_secs(30));
    let (status, why) = cluster.brokers[1].health("/readyz")?;
    ensure!(status == 503, "/readyz answers {status} {why:?}");

    set(Faults::default());
    for broker in &cluster.brokers {
        until_readyz_is(broker, 200, "")?;
        let resident = broker.usage()?.resident_bytes;
        ensure!(resident < MAX_MEMORY, "{resident} bytes in memory");
    }
    ensure!(cluster.is_running(), "a broker exited");
    let count = flow.finish()?;
    each_once(&kcat.read(TOPIC)?, count)
}

/// A cloud may grant a new permission for the first requests of a broker, and still deny later ones.
#[test]
fn running_brokers_outlast_a_permission_that_has_not_applied_everywhere() -> Result<()> {
    let mut cluster = Cluster::start_on_store(Brokers(2), &Options::default())?;
    cluster.settled()?;
    let operator = Operator::of(&cluster.brokers[0])?;
    operator.create_topic(TOPIC, Partitions(4), &[])?;
    let kcat = cluster.kcat(&cluster.bootstrap())?;
    let flow = SequenceProducer::start(&kcat, TOPIC)?;
    operator.await_new_records(TOPIC, RecordCount(200))?;

    step("deny a part of the requests");
    for proxy in &cluster.proxies {
        proxy.set(Faults { denied: 0.2, ..Faults::default() });
    }
    operator.await_new_records(TOPIC, RecordCount(2_000)).with_context(|| cluster.log_tails())?;

    step("deny all requests");
    for proxy in &cluster.proxies {
        proxy.set(Faults { denied: 1.0, ..Faults::default() });
    }
    for broker in &cluster.brokers {
        until_readyz_is(broker, 503, "bucket")?;
        ensure!(broker.health("/healthz")?.0 == 200, "a broker that waits for its permission must stay healthy");
    }

    step("allow all requests");
    for proxy in &cluster.proxies {
        proxy.set(Faults::default());
    }
    for broker in &cluster.brokers {
        until_readyz_is(broker, 200, "")?;
    }
    ensure!(cluster.is_running(), "a broker exited");
    for broker in &cluster.brokers {
        ensure!(!broker.log_text().contains("damaged"), "a denial was taken for damage: {}", broker.log_tail());
    }
    let count = flow.finish()?;
    each_once(&kcat.read(TOPIC)?, count)
}

#[test]
#[ignore = "eleven minutes: make test-long"]
fn ten_minutes_without_bucket_do_not_restart_brokers() -> Result<()> {
    const OUTAGE: Duration = Duration::from_secs(600);
    let mut cluster = Cluster::start_on_store(Brokers(3), &Options::default())?;
    cluster.settled()?;
    Operator::of(&cluster.brokers[0])?.create_topic(TOPIC, Partitions(12), &[])?;

    let kcat = cluster.kcat(&cluster.bootstrap())?;
    let flow = SequenceProducer::start(&kcat, TOPIC)?;
    Operator::of(&cluster.brokers[0])?.await_new_records(TOPIC, RecordCount(200))?;

    step("cut off the bucket");
    for (proxy, cut) in cluster.proxies.iter().zip([StoreOutage::Refuse, StoreOutage::Swallow, StoreOutage::Refuse]) {
        proxy.set(Faults { cut: Some(cut), ..Faults::default() });
    }
    let end = Instant::now() + OUTAGE;
    while Instant::now() < end {
        for broker in &cluster.brokers {
            let (status, why) = broker.health("/healthz")?;
            ensure!(status == 200, "a broker would be replaced: {status} {why:?}");
        }
        std::thread::sleep(Duration::from_secs(5));
    }
    let resident =
        cluster.brokers.iter().map(|broker| Ok(broker.usage()?.resident_bytes)).collect::<Result<Vec<_>>>()?;

    step("restore the bucket");
    for proxy in &cluster.proxies {
        proxy.set(Faults::default());
    }
    let back = Instant::now();
    cluster.brokers.iter().try_for_each(|broker| until_readyz_is(broker, 200, ""))?;
    println!("ready after {:.0} s; {resident:?} bytes in memory before", back.elapsed().as_secs_f64());

    ensure!(resident.iter().all(|bytes| *bytes < MAX_MEMORY), "{resident:?} bytes in memory");
    ensure!(cluster.is_running(), "a broker exited");
    let count = flow.finish()?;
    each_once(&kcat.read(TOPIC)?, count)
}

#[test]
fn refused_deletions_are_logged_and_counted() -> Result<()> {
    let options = Options { cluster: vec!["garbage_age_ms = 1000".to_owned()], ..Options::default() };
    let mut cluster = Cluster::start_on_store(Brokers(1), &options)?;
    Operator::of(&cluster.brokers[0])?.create_topic(TOPIC, Partitions(1), &[("min.insync.replicas", "2")])?;

    cluster.proxies[0].set(Faults { refuses_deletes: true, ..Faults::default() });
    let broker = &mut cluster.brokers[0];
    broker.stop()?;
    broker.start_again()?;

    for message in ["bucket refuses deletions", "slatedb: error deleting"] {
        until(TIMEOUT, message, || broker.log_text().contains(message).then_some(()))
            .with_context(|| broker.log_tail())?;
    }
    until_readyz_is(broker, 200, "")?;

    let metrics = broker.metrics()?;
    let failed =
        metrics.lines().find_map(|line| line.strip_prefix("lockgate_bucket_failed_requests_total{kind=\"delete\"} "));
    ensure!(failed.is_some_and(|count| count != "0"), "{metrics}");

    // The cluster still has the default with which it was created.
    let operator = Operator::of(broker)?;
    let described =
        operator.wait(operator.admin().describe_configs(&[ConfigResource::Topic(TOPIC.to_owned())]))?.remove(0).1?;
    ensure!(described.iter().any(|entry| entry.name == "min.insync.replicas" && entry.has_value("1")), "{described:?}");
    Ok(())
}

#[test]
fn space_of_deleted_topic_is_freed() -> Result<()> {
    let cluster = Cluster::start(
        Brokers(2),
        &Options { cluster: vec!["garbage_age_ms = 2000".to_owned()], ..Options::default() },
    )?;
    let shards = cluster.bucket().join("shards");
    // An owner fences the previous one with an empty file in the write-ahead log.
    let mut fences = files_below(&shards, "wal")?;
    fences.retain(|file| file.metadata().is_ok_and(|file| file.len() == 0));
    ensure!(!fences.is_empty(), "there is no shard");

    let operator = Operator::of(&cluster.brokers[0])?;
    // Records with similar retention times share files, which are deleted when all their records have expired.
    operator.create_topic(TOPIC, Partitions(4), &[("retention.ms", "3600000")])?;
    operator.create_topic("kept", Partitions(4), &[])?;

    let kcat = cluster.kcat(&cluster.bootstrap())?;
    kcat.produce("kept", PartitionIndex(0), "none", "key:what stays\n")?;
    let full = fill(&kcat, &shards)?;
    move_half(&cluster, &kcat)?;

    // Plants orphaned files, which no manifest references. SlateDB deletes them only in a shard that has merged files.
    let written = until(TIMEOUT, "a file is written", || {
        let files = files_below(&shards, "compacted").ok()?;
        std::fs::read(files.into_iter().find(|file| !file.starts_with(shards.join("0")))?).ok()
    })?;

    let mut orphans = Vec::new();
    for shard in (1..).map(|number| shards.join(number.to_string())).take_while(|shard| shard.exists()) {
        let orphan = shard.join("compacted/01ARZ3NDEKTSV4RRFFQ69G5FAV.sst");
        std::fs::create_dir_all(shard.join("compacted"))?;
        std::fs::write(&orphan, &written)?;
        orphans.push(orphan);
    }

    operator.purge_topic(TOPIC)?;
    until_empty(&kcat, &shards, full)?;
    until(TIMEOUT, "an orphaned file is deleted", || orphans.iter().any(|orphan| !orphan.exists()).then_some(()))?;
    ensure!(fences.iter().all(|fence| fence.exists()), "earlier owners could write again");
    let kept = kcat.read("kept")?;
    ensure!(kept.iter().any(|record| record.value() == "what stays"), "{kept:?}");
    Ok(())
}

#[test]
fn space_of_expired_records_is_freed() -> Result<()> {
    let cluster = Cluster::start(
        Brokers(2),
        &Options {
            top: vec!["maintenance_interval_ms = 500".to_owned()],
            cluster: vec!["garbage_age_ms = 2000".to_owned()],
            ..Options::default()
        },
    )?;

    let operator = Operator::of(&cluster.brokers[0])?;
    operator.create_topic(TOPIC, Partitions(4), &[("retention.ms", "3600000")])?;
    operator.create_topic("kept", Partitions(4), &[])?;

    step("fill the topic and move half of it");
    let kcat = cluster.kcat(&cluster.bootstrap())?;
    let shards = cluster.bucket().join("shards");
    let full = fill(&kcat, &shards)?;
    let end = move_half(&cluster, &kcat)?;

    let set_retention = |milliseconds: &str| -> Result<()> {
        let changes = vec![("retention.ms".to_owned(), ConfigChange::Set(milliseconds.to_owned()))];
        let alteration = Alteration { resource: ConfigResource::Topic(TOPIC.to_owned()), changes };
        Ok(operator.wait(operator.admin().alter_configs(&[alteration], AlterMode::Apply))?.remove(0).1?)
    };

    step("let the records expire");
    // The retention is shortened only now, so that the records expire after the moves on a slow machine too.
    set_retention("1000")?;
    until_empty(&kcat, &shards, full)?;
    let left = kcat.read(TOPIC)?;
    ensure!(left.is_empty(), "{} expired records were not deleted", left.len());

    step("write another record");
    set_retention("3600000")?;
    kcat.produce(TOPIC, PartitionIndex(0), "none", "key:new\n")?;
    let offset = kcat.read(TOPIC)?.first().context("the unexpired record is missing")?.offset;
    ensure!(end > 0 && offset == end, "the partition ended at {end}, and its next record got offset {offset}");
    Ok(())
}

/// Writes some MB to the topic. Returns the size of all shards afterwards (bytes).
fn fill(kcat: &Kcat, shards: &Path) -> Result<u64> {
    let mut lines = tempfile::NamedTempFile::new()?;
    for _ in 0..FILL_RECORDS {
        writeln!(lines, "{}", random_line())?;
    }
    let file = lines.path().to_string_lossy();
    // The sticky partitioner may leave a partition empty.
    let spread = "sticky.partitioning.linger.ms=0";
    let written = kcat.command(&["-P", "-t", TOPIC, "-X", "partitioner=random", "-X", spread, "-l", &file]).output()?;
    ensure!(written.status.success(), "{}", String::from_utf8_lossy(&written.stderr));
    let full = bytes_below(shards)?;
    ensure!(full > FILL_RECORDS as u64 * 1_000, "{full} bytes are too few for what was written");
    Ok(full)
}

/// Moves one of the topic's four partitions, and another one away and back. Their records stay where they were written.
/// Returns the end offset of the first.
fn move_half(cluster: &Cluster, kcat: &Kcat) -> Result<i64> {
    let mut connection = cluster.connect(BrokerIndex(0))?;
    for index in [0, 1, 1] {
        move_and_wait(&mut connection, &(TOPIC.to_owned(), index)).with_context(|| cluster.log_tails())?;
    }
    let read = kcat.command(&["-C", "-t", TOPIC, "-o", "beginning", "-e", "-q", "-f", "%p\\n"]).output()?;
    let partitions = String::from_utf8(read.stdout)?;
    let found = partitions.lines().count();
    ensure!(found == FILL_RECORDS, "{found} records were read after the moves");
    Ok(partitions.lines().filter(|partition| *partition == "0").count() as i64)
}

/// Waits until the shards take less than a tenth of this (bytes). Meanwhile it writes to other topics, because the last
/// file of a shard stays until the next one is written.
fn until_empty(kcat: &Kcat, shards: &Path, full: u64) -> Result<()> {
    until(TIMEOUT, "the bucket shrinks", || {
        (0..4).try_for_each(|partition| kcat.produce("kept", partition, "none", "key:goes on\n")).ok()?;
        std::thread::sleep(Duration::from_secs(1));
        bytes_below(shards).is_ok_and(|left| left < full / 10).then_some(())
    })
    .with_context(|| format!("{:?} of {full} bytes are left", bytes_below(shards)))
}

#[test]
fn compaction_in_cluster_keeps_newest_record_of_each_key() -> Result<()> {
    const KEYS: usize = 40;
    const RECORDS: usize = 16_000;
    let cluster_settings = ["garbage_age_ms = 2000", "replay_bytes = 1048576"].map(str::to_owned).to_vec();
    let mut cluster = Cluster::start(Brokers(2), &Options { cluster: cluster_settings, ..Options::default() })?;
    let configs = [("cleanup.policy", "compact"), ("min.compaction.lag.ms", "0"), ("segment.bytes", "1048576")];
    Operator::of(&cluster.brokers[0])?.create_topic(TOPIC, Partitions(1), &configs)?;

    step("write records and kill each broker");
    let kcat = cluster.kcat(&cluster.bootstrap())?;
    let mut newest = vec![String::new(); KEYS];
    for broker in &mut cluster.brokers[..2] {
        let mut lines = String::new();
        for number in 0..RECORDS / 2 {
            newest[number % KEYS] = random_line();
            lines += &format!("{}:{}\n", number % KEYS, newest[number % KEYS]);
        }
        kcat.produce(TOPIC, PartitionIndex(0), "none", &lines)?;
        broker.kill()?;
        broker.start_again()?;
    }

    let offsets = |found: &[KcatRecord]| -> Vec<_> { found.iter().map(|record| record.offset).collect() };
    let read = || {
        let found = kcat.read(TOPIC)?;
        let last: HashMap<_, _> = found.iter().map(|record| (record.key.as_deref(), record.value())).collect();
        for (key, value) in newest.iter().enumerate() {
            ensure!(last.get(&Some(&*key.to_string())) == Some(&value.as_str()), "wrong value for {key}");
        }
        ensure!(offsets(&found).is_sorted() && found.last().is_some_and(|last| last.offset as usize + 1 >= RECORDS));
        Ok(found.len())
    };

    step("wait for the compaction");
    let mut left = read()?;
    let end = Instant::now() + TIMEOUT;
    while left > RECORDS / 4 {
        ensure!(Instant::now() < end, "{left} of {RECORDS} records are left");
        std::thread::sleep(Duration::from_secs(1));
        left = read()?;
    }
    Ok(())
}

#[test]
fn shards_can_be_added_later() -> Result<()> {
    let options = Options { cluster: vec!["shards = 2".to_owned()], ..Options::default() };
    let mut cluster = Cluster::start(Brokers(2), &options)?;
    Operator::of(&cluster.brokers[0])?.create_topic(TOPIC, Partitions(4), &[])?;
    let kcat = cluster.kcat(&cluster.bootstrap())?;
    kcat.produce(TOPIC, PartitionIndex(3), "none", "key:what was there\n")?;

    step("restart with more shards");
    for broker in &mut cluster.brokers {
        broker.stop()?;
        let config = std::fs::read_to_string(broker.config_path())?.replace("shards = 2", "shards = 5");
        std::fs::write(broker.config_path(), config)?;
    }
    for broker in &mut cluster.brokers {
        broker.start_again()?;
    }
    cluster.settled()?;

    // The catalog has its own database.
    let served = |broker: &Broker| -> Result<usize> {
        let metrics = broker.metrics()?;
        let served = metrics.lines().find_map(|line| line.strip_prefix("lockgate_shards "));
        Ok(served.context("no metric")?.parse()?)
    };
    let all = served(&cluster.brokers[0])? + served(&cluster.brokers[1])?;
    ensure!(all == 6, "{all} shards are served");

    step("use the new shards");
    Operator::of(&cluster.brokers[1])?.create_topic("later", Partitions(12), &[])?;
    kcat.produce("later", PartitionIndex(11), "none", "key:new\n")?;
    ensure!(kcat.read(TOPIC)?.len() == 1 && kcat.read("later")?.len() == 1);
    Ok(())
}

/// A thousand random letters and digits, which compress badly.
fn random_line() -> String {
    use rand::RngExt;
    lockgate_seed::next_rng().sample_iter(rand::distr::Alphanumeric).take(1_000).map(char::from).collect()
}

/// The complete SlateDB files in the folders of this name. Each shard has one such folder.
fn files_below(shards: &Path, name: &str) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for shard in std::fs::read_dir(shards)? {
        let Ok(entries) = std::fs::read_dir(shard?.path().join(name)) else { continue };
        let paths = entries.flatten().map(|entry| entry.path());
        files.extend(paths.filter(|path| path.extension().is_some_and(|extension| extension == "sst")));
    }
    Ok(files)
}

/// The size of all files in a folder. Files may be deleted meanwhile.
fn bytes_below(folder: &Path) -> Result<u64> {
    let mut bytes = 0;
    for entry in std::fs::read_dir(folder)? {
        let path = entry?.path();
        bytes +=
            if path.is_dir() { bytes_below(&path).unwrap_or(0) } else { path.metadata().map_or(0, |file| file.len()) };
    }
    Ok(bytes)
}
