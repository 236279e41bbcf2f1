//! Exactly-once programs on librdkafka continue when their group's coordinator is killed.

use std::thread;
use std::time::Duration;

use anyhow::{Result, anyhow};
use lockgate_harness::arguments::{Brokers, Partitions};
use lockgate_harness::broker::Options;
use lockgate_harness::cluster::Cluster;
use lockgate_harness::operator::{Operator, admin_login};
use lockgate_harness::program::{ProgramEnvironment, installed, run, workspace};
use lockgate_harness::{step, until};

#[test]
fn librdkafka_sends_offsets_after_the_group_coordinator_is_killed() -> Result<()> {
    let mut cluster = Cluster::start(Brokers(3), &Options::default())?;
    cluster.settled()?;
    let operator = Operator::of(&cluster.brokers[0])?;
    operator.create_topic("output", Partitions(8), &[])?;

    step("start the client's loops");
    let environment = ProgramEnvironment::of_cluster(&cluster, admin_login(&cluster.brokers[0])?, "SCRAM-SHA-512", "");
    let program = [installed("venv/bin/python")?, workspace().join("tests/clients/python/lost_coordinator_client.py")];
    let client = thread::spawn(move || run(&program, &["offsets"], &environment));
    until(Duration::from_secs(120), "all loops have committed", || {
        let topics = operator.wait(operator.admin().list_topics()).ok()?;
        (client.is_finished() || topics.iter().any(|topic| topic.name == "started")).then_some(())
    })?;

    step("kill a broker");
    let victim = (cluster.controller()? + 1) % 3;
    cluster.brokers[victim].kill()?;
    let reported =
        client.join().map_err(|_| anyhow!("panicked"))?.map_err(|error| error.context(cluster.log_tails()))?;
    println!("{}", reported[0].detail);
    Ok(())
}
