//! Clients that keep running while a restored cluster takes the original's address.

use std::time::Duration;

use anyhow::{Result, anyhow};
use lockgate_harness::arguments::Brokers;
use lockgate_harness::broker::{Options, free_ports};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::operator::admin_login;
use lockgate_harness::program::{ProgramEnvironment, installed, run, workspace};
use lockgate_harness::until;

use super::{options, prompt_of, restored};

#[test]
fn clients_that_outlive_a_restore_lose_nothing_that_is_acknowledged() -> Result<()> {
    let options = Options { port: Some(free_ports::<1>()[0]), ..options(&["shards = 2"]) };
    let mut cluster = Cluster::of_folder(Brokers(1), |_| options.clone())?;
    let prompt = prompt_of(&cluster)?;
    prompt.run("lockgate topic create plain ledger")?;

    let steps = prompt.folder.path();
    let broker = &cluster.brokers[0];
    let environment = ProgramEnvironment::of(broker, admin_login(broker)?, "SCRAM-SHA-256", "");
    let script = workspace().join("tests/clients/python/restore_client.py");
    let program =
        ["env".into(), format!("LG_FOLDER={}", steps.display()).into(), installed("venv/bin/python")?, script];

    std::thread::scope(|scope| {
        let client = scope.spawn(|| run(&program, &["outlive"], &environment));
        let wait_for_client = |step| {
            until(Duration::from_secs(120), step, || (steps.join(step).exists() || client.is_finished()).then_some(()))
        };
        wait_for_client("point")?;
        prompt.run("lockgate backup create; rm -f point")?;
        wait_for_client("restore")?;
        cluster.brokers[0].kill()?;
        let _new = restored(&prompt, "lockgate backup restore --to $NEW", &options)?;
        prompt.run("rm -f restore")?;
        client.join().map_err(|_| anyhow!("it panicked"))?.map(drop)
    })
}
