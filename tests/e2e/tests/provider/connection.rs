//! Connections to the cluster: with settings that are unknown until apply, with a broker that starts late, and without
//! a broker.

use anyhow::{Result, ensure};
use lockgate_harness::arguments::ErrorCount;
use lockgate_harness::broker::{Broker, Options, free_ports};
use lockgate_harness::operator::Operator;
use lockgate_harness::step;
use lockgate_harness::terraform::Terraform;

use super::{PASSWORD, block, with};

#[test]
fn topics_are_created_in_apply_that_creates_their_cluster() -> Result<()> {
    let broker = Broker::start(&Options::default())?;
    let config = format!(
        r#"
resource "terraform_data" "cluster" {{
  input = "file://{}"
}}

provider "lockgate" {{
  cluster = terraform_data.cluster.output
}}

resource "lockgate_topic" "t" {{
  name = "t"
}}

data "lockgate_cluster" "this" {{
  depends_on = [terraform_data.cluster]
}}
"#,
        broker.data().display()
    );
    let terraform = Terraform::new(&config)?;
    terraform.apply()?.includes("2 added")?;
    terraform.plans_nothing()
}

#[test]
fn apply_waits_for_starting_cluster() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let data = folder.path().join("data");
    let config = format!(
        "provider \"lockgate\" {{\n  cluster = \"file://{}\"\n}}\n\nresource \"lockgate_topic\" \"t\" {{\n  name = \"t\"\n}}\n",
        data.display()
    );
    let terraform = Terraform::new(&config)?;

    let applying = std::thread::spawn(move || terraform.apply().map(|output| (terraform, output)));
    std::thread::sleep(std::time::Duration::from_secs(3));
    ensure!(!applying.is_finished(), "the apply did not wait");

    let _broker = Broker::start(&Options { data: Some(data), ..Options::default() })?;
    let (terraform, output) = applying.join().expect("a thread that returns its errors")?;
    output.includes("Resources: 1 added")?;
    terraform.plans_nothing()
}

#[test]
fn plan_and_apply_name_address_that_cannot_be_reached() -> Result<()> {
    let [port] = free_ports();
    let config = format!(
        r#"
provider "lockgate" {{
  bootstrap_servers = ["127.0.0.1:{port}"]
  timeouts = {{
    ready = "1s"
  }}
}}

resource "lockgate_acl" "a" {{
  count         = 3
  principal     = "User:a-${{count.index}}"
  resource_type = "Topic"
  resource_name = "t"
  operations    = ["Read"]
}}
"#
    );
    let terraform = Terraform::new(&config)?;
    let tried = format!("tried 127.0.0.1:{port} (connection refused)");
    let output = terraform.run(&["plan"])?.succeeded()?;
    output.includes(&format!("Warning: Cluster 127.0.0.1:{port} unreachable during plan"))?;
    output.includes(&tried)?;
    let output = terraform.run(&["apply", "-auto-approve"])?;
    output.refused(ErrorCount(3), "The apply waited 1s for the cluster")?;
    output.includes(&tried)
}

#[test]
fn wrong_password_is_not_called_unreachable() -> Result<()> {
    let broker = Broker::start(&Options::default())?;
    let terraform = Terraform::new(&format!(
        r#"
provider "lockgate" {{
  bootstrap_servers = ["{}"]
  tls               = {{ ca_file = "{}" }}
  sasl              = {{ username = "admin", password = "wrong " }}
}}

resource "lockgate_topic" "t" {{
  name = "t"
}}
"#,
        broker.bootstrap(),
        broker.ca_path().display()
    ))?;
    let output = terraform.run(&["apply", "-auto-approve"])?;
    output.refused(ErrorCount(1), "the cluster refused the login")?;
    output.includes("sasl.password begins or ends with whitespace")?;
    ensure!(!output.flat().contains("unreachable"), "{}", output.flat());
    Ok(())
}

#[test]
fn apply_shows_progress_at_terminal() -> Result<()> {
    let [port] = free_ports();
    let config = format!(
        "provider \"lockgate\" {{\n  bootstrap_servers = [\"127.0.0.1:{port}\"]\n  timeouts = {{\n    ready = \"60s\"\n  }}\n}}\n\n\
         resource \"lockgate_topic\" \"t\" {{\n  name = \"t\"\n}}\n"
    );
    let mut terraform = Terraform::new(&config)?;
    terraform.set("TF_IN_AUTOMATION", "");
    // Gives Terraform a terminal.
    terraform
        .write("apply.sh", "script --quiet --return --flush --command 'terraform apply -auto-approve' /dev/null\n")?;
    let mut applying = terraform.start_script("apply.sh")?;
    let waiting = format!("lockgate: waiting for 127.0.0.1:{port} (");
    // The provider prints the message at once, and again after ten seconds.
    applying.wait_for_output(&waiting, 2)?;
    ensure!(applying.text()?.contains("connection refused"), "{}", applying.text()?);
    Ok(())
}

