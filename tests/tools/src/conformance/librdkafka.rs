//! librdkafka's own tests: one program in C and C++ that takes a test's name and writes a report in JSON.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use serde::Deserialize;

use super::fixture::{BrokerSetup, ConformanceFixture, output_folder};
use super::{Suite, TestOutcome, process};
use lockgate_harness::broker::binary;
use lockgate_harness::program::{installed, workspace};
use lockgate_harness::proxy::delaying_proxy;

/// Tests of the suite's scenario `noautocreate`.
const NO_AUTO_CREATE_TESTS: [&str; 4] = [
    "0045_subscribe_update_non_exist_and_partchange",
    "0045_subscribe_update_topic_remove",
    "0107_topic_recreate",
    "0111_delay_create_topics",
];

/// Tests that the suite omits when its clients authenticate, and that then rely on `allow.everyone.if.no.acl.found`,
/// which Lockgate does not have: without an ACL nothing is allowed.
const PLAINTEXT: [&str; 11] = [
    "0018_cgrp_term",
    "0049_consume_conn_close",
    "0052_msg_timestamps",
    "0075_retry",
    "0077_compaction",
    "0081_admin.do_test_DescribeCluster",
    "0081_admin.do_test_DescribeConsumerGroups_with_authorized_ops",
    "0081_admin.do_test_DescribeTopics",
    "0098_consumer_txn",
    "0115_producer_auth",
    "0119_consumer_auth",
];

/// The test has its own certificate and must not use another login.
const CERTIFICATE: &str = "0097_ssl_verify";

/// Tests whose subtests count as tests: the first failed one would hide all that follow.
const TESTS_WITH_SUBTESTS: [&str; 1] = ["0081_admin"];

/// The group protocol of the suite's consumers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupProtocol {
    /// Clients assign partitions among themselves.
    Classic,
    /// The broker assigns them (KIP-848).
    Consumer,
    /// They share partitions (KIP-932).
    Share,
}

impl GroupProtocol {
    /// The version of Apache Kafka that selects the tests.
    fn kafka_version(self) -> &'static str {
        match self {
            Self::Classic | Self::Consumer => "4.0.0",
            Self::Share => "4.2.0",
        }
    }

    /// The factor for the suite's own timeouts. A test of share groups waits for 1,000 writes to the bucket, one after the other.
    fn timeout_factor(self) -> u32 {
        match self {
            Self::Classic | Self::Consumer => 2,
            Self::Share => 5,
        }
    }

    /// Time limit of one test: twice the time of the slowest passing test on two busy cores.
    fn limit(self) -> Duration {
        match self {
            Self::Classic | Self::Consumer => Duration::from_secs(180),
            Self::Share => Duration::from_secs(3000),
        }
    }
}

/// The built suite.
pub struct Librdkafka {
    folder: PathBuf,
    protocol: GroupProtocol,
}

#[derive(Deserialize)]
struct Report {
    tests: BTreeMap<String, Entry>,
}

#[derive(Deserialize)]
struct Entry {
    state: String,
    /// Duration in seconds.
    duration: f64,
}

/// How much of a test runs. In quick mode many tests omit subtests, and some omit all of them.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Length {
    Quick,
    Full,
}

/// A test that passes in less than this (seconds) has not spoken to a broker.
const NOTHING: f64 = 0.005;

impl Librdkafka {
    /// With the protocol of KIP-848, only tests with consumer groups run. Tests of share groups are a suite of their own.
    pub fn built(protocol: GroupProtocol) -> Result<Self> {
        let program = installed("conformance/crates/rdkafka-sys/librdkafka/tests/test-runner")?;
        let folder = program.parent().context("the program has no parent folder")?.to_owned();
        Ok(Self { folder, protocol })
    }

    /// The source of the tests whose names begin with the same number.
    fn source(&self, test: &str) -> Result<String> {
        let number = test.split('_').next().unwrap_or(test);
        for file in std::fs::read_dir(&self.folder)? {
            let path = file?.path();
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            if name.starts_with(number) && (name.ends_with(".c") || name.ends_with(".cpp")) {
                return std::fs::read_to_string(&path).with_context(|| path.display().to_string());
            }
        }
        Ok(String::new())
    }

