//! `lockgate backup restore-topic`.

use anyhow::{Result, ensure};
use lockgate_harness::arguments::{BrokerIndex, Brokers, RecordCount};
use lockgate_harness::batch::now_ms;
use lockgate_harness::broker::Options;
use lockgate_harness::cluster::Cluster;
use lockgate_harness::guide::Prompt;
use lockgate_harness::moves::move_and_wait;
use lockgate_harness::step;
use lockgate_harness::transaction::Transaction;

use super::{copied_cluster, follow_advice, options, prompt_of, restored};

/// A checksum of the committed records of each partition in order, without their offsets.
pub(super) fn content(prompt: &Prompt, topic: &str) -> Result<String> {
    prompt.run(&format!(
        "lockgate --json consume {topic} -b -e --isolation-level read_committed >records
        jq -sc 'sort_by(.partition, .offset) | map(del(.topic, .offset))' records >all
        cksum <all"
    ))
}

#[test]
fn committed_records_come_back_with_partitions_headers_and_timestamps() -> Result<()> {
    let cluster = Cluster::of_folder(Brokers(1), |_| Options { plaintext: true, ..options(&["shards = 2"]) })?;
    let address = cluster.brokers[0].plaintext_address();
    let prompt = prompt_of(&cluster)?;

    step("write records of all kinds");
    prompt.run(
        r#"lockgate topic create orders --partitions 4 -c retention.ms=-1 -c max.message.bytes=3000000
        for codec in none gzip snappy lz4 zstd; do
            seq 10 | jq -c '{key: "k\(.)", value: (if . == 5 then null else "v" end), timestamp: (now * 1000 - . * 1e9 | floor)}' |
                lockgate produce orders --json-lines -p 1 -z $codec -H same=1 -H same=2
        done
        lockgate topic delete-records orders -p 1 --before-offset 3 --yes
        printf '%02000000d\n' 1 2 3 | lockgate produce orders -p 2"#,
    )?;
    let aborted = Transaction::open(address, "one", "orders", RecordCount(2))?;
    Transaction::open(address, "two", "orders", RecordCount(4))?.commit()?;
    aborted.abort()?;
    Transaction::open(address, "one", "orders", RecordCount(5))?.commit()?;
    let open = Transaction::open(address, "two", "orders", RecordCount(7))?;
    prompt.run("echo behind | lockgate produce orders -p 0; lockgate backup create; lockgate backup copy --to file://$PWD/backup")?;
    open.abort()?;
    prompt.until("lockgate consume orders -b -e --isolation-level read_committed | wc -l", "60")?;
    let expected = content(&prompt, "orders")?;

    step("restore them into a cluster whose defaults would delete, refuse or change them");
    prompt.run(
        "lockgate topic delete orders --yes
        lockgate config set --all-brokers log.retention.ms=1000 log.retention.bytes=1 log.cleanup.policy=compact \
            log.message.timestamp.type=LogAppendTime log.message.timestamp.before.max.ms=1000",
    )?;
    let listing = "find backup -printf '%p %s %T@\n' | sort";
    let before = prompt.run(listing)?;
    let restore = "lockgate backup restore-topic orders --from file://$PWD/backup";
    prompt.prints(&format!("{restore} --dry-run"), "1 3 50 - -")?;
    prompt.fails("lockgate topic describe restored.orders", "UNKNOWN_TOPIC")?;
    let report = prompt.prints(restore, "Restored all 60 records")?;

    ensure!(
        report.contains("9 records of aborted or open") && report.contains("max.message.bytes=3000000"),
        "{report}"
    );
    ensure!(content(&prompt, "restored.orders")? == expected);
    ensure!(prompt.run(listing)? == before, "the backup was changed");
    for config in ["retention.ms -1", "retention.bytes -1", "cleanup.policy delete"] {
        prompt.prints("lockgate config describe --topic restored.orders", config)?;
    }
    Ok(())
}

