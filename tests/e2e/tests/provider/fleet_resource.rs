//! The Terraform resource `lockgate_fleet` with the real terraform: on machines with systemd, and on what one machine can show.

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use lockgate_harness::arguments::ErrorCount;
use lockgate_harness::bucket::BUCKET;
use lockgate_harness::lab::{Lab, Machine};
use lockgate_harness::program::workspace;
use lockgate_harness::sshd::Sshd;
use lockgate_harness::step;
use lockgate_harness::terraform::Terraform;

/// Time limit of an apply that installs or restarts brokers.
const TIMEOUT: Duration = Duration::from_secs(600);
const SECRET: &str = "a secret of the bucket";

/// The blocks of a fleet and of a topic in it. Terraform knows the addresses only after it has made `machines`.
fn config(cluster: &str, machines: &BTreeMap<&str, String>, key: &Path, settings: &str) -> String {
    let entries = machines.iter().map(|(name, address)| format!("    {name} = {address:?}\n"));
    format!(
        r#"
resource "terraform_data" "machines" {{
  input = {{
{}  }}
}}

provider "lockgate" {{
  alias = "hosts"
}}

variable "bucket_credentials" {{
  type      = map(string)
  sensitive = true
  ephemeral = true
}}

resource "lockgate_fleet" "events" {{
  provider = lockgate.hosts
  cluster  = {cluster:?}
  hosts    = {{ for name, address in terraform_data.machines.output : name => {{ address = address, zone = "zone-${{name}}" }} }}
  ssh      = {{ user = "root", private_key_file = {key:?}, new_hosts = "pin" }}

  environment = var.bucket_credentials
  {settings}
}}

provider "lockgate" {{
  cluster = lockgate_fleet.events.cluster
}}

resource "lockgate_topic" "orders" {{
  name                = "orders"
  partitions          = 6
  deletion_protection = false
}}
"#,
        entries.collect::<String>()
    )
}

/// Imports have no settings for SSH. Their keys come from the user's config, for which another file stands in here.
fn use_ssh_config(terraform: &mut Terraform, key: &Path) -> Result<()> {
    let resources = terraform.resources()?;
    let (_, fleet) = resources.iter().find(|(name, _)| name.contains("lockgate_fleet")).context("no fleet")?;
    let hosts = fleet["hosts"]["value"].as_object().context("no hosts")?;
    let known = hosts.iter().map(|(name, host)| Some((host["address"].as_str()?, fleet["host_keys"][name].as_str()?)));
    let known = known.map(|host| host.map(|(address, key)| format!("{address} {key}\n"))).collect::<Option<String>>();
    terraform.write("known_hosts", &known.context("a host has no key")?)?;
    let folder = terraform.path().to_owned();
    let known_hosts = folder.join("known_hosts");
    let config = format!("User root\nIdentityFile {}\nUserKnownHostsFile {}\n", key.display(), known_hosts.display());
    terraform.write("ssh_config", &config)?;
    terraform.write("ssh", &format!("#!/bin/sh\nexec /usr/bin/ssh -F {}/ssh_config \"$@\"\n", folder.display()))?;
    std::fs::set_permissions(folder.join("ssh"), std::fs::Permissions::from_mode(0o755))?;
    terraform.set("PATH", &format!("{}:{}", folder.display(), std::env::var("PATH")?));
    Ok(())
}

#[test]
fn only_fleet_works_without_cluster_in_provider_block() -> Result<()> {
    let topic = "resource \"lockgate_topic\" \"t\" {\n  count = 2\n  name = \"t-${count.index}\"\n}\n";
    let terraform = Terraform::new(&format!("provider \"lockgate\" {{}}\n\n{topic}"))?;
    terraform.run(&["plan"])?.refused(ErrorCount(1), "No cluster is configured. Set cluster in the provider block")?;
    // The address is known only after apply, so the plan connects to nothing.
    terraform.write("main.tf", &local_fleet("cluster = \"s3://acme-events/prod\"", "terraform_data.address.output"))?;
    terraform.plans("2 to add, 0 to change, 0 to destroy").map(drop)
}

