//! `terraform test`. With a provider block in the test file, Terraform 1.15 uses one process for all runs and the teardown.

use anyhow::{Result, ensure};

use super::fixture::ProviderFixture;

const MODULE: &str = r#"
variable "name" { default = "tested-first" }
variable "readers" { default = 2 }

resource "lockgate_topic" "t" {
  name                = var.name
  deletion_protection = false
}
resource "lockgate_user" "u" {
  username = var.name
  password = "correct horse battery staple"
}
resource "lockgate_quota" "q" {
  user               = var.name
  producer_byte_rate = 1000000 * var.readers
}
resource "lockgate_acl" "shared" {
  count         = var.readers
  principal     = "User:${var.name}"
  resource_type = "Topic"
  resource_name = lockgate_topic.t.id
  operations    = ["Read"]
}
data "lockgate_acls" "all" {}
"#;

/// Terraform plans the removal of the first holders before it looks at the second ones.
const ORDERED_HOLDERS: &str = r#"
variable "first_holders" { default = 1 }

resource "lockgate_acl" "first" {
  count         = var.first_holders
  principal     = "User:tested"
  resource_type = "Topic"
  resource_name = "orders"
  operations    = ["Read"]
}
resource "lockgate_quota" "first" {
  count              = var.first_holders
  user               = "tested"
  producer_byte_rate = 1000000
}
resource "lockgate_acl" "second" {
  principal     = "User:tested"
  resource_type = "Topic"
  resource_name = "orders"
  operations    = ["Read"]
  depends_on    = [lockgate_acl.first]
}
resource "lockgate_quota" "second" {
  user               = "tested"
  producer_byte_rate = 1000000
  depends_on         = [lockgate_quota.first]
}
data "lockgate_acls" "all" {}
data "lockgate_quotas" "all" {}
"#;

const ORDERED_RUNS: &str = r#"
run "create" {}
run "remove_the_first_holders" {
  variables { first_holders = 0 }
}
run "objects_have_stayed" {
  command = plan
  assert {
    condition     = length(data.lockgate_acls.all.acls) == 1 && length(data.lockgate_quotas.all.quotas) == 1
    error_message = "The ACL or the quota is gone."
  }
}
"#;

const RUNS: &str = r#"
run "create" {}
run "remove_one_holder" {
  variables { readers = 1 }
}
run "shared_acl_has_stayed" {
  command = plan
  assert {
    condition     = length(data.lockgate_acls.all.acls) == 1
    error_message = "The ACL is gone."
  }
}
run "replace" {
  variables { name = "tested-second" }
}
run "take_the_first_name_again" {}
run "plan_before_the_teardown" { command = plan }
"#;

#[test]
fn terraform_test_deletes_all_that_it_has_created() -> Result<()> {
    let fixture = ProviderFixture::new()?;
    fixture.write("main.tf", MODULE)?;
    fixture.write("main.tftest.hcl", &format!("{}{RUNS}", fixture.block()))?;
    let output = fixture.run(&["test"])?.succeeded()?;
    output.includes("6 passed, 0 failed")?;

    let left = fixture.prompt()?.run("for kind in topic user quota acl; do lockgate $kind list; done")?;
    ensure!(!left.contains("tested-"), "{left}\n{}", output.text);
    Ok(())
}

#[test]
fn shared_objects_stay_if_their_removal_is_planned_first() -> Result<()> {
    let fixture = ProviderFixture::new()?;
    fixture.write("main.tf", ORDERED_HOLDERS)?;
    fixture.write("main.tftest.hcl", &format!("{}{ORDERED_RUNS}", fixture.block()))?;
    fixture.run(&["test"])?.succeeded()?.includes("3 passed, 0 failed")?;

    let left = fixture.prompt()?.run("lockgate quota list; lockgate acl list")?;
    ensure!(!left.contains("tested"), "{left}");
    Ok(())
}
