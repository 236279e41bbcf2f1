//! Deleted topics come back during their grace period, on a single broker and in a cluster.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{DescribeClusterRequest, InitProducerIdRequest};
use lockgate_client::admin::{AclOperation, AclResourceType};
use lockgate_extensions::DELETED_TOPICS_TAG;
use lockgate_harness::arguments::{ApiVersion, BrokerIndex, Brokers, COMMIT, Offset, PartitionIndex, Partitions};
use lockgate_harness::batch::{Batch, now_ms};
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::guide::{Guide, shell};
use lockgate_harness::kcat::Kcat;
use lockgate_harness::moves::move_and_wait;
use lockgate_harness::operator::Operator;
use lockgate_harness::requests::{
    ACKS_ALL, add_to_transaction, commit, committed, end_transaction, produce_request, produced, transactional_id,
};
use lockgate_harness::segments::{segment_files, stored_batches};
use lockgate_harness::terraform::Terraform;
use lockgate_harness::wire::{Connection, Login, check, tls_config};
use lockgate_harness::{step, until};
use serde_json::{Value, json};

const TIMEOUT: Duration = Duration::from_secs(120);
const MAINTENANCE: &str = "maintenance_interval_ms = 200";
const TRANSACTIONAL: i16 = 0x10;
const PASSWORD: &str = "guest's own secret";

fn options() -> Options {
    Options { plaintext: true, top: vec![MAINTENANCE.to_owned()], ..Options::default() }
}

/// Repeats a request at all brokers until the one that is responsible has accepted it.
fn ask<T>(brokers: &[Broker], request: impl Fn(&mut Connection) -> Result<T>) -> Result<T> {
    let mut errors = Vec::new();
    let answer = until(TIMEOUT, "a broker accepts the request", || {
        errors.clear();
        let at = |broker: &Broker| request(&mut Connection::plain(broker.plaintext_address())?);
        brokers.iter().find_map(|broker| at(broker).map_err(|error| errors.push(error)).ok())
    });
    answer.with_context(|| format!("{errors:?}"))
}

fn write(brokers: &[Broker], topic: &str, batch: &Batch) -> Result<()> {
    let id = (batch.attributes == TRANSACTIONAL).then(|| transactional_id("writer"));
    let request =
        produce_request(topic, PartitionIndex(0), ACKS_ALL, batch.encode().freeze()).with_transactional_id(id);
    ask(brokers, |connection| check(produced(&connection.call(&request, ApiVersion(9))?)?.0, "Produce"))
}

/// Waits until `read_committed` returns these values. A repeated write may have stored one twice.
fn has_values(broker: &Broker, topic: &str, expected: &[&str]) -> Result<()> {
    let kcat = Kcat::plain(broker.plaintext_address());
    let mut values = Vec::new();
    let read = until(TIMEOUT, "the committed records are read", || {
        values = kcat.read(topic).ok()?.iter().map(|record| record.value().to_owned()).collect();
        values.dedup();
        (values == expected).then_some(())
    });
    read.with_context(|| format!("{topic} has {values:?}"))
}

/// Runs commands as the administrator.
fn run(broker: &Broker, commands: &str) -> Result<String> {
    let data = broker.data().display();
    let variables = format!("LOCKGATE_CLUSTER=file://{data} LOCKGATE_BOOTSTRAP_SERVERS={}", broker.bootstrap());
    shell(broker.data(), &format!("export {variables}\n{commands}"))
}

fn is_refused(broker: &Broker, command: &str, sentence: &str) -> Result<()> {
    let error = run(broker, command).err().with_context(|| format!("{command} has succeeded"))?.to_string();
    ensure!(error.contains(sentence), "{error}");
    Ok(())
}

fn json(broker: &Broker, arguments: &str) -> Result<Value> {
    Ok(serde_json::from_str(&run(broker, &format!("lockgate --json {arguments}"))?)?)
}

fn deleted_names(operator: &Operator) -> Option<Vec<String>> {
    Some(operator.wait(operator.admin().list_deleted_topics()).ok()?.into_iter().map(|topic| topic.name).collect())
}

fn restart_with(broker: &mut Broker, from: &str, to: &str) -> Result<()> {
    let config = std::fs::read_to_string(broker.config_path())?;
    ensure!(config.contains(from), "{config}");
    broker.kill()?;
    std::fs::write(broker.config_path(), config.replace(from, to))?;
    broker.start_again().map(drop)
}

