//! `lockgate_rollout` with real brokers behind a jump host. The test replaces brokers as a cloud would.

use std::process::{Command, Output};
use std::time::Duration;

use anyhow::{Result, ensure};
use lockgate_harness::arguments::{Brokers, ErrorCount, PartitionIndex, Partitions};
use lockgate_harness::batch::Batch;
use lockgate_harness::broker::{Options, binary};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::operator::Operator;
use lockgate_harness::program::workspace;
use lockgate_harness::requests::produce;
use lockgate_harness::sshd::Sshd;
use lockgate_harness::terraform::{RunningCommand, Terraform};
use lockgate_harness::{step, until};

/// The id in the examples of an import.
const FIRST: &str = "4f1c09be77d2";
const TIMEOUT: Duration = Duration::from_secs(300);
const REASON: &str = "`default_partitions` must be from 1";

/// A module with the same dependencies and the same lifecycle of packages as the modules for the clouds.
const MODULE: &str = r#"
variable "url" {}
variable "revision" {}

resource "terraform_data" "package" {
  for_each = toset([var.revision])

  lifecycle {
    create_before_destroy = true
  }
}

resource "terraform_data" "group" {
  input = terraform_data.package[var.revision].id
}

output "cluster_url" {
  value      = var.url
  depends_on = [terraform_data.group]
}

output "protection" {
  value = "off"
}

output "rollout" {
  value      = { revision = var.revision, version = "VERSION", brokers = 2 }
  depends_on = [terraform_data.group, terraform_data.package]
}
"#;

fn with_revision(revision: &str) -> Options {
    Options { environment: vec![("LOCKGATE_REVISION", revision.to_owned())], ..Options::default() }
}

fn example(file: &str) -> Result<String> {
    Ok(std::fs::read_to_string(workspace().join("provider/examples/resources/lockgate_rollout").join(file))?)
}

fn folder(url: &str, jump_host: &Sshd) -> Result<Terraform> {
    let host = jump_host.address();
    let key = jump_host.private_key_file();
    let host_key = jump_host.host_key()?;
    let mut terraform = Terraform::new(&format!(
        r#"
variable "revision" {{}}

module "cluster" {{
  source   = "./cluster"
  url      = {url:?}
  revision = var.revision
}}

provider "lockgate" {{
  cluster = module.cluster.cluster_url
  ssh     = {{ host = {host:?}, private_key_file = {key:?}, host_key = {host_key:?} }}
}}
"#
    ))?;
    terraform.set_timeout(TIMEOUT);
    terraform.write("rollout.tf", &example("resource.tf")?)?;
    std::fs::create_dir(terraform.path().join("cluster"))?;
    terraform.write("cluster/main.tf", &MODULE.replace("VERSION", env!("CARGO_PKG_VERSION")))?;
    terraform.run(&["get"])?.succeeded()?;
    Ok(terraform)
}

/// Returns when the apply waits for the old brokers.
fn start_rollout(terraform: &mut Terraform, revision: &str) -> Result<RunningCommand> {
    terraform.set("TF_VAR_revision", revision);
    let mut apply = terraform.start(&["apply", "-auto-approve"])?;
    apply.wait_for_output("lockgate_rollout.cluster: Modifying", 1)?;
    Ok(apply)
}

fn has_packages(terraform: &Terraform, revisions: &[&str]) -> Result<()> {
    let resources = terraform.resources()?;
    let found: Vec<_> = resources.keys().filter(|address| address.contains("package")).collect();
    let is_same = found.len() == revisions.len()
        && revisions.iter().all(|revision| found.iter().any(|address| address.contains(revision)));
    ensure!(is_same, "the packages are {found:?}, not {revisions:?}");
    Ok(())
}

fn cluster_status(url: &str, arguments: &[&str]) -> Result<Output> {
    Ok(Command::new(binary("lockgate")?).args(["--cluster", url, "cluster", "status"]).args(arguments).output()?)
}

