//! A user who may see only half of the topics. Kafka omits the rest from its lists without an error, which does not
//! prove that they are deleted.

use anyhow::{Result, ensure};
use lockgate_client::admin::{AclOperation, AclResourceType};
use lockgate_harness::arguments::ErrorCount;
use lockgate_harness::step;
use serde_json::json;

use super::fixture::{ProviderFixture, only};
use super::{PASSWORD, with};

const TOPICS: &str = r#"
resource "lockgate_topic" "topics" {
  for_each            = toset(["seen", "hidden"])
  name                = each.key
  deletion_protection = false
}
"#;

const LIST: &str =
    "data \"lockgate_topics\" \"all\" {}\n\noutput \"names\" {\n  value = data.lockgate_topics.all.names\n}\n";

#[test]
fn hidden_topic_is_an_error_and_stays_in_state() -> Result<()> {
    step("create the topics and the user");
    let fixture = ProviderFixture::new()?;
    fixture.applies(TOPICS, "2 added, 0 changed, 0 destroyed")?;
    fixture.operator.create_user("half", PASSWORD)?;
    let allowed = [AclOperation::Describe, AclOperation::DescribeConfigs];
    fixture.operator.allow("half", AclResourceType::Topic, "seen", &allowed)?;
    let half = format!(
        "provider \"lockgate\" {{\n  bootstrap_servers = [{:?}]\n  tls = {{\n    ca_file = {:?}\n  }}\n  sasl = {{\n    \
         username = \"half\"\n    password = {PASSWORD:?}\n  }}\n}}\n",
        fixture.broker().bootstrap(),
        fixture.broker().ca_path()
    );

    step("plan as a user who sees one topic");
    fixture.write("main.tf", &with(&half, TOPICS))?;
    let refused = "TOPIC_AUTHORIZATION_FAILED";
    fixture.run(&["plan"])?.refused(ErrorCount(1), refused)?;
    // This user cannot find out whether the topic exists.
    only(fixture.operator.wait(fixture.operator.admin().delete_topics(&["hidden"]))?)?;
    fixture.run(&["apply", "-auto-approve"])?.refused(ErrorCount(1), refused)?;
    ensure!(
        fixture.run(&["state", "list"])?.text.contains("lockgate_topic.topics[\"hidden\"]"),
        "the resource was removed from the state"
    );
    only(fixture.operator.wait(fixture.operator.admin().delete_topics(&["seen"]))?)?;
    let output = fixture.run(&["plan", "-target=lockgate_topic.topics[\"seen\"]"])?.succeeded()?;
    output.includes("Plan: 1 to add, 0 to change, 0 to destroy.")?;

    step("recreate the topics as an administrator");
    // An admin can prove the absence.
    fixture.configure(TOPICS)?;
    fixture.plans("2 to add, 0 to change, 0 to destroy")?;
    fixture.applies(TOPICS, "2 added, 0 changed, 0 destroyed")?;

    step("read data sources as that user");
    fixture.write(
        "main.tf",
        &with(
            &half,
            &with(LIST, "removed {\n  from = lockgate_topic.topics\n  lifecycle {\n    destroy = false\n  }\n}\n"),
        ),
    )?;
    // OpenTofu would refresh the topics before it forgets them.
    fixture.run(&["apply", "-auto-approve", "-refresh=false"])?.succeeded()?;
    ensure!(fixture.outputs()?["names"] == json!(["seen"]), "{}", fixture.outputs()?);
    fixture.write("main.tf", &with(&half, "data \"lockgate_topic\" \"it\" {\n  name = \"hidden\"\n}\n"))?;
    let output = fixture.run(&["plan"])?;
    output.refused(ErrorCount(1), "Could not read the topic \"hidden\"")?;
    output.includes(refused)
}