#[test]
fn time_of_the_append_becomes_the_timestamp() -> Result<()> {
    let cluster = Cluster::of_folder(Brokers(1), |_| options(&["shards = 1"]))?;
    let prompt = prompt_of(&cluster)?;
    let before_ms = now_ms();
    prompt.run(
        r#"lockgate topic create stamped -c message.timestamp.type=LogAppendTime
        echo '{"value": "v", "timestamp": 5}' | lockgate produce stamped --json-lines"#,
    )?;
    let appended_ms = before_ms..=now_ms();

    prompt.run("lockgate backup create; lockgate backup restore-topic stamped")?;
    let timestamp: i64 = prompt.run("lockgate consume restored.stamped -b -e -f %T")?.trim().parse()?;
    ensure!(appended_ms.contains(&timestamp), "{timestamp} is not in {appended_ms:?}");
    Ok(())
}

#[test]
fn commit_that_lacks_its_markers_counts_as_in_a_restored_cluster() -> Result<()> {
    // The markers wait for the next flush of the decision, which mostly is that of the point.
    let slow = Options { plaintext: true, ..options(&["shards = 1", "flush_interval_ms = 700"]) };
    let cluster = Cluster::of_folder(Brokers(1), |_| slow.clone())?;
    let prompt = prompt_of(&cluster)?;
    prompt.run("lockgate topic create orders; lockgate backup create")?;
    let transaction = Transaction::open(cluster.brokers[0].plaintext_address(), "one", "orders", RecordCount(3))?;
    let committing = std::thread::spawn(|| transaction.commit());
    prompt.run("lockgate backup create")?;
    committing.join().expect("no panic")?;

    println!("{}", prompt.run("lockgate backup restore-topic orders")?);
    let whole = restored(&prompt, "lockgate backup restore --to $NEW", &options(&["shards = 1"]))?;
    let at_whole = prompt_of(&whole)?;
    // A reader of committed records gets this one only when the transaction has ended.
    at_whole.run("echo end | lockgate produce orders")?;
    let expected = at_whole.until("lockgate consume orders -b -e --isolation-level read_committed", "end")?;
    ensure!(prompt.run("lockgate consume restored.orders -b -e; echo end")? == expected);
    Ok(())
}

#[test]
fn moved_and_compacted_partitions_come_back() -> Result<()> {
    let top = vec!["maintenance_interval_ms = 200".to_owned()];
    let quick = Options { top, ..options(&["shards = 2", "balance = false"]) };
    let cluster = Cluster::of_folder(Brokers(2), |_| quick.clone())?;
    cluster.settled()?;
    let prompt = prompt_of(&cluster)?;
    prompt.run(
        "lockgate topic create state -c cleanup.policy=compact -c segment.ms=100 -c min.cleanable.dirty.ratio=0
        printf 'a:first\nb:old\nc:kept\nb:new\n' | lockgate produce state -K :",
    )?;
    prompt.until("date +%s%N:x | lockgate produce state -K :; lockgate consume state -b -e", "first kept new")?;
    move_and_wait(&mut cluster.connect(BrokerIndex(0))?, &("state".to_owned(), 0))?;

    prompt.run(
        "echo d:moved | lockgate produce state -K :; lockgate backup create; lockgate backup restore-topic state",
    )?;
    ensure!(content(&prompt, "restored.state")? == content(&prompt, "state")?);
    Ok(())
}

#[test]
fn killed_restore_continues_with_its_point() -> Result<()> {
    let cluster = Cluster::of_folder(Brokers(1), |_| options(&["shards = 1"]))?;
    let prompt = prompt_of(&cluster)?;
    prompt.run("lockgate topic create orders; printf '%010000d\n' $(seq 900) | lockgate produce orders; lockgate backup create")?;
    let expected = content(&prompt, "orders")?;

    step("kill a restore that a quota slows, once it has shown its progress");
    prompt.run(
        "lockgate quota set --user admin producer_byte_rate=50000
        lockgate backup restore-topic orders >log 2>&1 &
        until grep 'So far: .* of 8.6 MiB' log; do kill -0 $!; sleep 0.2; done
        kill -9 $!
        lockgate quota set --user admin producer_byte_rate=1000000000",
    )?;

    step("repeat it after a later point, twice at the same time");
    prompt.run("echo later | lockgate produce orders; lockgate backup create")?;
    let restore = "lockgate backup restore-topic orders";
    let both = prompt.run(&format!("{restore} & {restore} & wait"))?;
    ensure!(both.contains("Restored all 900") && both.contains("were there already"), "{both}");
    prompt.prints(restore, "900 records were there already")?;
    ensure!(content(&prompt, "restored.orders")? == expected);
    Ok(())
}