    /// The tests that a name in the suite's report refers to.
    fn named(&self, test: String) -> Result<Vec<String>> {
        if test.contains("_share_") != (self.protocol == GroupProtocol::Share) {
            return Ok(Vec::new());
        }
        let source = self.source(&test)?;
        let groups = ["subscribe", "test_consumer_group_protocol"].iter().any(|word| source.contains(word));
        if self.protocol == GroupProtocol::Consumer && !groups {
            return Ok(Vec::new());
        }
        if TESTS_WITH_SUBTESTS.contains(&test.as_str()) {
            return Ok(subtests(&source).map(|part| format!("{test}.{part}")).collect());
        }
        Ok(vec![test])
    }

    /// Runs the test named `test`, and others whose name starts with it, unless they need no broker (`-L`). For
    /// `test.part`, only that subtest.
    fn start(
        &self,
        test: &str,
        length: Length,
        conf: &Path,
        fixture: Option<&ConformanceFixture>,
    ) -> Result<(process::ProcessResult, Option<Report>)> {
        let folder = output_folder(self.name())?;
        let report = folder.join(format!("{test}.json"));
        let _ = std::fs::remove_file(&report);

        let (whole, part) = split_subtest(test);
        let mut command = Command::new("./test-runner");
        command
            .args(["-p1", "-L", "-V", self.protocol.kafka_version()])
            .current_dir(&self.folder)
            .env("LD_LIBRARY_PATH", "../src:../src-cpp")
            .env("TESTS", whole)
            .env("TEST_REPORT", &report)
            .env("RDKAFKA_TEST_CONF", conf)
            .env_remove("CI")
            .env_remove("SUBTESTS")
            .env_remove("TEST_CONSUMER_GROUP_PROTOCOL");
        if let Some(part) = part {
            command.env("SUBTESTS", format!("{part}:"));
        }
        if self.protocol == GroupProtocol::Consumer {
            command.env("TEST_CONSUMER_GROUP_PROTOCOL", "consumer");
        }

        if let Some(fixture) = fixture {
            // Some tests call the command line tools of Apache Kafka, which are replaced by scripts that run
            // `lockgate`. One uses a Java producer.
            command
                .env("KAFKA_PATH", workspace().join("tests/conformance/librdkafka"))
                .env("KAFKA_JARS", installed("kafka/server")?)
                .env("BROKERS", fixture.cluster.bootstrap())
                .env("LG_LOCKGATE", binary("lockgate")?)
                .env("LOCKGATE_CLUSTER", format!("file://{}", fixture.cluster.bucket().display()))
                .env("LOCKGATE_BOOTSTRAP_SERVERS", fixture.cluster.bootstrap());
        }
        if let Some(fixture) = fixture.filter(|_| test == CERTIFICATE) {
            command.envs(fixture.certificate.variables(&fixture.cluster.brokers[0].ca_path())?);
        }
        if self.setting(test) == BrokerSetup::TopicsMadeFirst {
            command.args(["-s", "noautocreate"]);
        }
        if length == Length::Quick {
            command.arg("-Q");
        }

        let ended = process::run(&mut command, self.protocol.limit(), &folder.join(format!("{test}.log")))?;
        let text = std::fs::read_to_string(&report).unwrap_or_default();
        Ok((ended, serde_json::from_str(&text).ok()))
    }

    fn once(&self, test: &str, length: Length, conf: &Path, fixture: &ConformanceFixture) -> Result<TestOutcome> {
        let (ended, report) = self.start(test, length, conf, Some(fixture))?;
        if ended.status.is_none() {
            return Ok(TestOutcome::Failed(format!("not done after {} s", self.protocol.limit().as_secs())));
        }
        let (whole, part) = split_subtest(test);
        let entry = report.as_ref().and_then(|report| report.tests.get(whole));
        let ran = part.is_none_or(|part| ended.output.contains(&format!("[ {part}:")));
        Ok(match entry.map(|entry| (entry.state.as_str(), entry)) {
            Some(("PASSED", _)) if !ran => TestOutcome::Skipped("does nothing".to_owned()),
            Some(("PASSED", entry)) if entry.duration < NOTHING => TestOutcome::Skipped("does nothing".to_owned()),
            Some(("PASSED", _)) => TestOutcome::Passed,
            Some(("SKIPPED", _)) => TestOutcome::Skipped(skip_reason(&ended.output)),
            _ => TestOutcome::Failed(error_text(&ended.output)),
        })
    }
}

