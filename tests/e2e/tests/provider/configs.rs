//! `lockgate_cluster_config` and `lockgate_group_config`.

use anyhow::{Result, ensure};
use lockgate_client::admin::{AlterMode, Alteration, ConfigChange, ConfigResource, ConfigSource};
use lockgate_harness::operator::Operator;

use super::fixture::{ProviderFixture, only};

const CLUSTER: ConfigResource = ConfigResource::Broker(None);
const SESSION: &str = "consumer.session.timeout.ms";

fn group() -> ConfigResource {
    ConfigResource::Group("billing".to_owned())
}

fn alter(operator: &Operator, resource: ConfigResource, key: &str, change: ConfigChange) -> Result<()> {
    let alteration = Alteration { resource, changes: vec![(key.to_owned(), change)] };
    only(operator.wait(operator.admin().alter_configs(&[alteration], AlterMode::Apply))?)
}

/// The configs that are set on the cluster and on the group.
fn stored(operator: &Operator) -> Result<Vec<String>> {
    let mut stored = Vec::new();
    for (resource, source) in [(CLUSTER, ConfigSource::AllBrokers), (group(), ConfigSource::Group)] {
        let entries = only(operator.wait(operator.admin().describe_config_values(&[resource]))?)?;
        let own = entries.into_iter().filter(|entry| entry.source == source);
        stored.extend(own.map(|entry| format!("{}={}", entry.name, entry.value.unwrap_or_default())));
    }
    Ok(stored)
}

fn configs(of_cluster: &str, session_ms: u32) -> String {
    format!(
        r#"
resource "lockgate_cluster_config" "defaults" {{
  config = {{ {of_cluster} }}
}}

resource "lockgate_group_config" "billing" {{
  group  = "billing"
  config = {{ "{SESSION}" = {session_ms} }}
}}
"#
    )
}

#[test]
fn config_resources_own_only_their_keys() -> Result<()> {
    let fixture = ProviderFixture::new()?;
    let operator = &fixture.operator;
    fixture.configure(&configs(r#""broker.id" = 7"#, 1))?;
    let refused = fixture.run(&["plan"])?;
    refused.includes("Could not plan the configs of all brokers")?;
    refused.includes("Could not plan the configs of group billing")?;

    let first = configs(r#""log.retention.ms" = 1000000, "min.insync.replicas" = 2"#, 50_000);
    fixture.applies(&first, "2 added, 0 changed, 0 destroyed")?;
    let unmanaged = "message.max.bytes=2000000";
    alter(operator, CLUSTER, "message.max.bytes", ConfigChange::Set("2000000".to_owned()))?;
    let second = configs(r#""log.retention.ms" = 2000000"#, 55_000);
    fixture.applies(&second, "0 added, 2 changed, 0 destroyed")?;
    let expected = ["log.retention.ms=2000000", unmanaged, "consumer.session.timeout.ms=55000"];
    ensure!(stored(operator)? == expected, "{:?}", stored(operator)?);

    fixture.drifts("0 to add, 2 to change, 0 to destroy", "a changed and a removed key", |operator| {
        alter(operator, CLUSTER, "log.retention.ms", ConfigChange::Set("5".to_owned()))?;
        alter(operator, group(), SESSION, ConfigChange::Delete)
    })?;
    fixture.replaces(&second, &[("group  = \"billing\"", "group = \"other\"")])?;
    fixture.destroys(2)?;
    ensure!(stored(operator)? == [unmanaged], "{:?}", stored(operator)?);
    Ok(())
}

#[test]
fn group_config_sets_the_configs_of_a_share_group() -> Result<()> {
    let fixture = ProviderFixture::new()?;
    let example = include_str!("../../../../provider/examples/resources/lockgate_group_config/share-group.tf");
    fixture.configure(&example.replace("= 3\n", "= 11\n"))?;
    fixture.run(&["plan"])?.includes("Could not plan the configs of group thumbnails")?;

    fixture.configure(example)?;
    let applied = fixture.apply()?.flat();
    ensure!(applied.contains("2 added") && !applied.contains("Dead letters may not be stored"), "{applied}");
    fixture.plans_nothing()?;

    fixture.drifts("0 to add, 1 to change, 0 to destroy", "a removed dead letter topic", |operator| {
        let group = ConfigResource::Group("thumbnails".to_owned());
        alter(operator, group, "errors.deadletterqueue.topic.name", ConfigChange::Delete)
    })?;

    let compacted =
        example.replace("true }", "true, \"cleanup.policy\" = \"compact\" }\n  deletion_protection = false");
    let group_only = example[example.find("# A record").unwrap_or(0)..]
        .replace("lockgate_topic.dead_thumbnails.name", "\"dlq.thumbnails\"");
    let unprefixed = group_only.replace("dlq.thumbnails", "other");
    for (config, problem) in
        [(compacted, "is compacted"), (group_only, "does not exist"), (unprefixed, "does not begin with")]
    {
        fixture.configure(&config)?;
        let applied = fixture.apply()?;
        applied.includes("The share group thumbnails sends its dead letters to")?;
        applied.includes(problem)?;
    }

    fixture.destroys(1)
}
