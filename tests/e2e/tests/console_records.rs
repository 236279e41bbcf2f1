//! Records that the console sends. Its pages of records are tested in `tests/browser/records.js`.

use std::time::Duration;

use anyhow::{Context, Result};
use lockgate_harness::arguments::{Brokers, Partitions};
use lockgate_harness::availability::leaders;
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::console::{Console, confirming_form};
use lockgate_harness::guide::Prompt;
use lockgate_harness::operator::Operator;
use lockgate_harness::{step, until};
use serde_json::json;

fn prompt(broker: &Broker) -> Result<Prompt> {
    Prompt::new(format!("export LOCKGATE_CLUSTER=file://{}", broker.data().display()))
}

#[test]
fn sent_records_count_for_the_quota_and_are_audited_without_their_content() -> Result<()> {
    let broker = Broker::start(&Options::default())?;
    let mut console = Console::of(&broker)?;
    console.change("change", &json!({"kind": "create-topic", "topic": "orders", "partitions": "1"}))?;
    let typed = json!({"topic": "orders", "value": "confidential"});
    let stored = json!({"topic": "orders", "partition": "0", "offset": "0", "to": "orders"});
    for (path, fields, offset) in [("produce", typed, 0), ("resend", stored, 1)] {
        let form = console.preview(path, &fields)?;
        assert!(!console.get(path, &form)?.ends_with("done=1"), "a link has sent a record");
        let response = console.post(path, &form)?;
        assert!(response.ends_with(&format!("offset={offset}&done=1")), "{response}");
    }

    let quota = json!({"kind": "set-quota", "user": "admin", "key": "producer_byte_rate", "value": "100"});
    console.change("change", &quota)?;
    let large = json!({"topic": "orders", "value": "x".repeat(100_000)});
    assert!(console.change("produce", &large)?.ends_with("offset=2&done=1"));
    let form = console.preview("produce", &large)?;
    let refused = console.post("produce", &form)?;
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

#[test]
fn key_is_deleted_in_each_partition_that_has_it() -> Result<()> {
    let broker = Broker::start(&Options::default())?;
    let prompt = prompt(&broker)?;
    let mut console = Console::of(&broker)?;
    // Partition 1 has a text that reads like the key in hex, and in partition 3 the key is deleted already.
    prompt.run(
        "lockgate topic create prices --partitions 1 --config cleanup.policy=compact
         echo k:old | lockgate produce prices -K :
         lockgate topic alter prices --partitions 5
         printf '6b:other\nkk:other\n' | lockgate produce prices -K : -p 1
         (echo k:new; seq 200 | sed 's/$/:other/') | lockgate produce prices -K : -p 2
         printf 'k:gone\nk:-\n' | lockgate produce prices -K : -p 3 --null-marker -",
    )?;
    let record = json!({"topic": "prices", "partition": "0", "offset": "0"});
    let form = console.preview("delete-key", &record)?;
    assert_eq!(form["partitions"], "0, 2");

    step("the key appears in a partition that the preview did not name");
    prompt.run("echo k:late | lockgate produce prices -K : -p 4")?;
    let page = console.post("delete-key", &form)?;
    assert!(page.contains("the key was found in partition 4"), "{page}");

    let form = confirming_form(&page, &record)?;
    for _click in 0..2 {
        assert!(console.post("delete-key", &form)?.ends_with("partition=0&offset=1&done=1"));
    }
    let records =
        prompt.run(r"lockgate consume prices -b -e --null-marker - -f '%p %k %v\n' | grep ' k ' | sort -sk1,1")?;
    let expected = ["0 k old", "0 k -", "2 k new", "2 k -", "3 k gone", "3 k -", "4 k late", "4 k -"];
    assert_eq!(records.lines().collect::<Vec<_>>(), expected);
    Ok(())
}

#[test]
fn internal_topics_have_no_preview_of_a_write_or_a_deletion() -> Result<()> {
    let tables = vec!["[schema_registry]\nenabled = true\nbind = '127.0.0.1:0'".to_owned()];
    let broker = Broker::start(&Options { tables, ..Options::default() })?;
    let prompt = prompt(&broker)?;
    let mut console = Console::of(&broker)?;
    prompt.run(
        r#"echo '"string"' >name.avsc; lockgate schema register names name.avsc
        lockgate topic create orders; echo k:v | lockgate produce orders -K :"#,
    )?;
    let schemas = prompt.run("lockgate consume _schemas -b -e")?;

    for topic in ["_schemas", "__consumer_offsets"] {
        let refusal = format!("The topic {topic} is internal");
        for (path, kind) in [
            ("produce", ""),
            ("delete-key", ""),
            ("change", "empty-topic"),
            ("change", "delete-topic"),
            ("change", "add-partitions"),
        ] {
            let fields = json!({
                "kind": kind, "topic": topic, "partition": "0", "offset": "0", "partitions": "99", "key": "k", "preview": "1",
            });
            for page in [console.get(path, &fields)?, console.post(path, &fields)?] {
                assert!(page.contains(&refusal) && !page.contains(r#"name="token""#), "{path} {kind}: {page}");
            }
        }

        let form =
            console.preview("resend", &json!({"topic": "orders", "partition": "0", "offset": "0", "to": topic}))?;
        assert!(console.post("resend", &form)?.contains(&refusal));
    }
    assert_eq!(prompt.run("lockgate consume _schemas -b -e")?, schemas);
    Ok(())
}

#[test]
fn record_is_sent_once_through_any_broker_and_across_a_failover() -> Result<()> {
    let mut cluster = Cluster::start(Brokers(3), &Options { plaintext: true, ..Options::default() })?;
    cluster.settled()?;
    let survivor = cluster.controller()?;
    let victim = (survivor + 1) % 3;
    Operator::of(&cluster.brokers[survivor])?.create_topic("orders", Partitions(12), &[])?;
    let victim_port = cluster.brokers[victim].plaintext_address().port();
    let partition = until(Duration::from_secs(60), "the victim leads a partition", || {
        let leaders = leaders(cluster.brokers[victim].plaintext_address(), "orders").ok()?;
        leaders.into_iter().find(|(_, port)| *port == victim_port).map(|(partition, _)| partition)
    })?;
    let record = |value: &str| json!({"topic": "orders", "value": value, "to_partition": partition.to_string()});

    step("a load balancer leads the clicks on one form to all brokers at once");
    let mut consoles = cluster.brokers.iter().map(Console::of).collect::<Result<Vec<_>>>()?;
    let balanced_form = consoles[victim].preview("produce", &record("balanced"))?;
    let responses = std::thread::scope(|scope| {
        let clicks: Vec<_> =
            consoles.iter_mut().map(|console| scope.spawn(|| console.post("produce", &balanced_form))).collect();
        clicks.into_iter().map(|click| click.join().expect("no panic")).collect::<Result<Vec<_>>>()
    })?;
    assert!(responses.iter().all(|response| response.ends_with("offset=0&done=1")), "{responses:?}");

    step("the partition's leader fails between the form and the click");
    let console = &mut consoles[survivor];
    let mut form = console.preview("produce", &record("failover"))?;
    cluster.brokers[victim].kill()?;
    let mut response = console.post("produce", &form)?;
    // On a loaded machine, the failover can outlast the console's wait.
    for _retry in 0..8 {
        if response.contains("The record was not sent") {
            form = confirming_form(&response, &form)?;
            response = console.post("produce", &form)?;
        }
    }
    assert!(response.ends_with("offset=1&done=1"), "{response}");
    assert_eq!(console.post("produce", &form)?, response);

    step("the broker that knew the first form's token is gone");
    let page = console.post("produce", &balanced_form)?;
    assert!(page.contains("its preview has expired") && page.contains("balanced</textarea>"), "{page}");
    let next = console.change("produce", &record("last")).context("after the failover")?;
    assert!(next.ends_with("offset=2&done=1"), "{next}");
    Ok(())
}
