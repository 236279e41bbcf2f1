//! Confluent's serializers for Python, JavaScript and Go, and Flink's for Java, while the broker that answers them is killed.
//!
//! Each program runs rounds until it is killed. In a round it encodes and decodes a record in each of its formats, for new topics and
//! with new clients, so that nothing comes from a cache. It prints the field `name` and the `bytes` of each record as a line of JSON.

use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};

use anyhow::{Context, Result, ensure};
use lockgate_harness::arguments::{BrokerIndex, Brokers};
use lockgate_harness::operator::Operator;
use lockgate_harness::program::{installed, workspace};
use lockgate_harness::step;
use serde::Deserialize;

use super::fixture::{Fixture, TIMEOUT};

#[derive(Deserialize)]
struct EncodedRecord {
    name: String,
    bytes: Vec<u8>,
}

struct Program {
    child: Child,
    lines: Receiver<String>,
}

impl Program {
    fn start(command: &mut Command) -> Result<Self> {
        let mut child = command.stdout(Stdio::piped()).spawn()?;
        let output = BufReader::new(child.stdout.take().context("no output")?).lines();
        let (sender, lines) = channel();
        std::thread::spawn(move || output.map_while(Result::ok).try_for_each(|line| sender.send(line)));
        Ok(Self { child, lines })
    }

    /// Waits for a record in each format, after the one that may be under way.
    fn next_round(&self) -> Result<Vec<EncodedRecord>> {
        while self.lines.try_recv().is_ok() {}
        (0..4)
            .map(|_| Ok(serde_json::from_str(&self.lines.recv_timeout(TIMEOUT).context("a program has failed")?)?))
            .collect()
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        let _ = self.child.kill().and_then(|()| self.child.wait());
    }
}

#[test]
fn serializers_continue_when_their_broker_is_killed() -> Result<()> {
    let mut fixture = Fixture::start(Brokers(3), "")?;
    let login = fixture.user("app")?;
    fixture.lockgate("acl create --principal User:app --operation Write --topic app- --prefixed")?;
    fixture.lockgate("acl create --principal User:app --operation Read --subject first")?;
    fixture.admin(BrokerIndex(0))?.register("first", "First")?;
    let leader = fixture.leader()?;
    let mut urls = fixture.urls.clone();
    urls.rotate_left(leader);

    step("start the serializers");
    let classes = installed("serializers/java")?;
    let classes = format!("{0}/classes:{0}/lib/*", classes.display());
    let commands = [
        vec![
            installed("serializers/python/bin/python")?,
            workspace().join("tests/clients/serializers/python/rounds.py"),
        ],
        vec!["node".into(), installed("serializers/node/rounds.js")?],
        vec![installed("serializers/go")?],
        ["java", "-Xmx128m", "-XX:TieredStopAtLevel=1", "-cp", &classes, "Rounds"].map(PathBuf::from).into(),
    ];

    let ca = fixture.cluster.brokers[0].ca_path();
    let programs = commands.iter().map(|words| {
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]).env("LG_URLS", urls.join(",")).env("LG_USER_INFO", format!("app:{}", login.password));
        Program::start(command.env("LG_CA", &ca).env("NODE_EXTRA_CA_CERTS", &ca))
    });
    let programs = programs.collect::<Result<Vec<_>>>()?;
    programs.iter().try_for_each(|program| program.next_round().map(drop))?;

    fixture.cluster.brokers[leader].kill()?;
    let records = programs.into_iter().map(|program| program.next_round()).collect::<Result<Vec<_>>>()?;
    let operator = Operator::of(&fixture.cluster.brokers[(leader + 1) % 3])?;
    let registry = operator.admin().schema_registry();
    for EncodedRecord { name, bytes } in records.into_iter().flatten() {
        let (id, bytes) = lockgate_schema_formats::framing::split(&bytes).context("no schema id")?;
        let schema = operator.wait(async { registry.parse(&registry.by_id(id, "").await?).await })?;
        let decoded = schema.decode_text(bytes, lockgate_schema_formats::Notation::Underlying)?;
        ensure!(decoded.contains(&name), "{name} was decoded as {decoded}");
    }
    Ok(())
}
