//! Runs the test program of another client, and reads its results: one JSON line per scenario.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde::Deserialize;

use crate::broker::Broker;
use crate::cluster::Cluster;
use crate::wire::Login;
use crate::{longer, until};

/// Time limit of one program.
const TIMEOUT: Duration = Duration::from_secs(240);

/// JVM flags for short runs on few cores: no optimizing compiler, and no threads for garbage collection.
pub const QUICK_JVM: [&str; 3] = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData"];

/// The output of a program for one scenario.
#[derive(Debug, Deserialize)]
pub struct ScenarioResult {
    pub scenario: String,
    pub ok: bool,
    pub detail: serde_json::Value,
    pub seconds: f64,
}

/// The connection settings of a program.
#[derive(Clone, Debug)]
pub struct ProgramEnvironment {
    pub bootstrap: String,
    pub cut: String,
    pub ca: PathBuf,
    pub login: Login,
    pub mechanism: &'static str,
    /// Prefix of every topic and group.
    pub prefix: String,
}

impl ProgramEnvironment {
    /// Connects directly to a broker.
    pub fn of(broker: &Broker, login: Login, mechanism: &'static str, prefix: &str) -> Self {
        let bootstrap = broker.bootstrap();
        Self { cut: bootstrap.clone(), bootstrap, ca: broker.ca_path(), login, mechanism, prefix: prefix.to_owned() }
    }

    /// Connects directly to all brokers of a cluster.
    pub fn of_cluster(cluster: &Cluster, login: Login, mechanism: &'static str, prefix: &str) -> Self {
        let bootstrap = cluster.bootstrap();
        Self { cut: bootstrap.clone(), bootstrap, ..Self::of(&cluster.brokers[0], login, mechanism, prefix) }
    }

    pub fn command(&self, program: &Path) -> Command {
        let mut command = Command::new(program);
        command
            .env("LG_BOOTSTRAP", &self.bootstrap)
            .env("LG_CUT", &self.cut)
            .env("LG_CA", &self.ca)
            .env("LG_USER", &self.login.user)
            .env("LG_PASSWORD", &self.login.password)
            .env("LG_MECHANISM", self.mechanism)
            .env("LG_PREFIX", &self.prefix)
            .env("LG_LONGER", longer::<u32>(1).to_string());
        command
    }
}

/// The top folder of the workspace.
pub fn workspace() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("the crate is in tests/harness")
}

/// A file that a target of make has installed in `.cache`.
pub fn installed(name: &str) -> Result<PathBuf> {
    needs(name.split('/').next().unwrap_or(name));
    let path = workspace().join(".cache").join(name);
    ensure!(path.exists(), "{} is missing: run the test with make e2e, or with its own target", path.display());
    Ok(path)
}

/// Panics unless `tests/e2e/needs.txt` says that the running test needs this. Otherwise the test would pass in CI, which
/// installs everything, and fail with `make e2e` in a new clone. The targets of ignored tests name their own needs.
pub fn needs(need: &str) {
    if std::env::var_os("LOCKGATE_CHECK_NEEDS").is_none() {
        return;
    }
    let test = std::env::var("NEXTEST_TEST_NAME").expect("cargo-nextest names the test");
    let table = std::fs::read_to_string(workspace().join("tests/e2e/needs.txt")).expect("the table can be read");
    let is_listed = table.lines().any(|line| {
        let mut words = line.split_whitespace();
        words.next().is_some_and(|prefix| test.starts_with(prefix)) && words.any(|word| word == need)
    });
    assert!(is_listed, "{test} needs {need}: add that to tests/e2e/needs.txt");
}

/// Kafka's own Java client of a version that `make java-deps` fetched.
pub fn java_client(version: &str) -> Result<Vec<PathBuf>> {
    let folder = installed(&format!("java/{version}"))?;
    let classes = format!("{}:{}", folder.join("classes").display(), folder.join("lib/*").display());
    // Its log is shown when a scenario fails.
    let log = "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn";
    // The SASL login of Kafka 2 calls `Subject.getSubject`, which fails on Java 25.
    let java = if version.starts_with("2.") { installed("java/old-java")? } else { PathBuf::from("java") };

    let args = QUICK_JVM.into_iter().chain(["-Xmx256m", log, "-cp", &classes, "Main"]);
    Ok(std::iter::once(java).chain(args.map(PathBuf::from)).collect())
}

/// Runs scenarios. Fails unless each is reported as passed.
pub fn run(command: &[PathBuf], scenarios: &[&str], environment: &ProgramEnvironment) -> Result<Vec<ScenarioResult>> {
    let (program, args) = command.split_first().context("no program")?;
    let output = tempfile::NamedTempFile::new()?;
    let errors = tempfile::NamedTempFile::new()?;
    let mut child = environment
        .command(program)
        .args(args)
        .args(scenarios)
        .stdin(Stdio::null())
        .stdout(output.reopen()?)
        .stderr(errors.reopen()?)
        .spawn()
        .with_context(|| program.display().to_string())?;

    let ended = until(TIMEOUT * longer::<u32>(1), "the client program ends", || child.try_wait().ok().flatten());
    if ended.is_err() {
        let _ = child.kill();
        let _ = child.wait();
    }

    let text = std::fs::read_to_string(output.path())?;
    let error_output = String::from_utf8_lossy(&std::fs::read(errors.path())?).into_owned();
    let error_output = &error_output[error_output.ceil_char_boundary(error_output.len().saturating_sub(4000))..];
    ended.with_context(|| format!("{text}\n{error_output}"))?;

    let mut outcomes = Vec::new();
    for line in text.lines().filter(|line| line.starts_with('{')) {
        let verdict: ScenarioResult = serde_json::from_str(line).with_context(|| line.to_owned())?;
        let detail = verdict.detail.as_str().map(str::to_owned).unwrap_or_else(|| verdict.detail.to_string());
        ensure!(verdict.ok, "{} fails after {} s: {detail}\n{error_output}", verdict.scenario, verdict.seconds);
        outcomes.push(verdict);
    }

    let reported: Vec<&str> = outcomes.iter().map(|verdict| verdict.scenario.as_str()).collect();
    ensure!(reported == scenarios, "{reported:?} were reported instead of {scenarios:?}\n{text}\n{error_output}");
    Ok(outcomes)
}
