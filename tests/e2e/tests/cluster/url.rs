//! The cluster's URL is enough for an operator, and the store only has to allow reading two folders.

use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use lockgate_harness::arguments::{Brokers, ErrorCount};
use lockgate_harness::broker::{Options, binary};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::store_proxy::StoreProxy;
use lockgate_harness::terraform::Terraform;
use lockgate_harness::until;

const LOGIN: [(&str, &str); 2] = [("AWS_ACCESS_KEY_ID", "test"), ("AWS_SECRET_ACCESS_KEY", "test")];
/// The folders that operators and clients may read by the store's policies.
const OPERATOR: [&str; 2] = ["public/", "admin/"];
const CLIENT: [&str; 1] = ["public/"];

/// The output of `lockgate topic …`, and whether it succeeded. Brokers without their controller refuse authentication
/// for some seconds, so the command is repeated.
fn topic(url: &str, args: &[&str]) -> Result<(bool, String)> {
    let lockgate = binary("lockgate")?;
    until(Duration::from_secs(60), "a broker accepts the admin's login", || {
        let output = Command::new(&lockgate).args(["--cluster", url, "topic"]).args(args).envs(LOGIN).output().ok()?;
        let text = [output.stdout, output.stderr].map(|text| String::from_utf8_lossy(&text).into_owned()).concat();
        (!text.contains("No server could be reached")).then_some((output.status.success(), text))
    })
}

fn topics(url: &str) -> Result<String> {
    let (done, text) = topic(url, &["list"])?;
    ensure!(done, "the topics cannot be listed: {text}");
    Ok(text)
}

fn terraform(url: &str, timeout: &str) -> Result<Terraform> {
    let mut terraform = Terraform::new(&format!(
        "provider \"lockgate\" {{\n  cluster  = {url:?}\n  timeouts = {{ {timeout} }}\n}}\n\n\
         resource \"lockgate_topic\" \"t\" {{\n  name = \"by-terraform\"\n}}\n"
    ))?;
    for (name, value) in &LOGIN {
        terraform.set(name, value);
    }
    Ok(terraform)
}

fn only_read(proxy: &StoreProxy) -> Result<()> {
    let counted = proxy.take_counted();
    ensure!(!counted.is_empty() && counted.keys().all(|(method, _)| method == "GET"), "{counted:?}");
    Ok(())
}

#[test]
fn cluster_url_needs_access_to_two_folders_only() -> Result<()> {
    let mut cluster = Cluster::start_on_store(Brokers(2), &Options::default())?;
    let (proxy, url) = cluster.restricted_proxy(&OPERATOR)?;

    let (made, text) = topic(&url, &["create", "by-hand"])?;
    ensure!(made, "{text}");

    let terraform = terraform(&url, "connect = \"20s\"")?;
    terraform.apply()?.includes("1 added")?;
    terraform.plans_nothing()?;
    let found = topics(&url)?;
    ensure!(found.contains("by-hand") && found.contains("by-terraform"), "{found}");
    only_read(&proxy)?;

    let (_proxy, as_client) = cluster.restricted_proxy(&CLIENT)?;
    let (done, text) = topic(&as_client, &["list"])?;
    ensure!(!done && text.contains("/admin/admin.json may not be read") && text.contains("only operators"), "{text}");

    // If this broker was the controller, clients cannot authenticate until there is a new one.
    let gone = cluster.brokers[0].bootstrap();
    cluster.brokers[0].kill()?;
    topics(&url)?;
    until(Duration::from_secs(60), "the published addresses are updated", || {
        std::thread::sleep(Duration::from_millis(100));
        cluster.object("public/cluster.json").is_ok_and(|text| !text.contains(&gone)).then_some(())
    })?;
    topics(&url).map(drop)
}

#[test]
fn topic_is_planned_without_bucket_and_apply_names_missing_file() -> Result<()> {
    let cluster = Cluster::start_on_store(Brokers(1), &Options::default())?;
    let (_proxy, url) = cluster.restricted_proxy(&[""])?;
    let endpoint = url.split('?').nth(1).unwrap_or_default();
    let terraform = terraform(&format!("s3://not-made-yet/prod?{endpoint}"), "ready = \"3s\"")?;
    terraform.plans("1 to add, 0 to change, 0 to destroy")?;
    let output = terraform.run(&["apply", "-auto-approve"])?;
    output.refused(ErrorCount(1), "There is no cluster description at s3://not-made-yet/prod/public/cluster.json")
}
