//! The installation in docs/ansible.md, with the page's own commands and inventory.

use anyhow::{Context, Result, ensure};
use lockgate_harness::command::stdout_of;
use lockgate_harness::lab::{HOST, Lab};
use lockgate_harness::program::workspace;
use serde_json::{Value, json};

/// Sets up the machines `b1` to `b3` and `watch` as [`Lab::inventory`] with these variables would.
pub(super) fn install(lab: &Lab, vars: &Value) -> Result<()> {
    let page = std::fs::read_to_string(workspace().join("docs/ansible.md"))?;
    let command = |part: &str| {
        let found = page.lines().find(|line| line.starts_with("    ") && line.contains(part));
        found.with_context(|| format!("the page has no command with {part}"))
    };
    let variable = |name: &str| vars[name].as_str().map(str::to_owned).with_context(|| format!("no {name}"));
    let address = |name: &str| lab.machine(name).address.to_string();

    let inventory = page.split("```yaml\n").nth(1).and_then(|rest| rest.split("```").next());
    let mut inventory = inventory.context("the page has no inventory")?.to_owned();
    let mut examples = vec![
        ("/srv/packages/lockgate_VERSION_amd64.deb", variable("broker_package")?),
        ("s3://my-bucket/kafka", variable("broker_cluster_url")?),
        ("10.0.0.0/16", HOST.to_string()),
        ("10.0.1.20", address("watch")),
    ];
    for (name, [host, at, zone]) in [
        ("b1", ["kafka-1", "10.0.1.11", "eu-central-1a"]),
        ("b2", ["kafka-2", "10.0.2.11", "eu-central-1b"]),
        ("b3", ["kafka-3", "10.0.3.11", "eu-central-1c"]),
    ] {
        examples.extend([(host, name.to_owned()), (at, address(name)), (zone, format!("zone-{name}"))]);
    }
    for (example, value) in examples {
        ensure!(inventory.contains(example), "the page's inventory does not have {example}");
        inventory = inventory.replace(example, &value);
    }
    ensure!(!inventory.contains("10.0."), "the inventory has a machine outside the lab:\n{inventory}");

    let folder = tempfile::tempdir()?;
    let folder = folder.path();
    std::fs::write(folder.join("inventory.yml"), inventory)?;
    std::os::unix::fs::symlink(workspace().join("ansible"), folder.join("ansible"))?;
    std::fs::create_dir(folder.join("group_vars"))?;
    let own = json!({
        "ansible_user": "root",
        "ansible_ssh_private_key_file": lab.key(),
        "ansible_python_interpreter": "/usr/bin/python3",
        "broker_environment": vars["broker_environment"],
        "monitoring_receiver": vars["monitoring_receiver"],
    });
    std::fs::write(folder.join("group_vars/all.json"), own.to_string())?;
    let run = |line: &str| {
        let mut shell = lab.ansible("sh")?;
        stdout_of(
            shell.args(["-c", line]).current_dir(folder).env("ANSIBLE_COLLECTIONS_PATH", folder.join("installed")),
        )
    };
    run(command("ansible-galaxy")?)?;
    run(command(">metrics.token")?)?;
    // Later runs expect this token.
    ensure!(std::fs::read_to_string(folder.join("metrics.token"))?.trim().len() == 64, "no token was created");
    std::fs::write(folder.join("metrics.token"), variable("broker_metrics_token")? + "\n")?;
    run(command("lockgate.cluster.site")?).map(drop)
}
