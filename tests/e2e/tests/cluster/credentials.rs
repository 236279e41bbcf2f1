//! Bucket credentials that change while brokers run.

use std::fs;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use lockgate_harness::broker::{Broker, Options, free_ports};
use lockgate_harness::bucket::{BUCKET, Bucket};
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
    Operator::plain(broker.plaintext_address())?.topic("orders", 1, &[])?;
    let kcat = Kcat::plain(broker.plaintext_address()).with("enable.idempotence=true");
    kcat.produce("orders", 0, "none", "key:first\n")?;

    step("the key expires, and is replaced");
    proxy.set(Faults { refused_key: Some("OLD"), ..Faults::default() });
    write_key("NEW")?;
    kcat.produce("orders", 0, "none", "key:second\n").with_context(|| broker.log_tail())?;

    step("the file is deleted");
    fs::remove_file(&file)?;
    let has_warned = || broker.log_text().contains("bucket credentials not reloaded").then_some(());
    until(Duration::from_secs(90), "the broker warns", has_warned)?;
    kcat.produce("orders", 0, "none", "key:third\n")?;
    let records = kcat.read("orders")?;
    ensure!(records.iter().map(|record| record.value()).eq(["first", "second", "third"]));
    let log = broker.log_text();
    ensure!(log.contains("bucket credentials reloaded") && !log.contains(SECRET), "{log}");
    Ok(())
}
