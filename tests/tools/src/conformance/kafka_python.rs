//! kafka-python's integration tests, as its source distribution has them, under pytest.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use super::fixture::{ConformanceFixture, output_folder};
use super::{Suite, TestOutcome, process};
use lockgate_harness::program::{installed, workspace};

/// The version of Apache Kafka that selects the tests, and that clients assume.
const KAFKA_VERSION: &str = "4.3.0";

/// Longest time for one test.
const LIMIT: Duration = Duration::from_secs(120);
/// The first start of pytest compiles all modules, while other tests use the machine.
const COLLECTION_LIMIT: Duration = Duration::from_secs(300);

/// The unpacked suite, and a Python that can run it.
pub struct KafkaPython {
    folder: PathBuf,
    python: PathBuf,
}

impl KafkaPython {
    pub fn built() -> Result<Self> {
        Ok(Self { folder: installed("conformance/kafka-python")?, python: installed("conformance/venv/bin/python")? })
    }

    fn pytest(&self, fixture: Option<&ConformanceFixture>) -> Result<Command> {
        let mut command = Command::new(&self.python);
        command
            .args(["-m", "pytest", "-p", "no:cacheprovider", "-p", "lockgate_plugin", "-q"])
            .current_dir(&self.folder)
            .env("PYTHONPATH", format!("{}:.", workspace().join("tests/conformance/kafka-python").display()))
            // Each test has its own process, which would otherwise compile kafka-python again.
            .env_remove("PYTHONDONTWRITEBYTECODE")
            .env("PYTHONPYCACHEPREFIX", workspace().join(".cache/pycache"))
            .env("KAFKA_VERSION", KAFKA_VERSION)
            .env_remove("KAFKA_URI")
            // The folder of Apache Kafka. The fixtures only check that it exists.
            .env("KAFKA_ROOT", &self.folder)
            .env("LG_USER", fixture.map_or("", |fixture| &fixture.user.user))
            .env("LG_PASSWORD", fixture.map_or("", |fixture| &fixture.user.password));
        if let Some(fixture) = fixture {
            let first = &fixture.cluster.brokers[0];
            let folder = first.data().join("public");
            std::fs::copy(first.ca_path(), folder.join("ca-cert"))?;
            command
                .env("LG_PORT", first.address().port().to_string())
                .env("LG_TLS_PORT", fixture.tls_port().to_string())
                .env("LG_CA_FOLDER", folder);
        }
        Ok(command)
    }
}

impl Suite for KafkaPython {
    fn name(&self) -> &'static str {
        "kafka-python"
    }

    fn tests(&self) -> Result<Vec<String>> {
        let output = output_folder(self.name())?.join("tests.log");
        let mut command = self.pytest(None)?;
        command.args(["--collect-only", "test/integration"]);
        let ended = process::run(&mut command, COLLECTION_LIMIT, &output)?;
        ensure!(ended.status.is_some(), "pytest has not listed its tests after {COLLECTION_LIMIT:?}");
        let names = ended.output.lines().filter_map(|line| line.strip_prefix("test/integration/")).map(str::to_owned);
        let tests: Vec<String> = names.collect();
        ensure!(!tests.is_empty(), "pytest finds no tests\n{}", ended.output);
        Ok(tests)
    }

    fn run(&self, test: &str, fixture: &ConformanceFixture) -> Result<TestOutcome> {
        let output = output_folder(self.name())?.join(format!("{}.log", test.replace(['/', ':', '[', ']'], "_")));
        let mut command = self.pytest(Some(fixture))?;
        command.args(["-rs", "--tb=short"]).arg(format!("test/integration/{test}"));
        // A test that is killed at the limit prints nothing, so it shows its threads before that.
        command.arg(format!("--override-ini=faulthandler_timeout={}", LIMIT.as_secs() - 10));
        let ended = process::run(&mut command, LIMIT, &output)?;
        if ended.status.is_none() {
            return Ok(TestOutcome::Failed(format!("not done after {} s", LIMIT.as_secs())));
        }
        verdict(&ended.output).with_context(|| ended.output.clone())
    }
}

/// The result of a single test, from the end of pytest's output.
fn verdict(output: &str) -> Result<TestOutcome> {
    let last = output.lines().rfind(|line| line.contains(" in ")).context("pytest printed no summary")?;
    if last.contains("failed") || last.contains("error") {
        let why = output.lines().rfind(|line| line.starts_with("E  ")).unwrap_or("no reason given");
        return Ok(TestOutcome::Failed(why.trim_start_matches('E').trim().to_owned()));
    }
    if last.contains("skipped") {
        let why = output.lines().find_map(|line| line.strip_prefix("SKIPPED ")).unwrap_or("");
        return Ok(TestOutcome::Skipped(why.to_owned()));
    }
    ensure!(last.contains("passed"), "{last:?} names no outcome");
    Ok(TestOutcome::Passed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outcome_is_parsed_from_end_of_output() {
        assert_eq!(verdict(".\n1 passed in 0.3s").unwrap(), TestOutcome::Passed);
        let failed = "E   AssertionError: no\nFAILED test\n1 failed in 2s";
        assert_eq!(verdict(failed).unwrap(), TestOutcome::Failed("AssertionError: no".to_owned()));
        let skipped = "SKIPPED [1] x.py:3: too old\n1 skipped in 1s";
        assert_eq!(verdict(skipped).unwrap(), TestOutcome::Skipped("[1] x.py:3: too old".to_owned()));
        assert!(verdict("no tests ran in 1s").is_err());
        assert!(verdict("").is_err());
    }
}
