//! How many requests the commands and the provider send for many objects. Those of logins count too.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use lockgate_client::admin::{Admin, OffsetSpec, TopicPartition};
use lockgate_harness::arguments::{Brokers, Partitions};
use lockgate_harness::broker::{Broker, Options, free_ports};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::guide::Prompt;
use lockgate_harness::operator::Operator;
use lockgate_harness::terraform::Terraform;
use lockgate_harness::{step, until};
use lockgate_tools::bench::interfaces::distance;
use tokio::task::JoinSet;

fn prompt_of(broker: &Broker) -> Result<Prompt> {
    let cluster = broker.data().display();
    Prompt::new(format!("export LOCKGATE_CLUSTER=file://{cluster} LOCKGATE_BOOTSTRAP_SERVERS={}", broker.bootstrap()))
}

fn requests_by_api(brokers: &[Broker]) -> Result<BTreeMap<String, u64>> {
    let mut requests = BTreeMap::new();
    for broker in brokers {
        for line in broker.metrics()?.lines().filter_map(|line| line.strip_prefix("lockgate_requests_total{api=\"")) {
            let (api, _) = line.split_once('"').context("a label")?;
            let (_, count) = line.rsplit_once(' ').context("a value")?;
            *requests.entry(api.to_owned()).or_default() += count.parse::<f64>()? as u64;
        }
    }
    Ok(requests)
}

/// Fails unless `work` causes fewer requests than `limit`.
fn with_fewer_requests_than<T>(limit: u64, brokers: &[Broker], work: impl FnOnce() -> Result<T>) -> Result<T> {
    let before = requests_by_api(brokers)?;
    let outcome = work()?;
    let mut requests = requests_by_api(brokers)?;
    for (api, count) in &mut requests {
        *count -= before.get(api).unwrap_or(&0);
    }
    requests.retain(|_, count| *count > 0);

    let total: u64 = requests.values().sum();
    println!("{total} requests: {requests:?}");
    ensure!((1..limit).contains(&total), "{total} requests where the limit is {limit}: {requests:?}");
    Ok(outcome)
}

fn settled_cluster(options: impl Fn(usize) -> Options) -> Result<Cluster> {
    let cluster = Cluster::of(Brokers(3), options)?;
    cluster.settled()?;
    Ok(cluster)
}

#[test]
fn thousand_groups_share_their_requests() -> Result<()> {
    let cluster = settled_cluster(|_| Options::default())?;
    let prompt = prompt_of(&cluster.brokers[0])?;
    prompt.run(
        "lockgate topic create orders --partitions 6
        for p in 0 1 2 3 4 5; do seq 10 | lockgate produce orders --partition $p; done",
    )?;

    step("commit another offset for each of ten kinds of group");
    let operator = Operator::of(&cluster.brokers[0])?;
    until(Duration::from_secs(60), "the coordinators are loaded", || {
        operator.wait(operator.admin().list_groups()).ok()
    })?;
    operator.wait(async {
        // A broker relays the commits of one connection one by one, so many connections share more flushes.
        let admins = Vec::from_iter((0..50).map(|_| Admin::new(operator.admin().profile().clone())));
        let mut commits = JoinSet::new();
        for (number, admin) in (0..1_000).zip(admins.iter().cycle()) {
            let admin = admin.clone();
            let offsets = BTreeMap::from_iter((0..6).map(|index| (TopicPartition::new("orders", index), number % 10)));
            commits.spawn(async move { admin.commit_offsets(&format!("group-{number}"), &offsets).await });
        }
        for results in commits.join_all().await {
            results?.into_values().collect::<lockgate_client::Result<()>>()?;
        }
        anyhow::Ok(())
    })?;

    step("describe");
    let describe = "lockgate group describe --json $(seq -f group-%g 0 999)";
    let groups: Vec<serde_json::Value> =
        serde_json::from_str(&with_fewer_requests_than(50, &cluster.brokers, || prompt.run(describe))?)?;
    ensure!(groups.len() == 1_000, "{}", groups.len());
    for group in &groups {
        let number: i64 = group["group"].as_str().context("a name")?.trim_start_matches("group-").parse()?;
        let offsets = group["offsets"].as_array().context("offsets")?;
        let is_right = |row: &serde_json::Value| row["lag"] == 10 - number % 10 && row["lag_seconds"].is_u64();
        ensure!(offsets.len() == 6 && offsets.iter().all(is_right), "{group}");
    }

    step("list");
    let sum_of_lags = "lockgate group list --wide | awk '/^group-/ { sum += $2 } END { print sum }'";
    with_fewer_requests_than(50, &cluster.brokers, || prompt.prints(sum_of_lags, "33000"))?;

    step("delete");
    with_fewer_requests_than(20, &cluster.brokers, || {
        prompt.run("lockgate group delete --yes $(seq -f group-%g 0 99)")
    })?;
    prompt.prints("lockgate group list | grep -c '^group-'", "900")?;
    Ok(())
}