#[test]
fn apply_shows_progress_in_ci_log() -> Result<()> {
    let [port] = free_ports();
    let config = format!(
        "provider \"lockgate\" {{\n  bootstrap_servers = [\"127.0.0.1:{port}\"]\n  timeouts = {{\n    ready = \"2s\"\n  }}\n}}\n\n\
         resource \"lockgate_topic\" \"t\" {{\n  name = \"t\"\n}}\n"
    );
    let terraform = Terraform::new(&config)?;
    let is_progress = |line: &str| {
        line.starts_with(&format!("lockgate: waiting for 127.0.0.1:{port} (")) && line.contains("connection refused")
    };
    terraform.write("apply.sh", "terraform apply -auto-approve | cat\n")?;
    let output = terraform.script("apply.sh")?;
    ensure!(output.text.lines().any(is_progress), "{}", output.text);

    let output = terraform.run(&["apply", "-auto-approve", "-json"])?;
    let messages: Vec<serde_json::Value> = output.text.lines().map(serde_json::from_str).collect::<Result<_, _>>()?;
    ensure!(messages.iter().filter_map(|message| message["@message"].as_str()).any(is_progress), "{}", output.text);
    Ok(())
}

#[test]
fn wrong_password_is_reported_once_for_all_resources() -> Result<()> {
    let broker = Broker::start(&Options::default())?;
    let topics = r#"
resource "lockgate_topic" "t" {
  count = 5
  name  = "t-${count.index}"
}

data "lockgate_cluster" "this" {}
"#;
    let terraform = Terraform::new(&with(&block(&broker), topics))?;
    terraform.apply()?;
    let wrong = format!(
        "provider \"lockgate\" {{\n  bootstrap_servers = [{:?}]\n  tls = {{\n    ca_file = {:?}\n  }}\n  sasl = {{\n    \
         username = \"terraform\"\n    password = \"wrong\"\n  }}\n}}\n",
        broker.bootstrap(),
        broker.ca_path()
    );
    terraform.write("main.tf", &with(&wrong, topics))?;
    let output = terraform.run(&["plan"])?;
    let causes = output.flat().matches("refused to authenticate the user \"terraform\"").count();
    ensure!(output.code == 1 && causes == 1, "the cause is reported {causes} times\n{}", output.text);
    ensure!(!output.text.contains("\"wrong\""), "the password is shown");
    Ok(())
}

/// Each error is one sentence and reported once for all resources.
#[test]
fn connection_errors_are_reported_once() -> Result<()> {
    let mut broker = Broker::start(&Options::default())?;
    let operator = Operator::of(&broker)?;
    operator.create_user("nobody", PASSWORD)?;
    let topics = "resource \"lockgate_topic\" \"t\" {\n  count = 5\n  name  = \"t-${count.index}\"\n}\n";
    let terraform = Terraform::new(&with(&block(&broker), topics))?;
    terraform.apply()?;

    let stranger = tempfile::tempdir()?;
    let stranger = stranger.path().join("ca.pem");
    let mut authority = rcgen::CertificateParams::new(Vec::new())?;
    authority.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    std::fs::write(&stranger, authority.self_signed(&rcgen::KeyPair::generate()?)?.pem())?;
    let server = broker.bootstrap();
    let ca = broker.ca_path();
    let servers = |ca: &std::path::Path| {
        format!(
            "provider \"lockgate\" {{\n  bootstrap_servers = [{server:?}]\n  tls = {{\n    ca_file = {ca:?}\n  }}\n  sasl = \
             {{\n    username = \"nobody\"\n    password = {PASSWORD:?}\n  }}\n}}\n"
        )
    };

    step("trust another authority");
    terraform.write("main.tf", &with(&servers(&stranger), topics))?;
    fails_with_one_error(&terraform, "certificate")?;

    step("stop the broker");
    broker.stop()?;
    terraform.write("main.tf", &with(&servers(&ca), topics))?;
    fails_with_one_error(&terraform, "refused")?;
    terraform.run(&["destroy", "-auto-approve"])?.refused(ErrorCount(1), "terraform state rm")?;

    step("log in without rights");
    broker.start_again()?;
    fails_with_one_error(&terraform, "TOPIC_AUTHORIZATION_FAILED")
}

fn fails_with_one_error(terraform: &Terraform, word: &str) -> Result<()> {
    let output = terraform.run(&["plan"])?;
    let errors = output.text.matches("Error: ").count();
    ensure!(output.code == 1 && errors == 1, "{errors} errors\n{}", output.text);
    ensure!(output.flat().contains(word), "output lacks {word:?}\n{}", output.text);
    Ok(())
}
