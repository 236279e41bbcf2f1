//! Changes that delete records: the plan and the command line say so, and a protected topic refuses them until they are confirmed.

use anyhow::{Result, ensure};
use lockgate_harness::arguments::{ErrorCount, PartitionIndex};
use lockgate_harness::batch::Batch;
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::guide::Prompt;
use lockgate_harness::operator::admin_login;
use lockgate_harness::requests::produce;
use lockgate_harness::step;
use lockgate_harness::terraform::Terraform;
use lockgate_harness::wire::{Connection, tls_config};

use super::fixture::ProviderFixture;
use super::{block, with};

const COMPACT: &str = "\"cleanup.policy\" = \"compact\"";

/// Two topics without protection.
fn topics(config: &str) -> String {
    format!(
        r#"resource "lockgate_topic" "t" {{
          name = "orders"
          config = {{ {config} }}
          deletion_protection = false
        }}
        resource "lockgate_topic" "plain" {{
          name = "plain"
          deletion_protection = false
        }}
        "#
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
    produce(
        &mut connection,
        "orders",
        PartitionIndex(0),
        Batch { timestamp: 1_000, ..Batch::of(["old", "older"]) }.encode().freeze(),
    )?;
    prompt.run(
        "echo new:1 | lockgate produce orders -K : --partition 0; seq 10 | lockgate produce plain --partition 0",
    )?;

    step("switch to compaction");
    configure(&topics(COMPACT))?;
    terraform.apply()?.includes("Of the 3 records of topic orders, compaction keeps only the last of each key.")?;
    let lost = "With retention.ms=604800000, topic orders loses 2 of its 3 records now";

    step("plan changes that delete records");
    for config in [topics("\"cleanup.policy\" = \"delete\""), topics("")] {
        configure(&config)?;
        terraform.plans("0 to add, 1 to change, 0 to destroy")?.includes(lost)?;
    }
    let defaults = "resource \"lockgate_cluster_config\" \"c\" {\n  config = { \"log.retention.ms\" = 7 }\n}\n";
    configure(defaults)?;
    let refused = terraform.run(&["plan", "-target=lockgate_cluster_config.c"])?;
    refused.refused(ErrorCount(1), "confirm_record_loss = { \"retention.ms\" = \"7\" }")?;
    configure(&(topics(COMPACT) + &confirmed_default(defaults, "\"retention.ms\" = 7")))?;
    let plan = terraform.plans("1 to add, 0 to change, 0 to destroy")?;
    plan.includes("With retention.ms=7, topic plain loses 10 of its 10 records now.")?;
    plan.includes("every topic that has no value of its own")?;
    ensure!(!plan.flat().contains("topic orders loses"), "{}", plan.text);

    configure(&topics(COMPACT).replace("config =", "partitions = 20\nconfig ="))?;
    terraform
        .plans("0 to add, 1 to change, 0 to destroy")?
        .includes("More partitions move the keys of topic orders")?;

    step("try such changes on the command line");
    let alter = |arguments: &str| format!("lockgate {arguments} --dry-run 2>&1");
    prompt.prints(&alter("config delete --topic orders cleanup.policy"), lost)?;
    let by_size = "topic plain loses 10 of its 10 records now. Fewer may go, or none, because retention.bytes deletes only whole segments.";
    prompt.prints(&alter("topic alter plain -c retention.bytes=1"), by_size)?;
    prompt.prints(&alter("config set --all-brokers log.cleanup.policy=compact"), "Of the 10 records of topic plain")?;
    let later = "topic plain loses records sooner than before. It has 10, and none is due yet.";
    prompt.prints(&alter("topic alter plain -c retention.ms=3600000 -c retention.bytes=1000000"), later)?;
    prompt.prints(&alter("topic alter orders -c delete.retention.ms=5"), "or tombstones sooner")?;
    prompt.prints(&alter("topic alter orders -p 20"), "move its keys for good")?;
    let harmless = prompt.run(&alter("topic alter plain -c retention.ms=-1 -p 20"))?;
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

