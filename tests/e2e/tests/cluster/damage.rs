//! Missing and corrupt objects: what brokers report, `lockgate cluster check`, and `lockgate cluster repair`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use lockgate_client::admin::{AclOperation, AclResourceType};
use lockgate_extensions::DamageReport;
use lockgate_extensions::SKIPPED_OFFSETS;
use lockgate_harness::arguments::{BrokerIndex, Brokers, ByteCount, ExitsWith, PartitionIndex, Partitions};
use lockgate_harness::broker::{Options, binary};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::command::Process;
use lockgate_harness::guide::Prompt;
use lockgate_harness::kcat::Kcat;
use lockgate_harness::moves::{move_and_wait, reassign};
use lockgate_harness::operator::Operator;
use lockgate_harness::sequence::{SequenceProducer, each_once};
use lockgate_harness::wire::Login;
use lockgate_harness::{step, until};

use super::operating::{done, refused};

const TOPIC: &str = "orders";
pub(super) const TIMEOUT: Duration = Duration::from_secs(90);

pub(super) fn start(Brokers(brokers): Brokers, settings: &[&str]) -> Result<(Cluster, Kcat)> {
    let options = Options { cluster: settings.iter().map(ToString::to_string).collect(), ..Options::default() };
    let cluster = Cluster::of_folder(brokers, |_| options.clone())?;
    cluster.settled()?;
    Operator::of(&cluster.brokers[0])?.create_topic(TOPIC, Partitions(1), &[("max.message.bytes", "2000000")])?;
    let kcat = cluster.kcat(&cluster.bootstrap())?;
    Ok((cluster, kcat))
}

/// Each call of kcat writes one record, whose value begins with `record-<offset>-`.
pub(super) fn produce(kcat: &Kcat, offsets: std::ops::Range<i64>, ByteCount(bytes): ByteCount) -> Result<()> {
    let kcat = kcat.with("message.max.bytes=2000000");
    offsets.into_iter().try_for_each(|at| {
        kcat.produce(TOPIC, PartitionIndex(0), "none", &format!("k:record-{at}-{}\n", "x".repeat(bytes)))
    })
}

pub(super) fn offsets(kcat: &Kcat) -> Result<Vec<i64>> {
    let records = kcat.read(TOPIC)?;
    ensure!(records.iter().all(|record| record.value().starts_with(&format!("record-{}-", record.offset))));
    Ok(records.iter().map(|record| record.offset).collect())
}

