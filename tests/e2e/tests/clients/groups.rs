//! The consumer group protocol (KIP-848) with librdkafka: members, expressions, static members, a killed broker, and groups
//! with members of both protocols.

use std::path::PathBuf;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use lockgate_client::admin::{AclOperation, AclResourceType};
use lockgate_harness::arguments::{PartitionIndex, Partitions};
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::cluster::{self, Cluster};
use lockgate_harness::operator::Operator;
use lockgate_harness::program::{ProgramEnvironment, installed, run, workspace};
use lockgate_harness::until;
use lockgate_harness::wire::Login;

const PREFIX: &str = "kip848-";
/// Time limit for a group to become stable on a loaded machine.
const TIMEOUT: Duration = Duration::from_secs(60);

struct GroupFixture {
    cluster: Cluster,
    operator: Operator,
    environment: ProgramEnvironment,
}

impl GroupFixture {
    fn start(topics: &[(&str, i32)]) -> Result<Self> {
        let groups = ["consumer_heartbeat_interval_ms = 300", "consumer_session_timeout_ms = 20000"];
        let options = Options { groups: groups.map(str::to_owned).to_vec(), ..Options::default() };
        let cluster = Cluster::start(cluster::size(), &options)?;
        // librdkafka does not repeat the request with which a member leaves, so the coordinator must not move then.
        cluster.settled()?;
        let operator = Operator::of(&cluster.brokers[0])?;
        let login = Login { user: "kip848-app".to_owned(), password: "correct horse battery staple".to_owned() };
        operator.create_user(&login.user, &login.password)?;
        let topic = [AclOperation::Read, AclOperation::Write, AclOperation::Describe];
        operator.allow(&login.user, AclResourceType::Topic, PREFIX, &topic)?;
        operator.allow(&login.user, AclResourceType::Group, PREFIX, &[AclOperation::Read, AclOperation::Delete])?;
        for (name, partitions) in topics {
            operator.create_topic(name, *partitions, &[])?;
        }
        let environment = ProgramEnvironment::of_cluster(&cluster, login, "SCRAM-SHA-512", PREFIX);
        Ok(Self { cluster, operator, environment })
    }

    /// Runs a scenario, and `meanwhile` at the same time.
    fn play(&mut self, scenario: &str, meanwhile: impl FnOnce(&mut Self) -> Result<()>) -> Result<()> {
        let program = workspace().join("tests/clients/python/consumer_group_client.py");
        let command: Vec<PathBuf> = vec![installed("venv/bin/python")?, program];
        let scenario = scenario.to_owned();
        let environment = self.environment.clone();
        let client = thread::spawn(move || run(&command, &[&scenario], &environment).map(drop));
        let beside = meanwhile(self);
        let played = client.join().map_err(|_| anyhow!("the client's thread panicked"))?;
        played.and(beside).with_context(|| self.cluster.log_tails())?;
        ensure!(self.cluster.is_running(), "a broker exited");
        Ok(())
    }

    /// Waits until the metrics of a broker show a stable group with this many members, and returns its number.
    fn wait_stable(&self, members: usize) -> Result<usize> {
        let count = format!("lockgate_members {members}");
        let has_it = |broker: &Broker| {
            let metrics = broker.metrics().unwrap_or_default();
            let stable = metrics.lines().any(|line| line == "lockgate_groups{state=\"Stable\"} 1");
            stable && metrics.lines().any(|line| line == count)
        };
        until(TIMEOUT, "the group is stable", || self.cluster.brokers.iter().position(has_it))
    }
}

#[test]
fn consumers_share_partitions_commit_and_resume() -> Result<()> {
    GroupFixture::start(&[("kip848-new", 4)])?.play("group", |_| Ok(()))
}

#[test]
fn regex_subscription_finds_new_topics_and_no_hidden_ones() -> Result<()> {
    let mut fixture = GroupFixture::start(&[("kip848-re-1", 1), ("hidden-re-9", 5)])?;
    fixture.play("regex", |fixture| {
        // The client writes a record when it has been assigned the first topic.
        let has_record =
            || fixture.cluster.batches("kip848-re-1", PartitionIndex(0)).is_ok_and(|batches| !batches.is_empty());
        until(TIMEOUT, "the first topic is found", || has_record().then_some(()))?;
        fixture.operator.create_topic("kip848-re-2", Partitions(2), &[]).map(drop)
    })
}

#[test]
fn static_member_gets_its_partitions_back() -> Result<()> {
    GroupFixture::start(&[("kip848-static", 4)])?.play("static_member", |_| Ok(()))
}

#[test]
fn members_are_not_fenced_after_broker_is_killed() -> Result<()> {
    let mut fixture = GroupFixture::start(&[("kip848-survives", 4)])?;
    fixture.play("survives", |fixture| {
        let coordinator = fixture.wait_stable(2)?;
        thread::sleep(Duration::from_secs(3));
        let broker = &mut fixture.cluster.brokers[coordinator];
        broker.kill()?;
        broker.start_again()?;
        Operator::of(broker)?.create_topic("kip848-back", Partitions(1), &[]).map(drop)
    })
}

#[test]
fn classic_members_stay_in_group_with_consumer_protocol() -> Result<()> {
    GroupFixture::start(&[("kip848-mixed", 4)])?.play("upgrade", |_| Ok(()))
}
