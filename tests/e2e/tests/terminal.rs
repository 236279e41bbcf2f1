//! The command line's tables on a terminal and in a pipe, with names like those of Kafka Streams.

use anyhow::{Result, ensure};
use lockgate_harness::arguments::{ApiVersion, MaxBytes, Offset, PartitionIndex, WaitMs};
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::guide::Prompt;
use lockgate_harness::requests::fetch_request;
use lockgate_harness::wire::Connection;

const TOPIC: &str = "fraud-detection-KSTREAM-AGGREGATE-STATE-STORE-0000000003-repartition";

/// `terminal …` runs `lockgate` on a terminal with 80 columns.
fn prompt(broker: &Broker) -> Result<Prompt> {
    let data = broker.data();
    Prompt::new(format!(
        r#"export LOCKGATE_CLUSTER=file://{data:?}
        terminal() {{ script -qec "stty cols 80; lockgate $*" /dev/null </dev/null; }}"#
    ))
}

fn fits_and_prints(prompt: &Prompt, command: &str, part: &str) -> Result<String> {
    let text = prompt.prints(&format!("terminal {command}"), part)?;
    ensure!(text.lines().all(|line| line.chars().count() <= 80), "{command} is too wide:\n{text}");
    Ok(text)
}

#[test]
fn groups_show_their_lag_first_and_pipes_keep_their_columns() -> Result<()> {
    let broker = Broker::start(&Options::default())?;
    let prompt = prompt(&broker)?;
    prompt.run(&format!(
        "lockgate topic create {TOPIC} --partitions 2
        seq 5 | lockgate produce {TOPIC} --partition 0
        seq 7 | lockgate produce {TOPIC} --partition 1
        lockgate group reset-offsets current --topic {TOPIC} --to-latest
        lockgate group reset-offsets stuck --topic {TOPIC} --to-earliest
        lockgate group reset-offsets workers --share --topic {TOPIC} --to-offset 4"
    ))?;

    fits_and_prints(&prompt, "group list", "GROUP LAG BEHIND MEMBERS STATE PROTOCOL TYPE stuck 12")?;
    fits_and_prints(&prompt, "group list", "current 0 0s 0 Empty")?;
    prompt.prints("lockgate group list --wide", "workers 4")?;
    prompt.until("terminal group list | grep -E '^stuck +12 +[1-9]'", "stuck")?;

    let described = fits_and_prints(&prompt, "group describe stuck", "-repartition 1 7")?;
    ensure!(described.contains('…') && described.contains("with --wide"), "{described}");
    prompt.prints("terminal group describe stuck --wide", &format!("COMMITTED END MEMBER {TOPIC} 1 7"))?;
    fits_and_prints(&prompt, "topic list", TOPIC)?;
    fits_and_prints(&prompt, "cluster status", "serving")?;

    prompt.prints("terminal 'group list | cat'", "GROUP STATE TYPE PROTOCOL current Empty")?;
    prompt.prints("lockgate group describe stuck", &format!("END LAG MEMBER LOST BEHIND {TOPIC} 0 0 5 5"))?;
    prompt.prints("terminal group list --json --wide | jq -r '.[].group'", "current stuck workers")?;

    // Lost records are never among the columns that are left out.
    prompt.run(&format!("lockgate topic delete-records {TOPIC} --all --yes"))?;
    fits_and_prints(&prompt, "group describe stuck", "BEHIND LOST")?;
    fits_and_prints(&prompt, "group list", "stuck 0 0s")?;
    Ok(())
}

#[test]
fn lower_retention_and_reset_of_offsets_ask_first() -> Result<()> {
    let broker = Broker::start(&Options::default())?;
    let prompt = prompt(&broker)?;
    prompt.run(
        "lockgate topic create orders --partitions 1
        seq 5 | lockgate produce orders
        lockgate group reset-offsets billing -t orders --to-earliest",
    )?;

    for (command, question) in [
        ("topic alter orders -c retention.ms=3600000", "lose these records?"),
        ("config set --all-brokers log.retention.ms=3600000", "lose these records?"),
        ("group reset-offsets billing --to-latest", "orders 0 0 5 Move the offsets of billing?"),
    ] {
        prompt.fails(&format!("echo n | script -qec 'lockgate {command}' /dev/null"), question)?;
    }
    prompt.prints("terminal topic alter orders -c retention.ms=-1", "Altered")?;
    prompt.prints("terminal topic alter orders -c retention.ms=3600000 --yes", "Altered")?;
    prompt.prints("terminal group reset-offsets billing --to-latest --yes", "orders 0 0 5").map(drop)
}

#[test]
fn acls_leave_out_only_columns_with_defaults() -> Result<()> {
    let broker = Broker::start(&Options::default())?;
    let prompt = prompt(&broker)?;

    prompt.run(&format!("lockgate acl create -p User:billing -o Read -t {TOPIC}"))?;
    fits_and_prints(&prompt, "acl list", "PRINCIPAL OPERATION RESOURCE NAME User:billing")?;

    prompt.run("lockgate acl create -p User:billing -o Read -t fraud --prefixed --deny --host 127.0.0.2")?;
    fits_and_prints(&prompt, "acl list", "127.0.0.2 Deny Read Topic fraud Prefixed")?;
    Ok(())
}

#[test]
fn clients_are_filtered_and_begin_with_the_sorted_column() -> Result<()> {
    let broker = Broker::start(&Options { plaintext: true, ..Options::default() })?;
    let prompt = prompt(&broker)?;
    prompt.run(&format!("lockgate topic create {TOPIC}"))?;
    let mut connection = Connection::plain(broker.plaintext_address())?;
    connection
        .call(&fetch_request(TOPIC, PartitionIndex(0), Offset(99), WaitMs(0), MaxBytes(1_000)), ApiVersion(11))?;

    fits_and_prints(&prompt, "client list --sort throttled_ms", "CLIENT_ID THROTTLED_MS PRINCIPAL")?;
    fits_and_prints(&prompt, "client list --sort errors", "Fetch OFFSET_OUT_OF_RANGE")?;
    prompt.prints("lockgate client list --sort errors", "PRINCIPAL CLIENT_ID SOFTWARE ADDRESS CONNECTIONS")?;

    let principals = |filter| format!("lockgate client list --json {filter} | jq -c 'map(.principal) | unique'");
    for (filter, expected) in [
        ("--principal admin", r#"["User:admin"]"#),
        ("--principal User:admin", r#"["User:admin"]"#),
        ("--principal adm", "[]"),
        ("--client-id tests --merge-ids", r#"["User:ANONYMOUS"]"#),
        ("--with-errors", r#"["User:ANONYMOUS"]"#),
        ("--address 127.0.0.1 --connected", r#"["User:ANONYMOUS","User:admin"]"#),
        ("--address 127.0.0.2", "[]"),
    ] {
        prompt.prints(&principals(filter), expected)?;
    }

    drop(connection);
    prompt.until(&principals("--connected"), r#"["User:admin"]"#)?;
    Ok(())
}