impl Suite for Librdkafka {
    fn name(&self) -> &'static str {
        match self.protocol {
            GroupProtocol::Classic => "librdkafka",
            GroupProtocol::Consumer => "librdkafka-consumer-protocol",
            GroupProtocol::Share => "librdkafka-share-groups",
        }
    }

    fn tests(&self) -> Result<Vec<String>> {
        let conf = tempfile::NamedTempFile::new()?;
        let name = format!("no-such-test-{}", std::process::id());
        let (ended, report) = self.start(&name, Length::Quick, conf.path(), None)?;
        let report = report.with_context(|| format!("test-runner names no tests\n{}", ended.output))?;
        let names = report.tests.into_keys().filter(|name| name != "<MAIN>");
        Ok(names.map(|name| self.named(name)).collect::<Result<Vec<_>>>()?.concat())
    }

    fn run(&self, test: &str, fixture: &ConformanceFixture) -> Result<TestOutcome> {
        let conf = output_folder(self.name())?.join(format!("{test}.conf"));
        std::fs::write(&conf, properties(test, self.protocol, fixture)?)?;
        if self.protocol == GroupProtocol::Share {
            // Quick mode omits nearly all of their subtests, and the tests still pass.
            return self.once(test, Length::Full, &conf, fixture);
        }
        match self.once(test, Length::Quick, &conf, fixture)? {
            TestOutcome::Skipped(_) => self.once(test, Length::Full, &conf, fixture),
            outcome => Ok(outcome),
        }
    }

    fn setting(&self, test: &str) -> BrokerSetup {
        match test {
            test if NO_AUTO_CREATE_TESTS.contains(&test) => BrokerSetup::TopicsMadeFirst,
            // Its records date from 1970, so the first check of the retention deletes them.
            "0052_msg_timestamps" => BrokerSetup::LateRetention,
            test if PLAINTEXT.contains(&test) => BrokerSetup::AnonymousByAcl,
            "0142_reauthentication" => BrokerSetup::Reauthentication,
            // It waits for each of its records, which would take hours with a bucket.
            "0174_share_consumer_concurrency" => BrokerSetup::Journal,
            _ => BrokerSetup::TopicsOnDemand,
        }
    }

    fn retries(&self, test: &str) -> usize {
        match test {
            // Its closed consumer may still fetch a topic that it deletes. It then creates the topic again by asking for its
            // leader, and the next round finds one topic too many.
            "0033_regex_subscribe" => 2,
            // It expects the connection to the leader to go idle. With several brokers, the client may send its own requests
            // for metadata there, and close only the other connections.
            "0180_share_consumer_config" => 2,
            _ => 0,
        }
    }
}

/// A test's name in the suite's report, and the selected subtest.
fn split_subtest(test: &str) -> (&str, Option<&str>) {
    test.split_once('.').map_or((test, None), |(whole, part)| (whole, Some(part)))
}

/// The functions in a test's source that begin a subtest.
fn subtests(source: &str) -> impl Iterator<Item = &str> {
    let functions = source.split("\nstatic void").skip(1);
    functions
        .map(str::trim_start)
        .filter(|function| function.split("\n}").next().is_some_and(|body| body.contains("SUB_TEST")))
        .filter_map(|function| function.split('(').next())
}

