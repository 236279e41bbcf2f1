//! Test suites of other projects, whose results are compared with the expected result of each test.

pub mod certificate;
pub mod expectations;
pub mod fixture;
pub mod kafka_python;
pub mod librdkafka;
pub mod process;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::thread;
use std::time::Instant;

use anyhow::{Result, anyhow, ensure};
use parking_lot::Mutex;

use expectations::{Expectations, ExpectedOutcome};
use fixture::{BrokerSetup, ConformanceFixture, output_folder};
use lockgate_harness::program::workspace;

/// The result of a single test.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TestOutcome {
    Passed,
    /// The test has failed with this message of the suite.
    Failed(String),
    /// The suite itself found that the test does not apply.
    Skipped(String),
}

/// A third-party suite, built, with a name for each of its tests.
pub trait Suite: Sync {
    /// The name of the suite, of its list and of its output folder.
    fn name(&self) -> &'static str;
    /// Every test there is, in the suite's order.
    fn tests(&self) -> Result<Vec<String>>;
    /// Runs one test against the brokers; its output is kept in the folder `output`.
    fn run(&self, test: &str, fixture: &ConformanceFixture) -> Result<TestOutcome>;
    /// The broker settings that the test needs.
    fn setting(&self, _test: &str) -> BrokerSetup {
        BrokerSetup::TopicsOnDemand
    }
    /// How often the test is repeated if it fails. Only a known race within the test itself is a reason for that.
    fn retries(&self, _test: &str) -> usize {
        0
    }
}

/// Which tests to run, and what to do with the outcome.
#[derive(Clone, Debug)]
pub struct Selection {
    /// Number of brokers. Several share a bucket.
    pub brokers: usize,
    /// Number of tests that run at once.
    pub jobs: NonZeroUsize,
    /// Only tests that [match](is_match) one of these texts run. All run if there are none.
    pub patterns: Vec<String>,
    /// Writes the outcomes into the list instead of only comparing them.
    pub write: bool,
}

/// How a suite's run differs from its list.
#[derive(Debug, Default)]
pub struct Summary {
    pub passed: usize,
    pub failed: usize,
    pub not_applicable: usize,
    /// Tests that were expected to pass but failed, or that are not in the list.
    pub broken: Vec<String>,
    /// Tests that were expected to fail but passed.
    pub now_passing: Vec<String>,
}

impl Default for Selection {
    fn default() -> Self {
        Self { brokers: 1, jobs: NonZeroUsize::MIN, patterns: Vec::new(), write: false }
    }
}

/// Whether the name contains the pattern. A `$` at the end of the pattern stands for the end of the name.
pub fn is_match(test: &str, pattern: &str) -> bool {
    pattern.strip_suffix('$').map_or_else(|| test.contains(pattern), |end| test.ends_with(end))
}

/// Path of a suite's list. Clusters have their own.
pub fn list_path(suite: &str, brokers: usize) -> PathBuf {
    let list = if brokers == 1 { format!("{suite}.txt") } else { format!("cluster/{suite}.txt") };
    workspace().join("tests/conformance").join(list)
}

/// Runs the selected tests and compares each with the list, saying so line by line.
pub fn run_and_check(suite: &dyn Suite, selection: &Selection) -> Result<Summary> {
    let path = list_path(suite.name(), selection.brokers);
    let list = Expectations::read(&path)?;
    let tests = suite.tests()?;
    let gone: Vec<&str> = list.names().filter(|name| !tests.iter().any(|test| test == name)).collect();
    ensure!(gone.is_empty(), "{} lists tests that the suite does not have: {gone:?}", path.display());

    let chosen = |test: &&String| {
        selection.patterns.is_empty() || selection.patterns.iter().any(|pattern| is_match(test, pattern))
    };
    let mut summary = Summary::default();
    let mut waiting = VecDeque::new();
    for test in tests.iter().filter(chosen) {
        if matches!(list.get(test), Some(ExpectedOutcome::NotApplicable(_))) {
            summary.not_applicable += 1;
        } else {
            waiting.push_back(test.as_str());
        }
    }

    let run = Run { suite, selection, list, waiting: Mutex::new(waiting), summary: Mutex::new(summary) };
    thread::scope(|scope| {
        let jobs: Vec<_> = (0..selection.jobs.get()).map(|_| scope.spawn(|| run.work())).collect();
        for job in jobs {
            job.join().map_err(|_| anyhow!("a job panicked"))??;
        }
        anyhow::Ok(())
    })?;
    Ok(run.summary.into_inner())
}

