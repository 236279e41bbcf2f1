//! Follows the migration guide for Mongey/kafka exactly: its commands and its configuration, with a state of that
//! provider and a matching cluster.

use anyhow::{Context, Result, ensure};
use lockgate_client::admin::{
    AclOperation, AclPatternType, AclPermission, AclResourceType, AlterMode, QuotaAlteration, QuotaEntity, QuotaMatch,
    QuotaName, ScramMechanism, ScramUpsert,
};
use lockgate_harness::arguments::Partitions;
use lockgate_harness::broker::{Broker, Options, binary};
use lockgate_harness::guide::Guide;
use lockgate_harness::operator::{Operator, login_of};
use lockgate_harness::program::workspace;
use lockgate_harness::step;
use lockgate_harness::terraform::Terraform;
use serde_json::{Value, json};

const GUIDE: &str = "provider/docs/guides/migrate-from-mongey-kafka.md";

/// A resource of the old provider in a state file.
fn old(kind: &str, name: &str, instances: Vec<Value>) -> Value {
    json!({
        "mode": "managed",
        "type": kind,
        "name": name,
        "provider": "provider[\"registry.terraform.io/mongey/kafka\"]",
        "instances": instances,
    })
}

fn old_acl(operation: &str, kind: &str, name: &str, pattern: &str) -> Value {
    json!({
        "schema_version": 1,
        "attributes": {
            "acl_host": "*",
            "acl_operation": operation,
            "acl_permission_type": "Allow",
            "acl_principal": "User:billing",
            "id": format!("User:billing|*|{operation}|Allow|{kind}|{name}|{pattern}"),
            "resource_name": name,
            "resource_pattern_type_filter": pattern,
            "resource_type": kind,
        },
        "sensitive_attributes": [],
        "private": "eyJzY2hlbWFfdmVyc2lvbiI6IjEifQ==",
    })
}

/// The resources of the guide's example, as Mongey/kafka creates them.
fn old_state() -> Value {
    let topic = json!({
        "schema_version": 0,
        "attributes": {
            "config": {"cleanup.policy": "compact", "retention.ms": "604800000"},
            "id": "orders",
            "name": "orders",
            "partitions": 6,
            "replication_factor": 1,
        },
        "sensitive_attributes": [],
        "private": "bnVsbA==",
    });
    let user = json!({
        "schema_version": 0,
        "attributes": {
            "id": "billing|SCRAM-SHA-256",
            "password": "the old password",
            "password_wo": null,
            "password_wo_version": null,
            "scram_iterations": 4096,
            "scram_mechanism": "SCRAM-SHA-256",
            "username": "billing",
        },
        "sensitive_attributes": [[{"type": "get_attr", "value": "password"}]],
        "private": "bnVsbA==",
    });
    let quota = json!({
        "schema_version": 0,
        "attributes": {
            "config": {"consumer_byte_rate": 8000000, "producer_byte_rate": 5000000},
            "entity_name": "billing",
            "entity_type": "user",
            "id": "billing|user",
        },
        "sensitive_attributes": [],
        "private": "bnVsbA==",
    });
    let acls = ["Describe", "Read"].map(|operation| {
        let mut acl = old_acl(operation, "Topic", "orders", "Literal");
        acl["index_key"] = json!(operation);
        acl
    });
    json!({
        "version": 4,
        "terraform_version": "1.11.4",
        "serial": 5,
        "lineage": "6c3a7c1e-9a8e-5d0d-b1a4-0c7f5b1d2e3f",
        "outputs": {},
        "resources": [
            old("kafka_acl", "billing", acls.into()),
            old("kafka_acl", "billing_groups", vec![old_acl("Read", "Group", "billing-", "Prefixed")]),
            old("kafka_quota", "billing", vec![quota]),
            old("kafka_topic", "orders", vec![topic]),
            old("kafka_user_scram_credential", "billing", vec![user]),
        ],
        "check_results": null,
    })
}

