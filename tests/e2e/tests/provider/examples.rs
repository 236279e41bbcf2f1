//! Applies every example of the provider's documentation with the real terraform to a real broker. New examples are
//! found automatically.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use lockgate_client::admin::{
    AclFilter, AclOperation, AclResourceType, AlterMode, QuotaAlteration, QuotaEntity, QuotaMatch,
};
use lockgate_client::registry::SchemaDefinition;
use lockgate_harness::arguments::{ErrorCount, Offset, PartitionIndex, Partitions};
use lockgate_harness::batch::Batch;
use lockgate_harness::broker::{Broker, Options, free_ports};
use lockgate_harness::operator::{Operator, login_of};
use lockgate_harness::program::workspace;
use lockgate_harness::requests::{commit, produce};
use lockgate_harness::sshd::Sshd;
use lockgate_harness::step;
use lockgate_harness::terraform::{CommandOutput, Terraform};
use lockgate_harness::wire::{Connection, tls_config};

/// The principal of the provider with mutual TLS.
const CERTIFICATE_NAME: &str = "terraform";

/// The value of every variable that an example declares.
const SECRET: &str = "correct horse battery staple";

/// The broker for all examples, and the other values in them.
struct Fixture {
    broker: Broker,
    operator: Operator,
    certificates: tempfile::TempDir,
    mtls_port: u16,
    ssh_host: Sshd,
    /// The `PATH` with which the SSH host is known.
    path: String,
}

impl Fixture {
    fn start() -> Result<Self> {
        let certificates = client_certificate()?;
        let [mtls_port] = free_ports();
        let options = Options {
            top: vec![format!("super_users = [\"User:admin\", \"User:terraform\", \"User:CN={CERTIFICATE_NAME}\"]")],
            listener: vec![
                format!("[[listeners]]\nname = \"certificates\"\nbind = \"127.0.0.1:{mtls_port}\""),
                format!("advertised = \"localhost:{mtls_port}\"\nprotocol = \"SSL\""),
                "client_certificates = \"required\"".to_owned(),
                format!("client_ca_file = {:?}", certificates.path().join("ca.pem")),
            ],
            tables: vec!["[schema_registry]\nenabled = true\nbind = \"127.0.0.1:0\"".to_owned()],
            ..Options::default()
        };
        let broker = Broker::start(&options)?;
        let operator = Operator::of(&broker)?;
        let ssh_host = Sshd::start()?;
        let path = ssh_host.path_with_config("")?;
        Ok(Self { broker, operator, certificates, mtls_port, ssh_host, path })
    }

    /// The example with the addresses and paths of this broker. Fails if any placeholder is left.
    fn here(&self, example: &Path) -> Result<String> {
        let text = std::fs::read_to_string(example)?;
        let path = |path: &Path| path.display().to_string();
        let certificate = |file: &str| path(&self.certificates.path().join(file));
        let text = [
            ("/var/lib/lockgate", path(self.broker.data())),
            ("s3://acme-events/prod", format!("file://{}", self.broker.data().display())),
            ("broker-1.example:9093", self.broker.bootstrap()),
            ("broker-2.example:9093", self.broker.bootstrap()),
            ("broker-1.example:9094", format!("localhost:{}", self.mtls_port)),
            ("admin@bastion.example", self.ssh_host.address()),
            ("broker-1.example", "localhost".to_owned()),
            ("/etc/kafka/ca.pem", path(&self.broker.ca_path())),
            ("/etc/kafka/terraform.pem", certificate("terraform.pem")),
            ("/etc/kafka/terraform.key", certificate("terraform.key")),
        ]
        .into_iter()
        .fold(text, |text, (place, here)| text.replace(place, &here));
        let code = text.lines().filter(|line| !line.starts_with('#'));
        for line in code {
            ensure!(!line.contains(".example") && !line.contains("/etc/"), "{}: {line}", example.display());
        }
        Ok(text)
    }

    /// A folder with the example, its variables, and the broker in the environment.
    fn prepare_terraform(&self, example: &Path) -> Result<Terraform> {
        let text = self.here(example)?;
        let mut terraform =
            if text.contains("required_providers") { Terraform::complete(&text) } else { Terraform::new(&text) }?;
        terraform.set("LOCKGATE_CLUSTER", &format!("file://{}", self.broker.data().display()));
        terraform.set("PATH", &self.path);
        for line in text.lines() {
            if let Some(name) = line.strip_prefix("variable \"").and_then(|rest| rest.split('"').next()) {
                terraform.set(&format!("TF_VAR_{name}"), SECRET);
            }
        }
        Ok(terraform)
    }

