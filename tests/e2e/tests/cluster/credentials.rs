//! Bucket credentials that change while brokers run, or differ between two stores.

use std::fs;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use lockgate_harness::arguments::{Brokers, PartitionIndex, Partitions};
use lockgate_harness::broker::{Broker, Options, free_ports};
use lockgate_harness::bucket::{BUCKET, Bucket};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::guide::{Guide, Prompt};
use lockgate_harness::kcat::Kcat;
use lockgate_harness::operator::Operator;
use lockgate_harness::store_proxy::{Faults, StoreProxy};
use lockgate_harness::{step, until};

const SECRET: &str = "hunter2";

#[test]
fn broker_uses_rewritten_credentials_file_without_restart() -> Result<()> {
    let bucket = Bucket::start()?;
    let proxy = StoreProxy::start(bucket.address(), BUCKET, "cluster")?;
    let url = format!("s3://{BUCKET}/cluster?endpoint={}", proxy.endpoint());

    let folder = tempfile::tempdir()?;
    let file = folder.path().join("credentials");
    let write_key =
        |key| fs::write(&file, format!("[default]\naws_access_key_id = {key}\naws_secret_access_key = {SECRET}\n"));
    write_key("OLD")?;

    let [port] = free_ports();
    let mut environment = vec![
        ("AWS_SHARED_CREDENTIALS_FILE", file.display().to_string()),
        ("AWS_CONFIG_FILE", "/dev/null".to_owned()),
        ("AWS_EC2_METADATA_DISABLED", "true".to_owned()),
    ];
    environment.extend(["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_PROFILE"].map(|name| (name, String::new())));
    let broker = Broker::start(&Options {
        tables: vec![format!(
            "\n[cluster]\nurl = {url:?}\nbind = \"127.0.0.1:{port}\"\nadvertised = \"127.0.0.1:{port}\""
        )],
        plaintext: true,
        environment,
        ..Options::default()
    })?;

    Operator::plain(broker.plaintext_address())?.create_topic("orders", Partitions(1), &[])?;
    let kcat = Kcat::plain(broker.plaintext_address()).with("enable.idempotence=true");
    kcat.produce("orders", PartitionIndex(0), "none", "key:first\n")?;

    step("the file gets a key that cannot write");
    proxy.set(Faults { read_only_key: Some("READER"), ..Faults::default() });
    write_key("READER")?;
    let log = until(Duration::from_secs(90), "the broker tries the key", || {
        Some(broker.log_text()).filter(|log| log.contains("bucket credentials"))
    })?;
    ensure!(log.contains("cannot write cluster/probe/") && !log.contains("bucket credentials reloaded"), "{log}");
    kcat.produce("orders", PartitionIndex(0), "none", "key:kept\n")?;

    step("the key expires, and is replaced");
    proxy.set(Faults { refused_key: Some("OLD"), read_only_key: Some("READER"), ..Faults::default() });
    write_key("NEW")?;
    kcat.produce("orders", PartitionIndex(0), "none", "key:second\n").with_context(|| broker.log_tail())?;

    step("the file is deleted");
    fs::remove_file(&file)?;
    until(Duration::from_secs(90), "the broker warns", || broker.log_text().contains("no credentials").then_some(()))?;
    kcat.produce("orders", PartitionIndex(0), "none", "key:third\n")?;
    let records = kcat.read("orders")?;
    ensure!(records.iter().map(|record| record.value()).eq(["first", "kept", "second", "third"]));
    let log = broker.log_text();
    ensure!(log.contains("bucket credentials reloaded") && !log.contains(SECRET), "{log}");
    Ok(())
}

#[test]
fn point_travels_between_two_stores_with_different_keys() -> Result<()> {
    let cluster = Cluster::of_folder(Brokers(1), |_| Options::default())?;
    let bucket = Bucket::start()?;
    let minio = StoreProxy::start(bucket.address(), BUCKET, "minio")?;
    minio.set(Faults { refused_key: Some("AMAZON"), ..Faults::default() });
    minio.allow_only(&["kafka/", "new/"]);
    let amazon = StoreProxy::start(bucket.address(), BUCKET, "amazon")?;
    amazon.set(Faults { refused_key: Some("MINIO"), ..Faults::default() });
    amazon.allow_only(&["kafka/"]);

    // With the endpoints in variables, the URLs look like those of one service.
    let prompt = Prompt::new(format!(
        "export AWS_ACCESS_KEY_ID=MINIO AWS_SECRET_ACCESS_KEY={SECRET} AWS_EC2_METADATA_DISABLED=true
        export AWS_ENDPOINT_URL={} AWS_ALLOW_HTTP=true BACKUP_AWS_ENDPOINT_URL={} BACKUP_AWS_ALLOW_HTTP=true
        export LOCKGATE_CLUSTER=file://{}
        KEY_ID=AMAZON SECRET_KEY={SECRET} NEW=s3://{BUCKET}/minio/new",
        minio.endpoint(),
        amazon.endpoint(),
        cluster.bucket().display()
    ))?;
    cluster.settled()?;
    let source = format!("s3://{BUCKET}/minio/kafka");
    prompt.run(&format!(
        "lockgate topic create orders --partitions 1; seq 60 | lockgate produce orders
        lockgate backup create; lockgate backup copy --to {source}"
    ))?;

    step("run the commands of the page");
    let page = Guide::read("docs/cluster-access.md")?.section("### Two S3 stores with different keys")?;
    let commands = page.block("shell")?.replace("my-backup", &format!("{BUCKET}/amazon"));
    prompt.run(&format!("LOCKGATE_CLUSTER={source}\n{commands}"))?;
    ensure!(bucket.get("minio/new/public/ca.pem")? == cluster.object("public/ca.pem")?);

    // A store that is asked to copy gets no bytes, and would look for the source among its own buckets.
    let counted = amazon.take_counted();
    let tables = counted.iter().find(|((method, folder), _)| method == "PUT" && folder.contains("shards/"));
    ensure!(tables.is_some_and(|(_, traffic)| traffic.sent > 0), "{counted:?}");

    step("a credential process does not get the other store's keys");
    let printed = r#"{"Version": 1, "AccessKeyId": "%s", "SecretAccessKey": "x"}"#;
    let config = format!("[profile backup]\ncredential_process = printf '{printed}' ${{AWS_ACCESS_KEY_ID:-AMAZON}}\n");
    fs::write(prompt.folder.path().join("config"), config)?;
    let verify = format!("lockgate backup verify --checksums --from 's3://{BUCKET}/amazon/kafka?env_prefix=BACKUP_'");
    let variables = "AWS_CONFIG_FILE=config AWS_SHARED_CREDENTIALS_FILE=/dev/null BACKUP_AWS_PROFILE=backup";
    prompt.prints(&format!("{variables} {verify}"), "complete").map(drop)
}
