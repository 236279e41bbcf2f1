//! Topic configs and ACLs that were added by hand.

use anyhow::{Result, ensure};
use lockgate_client::admin::{AlterMode, Alteration, ConfigChange, ConfigResource};
use lockgate_harness::arguments::ErrorCount;
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::guide::Guide;
use lockgate_harness::operator::Operator;
use lockgate_harness::step;
use lockgate_harness::terraform::Terraform;

use super::fixture::ProviderFixture;
use super::{block, with};

const UNCHANGED: &str = "0 added, 0 changed, 0 destroyed";
const CHANGED: &str = "0 added, 1 changed, 0 destroyed";
const STOP: &str = "would remove a config that protects the records of topic orders";

fn orders(body: &str) -> String {
    format!("resource \"lockgate_topic\" \"orders\" {{\n name = \"orders\"\n {body}\n}}\n")
}

#[test]
fn config_that_was_set_by_hand_is_shown_and_removed() -> Result<()> {
    let fixture = ProviderFixture::new()?;
    let prompt = fixture.prompt()?;
    fixture.applying(&orders(""))?.succeeded()?;
    prompt.run("echo x | lockgate produce orders; lockgate config set --topic orders retention.ms=60000 --yes")?;

    fixture.plans("0 to add, 1 to change, 0 to destroy")?.includes("- \"retention.ms\" = \"60000\"")?;
    fixture.applies(&orders(""), CHANGED)?;
    ensure!(!prompt.run("lockgate config describe --topic orders")?.contains("60000"));

    step("leave a key to others");
    prompt.run("lockgate config set --topic orders retention.ms=-1")?;
    let page = Guide::read("docs/topic-configs.md")?.section("## Configs that were set outside Terraform")?;
    fixture.applies(&page.block("hcl")?, UNCHANGED)?;
    fixture.applying(&orders(""))?.refused(ErrorCount(1), STOP)
}

#[test]
fn plan_stops_before_it_removes_a_config_that_protects_records() -> Result<()> {
    let fixture = ProviderFixture::new()?;
    let prompt = fixture.prompt()?;
    let unprotected = |config: &str| orders(&format!("deletion_protection = false\n config = {{\n{config}\n}}"));
    fixture.applying(&unprotected(""))?.succeeded()?;
    prompt.run("lockgate config set --topic orders retention.ms=-1 min.insync.replicas=2")?;

    let refusal = fixture.applying(&unprotected(""))?;
    refusal.refused(ErrorCount(1), STOP)?;
    let lines = "\"min.insync.replicas\" = \"2\"\n\"retention.ms\" = \"-1\"";
    refusal.includes(&format!("Add this to config: {}", lines.replace('\n', " ")))?;

    step("stop also when the state has the keys already");
    fixture.run(&["apply", "-refresh-only", "-auto-approve"])?.succeeded()?;
    fixture.run(&["plan", "-refresh=false"])?.refused(ErrorCount(1), STOP)?;
    fixture.applies(&unprotected(lines), UNCHANGED)?;

    step("give the values up");
    fixture.applying(&unprotected(&lines.replace("\"2\"", "1").replace("-1", "999999999999")))?.succeeded()?;
    fixture.applies(&unprotected(""), CHANGED)?;

    step("destroy in spite of such a key");
    prompt.run("lockgate config set --topic orders cleanup.policy=compact --yes")?;
    fixture.run(&["plan"])?.refused(ErrorCount(1), "\"cleanup.policy\" = \"compact\"")?;
    fixture.destroys(1)
}

#[test]
fn plan_that_stops_at_200_topics_takes_few_requests() -> Result<()> {
    let broker = Broker::start(&Options::default())?;
    let config = "resource \"lockgate_topic\" \"t\" {\n count = 200\n name = \"t${count.index}\"\n}\n";
    let terraform = Terraform::new(&with(&block(&broker), config))?;
    terraform.apply()?;

    let operator = Operator::of(&broker)?;
    let alterations: Vec<_> = (0..200)
        .map(|index| Alteration {
            resource: ConfigResource::Topic(format!("t{index}")),
            changes: vec![("retention.ms".to_owned(), ConfigChange::Set("-1".to_owned()))],
        })
        .collect();
    operator.wait(operator.admin().alter_configs(&alterations, AlterMode::Apply))?;

    let count_requests = || -> Result<f64> {
        let metrics = broker.metrics()?;
        let lines = metrics.lines().filter(|line| line.starts_with("lockgate_requests_total{"));
        Ok(lines.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum())
    };
    let before = count_requests()?;
    terraform.run(&["plan"])?.refused(ErrorCount(200), "\"retention.ms\" = \"-1\"")?;
    let requests = count_requests()? - before;
    ensure!((1.0..20.0).contains(&requests), "{requests} requests");
    Ok(())
}

#[test]
fn check_of_the_example_warns_of_acls_that_were_added_by_hand() -> Result<()> {
    let fixture = ProviderFixture::new()?;
    let example = Guide::read("provider/examples/functions/unmanaged_acls/function.tf")?;
    let applied = fixture.applying(&example.text().replace("\"Read\"", "\"READ\""))?.succeeded()?;
    ensure!(!applied.text.contains("assertion failed"), "{}", applied.text);

    fixture.prompt()?.run("lockgate acl create -p User:billing -t orders -o Write,Delete")?;
    let plan = fixture.run(&["plan"])?.succeeded()?;
    plan.includes("User:billing|*|Write,Delete|Allow|Topic|orders|Literal")?;
    ensure!(!plan.text.contains("User:shipping|*|Read|"), "{}", plan.text);
    Ok(())
}
