//! Changes that delete records: the plan and the command line say so, and a protected topic refuses the silent one.

use anyhow::{Result, ensure};
use lockgate_harness::batch::Batch;
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::guide::Prompt;
use lockgate_harness::operator::admin_login;
use lockgate_harness::requests::produce;
use lockgate_harness::step;
use lockgate_harness::terraform::Terraform;
use lockgate_harness::wire::{Connection, tls_config};

use super::{block, with};

const COMPACT: &str = "\"cleanup.policy\" = \"compact\"";

fn topics(config: &str) -> String {
    format!(
        "resource \"lockgate_topic\" \"t\" {{\n  name = \"orders\"\n  config = {{ {config} }}\n}}\n
         resource \"lockgate_topic\" \"plain\" {{\n  name = \"plain\"\n}}\n"
    )
}

#[test]
fn plan_and_command_line_count_the_records_that_a_change_deletes() -> Result<()> {
    step("create and fill the topics");
    let top = vec!["topic_deletion_grace_ms = 86400000".to_owned()];
    let broker = &Broker::start(&Options { top, ..Options::default() })?;
    let terraform = Terraform::new("")?;
    let configure = |config: &str| terraform.write("main.tf", &with(&block(broker), config));
    let prompt = Prompt::new(format!("export LOCKGATE_CLUSTER=file://{}", broker.data().display()))?;
    configure(&topics("\"retention.ms\" = -1"))?;
    terraform.apply()?.includes("2 added, 0 changed, 0 destroyed")?;
    terraform.plans_nothing()?;
    let mut connection = Connection::login(broker.address(), tls_config(&broker.ca_path())?, &admin_login(broker)?)?;
    produce(&mut connection, "orders", 0, Batch { timestamp: 1_000, ..Batch::of(["old", "older"]) }.encode().freeze())?;
    prompt.run(
        "echo new:1 | lockgate produce orders -K : --partition 0; seq 10 | lockgate produce plain --partition 0",
    )?;

    step("switch to compaction");
    configure(&topics(COMPACT))?;
    terraform.apply()?.includes("Of the 3 records of topic orders, compaction keeps only the last of each key.")?;
    let lost = "With retention.ms=604800000, topic orders loses 2 of its 3 records now";

    step("plan changes that delete records");
    configure(&topics(""))?;
    terraform.run(&["apply", "-auto-approve"])?.refused(1, &format!("the cluster's default. {lost}"))?;
    prompt.prints("lockgate config describe --topic orders", "cleanup.policy compact")?;
    for config in [
        topics("\"cleanup.policy\" = \"delete\""),
        topics("").replace("config =", "deletion_protection = false\nconfig ="),
    ] {
        configure(&config)?;
        terraform.plans("0 to add, 1 to change, 0 to destroy")?.includes(lost)?;
    }
    let defaults = "resource \"lockgate_cluster_config\" \"c\" {\n  config = { \"log.retention.ms\" = 7 }\n}\n";
    configure(&(topics(COMPACT) + defaults))?;
    let plan = terraform.plans("1 to add, 0 to change, 0 to destroy")?;
    plan.includes("With retention.ms=7, topic plain loses 10 of its 10 records now.")?;
    ensure!(!plan.flat().contains("topic orders loses"), "{}", plan.text);

    step("try such changes on the command line");
    let alter = |arguments: &str| format!("lockgate {arguments} --dry-run 2>&1");
    prompt.prints(&alter("config delete --topic orders cleanup.policy"), lost)?;
    prompt.prints(&alter("topic alter plain -c retention.bytes=1"), "topic plain loses 10 of its 10")?;
    prompt.prints(&alter("config set --all-brokers log.cleanup.policy=compact"), "Of the 10 records of topic plain")?;
    let harmless = prompt.run(&alter("topic alter plain -c retention.ms=3600000 -c retention.bytes=1000000"))?;
    ensure!(!harmless.contains("warning"), "{harmless}");

    step("spell the cleanup policy differently");
    let spelled = topics("\"cleanup.policy\" = \"compact,delete,\", \"retention.ms\" = -1");
    configure(&spelled)?;
    terraform.apply()?.includes("0 added, 1 changed, 0 destroyed")?;
    terraform.plans_nothing()?;

    step("delete a topic outside Terraform");
    prompt.run("lockgate topic delete plain --yes")?;
    terraform.plans("1 to add, 0 to change, 0 to destroy")?.includes("The deleted topic \"plain\" can be restored")
}