/// The cluster that the old state describes.
fn populate(operator: &Operator) -> Result<()> {
    operator.create_topic("orders", Partitions(6), &[("cleanup.policy", "compact"), ("retention.ms", "604800000")])?;
    let mechanism = ScramMechanism::Sha256;
    let password = "the old password".into();
    let upsert = ScramUpsert { user: "billing".to_owned(), mechanism, iterations: 4096, password };
    for result in operator.wait(operator.admin().alter_users(vec![upsert], &[]))?.into_values() {
        result?;
    }
    let acl = |operation, resource_type, name: &str, pattern_type| lockgate_client::admin::Acl {
        resource_type,
        resource_name: name.to_owned(),
        pattern_type,
        principal: "User:billing".to_owned(),
        host: "*".to_owned(),
        operation,
        permission: AclPermission::Allow,
    };
    let acls = [
        acl(AclOperation::Describe, AclResourceType::Topic, "orders", AclPatternType::Literal),
        acl(AclOperation::Read, AclResourceType::Topic, "orders", AclPatternType::Literal),
        acl(AclOperation::Read, AclResourceType::Group, "billing-", AclPatternType::Prefixed),
    ];
    for result in operator.wait(operator.admin().create_acls(&acls))? {
        result?;
    }
    let user = Some(QuotaName::Named("billing".to_owned()));
    let rates = [("producer_byte_rate", 5e6), ("consumer_byte_rate", 8e6)];
    let quota = QuotaAlteration {
        entity: QuotaEntity { user, ..QuotaEntity::default() },
        changes: rates.into_iter().map(|(name, rate)| (name.to_owned(), Some(rate))).collect(),
    };
    for (_, result) in operator.wait(operator.admin().alter_quotas(&[quota], AlterMode::Apply))? {
        result?;
    }
    Ok(())
}

/// The state of the cluster, for finding changes.
fn contents(operator: &Operator) -> Result<String> {
    let admin = operator.admin();
    let topics = operator.wait(admin.list_topics())?;
    let acls = operator.wait(admin.list_acls(&Default::default()))?;
    let users = operator.wait(admin.describe_users(None))?;
    let quotas = operator.wait(admin.list_quotas(&QuotaEntity::default(), QuotaMatch::Partial))?;
    Ok(format!("{topics:?}\n{acls:?}\n{users:?}\n{quotas:?}"))
}

#[test]
fn migration_guide_imports_state_of_mongey_kafka() -> Result<()> {
    step("create the cluster and the old state");
    let guide = Guide::read(GUIDE)?;
    let broker = Broker::start(&Options::default())?;
    let operator = Operator::of(&broker)?;
    populate(&operator)?;
    let before = contents(&operator)?;

    let mut terraform = Terraform::new("")?;
    terraform.set("TF_VAR_kafka_password", &login_of(&broker, "terraform")?.password);
    terraform.write("terraform.tfstate", &old_state().to_string())?;

    step("run the guide's commands");
    let commands = guide.blocks("shell");
    let [_, write_imports, let_go] = commands.as_slice() else { anyhow::bail!("expected three steps: {commands:?}") };
    for commands in [write_imports, let_go] {
        terraform.write("step.sh", commands)?;
        terraform.script("step.sh")?.succeeded()?;
    }

    step("import with the guide's configuration");
    let configurations = guide.blocks("terraform");
    let [separate, joined] = configurations.as_slice() else {
        anyhow::bail!("expected two configurations: {configurations:?}")
    };
    let here = separate.replace("broker-1.example:9093", &broker.bootstrap());
    let here = here.replace("/etc/kafka/ca.pem", broker.ca_path().to_str().context("path is not UTF-8")?);
    terraform.write("main.tf", &here)?;
    let promise = guide.text().split("says `").nth(1).and_then(|rest| rest.split('`').next()).context("no promise")?;
    terraform.run(&["plan"])?.succeeded()?.includes(promise)?;
    terraform.apply()?.includes("6 imported, 0 added, 0 changed, 0 destroyed")?;
    terraform.remove("imports.tf")?;
    terraform.plans_nothing()?;

    step("join two ACLs");
    // After the migration, two ACLs of one operation each become one resource.
    terraform
        .run(&["state", "rm", "lockgate_acl.billing[\"Describe\"]", "lockgate_acl.billing[\"Read\"]"])?
        .succeeded()?;
    let one = here.replace("  for_each = toset([\"Describe\", \"Read\"])\n\n", "");
    let one = one.replace("[each.key]", "[\"Describe\", \"Read\"]");
    ensure!(one != here, "the guide's ACLs look different");
    terraform.write("main.tf", &one)?;
    terraform.write("joined.tf", joined)?;
    terraform.apply()?.includes("1 imported, 0 added, 0 changed, 0 destroyed")?;
    terraform.plans_nothing()?;
    ensure!(contents(&operator)? == before, "the cluster has changed: {before}\n{}", contents(&operator)?);
    Ok(())
}

