//! The project of `lockgate init ansible`, used as its README says.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use lockgate_harness::broker::binary;
use lockgate_harness::command::stdout_of;
use lockgate_harness::guide::Guide;
use lockgate_harness::lab::HOST;
use lockgate_harness::lab_cluster::LabCluster;
use lockgate_harness::step;

/// Replaces the inventory's examples by the lab's values.
fn fill_in(inventory: &Path, cluster: &LabCluster) -> Result<()> {
    let address = |name: &str| cluster.lab.machine(name).address.to_string();
    let examples = [
        ("s3://my-bucket/events", cluster.url()),
        ("# broker_environment", "broker_environment".to_owned()),
        ("#   AWS_", "  AWS_".to_owned()),
        ("my-key", "test".to_owned()),
        ("192.0.2.0/24", HOST.to_string()),
        ("192.0.2.11", address("b1")),
        ("192.0.2.12", address("b2")),
        ("192.0.2.13", address("b3")),
        ("192.0.2.20", address("watch")),
    ];

    let mut text = std::fs::read_to_string(inventory)?;
    for (example, value) in examples {
        ensure!(text.contains(example), "the inventory does not have {example}");
        text = text.replace(example, &value);
    }
    ensure!(!text.contains("192.0.2."), "the inventory has a machine outside the lab:\n{text}");
    Ok(std::fs::write(inventory, text)?)
}

#[test]
#[ignore = "minutes: make lab"]
fn new_project_takes_a_first_record_after_four_commands() -> Result<()> {
    step("prepare what the README asks for");
    let machines = ["b1", "b2", "b3", "watch"];
    let Some(cluster) = LabCluster::boot(&machines)? else { return Ok(()) };
    let lab = &cluster.lab;
    for name in machines {
        lab.machine(name).run(
            "useradd --create-home --password '*' admin && cp -r .ssh ~admin && chown -R admin ~admin
            echo 'admin ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/admin",
        )?;
    }

    let home = cluster.folder.path();
    let known_hosts = format!("-o UserKnownHostsFile={}", lab.known_hosts()?.display());
    let setup =
        format!("ssh-add -q {:?}; PATH={home:?}:$PATH; ssh() {{ command ssh {known_hosts} \"$@\"; }}", lab.key());
    let run = |folder: &Path, commands: &str| {
        let commands = commands.replace("192.0.2.11", &lab.machine("b1").address.to_string());
        let mut agent = lab.ansible("ssh-agent")?;
        for variable in ["ANSIBLE_COLLECTIONS_PATH", "ANSIBLE_HOST_KEY_CHECKING", "ANSIBLE_PIPELINING"] {
            agent.env_remove(variable);
        }
        agent.env("ANSIBLE_SSH_COMMON_ARGS", &known_hosts).current_dir(folder);
        stdout_of(agent.args(["sh", "-ec", &format!("{setup}\n{commands}")]))
    };
    run(home, &format!("strip -o lockgate {:?}", binary("lockgate")?))?;

    step("write the project, and a first record");
    let page = Guide::read("docs/ansible.md")?;
    run(home, page.text().lines().find(|line| line.starts_with("    lockgate init ansible")).context("no init")?)?;
    let project = home.join("events");
    fill_in(&project.join("inventory.yml"), &cluster)?;
    let blocks = Guide::read(project.join("README.md"))?.blocks("shell");
    let [install, read, upgrade] = blocks.as_slice() else {
        anyhow::bail!("the README has these commands: {blocks:?}")
    };
    assert_eq!(install.trim().lines().count(), 3);
    let installed = run(&project, install)?;
    ensure!(installed.contains("The alerts on watch are not sent anywhere"), "{installed}");
    assert_eq!(run(&project, read)?, "hello\n");
    let targets = lab.machine("watch").run("sleep 10; curl -sf 127.0.0.1:9090/api/v1/targets")?;
    ensure!(targets.contains(&format!("{}:9644", lab.machine("b3").address)), "{targets}");

    step("delete the topic by mistake");
    lab.machine("b2").run("lockgate topic delete orders --yes && lockgate topic restore orders")?;

    step("upgrade to a new build");
    let before = cluster.starts()?;
    run(home, "printf new >>lockgate")?;
    run(&project, upgrade)?;
    ensure!(cluster.starts()?.iter().zip(&before).all(|(now, then)| now != then), "a broker was not restarted");
    assert_eq!(lab.machine("b3").run("tail -c 3 /usr/bin/lockgate")?, "new");
    assert_eq!(run(&project, read)?, "hello\n");
    Ok(())
}
