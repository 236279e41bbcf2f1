//! `lockgate export terraform` on Lockgate and on Apache Kafka: the real terraform imports everything that was
//! exported, without changes, for unusual names too.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use lockgate_client::admin::{
    Acl, AclOperation, AclPatternType, AclPermission, AclResourceType, AlterMode, QuotaAlteration, QuotaEntity,
    QuotaMatch, QuotaName, ScramMechanism, ScramUpsert,
};
use lockgate_harness::arguments::Partitions;
use lockgate_harness::broker::{Broker, Options, binary};
use lockgate_harness::kafka::Kafka;
use lockgate_harness::operator::Operator;
use lockgate_harness::step;
use lockgate_harness::terraform::Terraform;
use serde_json::Value;

const PASSWORD: &str = "correct horse battery staple";
/// A name that Terraform normalizes to another one.
const DECOMPOSED: &str = "e\u{301}";
const NAME_WITH_ESCAPES: &str = "CN=\"a\\b\",O=50% ${x} %{y} $${z}|größe";

/// Number of objects that `populate` creates: topics, ACL resources, users and quotas.
const CREATED_COUNT: [u64; 4] = [5, 9, 4, 7];

fn populate(operator: &Operator) -> Result<()> {
    let configs = [("cleanup.policy", "compact,delete"), ("retention.ms", "-1"), ("min.insync.replicas", "1")];
    operator.create_topic("orders.eu-1", Partitions(3), &configs)?;
    for topic in ["orders-us", "orders_us", "1st", "..."] {
        operator.create_topic(topic, Partitions(1), &[])?;
    }
    for acl in acls() {
        for result in operator.wait(operator.admin().create_acls(std::slice::from_ref(&acl)))? {
            result.with_context(|| format!("{acl:?}"))?;
        }
    }
    for (user, mechanism, iterations) in [
        ("alice", ScramMechanism::Sha256, 4096),
        ("alice", ScramMechanism::Sha512, 4096),
        ("two-rounds", ScramMechanism::Sha256, 4096),
        ("two-rounds", ScramMechanism::Sha512, 8192),
        (NAME_WITH_ESCAPES, ScramMechanism::Sha512, 4096),
        (DECOMPOSED, ScramMechanism::Sha512, 4096),
    ] {
        let upsert = ScramUpsert { user: user.to_owned(), mechanism, iterations, password: PASSWORD.into() };
        for result in operator.wait(operator.admin().alter_users(vec![upsert], &[]))?.into_values() {
            result.with_context(|| user.to_owned())?;
        }
    }
    for alteration in quotas() {
        let entity = alteration.entity.to_string();
        for (_, result) in operator.wait(operator.admin().alter_quotas(&[alteration], AlterMode::Apply))? {
            result.with_context(|| entity.clone())?;
        }
    }
    // Apache Kafka answers before its broker has applied a change, and applies changes in order.
    lockgate_harness::until(lockgate_harness::mirrors::TIMEOUT, "the last quota is listed", || {
        let listed = operator.wait(operator.admin().list_quotas(&QuotaEntity::default(), QuotaMatch::Partial)).ok()?;
        (listed.len() >= quotas().len()).then_some(())
    })
}

/// Ten ACL resources, one of which Terraform cannot name.
fn acls() -> Vec<Acl> {
    use {AclOperation as Op, AclResourceType as On};
    let acl = |principal: &str, resource_type, name: &str, operation| Acl {
        resource_type,
        resource_name: name.to_owned(),
        pattern_type: AclPatternType::Literal,
        principal: format!("User:{principal}"),
        host: "*".to_owned(),
        operation,
        permission: AclPermission::Allow,
    };
    let odd = acl(NAME_WITH_ESCAPES, On::Topic, "orders.eu-1", Op::Read);
    vec![
        Acl { operation: Op::Describe, ..odd.clone() },
        Acl { host: "10.0.0.7".to_owned(), permission: AclPermission::Deny, ..odd.clone() },
        Acl { pattern_type: AclPatternType::Prefixed, operation: Op::All, ..odd.clone() },
        odd,
        acl("*", On::Topic, "orders-us", Op::Write),
        acl("*", On::Topic, "orders_us", Op::Write),
        acl("bob", On::Group, "app|one%", Op::Read),
        acl("bob", On::Cluster, "kafka-cluster", Op::IdempotentWrite),
        acl("bob", On::Cluster, "kafka-cluster", Op::Create),
        acl("bob", On::TransactionalId, "*", Op::Write),
        acl("bob", On::Topic, "*", Op::Describe),
        acl(DECOMPOSED, On::Topic, "*", Op::Describe),
    ]
}