/// Deletes `orders` during a transaction, and creates another topic with its name, to which the same group commits.
/// Returns the description of the first one.
fn delete_and_replace(brokers: &[Broker]) -> Result<Value> {
    run(
        &brokers[0],
        "lockgate topic create orders --partitions 2 --config segment.ms=3600000; lockgate topic create other",
    )?;
    write(brokers, "orders", &Batch::of(["old"]))?;
    ask(brokers, |connection| commit(connection, "readers", "orders", Offset(1)))?;

    // The timeout is longer than the test, so only the deletion can abort the transaction.
    let init = InitProducerIdRequest::default().with_transactional_id(Some(transactional_id("writer")));
    let init = init.with_transaction_timeout_ms(900_000);
    let producer = ask(brokers, |connection| {
        let answer = connection.call(&init, ApiVersion(2))?;
        check(answer.error_code, "InitProducerId").map(|()| (answer.producer_id.0, answer.producer_epoch))
    })?;

    for topic in ["orders", "other"] {
        ask(brokers, |connection| check(add_to_transaction(connection, "writer", producer, topic)?, "AddPartitions"))?;
        let (producer_id, producer_epoch) = producer;
        let batch =
            Batch { producer_id, producer_epoch, base_sequence: 0, attributes: TRANSACTIONAL, ..Batch::of(["open"]) };
        write(brokers, topic, &batch)?;
        write(brokers, topic, &Batch::of(["later"]))?;
    }

    let described = json(&brokers[0], "topic describe orders")?;
    run(&brokers[0], "lockgate topic delete orders; lockgate topic create orders")?;

    has_values(&brokers[0], "other", &["later"]).context("the whole transaction is aborted")?;
    ask(brokers, |connection| {
        let code = end_transaction(connection, "writer", producer, COMMIT)?;
        ensure!(code == ResponseError::ProducerFenced.code(), "the commit has returned {code}");
        Ok(())
    })?;

    ensure!(ask(brokers, |connection| committed(connection, "readers", "orders"))? == -1, "an inherited offset");
    write(brokers, "orders", &Batch::of(["new"]))?;
    ask(brokers, |connection| commit(connection, "readers", "orders", Offset(70)))?;
    Ok(described[0].clone())
}

/// Restores the first `orders` as `recovered`, and checks both topics.
fn restore_beside_the_new_topic(brokers: &[Broker], through: &Broker, before: &Value) -> Result<()> {
    let listed = json(through, "topic list --deleted")?;
    let day = listed[0]["purge_ms"].as_i64().zip(listed[0]["deleted_ms"].as_i64()).map(|(end, start)| end - start);
    ensure!(listed[0]["id"] == before["topic_id"] && listed[0]["deleted_by"] == "User:admin", "{listed} {before}");
    ensure!(day == Some(86_400_000), "{listed}");
    is_refused(through, "lockgate topic restore orders", "Choose another name with --as")?;
    run(through, "lockgate topic restore orders --as recovered")?;
    let after = json(through, "topic describe recovered")?;
    ensure!(["topic_id", "configs"].iter().all(|field| after[0][field] == before[field]), "{before} became {after}");
    for (topic, offset) in [("recovered", 1), ("orders", 70)] {
        let found = ask(brokers, |connection| committed(connection, "readers", topic))?;
        ensure!(found == offset, "the offset of {topic} is {found}");
    }
    write(brokers, "recovered", &Batch::of(["again"]))?;
    has_values(through, "recovered", &["old", "later", "again"])?;
    has_values(through, "orders", &["new"])
}

#[test]
fn single_broker_restores_a_topic_after_a_crash() -> Result<()> {
    let mut brokers = [Broker::start(&options())?];
    let before = delete_and_replace(&brokers).with_context(|| brokers[0].log_tail())?;
    brokers[0].kill()?;
    brokers[0].start_again()?;
    restore_beside_the_new_topic(&brokers, &brokers[0], &before).with_context(|| brokers[0].log_tail())?;
    ensure!(!brokers[0].data().join("strays").exists(), "the start has set partitions aside");
    Ok(())
}

#[test]
fn cluster_restores_a_moved_topic_after_a_failover() -> Result<()> {
    let settings = ["shards = 3", "balance = false"].map(str::to_owned).to_vec();
    let mut cluster = Cluster::start(Brokers(2), &Options { cluster: settings, ..options() })?;
    cluster.settled()?;
    fail_over_and_restore(&mut cluster).with_context(|| cluster.log_tails())
}

