//! `lockgate_connector` with a worker of Apache's Kafka Connect.

use std::fs;
use std::process::{Child, Command, Stdio};

use anyhow::{Result, ensure};
use lockgate_harness::arguments::ErrorCount;
use lockgate_harness::broker::{Broker, Options, free_ports};
use lockgate_harness::guide::Prompt;
use lockgate_harness::program::{installed, workspace};
use lockgate_harness::sshd::Sshd;
use lockgate_harness::step;
use lockgate_harness::terraform::Terraform;

/// The secret is a part of the path of the connector's file, a config that Kafka Connect does not treat as secret.
const SECRET: &str = "hunter2hunter2";

struct Worker(Child);

impl Drop for Worker {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// `settings` are further lines of the worker's file, separated by spaces.
fn start_worker(prompt: &Prompt, settings: &str) -> Result<Worker> {
    prompt.run(&format!(
        r#"echo password >password && lockgate user create connect --password-file password
        lockgate acl create --principal User:connect --operation All --topic '*'
        lockgate acl create --principal User:connect --operation All --group '*'
        lockgate topic create lines
        lockgate client-config --user connect --password-file password >client
        for prefix in '' producer. consumer. admin.; do sed "s/^/$prefix/" client; done >worker
        for kind in config offset status; do echo $kind.storage.topic=$kind; done >>worker
        for part in key value; do echo $part.converter=org.apache.kafka.connect.storage.StringConverter; done >>worker
        printf '%s\n' group.id=connect {settings} plugin.discovery=service_load \
            rest.extension.classes=org.apache.kafka.connect.rest.basic.auth.extension.BasicAuthSecurityRestExtension >>worker
        echo terraform=open >logins
        echo 'KafkaConnect {{ org.apache.kafka.connect.rest.basic.auth.extension.PropertyFileLoginModule required file="logins"; }};' >jaas"#
    ))?;
    let mut java = Command::new("java");
    java.args(["-XX:TieredStopAtLevel=1", "-Djava.security.auth.login.config=jaas", "-cp"]);
    java.arg(installed("connect/kafka/libs")?.join("*"))
        .args(["org.apache.kafka.connect.cli.ConnectDistributed", "worker"]);
    Ok(Worker(java.current_dir(prompt.folder.path()).stdout(Stdio::null()).spawn()?))
}

#[test]
fn example_is_valid() -> Result<()> {
    let example = fs::read_to_string(workspace().join("provider/examples/resources/lockgate_connector/resource.tf"))?;
    Terraform::new(&example)?.run(&["validate"])?.succeeded().map(drop)
}

#[test]
fn plan_refuses_a_password_in_config_without_a_worker() -> Result<()> {
    let terraform = Terraform::new(&format!(
        r#"resource "lockgate_connector" "c" {{
          name                 = "c"
          config               = {{ "connector.class" = "Any", "database.password" = "{SECRET}" }}
          validate_during_plan = false
        }}"#
    ))?;
    let output = terraform.run(&["plan"])?;
    ensure!(!output.text.contains(SECRET), "{}", output.text);
    output.refused(ErrorCount(1), "has a secret in: database.password. Move it to secrets_wo")
}

