//! The Java programs with Kafka Streams in `tests/clients/streams`, and the requests of members of streams groups.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use kafka_protocol::messages::streams_group_heartbeat_request::{KeyValue, Subtopology, TopicInfo, Topology};
use kafka_protocol::messages::{GroupId, StreamsGroupHeartbeatRequest};

use crate::arguments::Epoch;
use crate::command::Process;
use crate::kcat::KcatRecord;
use crate::program::{QUICK_JVM, installed};
use crate::requests::topic_name;
use crate::wire::Login;

/// Prefix of all their topics, groups and transactional ids.
pub const PREFIX: &str = "streams-";

/// How the programs connect.
pub struct Streams {
    pub bootstrap: String,
    /// The CA's file and a user with SCRAM-SHA-512. `None`: plaintext.
    pub login: Option<(PathBuf, Login)>,
}

impl Streams {
    /// `args` begin with the name of the class. The program appends to the file `output`.
    pub fn start(&self, args: &[&str], output: &Path) -> Result<Process> {
        self.start_with_prefix(PREFIX, args, output)
    }

    pub fn start_with_prefix(&self, prefix: &str, args: &[&str], output: &Path) -> Result<Process> {
        let folder = installed("streams")?;
        let classes = format!("{}:{}", folder.join("classes").display(), folder.join("lib/*").display());
        let output = std::fs::File::options().create(true).append(true).open(output)?;
        let mut command = Command::new("java");
        command
            .args(QUICK_JVM)
            .args(["-Xmx384m", "-Dorg.slf4j.simpleLogger.defaultLogLevel=error", "-cp", &classes])
            .args(args)
            .env("LG_BOOTSTRAP", &self.bootstrap)
            .env("LG_PREFIX", prefix)
            .stdin(Stdio::null())
            .stdout(output.try_clone()?)
            .stderr(output);
        if let Some((ca, login)) = &self.login {
            command.env("LG_CA", ca).env("LG_USER", &login.user).env("LG_PASSWORD", &login.password);
        }
        Ok(Process(command.spawn().context("java could not be started")?))
    }
}

/// The end of what the programs have printed, for failures.
pub fn output_tail(output: &Path) -> String {
    let text = std::fs::read_to_string(output).unwrap_or_default();
    text[text.ceil_char_boundary(text.len().saturating_sub(6000))..].to_owned()
}

/// A topology that repartitions a topic into `TOPIC-repartition`, and keeps its state in `TOPIC-changelog`.
pub fn counting(topic: &str) -> Topology {
    let internal = |kind: &str, policy: &'static str| {
        TopicInfo::default()
            .with_name(topic_name(&format!("{topic}-{kind}")))
            .with_topic_configs(vec![KeyValue::default().with_key("cleanup.policy".into()).with_value(policy.into())])
    };
    let repartition = internal("repartition", "delete");
    let first = Subtopology::default()
        .with_subtopology_id("0".into())
        .with_source_topics(vec![topic_name(topic)])
        .with_repartition_sink_topics(vec![repartition.name.clone()]);
    let second = Subtopology::default()
        .with_subtopology_id("1".into())
        .with_repartition_source_topics(vec![repartition])
        .with_state_changelog_topics(vec![internal("changelog", "compact")]);
    Topology::default().with_subtopologies(vec![first, second])
}

/// A heartbeat that says nothing new.
pub fn beat(group: &str, member: &str, member_epoch: impl Into<Epoch>) -> StreamsGroupHeartbeatRequest {
    let Epoch(member_epoch) = member_epoch.into();
    let group_id = GroupId(group.to_owned().into());
    let member_id = member.to_owned().into();
    StreamsGroupHeartbeatRequest::default()
        .with_group_id(group_id)
        .with_member_id(member_id)
        .with_member_epoch(member_epoch)
}

/// The first heartbeat of a member in its own process.
pub fn join(group: &str, member: &str, topology: Topology) -> StreamsGroupHeartbeatRequest {
    beat(group, member, Epoch(0))
        .with_rebalance_timeout_ms(30_000)
        .with_topology(Some(topology))
        .with_process_id(Some(format!("process-{member}").into()))
        .with_active_tasks(Some(Vec::new()))
        .with_standby_tasks(Some(Vec::new()))
        .with_warmup_tasks(Some(Vec::new()))
}

/// Checks the output of `Numbering`: each key's records have the numbers 1, 2, 3 …, and each record of the input has one of them.
pub fn check_numbers(input: &[KcatRecord], output: &[KcatRecord]) -> Result<()> {
    let mut counts = BTreeMap::<_, usize>::new();
    let mut numbered = Vec::new();
    for record in output {
        let (number, value) = record.value().split_once(' ').context("a record without a number")?;
        let count = counts.entry(&record.key).or_default();
        *count += 1;
        ensure!(number == count.to_string(), "expected the number {count} in {record:?}");
        numbered.push(value);
    }
    let mut written = Vec::from_iter(input.iter().map(KcatRecord::value));
    written.sort_unstable();
    numbered.sort_unstable();
    let different = written.iter().zip(&numbered).find(|(written, numbered)| written != numbered);
    ensure!(
        written == numbered,
        "{} records for {} of input; first difference: {different:?}",
        output.len(),
        input.len()
    );
    Ok(())
}
