//! `lockgate produce` and `lockgate consume`: round trips, and errors of the broker.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Command, Output, Stdio};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use lockgate_client::admin::{AclOperation, AclResourceType};
use lockgate_harness::arguments::{ApiVersion, ByteCount, COMMIT, PartitionIndex, Partitions};
use lockgate_harness::batch::Batch;
use lockgate_harness::broker::{Broker, Options, binary};
use lockgate_harness::guide::Prompt;
use lockgate_harness::operator::{Operator, admin_login};
use lockgate_harness::requests::{
    ACKS_ALL, add_to_transaction, end_transaction, init_transactions, produce, produce_request, produced,
    transactional_id, when_loaded,
};
use lockgate_harness::wire::{Connection, check, tls_config};
use lockgate_harness::{step, until};
use rustix::process::{Pid, Signal, kill_process};

use super::{Fixture, PASSWORD};

/// Far less than the time that a command would wait for records.
const RECORD_TIMEOUT: Duration = Duration::from_secs(20);

pub(super) fn as_admin(broker: &Broker, arguments: &[&str]) -> Result<Command> {
    let mut command = Command::new(binary("lockgate")?);
    command.args(["--cluster", &format!("file://{}", broker.data().display())]).args(arguments);
    Ok(command)
}

pub(super) fn as_guest(broker: &Broker, arguments: &[&str]) -> Result<Command> {
    let mut command = Command::new(binary("lockgate")?);
    command.args(["--bootstrap-servers", &broker.bootstrap(), "--sasl-username", "guest", "--tls-ca-file"]);
    command.arg(broker.ca_path()).args(arguments).env("LOCKGATE_SASL_PASSWORD", PASSWORD);
    Ok(command)
}

pub(super) fn start(mut command: Command, input: &[u8]) -> Result<Child> {
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    let mut stdin = child.stdin.take().context("piped")?;
    let input = input.to_owned();
    // A command that stops early closes its standard input.
    thread::spawn(move || stdin.write_all(&input));
    Ok(child)
}

/// The output of a command that must end by itself.
pub(super) fn end(mut child: Child) -> Result<Output> {
    let began = Instant::now();
    while child.try_wait()?.is_none() {
        if began.elapsed() > RECORD_TIMEOUT {
            child.kill()?;
            anyhow::bail!("the command did not exit: {:?}", child.wait_with_output()?);
        }
        thread::sleep(Duration::from_millis(20));
    }
    Ok(child.wait_with_output()?)
}

/// The standard output and the warnings of a successful command.
pub(super) fn succeeds(command: Command, input: &[u8]) -> Result<(String, String)> {
    let output = end(start(command, input)?)?;
    ensure!(output.status.success(), "{output:?}");
    Ok((String::from_utf8(output.stdout)?, String::from_utf8(output.stderr)?))
}

pub(super) fn fails(child: Child, because: &[&str]) -> Result<()> {
    let output = end(child)?;
    let error_text = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.code() == Some(1), "{output:?}");
    for part in because {
        ensure!(error_text.contains(part), "{part} is not in: {error_text}");
    }
    Ok(())
}

#[test]
fn produce_restores_output_of_consume() -> Result<()> {
    let fixture = Fixture::start()?;
    let admin = |arguments: &[&str]| as_admin(&fixture.broker, arguments);
    let lines = "a\t1\r\nb\tNULL\nNULL\t\nno separator\n";
    let written = admin(&["produce", "open-b", "-K", r"\t", "--null-marker", "NULL", "-H", "trace=7"])?;
    let (_, stderr) = succeeds(written, lines.as_bytes())?;
    ensure!(stderr.contains("Wrote 4 records") && stderr.contains("1 of them have no key"), "{stderr}");

    let text = ["--from-beginning", "--exit-at-end", "-f", r"%k\t%v\t%h\n", "--null-marker", "NULL"];
    let consume = |topic: &'static str, more: &[&str]| -> Result<String> {
        Ok(succeeds(admin(&[&["consume", topic][..], more].concat())?, b"")?.0)
    };
    let expected = "a\t1\ttrace=7\nb\tNULL\ttrace=7\nNULL\t\ttrace=7\nNULL\tno separator\ttrace=7\n";
    let found = consume("open-b", &text)?;
    ensure!(found == expected, "{found:?}");

    let json = consume("open-b", &["--from-beginning", "--exit-at-end", "--json"])?;
    succeeds(admin(&["produce", "open-a", "--partition", "1", "--json-lines"])?, json.as_bytes())?;
    let found = consume("open-a", &text)?;
    ensure!(found == expected, "{found:?}");
    let again = consume("open-a", &["--from-beginning", "--exit-at-end", "--json"])?;
    let timestamps = |json: &str| -> Vec<String> {
        json.split(',').filter(|part| part.starts_with("\"timestamp\"")).map(str::to_owned).collect()
    };
    ensure!(timestamps(&json).len() == 4 && timestamps(&json) == timestamps(&again), "{json}\n{again}");

    let strict = admin(&["produce", "open-b", "-K", r"\t", "--require-key"])?;
    fails(start(strict, b"a\t1\nno separator\n")?, &["Wrote 1 record ", "Line 2 has no key"])
}

