//! MirrorMaker 2 of Apache Kafka in dedicated mode, which copies records from one cluster to another and translates the
//! offsets of consumer groups. `make mirror-deps` fetches it.

use std::fs::File;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::command::Process;
use crate::kafka::JVM;
use crate::program::{QUICK_JVM, installed, workspace};
use crate::until;

/// Three JVMs at once take minutes to start on a loaded machine. The limit only ends a test that would hang.
pub const TIMEOUT: Duration = Duration::from_secs(900);

/// The process, killed when dropped.
pub struct MirrorMaker {
    process: Process,
    folder: tempfile::TempDir,
}

impl MirrorMaker {
    /// Starts with this `mm2.properties` and with environment variables that it may refer to.
    pub fn start(properties: &str, variables: &[(&str, &str)]) -> Result<Self> {
        Self::start_with(properties, variables, &[&QUICK_JVM[..], &["-Xmx512m"]].concat())
    }

    /// Starts with the JVM settings of Kafka's own start script.
    pub fn start_for_measurement(properties: &str) -> Result<Self> {
        Self::start_with(properties, &[], &[&JVM[..], &["-Xms256M", "-Xmx2G"]].concat())
    }

    fn start_with(properties: &str, variables: &[(&str, &str)], jvm_flags: &[&str]) -> Result<Self> {
        let folder = tempfile::Builder::new().prefix("mirror-test-").tempdir()?;
        let file = folder.path().join("mm2.properties");
        std::fs::write(&file, properties)?;
        let log = File::create(folder.path().join("mirror.log"))?;
        let settings = workspace().join("tests/mirror/log4j2.properties");
        let child = Command::new("java")
            .args(jvm_flags)
            .arg("-Djava.awt.headless=true")
            .arg(format!("-Dlog4j2.configurationFile={}", settings.display()))
            .arg("-cp")
            .arg(installed("mirror/lib")?.join("*"))
            .arg("org.apache.kafka.connect.mirror.MirrorMaker")
            .arg(&file)
            .envs(variables.iter().copied())
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()
            .context("java could not be started")?;
        Ok(Self { process: Process(child), folder })
    }

    pub fn process_id(&self) -> u32 {
        self.process.0.id()
    }

    /// Stops the process like a service manager: it writes what it has read, and commits the offsets.
    pub fn stop(mut self) -> Result<()> {
        self.process.stop(TIMEOUT).with_context(|| self.log())
    }

    /// Fails if the process has ended by itself.
    pub fn check(&mut self) -> Result<()> {
        let ended = self.process.0.try_wait()?;
        ensure!(ended.is_none(), "MirrorMaker ended: {ended:?}\n{}", self.log());
        Ok(())
    }

    /// Waits for a text in the output.
    pub fn wait_for_output(&mut self, phrase: &str) -> Result<()> {
        let mut ended = Ok(());
        let output = until(TIMEOUT, phrase, || {
            ended = self.check();
            (ended.is_err() || self.log().contains(phrase)).then_some(())
        });
        ended?;
        output.with_context(|| self.log())
    }

    /// The end of the output: warnings, errors, and messages of the program itself.
    pub fn log(&self) -> String {
        let text = std::fs::read(self.folder.path().join("mirror.log")).unwrap_or_default();
        let text = String::from_utf8_lossy(&text).into_owned();
        format!("MirrorMaker's log ends with:\n{}", &text[text.ceil_char_boundary(text.len().saturating_sub(8000))..])
    }
}
