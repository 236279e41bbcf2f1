//! Kafka Streams runs with exactly the rights of docs/streams-groups.md in the namespace of docs/namespaces.md, and fails as the
//! first page says.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use lockgate_client::admin::{AclOperation, AclResourceType, OffsetSpec, TopicPartition};
use lockgate_harness::arguments::Partitions;
use lockgate_harness::broker::Options;
use lockgate_harness::cluster::{self, Cluster};
use lockgate_harness::command::Process;
use lockgate_harness::guide::{Guide, Prompt};
use lockgate_harness::operator::Operator;
use lockgate_harness::streams::{Streams, output_tail};
use lockgate_harness::wire::Login;
use lockgate_harness::{step, until};

const TIMEOUT: Duration = Duration::from_secs(240);
const USER: &str = "billing";
const PASSWORD: &str = "correct horse battery staple";
/// The names in the page's ACLs.
const APPLICATION: &str = "payments.billing";
const ORDERS: &str = "payments.orders.v1";
const CUSTOMERS: &str = "payments.customers.v1";
const INVOICES: &str = "payments.invoices.v1";
/// Two for each of the two foreign key joins, and two more.
const REPARTITION_TOPICS: usize = 6;

struct Setup {
    operator: Operator,
    prompt: Prompt,
    cluster: Cluster,
}

impl Setup {
    fn start() -> Result<Self> {
        let groups = vec!["initial_rebalance_delay_ms = 0".to_owned()];
        let cluster = Cluster::start(cluster::size(), &Options { groups, ..Options::default() })?;
        let operator = Operator::of(&cluster.brokers[0])?;
        operator.create_user(USER, PASSWORD)?;
        let url = cluster.bucket().display().to_string();
        let servers = cluster.bootstrap();
        let prompt = Prompt::new(format!("export LOCKGATE_CLUSTER=file://{url} LOCKGATE_BOOTSTRAP_SERVERS={servers}"))?;
        prompt.run(&Guide::read("docs/namespaces.md")?.blocks("sh")[0])?;
        for topic in [ORDERS, CUSTOMERS, INVOICES] {
            operator.create_topic(topic, Partitions(1), &[])?;
        }
        Ok(Self { operator, prompt, cluster })
    }

    fn output(&self) -> PathBuf {
        self.prompt.folder.path().join("output")
    }

    /// Returns the argument of the program for an application that joins the orders with another topic.
    fn application(&self, protocol: &str, id: &str, right: &str, output: &str) -> Result<String> {
        let configs = [("streams.heartbeat.interval.ms", "500"), ("streams.initial.rebalance.delay.ms", "0")];
        self.operator.configure_group(id, &configs)?;
        Ok(format!("{protocol},{id},{ORDERS},{right},{output}"))
    }

    fn run(&self, applications: &[String]) -> Result<Process> {
        let login = Login { user: USER.to_owned(), password: PASSWORD.to_owned() };
        let ca = self.cluster.brokers[0].ca_path();
        let streams = Streams { bootstrap: self.cluster.bootstrap(), login: Some((ca, login)) };
        let state = self.prompt.folder.path().join("state").display().to_string();
        let mut args = vec!["Recipes", &state];
        args.extend(applications.iter().map(String::as_str));
        streams.start_with_prefix("", &args, &self.output())
    }

    /// Waits for a line of the program that begins with `start`.
    fn printed(&self, start: &str) -> Result<String> {
        let line = until(TIMEOUT, start, || {
            let output = std::fs::read_to_string(self.output()).ok()?;
            output.lines().find(|line| line.starts_with(start)).map(str::to_owned)
        });
        line.with_context(|| output_tail(&self.output()))
    }

    /// The first offset of each repartition topic of an application.
    fn repartition_starts(&self, id: &str) -> Result<Vec<i64>> {
        let admin = self.operator.admin();
        let mut partitions = Vec::new();
        for topic in self.operator.wait(admin.list_topics())? {
            if topic.name.starts_with(&format!("{id}-")) && !topic.name.ends_with("-changelog") {
                partitions.push(TopicPartition { topic: topic.name, partition: 0 });
            }
        }
        let starts = self.operator.wait(admin.list_offsets(&partitions, OffsetSpec::Earliest))?;
        starts.into_values().map(|start| Ok(start?)).collect()
    }
}

