//! Keys as other clients write them: the partitions that librdkafka chooses, and Java's numbers.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::console::{Console, ask};
use lockgate_harness::guide::{Guide, shell};
use lockgate_harness::kcat::Kcat;
use lockgate_harness::operator::admin_login;
use lockgate_harness::wire::{Connection, tls_config};
use serde_json::{Value, json};

struct Site {
    broker: Broker,
    folder: tempfile::TempDir,
}

impl Site {
    fn start() -> Result<Self> {
        let tables = vec!["[schema_registry]\nenabled = true\nbind = '127.0.0.1:0'".to_owned()];
        let broker = Broker::start(&Options { plaintext: true, tables, ..Options::default() })?;
        Ok(Self { broker, folder: tempfile::tempdir()? })
    }

    /// Starts with a compacted topic "prices" of seven partitions, to which librdkafka has written the keys k1 to k40.
    fn with_prices() -> Result<Self> {
        let site = Self::start()?;
        site.run(&format!(
            "lockgate topic create prices --partitions 7 --config cleanup.policy=compact
             seq 40 | sed 's/.*/k&:old/' | kcat -b {} -P -t prices -K :",
            site.broker.plaintext_address()
        ))?;
        Ok(site)
    }

    /// Runs the commands, and returns their standard output and warnings.
    fn run(&self, commands: &str) -> Result<String> {
        let cluster = self.broker.data().display();
        shell(self.folder.path(), &format!("set +x; exec 2>&1; export LOCKGATE_CLUSTER=file://{cluster}\n{commands}"))
    }

    fn says(&self, commands: &str, parts: &[&str]) -> Result<()> {
        let printed = self.run(commands)?;
        ensure!(parts.iter().all(|part| printed.contains(part)), "{commands}: {printed}");
        Ok(())
    }

    fn page(&self, path: &str, fields: Value) -> Result<Value> {
        let tls = tls_config(&self.broker.ca_path())?;
        let login = admin_login(&self.broker)?;
        let request = json!({"Page": {"is_post": false, "path": path, "fields": fields}});
        Ok(ask(&mut Connection::login(self.broker.address(), tls, &login)?, &request)?["Ok"].take())
    }

    fn html(&self, path: &str, fields: Value) -> Result<String> {
        let page = self.page(path, fields)?;
        Ok(page["Html"]["body"].as_str().with_context(|| format!("no page: {page}"))?.to_owned())
    }

    fn post(&self, path: &str, fields: Value) -> Result<()> {
        Console::of(&self.broker)?.change(path, &fields).map(drop)
    }

    /// The last value of each key in each partition, as compaction leaves it.
    fn table(&self, topic: &str) -> Result<BTreeMap<(String, i32), Option<String>>> {
        let records = Kcat::plain(self.broker.plaintext_address()).read(topic)?.into_iter();
        Ok(records.map(|record| ((record.key.unwrap_or_default(), record.partition), record.payload)).collect())
    }
}

#[test]
fn console_sends_keys_to_the_partitions_of_librdkafka() -> Result<()> {
    let site = Site::with_prices()?;
    let mut expected = site.table("prices")?;
    let place =
        |partition: i32| json!({"topic": "prices", "partition": partition.to_string(), "offset": "0", "to": "prices"});
    let records = Kcat::plain(site.broker.plaintext_address()).read("prices")?;

    for first in records.iter().filter(|record| record.offset == 0) {
        site.post("resend", place(first.partition))?;
        site.post("delete-key", place(first.partition))?;
        expected.insert((first.key.clone().context("a key")?, first.partition), None);
    }

    for ((key, _), value) in expected.iter_mut().filter(|(_, value)| value.is_some()).take(8) {
        site.post("produce", json!({"topic": "prices", "key": key, "tombstone": "on"}))?;
        *value = None;
    }

    assert!(site.html("delete-key", place(0))?.contains("Delete the key"));
    assert_eq!(site.table("prices")?, expected);
    assert!(site.broker.log_text().contains("Send a tombstone for the key at offset 0 to partition 0 of prices"));

    // A dead letter returns to the partition that it names, whatever its key.
    site.run(
        "lockgate topic create dead
         echo job:again | lockgate produce dead -K : -H __connect.errors.topic=prices -H __connect.errors.partition=5",
    )?;
    let letter = json!({"topic": "dead", "partition": "0", "offset": "0", "to": "prices"});
    site.post("resend", letter.clone())?;
    expected.insert(("job".to_owned(), 5), Some("again".to_owned()));
    assert_eq!(site.table("prices")?, expected);
    assert!(site.html("delete-key", letter)?.contains("The topic is not compacted"));

    site.post("produce", json!({"topic": "prices", "key": "k2", "value": "java", "partitioner": "murmur2"}))?;
    assert_eq!(site.table("prices")?.len(), expected.len() + 1, "the partitioners disagree on this key");
    Ok(())
}

