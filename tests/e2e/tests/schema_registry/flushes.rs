//! Concurrent changes of the catalog and the registry share flushes, and Terraform's schemas share requests.

use std::collections::BTreeSet;
use std::sync::Barrier;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use lockgate_client::admin::{AclOperation, AclResourceType};
use lockgate_client::registry::SchemaDefinition;
use lockgate_harness::arguments::{BrokerIndex, Brokers};
use lockgate_harness::broker::{Broker, Options, free_ports};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::operator::Operator;
use lockgate_harness::step;
use lockgate_harness::store_proxy::Faults;
use lockgate_harness::terraform::Terraform;
use serde_json::json;

use super::fixture::{Fixture, record_schema};

const SCHEMAS: usize = 200;

/// Three brokers with registries, on a bucket that takes this long for each request.
fn cluster_on_bucket(latency: Duration) -> Result<Cluster> {
    let ports: [u16; 3] = free_ports();
    let cluster = Cluster::of_store(Brokers(3), |index| Options {
        tables: vec![format!("[schema_registry]\nenabled = true\nbind = \"127.0.0.1:{}\"", ports[index])],
        ..Options::default()
    })?;
    cluster.settled()?;
    for proxy in &cluster.proxies {
        proxy.set(Faults { latency, ..Faults::default() });
    }
    Ok(cluster)
}

/// The flushes of all shards since the last call.
fn take_flushes(cluster: &Cluster) -> u64 {
    let flush = ("PUT".to_owned(), "shards/wal".to_owned());
    cluster.proxies.iter().filter_map(|proxy| Some(proxy.take_counted().get(&flush)?.requests)).sum()
}

/// Runs `change` with the number of each client, for all at once.
fn at_once<T: Send>(clients: &[Operator], change: impl Fn(&Operator, usize) -> Result<T> + Sync) -> Result<Vec<T>> {
    let start = Barrier::new(clients.len());
    thread::scope(|scope| {
        let mut threads = Vec::new();
        for (number, client) in clients.iter().enumerate() {
            let start = &start;
            let change = &change;
            threads.push(scope.spawn(move || {
                start.wait();
                change(client, number)
            }));
        }
        threads.into_iter().map(|thread| thread.join().expect("a client does not panic")).collect()
    })
}

fn register(client: &Operator, name: &str) -> Result<i32> {
    let schema: SchemaDefinition = serde_json::from_value(json!({"schema": record_schema(name)}))?;
    Ok(client.wait(client.admin().schema_registry().register(name, &schema))?.id)
}

#[test]
fn clients_of_all_brokers_share_flushes() -> Result<()> {
    // The clients need less than this to send their requests, even on a busy machine.
    let cluster = cluster_on_bucket(Duration::from_millis(200))?;
    let mut clients = Vec::new();
    for broker in cluster.brokers.iter().cycle().take(40) {
        let client = Operator::of(broker)?;
        client.wait(client.admin().describe_cluster())?;
        clients.push(client);
    }
    let first_id = register(&clients[0], "first")?;

    step("40 clients create one ACL each");
    take_flushes(&cluster);
    at_once(&clients, |client, number| {
        client.allow(&format!("user-{number}"), AclResourceType::Topic, "orders", &[AclOperation::Read])
    })?;
    let flushes = take_flushes(&cluster);
    println!("{flushes} flushes for 40 ACLs");
    ensure!((1..=10).contains(&flushes));

    step("30 clients register one schema each");
    let ids = at_once(&clients[..30], |client, number| register(client, &format!("event_{number}")))?;
    let flushes = take_flushes(&cluster);
    println!("{flushes} flushes for 30 schemas");
    ensure!((2..=16).contains(&flushes));
    assert_eq!(BTreeSet::from_iter(ids), (first_id + 1..=first_id + 30).collect());
    Ok(())
}

/// The schemas `team.0` and so on, with these fields.
fn schemas(count: usize, fields: &str) -> String {
    format!(
        r#"
resource "lockgate_schema" "event" {{
  count               = {count}
  subject             = "team.${{count.index}}"
  schema              = jsonencode({{ type = "record", name = "Event${{count.index}}", fields = [{fields}] }})
  compatibility       = "FULL"
  deletion_protection = false
}}
"#
    )
}

/// The number of Kafka requests that the broker answers during `work`.
fn count_requests<T>(broker: &Broker, work: impl FnOnce() -> Result<T>) -> Result<u64> {
    let total = || -> Result<u64> {
        let metrics = broker.metrics()?;
        let lines = metrics.lines().filter(|line| line.starts_with("lockgate_requests_total{"));
        Ok(lines.filter_map(|line| line.rsplit_once(' ')?.1.parse::<f64>().ok()).sum::<f64>() as u64)
    };
    let before = total()?;
    work()?;
    Ok(total()? - before)
}