fn fail_over_and_restore(cluster: &mut Cluster) -> Result<()> {
    Operator::of(&cluster.brokers[0])?.create_topic("moved", Partitions(1), &[])?;
    write(&cluster.brokers, "moved", &Batch::of(["lent"]))?;
    move_and_wait(&mut cluster.connect(BrokerIndex(0))?, &("moved".to_owned(), 0))?;
    run(&cluster.brokers[0], "lockgate topic delete moved")?;
    let before = delete_and_replace(&cluster.brokers)?;
    let controller = cluster.controller()?;
    cluster.brokers[controller].kill()?;
    cluster.settled_with(1 - controller, Brokers(1))?;
    let survivor = &cluster.brokers[1 - controller];
    run(survivor, "lockgate topic restore moved")?;
    has_values(survivor, "moved", &["lent"])?;
    restore_beside_the_new_topic(&cluster.brokers, survivor, &before)?;
    ensure!(!survivor.log_text().contains("unknown partition"), "a shard does not know a deleted topic");

    let partitions = || {
        let metrics = survivor.metrics().ok()?;
        metrics.lines().find_map(|line| line.strip_prefix("lockgate_partitions ")?.parse::<u32>().ok())
    };
    let open = partitions().context("no metric of partitions")?;
    run(survivor, "lockgate topic delete moved; lockgate topic purge moved")?;
    until(TIMEOUT, "the shard deletes the purged topic", || (partitions()? < open).then_some(()))
}

#[test]
fn retention_and_the_grace_period_remove_the_data_but_a_full_disk_does_not() -> Result<()> {
    let mut broker = Broker::start(&options())?;
    let operator = Operator::plain(broker.plaintext_address())?;
    let create = |broker: &Broker, name: &str, retention: &[(&str, &str)]| -> Result<_> {
        let id = operator.create_topic(name, Partitions(1), retention)?;
        write(std::slice::from_ref(broker), name, &Batch { timestamp: now_ms() - 600_000, ..Batch::of(["record"]) })?;
        Ok(id)
    };

    step("delete topics with the default grace period");
    let forever = [("retention.ms", "-1")];
    let aging = create(&broker, "aging", &[])?;
    let kept = create(&broker, "kept", &forever)?;
    let expiring = create(&broker, "expiring", &forever)?;
    let live = create(&broker, "live", &forever)?;
    run(&broker, "lockgate topic delete aging kept")?;
    let batches =
        |broker: &Broker, id| stored_batches(broker.data(), id, PartitionIndex(0)).ok().map(|batches| batches.len());
    let is_gone = |broker: &Broker, id| segment_files(broker.data(), id, PartitionIndex(0)).is_err().then_some(());
    ensure!(batches(&broker, aging) == Some(1), "the deletion has removed the record");

    let short_times = "topic_deletion_grace_ms = 1\ntopic_defaults.\"retention.ms\" = \"1000\"";
    restart_with(&mut broker, MAINTENANCE, &format!("{MAINTENANCE}\n{short_times}"))?;
    until(TIMEOUT, "retention deletes the record", || batches(&broker, aging).filter(|count| *count == 0))?;
    run(&broker, "lockgate topic delete expiring")?;
    until(TIMEOUT, "the grace period ends", || is_gone(&broker, expiring))?;
    let names = until(TIMEOUT, "the deleted topics are listed", || deleted_names(&operator))?;
    ensure!(names == ["aging", "kept"], "earlier deletions keep their day, but there are {names:?}");

    restart_with(&mut broker, &format!("reserve_bytes = {}", 64 << 20), &format!("reserve_bytes = {}", 1_u64 << 60))?;
    run(&broker, "lockgate topic delete live")?;
    until(TIMEOUT, "a check for due topics has run", || is_gone(&broker, live))?;
    ensure!(batches(&broker, kept) == Some(1), "the full disk has ended the grace period");
    run(&broker, "lockgate topic purge kept")?;
    until(TIMEOUT, "the purge frees the disk", || is_gone(&broker, kept))?;
    is_refused(&broker, "lockgate topic restore kept", "No deleted topic has this name")
}

