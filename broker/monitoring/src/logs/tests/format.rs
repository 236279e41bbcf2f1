//! Entries and objects.

use lockgate_extensions::LogValue;
use rand::RngExt;
use serde_json::json;

use super::*;
use crate::logs::limits::{LOG_ENTRY_BYTES, LOG_VALUE_BYTES};
use crate::logs::object::{LogSource, ObjectName, decode, encode_line};

#[tokio::test]
async fn entry_has_its_source_and_the_fields_of_its_spans() {
    let (bucket, _) = bucket();
    let broker = TestBroker::new(2, UNLIMITED);
    broker.log(|| {
        let span = tracing::info_span!("connection", peer = "10.0.0.7", topic = "other", user = tracing::field::Empty);
        span.record("user", "alice");
        span.in_scope(|| tracing::warn!(target: "a::b", topic = "orders", bytes = 7_u64, full = true, "line\n{}", 2));
    });
    broker.upload(&bucket).await;
    let fields = json!({"peer": "10.0.0.7", "user": "alice", "topic": "orders", "bytes": 7, "full": true});
    let expected = json!([{"time_ms": START_MS, "host": "host-2", "broker": 2, "level": "warn", "target": "a::b",
        "message": "line\n2", "fields": fields}]);
    assert_eq!(json!(entries(&bucket, LogStream::Broker).await), expected);
    let [name] = &object_names(&bucket).await[..] else { panic!("one object") };
    assert!(name.starts_with("prod/logs/broker/2027-01-15T08/1800000000000-1800000000000-"), "{name}");
}

#[tokio::test]
async fn long_values_are_cut_at_a_character() {
    let (bucket, _) = bucket();
    let broker = TestBroker::new(1, UNLIMITED);
    let long = "€".repeat(100_000);
    broker.log(|| tracing::info!(a = "short", b = long, c = ?long, d = long, "{long}"));
    broker.upload(&bucket).await;
    let entry = entries(&bucket, LogStream::Broker).await.remove(0);
    assert!(entry.message.ends_with("€…") && entry.message.len() <= LOG_VALUE_BYTES + '…'.len_utf8());
    assert_eq!(entry.fields["a"], LogValue::Text("short".to_owned()));
    assert!(encode_line(&entry).len() < LOG_ENTRY_BYTES + 300);
}

#[test]
fn random_objects_round_trip_and_damage_stays_in_its_line() {
    let mut random = lockgate_seed::rng(45);
    for _ in 0..200 {
        let first_ms = random.random_range(0..i64::MAX);
        let name = ObjectName { first_ms, last_ms: first_ms + 1, process: random.random(), number: random.random() };
        assert_eq!(ObjectName::parse(&name.file()), Some(name));
        assert_eq!(ObjectName::parse(&format!("+{}", name.file())), None);
        assert!(name.path(LogStream::Audit).starts_with("logs/audit/"));

        let characters = ['\n', '"', '\\', '\u{1b}', 'a', '€', '{'];
        let message: String = (0..20).map(|_| characters[random.random_range(0..characters.len())]).collect();
        let fields = [(message.clone(), LogValue::Integer(random.random()))].into();
        let entry = LogEntry { time_ms: first_ms, message, fields, ..LogEntry::default() };
        let source = encode_line(&LogSource { host: "a".to_owned(), broker: Some(1) });
        let mut damaged = encode_line(&entry);
        let at = random.random_range(0..damaged.len() - 1);
        damaged[at] = 0;
        let content = [source, damaged, encode_line(&entry)].concat();
        let decoded: Vec<_> = decode(&content).map(|line| line.map(|(entry, _)| entry)).collect();
        assert_eq!(decoded, [None, Some(LogEntry { host: "a".to_owned(), broker: Some(1), ..entry })]);
    }
}
