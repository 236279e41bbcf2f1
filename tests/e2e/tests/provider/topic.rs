//! `lockgate_topic`.

use anyhow::{Result, ensure};
use lockgate_client::admin::{AlterMode, Alteration, ConfigChange, ConfigResource, NewPartitions};
use lockgate_harness::arguments::{ErrorCount, Partitions};
use lockgate_harness::operator::Operator;
use lockgate_harness::step;

use super::fixture::{ProviderFixture, map, only};

fn config(body: &str) -> String {
    format!("resource \"lockgate_topic\" \"it\" {{\n  name = \"orders\"\n  {body}\n}}\n")
}

fn alter(operator: &Operator, key: &str, change: ConfigChange) -> Result<()> {
    let resource = ConfigResource::Topic("orders".to_owned());
    let alteration = Alteration { resource, changes: map(&[(key, change)]).into_iter().collect() };
    only(operator.wait(operator.admin().alter_configs(&[alteration], AlterMode::Apply))?)
}

fn set(value: &str) -> ConfigChange {
    ConfigChange::Set(value.to_owned())
}

fn delete(operator: &Operator) -> Result<()> {
    only(operator.wait(operator.admin().delete_topics(&["orders"]))?)
}

#[test]
fn topic_resource_supports_create_import_update_drift_and_delete() -> Result<()> {
    step("create, update and import");
    let fixture = ProviderFixture::new()?;
    // The cluster always has one replica, so another replication factor is no difference.
    let first = "partitions = 2\n  replication_factor = 3\n  config = { \"retention.ms\" = \"1000\" }";
    fixture.applies(&config(first), "1 added, 0 changed, 0 destroyed")?;
    // `min.insync.replicas` is no difference either, although the cluster describes it as 1.
    let from_kafka = "\"min.insync.replicas\" = \"2\", \"remote.storage.enable\" = \"false\"";
    let own = "\"retention.ms\" = \"2000\", \"segment.ms\" = \"60000\"";
    let second = config(&format!("partitions = 3\n  config = {{ {own}, {from_kafka} }}"));
    fixture.applies(&second, "0 added, 1 changed, 0 destroyed")?;
    fixture.imports("lockgate_topic.it", "orders")?;
    fixture.plans_nothing()?;
    fixture.finds_no_drift()?;

    step("correct drift");
    let changed = "0 to add, 1 to change, 0 to destroy";
    fixture.drifts(changed, "another key", |o| alter(o, "max.message.bytes", set("2000")))?;
    fixture.drifts(changed, "another value", |o| alter(o, "retention.ms", set("5")))?.includes("\"5\" -> \"2000\"")?;
    let masked = fixture.drifts(changed, "a masked value", |o| alter(o, "min.insync.replicas", set("3")))?;
    masked.includes("\"3\" -> \"2\"")?;
    fixture.drifts(changed, "a key gone", |o| alter(o, "segment.ms", ConfigChange::Delete))?;
    fixture.drifts("1 to add, 0 to change, 0 to destroy", "deleted by somebody else", delete)?;

    delete(&fixture.operator)?;
    fixture.operator.create_topic("orders", Partitions(3), &[("retention.ms", "2000"), ("segment.ms", "60000")])?;
    fixture.run(&["plan"])?.succeeded()?.includes("was replaced outside Terraform")?;
    fixture.apply()?;

    let grown = [NewPartitions { topic: "orders".to_owned(), total: 4 }];
    only(fixture.operator.wait(fixture.operator.admin().create_partitions(&grown, AlterMode::Apply))?)?;
    fixture.run(&["plan"])?.refused(ErrorCount(1), "has 4 partitions, which cannot be reduced to 3")?;
    let third = second.replace("= 3", "= 4");
    fixture.applies(&third, "0 added, 0 changed, 0 destroyed")?;

    step("change the replication factor of the imported topic");
    for factor in [2, 3] {
        fixture.applies(
            &third.replace("= 4", &format!("= 4\n  replication_factor = {factor}")),
            "0 added, 1 changed, 0 destroyed",
        )?;
    }

    step("replace");
    // Changes that Kafka cannot make in place are refused while the topic is protected, and replace it afterwards.
    let renamed = third.replace("\"orders\"", "\"orders-2\"");
    fixture.configure(&renamed)?;
    fixture.run(&["plan"])?.refused(ErrorCount(1), "has deletion_protection on")?;
    let open = third.replace("= 4", "= 4\n  deletion_protection = false");
    fixture.applies(&open, "0 added, 1 changed, 0 destroyed")?;
    fixture.applies(&open.replace("\"orders\"", "\"orders-2\""), "1 added, 0 changed, 1 destroyed")?;

    step("adopt an existing topic");
    // An existing topic is only adopted if the configuration says so.
    fixture.operator.create_topic("orders", Partitions(1), &[])?;
    let named = "\"orders\"\n  deletion_protection = false\n  adopt_existing = true";
    let both = |adopting: &str| {
        open.replace("\"orders\"", "\"orders-2\"")
            + &config("").replace("\"it\"", "\"other\"").replace("\"orders\"", adopting)
    };
    fixture.configure(&both("\"orders\""))?;
    fixture.run(&["apply", "-auto-approve"])?.refused(ErrorCount(1), "Topic \"orders\" already exists")?;
    fixture.applies(&both(named), "1 added, 0 changed, 0 destroyed")?;

    step("destroy");
    fixture.destroys(2)?;
    let left = fixture.operator.wait(fixture.operator.admin().describe_topics(&["orders", "orders-2"]))?;
    ensure!(left.values().all(|topic| topic.as_ref().is_err_and(|e| e.is_not_found())), "{left:?}");
    Ok(())
}
