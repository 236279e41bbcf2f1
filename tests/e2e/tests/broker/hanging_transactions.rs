//! Finding and aborting a hanging transaction with the command line.

use std::path::PathBuf;
use std::process::{Command, Output};

use anyhow::{Context, Result, ensure};
use lockgate_client::admin::{AclOperation, AclResourceType};
use lockgate_harness::arguments::Partitions;
use lockgate_harness::broker::{Broker, Options, binary};
use lockgate_harness::guide::Prompt;
use lockgate_harness::operator::Operator;
use lockgate_harness::program::{ProgramEnvironment, installed, run, workspace};
use lockgate_harness::wire::Login;
use serde_json::Value;

const PREFIX: &str = "txn-";
const TOPIC: &str = "txn-hanging";
const ID: &str = "txn-left";

struct Fixture {
    broker: Broker,
    environment: ProgramEnvironment,
}

impl Fixture {
    fn start() -> Result<Self> {
        let broker = Broker::start(&Options::default())?;
        let operator = Operator::of(&broker)?;
        let login = Login { user: "txn-app".to_owned(), password: "correct horse battery staple".to_owned() };
        operator.create_user(&login.user, &login.password)?;
        let all = [AclOperation::Read, AclOperation::Write, AclOperation::Describe];
        operator.allow(&login.user, AclResourceType::Topic, PREFIX, &all)?;
        operator.allow(&login.user, AclResourceType::Group, PREFIX, &[AclOperation::Read])?;
        operator.allow(&login.user, AclResourceType::TransactionalId, PREFIX, &all[1..])?;
        for topic in [TOPIC, "txn-aiokafka"] {
            operator.create_topic(topic, Partitions(1), &[])?;
        }
        let environment = ProgramEnvironment::of(&broker, login, "SCRAM-SHA-512", PREFIX);
        Ok(Self { broker, environment })
    }

    fn play(&self, scenarios: &[&str]) -> Result<()> {
        let program: PathBuf = workspace().join("tests/clients/python/open_transactions_client.py");
        run(&[installed("venv/bin/python")?, program], scenarios, &self.environment)
            .map(drop)
            .map_err(|error| error.context(self.broker.log_tail()))
    }

    /// `lockgate transaction …`, as the cluster's admin.
    fn command(&self, args: &[&str]) -> Result<Output> {
        Command::new(binary("lockgate")?)
            .args(["--json", "--cluster", &format!("file://{}", self.broker.data().display())])
            .args(["--bootstrap-servers", &self.broker.bootstrap(), "transaction"])
            .args(args)
            .output()
            .context("lockgate could not be started")
    }

    fn answer(&self, args: &[&str]) -> Result<Value> {
        let output = self.command(args)?;
        let error_text = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{args:?}: {error_text}\n{}", self.broker.log_tail());
        serde_json::from_slice(&output.stdout).with_context(|| format!("{args:?}"))
    }

    fn listed(&self, filter: &[&str]) -> Result<usize> {
        let args = [&["list"][..], filter].concat();
        self.answer(&args)?.as_array().map(Vec::len).context("a list")
    }
}

#[test]
fn abort_ends_hanging_transaction() -> Result<()> {
    let mut fixture = Fixture::start()?;
    fixture.play(&["leave_open", "held_up"])?;

    for found in [&["--state", "Ongoing"][..], &["--id", "txn-l.*"], &["--longer-than", "1"]] {
        ensure!(fixture.listed(found)? == 1, "{found:?} leaves out the open transaction");
    }
    for other in [&["--state", "CompleteAbort"][..], &["--id", "txn"], &["--longer-than", "3600000"]] {
        ensure!(fixture.listed(other)? == 0, "{other:?} does not filter");
    }
    let described = fixture.answer(&["describe", ID])?;
    ensure!(described[0]["state"] == "Ongoing" && described[0]["timeout_ms"] == 600_000, "{described}");
    ensure!(described[0]["topics"][0]["topic"] == TOPIC, "{described}");

    let place = [TOPIC, "--partition", "0"];
    let open = fixture.answer(&[&["producers"][..], &place, &["--open"]].concat())?;
    ensure!(open.as_array().is_some_and(|open| open.len() == 1), "{open}");
    ensure!(open[0]["transaction_start"] == 0 && open[0]["producer_id"] == described[0]["producer_id"], "{open}");

    let abort = [&["abort"][..], &place, &["--start-offset", "0", "--yes"]].concat();
    let refusal = String::from_utf8(fixture.command(&abort)?.stderr)?;
    ensure!(refusal.contains("txn-left does not hang"), "{refusal}");

    // The coordinator forgets the transaction, as after a restore of its partitions.
    let prompt = Prompt::new(format!("DATA={:?}; export LOCKGATE_CLUSTER=file://$DATA", fixture.broker.data()))?;
    fixture.broker.stop()?;
    prompt.run(&format!("grep -rl {ID} $DATA/partitions | xargs truncate --size 0"))?;
    fixture.broker.start_again()?;
    prompt.until("lockgate --json transaction list", "[]")?;

    let aborted = fixture.answer(&abort)?;
    ensure!(aborted["producer_id"] == open[0]["producer_id"], "{aborted}");
    fixture.play(&["freed"])?;
    let open = fixture.answer(&[&["producers"][..], &place, &["--open"]].concat())?;
    ensure!(open == Value::Array(Vec::new()), "{open}");
    Ok(())
}

#[test]
fn transaction_commands_report_missing_objects() -> Result<()> {
    let fixture = Fixture::start()?;
    for (args, words) in [
        (&["describe", "txn-nobody"][..], "TRANSACTIONAL_ID_NOT_FOUND"),
        (&["list", "--state", "Sleeping"], "Sleeping"),
        (&["list", "--id", "("], "INVALID_REGULAR_EXPRESSION"),
        (&["producers", "txn-nothing", "--partition", "0"], "UNKNOWN_TOPIC_OR_PARTITION"),
        (&["abort", TOPIC, "--partition", "0", "--start-offset", "0", "--yes"], "No such transaction is open"),
    ] {
        let output = fixture.command(args)?;
        let stderr = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.code() == Some(1) && stderr.contains(words), "{args:?}: {} {stderr}", output.status);
    }
    Ok(())
}

#[test]
fn aiokafka_commits_and_aborts() -> Result<()> {
    Fixture::start()?.play(&["aiokafka_transactions"])
}
