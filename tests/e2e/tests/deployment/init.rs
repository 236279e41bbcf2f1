//! `lockgate init`: the address for alerts, modules from a Git repository, a committed provider, and Packer's projects.

use std::collections::BTreeSet;
use std::net::TcpListener;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Result, ensure};
use lockgate_harness::broker::{binary, free_ports};
use lockgate_harness::command::Process;
use lockgate_harness::guide::{Guide, Prompt};
use lockgate_harness::http::Request;
use lockgate_harness::program::{installed, workspace};
use lockgate_harness::until;

const TIMEOUT: Duration = Duration::from_secs(120);
const QUESTION: &str = "(leave empty to send no notifications):";
const NO_RECEIVER_WARNING: &str =
    "alerts are not sent anywhere, because no receiver is set. Set `monitoring` in terraform.tfvars";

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

    prompt.prints("echo | terminal azure --output declined", NO_RECEIVER_WARNING)?;
    let scripted = prompt
        .prints("echo a@example.com | lockgate init gcp --package p.deb -o scripted 2>&1", NO_RECEIVER_WARNING)?;
    ensure!(!scripted.contains(QUESTION), "{scripted}");
    prompt.run("test ! -e declined/terraform.tfvars; test ! -e scripted/terraform.tfvars")?;
    Ok(())
}

#[test]
fn terraform_clones_the_modules_of_the_programs_version() -> Result<()> {
    let prompt = prompt()?;
    let modules = workspace().join("terraform/modules");
    prompt.run(&format!(
        r#"mkdir -p repository/terraform && cp -r {modules:?} repository/terraform && cd repository
        commit() {{ git add --all && git -c user.name=test -c user.email=test@example.com commit --quiet --message "$1"; }}
        git init --quiet && commit release && git tag v{version}
        git rm -r --quiet terraform/modules/presets && commit later"#,
        version = env!("CARGO_PKG_VERSION"),
    ))?;

    // Git is set to convert line ends, which would change the machines' user data.
    let get =
        "CHECKPOINT_DISABLE=1 GIT_CONFIG_COUNT=1 GIT_CONFIG_KEY_0=core.autocrlf GIT_CONFIG_VALUE_0=true terraform get";
    for cloud in ["aws", "azure", "gcp"] {
        prompt.run(&format!(
            r#"lockgate init {cloud} --package p.deb --output {cloud} --modules-url "file://$PWD/repository"
            cd {cloud} && test ! -e modules && {get}
            diff -r {modules:?} .terraform/modules/cluster/terraform/modules"#
        ))?;
    }

    let with_token =
        "lockgate init aws --package p.deb -o other --modules-url https://t0ken@example.com/a 2>&1 || true";
    ensure!(!prompt.prints(with_token, "must not contain credentials")?.contains("t0ken"));
    Ok(())
}

/// A worker of HCP Terraform has only the committed files. Scripts that start the provider stand in for a release.
#[test]
fn committed_provider_runs_in_a_clone() -> Result<()> {
    let prompt = Prompt::new(format!("v={}; export HOME=$PWD CHECKPOINT_DISABLE=1", env!("CARGO_PKG_VERSION")))?;
    let provider = binary("terraform-provider-lockgate")?;
    let platform = if cfg!(target_arch = "aarch64") { "linux_arm64" } else { "linux_amd64" };
    prompt.run(&format!(
        r#"mkdir release kafka && cd release
        printf '#!/bin/sh\nexec lockgate "$@"\n' >lockgate_${{v}}_{platform}
        printf '#!/bin/sh\nexec {provider:?}\n' >lockgate_${{v}}_{platform}_static
        sha256sum -- * >../sums && mv ../sums lockgate_${{v}}_SHA256SUMS
        cd ../kafka && git init --quiet && echo terraform.d/ >.gitignore
        cp {example:?} . && git add --all"#,
        example = workspace().join("provider/examples/provider/provider.tf"),
    ))?;

    let page = Guide::read("docs/pipelines.md")?;
    for heading in ["## Prepare a folder", "## HCP Terraform"] {
        let commands =
            page.section(heading)?.block("sh")?.replace("/opt/lockgate", "../release").replace("linux_amd64", platform);
        prompt.run(&format!("cd kafka\n{commands}"))?;
    }

    prompt.prints(
        "git -C kafka -c user.name=test -c user.email=test@example.com commit --quiet --message provider
        git clone --quiet kafka worker && cd worker
        terraform init -lockfile=readonly -plugin-dir terraform.d/plugins && terraform validate",
        "The configuration is valid",
    )?;
    Ok(())
}

