//! A typical use of the provider, from the first apply to the last destroy.

use anyhow::{Context, Result, ensure};
use lockgate_harness::arguments::{ErrorCount, Partitions, PasswordVersion};
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::kafka::{Kafka, SUPER_USER};
use lockgate_harness::operator::Operator;
use lockgate_harness::program::workspace;
use lockgate_harness::step;
use lockgate_harness::terraform::Terraform;

use super::access::Access;
use super::sharing::configured_objects_survive_changes;
use super::{PASSWORD, with};

/// A topic, a user with its password in a variable, and the user's ACLs.
fn resources(
    Partitions(partitions): Partitions<u32>,
    retention: &str,
    PasswordVersion(version): PasswordVersion,
    operations: &str,
) -> String {
    format!(
        r#"
variable "password" {{
  type      = string
  sensitive = true
  ephemeral = true
}}

resource "lockgate_topic" "orders" {{
  name       = "orders"
  partitions = {partitions}
  config     = {{ {retention} }}
}}

resource "lockgate_user" "alice" {{
  username            = "alice"
  password_wo         = var.password
  password_wo_version = {version}
}}

resource "lockgate_acl" "alice" {{
  principal     = "User:${{lockgate_user.alice.username}}"
  resource_type = "Topic"
  resource_name = lockgate_topic.orders.name
  operations    = [{operations}]
}}

data "lockgate_cluster" "this" {{}}

output "cluster_id" {{
  value = data.lockgate_cluster.this.id
}}
"#
    )
}

