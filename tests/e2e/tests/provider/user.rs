//! `lockgate_user`.

use anyhow::{Result, ensure};
use lockgate_client::ErrorCode;
use lockgate_client::admin::{ScramMechanism, ScramUpsert};
use lockgate_harness::arguments::{Brokers, Iterations, PasswordVersion};
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::guide::Prompt;
use lockgate_harness::operator::Operator;
use lockgate_harness::step;
use lockgate_harness::terraform::Terraform;

use super::PASSWORD;
use super::fixture::{ProviderFixture, only};

fn config(
    mechanisms: &str,
    Iterations(iterations): Iterations,
    PasswordVersion(version): PasswordVersion<i32>,
) -> String {
    format!(
        r#"
variable "password" {{
  type      = string
  ephemeral = true
}}

resource "lockgate_user" "it" {{
  username            = "alice"
  mechanisms          = [{mechanisms}]
  iterations          = {iterations}
  password_wo         = var.password
  password_wo_version = {version}
}}
"#
    )
}

const SHA_512: &str = r#""SCRAM-SHA-512""#;

fn delete(operator: &Operator, mechanism: ScramMechanism) -> Result<()> {
    only(operator.wait(operator.admin().alter_users(Vec::new(), &[("alice", mechanism)]))?)
}

fn set(operator: &Operator, mechanism: ScramMechanism, Iterations(iterations): Iterations) -> Result<()> {
    let upsert = ScramUpsert { user: "alice".to_owned(), mechanism, iterations, password: PASSWORD.into() };
    only(operator.wait(operator.admin().alter_users(vec![upsert], &[]))?)
}

