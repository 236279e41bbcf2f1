//! Changes of passwords with the command line, as in docs/passwords.md.

use std::path::Path;
use std::process::{Child, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use kafka_protocol::messages::AlterUserScramCredentialsRequest;
use kafka_protocol::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use lockgate_harness::arguments::{ApiVersion, Brokers, PartitionIndex};
use lockgate_harness::broker::{Broker, Options, free_ports};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::console::{LinkSession, ask};
use lockgate_harness::guide::{Guide, Prompt};
use lockgate_harness::kcat::Kcat;
use lockgate_harness::operator::admin_login;
use lockgate_harness::scram::salted_password;
use lockgate_harness::wire::{Connection, Login, check, tls_config};
use lockgate_harness::{step, until};
use serde_json::json;

const TIMEOUT: Duration = Duration::from_secs(60);
const BOTH_MECHANISMS: &str = "--mechanism SCRAM-SHA-256 --mechanism SCRAM-SHA-512";

/// A prompt in which `set_password USER PASSWORD FLAGS` runs `user create`, and prints both of its streams.
fn prompt(data: &Path) -> Result<Prompt> {
    Prompt::new(format!(
        "export LOCKGATE_CLUSTER=file://{}\nset_password() {{ user=$1 password=$2; shift 2; echo $password | lockgate user create $user $* 2>&1; }}",
        data.display()
    ))
}

fn login(user: &str, password: &str) -> Login {
    Login { user: user.to_owned(), password: password.to_owned() }
}

fn log_in(broker: &Broker, user: &str, password: &str) -> Result<Connection> {
    Connection::login(broker.address(), tls_config(&broker.ca_path())?, &login(user, password))
}

fn wait_for_end(session: &mut Connection) -> Result<()> {
    until(TIMEOUT, "the session ends", || session.api_versions().err()).map(drop)
}

/// Fails unless the sessions outlast that of a user who is deleted now. An earlier change would have ended them before it.
fn ensure_alive(prompt: &Prompt, broker: &Broker, sessions: &mut [&mut Connection]) -> Result<()> {
    prompt.run("set_password marker marker --mechanism SCRAM-SHA-256")?;
    let mut marker = log_in(broker, "marker", "marker")?;
    prompt.prints("lockgate user delete marker --yes 2>&1", "These clients of \"marker\" lose their sessions")?;
    wait_for_end(&mut marker)?;

    for session in sessions {
        session.api_versions().context("a session has ended")?;
    }
    Ok(())
}

fn kcat(broker: &Broker, mechanism: &str, password: &str) -> Kcat {
    Kcat::login(&broker.bootstrap(), &broker.ca_path(), "billing", password)
        .with(&format!("sasl.mechanism={mechanism}"))
}

/// A kcat that reads until it is dropped, or until its login fails.
struct Consumer(Child);

impl Consumer {
    fn start(kcat: &Kcat, client_id: &str) -> Result<Self> {
        let mut command = kcat.with(&format!("client.id={client_id}")).command(&["-C", "-t", "orders"]);
        Ok(Self(command.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?))
    }
}

impl Drop for Consumer {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn previous_password_works_everywhere_until_it_is_removed() -> Result<()> {
    let registry_ports: [u16; 2] = free_ports();
    let cluster = Cluster::of_folder(Brokers(2), |index| Options {
        tables: vec![format!("[schema_registry]\nenabled = true\nbind = \"127.0.0.1:{}\"", registry_ports[index])],
        cluster: vec!["shards = 2".to_owned()],
        ..Options::default()
    })?;
    cluster.settled()?;
    let [first, second] = [&cluster.brokers[0], &cluster.brokers[1]];
    let prompt = prompt(&cluster.bucket())?;

    let commands = Guide::read("docs/passwords.md")?.blocks("sh");
    let [keep, list, remove] = commands.as_slice() else { anyhow::bail!("the page has three commands") };
    let registry = |password: &str| {
        let url = format!("https://localhost:{}/schemas/types", registry_ports[1]);
        let options = "--silent --noproxy '*' --output /dev/null --write-out '%{http_code}'";
        format!("curl {options} --cacert {:?} --user billing:{password} {url}", first.ca_path())
    };
    let logs = || first.log_text() + &second.log_text();

    step("start clients with the old password");
    prompt.run(&format!(
        "set_password billing old {BOTH_MECHANISMS} --iterations 8192; echo new >new.password
        lockgate topic create orders --partitions 1; lockgate acl create -p User:billing -t orders -o Read -o Write"
    ))?;
    let _old_consumer = Consumer::start(&kcat(first, "SCRAM-SHA-512", "old"), "old-app")?;
    let mut old_sessions = [log_in(first, "billing", "old")?, log_in(second, "billing", "old")?];
    let mut renewed_session = log_in(second, "billing", "old")?;
    let old_console = LinkSession::open(&ask(&mut old_sessions[0], &json!("LoginLink"))?)?;
    prompt.until("lockgate client list --principal billing", "old-app")?;
    prompt.prints("set_password billing new --dry-run", "\"old-app\" at ")?;

    let mut console = Connection::login(first.address(), tls_config(&first.ca_path())?, &admin_login(first)?)?;
    for kind in ["set-password", "delete-user"] {
        let fields = json!({"kind": kind, "user": "billing", "preview": "1"});
        let preview = ask(&mut console, &json!({"Page": {"is_post": false, "path": "change", "fields": fields}}))?;
        ensure!(preview.to_string().contains("old-app"), "{preview}");
    }

    step("set the new password, twice");
    let output = prompt.run(&format!("exec 2>&1; set +x\n{keep}\n{keep}"))?;
    ensure!(
        output.contains("stays valid") && output.contains("the same as before") && !output.contains("warning"),
        "{output}"
    );
    prompt.prints("lockgate user list", "billing SCRAM-SHA-512 8192 valid")?;

    for password in ["old", "new"] {
        for mechanism in ["SCRAM-SHA-256", "SCRAM-SHA-512", "PLAIN"] {
            let client = kcat(second, mechanism, password).with(&format!("client.id={password}-job"));
            client.produce("orders", PartitionIndex(0), "none", "record\n")?;
        }
    }
    for password in ["new", "old"] {
        prompt.until(&registry(password), "200")?;
    }

    let _new_consumer = Consumer::start(&kcat(first, "PLAIN", "new"), "new-app")?;
    let mut new_session = log_in(first, "billing", "new")?;
    let new_console = LinkSession::open(&ask(&mut new_session, &json!("LoginLink"))?)?;
    renewed_session.authenticate(&login("billing", "new"))?;
    ensure_alive(&prompt, first, &mut old_sessions.each_mut())?;
    ensure!(old_console.status()? == "200");
    ensure!(
        !logs().lines().any(|line| line.contains("authentication failed") && line.contains("billing")),
        "{}",
        logs()
    );

    step("see who uses the previous password");
    prompt.until("lockgate client list --principal billing", "new-app")?;
    let users = prompt.run(list)?;
    for client in ["old-app", "old-job", "(schema registry)"] {
        ensure!(users.contains(client), "{client} is missing:\n{users}");
    }
    ensure!(!users.contains("new-"), "{users}");
    prompt.prints(&registry("new"), "200")?;
    ensure!(!prompt.run(list)?.contains("registry"), "the client has changed to the new password");

    step("remove it");
    let output = prompt.prints(&format!("exec 2>&1\n{remove}"), "\"old-app\" at ")?;
    ensure!(!output.contains("new-"), "{output}");
    for session in &mut old_sessions {
        wait_for_end(session)?;
    }
    ensure_alive(&prompt, second, &mut [&mut new_session, &mut renewed_session])?;
    ensure!(old_console.status()? == "401" && new_console.status()? == "200");
    ensure!(log_in(second, "billing", "old").is_err());
    prompt.prints(&registry("old"), "401")?;
    prompt.prints(&registry("new"), "200")?;
    prompt.prints(&format!("exec 2>&1\n{remove}"), "billing has no previous password")?;
    for entry in ["ComparePasswords", "SetCredentialsKeepingPrevious", "RemovePreviousPassword", "password=previous"] {
        ensure!(logs().replace('"', "").contains(entry), "the audit log lacks {entry}");
    }
    Ok(())
}

#[test]
fn only_another_password_ends_sessions() -> Result<()> {
    let broker = Broker::start(&Options::default())?;
    let prompt = prompt(broker.data())?;
    prompt.run(&format!("set_password billing first {BOTH_MECHANISMS}"))?;
    let mut first_session = log_in(&broker, "billing", "first")?;

    step("set the same password, also with other iterations");
    for flags in ["", "--iterations 8192", "--keep-previous-password"] {
        let output = prompt.prints(&format!("set_password billing first {flags}"), "the same as before")?;
        ensure!(!output.contains("warning"), "{output}");
    }

    step("go back to the previous password");
    prompt
        .fails("set_password billing second --keep-previous-password --iterations 4096", "iterations cannot change")?;
    prompt.run("set_password billing second --keep-previous-password")?;
    let mut second_session = log_in(&broker, "billing", "second")?;
    prompt.prints("set_password billing first", "(1 connection)")?;
    wait_for_end(&mut second_session)?;
    ensure_alive(&prompt, &broker, &mut [&mut first_session])?;

    step("replace the password of all mechanisms");
    prompt.prints("set_password billing third", "lose their sessions")?;
    wait_for_end(&mut first_session)?;
    ensure!(log_in(&broker, "billing", "first").is_err());

    step("set the same password with a new salt, as Kafka's tools do");
    let mut third_session = log_in(&broker, "billing", "third")?;
    let salt = b"a salt that the tool has chosen";
    let upsertion = ScramCredentialUpsertion::default()
        .with_name("billing".into())
        .with_mechanism(1)
        .with_iterations(4096)
        .with_salt(salt.to_vec().into())
        .with_salted_password(salted_password("third", salt, 4096.try_into()?).to_vec().into());
    let mut tool = Connection::login(broker.address(), tls_config(&broker.ca_path())?, &admin_login(&broker)?)?;
    let response =
        tool.call(&AlterUserScramCredentialsRequest::default().with_upsertions(vec![upsertion]), ApiVersion(0))?;
    check(response.results[0].error_code, "the change")?;
    wait_for_end(&mut third_session)?;
    log_in(&broker, "billing", "third").map(drop)
}

#[test]
fn describe_on_the_cluster_allows_comparing_a_password_but_no_change() -> Result<()> {
    let broker = Broker::start(&Options::default())?;
    let mut prompt = prompt(broker.data())?;
    prompt.run(
        "set_password billing old; set_password billing new --keep-previous-password
        set_password reader secret; set_password nobody secret; lockgate acl create -p User:reader --cluster-resource -o Describe",
    )?;
    prompt.setup += &format!(
        "\nunset LOCKGATE_CLUSTER; export LOCKGATE_BOOTSTRAP_SERVERS={} LOCKGATE_TLS_CA_FILE={:?}
        export LOCKGATE_SASL_USERNAME=reader LOCKGATE_SASL_PASSWORD=secret",
        broker.bootstrap(),
        broker.ca_path()
    );

    prompt.prints("set_password billing new --dry-run --json", "\"same\"")?;
    prompt.prints("set_password billing old --dry-run --json", "\"changed\"")?;
    for command in [
        "set_password billing other --keep-previous-password",
        "lockgate user delete billing --previous-password --yes",
        "LOCKGATE_SASL_USERNAME=nobody set_password billing new --dry-run",
    ] {
        prompt.fails(command, "CLUSTER_AUTHORIZATION_FAILED")?;
    }
    Ok(())
}

#[test]
#[ignore = "waits for two rounds of a mirror: make test-upgrade"]
fn backups_and_mirrors_have_the_previous_password() -> Result<()> {
    let options = |_| Options { cluster: vec!["shards = 1".to_owned()], ..Options::default() };
    let source = Cluster::of_folder(Brokers(1), options)?;
    source.settled()?;
    let at_source = prompt(&source.bucket())?;
    at_source.run("set_password billing old --mechanism SCRAM-SHA-256")?;

    step("follow the change with a mirror");
    let copy = Broker::start(&Options::default())?;
    let at_copy = prompt(copy.data())?;
    at_copy.run(&format!(
        "lockgate mirror create users --from file://{} --topic 'none*' --users",
        source.bucket().display()
    ))?;
    at_copy.until("lockgate user list", "billing")?;
    let mut old_session = log_in(&copy, "billing", "old")?;
    at_source.run("set_password billing new --keep-previous-password; lockgate backup create")?;
    at_copy.until("lockgate user list", "valid")?;
    let mut new_session = log_in(&copy, "billing", "new")?;
    ensure_alive(&at_copy, &copy, &mut [&mut old_session])?;

    step("follow the removal");
    at_source.run("lockgate user delete billing --previous-password --yes")?;
    wait_for_end(&mut old_session)?;
    ensure_alive(&at_copy, &copy, &mut [&mut new_session])?;

    step("restore the backup");
    let folder = tempfile::tempdir()?;
    at_source.run(&format!("lockgate backup restore --to file://{}/bucket", folder.path().display()))?;
    let restored = Cluster::in_folder(folder, Brokers(1), options)?;
    restored.settled()?;
    log_in(&restored.brokers[0], "billing", "old")?;
    log_in(&restored.brokers[0], "billing", "new").map(drop)
}

#[test]
#[ignore = "needs the release before: make test-upgrade"]
fn previous_password_waits_for_the_end_of_an_upgrade() -> Result<()> {
    let previous = std::env::var("LOCKGATE_BASELINE").context("LOCKGATE_BASELINE must name the release before")?;
    let previous = Path::new(&previous).canonicalize()?.display().to_string();
    let options = || Options { cluster: vec!["shards = 2".to_owned()], ..Options::default() };
    let mut cluster = Cluster::of_folder(Brokers(1), |_| Options { program: Some(previous.clone()), ..options() })?;
    cluster.settled()?;
    let prompt = prompt(&cluster.bucket())?;
    prompt.run("set_password billing first --mechanism SCRAM-SHA-256")?;
    cluster.join(&options())?;
    cluster.settled()?;

    step("change the password through a broker of each release");
    let admin = admin_login(&cluster.brokers[0])?;
    for (broker, password) in cluster.brokers.iter().zip(["second", "third"]) {
        let connection = format!(
            "unset LOCKGATE_CLUSTER; export LOCKGATE_BOOTSTRAP_SERVERS={} LOCKGATE_TLS_CA_FILE={:?}
            export LOCKGATE_SASL_USERNAME=admin LOCKGATE_SASL_PASSWORD={:?}",
            broker.bootstrap(),
            broker.ca_path(),
            admin.password
        );
        let set = format!("{connection}\nset_password billing {password}");
        prompt.fails(&format!("{set} --keep-previous-password"), "cannot keep a previous password")?;
        prompt.run(&format!("{set}; lockgate client list"))?;
        for broker in &cluster.brokers {
            log_in(broker, "billing", password)?;
        }
    }

    step("keep the password after the upgrade");
    cluster.brokers[0].stop()?;
    cluster.brokers[0].use_program("lockgate");
    cluster.brokers[0].start_again()?;
    prompt.until("set_password billing fourth --keep-previous-password", "Set the password")?;
    for broker in &cluster.brokers {
        log_in(broker, "billing", "third")?;
        log_in(broker, "billing", "fourth")?;
    }
    Ok(())
}