    /// Applies an example unchanged. A second plan must have no changes, and the state must not contain a secret.
    fn apply(&self, example: &Path) -> Result<Terraform> {
        let terraform = self.prepare_terraform(example)?;
        terraform.apply()?;
        terraform.plans_nothing()?;
        ensure!(!terraform.state()?.contains(SECRET), "a secret is in the state");
        Ok(terraform)
    }

    /// Creates what the examples of data sources read: a topic, its schema, a user with an ACL, and a group that has read a part of
    /// the topic.
    fn populate(&self) -> Result<()> {
        self.operator.create_topic("orders", Partitions(1), &[])?;
        let schema = SchemaDefinition {
            schema_type: Default::default(),
            schema: r#""long""#.to_owned(),
            references: Vec::new(),
        };
        self.operator.wait(self.operator.admin().schema_registry().register("orders-value", &schema))?;
        self.operator.create_user("billing", SECRET)?;
        self.operator.allow("billing", AclResourceType::Topic, "orders", &[AclOperation::Read])?;
        let address = self.broker.address();
        let tls = tls_config(&self.broker.ca_path())?;
        let mut connection = Connection::login(address, tls, &login_of(&self.broker, "admin")?)?;
        produce(&mut connection, "orders", PartitionIndex(0), Batch::of(["first", "second"]).encode().freeze())?;
        commit(&mut connection, "billing", "orders", Offset(1))
    }

    /// Deletes all topics, subjects, ACLs, users and quotas that examples have made.
    fn clear(&self) -> Result<()> {
        let operator = &self.operator;
        let admin = self.operator.admin();
        let topics = operator.wait(admin.list_topics())?;

        let registry = admin.schema_registry();
        // Schemas that refer to others are deleted first, so a second round deletes the rest.
        for is_last_round in [false, true] {
            for subject in operator.wait(registry.subjects(true))? {
                // This soft deletion fails if the subject is soft-deleted already.
                let _ = operator.wait(registry.delete(&subject, None, false));
                let deleted = operator.wait(registry.delete(&subject, None, true));
                ensure!(deleted.is_ok() || !is_last_round, "{subject}: {deleted:?}");
            }
        }

        let names: Vec<&str> =
            topics.iter().filter(|t| !t.internal && t.name != "_schemas").map(|t| t.name.as_str()).collect();
        for result in operator.wait(admin.delete_topics(&names))?.into_values() {
            result?;
        }

        for result in operator.wait(admin.delete_acls(&[AclFilter::default()]))? {
            result?;
        }

        let users = operator.wait(admin.describe_users(None))?;
        let own = ["admin", "terraform"];
        let mut deletions = Vec::new();
        for (name, credentials) in users.iter().filter(|(name, _)| !own.contains(&name.as_str())) {
            let credentials = credentials.as_ref().map_err(Clone::clone)?;
            deletions.extend(credentials.iter().map(|credential| (name.as_str(), credential.mechanism)));
        }
        for result in operator.wait(admin.alter_users(Vec::new(), &deletions))?.into_values() {
            result?;
        }

        let quotas = operator.wait(admin.list_quotas(&QuotaEntity::default(), QuotaMatch::Partial))?;
        let removals = quotas.into_iter().map(|quota| QuotaAlteration {
            entity: quota.entity,
            changes: quota.values.into_keys().map(|key| (key, None)).collect(),
        });
        for (_, result) in operator.wait(admin.alter_quotas(&removals.collect::<Vec<_>>(), AlterMode::Apply))? {
            result?;
        }
        Ok(())
    }
}

/// Writes an authority and a client certificate to files.
fn client_certificate() -> Result<tempfile::TempDir> {
    let mut authority = rcgen::CertificateParams::new(Vec::new())?;
    authority.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let key = rcgen::KeyPair::generate()?;
    let certificate = authority.self_signed(&key)?;
    let issuer = rcgen::Issuer::from_params(&authority, &key);
    let mut client = rcgen::CertificateParams::new(Vec::new())?;
    client.distinguished_name = rcgen::DistinguishedName::new();
    client.distinguished_name.push(rcgen::DnType::CommonName, CERTIFICATE_NAME);
    let client_key = rcgen::KeyPair::generate()?;
    let folder = tempfile::tempdir()?;
    std::fs::write(folder.path().join("ca.pem"), certificate.pem())?;
    std::fs::write(folder.path().join("terraform.pem"), client.signed_by(&client_key, &issuer)?.pem())?;
    std::fs::write(folder.path().join("terraform.key"), client_key.serialize_pem())?;
    Ok(folder)
}

