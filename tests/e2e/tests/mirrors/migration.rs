//! Follows docs/migrate-from-kafka.md with Apache Kafka: its commands and its Terraform configuration.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use lockgate_client::admin::{AclOperation, AclResourceType};
use lockgate_harness::arguments::PartitionIndex;
use lockgate_harness::authority::Authority;
use lockgate_harness::broker::{Broker, Options, free_ports};
use lockgate_harness::guide::{Guide, Prompt, shell};
use lockgate_harness::kafka::{Kafka, SUPER_USER};
use lockgate_harness::kcat::Kcat;
use lockgate_harness::mirrors::TIMEOUT;
use lockgate_harness::operator::{Operator, login_of};
use lockgate_harness::terraform::Terraform;
use lockgate_harness::{step, until};

use super::compare::{committed, same_records, values};
use super::sources::{TOPIC, fill};

const GUIDE: &str = "docs/migrate-from-kafka.md";
const OBJECTS: &str = "## 2. ACLs, users and quotas";
const GROUP: &str = "billing";
const PASSWORD: &str = "correct horse battery staple";
const NEW_PASSWORD: &str = "a new password";

/// The guide's block `provider`, for this broker.
pub(crate) fn provider_block(lockgate: &Broker) -> Result<String> {
    let block = Guide::read(GUIDE)?.section(OBJECTS)?.block("terraform")?;
    let ca = lockgate.ca_path().display().to_string();
    Ok(block.replace("lockgate.example:9093", &lockgate.bootstrap()).replace("/etc/mirror/lockgate-ca.pem", &ca))
}

/// A copy of an export's folder, with that block.
pub(crate) fn exported_configuration(lockgate: &Broker, export: &Path) -> Result<Terraform> {
    let exported = std::fs::read_to_string(export.join("provider.tf"))?;
    let (head, _) = exported.split_once("provider \"lockgate\" {").context("no provider block")?;
    let terraform = Terraform::copy_of(export)?;
    terraform.write("provider.tf", &format!("{head}{}", provider_block(lockgate)?))?;
    Ok(terraform)
}

/// A folder with the files that the guide assumes.
fn folder(kafka: &Kafka, lockgate: &Broker) -> Result<tempfile::TempDir> {
    let folder = tempfile::tempdir()?;
    let properties = format!(
        "bootstrap.servers={}\nsecurity.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-512\n\
         sasl.username={SUPER_USER}\nsasl.password={PASSWORD}\n",
        kafka.sasl_address()
    );
    std::fs::write(folder.path().join("kafka.properties"), properties)?;
    std::fs::write(folder.path().join("kafka-mirror.password"), PASSWORD)?;
    std::fs::copy(lockgate.data().join("admin/client.properties"), folder.path().join("lockgate.properties"))?;
    Ok(folder)
}

#[test]
fn guide_moves_records_offsets_and_users_from_apache_kafka() -> Result<()> {
    let kafka = Kafka::shared()?;
    let lockgate = Broker::start(&Options::default())?;
    follow_guide(&kafka, &lockgate).with_context(|| lockgate.log_tail())
}

