//! Records that the console sends. Its pages of records are tested in `tests/browser/records.js`.

use std::time::Duration;

use anyhow::Result;
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::console::ask;
use lockgate_harness::operator::admin_login;
use lockgate_harness::until;
use lockgate_harness::wire::{Connection, tls_config};
use serde_json::{Value, json};

#[test]
fn sent_records_count_for_the_quota_and_are_audited_without_their_content() -> Result<()> {
    let broker = Broker::start(&Options::default())?;
    let mut connection = Connection::login(broker.address(), tls_config(&broker.ca_path())?, &admin_login(&broker)?)?;
    let mut page = |is_post: bool, path: &str, fields: Value| {
        let request = json!({"Page": {"is_post": is_post, "path": path, "fields": fields}});
        ask(&mut connection, &request).map(|response| response.to_string())
    };
    page(true, "change", json!({"kind": "create-topic", "topic": "orders", "partitions": "1"}))?;
    let typed = json!({"topic": "orders", "value": "confidential"});
    let stored = json!({"topic": "orders", "partition": "0", "offset": "0", "to": "orders"});
    for (path, fields, offset) in [("produce", typed, 0), ("resend", stored, 1)] {
        assert!(!page(false, path, fields.clone())?.contains("Redirect"), "a link has sent a record");
        let response = page(true, path, fields)?;
        assert!(response.contains(&format!("offset={offset}&done=1")), "{response}");
    }
    let refused = page(true, "produce", json!({"topic": "__consumer_offsets", "key": "k", "value": "v"}))?;
    assert!(!refused.contains("Redirect"), "{refused}");

    let quota = json!({"kind": "set-quota", "user": "admin", "key": "producer_byte_rate", "value": "100"});
    assert!(page(true, "change", quota)?.contains("Redirect"));
    let large = json!({"topic": "orders", "value": "x".repeat(100_000)});
    assert!(page(true, "produce", large.clone())?.contains("offset=2&done=1"));
    let refused = page(true, "produce", large)?;
    assert!(refused.contains("producer_byte_rate is exceeded"), "{refused}");

    let entries = [
        "Produce a record to partition 0 of orders, at offset 0.",
        "Send offset 0 of partition 0 of orders again to partition 0 of orders, at offset 1.",
    ];
    let is_audited = |entry: &str| {
        broker
            .log_text()
            .lines()
            .any(|line| ["lockgate::audit", "User:admin", entry].iter().all(|word| line.contains(word)))
    };
    until(Duration::from_secs(60), "the audit entries", || entries.into_iter().all(is_audited).then_some(()))?;
    assert!(!broker.log_text().contains("confidential"));
    Ok(())
}
