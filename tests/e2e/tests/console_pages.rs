//! What the console shows, also while a broker is down. Its pages are tested in `tests/browser`.

use std::time::Duration;

use anyhow::{Result, ensure};
use lockgate_harness::arguments::{ApiVersion, Brokers, Partitions};
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::console::ask;
use lockgate_harness::guide::shell;
use lockgate_harness::operator::{Operator, admin_login};
use lockgate_harness::wire::{Connection, check, tls_config};
use lockgate_harness::{streams, until};
use serde_json::{Value, json};

fn page(broker: &Broker, path: &str, fields: Value) -> Result<String> {
    let mut connection = Connection::login(broker.address(), tls_config(&broker.ca_path())?, &admin_login(broker)?)?;
    let request = json!({"Page": {"is_post": false, "path": path, "fields": fields}});
    Ok(ask(&mut connection, &request)?.to_string())
}

#[test]
fn streams_group_is_shown_with_its_state_and_members() -> Result<()> {
    let broker = Broker::start(&Options { plaintext: true, ..Options::default() })?;
    let join = streams::join("counting", "first-thread", streams::counting("missing"));
    check(Connection::plain(broker.plaintext_address())?.call(&join, ApiVersion(1))?.error_code, "joined")?;
    for (path, text) in [("groups", "counting"), ("group", "first-thread")] {
        let shown = page(&broker, path, json!({"group": "counting"}))?;
        ensure!([text, "streams", "NotReady"].iter().all(|text| shown.contains(text)), "{shown}");
    }
    Ok(())
}

#[test]
fn preview_names_a_later_loss_and_keys_that_move() -> Result<()> {
    let broker = Broker::start(&Options::default())?;
    Operator::of(&broker)?.create_topic(
        "kept",
        Partitions(1),
        &[("cleanup.policy", "compact,delete"), ("retention.ms", "-1")],
    )?;
    shell(broker.data(), "echo key:value | lockgate --cluster file://$PWD produce kept -K :")?;
    for (kind, warning) in [("configure-topic", "loses records sooner"), ("add-partitions", "move its keys for good")] {
        let form = json!({"kind": kind, "topic": "kept", "config": "retention.ms", "partitions": "2", "preview": "1"});
        let preview = page(&broker, "change", form)?;
        ensure!(preview.contains(warning), "{preview}");
    }
    Ok(())
}

#[test]
fn dead_letters_that_wait_or_would_wait_are_shown_and_offsets_link_to_records() -> Result<()> {
    let broker = Broker::start(&Options::default())?;
    ensure!(page(&broker, "", json!({}))?.contains("Nothing needs attention"));

    let run = |commands: &str| shell(broker.data(), &format!("export LOCKGATE_CLUSTER=file://$PWD\n{commands}"));
    run("lockgate topic create jobs dlq.jobs --partitions 1
         lockgate config set --group workers errors.deadletterqueue.topic.name=dlq.jobs
         printf 'good-job\\nbad-job\\n' | lockgate produce jobs
         lockgate consume jobs --group workers --share -b -n 1
         lockgate consume jobs --group workers -n 1 --acknowledge reject")?;

    let shows = |path: &str, fields: Value, text: &str| {
        let shown = page(&broker, path, fields)?;
        ensure!(shown.contains(text), "{shown}");
        Ok(shown)
    };

    let group = shows("group", json!({"group": "workers"}), "1 dead letters of jobs-0 wait: topic")?;
    let query = group.split_once("records?").and_then(|(_, rest)| rest.split_once('\\')).map_or("", |(query, _)| query);
    let query = query.replace("&#38;", "&").replace("&amp;", "&");
    let fields: Value = query.split('&').filter_map(|field| field.split_once('=')).collect();
    ensure!(!shows("records", fields, "bad-job")?.contains("good-job"));
    shows("", json!({}), "LockgateDeadLettersWait")?;

    run("lockgate config set --topic dlq.jobs errors.deadletterqueue.group.enable=true")?;
    shows("change", json!({"kind": "delete-topic", "topic": "dlq.jobs", "preview": "1"}), "The share group workers")?;
    let compact = json!({"kind": "configure-topic", "topic": "dlq.jobs", "config": "cleanup.policy", "value": "compact", "preview": "1"});
    shows("change", compact, "is compacted").map(drop)
}

#[test]
fn groups_and_details_show_what_is_left_while_a_broker_hangs() -> Result<()> {
    let cluster = Cluster::start(Brokers(3), &Options::default())?;
    cluster.settled()?;
    let controller = cluster.controller()?;
    let healthy = &cluster.brokers[controller];
    let lost = &cluster.brokers[(controller + 1) % 3];
    Operator::of(healthy)?.create_topic("orders", Partitions(12), &[])?;
    let reset = "for n in $(seq 0 11); do
        lockgate --cluster file://$PWD group reset-offsets billing-$n --topic orders --partition $n --to-latest
    done";
    until(Duration::from_secs(120), "the groups have offsets", || shell(&cluster.bucket(), reset).ok())?;

    lost.pause()?;
    let (groups, transactions, details) = std::thread::scope(|scope| {
        let groups = scope.spawn(|| page(healthy, "groups", json!({})));
        let transactions = scope.spawn(|| page(healthy, "transactions", json!({})));
        let details = page(healthy, "topic", json!({"topic": "orders"}));
        (groups.join().expect("no panic"), transactions.join().expect("no panic"), details)
    });

    let groups = groups?;
    let transactions = transactions?;
    let details = details?;

    // On a slow machine the others may have taken over already.
    let shown = groups.matches("group=billing-").count();
    ensure!(shown == 12 || shown > 0 && groups.contains("Groups of broker"), "{groups}");
    ensure!(transactions.contains("Transactional id"), "{transactions}");
    ensure!(
        transactions.contains("Transactions of broker") != transactions.contains("There are none"),
        "{transactions}"
    );
    let missing = details.matches(">not available<").count();
    ensure!(details.contains("retention.ms") && missing < 12, "{details}");
    ensure!((missing > 0) == details.contains("are not available. If a broker is down"), "{details}");
    Ok(())
}
