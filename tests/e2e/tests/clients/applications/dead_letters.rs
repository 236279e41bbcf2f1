//! The console sends the dead letters of Kafka Connect, Spring and a share group again, and their consumers get them.

use std::fs;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use lockgate_harness::arguments::Brokers;
use lockgate_harness::broker::free_ports;
use lockgate_harness::command::stdout_of;
use lockgate_harness::console::Console;
use lockgate_harness::program::workspace;
use lockgate_harness::streams::output_tail;
use lockgate_harness::until;
use serde_json::json;

use super::{Site, TIMEOUT, class_path, java};

/// Both partitioners would put this key elsewhere, so only the letter's header leads back to its partition.
const PRODUCE_ORDER: &str = "echo order-1:failing | lockgate produce orders -K : -p 2 -H trace=7";

/// Compiles a program of `tests/clients`, and returns the command that runs it.
fn compiled(site: &Site, libraries: &str, source: &str) -> Result<Command> {
    let mut javac = Command::new("javac");
    javac.args(["-proc:none", "-d", "classes", "-cp", &class_path(libraries)?]);
    stdout_of(javac.arg(workspace().join("tests/clients").join(libraries).join(source)).current_dir(site.path("")))?;
    java(libraries)
}

/// Waits until the command prints something, and returns that.
fn printed(site: &Site, command: &str) -> Result<String> {
    let output = until(TIMEOUT, command, || {
        std::thread::sleep(Duration::from_secs(1));
        site.shell(command).ok().filter(|output| !output.is_empty())
    });
    output.with_context(|| output_tail(&site.path("output")))
}

/// Waits for a letter, and sends it to the topic that the console suggests.
fn send_again(site: &Site, dead_letter_topic: &str) -> Result<()> {
    let partition = printed(site, &format!("lockgate consume {dead_letter_topic} -b -e -f %p"))?;
    let mut letter = json!({"topic": dead_letter_topic, "partition": partition, "offset": "0"});
    let mut console = Console::of(&site.cluster.brokers[0])?;
    let page = console.get("resend", &letter)?;
    ensure!(page.contains(r#"name="to" value="orders""#), "{page}");

    letter["to"] = "orders".into();
    let link = console.change("resend", &letter)?;
    ensure!(link.ends_with("topic=orders&partition=2&offset=1&done=1"), "{link}");
    Ok(())
}

#[test]
#[ignore = "make test-applications"]
fn letter_of_kafka_connect_is_sent_again() -> Result<()> {
    let site = Site::start(Brokers(1))?;
    site.follow("## Kafka Connect")?;
    let mut command = compiled(&site, "applications/connect", "FailingSink.java")?;
    let [rest_port] = free_ports();
    site.shell(&format!(
        "lockgate topic create connect-dead
         lockgate acl create --principal User:connect --operation Read --topic orders
         lockgate acl create --principal User:connect --operation Read --group connect-failing
         sed -i 's/:8083$/:{rest_port}/' worker.properties
         printf '%s\\n' offset.storage.file.filename=offsets plugin.discovery=service_load >>worker.properties
         mkdir -p classes/META-INF/services
         echo FailingSink >classes/META-INF/services/org.apache.kafka.connect.sink.SinkConnector
         {PRODUCE_ORDER}"
    ))?;
    let connector = [
        "name=failing",
        "connector.class=FailingSink",
        "topics=orders",
        "key.converter=org.apache.kafka.connect.storage.StringConverter",
        "value.converter=org.apache.kafka.connect.storage.StringConverter",
        "errors.tolerance=all",
        "errors.deadletterqueue.topic.name=connect-dead",
        "errors.deadletterqueue.context.headers.enable=true",
    ];
    fs::write(site.path("sink.properties"), connector.join("\n"))?;
    let arguments = ["org.apache.kafka.connect.cli.ConnectStandalone", "worker.properties", "sink.properties"];
    let _worker = site.spawn(command.args(arguments))?;

    send_again(&site, "connect-dead")?;
    assert_eq!(printed(&site, "grep ^handled output")?, "handled order-1 failing 7\n");
    Ok(())
}

#[test]
#[ignore = "make test-applications"]
fn letter_of_spring_is_sent_again() -> Result<()> {
    let site = Site::start(Brokers(1))?;
    site.follow("## Spring")?;
    let mut command = compiled(&site, "applications/spring", "FailingListener.java")?;
    site.shell(&format!(
        "lockgate topic create orders-dlt --partitions 3
         lockgate acl create --principal User:billing --operation Write --topic orders-dlt
         {PRODUCE_ORDER}"
    ))?;
    let _program = site.spawn(command.args(["failing.FailingListener", "--logging.level.root=warn"]))?;

    send_again(&site, "orders-dlt")?;
    assert_eq!(printed(&site, "grep ^handled output")?, "handled order-1 failing 7\n");
    Ok(())
}

#[test]
#[ignore = "make test-applications"]
fn letter_of_a_share_group_is_sent_again() -> Result<()> {
    let site = Site::start(Brokers(1))?;
    site.shell(&format!(
        "lockgate topic create dlq.orders --config errors.deadletterqueue.group.enable=true
         lockgate config set --group workers errors.deadletterqueue.topic.name=dlq.orders \
             errors.deadletterqueue.copy.record.enable=true
         {PRODUCE_ORDER}
         lockgate consume orders --group workers --share -b -n 1 --acknowledge reject"
    ))?;

    send_again(&site, "dlq.orders")?;
    assert_eq!(site.shell("lockgate consume orders --group workers -n 1 -f '%o %k %v'")?, "1 order-1 failing");
    Ok(())
}
