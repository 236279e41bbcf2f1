//! Protection of topics: against every way of destroying them, and against another cluster or topic with the same name.

use anyhow::{Result, ensure};
use lockgate_harness::arguments::{ErrorCount, Partitions};
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::operator::Operator;
use lockgate_harness::step;
use lockgate_harness::terraform::Terraform;

use super::fixture::{ProviderFixture, only};
use super::with;

const TOPIC: &str = "resource \"lockgate_topic\" \"t\" {\n  name = \"orders\"\n}\n";
const MORE_TOPICS: &str = "resource \"lockgate_topic\" \"more\" {\n  count = 3\n  name = \"more-${count.index}\"\n  \
                    deletion_protection = false\n}\n";
const PROTECTED: &str = "has deletion_protection on";

fn exists(operator: &Operator) -> Result<bool> {
    let mut topics = operator.wait(operator.admin().describe_topics(&["orders"]))?;
    Ok(topics.remove("orders").is_some_and(|topic| topic.is_ok()))
}

#[test]
fn protected_topic_survives_destroy_and_replace() -> Result<()> {
    let fixture = ProviderFixture::new()?;
    fixture.applies(TOPIC, "1 added, 0 changed, 0 destroyed")?;

    fixture.run(&["destroy", "-auto-approve"])?.refused(ErrorCount(1), PROTECTED)?;
    fixture.run(&["plan", "-destroy"])?.refused(ErrorCount(1), PROTECTED)?;
    fixture.run(&["apply", "-auto-approve", "-replace=lockgate_topic.t"])?.refused(ErrorCount(1), PROTECTED)?;

    fixture.run(&["taint", "lockgate_topic.t"])?.succeeded()?;
    fixture.run(&["apply", "-auto-approve"])?.refused(ErrorCount(1), PROTECTED)?;
    fixture.run(&["untaint", "lockgate_topic.t"])?.succeeded()?;

    for gone in ["", "removed {\n  from = lockgate_topic.t\n  lifecycle {\n    destroy = true\n  }\n}\n"] {
        fixture.configure(gone)?;
        fixture.run(&["apply", "-auto-approve"])?.refused(ErrorCount(1), PROTECTED)?;
    }

    fixture.configure(&TOPIC.replace("orders", "orders-2"))?;
    fixture.run(&["plan"])?.refused(ErrorCount(1), PROTECTED)?;
    ensure!(exists(&fixture.operator)?, "the topic is deleted");

    // An intended removal takes two steps: the protection is switched off first.
    fixture.applies(&TOPIC.replace('}', "  deletion_protection = false\n}"), "0 added, 1 changed, 0 destroyed")?;
    fixture.configure("")?;
    fixture.apply()?.includes("0 added, 0 changed, 1 destroyed")?;
    ensure!(!exists(&fixture.operator)?, "the topic still exists");
    Ok(())
}

#[test]
fn protection_is_checked_without_broker() -> Result<()> {
    let mut broker = Broker::start(&Options::default())?;
    let terraform = Terraform::new(&with(&super::block(&broker), TOPIC))?;
    terraform.apply()?;
    broker.kill()?;
    terraform.run(&["plan", "-destroy", "-refresh=false"])?.refused(ErrorCount(1), PROTECTED)?;
    broker.start_again()?;
    terraform.plans_nothing()
}

#[test]
fn plan_fails_for_another_cluster_and_warns_of_recreated_topic() -> Result<()> {
    step("create the resources");
    let mut broker = Broker::start(&Options::default())?;
    let terraform = Terraform::new("")?;
    // The provider connects by the broker's address, because a cluster's URL would always lead to the same cluster.
    let servers = |broker: &Broker| {
        let login = lockgate_harness::operator::admin_login(broker)?;
        Ok::<_, anyhow::Error>(format!(
            "provider \"lockgate\" {{\n  bootstrap_servers = [{:?}]\n  tls = {{\n    ca_file = {:?}\n  }}\n  sasl = {{\n    \
             username = {:?}\n    password = {:?}\n  }}\n}}\n",
            broker.bootstrap(),
            broker.ca_path(),
            login.user,
            login.password
        ))
    };
    let all = format!("{TOPIC}{MORE_TOPICS}");
    terraform.write("main.tf", &with(&servers(&broker)?, &all))?;
    terraform.apply()?;

    step("recreate the topic outside Terraform");
    let operator = Operator::of(&broker)?;
    only(operator.wait(operator.admin().delete_topics(&["orders"]))?)?;
    operator.create_topic("orders", Partitions(1), &[])?;
    let output = terraform.run(&["plan"])?.succeeded()?;
    output.includes("Topic \"orders\" was replaced outside Terraform")?;
    output.includes("restored")?;
    output.includes("No changes.")?;

    step("replace the cluster");
    broker.stop()?;
    let other = broker.data().with_file_name("other");
    broker.use_data(&other)?;
    broker.start_again()?;
    terraform.write("main.tf", &with(&servers(&broker)?, &all))?;
    terraform.run(&["plan"])?.refused(ErrorCount(1), "another cluster")?;
    // Each change has to fail, and one of them has this error.
    terraform.write("main.tf", &with(&servers(&broker)?, TOPIC))?;
    let output = terraform.run(&["apply", "-auto-approve", "-refresh=false"])?;
    output.refused(ErrorCount(3), "see the other error for details")?;
    ensure!(output.flat().matches("This resource is in the cluster").count() == 1, "{}", output.text);
    Ok(())
}
