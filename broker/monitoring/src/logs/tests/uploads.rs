//! Limits, failing buckets, stops and panics.

use std::sync::atomic::Ordering;
use std::time::Duration;

use lockgate_extensions::LogValue;

use super::*;
use crate::logs::limits::{LOG_BUFFER_BYTES, LOG_UPLOAD_INTERVAL};
use crate::logs::{AUDIT_TARGET, DROPPED_TARGET, LogUploader};

const LIMIT: usize = 64 << 10;

/// Entries of every kind but changes.
fn flood(broker: &TestBroker, count: usize, message: &str) {
    for _ in 0..count {
        broker.add(LogLevel::Info, "a", message);
        broker.add(LogLevel::Error, "a", message);
        broker.add(LogLevel::Warn, AUDIT_TARGET, message);
    }
}

/// The number of stored entries, and the number of dropped ones that the stream reports.
async fn stored_and_dropped(bucket: &Bucket, stream: LogStream) -> (i64, i64) {
    let count = |(stored, dropped), entry: LogEntry| match entry.fields.get("count") {
        Some(LogValue::Integer(count)) if entry.target == DROPPED_TARGET => (stored, dropped + count),
        _ => (stored + 1, dropped),
    };
    entries(bucket, stream).await.into_iter().fold((0, 0), count)
}

#[tokio::test]
async fn flood_is_dropped_and_counted_and_leaves_room_for_changes() {
    let (bucket, _) = bucket();
    let broker = TestBroker::new(1, LIMIT);
    flood(&broker, 1_000, "flood");
    for _ in 0..100 {
        broker.add(LogLevel::Info, AUDIT_TARGET, "changed");
    }
    assert!(broker.buffer.observe().pending_bytes <= LIMIT);
    broker.upload(&bucket).await;
    let [info, problem, refusal, 0] = broker.dropped()[..] else { panic!("{:?}", broker.dropped()) };
    assert!(info > 0 && problem > 0 && refusal > 0);
    let dropped = (info + problem) as i64;
    assert_eq!(stored_and_dropped(&bucket, LogStream::Broker).await, (2_000 - dropped, dropped));
    assert_eq!(stored_and_dropped(&bucket, LogStream::Audit).await, (1_100 - refusal as i64, refusal as i64));
    let changes =
        messages(&bucket, LogQuery { stream: LogStream::Audit, only_changes: true, ..Default::default() }).await;
    assert_eq!(changes.len(), 101);
    assert!(changes[100].starts_with("entries dropped"), "no filter hides a gap");

    flood(&broker, 1, "flood");
    assert_eq!(broker.dropped()[0], info + 1, "an upload does not renew the limit");
    broker.clock.advance(60_000);
    flood(&broker, 1, "flood");
    assert_eq!(broker.dropped()[0], info + 1, "the next minute does");
}

#[test]
fn changes_may_use_the_whole_limit_and_no_more() {
    let broker = TestBroker::new(1, LIMIT);
    for _ in 0..1_000 {
        broker.add(LogLevel::Info, AUDIT_TARGET, "changed");
    }
    assert!((LIMIT - 200..=LIMIT).contains(&broker.buffer.observe().pending_bytes));
    assert!(broker.dropped()[3] > 0);
}

#[tokio::test]
async fn failing_bucket_bounds_memory_and_gets_each_kept_entry_once() {
    let (bucket, store) = bucket();
    let broker = TestBroker::new(1, UNLIMITED);
    let mut task = UploadTask::new(broker.context.clone(), async || Ok(bucket.clone()));
    store.fail(true);
    for _ in 0..10 {
        flood(&broker, 4, &"x".repeat(60_000));
        task.upload().await;
        broker.clock.advance(60_000);
    }
    broker.add(LogLevel::Info, AUDIT_TARGET, "changed");
    let observed = broker.buffer.observe();
    assert!(observed.pending_bytes <= LOG_BUFFER_BYTES / 4 * 3 + 200, "{observed:?}");
    assert_eq!((observed.uploads, observed.failed_uploads), (0, 10));
    assert_eq!(broker.dropped(), [6, 6, 6, 0]);

    store.fail(false);
    task.upload().await;
    assert_eq!(broker.buffer.observe().pending_bytes, 0);
    assert_eq!(stored_and_dropped(&bucket, LogStream::Audit).await, (35, 6));
    let puts = store.puts.load(Ordering::SeqCst);
    task.upload().await;
    assert_eq!(store.puts.load(Ordering::SeqCst), puts, "without entries there is no request");
}

fn start_uploader(broker: &TestBroker, bucket: &Bucket) -> LogUploader {
    let bucket = bucket.clone();
    LogUploader::start(broker.buffer.clone(), "a".to_owned(), async move || Ok(bucket.clone())).expect("a thread")
}

#[tokio::test]
async fn stop_uploads_the_rest_under_the_last_id() {
    let (bucket, _) = bucket();
    let broker = TestBroker::new(1, UNLIMITED);
    let uploader = start_uploader(&broker, &bucket);
    let id = Arc::new(parking_lot::Mutex::new(Some(3)));
    let source = id.clone();
    uploader.follow_broker_id(move || *source.lock());
    *id.lock() = None;
    broker.add(LogLevel::Info, "a", "broker stopped");
    uploader.stop();
    let [entry] = &entries(&bucket, LogStream::Broker).await[..] else { panic!("one entry") };
    assert_eq!((entry.message.as_str(), entry.broker), ("broker stopped", Some(3)));
}

#[test]
fn silent_bucket_delays_neither_entries_nor_the_end_of_a_stop() {
    let (bucket, store) = bucket();
    let broker = TestBroker::new(1, LIMIT);
    store.hold(true);
    let uploader = start_uploader(&broker, &bucket);
    flood(&broker, 1, "before");
    uploader.stop();
    // The upload still waits for its response.
    flood(&broker, 1, "during");
    assert_eq!((broker.buffer.observe().uploads, broker.dropped()), (0, vec![0; 4]));
}

#[tokio::test]
async fn panic_is_logged_and_uploaded_before_the_interval_ends() {
    let (bucket, _) = bucket();
    let broker = TestBroker::new(1, UNLIMITED);
    let uploader = start_uploader(&broker, &bucket);
    uploader.capture_panics();
    let worker = std::thread::Builder::new().name("worker".to_owned()).spawn(|| panic!("an invariant is broken"));
    assert!(worker.expect("a thread").join().is_err());
    let uploaded = async {
        while broker.buffer.observe().uploads == 0 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(LOG_UPLOAD_INTERVAL - Duration::from_secs(1), uploaded).await.expect("an early upload");
    let query = LogQuery { text: Some("reason=an invariant".to_owned()), ..LogQuery::default() };
    let entry = pages(&bucket, query).await.concat().remove(0);
    assert_eq!((entry.level, entry.fields["thread"].to_string()), (LogLevel::Error, "worker".to_owned()));
    assert!(entry.fields["location"].to_string().contains("uploads.rs:"));
}
