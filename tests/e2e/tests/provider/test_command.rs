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