#[test]
fn user_resource_supports_create_import_update_drift_and_delete() -> Result<()> {
    step("create, update and import");
    let fixture = ProviderFixture::new()?;
    fixture.applies(&config(SHA_512, Iterations(4096), PasswordVersion(1)), "1 added, 0 changed, 0 destroyed")?;
    let second = config(r#""SCRAM-SHA-256", "SCRAM-SHA-512""#, Iterations(8192), PasswordVersion(1));
    fixture.applies(&second, "0 added, 1 changed, 0 destroyed")?;
    for id in ["alice", "alice|SCRAM-SHA-512"] {
        fixture.imports("lockgate_user.it", id)?;
        // The version is only in the configuration, so it takes one update. The second id also imports the other
        // mechanism.
        fixture.plans("0 to add, 1 to change, 0 to destroy")?;
        fixture.apply()?;
    }
    fixture.plans_nothing()?;

    step("correct drift");
    let changed = "0 to add, 1 to change, 0 to destroy";
    fixture.drifts(changed, "a mechanism gone", |o| delete(o, ScramMechanism::Sha256))?;
    fixture.drifts(changed, "other iterations", |o| set(o, ScramMechanism::Sha512, Iterations(4096)))?;
    fixture.drifts("1 to add, 0 to change, 0 to destroy", "deleted by somebody else", |operator| {
        delete(operator, ScramMechanism::Sha256)?;
        delete(operator, ScramMechanism::Sha512)
    })?;

    step("replace");
    fixture.replaces(&second, &[("\"alice\"", "\"bob\"")])?;

    step("destroy and keep other mechanisms");
    // Other mechanisms of the user are neither shown nor changed.
    fixture.applies(&config(SHA_512, Iterations(8192), PasswordVersion(1)), "0 added, 1 changed, 0 destroyed")?;
    set(&fixture.operator, ScramMechanism::Sha256, Iterations(4096))?;
    fixture.plans_nothing()?;
    fixture.destroys(1)?;
    let left = only(fixture.operator.wait(fixture.operator.admin().describe_users(Some(&["alice"])))?)?;
    ensure!(left.len() == 1 && left[0].mechanism == ScramMechanism::Sha256, "{left:?}");

    step("refuse to create an existing user");
    // An apply sends this request when it has found no such user. If another apply was faster, no mechanism may be set.
    let creations = [ScramMechanism::Sha512, ScramMechanism::Sha256].map(|mechanism| ScramUpsert {
        user: "alice".to_owned(),
        mechanism,
        iterations: 8192,
        password: "late".into(),
    });
    let operator = &fixture.operator;
    let admin = fixture.operator.admin();
    let created = operator.wait(admin.create_users(creations.into()))?;
    ensure!(
        created["alice"].as_ref().is_err_and(|error| error.code() == Some(ErrorCode::DuplicateResource)),
        "{created:?}"
    );
    ensure!(only(operator.wait(admin.describe_users(Some(&["alice"])))?)? == left);
    Ok(())
}

#[test]
fn plan_warns_of_a_password_that_a_restore_has_undone() -> Result<()> {
    const WARNING: &str = "User \"alice\" may have an old password";
    step("rotate the password after a restore point");
    let options = |_| Options { cluster: vec!["shards = 1".to_owned()], ..Options::default() };
    let original = Cluster::of_folder(Brokers(1), options)?;
    original.settled()?;
    let url = format!("file://{}", original.bucket().display());
    let prompt = Prompt::new(format!("export LOCKGATE_CLUSTER={url}"))?;
    let mut terraform = Terraform::new(&config(SHA_512, Iterations(4096), PasswordVersion(1)))?;
    let warns = |terraform: &Terraform, password: &str| -> Result<bool> {
        let plan = terraform.run(&["plan", "-detailed-exitcode", &format!("-var=password={password}")])?;
        Ok(plan.succeeded()?.text.contains(WARNING))
    };

    terraform.set("LOCKGATE_CLUSTER", &url);
    terraform.set("TF_VAR_password", "first");
    terraform.apply()?;
    prompt.run("lockgate backup create")?;
    terraform.write("main.tf", &config(SHA_512, Iterations(4096), PasswordVersion(2)))?;
    terraform.set("TF_VAR_password", "second");
    terraform.apply()?;
    ensure!(!warns(&terraform, "differs in each run")?);

    step("restore the point");
    let folder = tempfile::tempdir()?;
    let url = format!("file://{}/bucket", folder.path().display());
    prompt.run(&format!("lockgate backup restore --to {url}"))?;
    let restored = Cluster::in_folder(folder, Brokers(1), options)?;
    restored.settled()?;
    terraform.set("LOCKGATE_CLUSTER", &url);
    terraform.apply()?.includes(WARNING)?;
    ensure!(warns(&terraform, "second")? && !warns(&terraform, "first")?);

    step("set the password again");
    terraform.write("main.tf", &config(SHA_512, Iterations(4096), PasswordVersion(3)))?;
    terraform.apply()?;
    ensure!(!warns(&terraform, "differs in each run")?);
    let broker = &restored.brokers[0];
    let login = format!(
        "--bootstrap-servers {} --tls-ca-file {} --sasl-username alice",
        broker.bootstrap(),
        broker.ca_path().display()
    );
    prompt
        .prints(&format!("env -u LOCKGATE_CLUSTER LOCKGATE_SASL_PASSWORD=second lockgate {login} whoami"), "alice")
        .map(drop)
}

#[test]
fn plan_warns_when_the_provider_deletes_its_own_user() -> Result<()> {
    let broker = Broker::start(&Options::default())?;
    let users = config(SHA_512, Iterations(4096), PasswordVersion(1))
        + "resource \"lockgate_user\" \"bob\" {\n username = \"bob\"\n password = \"other\"\n}";
    let mut terraform = Terraform::new(&super::with(&super::block(&broker), &users))?;
    terraform.set("TF_VAR_password", PASSWORD);
    terraform.apply()?;
    let as_alice = format!(
        r#"provider "lockgate" {{
          bootstrap_servers = [{:?}]
          tls               = {{ ca_pem = file({:?}) }}
          sasl              = {{ username = "alice", password = {PASSWORD:?} }}
        }}"#,
        broker.bootstrap(),
        broker.ca_path()
    );
    terraform.write("main.tf", &as_alice)?;
    let plan = terraform.run(&["plan", "-refresh=false"])?.succeeded()?;
    ensure!(!plan.flat().contains("Without the user \"bob\""), "{}", plan.text);
    plan.includes("Without the user \"alice\"")
}