/// Seven entities.
fn quotas() -> Vec<QuotaAlteration> {
    let named = |name: &str| Some(QuotaName::Named(name.to_owned()));
    let default = || Some(QuotaName::Default);
    let of = |user, client_id, ip, rates: &[(&str, f64)]| QuotaAlteration {
        entity: QuotaEntity { user, client_id, ip },
        changes: rates.iter().map(|(key, rate)| ((*key).to_owned(), Some(*rate))).collect(),
    };
    vec![
        of(default(), None, None, &[("producer_byte_rate", 1e6), ("controller_mutation_rate", 5.0)]),
        of(None, default(), None, &[("consumer_byte_rate", 9007199254740992.0)]),
        of(named(NAME_WITH_ESCAPES), None, None, &[("request_percentage", 12.1)]),
        of(named(NAME_WITH_ESCAPES), default(), None, &[("request_percentage", 200.0)]),
        of(named("alice"), named("a,b=c"), None, &[("producer_byte_rate", 7.0), ("consumer_byte_rate", 9.0)]),
        of(None, None, named("10.0.0.1"), &[("connection_creation_rate", 20.0)]),
        of(None, None, default(), &[("connection_creation_rate", 30.0)]),
    ]
}

/// The command's summary and warnings.
struct Export {
    summary: Value,
    warnings: String,
}

fn export(connection: &[&str], folder: &Path, more: &[&str]) -> Result<std::process::Output> {
    let mut command = Command::new(binary("lockgate")?);
    command.args(["export", "terraform", "--json", "--output"]).arg(folder).args(connection).args(more);
    for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("LOCKGATE_")) {
        command.env_remove(name);
    }
    if connection.contains(&"--sasl-username") {
        command.env("LOCKGATE_SASL_PASSWORD", PASSWORD);
    }
    Ok(command.output()?)
}

fn exported(connection: &[&str], folder: &Path, more: &[&str]) -> Result<Export> {
    let output = export(connection, folder, more)?;
    let warnings = String::from_utf8(output.stderr)?;
    ensure!(output.status.success(), "{}\n{warnings}", output.status);
    Ok(Export { summary: serde_json::from_slice(&output.stdout)?, warnings })
}

/// The state of the cluster, for finding changes.
fn contents(operator: &Operator) -> Result<String> {
    let admin = operator.admin();
    let topics = operator.wait(admin.list_topics())?;
    let acls = operator.wait(admin.list_acls(&Default::default()))?;
    let users = operator.wait(admin.describe_users(None))?;
    let quotas = operator.wait(admin.list_quotas(&QuotaEntity::default(), QuotaMatch::Partial))?;
    Ok(format!("{topics:?}\n{acls:?}\n{users:?}\n{quotas:?}"))
}

/// The content of all files of a folder, one after the other.
fn files(folder: &Path) -> Result<String> {
    let mut paths = std::fs::read_dir(folder)?.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
    paths.retain(|path| path.is_file());
    paths.sort();
    paths.iter().map(|path| Ok(format!("== {:?}\n{}", path.file_name(), std::fs::read_to_string(path)?))).collect()
}

