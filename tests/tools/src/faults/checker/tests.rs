use lockgate_harness::arguments::{Offset, PartitionIndex, TimeMs};

use super::super::history::parse;
use super::*;

/// A line with only a number sets the time of the lines after it (ms).
fn kinds(lines: &[String]) -> Vec<Kind> {
    let mut now = 0;
    let mut text = String::new();
    for line in lines {
        match line.strip_prefix('{') {
            Some(fields) => text += &format!("{{\"at\":{now},{fields}\n"),
            None => now = line.parse().expect("a time"),
        }
    }
    let history = parse(&text).expect("a history");
    check(&history).iter().map(|violation| violation.kind).collect()
}

fn line(event: &str, topic: &str, partition: impl Into<PartitionIndex>, rest: &str) -> String {
    let PartitionIndex(partition) = partition.into();
    format!("{{\"event\":\"{event}\",\"topic\":\"{topic}\",\"partition\":{partition},{rest}}}")
}

fn sent(value: &str) -> String {
    let topic = if value.contains('.') { "t" } else { "p" };
    line("sent", topic, PartitionIndex(0), &format!("\"value\":\"{value}\""))
}

fn acknowledged(offset: impl Into<Offset>, value: &str) -> String {
    let Offset(offset) = offset.into();
    line("acknowledged", "p", PartitionIndex(0), &format!("\"offset\":{offset},\"value\":\"{value}\""))
}

fn read(Offset(offset): Offset, value: &str) -> String {
    line("read", "p", PartitionIndex(0), &format!("\"member\":\"m\",\"offset\":{offset},\"value\":\"{value}\""))
}

fn of_member(event: &str, rest: &str) -> String {
    line(event, "p", PartitionIndex(0), &format!("\"member\":\"m\"{rest}"))
}

fn commit(Offset(offset): Offset, sent_at: impl Into<TimeMs>) -> String {
    let TimeMs(sent_at) = sent_at.into();
    of_member("offset_committed", &format!(",\"offset\":{offset},\"sent_at\":{sent_at}"))
}

fn time(ms: i64) -> String {
    ms.to_string()
}

