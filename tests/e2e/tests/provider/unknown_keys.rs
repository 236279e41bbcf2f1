//! Unknown keys in objects, which Terraform itself would drop, and states in which objects still have fixed types.

use anyhow::{Result, ensure};
use lockgate_harness::arguments::ErrorCount;
use lockgate_harness::broker::free_ports;
use lockgate_harness::program::workspace;
use lockgate_harness::step;
use lockgate_harness::terraform::Terraform;

use super::fixture::ProviderFixture;

const MISTYPED_RESOURCES: &str = r#"
resource "lockgate_namespace" "n" {
  prefix = "a."
  owners = ["User:a"]
  limits = { typo = 1 }
  topics = { typo = 1, configs = { "retention.ms" = { typo = 1 } } }
}
resource "lockgate_schema" "s" {
  subject    = "s"
  schema     = "{}"
  references = [{ name = "a", subject = "a", version = 1, typo = 1 }]
}
resource "lockgate_mirror" "m" {
  name   = "m"
  topics = ["a"]
  source = { typo = 1, tls = { typo = 1 }, sasl = { username = "a", typo = 1 } }
}
resource "lockgate_fleet" "f" {
  hosts  = { a = { address = "127.0.0.1:1", typo = 1 } }
  ssh    = { typo = 1 }
  backup = { url = "file:///backup", host = "a", kep = 720 }
}
"#;

#[test]
fn unknown_key_fails_the_plan_in_every_object() -> Result<()> {
    step("in the provider block");
    let objects = ["tls", "sasl", "ssh", "aws", "connect", "timeouts"].map(|name| format!("{name} = {{ typo = 1 }}\n"));
    let topic = "resource \"lockgate_topic\" \"t\" { name = \"t\" }";
    let terraform = Terraform::new(&format!("provider \"lockgate\" {{\n{}}}\n{topic}", objects.concat()))?;
    terraform.run(&["plan"])?.refused(objects.len(), "timeouts has the unknown key \"typo\"")?;

    step("in resources");
    terraform.write("main.tf", MISTYPED_RESOURCES)?;
    let output = terraform.run(&["plan"])?;
    output
        .refused(ErrorCount(10), "backup has the unknown key \"kep\". Its keys are: url, host, copy_seconds, keep")?;
    for place in ["limits", "topics.configs[\"retention.ms\"]", "references[0]", "hosts[\"a\"]", "source.sasl"] {
        output.includes(&format!(" {place} has the unknown key \"typo\""))?;
    }
    Ok(())
}

#[test]
fn objects_may_have_any_form_and_keys_that_are_known_late() -> Result<()> {
    let fixture = ProviderFixture::new()?;
    let namespace = |limits: &str| {
        format!(
            r#"resource "terraform_data" "late" {{ input = {{ acls = 5, limits = {{ grups = 1 }} }} }}
            resource "lockgate_namespace" "n" {{
              prefix = "a."
              owners = ["User:a"]
              limits = {limits}
              topics = true ? null : {{ name_pattern = "a" }}
            }}"#
        )
    };

    step("refuse a key that is known only in the apply");
    fixture
        .applying(&namespace("terraform_data.late.output.limits"))?
        .refused(ErrorCount(1), "unknown key \"grups\"")?;

    step("write the same values in other forms");
    fixture.applies(&namespace("{ acls = terraform_data.late.output.acls }"), "1 added, 0 changed, 0 destroyed")?;
    fixture.finds_no_drift()?;
    fixture.configure(&namespace("tomap({ acls = \"5\", groups = null })"))?;
    fixture.plans_nothing()?;
    fixture.applies(&namespace("tomap({ acls = \"6\", groups = null })"), "0 added, 1 changed, 0 destroyed")
}

#[test]
fn state_of_release_0_5_keeps_its_values() -> Result<()> {
    let folder = workspace().join("tests/e2e/tests/provider/state-0.5.0");
    let [closed_port] = free_ports();
    let read = |file: &str| {
        std::fs::read_to_string(folder.join(file)).map(|text| text.replace(":29392", &format!(":{closed_port}")))
    };
    // While the cluster is unknown, a refresh keeps the state.
    let unknown_cluster = "resource \"terraform_data\" \"cluster\" {}\n\
                           provider \"lockgate\" { cluster = terraform_data.cluster.id }\n";
    let config = read("main.tf")? + unknown_cluster;
    let terraform = Terraform::new(&config)?;
    terraform.write("terraform.tfstate", &read("state.json")?)?;
    // Terraform updates only its note of what is sensitive in the fleet's `ssh`, and hides all attributes as unchanged.
    terraform.plans("1 to add, 1 to change, 0 to destroy")?.includes("\"lockgate_fleet\" \"events\" { # (")?;

    step("change the objects that have secrets");
    terraform.write("main.tf", &config.replace("\"first\"", "\"second\""))?;
    let plan = terraform.plans("1 to add, 2 to change, 0 to destroy")?;
    ensure!(!plan.text.contains("hush"), "{}", plan.text);
    plan.includes("username = \"first\" -> \"second\"")
}

#[test]
fn unknown_key_fails_the_command_apply() -> Result<()> {
    let fixture = ProviderFixture::new()?;
    let list = r#"[{"name": "a", "partitons": 3, "config": {}, "state": "present", "deletion_protection": true}]"#;
    fixture
        .prompt()?
        .prints(&format!("! echo '{list}' | lockgate apply topics 2>&1"), "unknown field `partitons`")
        .map(drop)
}