#[test]
fn page_works_as_written_and_only_for_administrators() -> Result<()> {
    step("follow the page");
    let page = Guide::read("docs/deleted-topics.md")?;
    let top = vec![page.block("toml")?];
    let broker = Broker::start(&Options { top, ..options() })?;
    let operator = Operator::of(&broker)?;
    operator.create_user("guest", PASSWORD)?;
    operator.allow("guest", AclResourceType::Topic, "orders-", &[AclOperation::All])?;
    operator.allow("guest", AclResourceType::Topic, "payments", &[AclOperation::All])?;
    operator.create_topic("orders", Partitions(1), &[])?;
    let mut printed = String::new();
    for heading in ["## Restore a topic", "## If the name is taken", "## Purge a topic"] {
        printed += &run(&broker, &page.section(heading)?.block("sh")?)?;
    }
    ensure!(printed.contains(&page.block("text")?), "{printed}");

    step("restore one of two topics with the same name");
    run(&broker, "for i in 1 2; do lockgate topic create payments; lockgate topic delete payments; done")?;
    is_refused(&broker, "lockgate topic purge payments", "Choose one with --id")?;
    let id = json(&broker, "topic list --deleted")?[0]["id"].as_str().context("no id")?.to_owned();
    operator.create_topic("a.b", Partitions(1), &[])?;
    is_refused(&broker, &format!("lockgate topic restore --id {id} --as a_b"), "collides with 'a.b'")?;
    let planned = json(&broker, &format!("topic restore --id {id} --dry-run"))?;
    ensure!(planned["acls"][0]["resource_name"] == "payments" && planned["acls"][1].is_null(), "{planned}");

    step("refuse a user who is not an administrator");
    run(&broker, "lockgate acl create --principal User:guest --cluster-resource --operation Describe")?;
    let login = Login { user: "guest".to_owned(), password: PASSWORD.to_owned() };
    let mut guest = Connection::login(broker.address(), tls_config(&broker.ca_path())?, &login)?;
    for field in [json!({"restore": {"id": id}}), json!({"purge": {"id": id}})] {
        let field = field.to_string().into();
        let request = DescribeClusterRequest::default().with_unknown_tagged_field(DELETED_TOPICS_TAG, field);
        let code = guest.call(&request, ApiVersion(1))?.error_code;
        ensure!(code == ResponseError::ClusterAuthorizationFailed.code(), "{request:?} has returned {code}");
    }
    ensure!(deleted_names(&operator).is_some_and(|names| names == ["payments"; 2]), "a deleted topic has changed");

    step("list only the topics that the user may describe");
    let list = DescribeClusterRequest::default().with_unknown_tagged_field(DELETED_TOPICS_TAG, "\"list\"".into());
    let listing = format!("{:?}", guest.call(&list, ApiVersion(1))?);
    ensure!(listing.contains("payments"), "{listing}");
    run(&broker, "lockgate acl create --principal User:guest --topic payments --operation Describe --deny")?;
    let listing = guest.call(&list, ApiVersion(1))?;
    ensure!(listing.unknown_tagged_fields.values().any(|field| field.as_ref() == b"[]"), "{listing:?}");

    step("check the audit log");
    for operation in ["ListDeletedTopics", "RestoreTopic", "PurgeTopic"] {
        let is_entry = |line: &str| ["lockgate::audit", "User:admin", operation].iter().all(|part| line.contains(part));
        until(TIMEOUT, &format!("{operation} is audited"), || broker.log_text().lines().any(is_entry).then_some(()))?;
    }
    Ok(())
}

#[test]
fn terraform_imports_a_topic_that_it_has_deleted() -> Result<()> {
    let broker = Broker::start(&options())?;
    let provider = format!("provider \"lockgate\" {{\n  cluster = \"file://{}\"\n}}\n", broker.data().display());

    let page = Guide::read("docs/deleted-topics.md")?.section("## Terraform")?;
    let example = page.block("hcl")?;
    let (resource, _) = example.split_once("import {").context("no import block")?;
    let unprotected = resource.replacen("{\n", "{\n  deletion_protection = false\n", 1);

    step("create the topic");
    let terraform = Terraform::new(&format!("{provider}{unprotected}"))?;
    terraform.apply()?;
    write(std::slice::from_ref(&broker), "orders", &Batch::of(["kept"]))?;

    step("destroy and restore it");
    terraform.write("main.tf", &provider)?;
    terraform.apply()?.includes("1 destroyed")?;
    run(&broker, "lockgate topic restore orders")?;

    step("import it");
    terraform.write("main.tf", &format!("{provider}{example}"))?;
    terraform.apply()?.includes("1 imported, 0 added, 0 changed, 0 destroyed")?;

    step("delete and restore it outside Terraform");
    run(&broker, "lockgate topic delete orders; lockgate topic restore orders")?;
    terraform.plans_nothing()?;
    has_values(&broker, "orders", &["kept"])
}