fn acknowledges(topic: &str, by: &str) -> String {
    format!(r#"{{"event":"acknowledges","topic":"{topic}","by":"{by}"}}"#)
}

fn disks_lost() -> String {
    r#"{"event":"disks_lost"}"#.to_owned()
}

/// The record `w-<offset>` is sent and acknowledged at this time.
fn written(ms: impl Into<TimeMs>, Offset(offset): Offset) -> Vec<String> {
    let TimeMs(ms) = ms.into();
    let value = format!("w-{offset}");
    vec![time(ms), sent(&value), acknowledged(offset, &value)]
}

/// The lines for records that are read at the end, with both isolation levels.
fn found(topic: &str, records: &[(i64, &str)]) -> Vec<String> {
    let mut lines = Vec::new();
    for isolation in ["read_committed", "read_uncommitted"] {
        lines.extend(found_as(topic, isolation, records));
    }
    lines
}

fn found_as(topic: &str, isolation: &str, records: &[(i64, &str)]) -> Vec<String> {
    let found = |(offset, value): &(i64, &str)| {
        line(
            "found",
            topic,
            PartitionIndex(0),
            &format!("\"isolation\":\"{isolation}\",\"offset\":{offset},\"value\":\"{value}\""),
        )
    };
    records.iter().map(found).collect()
}

fn violations_of(parts: &[&[String]]) -> Vec<Kind> {
    kinds(&[&parts.concat()[..], &["{\"event\":\"end\"}".to_owned()]].concat())
}

#[test]
fn checker_accepts_correct_history() {
    let load = [
        sent("w-0"),
        sent("w-1"),
        acknowledged(Offset(0), "w-0"),
        acknowledged(Offset(1), "w-1"),
        of_member("assigned", ""),
        read(Offset(0), "w-0"),
        commit(Offset(1), TimeMs(0)),
        of_member("assigned", ""),
        read(Offset(1), "w-1"),
        sent("x.1-0"),
        "{\"event\":\"committed\",\"transaction\":\"x.1\"}".to_owned(),
    ];
    let end = found("p", &[(0, "w-0"), (1, "w-1")]);
    assert_eq!(violations_of(&[&load, &end, &found("t", &[(0, "x.1-0")])]), []);
}

#[test]
fn checker_finds_lost_duplicated_and_reordered_records() {
    let load = [sent("w-0"), sent("w-1"), acknowledged(Offset(0), "w-0"), acknowledged(Offset(1), "w-1")];
    assert_eq!(violations_of(&[&load, &found("p", &[(0, "w-0")])]), [Kind::Lost]);
    assert_eq!(violations_of(&[&load, &found("p", &[(0, "w-0"), (1, "w-1"), (2, "w-0")])]), [Kind::Duplicated]);
    assert_eq!(violations_of(&[&load[..2], &found("p", &[(0, "w-1"), (1, "w-0")])]), [Kind::Reordered]);
    let again = [sent("w-0"), line("acknowledged", "p", PartitionIndex(0), "\"offset\":null,\"value\":\"w-0\"")];
    assert_eq!(violations_of(&[&again, &found("p", &[(3, "w-0")])]), []);
    assert_eq!(violations_of(&[&again, &found("p", &[])]), [Kind::Lost]);
}

#[test]
fn checker_finds_duplicate_offset() {
    let load = [sent("w-0"), acknowledged(Offset(0), "w-0")];
    assert_eq!(violations_of(&[&load, &found("p", &[(0, "v-7")])]), [Kind::OffsetReused]);
    let load = [of_member("assigned", ""), read(Offset(0), "w-0")];
    assert_eq!(violations_of(&[&load, &found("p", &[(0, "v-7")])]), [Kind::OffsetReused], "a reader saw it");
}

#[test]
fn checker_finds_readers_that_repeat_or_skip_records() {
    let end = found("p", &[(0, "w-0"), (1, "w-1")]);
    let assigned = of_member("assigned", "");
    let committed = commit(Offset(2), TimeMs(0));
    let back = [assigned.clone(), read(Offset(1), "w-1"), read(Offset(0), "w-0")];
    assert_eq!(violations_of(&[&back, &end]), [Kind::ReadBackwards]);
    let again = [
        assigned.clone(),
        read(Offset(0), "w-0"),
        read(Offset(1), "w-1"),
        committed.clone(),
        assigned.clone(),
        read(Offset(0), "w-0"),
    ];
    assert_eq!(violations_of(&[&again, &end]), [Kind::CommitLost]);
    assert_eq!(violations_of(&[&[assigned, read(Offset(1), "w-1"), committed], &end]), [Kind::Skipped]);
}

#[test]
fn checker_finds_partial_transactions() {
    let load = [sent("x.1-0"), sent("x.1-1")];
    let ended = |how: &str| [format!("{{\"event\":\"{how}\",\"transaction\":\"x.1\"}}")];
    let both = [(0, "x.1-0"), (1, "x.1-1")];
    let one = [(0, "x.1-0")];
    let all = found_as("t", "read_uncommitted", &both);
    let seen = found_as("t", "read_committed", &both);
    let half = found_as("t", "read_committed", &one);
    assert_eq!(violations_of(&[&load, &all, &half]), [Kind::Torn]);
    assert_eq!(violations_of(&[&load, &ended("committed"), &all, &half]), [Kind::Torn]);
    assert_eq!(violations_of(&[&load, &ended("aborted"), &all, &seen]), [Kind::Torn]);
    assert_eq!(violations_of(&[&load, &ended("committed"), &all]), [Kind::Torn], "nothing is seen of it");
    for whole in [
        violations_of(&[&load, &all, &seen]),
        violations_of(&[&load, &all]),
        violations_of(&[&load, &ended("aborted"), &all]),
    ] {
        assert_eq!(whole, []);
    }
}

#[test]
fn checker_finds_operations_that_never_end() {
    assert_eq!(kinds(&[sent("w-0")]), [Kind::Stuck]);
    let stuck = "{\"event\":\"stuck\",\"what\":\"t1\"}".to_owned();
    assert_eq!(violations_of(&[&[stuck]]), [Kind::Stuck]);
    let unread = "{\"event\":\"unread\"}".to_owned();
    assert_eq!(violations_of(&[&[acknowledged(Offset(0), "w-0"), unread]]), [], "what was not read is not lost");
}

#[test]
fn checker_finds_damaged_records() {
    assert_eq!(violations_of(&[&[line("damaged", "p", PartitionIndex(0), r#""offset":3"#)]]), [Kind::Damaged]);
}

#[test]
fn only_records_whose_key_has_a_later_record_may_be_compacted() {
    let keyed = |offset: i64, key: &str| {
        let value = format!("w-{offset}");
        [
            line("sent", "p", PartitionIndex(0), &format!(r#""value":"{value}","key":"{key}""#)),
            acknowledged(offset, &value),
        ]
    };
    let load =
        [keyed(0, "a"), keyed(1, "b"), keyed(2, "a"), [of_member("assigned", ""), read(Offset(0), "w-0")]].concat();
    assert_eq!(violations_of(&[&load, &found("p", &[(1, "w-1"), (2, "w-2")])]), []);
    assert_eq!(violations_of(&[&load, &found("p", &[(2, "w-2")])]), [Kind::Lost]);
    assert_eq!(violations_of(&[&load, &found("p", &[(0, "w-0"), (1, "w-1")])]), [Kind::Lost]);
}

#[test]
fn retention_may_delete_only_the_start_of_a_log_and_not_its_newest_records() {
    let load = [
        written(TimeMs(0), Offset(0)),
        written(TimeMs(0), Offset(1)),
        written(TimeMs(0), Offset(2)),
        written(TimeMs(0), Offset(3)),
    ]
    .concat();
    let expired =
        |offset: i64| [line("expired", "p", PartitionIndex(0), &format!(r#""offset":{offset},"required_from":2"#))];
    assert_eq!(violations_of(&[&load, &found("p", &[(2, "w-2"), (3, "w-3")]), &expired(2)]), []);
    assert_eq!(violations_of(&[&load, &found("p", &[(2, "w-2"), (3, "w-3")]), &expired(1)]), [Kind::Lost]);
    assert_eq!(violations_of(&[&load, &found("p", &[(3, "w-3")]), &expired(3)]), [Kind::Lost]);
}

#[test]
fn checker_finds_stored_leader_epochs_that_decrease() {
    let found = |partition: i32, offset: i64, epoch: i32| {
        let value = format!("w{partition}-{offset}");
        let rest =
            format!(r#""isolation":"read_uncommitted","offset":{offset},"value":"{value}","leader_epoch":{epoch}"#);
        line("found", "p", partition, &rest)
    };
    assert_eq!(violations_of(&[&[found(0, 0, 7), found(0, 1, 7), found(0, 2, 1008), found(1, 0, 2)]]), []);
    assert_eq!(violations_of(&[&[found(0, 0, 7), found(0, 1, 6)]]), [Kind::EpochDecreased]);
}

#[test]
fn only_deleted_records_may_be_missing_and_they_must_be() {
    let load = [
        written(TimeMs(0), Offset(0)),
        written(TimeMs(0), Offset(1)),
        vec![of_member("assigned", ""), read(Offset(0), "w-0")],
    ]
    .concat();
    let [deleting, deleted] =
        ["deleting", "deleted"].map(|event| [line(event, "p", PartitionIndex(0), r#""offset":1"#)]);
    let both = found("p", &[(0, "w-0"), (1, "w-1")]);
    let last = found("p", &[(1, "w-1")]);
    assert_eq!(violations_of(&[&load, &deleting, &deleted, &last]), []);
    assert_eq!(violations_of(&[&load, &deleting, &both]), [], "the request may have failed");
    assert_eq!(violations_of(&[&load, &deleting, &deleted, &both]), [Kind::NotDeleted]);
    assert_eq!(violations_of(&[&load, &deleting, &deleted]), [Kind::Lost]);
}

#[test]
fn only_journal_topics_lose_records_and_only_when_all_disks_are_lost() {
    let journal = [acknowledges("p", "journal")];
    let killed = [time(2_000), disks_lost()];
    let load = [written(TimeMs(100), Offset(0)), written(TimeMs(1_000), Offset(1))].concat();
    let first = found("p", &[(0, "w-0")]);
    assert_eq!(violations_of(&[&journal, &load, &killed, &first]), []);
    assert_eq!(
        violations_of(&[&journal, &load, &killed, &found("p", &[(0, "w-0"), (1, "v-0")])]),
        [Kind::OffsetReused]
    );
    assert_eq!(violations_of(&[&journal, &load, &first]), [Kind::Lost]);
    assert_eq!(violations_of(&[&[acknowledges("other", "journal")], &load, &killed, &first]), [Kind::Lost]);
    assert_eq!(
        violations_of(&[
            &journal,
            &written(TimeMs(100), Offset(0)),
            &killed,
            &written(TimeMs(3_000), Offset(1)),
            &first
        ]),
        [Kind::Lost],
        "afterwards"
    );
}

#[test]
fn journal_loses_only_the_end_of_a_partition_and_at_most_5_s() {
    let journal = [acknowledges("p", "journal")];
    let killed = [time(20_000), disks_lost()];
    let load = |last_ms| [written(TimeMs(1_000), Offset(0)), written(last_ms, Offset(1))].concat();
    assert_eq!(violations_of(&[&journal, &load(6_000), &killed]), []);
    assert_eq!(violations_of(&[&journal, &load(6_001), &killed]), [Kind::Lost]);
    assert_eq!(violations_of(&[&journal, &load(2_000), &killed, &found("p", &[(1, "w-1")])]), [Kind::Lost], "a gap");
}

#[test]
fn record_keeps_the_promise_of_the_config_that_its_topic_had() {
    let change = |ms, by| [time(ms), acknowledges("p", by)];
    let killed = [time(900), disks_lost()];
    let record = written(TimeMs(500), Offset(0));
    assert_eq!(violations_of(&[&change(0, "journal"), &record, &change(600, "bucket"), &killed]), []);
    assert_eq!(violations_of(&[&change(0, "journal"), &change(400, "bucket"), &record, &killed]), [Kind::Lost]);
    assert_eq!(violations_of(&[&record, &change(600, "journal"), &killed]), [Kind::Lost]);
    let in_flight = [&record[..2], &change(600, "journal"), &record[2..]].concat();
    assert_eq!(violations_of(&[&in_flight, &killed]), []);
}

#[test]
fn writer_may_fail_only_after_it_lost_a_record() {
    let load = [vec![acknowledges("p", "journal")], written(TimeMs(100), Offset(0)), vec![disks_lost()]].concat();
    let failed = |producer| [format!(r#"{{"event":"writer_failed","producer":"{producer}","reason":"sequence"}}"#)];
    assert_eq!(violations_of(&[&load, &failed("w")]), []);
    assert_eq!(violations_of(&[&load, &failed("v")]), [Kind::WriterFailed]);
    assert_eq!(violations_of(&[&load, &failed("w"), &found("p", &[(0, "w-0")])]), [Kind::WriterFailed]);
}

#[test]
fn reader_neither_goes_back_nor_skips_after_a_loss() {
    let journal = [acknowledges("p", "journal"), of_member("assigned", "")];
    let load = [
        written(TimeMs(100), Offset(0)),
        written(TimeMs(200), Offset(1)),
        vec![read(Offset(0), "w-0"), read(Offset(1), "w-1"), disks_lost()],
    ]
    .concat();
    let again = [read(Offset(0), "w-0")];
    let first = found("p", &[(0, "w-0")]);
    assert_eq!(violations_of(&[&journal, &load, &first]), []);
    assert_eq!(violations_of(&[&journal, &load, &again, &first]), [Kind::ReadBackwards]);
    assert_eq!(violations_of(&[&journal[1..], &load, &first]), [Kind::Lost, Kind::OffsetReused]);
    let skipping = [
        written(TimeMs(100), Offset(0)),
        written(TimeMs(200), Offset(1)),
        vec![read(Offset(1), "w-1"), commit(Offset(2), TimeMs(200)), disks_lost()],
    ]
    .concat();
    assert_eq!(violations_of(&[&journal, &skipping, &first]), [Kind::Skipped]);
}

#[test]
fn commit_may_be_lost_only_in_the_last_5_s_of_a_journal() {
    let journal = [acknowledges("__consumer_offsets", "journal")];
    let end = found("p", &[(0, "w-0")]);
    let load = |last_ms| {
        let before = [
            of_member("assigned", ""),
            read(Offset(0), "w-0"),
            commit(Offset(1), TimeMs(0)),
            time(last_ms),
            commit(Offset(1), last_ms),
        ];
        [&before[..], &[disks_lost(), of_member("assigned", ""), read(Offset(0), "w-0")]].concat()
    };
    assert_eq!(violations_of(&[&journal, &load(5_000), &end]), []);
    assert_eq!(violations_of(&[&journal, &load(5_001), &end]), [Kind::CommitLost]);
    assert_eq!(violations_of(&[&load(5_000), &end]), [Kind::CommitLost]);
}

#[test]
fn transaction_keeps_its_promise_in_bucket_topics_when_a_journal_is_lost() {
    let record = |event, topic, offset: i64, value: &str| {
        line(event, topic, PartitionIndex(0), &format!(r#""offset":{offset},"value":"{value}""#))
    };
    let write = |topic, offset, value| ["sent", "acknowledged"].map(|event| record(event, topic, offset, value));
    let committed = [r#"{"event":"committed","transaction":"x.1"}"#.to_owned()];
    let load = [&[acknowledges("j", "journal")][..], &write("b", 0, "x.1-0"), &write("j", 0, "x.1-1"), &committed];
    let load = load.concat();
    let killed = [disks_lost()];

    let kept = found("b", &[(0, "x.1-0")]);
    let aborted = found_as("b", "read_uncommitted", &[(0, "x.1-0")]);
    assert_eq!(violations_of(&[&load, &killed, &kept]), []);
    assert_eq!(violations_of(&[&load, &killed, &aborted]), [Kind::Torn]);

    // The marker is older than the next transaction.
    let later = |last_ms| [&write("j", 2, "x.2-0")[..], &[time(last_ms)], &write("j", 4, "x.3-0")].concat();
    let unmarked = found_as("j", "read_uncommitted", &[(0, "x.1-1"), (2, "x.2-0")]);
    assert_eq!(violations_of(&[&load, &later(5_000), &killed, &kept, &unmarked]), []);
    assert_eq!(violations_of(&[&load, &later(5_001), &killed, &kept, &unmarked]), [Kind::Torn]);
}
