//! `lockgate_mirror`, as docs/mirrors.md and the provider's examples show it.

use anyhow::{Result, ensure};
use lockgate_client::admin::{AclOperation, AclResourceType, MirrorRequest, MirrorState};
use lockgate_harness::arguments::{ErrorCount, Offset, PartitionIndex, Partitions};
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::guide::Guide;
use lockgate_harness::kcat::Kcat;
use lockgate_harness::operator::Operator;
use lockgate_harness::program::workspace;
use lockgate_harness::step;

use super::PASSWORD;
use super::fixture::ProviderFixture;

const CHANGED: &str = "0 added, 1 changed, 0 destroyed";

#[test]
fn mirror_resource_keeps_its_secret_and_never_resumes_after_a_failover() -> Result<()> {
    step("start both brokers");
    let source = Broker::start(&Options { plaintext: true, ..Options::default() })?;
    let operator = Operator::of(&source)?;
    operator.create_user("mirror", PASSWORD)?;
    operator.allow("mirror", AclResourceType::Topic, "orders", &[AclOperation::Read, AclOperation::DescribeConfigs])?;
    operator.create_topic("orders", Partitions(1), &[])?;
    Kcat::plain(source.plaintext_address()).produce("orders", PartitionIndex(0), "none", "a:1\n")?;
    let mut fixture = ProviderFixture::new()?;
    fixture.write("source-ca.pem", &std::fs::read_to_string(source.ca_path())?)?;
    let here = |text: String| text.replace("kafka.example:9093", &source.bootstrap()).replace("/etc/kafka/", "");
    let examples = workspace().join("provider/examples/resources/lockgate_mirror");
    let example = |file: &str| std::fs::read_to_string(examples.join(file)).map(here);

    step("apply the page's configuration");
    let on_page = here(Guide::read("docs/mirrors.md")?.block("hcl")?);
    fixture.applies(&on_page, "1 added, 0 changed, 0 destroyed")?;
    fixture.operator.mirror("old-cluster").reaches("orders", PartitionIndex(0), Offset(1))?;
    ensure!(!fixture.state()?.contains(PASSWORD), "the password is in the state");
    fixture.run(&["destroy", "-auto-approve"])?.refused(ErrorCount(1), "has deletion_protection on")?;

    step("import with the examples");
    let config = example("resource.tf")?;
    fixture.configure(&config)?;
    fixture.lose_state()?;
    fixture.write("import.sh", &example("import.sh")?)?;
    fixture.script("import.sh")?.succeeded()?;
    fixture.lose_state()?;
    fixture.write("import.tf", &example("import-by-string-id.tf")?)?;
    fixture.apply()?.includes("1 imported, 0 added, 0 changed, 0 destroyed")?;
    fixture.remove("import.tf")?;

    step("change the password and resume");
    // The source's check shows which password was sent.
    operator.create_user("mirror", "the second password")?;
    let config = config.replace("var.password", "var.password, password_wo_version = 2");
    fixture.configure(&config)?;
    fixture.set("TF_VAR_password", "a wrong password");
    fixture.run(&["apply", "-auto-approve"])?.refused(ErrorCount(1), "Could not update mirror")?;
    fixture.set("TF_VAR_password", "the second password");
    let config = config.replace("  groups =", "  paused = false\n  groups =");
    let mirror = fixture.operator.mirror("old-cluster");
    mirror.send(|name| MirrorRequest::Pause { name })?;
    fixture.applies(&config, CHANGED)?;
    ensure!(mirror.status()?.state == MirrorState::Mirroring, "the mirror was not resumed");

    step("apply after a failover");
    mirror.send(|name| MirrorRequest::Failover { name, topics: Vec::new() })?;
    mirror.until("the mirror has failed over", |status| status.state == MirrorState::FailedOver)?;
    fixture.plans_nothing()?;
    fixture.applies(&config.replace("  groups =", "  deletion_protection = false\n  groups ="), CHANGED)?;
    ensure!(mirror.status()?.state == MirrorState::FailedOver, "an apply has resumed the mirror");

    step("apply after a deletion outside Terraform");
    let operator = &fixture.operator;
    let name = "old-cluster".to_owned();
    operator.wait(operator.admin().mirror_request(&MirrorRequest::Delete { name }))?;
    let output = fixture.apply()?;
    output
        .includes("0 added, 0 changed, 0 destroyed")
        .and_then(|()| output.includes("was deleted outside Terraform"))?;
    let replaced = fixture.run(&["apply", "-auto-approve", "-replace=lockgate_mirror.old_cluster"])?.succeeded()?;
    replaced.includes("orders is skipped")?;

    step("destroy");
    fixture.destroys(1)?;
    ensure!(operator.wait(operator.admin().list_mirrors())?.is_empty(), "the mirror still exists");
    ensure!(
        operator.wait(operator.admin().list_topics())?.iter().any(|topic| topic.name == "orders"),
        "its topic is gone"
    );
    Ok(())
}
