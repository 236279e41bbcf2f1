//! One JVM that runs the command line tools of Apache Kafka one after the other.

use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result};
use serde::Deserialize;
use serde_json::json;

use lockgate_harness::program::{QUICK_JVM, installed};

/// Time limit of one tool: twice the timeout of Kafka's admin client.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Output and exit status of a tool.
#[derive(Clone, Debug, Deserialize)]
pub struct Run {
    pub status: i32,
    pub out: String,
    pub err: String,
}

/// The JVM's process, which is killed when dropped.
pub struct Jvm {
    child: Child,
    requests: ChildStdin,
    answers: Receiver<String>,
    error_output: tempfile::NamedTempFile,
}

impl Jvm {
    pub fn start() -> Result<Self> {
        let folder = installed("tools")?;
        let classes = format!("{}:{}", folder.join("classes").display(), folder.join("lib/*").display());
        let error_output = tempfile::NamedTempFile::new()?;
        let mut child = Command::new("java")
            .args(QUICK_JVM)
            .args(["-Xmx512m", "--add-opens=java.base/java.lang=ALL-UNNAMED"])
            // Warnings are off, because they contain addresses and times. Errors that the tools log are part of the
            // compared output.
            .args(["-Dorg.slf4j.simpleLogger.defaultLogLevel=off", "-Dorg.slf4j.simpleLogger.showThreadName=false"])
            .args(
                ["org.apache.kafka.tools", "org.apache.kafka.clients.producer.internals.ErrorLoggingCallback"]
                    .map(|logger| format!("-Dorg.slf4j.simpleLogger.log.{logger}=error")),
            )
            .args(["-cp", &classes, "Tools"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(File::create(error_output.path())?)
            .spawn()
            .context("java could not be started")?;
        let requests = child.stdin.take().context("no standard input")?;
        let output = child.stdout.take().context("no standard output")?;
        let (send, answers) = channel();
        thread::spawn(move || {
            for line in BufReader::new(output).lines().map_while(Result::ok) {
                if send.send(line).is_err() {
                    break;
                }
            }
        });
        Ok(Self { child, requests, answers, error_output })
    }

    /// Runs the `main` of a class.
    pub fn run(&mut self, class: &str, arguments: &[String], input: &str) -> Result<Run> {
        writeln!(self.requests, "{}", json!({"class": class, "arguments": arguments, "in": input}))?;
        let answer = self.answers.recv_timeout(TIMEOUT).with_context(|| {
            let error_output = std::fs::read_to_string(self.error_output.path()).unwrap_or_default();
            format!("{class} {arguments:?} does not end\n{error_output}")
        })?;
        serde_json::from_str(&answer).with_context(|| answer.clone())
    }
}

impl Drop for Jvm {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
