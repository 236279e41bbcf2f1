//! The files of the release before, whose brokers were all killed with records that the bucket lacks.

use std::path::Path;

use anyhow::{Context, Result};
use lockgate_harness::arguments::Brokers;
use lockgate_harness::broker::Options;
use lockgate_harness::cluster::Cluster;
use lockgate_harness::previous_release::PreviousRelease;

use super::fixture::{Records, kill_all, mend_bucket, one_shard};

fn upgrade_after_crash(options: impl Fn(usize) -> Options) -> Result<()> {
    let mut cluster = Cluster::of_store(Brokers(3), options)?;
    let mut records = Records::start(&cluster)?;
    let owner = records.write_past_bucket(&cluster)?;
    kill_all(&mut cluster, owner)?;
    mend_bucket(&cluster);

    for broker in &mut cluster.brokers {
        broker.use_program("lockgate");
    }
    cluster.start_together()?;
    records.write(&cluster)?;
    records.check_nothing_is_lost(&cluster)
}

#[test]
#[ignore = "needs the release before: make test-upgrade"]
fn files_in_the_runtime_directory_are_read() -> Result<()> {
    let previous = PreviousRelease::of_environment()?;
    let directories = (0..3).map(|number| previous.runtime_directory(number)).collect::<Result<Vec<_>>>()?;
    upgrade_after_crash(|number| Options {
        program: Some(previous.program().display().to_string()),
        environment: vec![directories[number].clone()],
        ..one_shard()
    })
}

#[test]
#[ignore = "needs the release before: make test-upgrade"]
fn files_in_a_named_journal_folder_are_read() -> Result<()> {
    let previous = std::env::var("LOCKGATE_BASELINE").context("LOCKGATE_BASELINE must name the release before")?;
    let previous = Path::new(&previous).canonicalize()?.display().to_string();
    upgrade_after_crash(|_| Options { program: Some(previous.clone()), journal_folder: true, ..one_shard() })
}
