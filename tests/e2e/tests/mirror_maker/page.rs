//! Follows the page: its commands, Terraform configuration and settings, including the way back.

use std::path::Path;

use anyhow::{Result, ensure};
use lockgate_client::admin::{AclOperation, AclResourceType, AlterMode, QuotaAlteration, QuotaEntity, QuotaName};
use lockgate_harness::arguments::{PartitionIndex, Partitions};
use lockgate_harness::guide::shell;
use lockgate_harness::kcat::Kcat;
use lockgate_harness::operator::{Operator, login_of};
use lockgate_harness::step;
use lockgate_harness::terraform::Terraform;

use super::PASSWORD;
use super::fixture::{MirrorFixture, count};
use crate::mirrors::migration::exported_configuration;

const TOPIC: &str = "orders";
const NEW_PASSWORD: &str = "a new password";

/// Kafka before the migration: a producer, a consumer that has read everything, and a quota.
fn populate(fixture: &MirrorFixture) -> Result<()> {
    let operator = &fixture.at_kafka;
    operator.create_topic(TOPIC, Partitions(2), &[("retention.ms", "-1")])?;
    operator.create_user("billing", PASSWORD)?;
    operator.create_user("shop", PASSWORD)?;
    operator.allow("billing", AclResourceType::Topic, TOPIC, &[AclOperation::Read])?;
    operator.allow("billing", AclResourceType::Group, "billing", &[AclOperation::Read])?;
    operator.allow("shop", AclResourceType::Topic, TOPIC, &[AclOperation::Write])?;
    let entity = QuotaEntity { user: Some(QuotaName::Named("shop".into())), ..QuotaEntity::default() };
    let changes = [("producer_byte_rate".to_owned(), Some(1e9))].into();
    for (_, result) in
        operator.wait(operator.admin().alter_quotas(&[QuotaAlteration { entity, changes }], AlterMode::Apply))?
    {
        result?;
    }
    Ok(())
}

fn at_lockgate(fixture: &MirrorFixture, user: &str) -> Kcat {
    Kcat::login(&fixture.lockgate.bootstrap(), &fixture.lockgate.ca_path(), user, NEW_PASSWORD)
}

/// Section 1: converts the export to a configuration for Lockgate.
fn move_objects(fixture: &MirrorFixture, folder: &Path) -> Result<Terraform> {
    let commands = fixture.guide.section("## 1. Topics, ACLs, users and quotas")?.blocks("shell");
    let [export, apply] = commands.as_slice() else { anyhow::bail!("expected two blocks: {commands:?}") };
    shell(folder, export)?;
    let mut terraform = exported_configuration(&fixture.lockgate, &folder.join("acme"))?;
    terraform.write("mirror.tf", &fixture.permissions()?)?;
    // The provider under test is not in a registry, so there is nothing to initialize.
    let apply = apply
        .replace("terraform init\n", "")
        .replace("terraform apply", "terraform apply -auto-approve")
        .replace("the password of terraform", &login_of(&fixture.lockgate, "terraform")?.password)
        .replace("a password for mirror", PASSWORD)
        .replace(
            "{\"billing\": \"a new password\"}",
            "{\"billing\": \"a new password\", \"shop\": \"a new password\"}",
        );
    terraform.write("apply.sh", &apply)?;
    // A topic, three ACLs, two users, a quota and Kafka's own min.insync.replicas, and MirrorMaker's user with four ACLs.
    terraform.script("apply.sh")?.succeeded()?.includes("13 added, 0 changed, 0 destroyed")?;
    terraform.set("LOCKGATE_SASL_PASSWORD", &login_of(&fixture.lockgate, "terraform")?.password);
    terraform.set("TF_VAR_mirror_password", PASSWORD);
    terraform.plans_nothing()?;
    Ok(terraform)
}

/// Writes the files of a section, and runs its commands.
fn write_settings(fixture: &MirrorFixture, folder: &Path, section: &str, files: &[&str]) -> Result<()> {
    let section = fixture.guide.section(section)?;
    let settings = section.blocks("properties");
    ensure!(settings.len() == files.len(), "{} files instead of {files:?}", settings.len());
    for (file, settings) in files.iter().zip(settings) {
        ensure!(section.text().contains(&format!("`{file}`")), "{file} is not named");
        std::fs::write(folder.join(file), settings)?;
    }
    let commands = section.blocks("shell").concat().replace("$TF_VAR_mirror_password", PASSWORD);
    shell(folder, &commands).map(drop)
}