#[test]
fn denied_user_gets_error_at_once() -> Result<()> {
    let fixture = Fixture::start()?;
    for arguments in
        [&["consume", "open-b"][..], &["consume", "open-b", "--group", "g"], &["bench", "consume", "open-b"]]
    {
        let denied = start(as_guest(&fixture.broker, arguments)?, b"")?;
        fails(denied, &["topic open-b: TOPIC_AUTHORIZATION_FAILED", "User:guest --operation Read --topic open-b"])
            .with_context(|| format!("{arguments:?}"))?;
    }
    fails(start(as_guest(&fixture.broker, &["produce", "open-b"])?, b"x")?, &["--operation Write --topic open-b"])?;

    fixture.operator.allow("guest", AclResourceType::Topic, "open-", &[AclOperation::Read])?;
    let denied = start(as_guest(&fixture.broker, &["consume", "open-b", "--group", "g"])?, b"")?;
    fails(denied, &["GROUP_AUTHORIZATION_FAILED", "--operation Read --group g"])?;

    fixture.operator.allow("guest", AclResourceType::Topic, "open-a", &[AclOperation::Write])?;
    for topic in ["open-b", "secret"] {
        let denied = start(as_guest(&fixture.broker, &["produce", topic])?, b"x")?;
        fails(denied, &[&format!("--operation Write --topic {topic}")])?;
    }

    let mut reading = start(as_guest(&fixture.broker, &["consume", "open-b", "--from-beginning"])?, b"")?;
    produce(&mut fixture.admin()?, "open-b", PartitionIndex(0), Batch::of(["one"]).encode().freeze())?;
    let mut line = String::new();
    BufReader::new(reading.stdout.as_mut().context("piped")?).read_line(&mut line)?;
    succeeds(as_admin(&fixture.broker, &["topic", "delete", "open-b", "--yes"])?, b"")?;
    fails(reading, &["topic open-b: UNKNOWN_TOPIC_OR_PARTITION"])
}