#[test]
#[ignore = "make test-connect"]
fn connector_is_validated_run_paused_and_imported_without_showing_secrets() -> Result<()> {
    step("start the broker and the worker");
    let broker = Broker::start(&Options::default())?;
    let ssh = Sshd::start()?;
    let [port] = free_ports();
    let prompt = Prompt::new(format!(
        "export LOCKGATE_CLUSTER=file://{}
        rest() {{ to=$1; shift; curl -sf --noproxy '*' -u terraform:open \"$@\" 'http://127.0.0.1:{port}/connectors/a%20file'$to; }}",
        broker.data().display()
    ))?;
    let _worker = start_worker(&prompt, &format!("listeners=http://127.0.0.1:{port}"))?;

    let config = format!(
        r#"provider "lockgate" {{
          connect = {{ urls = ["http://127.0.0.1:{port}"], username = "terraform" }}
        }}
        variable "file" {{ ephemeral = true }}
        resource "lockgate_connector" "c" {{
          name = "a file"
          config = {{ "connector.class" = "FileStreamSource", topic = "lines", "batch.size" = 10 }}
          secrets_wo = {{ file = var.file }}
          secrets_wo_version = 1
        }}"#
    );

    let mut terraform = Terraform::new(&config)?;
    let file = prompt.folder.path().join(SECRET);
    let trace = terraform.path().join("trace");
    fs::write(&file, "one\ntwo\n")?;
    for (name, value) in
        [("LOCKGATE_CONNECT_PASSWORD", "open"), ("TF_LOG", "TRACE"), ("TF_LOG_PATH", &trace.to_string_lossy())]
    {
        terraform.set(name, value);
    }
    terraform.set("TF_VAR_file", &file.to_string_lossy());
    let change = |terraform: &Terraform, from: &str, to: &str| terraform.write("main.tf", &config.replace(from, to));
    let lines = "lockgate consume lines --from-beginning --exit-at-end --format '%v,'; echo end";

    step("create the connector");
    // The worker is still starting.
    terraform.apply()?;
    terraform.plans_nothing()?;
    prompt.until(lines, "one,two,end")?;

    step("refuse invalid configs");
    for (from, to, error) in [
        ("= 10", "= \"many\"", "batch.size: Invalid value many"),
        ("FileStreamSource", "Missing", "Failed to find any class"),
        ("username = \"terraform\"", "username = \"other\"", "the login was refused"),
    ] {
        change(&terraform, from, to)?;
        let output = terraform.run(&["plan"])?;
        ensure!(output.code == 1, "{}", output.text);
        output.includes(error)?;
    }

    step("pause the connector through SSH");
    change(&terraform, "secrets_wo_version", "paused = true\nsecrets_wo_version")?;
    terraform.set("LOCKGATE_SSH", &ssh.address());
    terraform.set("PATH", &ssh.path_with_config("")?);
    terraform.set("TF_VAR_file", "not set without a new version");
    terraform.apply()?;
    ensure!(!ssh.tunnels().is_empty(), "the SSH host was not used");
    prompt.prints("rest /status", r#""tasks":[{"id":0,"state":"PAUSED""#)?;
    prompt.prints("rest /config", SECRET)?;
    terraform.set("TF_VAR_file", &file.to_string_lossy());

    step("import the connector");
    terraform.write("main.tf", &config)?;
    terraform.imports("lockgate_connector.c", "a file")?;
    let plan = terraform.plans("0 to add, 1 to change, 0 to destroy")?;
    ensure!(!plan.text.contains(SECRET) && !terraform.state()?.contains(SECRET), "{}", plan.text);
    terraform.apply()?;

    step("correct drift");
    prompt.run(&format!(
        r#"rest /config -X PATCH --json '{{"topic": "{SECRET}", "added": "{SECRET}"}}' >/dev/null; rest /pause -X PUT"#
    ))?;
    terraform.plans("0 to add, 1 to change, 0 to destroy")?.includes(r#""topic" = "(not shown)" -> "lines""#)?;
    terraform.apply()?;
    terraform.plans_nothing()?;

    step("destroy and create again");
    terraform.run(&["destroy", "-auto-approve"])?.succeeded()?;
    fs::write(&file, "one\ntwo\nthree\n")?;
    terraform.apply()?;
    prompt.until(lines, "three")?;
    prompt.prints(&format!("({lines}) | tr , '\\n' | grep -c one"), "1")?;

    step("hide the secret in the error of a failed task");
    // A sink cannot create a file below a file.
    terraform
        .write("main.tf", &config.replace("Source\", topic", "Sink\", topics").replace("\"a file\"", "\"sink\""))?;
    terraform.set("TF_VAR_file", &file.join("below").to_string_lossy());
    let failed = terraform.run(&["apply", "-auto-approve"])?;
    failed.refused(ErrorCount(1), "Task 0 has failed: org.apache.kafka.connect.errors.ConnectException")?;
    ensure!(failed.text.contains("[hidden]") && !failed.text.contains(SECRET), "{}", failed.text);
    ensure!(
        !terraform.state()?.contains(SECRET) && !fs::read_to_string(trace)?.contains(SECRET),
        "a secret is in state or trace"
    );
    Ok(())
}

/// A sink as its JSON is posted to Connect.
const PASTED: &str = r#"{
  "name": "sink",
  "config": {"name": "sink", "connector.class": "FileStreamSink", "topics": "lines", "tasks.max": 1, "errors.log.enable": true}
}"#;

/// The worker resolves the secret `errors.retry.timeout` from a file, so it is valid only once the apply has written it there.
const SINK: &str = r#"
variable "folder" {}
variable "generation" { default = 1 }
variable "file" { default = "out" }
variable "early" { default = null }
resource "terraform_data" "database" {
  triggers_replace = var.generation
  provisioner "local-exec" { command = "echo key${var.generation}=0 >>${var.folder}/database" }
}
resource "lockgate_connector" "c" {
  name   = "sink"
  config = jsondecode(file("sink.json")).config
  secrets_wo = {
    file                   = "${var.folder}/${var.file}"
    "errors.retry.timeout" = "$${file:${var.folder}/database:key${var.generation}}"
  }
  secrets_wo_version   = var.generation
  validate_during_plan = var.early
  depends_on           = [terraform_data.database]
  lifecycle { ignore_changes = [config["tasks.max"], config["owner"]] }
}
"#;

#[test]
#[ignore = "make test-connect"]
fn connector_is_rotated_listed_and_keeps_values_that_are_not_shown() -> Result<()> {
    step("start a worker that requires client certificates");
    let broker = Broker::start(&Options::default())?;
    let [port] = free_ports();
    let prompt = Prompt::new(format!(
        "export LOCKGATE_CLUSTER=file://{}
        rest() {{ to=$1; shift; curl -sf --noproxy '*' --cacert cert --cert cert --key key -u terraform:open \"$@\" https://localhost:{port}/connectors$to; }}",
        broker.data().display()
    ))?;
    prompt.run(
        "openssl req -x509 -newkey rsa:2048 -nodes -keyout key -out cert -subj /CN=worker \
            -addext subjectAltName=DNS:localhost -addext basicConstraints=CA:FALSE
        openssl pkcs12 -export -in cert -inkey key -out store -passout pass:secret; touch database",
    )?;
    let settings = format!(
        "listeners=https://localhost:{port} listeners.https.ssl.client.auth=required \
         $(printf 'listeners.https.ssl.%s ' keystore.location=store keystore.password=secret truststore.location=store truststore.password=secret) \
         config.providers=file config.providers.file.class=org.apache.kafka.common.config.provider.FileConfigProvider"
    );
    let _worker = start_worker(&prompt, &settings)?;
    prompt.until("rest '' || true", "[]")?;
    let folder = prompt.folder.path().to_string_lossy();
    let provider = format!(
        r#"provider "lockgate" {{
          connect = {{
            urls = ["https://localhost:{port}"], username = "terraform", password = "open", ca_pem = file("{folder}/cert")
            client_cert_pem = file("{folder}/cert"), client_key_pem = file("{folder}/key")
          }}
        }}"#
    );
    let mut terraform = Terraform::new(&(provider.clone() + SINK))?;
    terraform.set("TF_VAR_folder", &folder);
    terraform.write("sink.json", PASTED)?;

    step("validate during the apply on request");
    terraform.run(&["plan"])?.refused(ErrorCount(1), "errors.retry.timeout: Invalid value")?;
    terraform.run(&["apply", "-auto-approve", "-var=early=false"])?.succeeded()?;

    step("rotate a secret together with its database");
    terraform.set("TF_VAR_generation", "2");
    terraform.apply()?.includes("The connector is validated during the apply")?;
    prompt.prints("rest /sink/config", "key2")?;
    terraform.plans_nothing()?;

    step("go back after a failed rotation");
    terraform
        .run(&["apply", "-auto-approve", "-var=generation=3", "-var=file=out/below"])?
        .refused(ErrorCount(1), "Task 0 has failed")?;
    terraform.apply()?;
    prompt.prints("rest /sink/status", r#""tasks":[{"id":0,"state":"RUNNING""#)?;
    terraform.plans_nothing()?;

    step("keep ignored keys");
    prompt.run(&format!(r#"rest /sink/config -X PATCH --json '{{"tasks.max": "2", "owner": "{SECRET}"}}'"#))?;
    terraform.write("sink.json", &PASTED.replace("true", "false"))?;
    terraform.apply()?.includes("1 changed")?;
    let values = r#"rest /sink/config | jq -j '.["tasks.max", "owner", "errors.log.enable"]'"#;
    prompt.prints(values, &format!("2{SECRET}false"))?;
    ensure!(!terraform.state()?.contains(SECRET));

    step("import by a query, and edit the generated configuration");
    let mut terraform = Terraform::new(&provider)?;
    terraform.set_program(&installed("terraform-versions/terraform/bin/terraform")?);
    terraform.write("all.tfquery.hcl", "list \"lockgate_connector\" \"all\" { provider = lockgate }")?;
    terraform.run(&["query", "-generate-config-out=imported.tf"])?.succeeded()?;
    terraform.apply()?.includes("1 imported, 0 added, 0 changed")?;
    let generated = fs::read_to_string(terraform.path().join("imported.tf"))?;
    let edited = regex::Regex::new(r#""tasks.max".*"#)?.replace(&generated, r#""tasks.max" = 3"#);
    terraform.write("imported.tf", &edited)?;
    terraform.apply()?;
    prompt.prints(values, &format!("3{SECRET}false"))?;
    terraform.plans_nothing()?;
    ensure!(!terraform.state()?.contains(SECRET));
    terraform.run(&["plan", "-replace=lockgate_connector.all_0"])?.refused(ErrorCount(1), "no value that could be kept")
}