fn examples() -> PathBuf {
    workspace().join("provider/examples")
}

/// The paths of the entries of a folder, sorted.
fn listed(folder: &Path) -> Result<Vec<PathBuf>> {
    let entries = std::fs::read_dir(folder).with_context(|| folder.display().to_string())?;
    let mut paths = entries.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
    paths.sort();
    Ok(paths)
}

/// A provider block, which is used to read the cluster.
fn provider(fixture: &Fixture, example: &Path) -> Result<()> {
    let mut terraform = fixture.prepare_terraform(example)?;
    let text = fixture.here(example)?;
    let password = login_of(&fixture.broker, "terraform")?.password;
    terraform.set("TF_VAR_kafka_password", &password);

    // Settings that the block omits come from the variables in its comments, and from nowhere else.
    terraform.set("LOCKGATE_CLUSTER", "");
    for export in text.lines().filter_map(|line| line.strip_prefix("# export ")) {
        let (name, value) = export.split_once('=').context("an export has a value")?;
        terraform.set(name, if value == "..." { &password } else { value });
    }

    let id = "output \"id\" {\n  value = data.lockgate_cluster.this.id\n}\n";
    terraform.write("use.tf", &format!("data \"lockgate_cluster\" \"this\" {{}}\n\n{id}"))?;
    terraform.apply()?;
    let found = terraform.run(&["output", "-raw", "id"])?.succeeded()?.text;
    let cluster: serde_json::Value =
        serde_json::from_str(&std::fs::read_to_string(fixture.broker.data().join("public/cluster.json"))?)?;
    ensure!(Some(found.trim()) == cluster["cluster_id"].as_str(), "{found:?} is not the cluster {cluster}");
    ensure!(!terraform.state()?.contains(&password), "the password is in the state");
    Ok(())
}

/// The first example of a resource, and both ways to import the created resource.
fn resource(fixture: &Fixture, folder: &Path) -> Result<()> {
    let terraform = fixture.apply(&folder.join("resource.tf"))?;
    let only_imports =
        |output: &CommandOutput| output.includes("0 added,").and_then(|()| output.includes("0 destroyed"));
    terraform.lose_state()?;
    terraform.write("import.sh", &fixture.here(&folder.join("import.sh"))?)?;
    terraform.script("import.sh")?.succeeded()?;
    only_imports(&terraform.apply()?).context("import.sh")?;
    terraform.plans_nothing()?;
    terraform.lose_state()?;
    terraform.write("import.tf", &fixture.here(&folder.join("import-by-string-id.tf"))?)?;
    let output = terraform.apply()?;
    only_imports(&output).and_then(|()| output.includes("1 imported,")).context("import-by-string-id.tf")?;
    terraform.plans_nothing()
}

/// A further example of a resource. Some need existing resources.
fn check_further_example(fixture: &Fixture, example: &Path) -> Result<()> {
    let first = example.with_file_name("resource.tf");
    let exists = |name: &str| -> Result<bool> {
        let topics = fixture.operator.wait(fixture.operator.admin().list_topics())?;
        Ok(topics.iter().any(|topic| topic.name == name))
    };
    match example.file_name().and_then(|name| name.to_str()).unwrap_or_default() {
        "adopt.tf" => {
            let id = fixture.operator.create_topic("payments", Partitions(2), &[("retention.ms", "60000")])?;
            let terraform = fixture.apply(example)?;
            let state = terraform.state()?;
            ensure!(state.contains(&lockgate_client::admin::TopicId(id.into_bytes()).to_string()), "{state}");
        }
        "remove.tf" => {
            let terraform = fixture.apply(&first)?;
            terraform.run(&["destroy", "-auto-approve"])?.refused(ErrorCount(1), "has deletion_protection on")?;
            terraform.write("main.tf", &fixture.here(example)?)?;
            terraform.apply()?.includes("0 added, 1 changed, 0 destroyed")?;
            terraform.write("main.tf", "")?;
            terraform.apply()?.includes("0 added, 0 changed, 1 destroyed")?;
            ensure!(!exists("orders")?, "the topic still exists");
        }
        "forget.tf" => {
            let terraform = fixture.apply(&first)?;
            terraform.write("main.tf", &fixture.here(example)?)?;
            terraform.apply()?.includes("0 added, 0 changed, 0 destroyed")?;
            ensure!(
                terraform.resources()?.is_empty() && exists("orders")?,
                "the topic was deleted, or is still managed"
            );
        }
        _ => drop(fixture.apply(example)?),
    }
    Ok(())
}