#[test]
fn read_committed_omits_aborted_records() -> Result<()> {
    const TRANSACTIONAL: i16 = 0x10;
    let fixture = Fixture::start()?;
    let mut connection = fixture.admin()?;
    let (code, producer) = when_loaded(|| init_transactions(&mut connection, "t"), |answer| answer.0)?;
    check(code, "InitProducerId")?;

    step("commit one transaction, abort one, and leave one open");
    for (sequence, (value, commit)) in [("kept", true), ("aborted", false), ("open", true)].into_iter().enumerate() {
        check(add_to_transaction(&mut connection, "t", producer, "open-b")?, "AddPartitionsToTxn")?;
        let (producer_id, producer_epoch) = producer;
        let base_sequence = i32::try_from(sequence)?;
        let batch =
            Batch { producer_id, producer_epoch, base_sequence, attributes: TRANSACTIONAL, ..Batch::of([value]) };
        let request = produce_request("open-b", PartitionIndex(0), ACKS_ALL, batch.encode().freeze());
        let answer = connection.call(&request.with_transactional_id(Some(transactional_id("t"))), ApiVersion(9))?;
        check(produced(&answer)?.0, "Produce")?;
        if value != "open" {
            check(end_transaction(&mut connection, "t", producer, commit)?, "EndTxn")?;
        }
    }

    step("read the whole topic");
    for (level, expected) in [
        (&["--isolation-level", "read_uncommitted"][..], "kept\naborted\nopen\n"),
        (&["--isolation-level", "read_committed"][..], "kept\n"),
    ] {
        let arguments = [&["consume", "open-b", "--from-beginning", "--exit-at-end"][..], level].concat();
        let (found, _) = succeeds(as_admin(&fixture.broker, &arguments)?, b"")?;
        ensure!(found == expected, "{level:?}: {found:?}");
    }
    let (measured, _) = succeeds(as_admin(&fixture.broker, &["bench", "consume", "open-b", "--json"])?, b"")?;
    assert_eq!(serde_json::from_str::<serde_json::Value>(&measured)?["records"], 1);
    let whole_topic = "consume open-b --from-beginning --exit-at-end";
    fixture.refuses(whole_topic, "open-b-0 was read only up to offset 4 of 5")?;

    step("read the last records");
    let last = |count, level| -> Result<String> {
        let arguments = ["consume", "open-b", "--offset", count, "--exit-at-end", "--isolation-level", level];
        Ok(succeeds(as_admin(&fixture.broker, &arguments)?, b"")?.0)
    };
    ensure!(last("-1", "read_committed")? == "kept\n", "an aborted or open transaction hides the last record");

    step("commit the open transaction");
    check(end_transaction(&mut connection, "t", producer, COMMIT)?, "EndTxn")?;
    until(RECORD_TIMEOUT, "the last record is before a marker", || {
        last("-1", "read_committed").ok().filter(|found| found == "open\n")
    })?;
    assert_eq!(fixture.run(whole_topic)?.0, "kept\nopen\n");
    for (count, level, expected) in [
        ("-1", "read_uncommitted", "open\n"),
        ("-2", "read_uncommitted", "aborted\nopen\n"),
        ("-2", "read_committed", "kept\nopen\n"),
    ] {
        let found = last(count, level)?;
        ensure!(found == expected, "{count} {level}: {found:?}");
    }
    Ok(())
}

#[test]
fn error_for_too_large_record_names_limit() -> Result<()> {
    let limits = vec!["request_bytes = 2000000".to_owned()];
    let broker = Broker::start(&Options { limits, ..Options::default() })?;
    Operator::of(&broker)?.create_topic("small", Partitions(1), &[])?;
    Operator::of(&broker)?.create_topic("large", Partitions(1), &[("max.message.bytes", "9000000")])?;

    let send = |topic, ByteCount(size): ByteCount| start(as_admin(&broker, &["produce", topic])?, &vec![b'x'; size]);
    fails(send("small", ByteCount(1_500_000))?, &["line 1 has 1500000 bytes", "max.message.bytes=1500"])?;
    fails(send("large", ByteCount(3_000_000))?, &["line 1 has 3000000 bytes", "limits.request_bytes"])?;
    fails(send("small", ByteCount(50_000_000))?, &["line 1 has 50000000 bytes", "max.message.bytes=5000"])?;

    // The connection stays usable after a refused request.
    let mut connection = Connection::login(broker.address(), tls_config(&broker.ca_path())?, &admin_login(&broker)?)?;
    let large =
        produce_request("large", PartitionIndex(0), ACKS_ALL, Batch::of([vec![b'x'; 3_000_000]]).encode().freeze());
    let (code, _) = produced(&connection.call(&large, ApiVersion(9))?)?;
    ensure!(code == kafka_protocol::ResponseError::MessageTooLarge.code(), "{code}");
    produce(&mut connection, "large", PartitionIndex(0), Batch::of(["small"]).encode().freeze())?;
    Ok(())
}