/// Exports, and imports everything with terraform.
fn takes_over(operator: &Operator, connection: &[&str]) -> Result<()> {
    step("export");
    populate(operator)?;
    let before = contents(operator)?;
    let folder = tempfile::tempdir()?;
    let first = folder.path().join("first");
    let Export { summary, warnings } = exported(connection, &first, &[])?;
    let [topics, acls, scram, quotas] = CREATED_COUNT;
    let wanted = [("topics", topics), ("acls", acls), ("users", scram), ("quotas", quotas)];
    for (kind, count) in wanted {
        ensure!(summary[kind] == count, "{count} {kind} wanted: {summary}\n{}", files(&first)?);
    }
    for sentence in [
        "users.tf: the user \"e\\u{301}\": Terraform would change the name (NFC).",
        "acls.tf: ACLs of \"User:e\\u{301}\" on \"*\": Terraform would change the name (NFC).",
    ] {
        ensure!(warnings.contains(&format!("lockgate: not exported to {sentence}\n")), "{sentence}\n{warnings}");
    }
    ensure!(!files(&first)?.contains(PASSWORD), "a secret is in a file");

    step("export again");
    let second = folder.path().join("second");
    exported(connection, &second, &[])?;
    ensure!(files(&first)? == files(&second)?, "the export is not deterministic");
    let again = export(connection, &first, &[])?;
    let refusal = String::from_utf8(again.stderr)?;
    ensure!(
        !again.status.success() && refusal.contains("already contains provider.tf, topics.tf, acls.tf"),
        "{refusal}"
    );
    exported(connection, &first, &["--force"])?;

    step("import the export");
    // Apache Kafka itself sets min.insync.replicas for all brokers.
    let total =
        wanted.iter().map(|(_, count)| count).sum::<u64>() + summary["configs"].as_u64().context("no configs")?;
    let terraform = Terraform::copy_of(&first)?;
    terraform.run(&["fmt", "-check", "-diff"])?.succeeded()?;
    let output = terraform.run(&["plan"])?.succeeded()?;
    output.includes(&format!("Plan: {total} to import, 0 to add, 0 to change, 0 to destroy."))?;
    terraform.apply()?.includes(&format!("{total} imported, 0 added, 0 changed, 0 destroyed"))?;
    terraform.plans_nothing()?;
    terraform.remove("imports.tf")?;
    terraform.plans_nothing()?;
    let after = contents(operator)?;
    ensure!(after == before, "the cluster has changed: {before}\n{after}");
    Ok(())
}

/// For a user who may only describe some topics, the export has those, and notes about the rest.
fn exports_only_visible_objects(operator: &Operator, connection: &[&str]) -> Result<()> {
    operator.create_user("guest", PASSWORD)?;
    operator.create_topic("seen", Partitions(2), &[("retention.ms", "5000")])?;
    operator.create_topic("half-seen", Partitions(2), &[("retention.ms", "5000")])?;
    operator.create_topic("hidden", Partitions(2), &[])?;
    operator.allow(
        "guest",
        AclResourceType::Topic,
        "seen",
        &[AclOperation::DescribeConfigs, AclOperation::Describe],
    )?;
    operator.allow("guest", AclResourceType::Topic, "half-seen", &[AclOperation::Describe])?;

    let folder = tempfile::tempdir()?;
    let Export { summary, warnings } = exported(connection, folder.path(), &[])?;
    // Every user may describe two more topics.
    ensure!(summary["topics"] == 4 && summary["users"] == 0, "{summary}\n{warnings}");
    for sentence in ["topics.tf: the configs of topic half-seen: ", "acls.tf: the ACLs: ", "users.tf: the users: "] {
        ensure!(warnings.contains(&format!("not exported to {sentence}")), "{sentence}\n{warnings}");
        let (file, comment) = sentence.split_once(": ").context("a file and a sentence")?;
        let text = std::fs::read_to_string(folder.path().join(file))?;
        ensure!(text.contains(&format!("\n# Not exported: {comment}")), "{text}");
    }
    let topics = std::fs::read_to_string(folder.path().join("topics.tf"))?;
    ensure!(topics.contains("\"retention.ms\" = \"5000\"") && !topics.contains("hidden"), "{topics}");
    Ok(())
}

#[test]
fn export_of_lockgate_is_imported_without_changes() -> Result<()> {
    let broker = Broker::start(&Options::default())?;
    let operator = Operator::of(&broker)?;
    let cluster = format!("file://{}", broker.data().display());
    // The broker's own first users, admin and terraform, are not exported: Terraform could delete them.
    takes_over(&operator, &["--cluster", &cluster]).with_context(|| broker.log_tail())?;

    step("export as a user with few permissions");
    let ca = broker.ca_path().display().to_string();
    let servers = broker.bootstrap();
    let guest = ["--bootstrap-servers", &servers, "--tls-ca-file", &ca, "--sasl-username", "guest"];
    exports_only_visible_objects(&operator, &guest)
}

#[test]
fn export_of_apache_kafka_is_imported_without_changes() -> Result<()> {
    let kafka = Kafka::shared()?;
    let operator = Operator::plain(kafka.plaintext_address())?;
    takes_over(&operator, &["--bootstrap-servers", &kafka.plaintext_address().to_string()])?;

    step("export as a user with few permissions");
    let servers = format!("SASL_PLAINTEXT://{}", kafka.sasl_address());
    exports_only_visible_objects(&operator, &["--bootstrap-servers", &servers, "--sasl-username", "guest"])
}
