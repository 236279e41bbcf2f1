//! An apply that is interrupted by Ctrl-C or by the end of the provider. Every created resource is in the state, or the
//! next apply explains in one sentence what to do.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use lockgate_harness::arguments::Partitions;
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::operator::Operator;
use lockgate_harness::terraform::Terraform;

/// Enough topics that an apply is far from its end when the first ones exist.
const TOPICS: usize = 600;

/// The apply is interrupted when this many topics have been created.
const CREATED_COUNT: usize = 30;

const CREATED: &str = "Creation complete";

struct Fixture {
    operator: Operator,
    broker: Broker,
}

impl Fixture {
    fn start() -> Result<Self> {
        let broker = Broker::start(&Options::default())?;
        Ok(Self { operator: Operator::of(&broker)?, broker })
    }

    fn config(&self, further: &str) -> String {
        format!(
            r#"
provider "lockgate" {{
  cluster = "file://{}"
}}

resource "lockgate_topic" "many" {{
  count = {TOPICS}
  name  = "t-${{count.index}}"
  {further}
}}
"#,
            self.broker.data().display()
        )
    }

    /// The topics in the cluster.
    fn present(&self) -> Result<BTreeSet<String>> {
        let topics = self.operator.wait(self.operator.admin().list_topics())?;
        Ok(topics.into_iter().filter(|topic| !topic.internal).map(|topic| topic.name).collect())
    }
}

/// The topics in the state, each with the id that the cluster has assigned.
fn stored(terraform: &Terraform) -> Result<BTreeSet<String>> {
    let resources = terraform.resources()?;
    let names = resources.values().map(|attributes| {
        ensure!(attributes["topic_id"].is_string(), "incomplete topic in the state: {attributes}");
        Ok(attributes["name"].as_str().context("a topic has a name")?.to_owned())
    });
    names.collect()
}

#[test]
fn interrupted_apply_keeps_state_and_cluster_consistent() -> Result<()> {
    let fixture = Fixture::start()?;
    let terraform = Terraform::new(&fixture.config(""))?;
    let mut apply = terraform.start(&["apply", "-auto-approve"])?;
    apply.wait_for_output(CREATED, CREATED_COUNT)?;
    apply.interrupt()?;
    let output = apply.wait()?;
    ensure!(output.code == 1, "exit code {}\n{}", output.code, output.text);
    output.includes("Interrupt received.")?;
    ensure!(!output.text.contains("Plugin did not respond"), "the provider did not wait\n{}", output.text);

    let stored = stored(&terraform)?;
    let present = fixture.present()?;
    ensure!(stored == present, "only in one of state and cluster: {:?}", stored.symmetric_difference(&present));
    ensure!(
        (CREATED_COUNT..TOPICS).contains(&stored.len()),
        "not interrupted midway: {} topics were created",
        stored.len()
    );
    let rest = format!("Plan: {} to add, 0 to change, 0 to destroy.", TOPICS - stored.len());
    terraform.run(&["plan"])?.succeeded()?.includes(&rest)?;
    terraform.apply()?;
    ensure!(fixture.present()?.len() == TOPICS, "topics are missing");
    terraform.plans_nothing()
}

#[test]
fn crashed_provider_keeps_reported_resources_and_others_can_be_imported() -> Result<()> {
    let fixture = Fixture::start()?;
    let terraform = Terraform::new(&fixture.config(""))?;
    let mut apply = terraform.start(&["apply", "-auto-approve"])?;
    apply.wait_for_output(CREATED, CREATED_COUNT)?;
    ensure!(apply.kill_providers()? == 1, "expected exactly one provider process");
    let output = apply.wait()?;
    ensure!(output.code == 1, "exit code {}\n{}", output.code, output.text);
    let reported = output.text.matches(CREATED).count();

    let stored = stored(&terraform)?;
    let present = fixture.present()?;
    ensure!((CREATED_COUNT..TOPICS).contains(&reported), "not interrupted midway: {reported} topics were created");
    ensure!(stored.len() == reported, "{reported} topics were reported, and {} are in the state", stored.len());
    ensure!(stored.is_subset(&present), "not in the cluster: {:?}", stored.difference(&present));

    // Topics that were being created are in the cluster and not in the state. There is at least one.
    let orphan = (0..TOPICS).map(|n| format!("t-{n}")).find(|name| !present.contains(name)).context("all are there")?;
    fixture.operator.create_topic(&orphan, Partitions(1), &[])?;
    let orphans = fixture.present()?.difference(&stored).count();
    let output = terraform.run(&["apply", "-auto-approve"])?;
    output.refused(orphans, &format!("Topic \"{orphan}\" already exists. To manage it here, import it"))?;
    output.includes("adopt_existing = true")?;

    terraform.write("main.tf", &fixture.config("adopt_existing = true"))?;
    terraform.apply()?.includes(&format!("{orphans} added, {} changed, 0 destroyed", TOPICS - orphans))?;
    terraform.plans_nothing()
}
