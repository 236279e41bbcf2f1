//! Values that were written for other providers, or for Strimzi.

use anyhow::{Result, ensure};
use lockgate_harness::arguments::ErrorCount;
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::guide::Guide;
use lockgate_harness::operator::login_of;
use lockgate_harness::terraform::Terraform;

use super::fixture::ProviderFixture;

#[test]
fn spellings_of_confluent_and_strimzi_cause_no_changes() -> Result<()> {
    let fixture = ProviderFixture::new()?;
    let config =
        Guide::read("provider/docs/guides/migrate-from-confluent-and-strimzi.md")?.blocks("terraform").join("\n");
    fixture.applies(&config, "3 added, 0 changed, 0 destroyed")?;
    fixture.finds_no_drift()?;

    fixture.imports("lockgate_acl.shop", "User:shop|*|Write,DescribeConfigs|Allow|Topic|orders|Literal")?;
    fixture.configure(&config.replace("\"prefix\"", "\"Prefixed\""))?;
    fixture.plans_nothing()?;

    let config = config.replace("\"WRITE\"", "\"READ\", \"read\"").replace("billing-", "invoices-");
    fixture.applies(&config, "1 added, 1 changed, 1 destroyed")
}

#[test]
fn topic_with_tiered_storage_and_default_replication_is_accepted() -> Result<()> {
    let fixture = ProviderFixture::new()?;
    fixture.configure(
        r#"resource "lockgate_topic" "t" {
          name               = "orders"
          replication_factor = -1
          config             = { "remote.storage.enable" = true, "remote.log.msk.disable.policy" = "Delete" }
        }"#,
    )?;
    fixture.apply()?.includes("a single broker keeps all records on its disk")?;
    fixture.plans_nothing()?;
    ensure!(fixture.broker().log_text().contains("tiered storage has no effect"));

    // Earlier releases have stored no id.
    let mut state: serde_json::Value = serde_json::from_str(&fixture.state()?)?;
    ensure!(state["resources"][0]["instances"][0]["attributes"]["id"].take() == "orders");
    fixture.write("terraform.tfstate", &state.to_string())?;
    fixture.plans_nothing()?;

    fixture.imports("lockgate_topic.t", "orders")?;
    fixture.plans_nothing()?;

    let prompt = fixture.prompt()?;
    prompt.prints("lockgate topic create other -c redpanda.remote.write=true 2>&1", "has no effect")?;
    prompt.prints("lockgate config set --topic other confluent.tier.enable=true 2>&1", "has no effect").map(drop)
}

#[test]
fn bootstrap_servers_may_have_protocols_and_commas() -> Result<()> {
    let broker = Broker::start(&Options::default())?;
    let config = format!(
        r#"provider "lockgate" {{
          bootstrap_servers = ["SASL_SSL://{0}, SASL_SSL://{0}"]
          tls               = {{ ca_file = {1:?} }}
          sasl              = {{ username = "terraform", password = {2:?} }}
        }}
        resource "lockgate_topic" "t" {{ name = "orders" }}"#,
        broker.bootstrap(),
        broker.ca_path(),
        login_of(&broker, "terraform")?.password
    );
    let terraform = Terraform::new(&config.replace(" tls ", " # tls "))?;
    terraform.run(&["apply", "-auto-approve"])?.refused(ErrorCount(1), "begin with SASL_SSL://, but tls is not set")?;

    terraform.write("main.tf", &config)?;
    terraform.apply()?.includes("1 added")
}

#[test]
fn longest_names_are_exported_and_imported() -> Result<()> {
    let fixture = ProviderFixture::new()?;
    let prompt = fixture.prompt()?;
    prompt.run(
        r#"topic=$(printf %0249d 1) user=$(printf %01019d 1) group=$(printf %01000d 1)
        lockgate topic create $topic
        echo 'a long password' | lockgate user create $user --password-file -
        lockgate acl create --principal User:$user --operation Read --topic $topic
        lockgate acl create --principal User:$user --operation Read --group $group
        lockgate export terraform --output ."#,
    )?;
    Terraform::copy_of(prompt.folder.path())?.apply()?.includes("4 imported, 0 added, 0 changed, 0 destroyed")
}