#[test]
fn rollout_fails_with_reason_and_then_rolls_back_and_succeeds() -> Result<()> {
    step("apply the first revision");
    let mut cluster = Cluster::start(Brokers(2), &with_revision(FIRST))?;
    let url = format!("file://{}", cluster.bucket().display());
    let jump_host = Sshd::start()?;
    let mut terraform = folder(&url, &jump_host)?;
    terraform.set("TF_VAR_revision", FIRST);
    terraform.write("omitted.tf", "resource \"lockgate_rollout\" \"omitted\" {}")?;
    terraform.run(&["validate"])?.refused(ErrorCount(1), "\"protection\" is required")?;
    terraform.remove("omitted.tf")?;
    terraform.apply()?;
    ensure!(!jump_host.tunnels().is_empty(), "the jump host was not used");
    Operator::of(&cluster.brokers[0])?.create_topic("orders", Partitions(1), &[])?;

    step("roll out a broken revision");
    let apply = start_rollout(&mut terraform, "broken")?;
    cluster.launch_another(&Options { top: vec!["default_partitions = 0".to_owned()], ..with_revision("broken") })?;
    apply.wait()?.refused(ErrorCount(1), REASON)?;
    has_packages(&terraform, &[FIRST, "broken"])?;
    until(TIMEOUT, "an old broker takes a record", || {
        let record = || Batch::of(["served"]).encode().freeze();
        (0..2)
            .find_map(|number| produce(&mut cluster.connect(number).ok()?, "orders", PartitionIndex(0), record()).ok())
    })?;

    let retry = terraform.run(&["apply", "-auto-approve"])?;
    retry.includes("Plan: 0 to add, 1 to change, 1 to destroy.")?;
    retry.refused(ErrorCount(1), REASON)?;
    has_packages(&terraform, &[FIRST, "broken"])?;
    let output = cluster_status(&url, &["--wait-revision", "broken"])?;
    ensure!(output.status.code() == Some(1) && String::from_utf8_lossy(&output.stderr).contains(REASON), "{output:?}");

    step("roll back");
    terraform.set("TF_VAR_revision", FIRST);
    terraform.apply()?.includes(r#""incomplete" -> "complete""#)?;
    has_packages(&terraform, &[FIRST])?;

    step("import with the examples");
    let forget = ["state", "rm", "lockgate_rollout.cluster"];
    terraform.run(&forget)?.succeeded()?;
    terraform.write("import.sh", &example("import.sh")?)?;
    terraform.script("import.sh")?.succeeded()?;
    terraform.run(&forget)?.succeeded()?;
    terraform.write("import.tf", &example("import-by-string-id.tf")?)?;
    terraform.apply()?.includes("1 imported, 0 added")?;
    terraform.remove("import.tf")?;

    step("roll out a working revision");
    let apply = start_rollout(&mut terraform, "second")?;
    for old in 0..2 {
        cluster.join(&with_revision("second"))?;
        let text = apply.text()?;
        ensure!(!text.contains("lockgate_rollout.cluster: Modifications complete"), "an old broker runs:\n{text}");
        cluster.brokers[old].stop()?;
    }
    apply.wait()?.succeeded()?;
    has_packages(&terraform, &["second"])?;
    terraform.plans_nothing()?;

    let output = cluster_status(&url, &["--wait-version", env!("CARGO_PKG_VERSION"), "--brokers", "2"])?;
    let table = String::from_utf8_lossy(&output.stdout);
    ensure!(output.status.success() && table.matches(" second\n").count() == 2, "{output:?}");
    let output = cluster_status(&url, &["--wait-version", "0.0.1", "--timeout", "0"])?;
    ensure!(String::from_utf8_lossy(&output.stderr).contains("do not run version 0.0.1"), "{output:?}");

    step("plan and destroy without brokers");
    cluster.brokers.clear();
    terraform.run(&["plan", "-detailed-exitcode"])?.succeeded()?.includes("versions were not refreshed")?;
    terraform.run(&["destroy", "-auto-approve"])?.succeeded()?.includes("3 destroyed")
}