#[test]
fn cached_leaders_and_coordinators_follow_a_failover() -> Result<()> {
    let mut cluster = settled_cluster(|_| Options::default())?;
    let controller = cluster.controller()?;
    let operator = Operator::of(&cluster.brokers[controller])?;
    let admin = operator.admin();
    operator.create_topic("orders", Partitions(24), &[])?;
    let partitions = Vec::from_iter((0..24).map(|index| TopicPartition::new("orders", index)));
    let groups = Vec::from_iter((0..24).map(|number| format!("group-{number}")));
    let groups = Vec::from_iter(groups.iter().map(String::as_str));

    let all_answer = || {
        let offsets = operator.wait(admin.list_offsets(&partitions, OffsetSpec::Latest)).ok()?;
        let descriptions = operator.wait(admin.describe_groups(&groups)).ok()?;
        let has_no_groups = descriptions.values().all(|group| group.as_ref().is_err_and(|error| error.is_not_found()));
        (offsets.values().all(|offset| *offset == Ok(0)) && has_no_groups).then_some(())
    };
    until(Duration::from_secs(60), "all partitions and groups are served", all_answer)?;

    step("each broker gets one request, and nothing is looked up again");
    with_fewer_requests_than(4, &cluster.brokers, || {
        Ok(operator.wait(admin.list_offsets(&partitions, OffsetSpec::Latest))?)
    })?;

    cluster.brokers[(controller + 1) % 3].stop()?;
    until(Duration::from_secs(60), "the other brokers answer", all_answer)
}

