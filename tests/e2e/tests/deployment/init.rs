//! The address for alerts of `lockgate init`.

use std::net::TcpListener;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Result, ensure};
use lockgate_harness::broker::free_ports;
use lockgate_harness::command::Process;
use lockgate_harness::guide::Prompt;
use lockgate_harness::http::Request;
use lockgate_harness::program::installed;
use lockgate_harness::until;

const TIMEOUT: Duration = Duration::from_secs(120);
const QUESTION: &str = "(leave empty to send no notifications):";
const SILENT: &str = "alerts are not sent anywhere, because no receiver is set. Set `monitoring` in terraform.tfvars";

/// `terminal …` runs `lockgate init` on a terminal. An empty package saves the time of packing the program.
fn prompt() -> Result<Prompt> {
    let prompt = Prompt::new(r#"terminal() { script -qec "lockgate init --package p.deb $*" /dev/null; }"#.to_owned())?;
    prompt.run(
        "mkdir -p p/DEBIAN
        printf 'Package: lockgate\\nVersion: 1.0.0\\nArchitecture: amd64\\nMaintainer: a\\nDescription: a\\n' >p/DEBIAN/control
        dpkg-deb --build p p.deb",
    )?;
    Ok(prompt)
}

#[test]
fn only_a_person_is_asked_for_an_address() -> Result<()> {
    let prompt = prompt()?;

    let asked = prompt.prints("printf 'ops\\nops@example.com\\n' | terminal aws --output asked", QUESTION)?;
    ensure!(asked.contains("must be one email address") && asked.contains("confirmed it"), "{asked}");
    prompt.prints("cat asked/terraform.tfvars", r#"monitoring = { email = "ops@example.com" }"#)?;

    let updated = prompt.prints("terminal aws --output asked --update </dev/null", "Updated")?;
    ensure!(!updated.contains("notify"), "{updated}");

    prompt.prints("echo | terminal azure --output declined", SILENT)?;
    let scripted = prompt.prints("echo a@example.com | lockgate init gcp --package p.deb -o scripted 2>&1", SILENT)?;
    ensure!(!scripted.contains(QUESTION), "{scripted}");
    prompt.run("test ! -e declined/terraform.tfvars; test ! -e scripted/terraform.tfvars")?;
    Ok(())
}

#[test]
#[ignore = "needs Ansible and Alertmanager: make lab"]
fn critical_alert_reaches_the_webhook_of_an_ansible_project() -> Result<()> {
    let webhook = TcpListener::bind("127.0.0.1:0")?;
    webhook.set_nonblocking(true)?;
    let path = "/hook/it's?token=a%2Fb&list=[1,2]";
    let url = format!("http://{}{path}", webhook.local_addr()?);

    let prompt = prompt()?;
    let ansible = installed("ansible/bin/ansible")?;
    let python = installed("ansible/bin/python")?;
    let template = "collections/ansible_collections/lockgate/cluster/roles/monitoring/templates/alertmanager.yml.j2";
    prompt.run(&format!(
        r#"lockgate init ansible --package p.deb --output events --alerts "{url}"
        cd events
        export ANSIBLE_HOME=$PWD/home ANSIBLE_PYTHON_INTERPRETER={python:?}
        {ansible:?} watch -e ansible_connection=local -e ansible_host=127.0.0.1 -e ansible_user=$(id -un) \
            -m template -a "src={template} dest=../alertmanager.yml""#
    ))?;

    let [port] = free_ports();
    let mut alertmanager = Command::new("prometheus-alertmanager");
    alertmanager
        .args(["--config.file=alertmanager.yml", "--storage.path=alerts", "--cluster.listen-address="])
        .arg(format!("--web.listen-address=127.0.0.1:{port}"));
    let _alertmanager = Process(alertmanager.current_dir(prompt.folder.path()).stdin(Stdio::null()).spawn()?);
    let add = format!("amtool --alertmanager.url http://127.0.0.1:{port} alert add alertname=Waits severity=critical");
    prompt.until(&add, "")?;

    let (connection, _) = until(TIMEOUT, "the webhook is called", || webhook.accept().ok())?;
    connection.set_nonblocking(false)?;
    let request = Request::read(&connection)?;
    assert_eq!(request.path, path);
    ensure!(String::from_utf8(request.body)?.contains(r#""alertname":"Waits""#));
    Ok(())
}
