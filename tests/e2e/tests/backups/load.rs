//! Restore points under transactional load across shards, with moves, compaction, retention and kills.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use lockgate_client::admin::{OffsetSpec, TopicPartition};
use lockgate_harness::arguments::Brokers;
use lockgate_harness::batch::now_ms;
use lockgate_harness::broker::Options;
use lockgate_harness::cluster::Cluster;
use lockgate_harness::command::Process;
use lockgate_harness::guide::Prompt;
use lockgate_harness::kcat::KcatRecord;
use lockgate_harness::mirrors::TIMEOUT;
use lockgate_harness::moves::{Mover, MoverSettings, OFFSETS_TOPIC, TRANSACTIONS_TOPIC, coordinator_partition};
use lockgate_harness::operator::{Operator, admin_login};
use lockgate_harness::program::{ProgramEnvironment, installed, workspace};
use lockgate_harness::streams::{Streams, check_numbers, output_tail};
use lockgate_harness::until;

use super::one_topic::content;
use super::{options, prompt_of, restored};

const POINTS: usize = 50;
/// The first points have no moves and kills, so that they show their own pause.
const QUIET_POINTS: usize = 5;
/// Kafka Streams runs during this many of the last points.
const STREAMS_POINTS: usize = 4;
const POINTS_PER_KILL: usize = 6;
/// Checking a restored cluster is mostly waiting.
const PARALLEL_RESTORES: usize = 5;
const PARTITIONS: i32 = 6;
const WRITERS: [&str; 2] = ["a", "b"];

struct Point {
    id: String,
    began_ms: i64,
    ended_ms: i64,
}

/// A record or transaction that `restore_client.py` has noted.
struct Acknowledged {
    /// The name of a topic or a writer, followed by a number.
    name: String,
    sent_ms: i64,
    at_ms: i64,
}

#[test]
#[ignore = "minutes: make test-backups"]
fn each_point_under_load_is_restored_complete_and_consistent() -> Result<()> {
    let lines = ["shards = 4", "garbage_age_ms = 2000", "balance = false", "acknowledge = 'journal'"];
    let busy = Options { top: vec!["maintenance_interval_ms = 500".into()], ..options(&lines) };
    let mut cluster = Cluster::of_folder(Brokers(3), |_| busy.clone())?;
    cluster.settled()?;
    let prompt = prompt_of(&cluster)?;

    let points = create_points(&mut cluster, &prompt).with_context(|| cluster.log_tails())?;
    wait_for_sweep(&prompt)?;

    let notes = prompt.run("cat acknowledged")?;
    let acknowledged = notes.lines().map(|line| {
        let [kind, number, sent_ms, at_ms] = line.split(' ').collect::<Vec<_>>()[..] else { return None };
        Some(Acknowledged {
            name: format!("{kind} {number}"),
            sent_ms: sent_ms.parse().ok()?,
            at_ms: at_ms.parse().ok()?,
        })
    });
    let acknowledged: Vec<_> = acknowledged.collect::<Option<_>>().context("invalid notes")?;

    let waits = acknowledged.iter().filter(|one| {
        one.name.starts_with("plain")
            && points[..QUIET_POINTS].iter().any(|point| one.sent_ms < point.ended_ms && point.began_ms < one.at_ms)
    });
    println!("longest wait of a record during a point: {:?} ms", waits.map(|one| one.at_ms - one.sent_ms).max());
    cluster.brokers.iter_mut().try_for_each(|broker| broker.kill())?;

    let cluster_url = format!("file://{}", cluster.bucket().display());
    let restore_and_check = |index: usize| {
        let point = &points[index];
        let restore = format!("lockgate backup restore {} --to $NEW --disable-retention", point.id);
        let new = restored(&prompt, &restore, &Options::default())?;
        check(&new, point, &acknowledged).with_context(|| format!("point {index}\n{}", new.log_tails()))?;
        compare_single_topic(&new, point, &cluster_url).with_context(|| format!("point {index}"))?;
        if index == POINTS - 2 {
            continue_streams(&new).with_context(|| new.log_tails())?;
        }
        anyhow::Ok(())
    };

    std::thread::scope(|scope| {
        let mut threads = Vec::new();
        for first in 0..PARALLEL_RESTORES {
            let mut indexes = (first..POINTS).step_by(PARALLEL_RESTORES);
            threads.push(scope.spawn(move || indexes.try_for_each(restore_and_check)));
        }
        threads.into_iter().try_for_each(|thread| thread.join().expect("a restore has panicked"))
    })
}

fn streams_of(cluster: &Cluster) -> Result<Streams> {
    let first = &cluster.brokers[0];
    Ok(Streams { bootstrap: cluster.bootstrap(), login: Some((first.ca_path(), admin_login(first)?)) })
}