#[test]
fn consume_ends_when_pipe_is_closed() -> Result<()> {
    let fixture = Fixture::start()?;
    produce(&mut fixture.admin()?, "open-b", PartitionIndex(0), Batch::of(["one"]).encode().freeze())?;
    let mut consume = Command::new(binary("lockgate")?)
        .args(["--cluster", &format!("file://{}", fixture.broker.data().display())])
        .args(["consume", "open-b", "--from-beginning"])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;

    let mut line = String::new();
    BufReader::new(consume.stdout.take().context("piped")?).read_line(&mut line)?;
    ensure!(line == "one\n", "{line:?}");

    // The reader is dropped here, and there are no further records.
    let began = Instant::now();
    while consume.try_wait()?.is_none() {
        if began.elapsed() > Duration::from_secs(10) {
            consume.kill()?;
            anyhow::bail!("consume did not exit after its pipe was closed");
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    let output = consume.wait_with_output()?;
    ensure!(output.status.success() && output.stderr.is_empty(), "{output:?}");
    Ok(())
}

#[test]
fn failed_login_names_the_mistake_in_its_file() -> Result<()> {
    let fixture = Fixture::start()?;
    let file = tempfile::NamedTempFile::new()?;
    let path = file.path().to_str().context("a path")?;

    for (text, cause) in [("\n".to_owned(), "is empty"), (format!("{PASSWORD} \n"), "ends with whitespace")] {
        std::fs::write(&file, text)?;
        let command = as_guest(&fixture.broker, &["topic", "list", "--sasl-password-file", path])?;
        fails(start(command, b"")?, &[path, cause])?;
    }

    let (_, warnings) = succeeds(as_admin(&fixture.broker, &["user", "create", "new", "--password-file", path])?, b"")?;
    ensure!(warnings.contains("ends with whitespace") && !warnings.contains(PASSWORD), "{warnings}");

    let servers = fixture.broker.bootstrap();
    let ca = fixture.broker.ca_path();
    let head = format!("bootstrap.servers={servers}\nsecurity.protocol=SASL_SSL\nssl.ca.location={}\n", ca.display());
    let list = || -> Result<Command> {
        let mut command = Command::new(binary("lockgate")?);
        command.args(["--properties", path, "topic", "list"]);
        Ok(command)
    };

    for (login, missing) in [
        ("", "username"),
        ("sasl.jaas.config=Module required\n  username=\"guest\"\n  password=\"x\";", "username"),
        ("sasl.jaas.config=Module required username=\"guest\";", "password"),
    ] {
        std::fs::write(&file, format!("{head}{login}"))?;
        fails(start(list()?, b"")?, &[&format!("{path} has no {missing} in sasl.jaas.config")])?;
    }

    let mut completed = list()?;
    completed.env("LOCKGATE_SASL_PASSWORD", PASSWORD);
    succeeds(completed, b"").map(drop)
}

#[test]
fn produce_reports_exactly_the_lines_that_the_topic_lacks() -> Result<()> {
    let broker = Broker::start(&Options::default())?;
    let prompt = Prompt::new(format!("export LOCKGATE_CLUSTER=file://{}", broker.data().display()))?;
    for lines in [1000, 300_000] {
        let topic = format!("lines-{lines}");
        prompt.run(&format!(
            "lockgate topic create {topic}; (seq 100; printf '%02000000d\\n' 1; seq 102 {lines}) >input"
        ))?;
        let report = prompt.fails(&format!("lockgate produce {topic} -f input"), "Lines not written: 101")?;

        ensure!(report.contains("Wrote 100 records") && !report.contains("unknown"), "{report}");
        prompt.run(&format!("seq 100 >first; lockgate consume {topic} -b -e | cmp - first"))?;
        // How many lines are read before the refusal arrives is a matter of timing.
        let (_, rest) = report.split_once("Lines not written: ").context("the missing lines")?;
        let last = rest.split('.').next().and_then(|range| range.rsplit('-').next()).context("a range")?;
        ensure!(
            last == lines.to_string() || report.contains(&format!("Nothing after line {last} was sent")),
            "{report}"
        );
    }
    Ok(())
}

#[test]
fn produce_notices_ctrl_c_while_its_queue_is_full() -> Result<()> {
    let broker = Broker::start(&Options::default())?;
    Operator::of(&broker)?.create_topic("endless", Partitions(1), &[])?;
    let mut command = as_admin(&broker, &["produce", "endless"])?;
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;

    let mut stdin = child.stdin.take().context("piped")?;
    let (line_written, written_lines) = mpsc::channel();
    thread::spawn(move || {
        let line = "x".repeat(4096) + "\n";
        while stdin.write_all(line.as_bytes()).is_ok() && line_written.send(()).is_ok() {}
    });
    until(RECORD_TIMEOUT, "a record is appended", || {
        broker.metrics().ok()?.contains("lockgate_topic_produced_bytes_total{topic=\"endless\"}").then_some(())
    })?;

    // Without acknowledgements the queue fills, and the command stops reading.
    broker.pause()?;
    while written_lines.recv_timeout(Duration::from_secs(1)).is_ok() {}
    kill_process(Pid::from_child(&child), Signal::INT)?;
    broker.resume()?;

    let output = end(child)?;
    ensure!(output.status.code() == Some(130), "{output:?}");
    Ok(())
}

#[test]
fn produce_names_the_line_that_got_its_batch_refused() -> Result<()> {
    let broker = Broker::start(&Options::default())?;
    Operator::of(&broker)?.create_topic("compacted", Partitions(3), &[("cleanup.policy", "compact")])?;
    let mut lines: Vec<_> = (1..=200).map(|number| format!("k{number}:v\n")).collect();
    lines[100] = "nokey\n".to_owned();
    let producer = start(as_admin(&broker, &["produce", "compacted", "-K", ":"])?, lines.concat().as_bytes())?;
    fails(producer, &["Line 101: INVALID_RECORD: records of a compacted topic must have a key."])
}

/// Starts a command whose standard input stays open.
fn start_endless(broker: &Broker, arguments: &[&str]) -> Result<Child> {
    Ok(as_admin(broker, arguments)?.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?)
}

fn await_record(broker: &Broker, topic: &str) -> Result<()> {
    succeeds(as_admin(broker, &["consume", topic, "-b", "-n", "1", "-f", "%o"])?, b"").map(drop)
}

/// Sends the signal, checks the exit status, and returns both outputs.
fn stop(child: Child, signal: Signal) -> Result<String> {
    kill_process(Pid::from_child(&child), signal)?;
    let output = end(child)?;
    ensure!(output.status.code() == Some(128 + signal.as_raw()), "{output:?}");
    Ok(String::from_utf8([output.stdout, output.stderr].concat())?)
}

#[test]
fn commands_clean_up_after_ctrl_c_and_sigterm() -> Result<()> {
    let broker = Broker::start(&Options::default())?;
    for (topic, signal) in [("interrupted", Signal::INT), ("terminated", Signal::TERM)] {
        Operator::of(&broker)?.create_topic(topic, Partitions(1), &[])?;
        let mut producer = start_endless(&broker, &["produce", topic])?;
        producer.stdin.as_mut().context("piped")?.write_all(b"first\n")?;
        await_record(&broker, topic)?;
        let report = stop(producer, signal)?;
        ensure!(report.contains("Wrote 1 record "), "{report}");

        let mut member = start_endless(&broker, &["consume", topic, "-b", "-g", topic])?;
        BufReader::new(member.stdout.as_mut().context("piped")?).read_line(&mut String::new())?;
        stop(member, signal)?;
        let (unread, _) = succeeds(as_admin(&broker, &["consume", topic, "-b", "-e", "-g", topic])?, b"")?;
        assert_eq!(unread, "");

        let measured = format!("{topic}-bench");
        Operator::of(&broker)?.create_topic(&measured, Partitions(1), &[])?;
        let bench = start_endless(&broker, &["bench", "produce", &measured, "--throughput", "10"])?;
        await_record(&broker, &measured)?;
        let report = stop(bench, signal)?;
        ensure!(report.contains("RECORDS/S"), "{report}");
    }
    Ok(())
}

#[test]
fn interrupted_produce_knows_the_lines_that_it_never_sent() -> Result<()> {
    let mut broker = Broker::start(&Options::default())?;
    Operator::of(&broker)?.create_topic("lines", Partitions(1), &[])?;
    let mut producer = start_endless(&broker, &["produce", "lines"])?;
    let mut stdin = producer.stdin.take().context("piped")?;
    stdin.write_all(b"first\n")?;
    await_record(&broker, "lines")?;

    broker.kill()?;
    // This is more than five batches and the pipe hold, so some lines are read but never sent.
    stdin.write_all(("x".repeat(999) + "\n").repeat(10_000).as_bytes())?;
    let report = stop(producer, Signal::INT)?;
    ensure!(report.contains("Lines not written: "), "{report}");
    Ok(())
}