#[test]
fn every_example_applies_unchanged() -> Result<()> {
    let fixture = Fixture::start()?;

    step("apply the examples of the provider");
    for example in listed(&examples().join("provider"))? {
        provider(&fixture, &example).with_context(|| example.display().to_string())?;
    }
    ensure!(!fixture.ssh_host.tunnels().is_empty(), "no example has used the SSH host");

    step("apply those of resources");
    for folder in listed(&examples().join("resources"))? {
        if ["lockgate_connector", "lockgate_fleet", "lockgate_mirror", "lockgate_rollout"]
            .iter()
            .any(|name| folder.ends_with(name))
        {
            // These resources need workers, machines, a second cluster and a module, so their own tests apply the examples.
            continue;
        }
        resource(&fixture, &folder).with_context(|| folder.display().to_string())?;
        fixture.clear()?;
        for example in listed(&folder)? {
            let name = example.file_name().and_then(|name| name.to_str()).unwrap_or_default();
            if !name.ends_with(".tf") || ["resource.tf", "import-by-string-id.tf"].contains(&name) {
                continue;
            }
            check_further_example(&fixture, &example).with_context(|| example.display().to_string())?;
            fixture.clear()?;
        }
    }

    step("apply that of the ephemeral resource");
    let terraform = fixture
        .prepare_terraform(&examples().join("ephemeral-resources/lockgate_client_config/ephemeral-resource.tf"))?;
    let save = r#"resource "terraform_data" "save" {
      provisioner "local-exec" {
        command     = "printf %s \"$TEXT\" >client.properties"
        environment = { TEXT = ephemeral.lockgate_client_config.billing.java_properties }
      }
    }"#;
    terraform.write("save.tf", save)?;
    terraform.apply()?;
    let identity = lockgate_harness::guide::shell(terraform.path(), "lockgate --properties client.properties whoami")?;
    ensure!(identity.contains("User:billing") && !terraform.state()?.contains(SECRET), "{identity}");
    fixture.clear()?;

    step("apply those of data sources and functions");
    for kind in ["data-sources", "functions"].map(|kind| examples().join(kind)) {
        for folder in if kind.is_dir() { listed(&kind)? } else { Vec::new() } {
            for example in listed(&folder)? {
                fixture.populate()?;
                fixture.apply(&example).with_context(|| example.display().to_string())?;
                fixture.clear()?;
            }
        }
    }
    Ok(())
}

/// Everything in the provider's schema has a page and an example: resources, data sources and functions.
#[test]
fn every_provider_object_has_page_and_example() -> Result<()> {
    let terraform = Terraform::new("")?;
    let output = terraform.run(&["providers", "schema", "-json"])?.succeeded()?;
    let json = &output.text[output.text.find('{').context("no JSON")?..];
    let schemas: serde_json::Value = serde_json::from_str(json.lines().next().context("no JSON")?)?;
    // The provider's address has another host in OpenTofu.
    let providers = schemas["provider_schemas"].as_object().context("no schemas")?;
    let (_, schemas) = providers.iter().find(|(address, _)| address.ends_with("/lockgate")).context("no provider")?;

    let mut seen = 0;
    for (key, folder, first) in [
        ("resource_schemas", "resources", "resource.tf"),
        ("data_source_schemas", "data-sources", "data-source.tf"),
        ("ephemeral_resource_schemas", "ephemeral-resources", "ephemeral-resource.tf"),
        ("functions", "functions", "function.tf"),
    ] {
        for name in schemas[key].as_object().into_iter().flatten().map(|(name, _)| name) {
            let example = examples().join(folder).join(name).join(first);
            ensure!(example.is_file(), "{} is missing", example.display());
            let page = name.strip_prefix("lockgate_").unwrap_or(name);
            let page = workspace().join("provider/docs").join(folder).join(page).with_extension("md");
            ensure!(page.is_file(), "{} is missing", page.display());
            seen += 1;
        }
    }
    ensure!(seen >= 14, "terraform sees only {seen} schemas: {schemas}");
    Ok(())
}