/// The suite's configuration file.
fn properties(test: &str, protocol: GroupProtocol, fixture: &ConformanceFixture) -> Result<String> {
    let mut lines = vec![
        "broker.address.family=v4".to_owned(),
        format!("test.timeout.multiplier={}", protocol.timeout_factor()),
        "test.topic.random=true".to_owned(),
    ];
    let authority = format!("ssl.ca.location={}", fixture.cluster.brokers[0].ca_path().display());
    if PLAINTEXT.contains(&test) {
        lines.push(format!("bootstrap.servers={}", fixture.plain_bootstrap()));
    } else if test == CERTIFICATE {
        let tls = SocketAddr::from((Ipv4Addr::LOCALHOST, fixture.tls_port()));
        lines.extend([
            // If a response arrives before the client waits for it, the client reports another error than the test
            // expects.
            format!("bootstrap.servers=localhost:{}", delaying_proxy(tls, Duration::from_millis(20))?.port()),
            "security.protocol=SSL".to_owned(),
            authority,
        ]);
        lines.extend(fixture.certificate.properties());
    } else {
        lines.extend([
            format!("bootstrap.servers={}", fixture.cluster.bootstrap()),
            "security.protocol=SASL_SSL".to_owned(),
            "sasl.mechanisms=SCRAM-SHA-512".to_owned(),
            format!("sasl.username={}", fixture.user.user),
            format!("sasl.password={}", fixture.user.password),
            authority,
        ]);
    }
    Ok(lines.join("\n") + "\n")
}

/// The reason of a failure: the line below its location.
fn error_text(output: &str) -> String {
    let line = output.lines().skip_while(|line| !line.contains("\" failed at ")).nth(1).unwrap_or("no reason given");
    line.trim_matches(|letter: char| letter == '#' || letter.is_whitespace()).to_owned()
}

/// The suite's message for a test that `-L` omits.
const LOCAL: &str = "Filtered due to negative test flags";

/// Why the suite skipped the test. Messages about other tests come before.
fn skip_reason(output: &str) -> String {
    let mut skip_reasons = output.lines().filter_map(|line| line.split_once("SKIPPING TEST: "));
    // Another line may follow in the same one, after the escape that begins its colour.
    match skip_reasons.next_back().and_then(|(_, skip_reason)| skip_reason.split('\u{1b}').next()) {
        Some(LOCAL) => "needs no broker".to_owned(),
        Some(skip_reason) => skip_reason.to_owned(),
        None => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn test_of_timestamps_gets_the_late_retention_although_it_is_anonymous() {
        let suite = Librdkafka { folder: PathBuf::new(), protocol: GroupProtocol::Classic };
        assert_eq!(suite.setting("0052_msg_timestamps"), BrokerSetup::LateRetention);
    }

    #[test]
    fn failure_reason_is_line_below_location() {
        let output = "...\n### Test \"0001\" failed at a.c:7:main() at Mon:\n### no leader\n###\n";
        assert_eq!(error_text(output), "no leader");
        assert_eq!(error_text("killed"), "no reason given");
    }

    #[test]
    fn subtests_are_functions_that_start_one() {
        let source = "\nstatic void do_a(int x) {\n  SUB_TEST(\"a\");\n}\n\nstatic void help(void) {\n}\n\n\
                      static void\ndo_b(void) {\n  SUB_TEST_QUICK();\n}\n";
        assert_eq!(subtests(source).collect::<Vec<_>>(), ["do_a", "do_b"]);
        assert_eq!(split_subtest("0081_admin.do_a"), ("0081_admin", Some("do_a")));
        assert_eq!(split_subtest("0011_produce_batch"), ("0011_produce_batch", None));
    }

    #[test]
    fn skip_reason_is_last_one_in_output() {
        let output = "WARN: SKIPPING TEST: Filtered\n...\nWARN: SKIPPING TEST: no JMX\nSKIPPED\n";
        assert_eq!(skip_reason(output), "no JMX");
        assert_eq!(
            skip_reason("WARN: SKIPPING TEST: no JMX\u{1b}[0m\u{1b}[36m[0001 / 0.1s] 0001: duration\n"),
            "no JMX"
        );
        assert_eq!(skip_reason(&format!("WARN: SKIPPING TEST: {LOCAL}")), "needs no broker");
        assert_eq!(skip_reason("SKIPPED"), "");
    }
}