/// Creates and destroys everything, on the cluster that the provider block names.
fn lifecycle(block: &str) -> Result<()> {
    step("create");
    let first = resources(
        Partitions(2),
        r#""retention.ms" = "86400000", "max.message.bytes" = "500000""#,
        PasswordVersion(1),
        r#""Read", "Describe""#,
    );
    let mut terraform = Terraform::new(&with(block, &first))?;
    terraform.set("TF_VAR_password", PASSWORD);
    terraform.apply()?.includes("Apply complete! Resources: 3 added")?;
    terraform.plans_nothing()?;
    ensure!(!terraform.state()?.contains(PASSWORD), "the password is in the state");

    step("update");
    let second =
        resources(Partitions(3), r#""retention.ms" = "3600000""#, PasswordVersion(2), r#""Describe", "Write""#);
    terraform.write("main.tf", &with(block, &second))?;
    terraform.apply()?.includes("Resources: 0 added, 3 changed, 0 destroyed")?;
    terraform.plans_nothing()?;

    step("import");
    terraform.imports("lockgate_topic.orders", "orders")?;
    terraform.imports("lockgate_acl.alice", "User:alice|*|Describe,Write|Allow|Topic|orders|Literal")?;
    terraform.plans_nothing()?;
    terraform.imports("lockgate_user.alice", "alice")?;
    terraform.plans("0 to add, 1 to change, 0 to destroy").context("a version that the import could not know")?;
    terraform.apply()?;
    terraform.plans_nothing()?;

    step("refuse to delete the protected topic");
    let protected = "has deletion_protection on";
    terraform.run(&["destroy", "-auto-approve"])?.refused(ErrorCount(1), protected)?;
    terraform.run(&["apply", "-auto-approve", "-replace=lockgate_topic.orders"])?.refused(ErrorCount(1), protected)?;
    let renamed = second.replace("name       = \"orders\"", "name       = \"orders-2\"");
    terraform.write("main.tf", &with(block, &renamed))?;
    terraform.run(&["plan"])?.refused(ErrorCount(1), protected)?;

    step("destroy");
    let open = second.replace("name       = \"orders\"", "name = \"orders\"\n  deletion_protection = false");
    terraform.write("main.tf", &with(block, &open))?;
    terraform.apply()?.includes("0 added, 1 changed, 0 destroyed")?;
    terraform.run(&["destroy", "-auto-approve"])?.succeeded()?.includes("Destroy complete! Resources: 3 destroyed.")
}

#[test]
fn lifecycle_works_from_first_apply_to_destroy() -> Result<()> {
    for access in Access::ALL {
        lifecycle_leaves_nothing(access).with_context(|| format!("{access:?}"))?;
    }
    Ok(())
}

fn lifecycle_leaves_nothing(access: Access) -> Result<()> {
    step(&format!("start a broker for {access:?}"));
    let way = access.open()?;
    lifecycle(&way.block).with_context(|| way.broker.log_tail())?;

    step("check that nothing is left");
    let operator = Operator::of(&way.broker)?;
    let admin = operator.admin();
    ensure!(operator.wait(admin.describe_topics(&["orders"]))?["orders"].as_ref().is_err_and(|e| e.is_not_found()));
    let users = operator.wait(admin.describe_users(Some(&["alice"])))?;
    ensure!(users["alice"].as_ref().is_err_and(|e| e.is_not_found()));
    ensure!(operator.wait(admin.list_acls(&Default::default()))?.iter().all(|acl| acl.principal != "User:alice"));
    Ok(())
}

/// Runs the lifecycle on Apache Kafka, to show that the provider manages any cluster.
#[test]
fn lifecycle_works_on_apache_kafka() -> Result<()> {
    let kafka = Kafka::shared()?;
    let server = kafka.plaintext_address().to_string();
    lifecycle(&format!("provider \"lockgate\" {{\n  bootstrap_servers = [{server:?}]\n}}\n"))?;

    step("apply equivalent values");
    let operator = Operator::plain(kafka.plaintext_address())?;
    operator.create_user(SUPER_USER, PASSWORD)?;
    let server = format!("SASL_PLAINTEXT://{}", kafka.sasl_address());
    let block = format!(
        "provider \"lockgate\" {{\n  bootstrap_servers = [{server:?}]\n  sasl = {{\n    username = {SUPER_USER:?}\n    password = \
         {PASSWORD:?}\n  }}\n}}\n"
    );
    let mut terraform = Terraform::new(&block)?;
    terraform.set("TF_VAR_password", PASSWORD);
    equivalent_values_are_no_change(&terraform, &block)?;

    step("refuse another replication factor");
    let topic = "resource \"lockgate_topic\" \"t\" {\n name = \"replicas\"\n replication_factor = 1\n deletion_protection = false\n}";
    let replicas = Terraform::new(&with(&block, topic))?;
    replicas.apply()?;
    replicas.write("main.tf", &with(&block, &topic.replace("= 1", "= 2")))?;
    replicas.run(&["plan"])?.refused(ErrorCount(1), "The replication factor cannot be changed in place")?;
    replicas.write("main.tf", &block)?;
    replicas.apply()?;

    step("change resources that share objects");
    // This part takes as long as all other steps, so it runs only when `LOCKGATE_ACCESS` selects another kind of connection.
    match Access::of_this_run()? {
        Access::Cluster => Ok(()),
        _ => configured_objects_survive_changes(&terraform, &block, &operator),
    }
}

/// Kafka returns a normalized value, not the configured text.
fn equivalent_values_are_no_change(terraform: &Terraform, block: &str) -> Result<()> {
    let config = r#"
resource "lockgate_topic" "written_otherwise" {
  name                = "written-otherwise"
  deletion_protection = false
  config = {
    "cleanup.policy"                 = "compact, delete"
    "min.cleanable.dirty.ratio"      = "0.50"
    "retention.ms"                   = "+86400000"
    "unclean.leader.election.enable" = "TRUE"
  }
}
"#;
    terraform.write("main.tf", &with(block, config))?;
    terraform.apply()?;
    terraform.plans_nothing()
}

#[test]
fn quickstart_applies_unchanged() -> Result<()> {
    let broker = Broker::start(&Options::default())?;
    let mut terraform = Terraform::copy_of(&workspace().join("terraform/examples/quickstart"))?;
    terraform.set("TF_VAR_cluster", &format!("file://{}", broker.data().display()));
    terraform.set("TF_VAR_producer_password", "first secret");
    terraform.set("TF_VAR_consumer_password", "second secret");
    terraform.apply()?.includes(&broker.bootstrap())?;
    terraform.plans_nothing()?;
    let state = terraform.state()?;
    ensure!(!state.contains("first secret") && !state.contains("second secret"), "a password is in the state");
    Ok(())
}
