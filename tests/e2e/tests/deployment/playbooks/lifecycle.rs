//! A company's machines from the installation to the uninstallation: they have only names, and are not alike.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use lockgate_harness::command::stdout_of;
use lockgate_harness::lab::{Lab, Machine};
use lockgate_harness::lab_cluster::LabCluster;
use lockgate_harness::{packages, step, until};
use serde_json::{Value, json};

use super::{BROKERS, CLIENTS, METRICS, reaches, use_local_repository};

const MACHINES: [&str; 4] = ["b1", "b2", "b3", "watch"];
const SECRET: &str = "only-for-running-brokers";
/// What the roles change on a machine, apart from the broker's data and user.
const STATE: &str = "dpkg-query --show 'lockgate*' 'prometheus*' 2>/dev/null | awk 'NF == 2'; nft list tables;
    cat /etc/nftables.conf; systemctl is-enabled nftables ufw; ufw status; sysctl net.ipv4.conf.all.send_redirects;
    sshd -T | grep -i '^password'; ls -d /etc/prometheus /etc/default/prometheus*;
    find /etc /opt /usr/bin /usr/share /var/cache /var/lib -maxdepth 4 -name '*lockgate*' ! -path /var/lib/lockgate; true";
/// Another apt has the lock of the lists until it has been in the way twice.
const OTHER_APT: &str = r#"set -e
cat >/usr/local/bin/apt-get <<'END'
#!/bin/sh
/usr/bin/apt-get "$@" && exit
case $* in *update*) echo >>/run/refused; [ "$(wc -l </run/refused)" -lt 2 ] || systemctl stop other-apt ;; esac
exit 100
END
chmod +x /usr/local/bin/apt-get
systemd-run --quiet --unit other-apt python3 -c 'import fcntl, signal
lock = open("/var/lib/apt/lists/lock", "w"); fcntl.lockf(lock, fcntl.LOCK_EX); signal.pause()'"#;

#[test]
#[ignore = "minutes: make lab"]
fn machines_with_only_names_are_set_up_changed_and_given_back() -> Result<()> {
    step("prepare the machines");
    let Some(cluster) = LabCluster::boot(&MACHINES)? else { return Ok(()) };
    let lab = &cluster.lab;
    let [b1, b2, b3, watch] = MACHINES.map(|name| lab.machine(name));
    write_inventory_with_names(&cluster)?;
    for machine in [b1, b2, b3, watch] {
        use_local_repository(machine)?;
    }
    b2.run("apt-get update && apt-get install --yes --no-install-recommends ufw && ufw allow 22/tcp")?;
    b2.run("ufw --force enable && systemctl restart ufw")?;
    // Debian's systemd and nftables only recommend dbus and netbase.
    b3.run(
        "systemctl stop dbus.socket dbus && apt-get purge --yes dbus netbase nftables python3-apt && rm -r /run/dbus",
    )?;
    b3.run(OTHER_APT)?;
    let states = || anyhow::Ok([b1.run(STATE)?, b2.run(STATE)?, watch.run(STATE)?]);
    let original = states()?;

    step("install");
    lab.play("site", &[])?;
    assert_eq!(b3.run("wc -l </run/refused")?.trim(), "2", "the role has not waited for the lock");
    ensure!(reaches(b3, b1, BROKERS) && reaches(watch, b3, METRICS) && !reaches(watch, b3, BROKERS));
    b3.run("systemctl reload lockgate && lockgate topic create orders && echo kept | lockgate produce orders")?;
    until(Duration::from_secs(90), "Prometheus scrapes all brokers", || {
        std::thread::sleep(Duration::from_secs(1));
        let answer = watch.run("curl -sf '127.0.0.1:9090/api/v1/query?query=up%7Bjob=%22lockgate%22%7D==1'").ok()?;
        (answer.matches("\"metric\"").count() == 3).then_some(())
    })?;

    step("change a setting in one run");
    one_run_restarts_brokers_in_turn(&cluster)?;

    step("remove a broker");
    let refusal = lab.refused("uninstall", &["--limit", "b3"])?;
    ensure!(refusal.contains("is running or starts at boot") && !files_with_secret(b3)?.is_empty(), "{refusal}");
    lab.play("remove_broker", &["--limit", "b3"])?;
    assert_eq!(files_with_secret(b3)?, "");
    assert_eq!(b1.run("lockgate consume orders --from-beginning --exit-at-end")?, "kept\n");

    step("repeat the removal of a broker that had crashed");
    b3.run("mkdir -p /var/lib/lockgate/journal && touch /var/lib/lockgate/journal/needed")?;
    let again = lab.play("remove_broker", &["--limit", "b3"])?;
    ensure!(again.changes == 0 && !again.text.contains("RETRYING"), "{}", again.text);

    step("purge the package by hand");
    lab.play("stop", &["--limit", "b1,b2"])?;
    ensure!(!files_with_secret(b1)?.is_empty(), "a stopped broker has lost its secrets");
    b1.run("apt-get purge --yes lockgate")?;
    assert_eq!(files_with_secret(b1)?, "");

    step("uninstall");
    let text = lab.play("uninstall", &["--limit", "all"])?.text;
    ensure!(text.contains("/var/lib/lockgate/journal may have records that the bucket lacks"), "{text}");
    assert_eq!(states()?, original);
    assert_eq!(files_with_secret(watch)?, "");
    b3.run("test -e /var/lib/lockgate/journal/needed && ! nft list table inet lockgate")?;
    assert_eq!(lab.play("uninstall", &["--limit", "all"])?.changes, 0);
    Ok(())
}