fn follow_guide(kafka: &Kafka, lockgate: &Broker) -> Result<()> {
    step("fill Kafka");
    let guide = Guide::read(GUIDE)?;
    let folder = folder(kafka, lockgate)?;
    let folder = folder.path();
    let at_kafka = Operator::plain(kafka.plaintext_address())?;
    let at_lockgate = Operator::of(lockgate)?;
    let from = Kcat::plain(kafka.plaintext_address());
    let to = Kcat::configured(&folder.join("lockgate.properties"));

    at_kafka.create_user(SUPER_USER, PASSWORD)?;
    at_kafka.create_user(GROUP, PASSWORD)?;
    at_kafka.allow(GROUP, AclResourceType::Topic, TOPIC, &[AclOperation::Read, AclOperation::Write])?;
    at_kafka.allow(GROUP, AclResourceType::Group, GROUP, &[AclOperation::Read])?;
    fill(kafka.plaintext_address())?;
    from.read_as(GROUP, TOPIC)?;
    from.produce(TOPIC, PartitionIndex(1), "none", "key:unread\n")?;

    step("start the mirror");
    let commands = guide.section("## 1. Start the mirror")?.blocks("shell");
    let [admit, start, ..] = commands.as_slice() else { anyhow::bail!("expected two blocks: {commands:?}") };
    shell(folder, admit)?;
    // Kafka applies new users and ACLs with a delay, and in their order.
    let as_mirror =
        "lockgate --properties kafka.properties --sasl-username mirror --sasl-password-file kafka-mirror.password";
    until(TIMEOUT, "Kafka admits the mirror", || shell(folder, &format!("{as_mirror} group describe {GROUP}")).ok())?;
    shell(folder, start)?;
    same_records(&from, &to, TOPIC)?;

    step("move the other objects with Terraform");
    let commands = guide.section(OBJECTS)?.blocks("shell");
    let [export, apply] = commands.as_slice() else { anyhow::bail!("expected two blocks: {commands:?}") };
    shell(folder, export)?;
    let terraform = exported_configuration(lockgate, &folder.join("acme"))?;
    let passwords = [SUPER_USER, "mirror"].map(|user| format!("{user:?}: {NEW_PASSWORD:?}, ")).concat();
    let password = login_of(lockgate, "terraform")?.password;
    // The provider under test is not in a registry, so there is nothing to initialize.
    let apply = apply
        .replace("terraform init\n", "")
        .replace("the password of terraform", &password)
        .replace("{\"billing\"", &format!("{{{passwords}\"billing\""));

    let run_terraform = |commands: &str| {
        let commands = commands
            .replace("terraform apply", "terraform apply -auto-approve")
            .replace("lockgate --properties ../", &format!("{} --properties {}/", program()?, folder.display()));
        terraform.write("commands.sh", &commands)?;
        terraform.script("commands.sh")?.succeeded()
    };
    run_terraform(&apply)?;

    step("move the consumer");
    let expected = committed(&at_kafka, GROUP)?;
    until(TIMEOUT, "the offsets are copied", || {
        committed(&at_lockgate, GROUP).ok().filter(|found| *found == expected)
    })?;
    shell(folder, &guide.section("## 3. Consumers")?.block("shell")?)?;
    let client = Kcat::login(&lockgate.bootstrap(), &lockgate.ca_path(), GROUP, NEW_PASSWORD);
    let read = client.read_as(GROUP, TOPIC)?;
    ensure!(values(&read) == ["unread"], "{read:?}");
    ensure!(
        client.produce(TOPIC, PartitionIndex(1), "none", "key:early\n").is_err(),
        "a mirrored topic accepts a producer"
    );

    step("move the producer");
    from.produce(TOPIC, PartitionIndex(1), "none", "key:last\n")?;
    shell(folder, &guide.section("## 4. Producers")?.block("shell")?)?;
    same_records(&from, &to, TOPIC)?;
    client.produce(TOPIC, PartitionIndex(1), "none", "key:first\n")?;
    // The promotion must not have copied Kafka's older offsets again.
    let read = client.read_as(GROUP, TOPIC)?;
    ensure!(values(&read) == ["last", "first"], "{read:?}");

    step("import the topics into Terraform");
    let import = guide.section("## 5. Topics in Terraform")?.block("shell")?;
    let import = import.replace("terraform apply", &format!("LOCKGATE_SASL_PASSWORD='{password}' terraform apply"));
    run_terraform(&import)?.includes("1 imported, 0 added, 0 changed, 0 destroyed")?;
    ensure!(!lockgate.log_text().contains(PASSWORD), "the log contains the mirror's password");
    Ok(())
}

#[test]
fn guide_starts_a_mirror_of_a_source_with_mutual_tls() -> Result<()> {
    let authority = Authority::new()?;
    let [port] = free_ports();
    let mutual = format!(
        "[[listeners]]\nname = 'mutual'\nbind = '127.0.0.1:{port}'\nprotocol = 'SSL'\nclient_certificates = 'required'\n\
         client_ca_file = {:?}",
        authority.certificate_path()
    );
    let top = vec!["super_users = ['User:admin', 'User:CN=admin']".to_owned()];
    let source = Broker::start(&Options { listener: vec![mutual], top, ..Options::default() })?;
    let lockgate = Broker::start(&Options::default())?;

    let guide = Guide::read(GUIDE)?;
    let section = guide.section("### With client certificates")?;
    let prompt = Prompt::new(String::new())?;
    let folder = prompt.folder.path();
    let properties = section.block("properties")?.replace("kafka.example:9093", &format!("127.0.0.1:{port}"));
    std::fs::write(folder.join("kafka.properties"), properties)?;
    std::fs::write(folder.join("kafka-mirror.password"), PASSWORD)?;
    std::fs::copy(source.ca_path(), folder.join("ca.crt"))?;
    std::fs::copy(lockgate.data().join("admin/client.properties"), folder.join("lockgate.properties"))?;

    for name in ["admin", "mirror"] {
        let identity = authority.client(name)?;
        std::fs::write(folder.join(format!("{name}.crt")), identity.certificate.pem())?;
        std::fs::write(folder.join(format!("{name}.key")), identity.key.serialize_pem())?;
    }

    prompt.run("lockgate --properties kafka.properties topic create orders")?;
    prompt.run("echo first | lockgate --properties kafka.properties produce orders")?;

    let with_password = &guide.section("## 1. Start the mirror")?.blocks("shell")[1];
    let refusal = prompt.fails(with_password, "this listener has no SASL")?;
    ensure!(!refusal.contains("Check the user name"), "{refusal}");

    prompt.run(&section.blocks("shell")[0])?;
    prompt.prints("lockgate --properties lockgate.properties consume orders -b -e", "first").map(drop)
}

fn program() -> Result<String> {
    Ok(lockgate_harness::broker::binary("lockgate")?.display().to_string())
}