pub(super) fn files(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    entries.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

/// An object of a shard's folder that contains a text, and the position of the text.
pub(super) fn find(bucket: &Path, folder: &str, text: &str) -> Result<(PathBuf, usize)> {
    let is_in_folder = |path: &PathBuf| path.iter().any(|part| part == folder) && !path.to_string_lossy().contains('#');
    until(TIMEOUT, &format!("{folder}/ has {text}"), || {
        files(&bucket.join("shards")).into_iter().filter(is_in_folder).find_map(|path| {
            let at = fs::read(&path).ok()?.windows(text.len()).position(|window| window == text.as_bytes())?;
            Some((path, at))
        })
    })
}

fn flip((path, at): &(PathBuf, usize)) -> Result<()> {
    let mut bytes = fs::read(path)?;
    bytes[*at] ^= 1;
    Ok(fs::write(path, bytes)?)
}

/// Runs `lockgate cluster` with the cluster's URL.
pub(super) fn run(bucket: &Path, args: &str, ExitsWith(status): ExitsWith) -> Result<String> {
    run_at(&format!("file://{}", bucket.display()), args, status)
}

fn run_at(url: &str, args: &str, status: impl Into<ExitsWith>) -> Result<String> {
    let ExitsWith(status) = status.into();
    let login = [("AWS_ACCESS_KEY_ID", "test"), ("AWS_SECRET_ACCESS_KEY", "test")];
    let output = Command::new(binary("lockgate")?)
        .envs(login)
        .args(["--cluster", url, "cluster"])
        .args(args.split(' '))
        .output()?;
    let stdout = String::from_utf8(output.stdout)?;
    let stderr = String::from_utf8(output.stderr)?;
    ensure!(output.status.code() == Some(status), "{args} ended with {}:\n{stdout}{stderr}", output.status);
    println!("$ lockgate cluster {args}\n{stdout}{stderr}");
    Ok(stdout)
}

/// The offsets of the topic that a check reports as lost.
fn lost(bucket: &Path, args: &str) -> Result<Vec<i64>> {
    let report: DamageReport = serde_json::from_str(&run(bucket, &format!("{args} --json"), ExitsWith(1))?)?;
    let records =
        report.damaged.iter().flat_map(|shard| &shard.records).filter(|one| one.topic == TOPIC && one.state == "lost");
    Ok(records.flat_map(|one| one.first_offset..=one.last_offset.unwrap_or(one.first_offset)).collect())
}

#[derive(Clone, Copy, PartialEq)]
enum Gauge {
    AboveZero,
    Zero,
}

fn until_gauge(cluster: &Cluster, name: &str, expected: Gauge) -> Result<()> {
    let is_set = expected == Gauge::AboveZero;
    let found = until(TIMEOUT, &format!("{name} is set: {is_set}"), || {
        std::thread::sleep(Duration::from_millis(200));
        let texts: Vec<_> = cluster.brokers.iter().map(|broker| broker.metrics().ok()).collect::<Option<_>>()?;
        let mut values = texts.iter().flat_map(|text| text.lines()).filter_map(|line| line.strip_prefix(name));
        (values.any(|value| value != " 0") == is_set).then_some(())
    });
    found.with_context(|| cluster.log_tails())
}

fn stuck_consumer(kcat: &Kcat) -> Result<Process> {
    Ok(Process(kcat.command(&["-C", "-t", TOPIC, "-q", "-f", "%o\n"]).spawn()?))
}

#[test]
fn flipped_bit_in_the_wal_is_reported_and_repaired() -> Result<()> {
    step("write records");
    let (mut cluster, kcat) = start(Brokers(1), &[])?;
    let bucket = cluster.bucket();
    let operator = Operator::of(&cluster.brokers[0])?;
    for (user, operation) in [("viewer", AclOperation::Describe), ("operator", AclOperation::Alter)] {
        operator.create_user(user, "password")?;
        operator.allow(user, AclResourceType::Cluster, "kafka-cluster", &[operation])?;
    }
    produce(&kcat, 0..5, ByteCount(10))?;

    step("flip a bit and restart");
    cluster.brokers[0].kill()?;
    run(&bucket, "check", ExitsWith(0))?;
    let object = find(&bucket, "wal", "record-2-")?;
    flip(&object)?;
    cluster.brokers[0].launch()?;
    until_gauge(&cluster, "lockgate_shards_damaged", Gauge::AboveZero)?;
    ensure!(run(&bucket, "status", ExitsWith(1))?.contains("offline"));
    until(TIMEOUT, "the other shards are served", || {
        cluster.brokers[0].metrics().ok()?.contains("\nlockgate_shards 4\n").then_some(())
    })?;
    let refusals = reassign(&mut cluster.connect(BrokerIndex(0))?, &[((TOPIC.to_owned(), 0), vec![0])])?;
    ensure!(refusals.values().any(|refusal| refusal.contains("wal/")), "{refusals:?}");

    step("check and plan the repair");
    let broker = &cluster.brokers[0];
    let login = |user: &str| Login { user: user.to_owned(), password: "password".to_owned() };
    ensure!(refused(broker, &login("viewer"), &["cluster", "check"])?.contains("needs Alter"));
    ensure!(refused(broker, &login("operator"), &["cluster", "repair"])?.contains("not a super user"));
    ensure!(refused(broker, &login("operator"), &["cluster", "check"])?.contains("Damage found in 1 of"));
    let plan = run(&bucket, "repair --dry-run", ExitsWith(0))?;
    ensure!(plan.contains("partitions skip offsets") && plan.contains("come back in __consumer_offsets"));
    ensure!(lost(&bucket, "check")? == [2]);

    step("repair the shard");
    let damaged = fs::read(&object.0)?;
    run(&bucket, "repair", ExitsWith(0))?;
    ensure!(broker.log_text().lines().any(|line| line.contains("RepairShard") && line.contains("User:admin")));
    ensure!(files(&bucket.join("set-aside")).iter().any(|file| fs::read(file).is_ok_and(|kept| kept == damaged)));
    until_gauge(&cluster, "lockgate_shards_damaged", Gauge::Zero)?;

    step("produce and consume after the repair");
    let next = 5 + SKIPPED_OFFSETS;
    produce(&kcat, next..next + 1, ByteCount(10))?;
    ensure!(offsets(&kcat)? == [0, 1, 3, 4, next]);
    ensure!(
        done(broker, &["consume", TOPIC, "--from-beginning", "--max-messages", "5"])?
            .contains(&format!("record-{next}-"))
    );
    run(&bucket, "check --checksums", ExitsWith(0)).map(drop)
}

#[test]
fn missing_data_object_is_noticed_and_repaired_while_producers_write() -> Result<()> {
    let (cluster, kcat) = start(Brokers(3), &["garbage_age_ms = 1000"])?;
    let bucket = cluster.bucket();
    produce(&kcat, 0..4, ByteCount(1_100_000))?;
    move_and_wait(&mut cluster.connect(BrokerIndex(0))?, &(TOPIC.to_owned(), 0))?;
    Operator::of(&cluster.brokers[0])?.create_topic("others", Partitions(8), &[])?;
    let flow = SequenceProducer::start(&kcat, "others")?;
    run(&bucket, "check --checksums", ExitsWith(0))?;

    step("delete one object and damage another");
    fs::remove_file(find(&bucket, "records", "record-1-")?.0)?;
    flip(&find(&bucket, "records", "record-3-")?)?;
    ensure!(lost(&bucket, "check --quick")? == [1] && lost(&bucket, "check")? == [1, 3]);
    // The second look at the damage makes the check last long enough for a line of progress.
    let check = format!("lockgate --cluster file://{} cluster check --direct", bucket.display());
    Prompt::new(String::new())?.fails(&check, "Checked ")?;

    step("check the alerts and the status");
    until_gauge(&cluster, "lockgate_bucket_missing_objects", Gauge::AboveZero)?;
    let _consumer = stuck_consumer(&kcat)?;
    until_gauge(&cluster, "lockgate_partitions_unreadable", Gauge::AboveZero)?;
    let status = run(&bucket, "status", ExitsWith(1))?;
    ensure!(status.contains("missing objects") && status.contains("unreadable partitions"));

    run(&bucket, "repair", ExitsWith(0))?;
    ensure!(offsets(&kcat)? == [0, 2]);
    until_gauge(&cluster, "lockgate_bucket_missing_objects", Gauge::Zero)?;
    until_gauge(&cluster, "lockgate_partitions_unreadable", Gauge::Zero)?;
    let count = flow.finish()?;
    each_once(&kcat.read("others")?, count)
}

#[test]
#[ignore = "a minute: make test-damage"]
fn flipped_bit_in_an_l0_file_costs_one_block_and_merges_resume() -> Result<()> {
    let (cluster, kcat) = start(Brokers(1), &["garbage_age_ms = 2000"])?;
    let bucket = cluster.bucket();
    produce(&kcat, 0..3, ByteCount(10_000))?;

    step("damage a file");
    flip(&find(&bucket, "compacted", "record-1-")?)?;
    Operator::of(&cluster.brokers[0])?.create_topic("others", Partitions(8), &[])?;
    let flow = SequenceProducer::start(&kcat, "others")?;

    until_gauge(&cluster, "lockgate_merges_failing", Gauge::AboveZero)?;
    ensure!(run(&bucket, "status", ExitsWith(1))?.contains("failing merges") && lost(&bucket, "check")? == [1]);

    step("repair it");
    run(&bucket, "repair", ExitsWith(0))?;
    until_gauge(&cluster, "lockgate_merges_failing", Gauge::Zero)?;
    let (file, _) = find(&bucket, "compacted", "secord-1-")?;
    until(TIMEOUT, "the damaged file is collected", || (!file.exists()).then_some(()))?;

    ensure!(offsets(&kcat)? == [0, 2]);
    let count = flow.finish()?;
    each_once(&kcat.read("others")?, count)?;
    run(&bucket, "check", ExitsWith(0)).map(drop)
}

#[test]
#[ignore = "a minute: make test-damage"]
fn catalog_is_repaired_without_a_login_and_a_copy_without_its_original() -> Result<()> {
    step("write records");
    let (mut cluster, kcat) = start(Brokers(1), &[])?;
    let bucket = cluster.bucket();
    let operator = Operator::of(&cluster.brokers[0])?;
    operator.create_topic("forgotten", Partitions(1), &[])?;
    operator.create_topic("later", Partitions(1), &[])?;
    produce(&kcat, 0..3, ByteCount(10))?;

    step("damage and repair a copy of the bucket");
    let folder = tempfile::tempdir()?;
    let copy = folder.path().join("copy");
    cluster.brokers[0].pause()?;
    ensure!(Command::new("cp").arg("-a").args([&bucket, &copy]).status()?.success());
    cluster.brokers[0].resume()?;
    run(&copy, "check", ExitsWith(0))?;
    fs::remove_file(find(&copy, "wal", "record-1-")?.0)?;
    ensure!(lost(&copy, "check")? == [1]);
    run(&copy, "repair", ExitsWith(0))?;
    ensure!(copy.join("set-aside").exists() && !bucket.join("set-aside").exists());

    step("damage the catalog");
    cluster.brokers[0].kill()?;
    fs::remove_file(find(&bucket, "wal", "forgotten")?.0)?;
    cluster.brokers[0].launch()?;
    until_gauge(&cluster, "lockgate_shards_damaged", Gauge::AboveZero)?;
    let (status, why) = cluster.brokers[0].health("/readyz")?;
    ensure!(status == 503 && why.contains("catalog's shard is damaged") && why.contains("wal/"), "{why}");

    step("repair the catalog");
    ensure!(run(&bucket, "repair --dry-run", ExitsWith(0))?.contains("Older values come back in the catalog"));
    run(&bucket, "repair --direct", ExitsWith(0))?;
    ensure!(fs::read_to_string(&files(&bucket.join("logs/audit"))[0])?.contains("RepairShard"));
    cluster.brokers[0].wait_ready()?;
    let topics = done(&cluster.brokers[0], &["topic", "list"])?;
    ensure!(topics.contains("later") && !topics.contains("forgotten") && offsets(&kcat)? == [0, 1, 2], "{topics}");
    Ok(())
}

#[test]
#[ignore = "a minute: make test-damage"]
fn healthy_cluster_is_not_reported_during_writes_moves_deletions_and_restarts() -> Result<()> {
    let options = Options { cluster: vec!["garbage_age_ms = 1000".to_owned()], ..Options::default() };
    let mut cluster = Cluster::start(Brokers(3), &options)?;
    cluster.settled()?;
    let operator = Operator::of(&cluster.brokers[0])?;
    let kcat = cluster.kcat(&cluster.bootstrap())?;

    operator.create_topic(TOPIC, Partitions(1), &[("max.message.bytes", "2000000")])?;
    operator.create_topic("others", Partitions(8), &[])?;
    operator.create_topic("compacted", Partitions(1), &[("cleanup.policy", "compact"), ("segment.ms", "100")])?;
    let flow = SequenceProducer::start(&kcat, "others")?;
    let mut connection = cluster.connect(BrokerIndex(0))?;

    let [first, _, last] = &mut cluster.brokers[..] else { anyhow::bail!("three brokers") };
    let mut load = || -> Result<()> {
        for round in 0..8 {
            operator.create_topic("short", Partitions(1), &[])?;
            produce(&kcat, 2 * round..2 * round + 2, ByteCount(1_100_000))?;
            for topic in ["compacted", "short"] {
                kcat.produce(topic, PartitionIndex(0), "none", "a:1\nb:2\n")?;
            }
            for topic in [TOPIC, "compacted", "short"] {
                move_and_wait(&mut connection, &(topic.to_owned(), 0))?;
            }
            done(first, &["topic", "delete-records", TOPIC, "-yp0", "--before-offset", &(2 * round + 1).to_string()])?;
            done(first, &["topic", "delete", "-y", "short"])?;
        }
        last.kill()?;
        last.start_again().map(drop)
    };

    std::thread::scope(|scope| {
        let load = scope.spawn(&mut load);
        let mut checks = 0;
        while !load.is_finished() {
            done(first, &["cluster", "check", "--checksums"])?;
            checks += 1;
        }
        println!("{checks} checks");
        load.join().expect("no panic")
    })?;

    flow.finish()?;
    ensure!(
        cluster.brokers.iter().all(|broker| !broker.log_text().contains("objects missing")),
        "{}",
        cluster.log_tails()
    );
    Ok(())
}

#[test]
#[ignore = "a minute: make test-damage"]
fn shard_opens_by_itself_when_its_object_is_restored() -> Result<()> {
    let (mut cluster, kcat) = start(Brokers(1), &[])?;
    produce(&kcat, 0..3, ByteCount(10))?;

    step("damage an object of the write-ahead log");
    cluster.brokers[0].kill()?;
    let object = find(&cluster.bucket(), "wal", "record-1-")?;
    flip(&object)?;
    cluster.brokers[0].start_again()?;
    until_gauge(&cluster, "lockgate_shards_damaged", Gauge::AboveZero)?;
    ensure!(cluster.brokers[0].health("/readyz")?.0 == 200);

    step("restore the object");
    flip(&object)?;
    until_gauge(&cluster, "lockgate_shards_damaged", Gauge::Zero)?;
    ensure!(offsets(&kcat)? == [0, 1, 2]);
    Ok(())
}

#[test]
#[ignore = "a minute: make test-damage"]
fn operator_without_rights_on_the_shards_repairs_a_manifest_on_s3() -> Result<()> {
    let mut cluster = Cluster::start_on_store(Brokers(1), &Options::default())?;
    Operator::of(&cluster.brokers[0])?.create_topic(TOPIC, Partitions(1), &[])?;
    let kcat = cluster.kcat(&cluster.bootstrap())?;
    produce(&kcat, 0..3, ByteCount(10))?;

    step("damage the manifests");
    cluster.brokers[0].stop()?;
    for shard in 1..=4 {
        cluster.put_object(&format!("shards/{shard}/manifest/{:020}.manifest", 100), "\0\x02corrupt")?;
    }
    cluster.brokers[0].launch()?;
    until_gauge(&cluster, "lockgate_shards_damaged", Gauge::AboveZero)?;

    step("repair them through the broker");
    let (_proxy, url) = cluster.restricted_proxy(&["public/", "admin/"])?;
    ensure!(run_at(&url, "repair --direct", ExitsWith(1))?.is_empty(), "a refused request is not damage");
    ensure!(run_at(&url, "check", ExitsWith(1))?.contains("100.manifest"));
    run_at(&url, "repair", ExitsWith(0))?;
    until_gauge(&cluster, "lockgate_shards_damaged", Gauge::Zero)?;
    ensure!(offsets(&kcat)? == [0, 1, 2]);
    run_at(&url, "check", ExitsWith(0)).map(drop)
}

#[test]
fn check_names_the_shards_whose_newest_records_may_be_only_in_a_journal() -> Result<()> {
    const NAMED: &str = "so keep those disks: 1.";
    let (mut cluster, kcat) = start(Brokers(2), &["acknowledge = 'journal'", "shards = 1", "balance = false"])?;
    let bucket = cluster.bucket();
    produce(&kcat, 0..1, ByteCount(10))?;
    until(TIMEOUT, NAMED, || {
        run(&bucket, "check --direct", ExitsWith(0)).ok().filter(|report| report.contains(NAMED))
    })?;

    // After a clean stop, the bucket has all records.
    for broker in &mut cluster.brokers {
        broker.stop()?;
    }
    ensure!(!run(&bucket, "check --direct", ExitsWith(0))?.contains("journal"));
    Ok(())
}