/// The brokers have only their names in the inventory, and the monitoring machine has another one in `ansible_host`.
fn write_inventory_with_names(cluster: &LabCluster) -> Result<()> {
    let lab = &cluster.lab;
    let mut ssh_config = String::new();
    let mut hosts_file = String::new();
    for name in MACHINES {
        let address = lab.machine(name).address;
        ssh_config += &format!("Host {name} {name}.lab.test\n  HostName {address}\n");
        hosts_file += &format!("{address} {name} {name}.lab.test\n");
    }
    for name in MACHINES {
        lab.machine(name).run(&format!("echo '{hosts_file}' >>/etc/hosts"))?;
    }
    let ssh_config_path = cluster.folder.path().join("ssh_config");
    std::fs::write(&ssh_config_path, ssh_config)?;

    let vars = json!({
        "ansible_ssh_common_args": format!("-F {}", ssh_config_path.display()),
        "broker_package": packages::deb(cluster.folder.path(), None)?,
        "broker_cluster_url": cluster.url(),
        "broker_environment": {"AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": SECRET},
        "broker_acknowledge": "journal",
        "broker_metrics_token": SECRET,
        "broker_files": {"password": "password"},
    });
    lab.inventory(&[], &[], &vars)?;
    std::fs::write(lab.inventory_path().with_file_name("password"), SECRET)?;

    let mut inventory: Value = serde_json::from_slice(&std::fs::read(lab.inventory_path())?)?;
    inventory["all"]["children"] = json!({
        "lockgate_brokers": {"hosts": {"b1": {}, "b2": {}, "b3": {}}},
        "lockgate_monitoring": {"hosts": {"watch": {"ansible_host": "watch.lab.test"}}},
    });
    Ok(std::fs::write(lab.inventory_path(), inventory.to_string())?)
}

fn one_run_restarts_brokers_in_turn(cluster: &LabCluster) -> Result<()> {
    let lab = &cluster.lab;
    let change = ["-e", "broker_port=9193 broker_restart_on_change=true"];
    let text = play_briefly(lab, &change)?;
    println!("{text}");
    ensure!(text.lines().count() < 150, "{} lines", text.lines().count());
    ensure!(text.contains("are not sent anywhere") && !text.contains("A restart is due") && !text.contains("old ones"));

    let mut outages = Vec::new();
    for name in LabCluster::BROKERS {
        let machine = lab.machine(name);
        ensure!(reaches(lab.machine("b1"), machine, 9193), "{name} does not have the new port");
        machine.run(&format!("! nft list ruleset | grep 'dport {CLIENTS}'"))?;
        outages.push(time_of(machine, "ActiveExit")?..time_of(machine, "ActiveEnter")?);
    }
    outages.sort_by_key(|outage| outage.start);
    ensure!(outages.windows(2).all(|pair| pair[0].end < pair[1].start), "brokers were down together: {outages:?}");

    let before = cluster.starts()?;
    let again = lab.play("site", &change)?;
    ensure!(again.changes == 0 && cluster.starts()? == before, "{}", again.text);
    Ok(())
}

/// Runs `site` with the output that a new project has.
fn play_briefly(lab: &Lab, args: &[&str]) -> Result<String> {
    let settings = include_str!("../../../../../cli/src/init/projects/ansible.cfg");
    let callback = settings.lines().find_map(|line| line.strip_prefix("stdout_callback = ")).context("no callback")?;
    stdout_of(lab.playing("site", args)?.env("ANSIBLE_STDOUT_CALLBACK", callback))
}

/// The time of an event of the service, on the clock that all machines of the lab share.
fn time_of(machine: &Machine, event: &str) -> Result<u64> {
    Ok(machine.run(&format!("systemctl show --value --property {event}TimestampMonotonic lockgate"))?.trim().parse()?)
}

fn files_with_secret(machine: &Machine) -> Result<String> {
    machine.run(&format!(
        "grep --recursive --files-with-matches --no-messages {SECRET} /etc /root /run /tmp /var/lib /var/log; true"
    ))
}
