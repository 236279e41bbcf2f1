//! Pages, filters and retention.

use lockgate_extensions::LogPosition;
use object_store::ObjectStoreExt;
use object_store::local::LocalFileSystem;
use rand::RngExt;

use super::*;
use crate::logs::limits::{LOG_PAGE_BYTES, LOG_PAGE_HOURS, LOG_PAGE_OBJECTS};
use crate::logs::retention::delete_before;

#[tokio::test]
async fn pages_have_each_entry_of_all_brokers_once_and_in_order() {
    for seed in 0..3 {
        let mut random = lockgate_seed::rng(seed);
        let (bucket, _) = bucket();
        let brokers = [1, 2, 3].map(|id| TestBroker::new(id, UNLIMITED));
        let mut written = Vec::new();
        for number in 0..600 {
            let broker = &brokers[random.random_range(0..3)];
            // Clocks stand still, go back, and cross hours.
            broker.clock.advance([0, 0, 0, 0, 1, 900, -700, HOUR_MS / 7][random.random_range(0..8)]);
            let padding = " ".repeat([0, 0, 0, 20_000][random.random_range(0..4)]);
            broker.add(LogLevel::Info, "a", &format!("{number}{padding}"));
            written.push((lockgate_common::clock::Clock::now_ms(&*broker.clock), number));
            if random.random_bool([0.02, 0.2, 1.0][seed as usize]) {
                broker.upload(&bucket).await;
            }
        }
        for broker in &brokers {
            broker.upload(&bucket).await;
        }
        written.sort_unstable();
        let from_ms = written[50].0;
        let until_ms = written[550].0;
        written.retain(|(time_ms, _)| (from_ms..until_ms).contains(time_ms));
        let query = LogQuery { from: LogPosition::at(from_ms), until_ms: Some(until_ms), ..LogQuery::default() };
        let pages = pages(&bucket, query).await;
        let bytes = |page: &Vec<LogEntry>| page.iter().map(|entry| entry.message.len()).sum::<usize>();
        assert!(pages.len() > 3 && pages.iter().all(|page| bytes(page) <= LOG_PAGE_BYTES), "seed {seed}");
        let number = |entry: &LogEntry| entry.message.trim().parse::<i32>().expect("a number");
        let mut read: Vec<_> = pages.iter().flatten().map(|entry| (entry.time_ms, number(entry))).collect();
        assert!(read.is_sorted_by_key(|(time_ms, _)| *time_ms), "seed {seed}");
        read.sort_unstable();
        assert_eq!(read, written, "seed {seed}");
    }
}

#[tokio::test]
async fn entries_of_one_millisecond_keep_their_order_across_pages() {
    let (bucket, _) = bucket();
    let broker = TestBroker::new(1, UNLIMITED);
    let written: Vec<_> = (0..40).map(|number| format!("{number:<30000}")).collect();
    for message in &written {
        broker.add(LogLevel::Info, "a", message);
    }
    broker.upload(&bucket).await;
    assert!(messages(&bucket, LogQuery::default()).await == written);
}

#[tokio::test]
async fn search_for_a_rare_entry_is_divided_into_pages() {
    for (objects, step_ms) in [(2 * LOG_PAGE_OBJECTS, 1), (2 * LOG_PAGE_HOURS, HOUR_MS)] {
        let (bucket, _) = bucket();
        let broker = TestBroker::new(1, UNLIMITED);
        for number in 0..objects {
            broker.add(LogLevel::Info, "a", if number == objects - 1 { "rare" } else { "usual" });
            broker.upload(&bucket).await;
            broker.clock.advance(step_ms);
        }
        let pages = pages(&bucket, LogQuery { text: Some("rare".to_owned()), ..LogQuery::default() }).await;
        assert!(pages[0].is_empty() && pages.concat().len() == 1, "{pages:?}");
    }
}