/// What the jobs of a suite share.
struct Run<'a> {
    suite: &'a dyn Suite,
    selection: &'a Selection,
    list: Expectations,
    waiting: Mutex<VecDeque<&'a str>>,
    summary: Mutex<Summary>,
}

impl Run<'_> {
    /// Runs tests until none is waiting. Each job has its own brokers, because some tests change ACLs or list all topics.
    fn work(&self) -> Result<()> {
        let mut fixtures = BTreeMap::new();
        loop {
            let Some(test) = self.waiting.lock().pop_front() else {
                return Ok(());
            };
            let setting = self.suite.setting(test);
            let fixture = match fixtures.entry(setting) {
                Entry::Occupied(fixture) => fixture.into_mut(),
                Entry::Vacant(place) => place.insert(ConformanceFixture::start(setting, self.selection.brokers)?),
            };

            let began = Instant::now();
            let outcome = self.run_with_retries(test, fixture)?;
            let seconds = began.elapsed().as_secs();
            ensure!(fixture.cluster.is_running(), "a broker exited during {test}\n{}", fixture.cluster.log_tails());

            // The lock also keeps the other jobs from writing the list.
            let mut summary = self.summary.lock();
            summary.take(test, &outcome, self.list.get(test), seconds);
            if self.selection.write {
                let path = list_path(self.suite.name(), self.selection.brokers);
                let mut now = Expectations::read(&path)?;
                now.learn(test, &outcome);
                now.write(&path)?;
            }
        }
    }

    fn run_with_retries(&self, test: &str, fixture: &mut ConformanceFixture) -> Result<TestOutcome> {
        for attempt in 1..=self.suite.retries(test) {
            match self.suite.run(test, fixture)? {
                TestOutcome::Failed(why) if fixture.cluster.is_running() => {
                    let folder = output_folder(self.suite.name())?;
                    let kept = folder.join(format!("{test}.attempt-{attempt}.log"));
                    std::fs::rename(folder.join(format!("{test}.log")), &kept)?;
                    println!("{test} is repeated with new brokers: {why}; its output is in {}", kept.display());
                    *fixture = ConformanceFixture::start(self.suite.setting(test), self.selection.brokers)?;
                }
                outcome => return Ok(outcome),
            }
        }
        self.suite.run(test, fixture)
    }
}

impl Summary {
    fn take(&mut self, test: &str, outcome: &TestOutcome, expected: Option<&ExpectedOutcome>, seconds: u64) {
        let (verdict, detail) = match outcome {
            TestOutcome::Passed => ("passed", String::new()),
            TestOutcome::Failed(why) => ("failed", format!(": {why}")),
            TestOutcome::Skipped(why) => ("skipped", format!(": {why}")),
        };
        match outcome {
            TestOutcome::Passed => self.passed += 1,
            TestOutcome::Failed(_) => self.failed += 1,
            TestOutcome::Skipped(_) => self.not_applicable += 1,
        }
        let remark = match (expected, outcome) {
            (Some(ExpectedOutcome::Passed), TestOutcome::Passed) => "",
            (Some(ExpectedOutcome::Failed(_)), TestOutcome::Failed(_)) => " (as listed)",
            (Some(ExpectedOutcome::Failed(_)), TestOutcome::Passed) => {
                self.now_passing.push(test.to_owned());
                " (listed as failed)"
            }
            (Some(_), _) => {
                self.broken.push(format!("{test} {verdict}{detail}"));
                " (not as listed)"
            }
            (None, _) => {
                self.broken.push(format!("{test} is in no list; it {verdict}{detail}"));
                " (not listed)"
            }
        };
        println!("{test} {verdict}{remark}, {seconds} s{detail}");
    }

    /// One line, the last of a run.
    pub fn line(&self, suite: &str) -> String {
        format!(
            "{suite}: {} passed, {} failed, {} not applicable; {} not as listed, {} listed as failed pass now",
            self.passed,
            self.failed,
            self.not_applicable,
            self.broken.len(),
            self.now_passing.len()
        )
    }
}
