//! Stores that take the time which their clouds document: for listings, new objects and new permissions.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use lockgate_harness::arguments::Brokers;
use lockgate_harness::azure_store::{AzureFaults, AzureStore};
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::guide::Prompt;
use lockgate_harness::operator::Operator;
use lockgate_harness::store_proxy::Faults;
use lockgate_harness::{step, until};

const TIMEOUT: Duration = Duration::from_secs(60);
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(400);
const TOPIC: &str = "orders";
const PARTITIONS: i32 = 4;
const NO_ROLE: AzureFaults = AzureFaults { empty_pages: 0, refusal: Some("AuthorizationPermissionMismatch") };
const WRONG_KEY: AzureFaults = AzureFaults { empty_pages: 0, refusal: Some("AuthenticationFailed") };

fn azure(cluster: &Cluster) -> Result<&AzureStore> {
    cluster.azure.as_ref().context("the cluster is not on Azure")
}

fn write_each_partition(cluster: &Cluster) -> Result<()> {
    Operator::of(&cluster.brokers[0])?.create_topic(TOPIC, PARTITIONS, &[])?;
    let kcat = cluster.kcat(&cluster.bootstrap())?.with("enable.idempotence=true");
    for partition in 0..PARTITIONS {
        kcat.produce(TOPIC, partition, "none", "key:value\n").with_context(|| cluster.log_tails())?;
    }
    Ok(())
}

fn wait_until_all_are_read(cluster: &Cluster) -> Result<()> {
    let has_record = |partition| cluster.batches(TOPIC, partition).is_ok_and(|batches| batches.len() == 1);
    until(FAILOVER_TIMEOUT, "all partitions are served", || {
        std::thread::sleep(Duration::from_millis(200));
        (0..PARTITIONS).all(has_record).then_some(())
    })
    .with_context(|| cluster.log_tails())
}

fn kill_controller_and_read(cluster: &mut Cluster) -> Result<()> {
    let killed = cluster.controller()?;
    cluster.brokers[killed].kill()?;
    let killed_at = Instant::now();
    until(FAILOVER_TIMEOUT, "another broker is the controller", || {
        cluster.controller().ok().filter(|controller| *controller != killed)
    })
    .with_context(|| cluster.log_tails())?;
    println!("controller after {:.0?}", killed_at.elapsed());

    wait_until_all_are_read(cluster)?;
    println!("all partitions after {:.0?}", killed_at.elapsed());
    Ok(())
}

/// Each listing of manifests takes longer than any time limit of an election or an opening.
#[test]
#[ignore = "takes three minutes: make test-damage"]
fn controller_is_replaced_while_azure_lists_empty_pages() -> Result<()> {
    let mut cluster = Cluster::start_on_azure(Brokers(3), &Options { real_timing: true, ..Options::default() })?;
    cluster.settled()?;
    write_each_partition(&cluster)?;

    azure(&cluster)?.set(AzureFaults { empty_pages: 17, refusal: None });
    kill_controller_and_read(&mut cluster)?;
    for log in cluster.brokers.iter().map(Broker::log_text) {
        ensure!(!log.contains("shard epoch not read") && !log.contains("shard not opened"), "{log}");
    }
    Ok(())
}

#[test]
fn cluster_starts_and_fails_over_while_s3_misses_new_objects() -> Result<()> {
    let faults = Faults { missed_objects: 0.25, ..Faults::default() };
    let options = Options { real_timing: true, ..Options::default() };
    let mut cluster = Cluster::start_with_faults(Brokers(2), faults, &options)?;
    cluster.settled()?;
    write_each_partition(&cluster)?;
    kill_controller_and_read(&mut cluster)?;

    step("read the logs");
    for log in cluster.brokers.iter().map(Broker::log_text) {
        ensure!(log.matches("new object not readable yet").count() == 1, "{log}");
        for false_alarm in ["shard offline", "is missing", "objects missing", "damaged", "restore it", "restore the"] {
            ensure!(!log.contains(false_alarm), "{false_alarm}: {log}");
        }
    }
    Ok(())
}

#[test]
fn check_finds_only_real_losses_while_s3_misses_new_objects() -> Result<()> {
    let mut cluster = Cluster::start_on_store(Brokers(1), &Options::default())?;
    cluster.brokers[0].kill()?;
    let (proxy, url) = cluster.restricted_proxy(&[""])?;
    proxy.set(Faults { missed_objects: 0.5, ..Faults::default() });
    let login = "AWS_ACCESS_KEY_ID=test AWS_SECRET_ACCESS_KEY=test AWS_EC2_METADATA_DISABLED=true";
    let prompt = Prompt::new(format!("export {login} LOCKGATE_CLUSTER='{url}'"))?;
    let output = prompt.prints("lockgate cluster check --direct 2>&1", "No damage found")?;
    ensure!(output.contains("new object not readable yet"), "{output}");

    step("find a real loss");
    cluster.delete_objects_in("shards/1/manifest")?;
    prompt.fails("lockgate cluster check --direct", "shards/1/manifest").map(drop)
}

#[test]
fn new_broker_waits_for_its_role_and_not_for_a_wrong_key() -> Result<()> {
    let mut cluster = Cluster::start_on_azure(Brokers(0), &Options::default())?;
    azure(&cluster)?.set(WRONG_KEY);
    let error = cluster.join(&Options::default()).err().context("it starts with a wrong key")?.to_string();
    ensure!(error.contains("the broker exited") && error.contains("AuthenticationFailed"), "{error}");

    step("start without a role");
    azure(&cluster)?.set(NO_ROLE);
    cluster.launch_another(&Options::default())?;
    let broker = &cluster.brokers[0];
    until(TIMEOUT, "/readyz names the cause", || {
        broker.health("/readyz").ok().filter(|(_, reason)| reason.contains("the bucket denies access"))
    })?;
    until(TIMEOUT, "the log has it", || broker.log_text().contains("AuthorizationPermissionMismatch").then_some(()))?;

    step("the role applies");
    azure(&cluster)?.set(AzureFaults::default());
    cluster.brokers[0].wait_ready()
}

#[test]
fn waiting_command_waits_for_its_role_and_others_name_the_delay() -> Result<()> {
    let cluster = Cluster::start_on_azure(Brokers(1), &Options::default())?;
    // The broker keeps its own access.
    let store = AzureStore::start(cluster.bucket().parent().context("the bucket has no parent")?)?;
    let (variable, token) = AzureStore::LOGIN;
    let prompt = Prompt::new(format!("export {variable}={token} LOCKGATE_CLUSTER='{}'", store.url("bucket")))?;
    let wait = "lockgate cluster status --wait-balanced --timeout 120";

    store.set(WRONG_KEY);
    let output = prompt.fails(wait, "AuthenticationFailed")?;
    ensure!(!output.contains("Timed out") && !output.contains("just granted"), "{output}");

    store.set(NO_ROLE);
    prompt.fails("lockgate topic list", "A permission that was just granted can take 10m to apply.")?;
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| prompt.run(&format!("{wait} 2> notices")));
        let notices = prompt.folder.path().join("notices");
        until(TIMEOUT, "the command says why it waits", || {
            std::fs::read_to_string(&notices).ok().filter(|text| text.contains("just granted"))
        })?;
        store.set(AzureFaults::default());
        waiting.join().map_err(|_| anyhow::anyhow!("panicked"))?.map(drop)
    })
}