#[test]
fn migration_guide_leaves_resources_of_other_providers_in_the_state() -> Result<()> {
    let mut resources = Vec::new();
    for (provider, mode, kind, name) in [
        ("hashicorp/random", "managed", "random_password", "kafka_admin"),
        ("hashicorp/aws", "managed", "aws_msk_cluster", "this"),
        ("other/kafka", "managed", "kafka_topic", "other"),
        ("mongey/kafka-connect", "managed", "kafka-connect_connector", "sink"),
        ("mongey/kafka", "managed", "kafka_topic", "old"),
        ("mongey/kafka", "data", "kafka_topic", "old"),
    ] {
        resources.push(json!({
            "module": "module.kafka_cluster[\"eu west\"]",
            "mode": mode,
            "type": kind,
            "name": name,
            "provider": format!("provider[\"registry.terraform.io/{provider}\"].main"),
            "instances": [{"schema_version": 0, "attributes": {"id": name}}],
        }));
    }
    let mut state = old_state();
    state["resources"] = resources.into();
    let terraform = Terraform::new("")?;
    terraform.write("terraform.tfstate", &state.to_string())?;

    let commands = Guide::read(GUIDE)?.section("## With import blocks")?.blocks("shell");
    terraform.write("steps.sh", &commands.join("\n"))?;
    terraform.script("steps.sh")?.succeeded()?;

    let left = terraform.resources()?;
    ensure!(left.len() == 4 && left.values().all(|resource| resource["id"] != "old"), "{left:?}");
    let imports = std::fs::read_to_string(terraform.path().join("imports.tf"))?;
    ensure!(imports.matches("import {").count() == 1, "{imports}");
    Ok(())
}

#[test]
fn moved_blocks_take_over_state_of_mongey_kafka() -> Result<()> {
    let guide = Guide::read(GUIDE)?;
    let broker = Broker::start(&Options::default())?;
    let operator = Operator::of(&broker)?;
    populate(&operator)?;
    let before = contents(&operator)?;

    step("write the configuration and the old state");
    let config = guide.blocks("terraform")[0].replace("broker-1.example:9093", &broker.bootstrap());
    let mut terraform = Terraform::new(&config.replace("/etc/kafka/ca.pem", &broker.ca_path().to_string_lossy()))?;
    terraform.set("TF_VAR_kafka_password", &login_of(&broker, "terraform")?.password);
    terraform.write("moved.tf", &guide.section("## With moved blocks")?.blocks("hcl")[1])?;
    terraform.write("terraform.tfstate", &old_state().to_string())?;

    // Terraform starts the old provider only for its schema, so ours stands in for it.
    let rc = std::fs::read_to_string(terraform.path().join("terraform.rc"))?;
    let stand_in = format!("dev_overrides {{\n\"mongey/kafka\" = {:?}", terraform.path());
    terraform.write("terraform.rc", &rc.replace("dev_overrides {", &stand_in))?;
    std::os::unix::fs::symlink(
        binary("terraform-provider-lockgate")?,
        terraform.path().join("terraform-provider-kafka"),
    )?;

    step("apply the moved blocks");
    terraform.apply()?.includes("0 added, 0 changed, 0 destroyed")?;
    terraform.plans_nothing()?;
    ensure!(
        terraform.resources()?.len() == 6 && !terraform.state()?.contains("the old password"),
        "{}",
        terraform.state()?
    );
    ensure!(contents(&operator)? == before, "the cluster has changed");
    Ok(())
}

/// The tables contain every attribute of this provider that has a counterpart, and no attribute that does not exist.
#[test]
fn migration_guide_names_existing_attributes() -> Result<()> {
    let guide = Guide::read(GUIDE)?;
    for (heading, page) in [
        ("## kafka_topic is", "resources/topic.md"),
        ("## kafka_acl is", "resources/acl.md"),
        ("## kafka_user_scram_credential is", "resources/user.md"),
        ("## kafka_quota is", "resources/quota.md"),
    ] {
        let section = guide.text().split(heading).nth(1).with_context(|| heading.to_owned())?;
        let section = section.split("\n## ").next().unwrap_or_default();
        let page = std::fs::read_to_string(workspace().join("provider/docs").join(page))?;
        let rows: Vec<_> = section.lines().filter(|line| line.starts_with("| `") || line.starts_with("| |")).collect();
        ensure!(rows.len() > 3, "{heading} has no table");
        for row in rows {
            let here = row.split(" | ").last().context("two columns")?;
            let attribute = here.trim_start_matches("| ").split('`').nth(1).with_context(|| row.to_owned())?;
            ensure!(page.contains(&format!("- `{attribute}` (")), "{attribute} of {row:?} does not exist");
        }
    }
    Ok(())
}