const FOREVER: &str = "\"retention.ms\" = -1";
const WEEK: &str = "\"retention.ms\" = 604800000";
const HOUR: &str = "\"retention.ms\" = 3600000";
const DEFAULT_FOREVER: &str = "\"log.retention.ms\" = -1";
const DEFAULT_HOUR: &str = "\"log.retention.ms\" = 3600000";
const PROTECTED: &str = "The topic is protected from losing records";
const HOUR_LOSS: &str = "With retention.ms=3600000, topic orders loses records sooner";

#[derive(Clone, Copy)]
enum First {
    Topic,
    Defaults,
}

/// A protected topic and the cluster's defaults, with these configs.
fn ordered(first: First, topic: &str, defaults: &str) -> String {
    let [before_topic, before_defaults] = match first {
        First::Topic => ["", "lockgate_topic.t"],
        First::Defaults => ["lockgate_cluster_config.c", ""],
    };
    format!(
        r#"resource "lockgate_topic" "t" {{
          name       = "orders"
          config     = {{ {topic} }}
          depends_on = [{before_topic}]
        }}
        resource "lockgate_cluster_config" "c" {{
          config     = {{ {defaults} }}
          depends_on = [{before_defaults}]
        }}
        "#
    )
}

fn unprotected(first: First, topic: &str, defaults: &str) -> String {
    ordered(first, topic, defaults).replace("name ", "deletion_protection = false\nname ")
}

fn confirmed(config: &str, values: &str) -> String {
    config.replace("name ", &format!("confirm_record_loss = {{ {values} }}\nname "))
}

fn confirmed_default(config: &str, values: &str) -> String {
    config.replace("\"c\" {", &format!("\"c\" {{\nconfirm_record_loss = {{ {values} }}"))
}

/// Applies a configuration, and gives its topic young records.
fn filled(config: &str) -> Result<ProviderFixture> {
    let fixture = ProviderFixture::new()?;
    fixture.applying(config)?.succeeded()?;
    fixture.prompt()?.run("seq 3 | lockgate produce orders")?;
    Ok(fixture)
}

#[test]
fn protected_topic_loses_records_only_by_a_confirmed_value() -> Result<()> {
    step("lower the topic's value, and the default");
    let fixture = filled(&ordered(First::Topic, "", ""))?;
    let typo = ordered(First::Topic, "\"retention.ms\" = 7", "");
    fixture.applying(&typo)?.refused(ErrorCount(1), "confirm_record_loss = { \"retention.ms\" = \"7\" }")?;
    fixture.applying(&confirmed(&typo, HOUR))?.refused(ErrorCount(1), PROTECTED)?;
    for first in [First::Topic, First::Defaults] {
        fixture
            .applying(&confirmed_default(&ordered(first, "", DEFAULT_HOUR), HOUR))?
            .refused(ErrorCount(1), PROTECTED)?;
    }

    step("lower it by a value that is known only after apply");
    let late = ordered(First::Topic, "\"retention.ms\" = terraform_data.u.output", "")
        + "resource \"terraform_data\" \"u\" { input = 7 }";
    fixture.applying(&late)?.refused(ErrorCount(1), PROTECTED)?;
    fixture.prompt()?.prints("lockgate config describe --topic orders --all | grep retention.ms", "604800000")?;

    step("confirm the value");
    fixture
        .applying(&confirmed_default(&confirmed(&ordered(First::Defaults, "", DEFAULT_HOUR), HOUR), HOUR))?
        .succeeded()?
        .includes(HOUR_LOSS)?;
    fixture.run(&["plan", "-destroy", "-target=lockgate_topic.t"])?.refused(ErrorCount(1), "protected from deletion")
}