#[tokio::test]
async fn filters_select_entries() {
    let (bucket, _) = bucket();
    let [one, two] = [1, 2].map(|id| TestBroker::new(id, UNLIMITED));
    one.log(|| {
        tracing::info!(topic = "Orders", "created");
        tracing::warn!(target: "lockgate::audit", principal = "alice", "authentication failed");
        tracing::info!(target: "lockgate::audit", principal = ?"User:alice", "quota changed");
        tracing::info!(target: "lockgate::audit", principal = "User:alice", "changed");
        tracing::warn!(target: "lockgate::audit", principal = "User:alice2", "denied");
    });
    two.clock.advance(1);
    two.log(|| tracing::error!(target: "slatedb", "failed"));
    one.upload(&bucket).await;
    two.upload(&bucket).await;
    let log = LogQuery::default;
    let audit = || LogQuery { stream: LogStream::Audit, ..LogQuery::default() };
    let text = |text: &str| Some(text.to_owned());
    let of_alice = &["authentication failed", "quota changed", "changed"][..];
    for (query, expected) in [
        (log(), &["created", "failed"][..]),
        (LogQuery { broker: Some(2), ..log() }, &["failed"]),
        (LogQuery { host: text("host-1"), ..log() }, &["created"]),
        (LogQuery { level: LogLevel::Warn, ..log() }, &["failed"]),
        (LogQuery { text: text("TOPIC=orders"), ..log() }, &["created"]),
        (LogQuery { text: text("slatedb"), ..log() }, &["failed"]),
        (LogQuery { from: LogPosition::at(START_MS + 1), ..log() }, &["failed"]),
        (LogQuery { until_ms: Some(START_MS + 1), ..log() }, &["created"]),
        (LogQuery { from: LogPosition::at(i64::MAX), until_ms: Some(i64::MIN), ..log() }, &[]),
        (LogQuery { principal: text("alice"), ..audit() }, of_alice),
        (LogQuery { principal: text("User:alice"), ..audit() }, of_alice),
        (LogQuery { only_changes: true, ..audit() }, &["quota changed", "changed"]),
    ] {
        assert_eq!(messages(&bucket, query.clone()).await, expected, "{query:?}");
    }
}

#[tokio::test]
async fn damaged_object_is_named_and_a_failing_bucket_is_an_error() {
    let (bucket, store) = bucket();
    let broker = TestBroker::new(1, UNLIMITED);
    for message in ["lost", "kept"] {
        broker.add(LogLevel::Info, "a", message);
        broker.upload(&bucket).await;
    }
    let name = object_names(&bucket).await.remove(0);
    let reader = LogReader::new(bucket.clone(), true);
    for content in [b"{".to_vec(), ("{\"host\": \"a\"}".to_owned() + &" ".repeat(1 << 20)).into_bytes()] {
        bucket.store.put(&name.as_str().into(), content.into()).await.expect("written");
        let page = reader.page(&LogQuery::default()).await.expect("a page");
        assert_eq!((page.entries.len(), page.damaged), (1, Some(format!("s3://b/{name}"))));
    }
    store.fail(true);
    let error = reader.page(&LogQuery::default()).await.expect_err("the bucket fails").to_string();
    assert!(error.starts_with("the broker cannot read logs/ in the bucket: "), "{error}");
}

#[tokio::test]
async fn retention_deletes_only_expired_logs_of_any_broker() {
    let folder = tempfile::tempdir().expect("a folder");
    let on_disk = Arc::new(LocalFileSystem::new_with_prefix(folder.path()).expect("a store"));
    for bucket in [bucket().0, Bucket { store: on_disk, local: true, ..bucket().0 }] {
        let others = ["logs/broker/0-notes.txt", "shards/1/0000000000001-0000000000001-0000000000000001-1.jsonl"];
        for name in others {
            bucket.store.put(&bucket.path(name), "x".into()).await.expect("written");
        }
        for (id, minutes) in (1..).zip([[0, 1], [60, 61], [120, 129], [121, 131], [130, 131], [600, 601]]) {
            let broker = TestBroker::new(id, UNLIMITED);
            for advance in [minutes[0], minutes[1] - minutes[0]] {
                broker.clock.advance(advance * 60_000);
                broker.add(LogLevel::Info, "a", "entry");
            }
            broker.upload(&bucket).await;
        }
        delete_before(&bucket, LogStream::Broker, START_MS + 130 * 60_000).await.expect("deleted");
        let mut left: Vec<_> =
            entries(&bucket, LogStream::Broker).await.iter().filter_map(|entry| entry.broker).collect();
        left.sort_unstable();
        assert_eq!(left, [4, 4, 5, 5, 6, 6]);
        assert_eq!(object_names(&bucket).await.len(), 3 + others.len());
    }
}
