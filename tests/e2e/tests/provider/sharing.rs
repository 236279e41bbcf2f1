//! Resources of one configuration that refer to the same object: at a new address after a rename, at another index of a
//! list, or for two consumers of one topic. After each apply the cluster has everything in the configuration.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use lockgate_client::admin::QuotaMatch;
use lockgate_harness::arguments::ErrorCount;
use lockgate_harness::operator::Operator;
use lockgate_harness::terraform::Terraform;

use super::fixture::ProviderFixture;
use super::with;

/// Enough resources that a race would affect at least one.
const COUNT: usize = 8;

fn names(first: usize) -> Vec<String> {
    (first..=COUNT).map(|number| format!("client-{number}")).collect()
}

/// ACLs, quotas and users at this address, in the order of the list.
fn clients(address: &str, names: &[String]) -> String {
    format!(
        r#"
variable "password" {{
  type      = string
  ephemeral = true
}}

locals {{
  names = {names:?}
}}

resource "lockgate_acl" "{address}" {{
  count         = length(local.names)
  principal     = "User:${{local.names[count.index]}}"
  resource_type = "Topic"
  resource_name = "orders"
  operations    = ["Read", "Describe"]
}}

resource "lockgate_quota" "{address}" {{
  count              = length(local.names)
  user               = local.names[count.index]
  producer_byte_rate = 100000
}}

resource "lockgate_user" "{address}" {{
  count               = length(local.names)
  username            = local.names[count.index]
  password_wo         = var.password
  password_wo_version = 1
}}
"#
    )
}

/// One of several consumers of a topic, each in a group of its own.
fn consumer(group: &str) -> String {
    format!(
        r#"
resource "lockgate_acl" "{group}" {{
  for_each      = provider::lockgate::consumer_acls("User:billing", "orders", "{group}")
  principal     = each.value.principal
  resource_type = each.value.resource_type
  resource_name = each.value.resource_name
  operations    = each.value.operations
}}
"#
    )
}

fn topic(address: &str) -> String {
    format!(
        "resource \"lockgate_topic\" \"{address}\" {{\n  name = \"orders\"\n  deletion_protection = false\n  \
         adopt_existing = true\n}}\n"
    )
}

/// The clients' objects in the cluster: the numbers of ACLs, quotas and passwords for each.
fn present(operator: &Operator) -> Result<BTreeSet<(String, usize, usize, usize)>> {
    let admin = operator.admin();
    let acls = operator.wait(admin.list_acls(&Default::default()))?;
    let quotas = operator.wait(admin.list_quotas(&Default::default(), QuotaMatch::Partial))?;
    let users = operator.wait(admin.describe_users(None))?;
    let found = names(0).into_iter().map(|name| {
        let principal = format!("User:{name}");
        let acls = acls.iter().filter(|acl| acl.principal == principal).count();
        let quotas = quotas.iter().filter(|quota| quota.entity.to_string().contains(&name)).count();
        let passwords = users.get(&name).and_then(|user| user.as_ref().ok()).map_or(0, Vec::len);
        (name, acls, quotas, passwords)
    });
    Ok(found.filter(|(_, acls, quotas, passwords)| acls + quotas + passwords > 0).collect())
}

fn billing(operator: &Operator) -> Result<usize> {
    let acls = operator.wait(operator.admin().list_acls(&Default::default()))?;
    Ok(acls.iter().filter(|acl| acl.principal == "User:billing").count())
}

/// Applies all changes with one provider block.
pub(crate) fn configured_objects_survive_changes(
    terraform: &Terraform,
    block: &str,
    operator: &Operator,
) -> Result<()> {
    let applies = |config: &str, options: &[&str]| {
        terraform.write("main.tf", &with(block, config))?;
        terraform.run(&[&["apply", "-auto-approve"][..], options].concat())?.succeeded()?;
        terraform.plans_nothing()
    };
    let complete = |first: usize| names(first).into_iter().map(|name| (name, 2, 1, 1)).collect::<BTreeSet<_>>();
    applies(&clients("old", &names(1)), &[])?;
    for (config, first, options) in [
        (clients("new", &names(1)), 1, &[][..]),
        (clients("new", &names(0)), 0, &["-parallelism=1", "-refresh=false"][..]),
    ] {
        applies(&config, options)?;
        let found = present(operator)?;
        ensure!(found == complete(first), "{found:?}\n{config}");
    }

    // Two consumers need Read on the topic, and one of them is removed.
    let consumers = [consumer("daily"), consumer("hourly")];
    applies(&consumers.concat(), &[])?;
    ensure!(present(operator)?.is_empty() && billing(operator)? == 4);
    applies(&consumers[1], &[])?;
    ensure!(billing(operator)? == 3);

    applies(&topic("old"), &[])?;
    ensure!(billing(operator)? == 0);
    terraform.write("main.tf", &with(block, &topic("new")))?;
    terraform.run(&["plan"])?.refused(ErrorCount(1), "The topic belongs to two resources")?;
    let moved = "moved {\n  from = lockgate_topic.old\n  to   = lockgate_topic.new\n}\n";
    applies(&with(&topic("new"), moved), &[])
}

#[test]
fn configured_acls_exist_after_each_apply() -> Result<()> {
    let fixture = ProviderFixture::new()?;
    configured_objects_survive_changes(&fixture, fixture.block(), &fixture.operator)?;
    fixture.destroys(1)
}

#[test]
fn clusters_own_users_are_not_deleted() -> Result<()> {
    let fixture = ProviderFixture::new()?;
    let user = |more: &str| format!("resource \"lockgate_user\" \"it\" {{\n  username = \"admin\"\n{more}}}\n");
    let import = "import {\n  to = lockgate_user.it\n  id = \"admin\"\n}\n";
    fixture.applies(&with(&user(""), import), "1 imported, 0 added, 0 changed, 0 destroyed")?;
    fixture.configure("")?;
    fixture.run(&["apply", "-auto-approve"])?.refused(ErrorCount(1), "The cluster itself created this user")?;
    fixture.configure(&user("").replace("\"admin\"", "\"root\"\n  password = \"x\""))?;
    fixture.run(&["plan"])?.refused(ErrorCount(1), "has deletion protection")?;
    ensure!(fixture.operator.wait(fixture.operator.admin().describe_users(None))?.contains_key("admin"));

    // An intended removal takes two steps: the protection is switched off first.
    fixture.applies(&user("  deletion_protection = false\n"), "0 added, 1 changed, 0 destroyed")?;
    fixture.configure("")?;
    fixture.apply()?.includes("0 added, 0 changed, 1 destroyed")
}