#[test]
fn plan_of_many_schemas_takes_few_requests() -> Result<()> {
    let fixture = Fixture::start(Brokers(1), "")?;
    let broker = &fixture.cluster.brokers[0];
    let admin = fixture.admin(BrokerIndex(0))?;
    let mut terraform = Terraform::new(&schemas(SCHEMAS, ""))?;
    terraform.set("LOCKGATE_CLUSTER", &fixture.cluster_url());

    step("plan new schemas");
    let requests = count_requests(broker, || terraform.plans("200 to add, 0 to change, 0 to destroy"))?;
    println!("{requests} requests for the plan of new schemas");
    ensure!((1..20).contains(&requests));

    step("plan existing schemas");
    terraform.apply()?.includes("200 added")?;
    let requests = count_requests(broker, || terraform.plans_nothing())?;
    println!("{requests} requests for the plan of existing schemas");
    ensure!((1..20).contains(&requests));

    step("export");
    let folder = tempfile::tempdir()?;
    let export = format!("export terraform --output {}", folder.path().display());
    let requests = count_requests(broker, || fixture.lockgate(&export))?;
    println!("{requests} requests for the export");
    ensure!(requests < 50);
    assert_eq!(std::fs::read_dir(folder.path().join("schemas"))?.count(), SCHEMAS);

    step("find changes of others");
    admin.send("DELETE /subjects/team.1", &json!(null))?;
    admin.send("PUT /config/team.2", &json!({"compatibility": "NONE"}))?;
    let later_version = r#"{"type":"record","name":"Event3","fields":[{"name":"a","type":"int","default":0}]}"#;
    admin.send("POST /subjects/team.3/versions", &json!({"schema": later_version}))?;
    terraform.plans("1 to add, 1 to change, 0 to destroy")?.includes("older version of team.3")
}

#[test]
fn summaries_tell_missing_subjects_from_hidden_ones() -> Result<()> {
    let fixture = Fixture::start(Brokers(1), "")?;
    let admin = fixture.admin(BrokerIndex(0))?;
    let id = admin.register("team.orders", "Order")?;
    admin.register("other", "Other")?;
    let member = fixture.client(BrokerIndex(0), fixture.user("member")?)?;
    for prefix in ["team.", "team.more."] {
        fixture.operator.allow("member", AclResourceType::Subject, prefix, &[AclOperation::Describe])?;
    }
    fixture.operator.allow("stranger", AclResourceType::Subject, "other", &[AclOperation::Describe])?;

    assert_eq!(admin.get("/lockgate/subjects")?["readablePrefixes"], json!([""]));
    let subjects = json!({"team.orders": {"latest": {"version": 1, "id": id}}});
    assert_eq!(member.get("/lockgate/subjects")?, json!({"subjects": subjects, "readablePrefixes": ["team."]}));

    fixture.lockgate("acl create --deny -p User:member -o Describe --topic team.secret")?;
    assert_eq!(member.get("/lockgate/subjects")?["readablePrefixes"], json!([]));
    Ok(())
}

#[test]
#[ignore = "takes half a minute: make test-cluster"]
fn schemas_of_an_apply_share_flushes() -> Result<()> {
    let cluster = cluster_on_bucket(Duration::from_millis(50))?;
    let mut terraform = Terraform::new(&schemas(SCHEMAS, ""))?;
    terraform.set("LOCKGATE_CLUSTER", &format!("file://{}", cluster.brokers[0].data().display()));
    terraform.set("LOCKGATE_BOOTSTRAP_SERVERS", &cluster.brokers[0].bootstrap());

    let new_field = r#"{ name = "a", type = "int", default = 0 }"#;
    for (config, result) in [
        (schemas(SCHEMAS, ""), "200 added"),
        (schemas(SCHEMAS, new_field), "200 changed"),
        (schemas(0, ""), "200 destroyed"),
    ] {
        terraform.write("main.tf", &config)?;
        take_flushes(&cluster);
        let began = Instant::now();
        terraform.apply()?.includes(result)?;
        let flushes = take_flushes(&cluster);
        println!("{result}: {flushes} flushes in {:.1?}", began.elapsed());
        ensure!(flushes < SCHEMAS as u64);
    }
    Ok(())
}

#[test]
fn changes_that_the_provider_cannot_merge_share_flushes() -> Result<()> {
    const NAMESPACES: u64 = 60;
    let cluster = cluster_on_bucket(Duration::from_millis(200))?;
    let terraform = Terraform::new(&format!(
        r#"provider "lockgate" {{
          cluster           = "file://{}"
          bootstrap_servers = ["{}"]
        }}
        resource "lockgate_namespace" "team" {{
          count  = {NAMESPACES}
          prefix = "team-${{count.index}}."
          owners = ["User:team-${{count.index}}"]
        }}
        "#,
        cluster.brokers[0].data().display(),
        cluster.brokers[0].bootstrap()
    ))?;

    take_flushes(&cluster);
    terraform.apply()?.includes("60 added")?;
    let flushes = take_flushes(&cluster);
    println!("{flushes} flushes");
    ensure!(flushes < NAMESPACES * 3 / 4, "{flushes} flushes for {NAMESPACES} namespaces");
    Ok(())
}