fn committed(operator: &Operator) -> Option<i64> {
    let offsets = operator.wait(operator.admin().committed_offsets("billing")).ok()?;
    offsets.into_values().map(|offset| offset.ok().map(|committed| committed.offset)).sum()
}

#[test]
fn migration_guide_works_in_both_directions() -> Result<()> {
    step("start both clusters and fill Kafka");
    let fixture = MirrorFixture::start()?;
    populate(&fixture)?;
    let folder = fixture.folder()?;
    let folder = folder.path();
    let before = ["one", "two", "three"];
    for value in before {
        fixture.from.produce(TOPIC, PartitionIndex(0), "gzip", &format!("key:{value}\n"))?;
    }
    let read = fixture.from.read_as("billing", TOPIC)?;
    ensure!(read.len() == before.len(), "{read:?}");

    step("move topics, ACLs, users and quotas");
    let terraform = move_objects(&fixture, folder)?;

    step("copy records and offsets");
    write_settings(&fixture, folder, "## 2. Records and offsets", &["clusters.properties", "to-lockgate.properties"])?;
    let mut mirror = fixture.start_mirror_maker(&std::fs::read_to_string(folder.join("mm2.properties"))?)?;
    let all = Some(before.len() as i64);
    fixture
        .until(&mut mirror, "the offset is translated", || (committed(&fixture.at_lockgate) == all).then_some(()))?;

    step("move the consumer");
    // The consumer moves first. The producer still uses Kafka.
    shell(folder, &fixture.guide.section("## 3. Consumers")?.block("shell")?)?;
    let consumer = at_lockgate(&fixture, "billing");
    ensure!(consumer.read_as("billing", TOPIC)?.is_empty(), "duplicate records");
    fixture.from.produce(TOPIC, PartitionIndex(0), "gzip", "key:four\n")?;
    let read = fixture.until(&mut mirror, "the consumer gets the new record", || {
        consumer.read_as("billing", TOPIC).ok().filter(|read| !read.is_empty())
    })?;
    ensure!(read.len() == 1 && read[0].value() == "four", "{read:?}");

    step("move the producer");
    // The producer stops, the copy is complete, and copying back starts.
    let compare = fixture.guide.section("## 4. Producers")?.block("shell")?;
    fixture.until(&mut mirror, "both clusters have the same end offsets", || shell(folder, &compare).ok())?;
    mirror.stop()?;

    step("copy back to Kafka");
    write_settings(&fixture, folder, "## 5. The way back", &["to-kafka.properties"])?;
    // A cluster of one node has a replication factor of one.
    let one_copy = "replication.factor = 1\nconfig.storage.replication.factor = 1\noffset.storage.replication.factor = 1\n\
                    status.storage.replication.factor = 1\ncheckpoints.topic.replication.factor = 1\n\
                    offset-syncs.topic.replication.factor = 1\n";
    let mut mirror =
        fixture.start_mirror_maker(&(std::fs::read_to_string(folder.join("mm2-back.properties"))? + one_copy))?;
    mirror.wait_for_output("previously uncommitted partitions")?;
    // The page tells its reader to wait ten seconds after this line of the log.
    std::thread::sleep(std::time::Duration::from_secs(10));

    at_lockgate(&fixture, "shop").produce(TOPIC, PartitionIndex(0), "gzip", "key:five\n")?;
    let back = fixture.until(&mut mirror, "the record is mirrored back to Kafka", || {
        fixture.from.read(TOPIC).ok().filter(|records| count(records, "five") > 0)
    })?;
    for value in ["one", "two", "three", "four", "five"] {
        ensure!(count(&back, value) == 1, "{value} is on Kafka {} times: {back:?}", count(&back, value));
    }

    ensure!(consumer.read_as("billing", TOPIC)?.len() == 1, "the consumer on Lockgate did not resume");
    let all = Some(5);
    fixture
        .until(&mut mirror, "the offset is translated back", || (committed(&fixture.at_kafka) == all).then_some(()))?;
    ensure!(fixture.from.read_as("billing", TOPIC)?.is_empty(), "duplicate records");
    mirror.stop()?;

    step("remove MirrorMaker's user");
    // Copying back is no longer needed.
    terraform.remove("mirror.tf")?;
    terraform.apply()?.includes("0 added, 0 changed, 5 destroyed")?;
    fixture.refused_nothing()
}