#[test]
fn topics_and_records_of_others_are_refused() -> Result<()> {
    let (_cluster, prompt) = copied_cluster()?;
    let restore = "lockgate backup restore-topic orders";
    prompt.run("lockgate topic create empty --partitions 2 -c retention.ms=-1")?;
    for topic in ["orders", "empty"] {
        prompt.fails(&format!("{restore} --as {topic}"), "did not create it")?;
    }
    prompt.fails("lockgate backup restore-topic typo", "has no records of a topic typo")?;

    step("the newest point is too late");
    let later = prompt
        .run("lockgate topic delete-records orders --all --yes >&2; lockgate --json backup create | jq -j .id")?;
    ensure!(follow_advice(&prompt, &prompt.fails(restore, "has no records")?)?.contains("Restored all 20"));
    prompt.fails(&format!("{restore} {later}"), "another topic or point")?;

    step("the counts differ");
    prompt.run(
        "echo other | lockgate produce restored.orders -p 0
        lockgate topic delete-records restored.orders -p 1 --before-offset 2 --yes",
    )?;
    let message = prompt.fails(restore, "it has 11 records instead of 10")?;
    ensure!(message.contains("its first 2 records were deleted"), "{message}");
    Ok(())
}

#[test]
fn damage_stops_only_its_partition_until_it_is_mended() -> Result<()> {
    let (_cluster, prompt) = copied_cluster()?;
    prompt.run(
        "printf '%0900000d\n' 1 | lockgate produce orders -p 0; lockgate backup create; lockgate backup copy --to $BACKUP",
    )?;
    let expected = content(&prompt, "orders")?;
    let shard = "SHARD=$(dirname backup/private/backup/clusters/*/shards/*/records)";
    let restore = "lockgate backup restore-topic orders --from $BACKUP";
    let mend = "lockgate backup copy --to $BACKUP --checksums";

    for (name, damage) in [
        ("records", "sed -i s/00001/00002/ $(find $SHARD/records -type f)"),
        ("compacted", "rm $(grep -l order-7 $SHARD/compacted/*)"),
        ("manifest", "rm -r $SHARD/manifest"),
    ] {
        step(damage);
        prompt.run(&format!("{shard}; {damage}"))?;
        let message = prompt.fails(&format!("{restore} --as {name}"), "1 0 10 10 10 Did not restore all")?;
        ensure!(message.contains(&format!("/{name}/")), "{message}");

        prompt.run(mend)?;
        follow_advice(&prompt, &message)?;
        ensure!(content(&prompt, name)? == expected);
    }

    step("another producer writes before the restore continues");
    prompt.run(&format!("{shard}; rm -r $SHARD/manifest"))?;
    prompt.fails(restore, "incomplete")?;
    prompt.run(&format!("{mend}; echo other | lockgate produce restored.orders -p 0"))?;
    prompt.fails(restore, "its record at offset 0 is not the point's").map(drop)
}

#[test]
fn topics_with_the_longest_names_get_names_of_their_own() -> Result<()> {
    let cluster = Cluster::of_folder(Brokers(1), |_| options(&["shards = 1"]))?;
    let commands = "topics=$(printf '%0249d ' 1 2)
        lockgate topic create $topics
        for topic in $topics; do echo $topic | lockgate produce $topic; done
        lockgate backup create
        for topic in $topics; do lockgate backup restore-topic $topic; done
        test $(lockgate topic list | grep -c restored) = 2";
    prompt_of(&cluster)?.run(commands).map(drop)
}