#[test]
fn lists_of_topics_and_acls_share_their_requests() -> Result<()> {
    let cluster = settled_cluster(|_| Options::default())?;
    let prompt = prompt_of(&cluster.brokers[0])?;
    let topics = |config: &str, partitions: i32| {
        format!(
            r#"seq -s , -f '{{"name": "t-%g", "partitions": {partitions}, "config": {{{config}}}, "state": "present",
            "deletion_protection": true, "confirm_record_loss": {{"retention.ms": "1"}}}}' 200 | sed '1s/^/[/; $s/$/]/' |
            lockgate apply topics"#
        )
    };
    prompt.run(&format!("{} >/dev/null", topics("", 1)))?;
    prompt.until("seq 3 | lockgate produce t-7 && echo done", "done")?;

    step("an unconfirmed loss is refused for the only topic with records");
    let refusal = prompt.fails(&topics(r#""retention.ms": "2""#, 1), "Topic t-7 is protected from losing records")?;
    ensure!(refusal.matches("is protected").count() == 1, "{refusal}");

    step("a shorter retention");
    let shorter = format!("{} 2>&1 >/dev/null", topics(r#""retention.ms": "1""#, 1));
    with_fewer_requests_than(100, &cluster.brokers, || {
        prompt.prints(&shorter, "topic t-7 loses 3 of its 3 records now")
    })?;

    step("more ACLs are deleted than a broker takes in one request");
    let acls = |state: &str| {
        format!(
            r#"seq -s , -f '{{"principal": "User:a", "host": "*", "resource_type": "Topic", "resource_name": "t-%g",
            "pattern_type": "Literal", "operation": "Read", "permission": "Allow", "state": "{state}"}}' 2000 |
            sed '1s/^/[/; $s/$/]/' | lockgate apply acls >/dev/null"#
        )
    };
    for state in ["present", "absent"] {
        with_fewer_requests_than(20, &cluster.brokers, || prompt.run(&acls(state)))?;
    }
    ensure!(!prompt.run("lockgate acl list")?.contains("User:a "), "ACLs are left");
    Ok(())
}

const SETTINGS: &str = r#"
resource "lockgate_quota" "all" {
  count              = 20
  user               = "user-${count.index}"
  producer_byte_rate = 1000 + count.index
}
resource "lockgate_group_config" "all" {
  count  = 20
  group  = "group-${count.index}"
  config = { "consumer.session.timeout.ms" = 60000 }
}
resource "lockgate_acl" "all" {
  count         = 20
  principal     = "User:user-${count.index}"
  resource_type = "Topic"
  resource_name = "secret"
  operations    = ["Read"]
  permission    = "Deny"
}
resource "lockgate_user" "all" {
  count    = 20
  username = "user-${count.index}"
  password = "a password of the test"
}
"#;

const NAMESPACES_AND_MIRRORS: &str = r#"
resource "lockgate_namespace" "all" {
  count  = 20
  prefix = "team-${count.index}."
  owners = ["User:user-${count.index}"]
}
resource "lockgate_mirror" "all" {
  count  = 15
  name   = "mirror-${count.index}"
  source = { bootstrap_servers = ["SOURCE"] }
  topics = ["copied-${count.index}-*"]
  groups = []
}
"#;

#[test]
fn plan_reads_each_kind_of_resource_with_one_list() -> Result<()> {
    let source = Broker::start(&Options { plaintext: true, ..Options::default() })?;
    let brokers = [Broker::start(&Options::default())?];
    let config =
        format!("provider \"lockgate\" {{\n  cluster = \"file://{}\"\n}}\n{SETTINGS}", brokers[0].data().display());
    let terraform = Terraform::new(&config)?;
    with_fewer_requests_than(20, &brokers, || terraform.plans("80 to add, 0 to change, 0 to destroy"))?;

    terraform.write("more.tf", &NAMESPACES_AND_MIRRORS.replace("SOURCE", &source.plaintext_address().to_string()))?;
    terraform.apply()?.includes("115 added")?;
    with_fewer_requests_than(20, &brokers, || terraform.plans_nothing())?;

    step("changes outside Terraform are found in the lists");
    prompt_of(&brokers[0])?
        .run("lockgate quota set producer_byte_rate=5 -u user-3; lockgate namespace delete --yes team-4.")?;
    Operator::of(&brokers[0])?.configure_group("group-5", &[("consumer.session.timeout.ms", "50000")])?;
    terraform.plans("1 to add, 2 to change, 0 to destroy")?;
    Ok(())
}

/// How many resources share a request depends on the latency, so the provider is at a distance.
#[test]
fn provider_shortens_retention_with_five_requests_for_each_topic() -> Result<()> {
    const TOPICS: u64 = 60;
    let ports: [u16; 3] = free_ports();
    let cluster = settled_cluster(|index| Options { cut_advertised: Some(ports[index]), ..Options::default() })?;
    for (broker, port) in cluster.brokers.iter().zip(ports) {
        distance::forward(port, broker.cut_address(), Default::default())?;
    }

    let broker = &cluster.brokers[0];
    let port = ports[0];
    let config = |retention_ms: u64| {
        format!(
            r#"provider "lockgate" {{
              cluster           = "file://{}"
              bootstrap_servers = ["localhost:{port}"]
            }}
            resource "lockgate_topic" "all" {{
              count               = {TOPICS}
              name                = "t-${{count.index}}"
              partitions          = 3
              config              = {{ "retention.ms" = {retention_ms} }}
              confirm_record_loss = {{ "retention.ms" = 3600000 }}
            }}
            "#,
            broker.data().display()
        )
    };

    let terraform = Terraform::new(&config(86_400_000))?;
    with_fewer_requests_than(TOPICS, &cluster.brokers, || terraform.apply())?;
    prompt_of(broker)?.run("seq -f t-%g 0 9 | xargs -P 10 -I {} sh -c 'seq 3 | lockgate produce {}'")?;

    terraform.write("main.tf", &config(3_600_000))?;
    let output = with_fewer_requests_than(5 * TOPICS, &cluster.brokers, || terraform.apply())?;
    output.includes("topic t-7 loses records sooner than before. It has 3, and none is due yet.")?;
    output.includes("60 changed")
}
