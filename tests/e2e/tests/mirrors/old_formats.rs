//! Topics with messages in the formats of Kafka before 0.11.

use std::io::Write;
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use lockgate_extensions::MirrorSecrets;
use lockgate_harness::arguments::{Offset, PartitionIndex, Partitions};
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::kafka::OldestKafka;
use lockgate_harness::kcat::Kcat;
use lockgate_harness::mirrors::plain_spec;
use lockgate_harness::operator::Operator;
use lockgate_harness::step;

/// Name, `message.format.version` and `message.timestamp.type`.
const TOPICS: [(&str, &str, &str); 3] =
    [("format-0", "0.9.0", "CreateTime"), ("format-1", "0.10.2", "CreateTime"), ("stamped", "0.10.2", "LogAppendTime")];

#[test]
#[ignore = "starts Apache Kafka 2.8 and ZooKeeper: make test-mirrors"]
fn mirror_copies_messages_of_old_formats() -> Result<()> {
    let kafka = OldestKafka::start()?;
    let source = Operator::plain(kafka.address())?;
    let from = Kcat::plain(kafka.address());

    step("write messages of old formats to Kafka");
    for (topic, format, timestamps) in TOPICS {
        source.create_topic(
            topic,
            Partitions(1),
            &[("message.format.version", format), ("message.timestamp.type", timestamps)],
        )?;
        for codec in ["none", "gzip", "snappy", "lz4"] {
            let lines: String = (0..20).map(|index| format!("key-{index}:{codec} record number {index}\n")).collect();
            let mut kcat = from.command(&["-P", "-K:", "-t", topic, "-z", codec]);
            let mut kcat = kcat.stdin(Stdio::piped()).spawn()?;
            kcat.stdin.take().context("no input")?.write_all(lines.as_bytes())?;
            ensure!(kcat.wait()?.success(), "kcat failed to write {codec} to {topic}");
        }
    }

    step("mirror them");
    let broker = Broker::start(&Options { plaintext: true, ..Options::default() })?;
    let target = Operator::plain(broker.plaintext_address())?;
    let mirror = target.create_mirror("kafka", plain_spec(&[kafka.address()], &["*"]), MirrorSecrets::default())?;

    for (topic, ..) in TOPICS {
        mirror.reaches(topic, PartitionIndex(0), Offset(80))?;
        let expected = read(&from, topic)?;
        let found = read(&Kcat::plain(broker.plaintext_address()), topic)?;
        // Format 0 has no timestamps. kcat shows 0 for that, and Kafka's value is -1.
        let expected = expected.replace(" 0 key-", " -1 key-");
        ensure!(found == expected && found.lines().count() == 80, "{topic} has\n{found}\ninstead of\n{expected}");
    }
    Ok(())
}

/// Reads the records as text, because kcat's JSON has no timestamp for format 0.
fn read(kcat: &Kcat, topic: &str) -> Result<String> {
    let arguments = ["-C", "-t", topic, "-o", "beginning", "-e", "-q", "-f", "%o %T %k %s\n"];
    Ok(String::from_utf8(kcat.command(&arguments).output()?.stdout)?)
}