fn create_points(cluster: &mut Cluster, prompt: &Prompt) -> Result<Vec<Point>> {
    prompt.run(&format!(
        "lockgate topic create ledger --partitions {PARTITIONS}
        lockgate topic create plain --partitions {PARTITIONS} -c acknowledge=bucket
        lockgate topic create state --partitions 2 -c cleanup.policy=compact -c segment.ms=1000 -c min.cleanable.dirty.ratio=0.01
        lockgate topic create brief -c retention.ms=3000 -c segment.ms=1000 -c max.message.bytes=2000000 -c acknowledge=bucket
        lockgate topic create streams-counted-in streams-numbered streams-latest --partitions 2"
    ))?;

    let folder = prompt.folder.path();
    let login = admin_login(&cluster.brokers[0])?;
    let mut python =
        ProgramEnvironment::of_cluster(cluster, login, "SCRAM-SHA-256", "").command(&installed("venv/bin/python")?);
    python.arg(workspace().join("tests/clients/python/restore_client.py")).arg("load").env("LG_FOLDER", folder);
    let mut load = Process(python.spawn()?);
    prompt.until("cut -d ' ' -f 1 acknowledged | sort -u", "a b brief plain")?;

    let mut moved =
        Vec::from_iter((0..PARTITIONS).flat_map(|index| ["ledger", "plain"].map(|topic| (topic.to_owned(), index))));
    moved.extend([("state".to_owned(), 0), ("state".to_owned(), 1), ("brief".to_owned(), 0)]);
    moved.extend(
        WRITERS.iter().flat_map(|id| [OFFSETS_TOPIC, TRANSACTIONS_TOPIC].map(|topic| coordinator_partition(topic, id))),
    );

    let mut mover = None;
    let mut streams = Vec::new();
    let mut points = Vec::new();
    for index in 0..POINTS {
        if index == QUIET_POINTS {
            let groups = moved.iter().map(|partition| vec![partition.clone()]).collect();
            mover = Some(Mover::start(cluster, MoverSettings { groups, interval: Duration::from_secs(3) })?);
        }
        if index == POINTS - STREAMS_POINTS {
            let programs = streams_of(cluster)?;
            let state = folder.join("state").display().to_string();
            for args in [["Counting", "feed", "1000000"].as_slice(), &["Numbering", &state]] {
                streams.push(programs.start(args, &folder.join("java"))?);
            }
            prompt.until(
                "lockgate consume streams-numbered -b -e -n 1 --isolation-level read_committed -f %k",
                "group",
            )?;
        }

        // Waits for new transactions, so that no two points have the same content.
        let count = prompt.run("grep -c '^a ' acknowledged")?;
        prompt.until(&format!("expr $(grep -c '^a ' acknowledged) - 2 '>' {count}"), "1")?;

        let is_killing = index > QUIET_POINTS && index % POINTS_PER_KILL == 0;
        let began_ms = now_ms();
        let id = std::thread::scope(|scope| {
            let creating = scope.spawn(|| prompt.until("lockgate --json backup create | jq -j .id", "-"));
            if is_killing {
                // The delay varies, so that kills happen before, during and after the time in which the writers are held.
                std::thread::sleep(Duration::from_millis(index as u64 * 10));
                let victim = &mut cluster.brokers[index / POINTS_PER_KILL % 3];
                victim.kill()?;
                victim.start_again()?;
            }
            creating.join().expect("no panic")
        })?;
        points.push(Point { id, began_ms, ended_ms: now_ms() });
    }

    ensure!(load.0.try_wait()?.is_none(), "the load has ended");
    let mover = mover.context("no mover")?;
    println!("moves: {:?}", mover.finished());
    ensure!(mover.finished().len() >= 4, "too few moves");
    mover.finish(TIMEOUT).map(|_| points)
}

/// Waits until compaction and retention have removed records of the points, and the sweep an object that is in none of them.
fn wait_for_sweep(prompt: &Prompt) -> Result<()> {
    let objects = "find ${LOCKGATE_CLUSTER#file://} -path '*/records/*' -type f | sort";
    prompt.run(&format!(
        "{objects} >before; printf '%01500000d\\n' 0 | lockgate produce brief; {objects} | comm -13 before - >new"
    ))?;
    prompt.run("test -s before && test -s new")?;
    prompt.until(&format!("echo left $({objects} | comm -12 new - | wc -l)"), "left 0")?;
    prompt.until("echo left $(lockgate consume brief -b -e -f '%o\n' | wc -l)", "left 0")?;
    prompt.until("expr $(lockgate consume state -b -e | wc -l) '<' $(grep -c '^a ' acknowledged)", "1").map(drop)
}