#[test]
fn foreign_key_joins_run_and_purge_with_the_rights_and_patterns_of_the_pages() -> Result<()> {
    step("follow the pages, for one application with each protocol");
    let setup = Setup::start()?;
    let rights = Guide::read("docs/streams-groups.md")?.section("## Rights")?.block("sh")?;
    let classic = "payments.classic";
    let classic_output = "payments.classic.v1";
    setup.operator.create_topic(classic_output, Partitions(1), &[])?;
    setup.prompt.run(&rights)?;
    setup.prompt.run(&rights.replace(APPLICATION, classic).replace(INVOICES, classic_output))?;
    setup.prompt.run(&format!("echo 7:Ada | lockgate produce {CUSTOMERS} -K :"))?;
    let _program = setup.run(&[
        setup.application("streams", APPLICATION, CUSTOMERS, INVOICES)?,
        setup.application("classic", classic, CUSTOMERS, classic_output)?,
    ])?;

    for (id, output) in [(APPLICATION, INVOICES), (classic, classic_output)] {
        step(&format!("{id} purges its repartition topics, and has joined the records"));
        setup.printed(&format!("{id} is RUNNING"))?;
        let mut order = 0;
        let purged = until(TIMEOUT, "all repartition topics are purged", || {
            // Kafka Streams purges only after a commit.
            order += 1;
            setup.prompt.run(&format!("echo order-{order}:7 | lockgate produce {ORDERS} -K :")).ok()?;
            let starts = setup.repartition_starts(id).ok()?;
            (starts.len() == REPARTITION_TOPICS && !starts.contains(&0)).then_some(())
        });
        purged.with_context(|| format!("{:?}\n{}", setup.repartition_starts(id), output_tail(&setup.output())))?;
        let consume = format!("lockgate consume {output} -b -e --isolation-level read_committed");
        setup.prompt.until(&consume, "joined with Ada")?;
    }
    for broker in &setup.cluster.brokers {
        let log = broker.log_text();
        let denied: Vec<_> = log.lines().filter(|line| line.contains("denied")).collect();
        ensure!(denied.is_empty(), "{denied:#?}");
    }
    Ok(())
}

#[test]
fn examples_exempt_the_same_topics_as_the_page() -> Result<()> {
    let page = Guide::read("docs/namespaces.md")?;
    let patterns: Vec<_> = page.text().split("--exempt '").skip(1).filter_map(|rest| rest.split('\'').next()).collect();
    for example in
        ["provider/examples/resources/lockgate_namespace/resource.tf", "terraform/examples/namespaces/platform/main.tf"]
    {
        ensure!(Guide::read(example)?.text().contains(&format!("= {patterns:?}\n")), "{example} lacks {patterns:?}");
    }
    Ok(())
}

#[test]
fn application_without_tasks_fails_or_waits_as_the_page_says() -> Result<()> {
    let setup = Setup::start()?;
    let operator = &setup.operator;
    operator.allow(USER, AclResourceType::Topic, "payments.", &[AclOperation::Read, AclOperation::Write])?;
    operator.allow(USER, AclResourceType::Group, "payments.", &[AclOperation::Read])?;
    operator.allow(USER, AclResourceType::TransactionalId, "payments.", &[AclOperation::Write])?;
    operator.create_topic("payments.wide.v1", Partitions(2), &[])?;
    operator.create_topic("payments.grown-named-repartition", Partitions(2), &[])?;
    let _program = setup.run(&[
        setup.application("streams", APPLICATION, CUSTOMERS, INVOICES)?,
        setup.application("streams", "payments.missing", "payments.missing.v1", INVOICES)?,
        setup.application("streams", "payments.unequal", "payments.wide.v1", INVOICES)?,
        setup.application("streams", "payments.grown", CUSTOMERS, INVOICES)?,
    ])?;

    let page = Guide::read("docs/streams-groups.md")?.section("## When no tasks are assigned")?;
    for (id, status) in [
        ("payments.missing", "Source topics"),
        ("payments.unequal", "Following topics"),
        ("payments.grown", "Existing topic"),
    ] {
        step(&format!("{id} shuts down"));
        let row = page.text().lines().find(|row| row.contains(status)).context(status)?;
        let exception = row.split("fails with `").nth(1).and_then(|rest| rest.split('`').next()).context(status)?;
        let failure = setup.printed(&format!("{id} fails with"))?;
        ensure!(failure.contains(exception) && failure.contains(status), "{failure}\n{row}");
        setup.printed(&format!("{id} is ERROR"))?;
    }

    step("the application that may not create its internal topics waits until it may");
    setup.prompt.until(&format!("lockgate group describe {APPLICATION}"), "NotReady")?;
    operator.allow(USER, AclResourceType::Topic, APPLICATION, &[AclOperation::Create])?;
    setup.printed(&format!("{APPLICATION} is RUNNING")).map(drop)
}