/// A fleet of one host.
fn local_fleet(settings: &str, address: &str) -> String {
    format!(
        r#"
resource "terraform_data" "address" {{
  input = "10.77.0.99"
}}

resource "lockgate_fleet" "events" {{
  hosts = {{ kafka-1 = {{ address = {address} }} }}
  {settings}
}}
"#
    )
}

#[test]
fn mistakes_are_reported_before_any_connection() -> Result<()> {
    let terraform = Terraform::new("")?;
    for (settings, sentence) in [
        ("port = 99999", "port must be a whole number from 1 to 65535"),
        ("ssh = { new_hosts = \"trust\" }", "must be one of: refuse, pin"),
        ("environment_version = 1", "environment_version requires environment"),
        (r#"backup = { url = "s3://a/b", host = "kafka-1" }"#, "backup requires backup_environment"),
        ("backup = { url = \"s3://a/b\", host = \"b\" }\nbackup_environment = { A = 1 }", "must be a name in hosts"),
        ("cluster = \"acme-events\"", "is not a valid bucket URL"),
        ("config = { \"cluster.zone\" = \"a\" }", "set `zone` of the hosts instead"),
        ("version = \"99.0.0\"", "Set package to a .deb or .rpm of version 99.0.0"),
    ] {
        terraform.write("main.tf", &local_fleet(settings, "terraform_data.address.output"))?;
        terraform.run(&["plan"])?.refused(ErrorCount(1), sentence).context(settings)?;
    }
    Ok(())
}

/// The server runs no command of a client, so that nothing can be installed on this machine.
#[test]
fn apply_reports_host_that_cannot_be_used_and_leaves_no_state() -> Result<()> {
    let sshd = Sshd::configured("ForceCommand echo this server runs no commands >&2; exit 3")?;
    let settings = |known_hosts: &Path| {
        let key = sshd.private_key_file();
        let known_hosts = known_hosts.display();
        format!("ssh = {{ private_key_file = {key:?}, known_hosts_file = \"{known_hosts}\" }}")
    };
    let address = format!("{:?}, advertised = \"kafka.example\"", sshd.address());
    let terraform = Terraform::new(&local_fleet(&settings(&sshd.known_hosts_file()), &address))?;

    let output = terraform.run(&["apply", "-auto-approve"])?;
    output.refused(ErrorCount(1), "kafka-1: ")?;
    output.includes("this server runs no commands")?;
    output.includes("Nothing was changed.")?;
    ensure!(!terraform.state()?.contains("lockgate_fleet"), "the state has a fleet that does not exist");

    terraform.write("main.tf", &local_fleet(&settings(&sshd.file("no_hosts")), &address))?;
    let output = terraform.run(&["apply", "-auto-approve"])?;
    output.refused(ErrorCount(1), "SHA256:")
}

#[test]
fn examples_of_fleets_are_valid() -> Result<()> {
    let examples = workspace().join("provider/examples/resources/lockgate_fleet");
    for file in ["resource.tf", "settings.tf"] {
        let terraform = Terraform::new(&std::fs::read_to_string(examples.join(file))?)?;
        terraform.run(&["validate"])?.succeeded().context(file)?;
    }
    Ok(())
}

fn is_running(machine: &Machine) -> Result<bool> {
    Ok(machine.run("systemctl is-active lockgate || true")?.trim() == "active")
}

#[test]
#[ignore = "minutes: make lab-terraform"]
fn fleet_resource_creates_and_operates_cluster() -> Result<()> {
    step("create the fleet");
    let Some(lab) = Lab::boot(&["b1", "b2", "b3"])? else { return Ok(()) };
    let store = lab.store()?;
    let url = format!("s3://{BUCKET}/kafka?endpoint=http://{}", store.address());
    let [b1, b2, b3] = ["b1", "b2", "b3"].map(|name| lab.machine(name));
    let mut machines: BTreeMap<_, _> = [b1, b2, b3].map(|m| (m.name, m.address.to_string())).into();
    let fleet = |machines: &BTreeMap<&str, String>, settings: &str| config(&url, machines, b1.key(), settings);

    let mut terraform = Terraform::new(&fleet(&machines, ""))?;
    terraform.set_timeout(TIMEOUT);
    terraform.set("AWS_ACCESS_KEY_ID", "test");
    terraform.set("AWS_SECRET_ACCESS_KEY", SECRET);
    let credentials = serde_json::json!({"AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": SECRET});
    terraform.set("TF_VAR_bucket_credentials", &credentials.to_string());
    terraform.apply().with_context(|| lab.journals())?.includes("3 added, 0 changed, 0 destroyed")?;
    terraform.plans_nothing()?;
    let state = terraform.state()?;
    ensure!(state.contains("ssh-ed25519 AAAA") && !state.contains(SECRET), "{state}");

    step("change the config");
    terraform.write("main.tf", &fleet(&machines, "config = { \"limits.connections\" = 5000 }"))?;
    let output = terraform.plans("0 to add, 1 to change, 0 to destroy")?;
    output.includes("The apply changes 3 hosts")?;
    output.includes("limits.connections (not set) -> 5000, restart")?;
    terraform.apply().with_context(|| lab.journals())?;
    terraform.plans_nothing()?;
    ensure!(b2.run("cat /etc/lockgate/lockgate.toml")?.contains("limits.connections = 5000"));

    step("start a stopped broker");
    b2.run("systemctl disable --now lockgate")?;
    terraform.plans("0 to add, 1 to change, 0 to destroy")?.includes("b2: start")?;
    terraform.apply().with_context(|| lab.journals())?;
    ensure!(is_running(b2)?, "the broker was not started again");

    step("plan another cluster URL");
    let settings = "config = { \"limits.connections\" = 5000 }";
    terraform.write("main.tf", &config(&format!("{url}&region=us-east-1"), &machines, b1.key(), settings))?;
    terraform.plans("0 to add, 1 to change, 0 to destroy")?.includes("cluster.url")?;
    terraform.write("main.tf", &fleet(&machines, settings))?;

    step("reinstall wiped hosts");
    for machine in [b1, b2, b3] {
        machine.run("systemctl disable --now lockgate && rm -r /usr/bin/lockgate /etc/lockgate /var/lib/lockgate")?;
    }
    terraform.run(&["plan"])?.refused(ErrorCount(1), "The cluster is unreachable")?;
    let restored = terraform.run(&["apply", "-auto-approve", "-target=lockgate_fleet.events"])?;
    restored.succeeded().with_context(|| lab.journals())?;
    terraform.plans_nothing().context("the topic has not come back")?;

    step("remove a host");
    machines.remove("b3");
    let unprotected = "config = { \"limits.connections\" = 5000 }\n  deletion_protection = false";
    terraform.run(&["destroy", "-auto-approve"])?.refused(ErrorCount(1), "The fleet is protected from deletion")?;
    terraform.write("main.tf", &fleet(&machines, unprotected))?;
    terraform.apply().with_context(|| lab.journals())?;
    ensure!(is_running(b1)? && !is_running(b3)?, "b3 is still a broker");
    terraform.plans_nothing()?;

    step("import the fleet");
    let started = || b1.run("systemctl show --value --property ExecMainStartTimestampMonotonic lockgate");
    let before = started()?;
    use_ssh_config(&mut terraform, b1.key())?;
    terraform.imports("lockgate_fleet.events", &format!("{url},b1=root@{},b2={}", b1.address, b2.address))?;
    terraform.plans("0 to add, 1 to change, 0 to destroy")?.includes("ssh")?;
    terraform.apply().with_context(|| lab.journals())?;
    terraform.plans_nothing()?;
    ensure!(started()? == before, "the import has restarted a broker");

    step("destroy the fleet");
    terraform.run(&["destroy", "-auto-approve"])?.succeeded()?;
    ensure!(!is_running(b1)? && !is_running(b2)?, "brokers still run");
    ensure!(!store.list("")?.is_empty(), "the data was deleted");
    Ok(())
}
