//! kcat, used as at a prompt: writes lines, reads records, and joins groups.

use std::io::Write;
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use serde::Deserialize;

use crate::arguments::PartitionIndex;

/// kcat with the connection settings of one cluster.
#[derive(Clone, Debug)]
pub struct Kcat(Vec<String>);

/// A record as kcat shows it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
pub struct KcatRecord {
    pub topic: String,
    pub partition: i32,
    pub offset: i64,
    /// Milliseconds since 1970.
    pub ts: i64,
    pub key: Option<String>,
    pub payload: Option<String>,
    /// Names and values, alternating.
    #[serde(default)]
    pub headers: Vec<String>,
}

impl KcatRecord {
    pub fn value(&self) -> &str {
        self.payload.as_deref().unwrap_or_default()
    }
}

impl Kcat {
    /// Connects without TLS and authentication.
    pub fn plain(address: SocketAddr) -> Self {
        Self(vec!["-b".into(), address.to_string()])
    }

    /// Logs in with SCRAM-SHA-256 over TLS.
    pub fn login(servers: &str, ca: &Path, user: &str, password: &str) -> Self {
        let settings = [
            "security.protocol=SASL_SSL".to_owned(),
            "sasl.mechanism=SCRAM-SHA-256".to_owned(),
            format!("ssl.ca.location={}", ca.display()),
            format!("sasl.username={user}"),
            format!("sasl.password={password}"),
        ];
        let settings = settings.into_iter().flat_map(|setting| ["-X".to_owned(), setting]);
        Self(["-b".to_owned(), servers.to_owned()].into_iter().chain(settings).collect())
    }

    /// Uses a client config.
    pub fn configured(file: &Path) -> Self {
        Self(vec!["-F".into(), file.display().to_string()])
    }

    /// Writes lines of `key:value` to a partition, in batches of one codec.
    pub fn produce(&self, topic: &str, partition: impl Into<PartitionIndex>, codec: &str, lines: &str) -> Result<()> {
        let PartitionIndex(partition) = partition.into();
        let partition = partition.to_string();
        let header = format!("codec={codec}");
        let record = ["-K", ":", "-H", &header, "-H", "empty="];
        self.run(&[&["-P", "-t", topic, "-p", &partition, "-z", codec], &record[..]].concat(), lines)?;
        Ok(())
    }

    /// All current records of a topic, by partition and offset.
    pub fn read(&self, topic: &str) -> Result<Vec<KcatRecord>> {
        parse_records(&self.run(&["-C", "-t", topic, "-o", "beginning", "-e", "-q", "-J"], "")?)
    }

    /// Reads the topic to its end as a member of the group, and commits the offsets.
    pub fn read_as(&self, group: &str, topic: &str) -> Result<Vec<KcatRecord>> {
        let settings = "auto.offset.reset=earliest";
        parse_records(&self.run(&["-G", group, "-X", settings, "-e", "-q", "-J", topic], "")?)
    }

    /// A copy with one more setting of librdkafka, given as `name=value`.
    pub fn with(&self, setting: &str) -> Self {
        Self([&self.0[..], &["-X".to_owned(), setting.to_owned()]].concat())
    }

    /// A command that runs kcat with these arguments.
    pub fn command(&self, args: &[&str]) -> Command {
        crate::program::needs("kcat");
        let mut command = Command::new("kcat");
        command.args(&self.0).args(args);
        command
    }

    fn run(&self, args: &[&str], input: &str) -> Result<String> {
        let mut child = self
            .command(args)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .context("kcat could not be started: is it installed?")?;
        child.stdin.take().context("standard input")?.write_all(input.as_bytes())?;
        let output = child.wait_with_output()?;
        let error_output = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "kcat {args:?}: {}\n{error_output}", output.status);
        Ok(String::from_utf8(output.stdout)?)
    }
}

fn parse_records(lines: &str) -> Result<Vec<KcatRecord>> {
    let parsed = lines.lines().map(|line| serde_json::from_str(line).with_context(|| line.to_owned()));
    let mut records = parsed.collect::<Result<Vec<KcatRecord>>>()?;
    records.sort_by_key(|record| (record.partition, record.offset));
    Ok(records)
}