#[test]
fn protected_topic_loses_nothing_through_a_removed_value() -> Result<()> {
    step("remove the topic's value");
    let fixture = filled(&ordered(First::Topic, FOREVER, ""))?;
    fixture.applying(&ordered(First::Topic, "", ""))?.refused(ErrorCount(1), PROTECTED)?;

    step("plan with unknown values");
    let plan = |topic: &str, defaults: &str| {
        let unknown = "resource \"terraform_data\" \"u\" { input = 3600000 }";
        fixture.configure(&(ordered(First::Defaults, topic, defaults) + unknown))?;
        fixture.run(&["plan"])
    };
    let other = "\"segment.ms\" = terraform_data.u.output";
    plan(other, "")?.refused(ErrorCount(1), PROTECTED)?;
    plan(&format!("{other}, \"retention.ms\" = 3600000"), "")?.refused(ErrorCount(1), HOUR_LOSS)?;
    plan("\"retention.ms\" = terraform_data.u.output", "")?.succeeded()?.includes("may delete records")?;

    step("move the value to the defaults, and remove it there");
    let moved = fixture.applying(&ordered(First::Defaults, "", DEFAULT_FOREVER))?.succeeded()?;
    ensure!(!moved.text.contains("records"), "{}", moved.text);
    for first in [First::Topic, First::Defaults] {
        fixture.applying(&confirmed_default(&ordered(first, "", ""), WEEK))?.refused(ErrorCount(1), PROTECTED)?;
    }
    fixture.applying(&confirmed_default(&ordered(First::Defaults, "", DEFAULT_FOREVER), WEEK))?.succeeded()?;
    fixture.applying("resource \"lockgate_topic\" \"t\" { name = \"orders\" }")?.refused(ErrorCount(1), PROTECTED)?;

    step("remove the value while the default is unknown");
    let week = confirmed(&ordered(First::Defaults, WEEK, DEFAULT_FOREVER), WEEK);
    fixture.applying(&week)?.succeeded()?.includes("deletes records")?;
    plan("", "\"log.retention.ms\" = terraform_data.u.output")?.refused(ErrorCount(1), "is known only after apply")
}

#[test]
fn plan_combines_the_changes_of_topic_and_defaults_in_both_orders() -> Result<()> {
    for first in [First::Topic, First::Defaults] {
        let fixture = filled(&ordered(first, WEEK, ""))?;
        fixture.applying(&ordered(first, "", DEFAULT_HOUR))?.refused(ErrorCount(1), HOUR_LOSS)?;
        fixture.configure(&unprotected(first, "", DEFAULT_HOUR))?;
        fixture.run(&["plan", "-out=saved"])?.succeeded()?.includes(HOUR_LOSS)?;
        fixture.run(&["apply", "saved"])?.succeeded()?;
        fixture.finds_no_drift()?;
    }
    Ok(())
}

#[test]
fn apply_stops_before_a_loss_that_its_plan_did_not_name() -> Result<()> {
    let fixture = filled(&unprotected(First::Topic, WEEK, ""))?;
    let prompt = fixture.prompt()?;
    let stops = |config: &str, meanwhile: &str, error: &str| {
        fixture.configure(config)?;
        let plan = fixture.run(&["plan", "-out=saved"])?.succeeded()?;
        ensure!(!plan.text.contains("records"), "{}", plan.text);
        prompt.run(meanwhile)?;
        let retention = "lockgate config describe --topic orders --all | grep retention";
        let before = prompt.run(retention)?;
        fixture.run(&["apply", "saved"])?.refused(ErrorCount(1), error)?;
        ensure!(prompt.run(retention)? == before);
        Ok(())
    };

    step("lower the default after the plan");
    stops(&unprotected(First::Topic, "", ""), "lockgate config set --all-brokers log.retention.ms=3600000", HOUR_LOSS)?;
    prompt.run("lockgate config delete --all-brokers log.retention.ms")?;

    step("remove the topic's value after the plan");
    let remove = "lockgate config delete --topic orders retention.ms";
    stops(&unprotected(First::Topic, WEEK, DEFAULT_HOUR), remove, HOUR_LOSS)?;

    step("destroy the defaults");
    let both = confirmed_default(&unprotected(First::Topic, FOREVER, DEFAULT_FOREVER), WEEK);
    fixture.applying(&both)?.succeeded()?;
    let only_topic = both.split("resource \"lockgate_cluster_config\"").next().unwrap_or_default();
    stops(only_topic, remove, "The plan did not name this loss of records")?;
    fixture.apply()?.includes("With retention.ms=604800000, topic orders loses")?;

    step("adopt another topic in a replacement");
    prompt.run("lockgate topic create kept -c retention.ms=-1")?;
    fixture.configure(&only_topic.replace(FOREVER, WEEK).replace("\"orders\"", "\"kept\"\nadopt_existing = true"))?;
    fixture.run(&["plan", "-out=saved"])?.succeeded()?.includes("topic kept loses")?;
    fixture.run(&["apply", "saved"])?.succeeded().map(drop)
}
