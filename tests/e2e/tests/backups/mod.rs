//! Restore points of clusters, their copies, and restored clusters.

mod advice;
mod clients;
mod load;
mod losses;
mod old_brokers;
mod one_topic;
mod page;
mod stores;

use anyhow::{Result, ensure};
use lockgate_harness::arguments::Brokers;
use lockgate_harness::broker::Options;
use lockgate_harness::cluster::Cluster;
use lockgate_harness::guide::Prompt;

fn options(lines: &[&str]) -> Options {
    Options { cluster: lines.iter().map(ToString::to_string).collect(), ..Options::default() }
}

fn prompt_of(cluster: &Cluster) -> Result<Prompt> {
    Prompt::new(format!("export LOCKGATE_CLUSTER=file://{}", cluster.bucket().display()))
}

/// A cluster with 10 records in each of two shards, whose point is copied to `BACKUP`.
fn copied_cluster() -> Result<(Cluster, Prompt)> {
    let cluster = Cluster::of_folder(Brokers(1), |_| options(&["shards = 2", "balance = false"]))?;
    let mut prompt = prompt_of(&cluster)?;
    prompt.setup += &format!(" BACKUP=file://$PWD/backup BUCKET={}", cluster.bucket().display());
    prompt.run(
        "lockgate topic create orders --partitions 2
        for partition in 0 1; do seq -f order-%g 10 | lockgate produce orders --partition $partition; done
        lockgate backup create; lockgate backup copy --to $BACKUP",
    )?;
    Ok((cluster, prompt))
}

fn follow_advice(prompt: &Prompt, message: &str) -> Result<String> {
    prompt.run(&advised_commands(message)?)
}

/// All commands that a message advises, exactly as printed, and without the variable that names the cluster.
fn advised_commands(message: &str) -> Result<String> {
    let commands = Vec::from_iter(message.split('`').skip(1).step_by(2));
    ensure!(!commands.is_empty(), "no command is advised:\n{message}");
    Ok(format!("unset LOCKGATE_CLUSTER\n{}", commands.join("\n")))
}

/// Starts a broker on what the commands restore to the URL `NEW`.
fn restored(prompt: &Prompt, commands: &str, options: &Options) -> Result<Cluster> {
    let folder = tempfile::tempdir()?;
    prompt.run(&format!("NEW=file://{}/bucket\n{commands}", folder.path().display()))?;
    let cluster = Cluster::in_folder(folder, Brokers(1), |_| options.clone())?;
    cluster.settled().map(|()| cluster)
}