fn check(cluster: &Cluster, point: &Point, acknowledged: &[Acknowledged]) -> Result<()> {
    let operator = Operator::of(&cluster.brokers[0])?;
    let kcat = cluster.kcat(&cluster.bootstrap())?;
    let counts = [("ledger", PARTITIONS), ("plain", PARTITIONS), ("state", 2)];
    let all = counts
        .iter()
        .flat_map(|&(topic, count)| (0..count).map(move |partition| TopicPartition { topic: topic.into(), partition }));
    let all = Vec::from_iter(all);
    let offsets = |spec| {
        let listed = operator.wait(operator.admin().list_offsets(&all, spec)).ok()?;
        listed
            .into_iter()
            .map(|(partition, offset)| Some((partition, offset.ok()?)))
            .collect::<Option<BTreeMap<_, _>>>()
    };

    let ends = until(TIMEOUT, "all transactions have ended", || {
        offsets(OffsetSpec::Latest).filter(|ends| offsets(OffsetSpec::LastStable).as_ref() == Some(ends))
    })?;

    let name = |record: &KcatRecord| record.value().splitn(3, ' ').take(2).collect::<Vec<_>>().join(" ");
    let ledger = kcat.read("ledger")?;
    let state = kcat.read("state")?;
    let brief = kcat.read("brief")?;

    let mut transactions = BTreeMap::<_, Vec<_>>::new();
    for record in &ledger {
        transactions.entry(name(record)).or_default().push(record.partition);
    }
    let partial = transactions.iter().find(|(_, partitions)| !partitions.iter().copied().eq(0..PARTITIONS));
    ensure!(partial.is_none(), "a part of a transaction: {partial:?}");

    let found = BTreeSet::from_iter([&ledger, &kcat.read("plain")?, &brief].into_iter().flatten().map(name));
    // Records of `brief` are expected unless they may have expired before the point.
    let expected = acknowledged.iter().filter(|one| {
        one.at_ms < point.began_ms && (!one.name.starts_with("brief") || one.sent_ms + 3_000 > point.ended_ms)
    });
    let missing = Vec::from_iter(expected.clone().filter(|one| !found.contains(&one.name)).map(|one| &one.name));
    ensure!(missing.is_empty(), "acknowledged, but missing: {missing:?}");
    ensure!(brief.windows(2).all(|pair| pair[0].offset + 1 == pair[1].offset), "brief has a gap");

    for group in ["a", "b", "reader"] {
        for (partition, committed) in operator.wait(operator.admin().committed_offsets(group))? {
            ensure!(committed?.offset <= ends[&partition], "{group} has committed beyond the end of {partition}");
        }
    }

    for writer in WRITERS {
        let last = |records: &[KcatRecord]| records.iter().map(name).rfind(|name| name.starts_with(writer));
        ensure!(last(&state) == last(&ledger), "the state is {:?} after {:?}", last(&state), last(&ledger));
        let first = ledger.iter().rfind(|record| record.partition == 0 && record.value().starts_with(writer));
        // A commit of offsets is visible only once its marker is written.
        until(TIMEOUT, "the committed offset is that of the last transaction", || {
            let committed =
                operator.wait(operator.admin().committed_offsets(writer)).ok()?.into_values().next()?.ok()?;
            (committed.offset == first?.offset + 1).then_some(())
        })?;
    }

    println!(
        "{}: {} acknowledged, {} transactions, {} of brief",
        point.id,
        expected.count(),
        transactions.len(),
        brief.len()
    );
    Ok(())
}

/// `lockgate backup restore-topic` brings back the same transactions as the restore of the whole cluster.
fn compare_single_topic(restored: &Cluster, point: &Point, from: &str) -> Result<()> {
    let prompt = prompt_of(restored)?;
    prompt.run(&format!("lockgate backup restore-topic ledger {} --from {from}", point.id))?;
    ensure!(content(&prompt, "restored.ledger")? == content(&prompt, "ledger")?, "the single topic differs");
    Ok(())
}

fn continue_streams(cluster: &Cluster) -> Result<()> {
    let folder = tempfile::tempdir()?;
    let streams = streams_of(cluster)?;
    let kcat = cluster.kcat(&cluster.bootstrap())?;
    let log = folder.path().join("java");
    let before = kcat.read("streams-numbered")?.len();
    ensure!(before > 0, "the application had not begun");
    let _application = streams.start(&["Numbering", &folder.path().join("state").display().to_string()], &log)?;
    streams.start(&["Counting", "feed", "500"], &log)?.succeeds(TIMEOUT, "the records are written")?;
    let input = kcat.read("streams-counted-in")?;
    let output = until(TIMEOUT, "all records are numbered", || {
        std::thread::sleep(Duration::from_secs(1));
        kcat.read("streams-numbered").ok().filter(|output| output.len() >= input.len())
    });
    println!("Kafka Streams went on from {before} to {} records", input.len());
    check_numbers(&input, &output.with_context(|| output_tail(&log))?)
}
