//! The object store for tests of clusters, and the proxy that injects faults.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use lockgate_harness::arguments::{Brokers, PartitionIndex, Partitions};
use lockgate_harness::broker::{Broker, Options, free_ports};
use lockgate_harness::bucket::{BUCKET, Bucket};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::operator::Operator;
use lockgate_harness::step;
use lockgate_harness::store_proxy::{Faults, StoreOutage, StoreProxy, Traffic};

/// The status of the response. An error if there is none.
fn ask(proxy: &StoreProxy, method: &str, key: &str, header: &str, body: &str) -> Result<u16> {
    let mut stream = TcpStream::connect(proxy.endpoint().trim_start_matches("http://"))?;
    stream.set_read_timeout(Some(Duration::from_secs(2)))?;
    let length = body.len();
    write!(
        stream,
        "{method} /{BUCKET}/{key} HTTP/1.1\r\nHost: store\r\nConnection: close\r\nContent-Length: {length}\r\n{header}\r\n{body}"
    )?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    Ok(answer.split(' ').nth(1).context("no answer")?.parse()?)
}

#[test]
fn proxy_enforces_roles_counts_requests_and_injects_faults() -> Result<()> {
    const ABSENT: &str = "If-None-Match: *\r\n";

    step("count requests");
    let bucket = Bucket::start()?;
    let proxy = StoreProxy::start(bucket.address(), BUCKET, "a")?;
    ensure!(ask(&proxy, "PUT", "a/public/ca.pem", ABSENT, "12345")? == 200);
    ensure!(ask(&proxy, "PUT", "a/public/ca.pem", ABSENT, "other")? == 412, "the store honours conditions");
    ensure!(ask(&proxy, "PUT", "a/shards/7/wal/1.sst", "", "123")? == 200);
    let counted = proxy.take_counted();
    let puts = |place: &str| counted.get(&("PUT".to_owned(), place.to_owned())).copied().unwrap_or_default();
    ensure!((puts("public").requests, puts("public").sent) == (2, 10), "{counted:?}");
    ensure!(puts("shards/wal") == Traffic { requests: 1, sent: 3, received: puts("shards/wal").received });
    ensure!(proxy.take_counted().is_empty());

    step("inject faults");
    proxy.set(Faults { overwrites: true, ..Faults::default() });
    ensure!(ask(&proxy, "PUT", "a/public/ca.pem", ABSENT, "other")? == 200, "the proxy must ignore conditions now");
    ensure!(&bucket.get("a/public/ca.pem")?[..] == b"other");
    proxy.set(Faults { slow_down: 1.0, ..Faults::default() });
    ensure!(ask(&proxy, "DELETE", "a/public/ca.pem", "", "")? == 503);
    for cut in [StoreOutage::Refuse, StoreOutage::Swallow] {
        proxy.set(Faults { cut: Some(cut), ..Faults::default() });
        ensure!(ask(&proxy, "DELETE", "a/public/ca.pem", "", "").is_err());
    }
    ensure!(bucket.list("a/public/")? == ["a/public/ca.pem"], "refused writes must not be applied");
    proxy.set(Faults { lost_answers: 1.0, ..Faults::default() });
    ensure!(ask(&proxy, "DELETE", "a/public/ca.pem", "", "").is_err());
    ensure!(bucket.list("a/public/")?.is_empty(), "a write must be applied although its response is lost");

    step("restrict the folders");
    proxy.set(Faults::default());
    proxy.allow_only(&["public/", "admin/"]);
    ensure!(ask(&proxy, "GET", "a/public/none", "", "")? == 404);
    for key in ["a/shards/7/wal/1.sst", "a/private/ca.pem", "b/public/ca.pem", "?list-type=2&prefix=a/"] {
        ensure!(ask(&proxy, "GET", key, "", "")? == 403, "{key}");
    }
    ensure!(ask(&proxy, "GET", "?list-type=2&prefix=a%2Fadmin%2F", "", "")? == 200);
    Ok(())
}

#[test]
fn cluster_works_with_store_behind_proxies() -> Result<()> {
    let cluster = Cluster::start_on_store(Brokers(2), &Options::default())?;
    Operator::of(&cluster.brokers[1])?.create_topic("orders", Partitions(4), &[])?;
    let kcat = cluster.kcat(&cluster.bootstrap())?;
    kcat.produce("orders", PartitionIndex(0), "none", "key:value\n")?;
    ensure!(kcat.read("orders")?.len() == 1);
    let controller = cluster.controller()?;
    let counted = cluster.proxies[controller].take_counted();
    let written = counted.get(&("PUT".to_owned(), "shards/wal".to_owned())).copied().unwrap_or_default();
    ensure!(written.requests > 0, "the controller writes the catalog: {counted:?}");
    Ok(())
}

#[test]
fn brokers_refuse_store_without_conditional_writes() -> Result<()> {
    let bucket = Bucket::start()?;
    let proxy = StoreProxy::start(bucket.address(), BUCKET, "cluster")?;
    proxy.set(Faults { overwrites: true, ..Faults::default() });
    let url = format!("s3://{BUCKET}/cluster?endpoint={}", proxy.endpoint());
    let [port] = free_ports();
    let login = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"].map(|name| (name, "test".to_owned()));
    let refused = Broker::start(&Options {
        tables: vec![format!(
            "\n[cluster]\nurl = {url:?}\nbind = \"127.0.0.1:{port}\"\nadvertised = \"127.0.0.1:{port}\""
        )],
        environment: login.into(),
        ..Options::default()
    });
    let output = refused.err().context("the broker starts")?;
    ensure!(format!("{output:#}").contains("overwrites an object despite a create-if-absent condition"), "{output:#}");
    Ok(())
}
