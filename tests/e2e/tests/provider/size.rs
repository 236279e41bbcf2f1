//! The provider with many resources: few requests, also with objects that share a request.

use anyhow::{Result, ensure};
use lockgate_client::admin::{AclOperation, AclResourceType};
use lockgate_harness::arguments::ErrorCount;
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::operator::Operator;
use lockgate_harness::terraform::Terraform;
use lockgate_tools::provider_size::{check_requests, measure};

/// `make provider-size` measures ten thousand, with targets for the times.
#[test]
fn plan_of_many_resources_takes_few_requests_and_little_time() -> Result<()> {
    let objects = 200;
    let parallelism = 10;
    let phases = measure(objects, parallelism)?;
    check_requests(&phases, objects)?;
    for phase in &phases {
        ensure!(phase.ratio() < 5.0, "{phase:?}");
    }
    Ok(())
}

/// A provider block for a user with a password.
fn as_user(broker: &Broker, user: &str) -> String {
    format!(
        "provider \"lockgate\" {{\n  bootstrap_servers = [{:?}]\n  tls = {{\n    ca_file = {:?}\n  }}\n  sasl = {{\n    \
         username = {user:?}\n    password = \"pencil\"\n  }}\n}}\n",
        broker.bootstrap(),
        broker.ca_path()
    )
}

fn as_admin(broker: &Broker) -> String {
    format!("provider \"lockgate\" {{\n  cluster = \"file://{}\"\n}}\n", broker.data().display())
}

const TOPICS: &str = r#"
resource "lockgate_topic" "t" {
  for_each = toset(["seen.1", "seen.2", "hidden.1", "hidden.2"])
  name     = each.key
}
"#;

#[test]
fn hidden_topics_stay_in_state_and_deleted_ones_are_removed() -> Result<()> {
    let broker = Broker::start(&Options::default())?;
    let operator = Operator::of(&broker)?;
    let terraform = Terraform::new(&(as_admin(&broker) + TOPICS))?;
    terraform.apply()?.includes("4 added")?;

    operator.create_user("half", "pencil")?;
    operator.allow(
        "half",
        AclResourceType::Topic,
        "seen.",
        &[AclOperation::Describe, AclOperation::DescribeConfigs],
    )?;
    terraform.write("main.tf", &(as_user(&broker, "half") + TOPICS))?;
    let output = terraform.run(&["plan"])?;
    output.refused(ErrorCount(1), "TOPIC_AUTHORIZATION_FAILED")?;
    output.includes("Could not read topic \"hidden.")?;
    ensure!(terraform.state()?.contains("hidden.1"), "a hidden topic was removed from the state");

    for result in operator.wait(operator.admin().delete_topics(&["seen.1"]))?.into_values() {
        result?;
    }
    terraform.write("main.tf", &(as_admin(&broker) + TOPICS))?;
    terraform.run(&["plan"])?.includes("Plan: 1 to add, 0 to change, 0 to destroy.")
}

#[test]
fn failed_list_is_one_error_for_all_resources() -> Result<()> {
    let broker = Broker::start(&Options::default())?;
    let operator = Operator::of(&broker)?;
    let acls = r#"
resource "lockgate_acl" "a" {
  count         = 5
  principal     = "User:u${count.index}"
  resource_type = "Topic"
  resource_name = "t"
  operations    = ["Read"]
}
"#;
    let terraform = Terraform::new(&(as_admin(&broker) + acls))?;
    terraform.apply()?.includes("5 added")?;
    operator.create_user("nobody", "pencil")?;
    terraform.write("main.tf", &(as_user(&broker, "nobody") + acls))?;
    terraform.run(&["plan"])?.refused(ErrorCount(1), "Could not read the list of ACLs")?;
    ensure!(terraform.resources()?.len() == 5, "{}", terraform.state()?);
    Ok(())
}