#[test]
fn packer_project_for_one_cloud_has_one_plugin_and_takes_the_manuals_variables() -> Result<()> {
    let prompt = prompt()?;
    let variables = Guide::read("packer/README.md")?.section("## Name, extend and share the image")?.block("hcl")?;
    std::fs::write(prompt.folder.path().join("company.pkrvars.hcl"), variables)?;

    let ansible = installed("ansible/bin")?;
    let validate = |builder: &str, options: &str| {
        format!(
            r#"PATH={ansible:?}:$PATH CHECKPOINT_DISABLE=1 PROJECT=$PWD/{builder} {script:?} "$PWD/{builder}-checked" {options}"#,
            script = workspace().join("packer/validate"),
        )
    };

    for (builder, plugin) in [("aws", "amazon"), ("azure", "azure"), ("gcp", "googlecompute")] {
        prompt.run(&format!(
            "lockgate init packer --builder {builder} --package p.deb -o {builder}; echo true >{builder}/company.sh"
        ))?;
        let plugins =
            prompt.run(&format!("grep -ho 'github.com/hashicorp/[a-z]*' {builder}/*.pkr.hcl | cut -d / -f 3"))?;
        assert_eq!(BTreeSet::from_iter(plugins.lines()), BTreeSet::from(["ansible", plugin]));
        prompt.run(&validate(builder, "-var-file=../company.pkrvars.hcl"))?;
    }

    // Each error comes from the plugin that has got the value, or says what the value lacks.
    prompt.fails(
        &validate("aws", r#"-var 'aws_accounts=["210987654321"]'"#),
        "Cannot share AMI encrypted with default KMS key",
    )?;
    prompt.fails(
        &validate("aws", r#"-var-file=../company.pkrvars.hcl -var 'aws_copies={us-east-1=""}'"#),
        "Cannot share AMI",
    )?;
    prompt.fails(
        &validate("azure", r#"-var 'azure_copies=["northeurope"]'"#),
        "azure_copies needs azure_gallery_image_id",
    )?;
    prompt.fails(&validate("gcp", "-var image_name=Not_Valid"), "Invalid image name")?;
    prompt.fails(&validate("gcp", "-var script=missing.sh"), "missing.sh")?;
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

#[test]
fn update_and_restore_refuse_options_that_differ_from_the_project() -> Result<()> {
    let mut prompt = prompt()?;
    prompt.setup += "\ninit() { lockgate init --package p.deb \"$@\" 2>&1 || echo \"status $?\"; }";
    let options = "--name orders --region eu-west-1 --network vpc-1 --subnet a,b";
    prompt.prints(&format!("init aws -o aws {options}"), "Wrote")?;

    for (action, success) in [("--update", "Updated"), ("--restore", "Restored")] {
        prompt.prints(&format!("init aws -o aws {action} {options}"), success)?;
        prompt.prints(&format!("init aws -o aws {action}"), success)?;
        for other in [
            "--region us-east-1",
            "--name other",
            "--name events",
            "--network vpc-2 --subnet a,b",
            "--network vpc-1 --subnet a",
        ] {
            prompt.prints(&format!("init aws -o aws {action} {other}"), "differs from the project's")?;
        }
    }
    prompt.prints("init azure -o aws --restore", "is a project for aws, not azure")?;

    prompt.prints("init ansible -o hosts --name orders; init ansible -o hosts --name orders --update", "Updated")?;
    prompt.prints("init ansible -o hosts --name events --update", "--name differs")?;

    prompt.prints("init packer -o image; init packer -o image --update", "Updated")?;
    prompt.prints("init packer -o image --name events --update", "--name applies only")?;
    prompt.prints("init gcp -o gcp --network a --subnet b", "Wrote")?;
    prompt.prints("init gcp -o gcp --network other --subnet b --update", "--network has no effect")?;
    Ok(())
}