#[test]
fn produce_keeps_partitions_or_hashes_as_librdkafka() -> Result<()> {
    let site = Site::with_prices()?;
    let mut expected = site.table("prices")?;
    site.run(
        "for topic in prices-copy hashed default; do lockgate topic create $topic --partitions 7; done
         lockgate topic create small --partitions 2
         lockgate consume prices -b -e --json >all.jsonl",
    )?;

    let quiet = site.run("lockgate produce hashed --json-lines --partitioner crc32 <all.jsonl")?;
    assert_eq!((quiet.as_str(), site.table("hashed")?), ("Wrote 40 records to hashed.\n", expected.clone()));
    let moved = site.run("lockgate produce default --json-lines <all.jsonl")?;
    assert!(moved.matches("--keep-partitions").count() == 1 && site.table("default")? != expected, "{moved}");

    site.says("! lockgate produce small --json-lines --keep-partitions <all.jsonl", &["which is 0 to 1"])?;
    site.says("echo k2:- | lockgate produce default -K : --null-marker -", &["line 1: the tombstone misses its key"])?;
    site.says(
        r#"echo "{\"value\":\"v\",\"timestamp\":$(date +%s)}" | lockgate produce small --json-lines"#,
        &["line 1: the time", "looks like seconds", "Wrote 1 record "],
    )?;

    site.run(&Guide::read("docs/cli-records.md")?.section("## Keys and partitions")?.block("sh")?)?;
    assert_eq!(site.table("prices-copy")?, expected);
    for (_, value) in expected.iter_mut().filter(|((key, _), _)| key == "k1") {
        *value = None;
    }
    assert_eq!(site.table("prices")?, expected);
    Ok(())
}

#[test]
fn long_is_not_decoded_with_an_unrelated_schema() -> Result<()> {
    let site = Site::start()?;
    // The key looks as if it had a schema: its first bytes name schema 1, with which the others decode to the string "aB".
    let key = BASE64_STANDARD.encode(17_064_258i64.to_be_bytes());
    site.run(&format!(
        r#"echo '"string"' >name.avsc; lockgate schema register names-key name.avsc
        for topic in counts names; do
          lockgate topic create $topic
          echo '{{"key_base64":"{key}","value_base64":"{}"}}' | lockgate produce $topic --json-lines
        done"#,
        BASE64_STANDARD.encode(1.5f64.to_be_bytes())
    ))?;

    let shown_key = |fields: Value| -> Result<String> {
        let list = site.html("records", fields)?;
        let cell = list.split(r#"<span class="key">"#).nth(2).and_then(|rest| rest.split_once("</span>"));
        Ok(cell.context("no record")?.0.replace("&#34;", "\""))
    };

    assert_eq!(shown_key(json!({"topic": "counts", "key": "17064258"}))?, "17064258 <i>00 00 00 00 01 04 61 42</i>");
    assert_eq!(shown_key(json!({"topic": "counts", "key_as": "schema"}))?, "\"aB\"");
    assert_eq!(shown_key(json!({"topic": "names"}))?, "\"aB\"");
    assert_eq!(shown_key(json!({"topic": "names", "key_as": "integer"}))?, "17064258");

    site.says("lockgate consume counts -b -e --decode -f %k", &["the number 17064258, use --key-as integer"])?;
    assert_eq!(site.run("lockgate consume names -b -e --decode -f %k")?, "\"aB\"");
    assert_eq!(
        site.run("lockgate consume names -b -e --decode --key-as integer --value-as float -f %k=%v")?,
        "17064258=1.5"
    );
    site.says(&Guide::read("docs/cli-records.md")?.section("## Numbers")?.block("sh")?, &["17064258 "])
}

#[test]
fn downloaded_results_are_those_of_consume_or_say_what_they_lack() -> Result<()> {
    let site = Site::start()?;
    // The topic gets more records than one scan returns.
    site.run(
        r#"lockgate topic create events --partitions 2
        seq 5000 | sed 's/.*/k&:Event &/' | lockgate produce events -K : -p 1
        printf '%s\n' '{"key_base64":"/w==","value":"EVENT \"ä\"\n","headers":[{"key":"a","value":null},{"key":"a","value_base64":"/w=="}]}
          {"value":"other"}' | lockgate produce events --json-lines -p 0"#,
    )?;

    let download = |fields: Value| -> Result<(Value, String)> {
        let file = site.page("records-download", fields)?["File"].take();
        let bytes = BASE64_STANDARD.decode(file["base64"].as_str().context("no file")?)?;
        Ok((file["name"].clone(), String::from_utf8(bytes)?))
    };
    let parsed = |lines: &str| lines.lines().map(serde_json::from_str).collect::<Result<Vec<Value>, _>>();

    let consumed = site.run("for p in 0 1; do lockgate consume events -p $p -b -e --json; done | grep -v other")?;
    let (name, lines) = download(json!({"topic": "events", "text": "event", "ignore_case": "on"}))?;
    assert!(name == "events.jsonl" && parsed(&lines)? == parsed(&consumed)?, "{name}: {} lines", lines.lines().count());
    std::fs::write(site.folder.path().join("events.jsonl"), lines)?;
    site.says("lockgate produce events --json-lines --keep-partitions -f events.jsonl", &["Wrote 5001 records"])?;

    // Each byte of these records takes six bytes in JSON.
    site.run(
        "for n in 1 2 3; do head -c 1000000 /dev/zero | tr '\\0' '\\1'; echo; done | lockgate produce events -p 0",
    )?;
    let page = site.html("records-download", json!({"topic": "events", "start": "oldest"}))?;
    assert!(page.contains("end in partition 0, after 5 records: the results have more than 16 MiB"), "{page}");
    let (name, lines) = download(json!({"topic": "events", "start": "oldest", "anyway": "1"}))?;
    assert_eq!((name, lines.lines().count()), (json!("events-incomplete.jsonl"), 5));
    Ok(())
}
