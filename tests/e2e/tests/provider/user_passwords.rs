//! The passwords of `lockgate_user`: what plans say about them, and their change without an outage.

use std::time::Duration;

use anyhow::{Result, ensure};
use lockgate_harness::arguments::{ErrorCount, PasswordVersion};
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::guide::Prompt;
use lockgate_harness::operator::Operator;
use lockgate_harness::terraform::Terraform;
use lockgate_harness::wire::{Connection, Login, tls_config};
use lockgate_harness::{step, until};

const CHANGES: &str = "The password of user \"alice\" changes";
const ENDS_SESSIONS: &str = "The apply ends sessions of user \"alice\"";
const KEEP: &str = "keep_previous_password = true";
const IMPORT: &str = "import {\n to = lockgate_user.alice\n id = \"alice\"\n}";

fn user(password: &str, version: impl Into<PasswordVersion>, more: &str) -> String {
    let PasswordVersion(version) = version.into();
    format!(
        r#"resource "lockgate_user" "alice" {{
          username            = "alice"
          password_wo         = "{password}"
          password_wo_version = {version}
          {more}
        }}"#
    )
}

fn log_in(broker: &Broker, password: &str) -> Result<Connection> {
    let login = Login { user: "alice".to_owned(), password: password.to_owned() };
    Connection::login(broker.address(), tls_config(&broker.ca_path())?, &login)
}

fn start() -> Result<(Broker, Terraform)> {
    let broker = Broker::start(&Options::default())?;
    let mut terraform = Terraform::new("")?;
    terraform.set("LOCKGATE_CLUSTER", &format!("file://{}", broker.data().display()));
    Ok((broker, terraform))
}

/// Which of the two warnings about passwords the plan of this configuration has.
fn warnings(terraform: &Terraform, config: &str) -> Result<Vec<&'static str>> {
    terraform.write("main.tf", config)?;
    let plan = terraform.run(&["plan"])?.succeeded()?.flat();
    Ok([CHANGES, ENDS_SESSIONS].into_iter().filter(|warning| plan.contains(warning)).collect())
}

#[test]
fn plans_name_what_a_password_ends_and_the_previous_one_stays_on_request() -> Result<()> {
    let (broker, terraform) = start()?;
    let prompt = Prompt::new(format!("export LOCKGATE_CLUSTER=file://{}", broker.data().display()))?;
    Operator::of(&broker)?.create_user("alice", "first")?;
    let mut first_session = log_in(&broker, "first")?;

    step("import");
    terraform.write("import.tf", IMPORT)?;
    assert_eq!(warnings(&terraform, &user("other", PasswordVersion(1), ""))?, [CHANGES, ENDS_SESSIONS]);
    assert_eq!(warnings(&terraform, &user("other", PasswordVersion(1), KEEP))?, [CHANGES]);
    ensure!(warnings(&terraform, &user("first", PasswordVersion(1), "iterations = 8192"))?.is_empty());
    terraform.apply()?;
    terraform.remove("import.tf")?;

    step("keep the previous password");
    terraform.write("main.tf", &user("second", PasswordVersion(2), &format!("{KEEP}\niterations = 4096")))?;
    terraform.run(&["plan"])?.refused(ErrorCount(1), "The iterations cannot change")?;
    assert_eq!(warnings(&terraform, &user("second", PasswordVersion(2), ""))?, [ENDS_SESSIONS]);
    ensure!(warnings(&terraform, &user("second", PasswordVersion(2), KEEP))?.is_empty());
    terraform.apply()?;
    terraform.plans_nothing()?;
    let mut second_session = log_in(&broker, "second")?;
    log_in(&broker, "first")?;

    step("refuse to create the user with its previous password");
    let mut other = Terraform::new(&user("first", PasswordVersion(1), ""))?;
    other.set("LOCKGATE_CLUSTER", &format!("file://{}", broker.data().display()));
    other.run(&["apply", "-auto-approve"])?.refused(ErrorCount(1), "The user already exists")?;
    ensure!(!broker.log_text().contains("authentication failed"), "{}", broker.log_tail());
    first_session.api_versions()?;

    step("remove the previous password");
    assert_eq!(warnings(&terraform, &user("second", PasswordVersion(2), ""))?, [ENDS_SESSIONS]);
    terraform.apply()?;
    until(Duration::from_secs(30), "the session ends", || first_session.api_versions().err())?;
    ensure!(log_in(&broker, "first").is_err());
    second_session.api_versions()?;

    step("show and remove one that was kept by hand");
    prompt.run(
        "for password in third second; do echo $password | lockgate user create alice --keep-previous-password; done",
    )?;
    terraform.plans("0 to add, 1 to change, 0 to destroy")?.includes("keep_previous_password = true -> null")?;
    terraform.apply()?;
    ensure!(log_in(&broker, "third").is_err());

    step("delete the user");
    assert_eq!(warnings(&terraform, "")?, [ENDS_SESSIONS]);
    Ok(())
}

#[test]
fn passwords_of_many_users_are_compared_in_shared_requests() -> Result<()> {
    const USERS: usize = 60;
    let (broker, terraform) = start()?;
    let users = |version: u32, more: &str| {
        user(&format!("version {version}"), version, &format!("count = {USERS}\niterations = 4096\n{more}"))
            .replace("= \"alice\"", "= \"user-${count.index}\"")
    };
    for config in [users(1, ""), users(2, KEEP), users(2, "")] {
        terraform.write("main.tf", &config)?;
        terraform.apply()?;
    }

    let log = broker.log_text();
    for operation in ["SetCredentialsKeepingPrevious", "RemovePreviousPassword"] {
        assert_eq!(log.matches(operation).count(), USERS, "{operation}");
    }
    let comparisons = log.matches("ComparePasswords").count();
    ensure!((1..=USERS / 2).contains(&comparisons), "{comparisons} requests");
    Ok(())
}
