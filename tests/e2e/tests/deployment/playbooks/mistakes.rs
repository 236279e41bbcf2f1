//! Machines that are not fresh from an image, operators' mistakes, and changes of a running broker.

use std::fmt::Write;
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use lockgate_harness::command::stdout_of;
use lockgate_harness::lab::{Lab, Machine};
use lockgate_harness::lab_cluster::{LabCluster, started};
use lockgate_harness::{packages, step, until};
use serde_json::{Value, json};

use super::{CLIENTS, METRICS, change_monitoring, changed_nothing, use_local_repository};

const SSH: u16 = 2222;
const TOKEN: &str = "/etc/lockgate/secrets/metrics.token";
/// Everything with which the role `hardening` can lock an operator out.
const ACCESS: &str = "nft --stateless list ruleset; cat /etc/nftables.conf /etc/ssh/sshd_config.d/*; \
                      sysctl net.ipv4.conf.all.send_redirects; systemctl is-enabled nftables ufw; true";

/// Whether a client on this machine can connect.
fn accepts(machine: &Machine, port: u16) -> bool {
    TcpStream::connect_timeout(&(machine.address, port).into(), Duration::from_secs(2)).is_ok()
}

#[test]
#[ignore = "minutes: make lab"]
fn site_leaves_used_machine_reachable_and_working() -> Result<()> {
    let Some(lab) = Lab::boot(&["used", "left"])? else { return Ok(()) };
    let folder = tempfile::tempdir()?;
    let used = lab.machine("used");
    let left = lab.machine("left");
    // Only the configuration of ssh knows the port.
    used.move_ssh(SSH)?;
    let config = folder.path().join("ssh_config");
    std::fs::write(&config, format!("Host {}\n  Port {SSH}\n", used.address))?;
    let package = packages::deb(folder.path(), None)?;
    let vars = json!({"broker_package": package, "ansible_ssh_common_args": format!("-F {}", config.display())});

    // Imitates a run that ends while its firewall rules are on trial. The trial's timer runs during the other steps.
    lab.inventory(&["left"], &[], &vars)?;
    let file = |content: &str| json!({"path": "/nonexistent", "content": content});
    let closed = "table inet lockgate { chain input { type filter hook input priority 0; tcp flags syn drop; }; }\n";
    let trial = json!({"state": "started", "rules": file(closed), "sysctl": file(""), "ssh_unit": "ssh"});
    lab.module("left", "hardening_trial", &trial)?;
    ensure!(!accepts(left, 22), "the rules on trial are not in effect");

    lab.inventory(&["used"], &[], &vars)?;
    used.run(&format!("apt-get install --yes --no-install-recommends ufw && ufw allow {SSH}/tcp"))?;
    used.run("ufw --force enable && systemctl restart ufw")?;
    lockouts_are_refused(&lab, folder.path())?;
    mistakes_leave_firewall_unchanged(&lab)?;

    // Another program takes the port, so the broker cannot start.
    used.run(&format!("systemd-run --quiet --unit other python3 -m http.server {CLIENTS}"))?;
    let failed = lab.refused("site", &["-e", "broker_ready_timeout=5"])?;
    ensure!(failed.contains("Address already in use") && failed.contains("The new broker was stopped"), "{failed}");
    used.run("! systemctl is-enabled lockgate && ! systemctl is-active lockgate | grep -x activating")?;
    used.run("systemctl stop other")?;
    ensure!(used.run("ufw status")?.trim() == "Status: inactive", "ufw is still active");

    // Hosts can have ufw in this state: masked and stopped, but with active rules.
    used.run("systemctl unmask ufw && ufw --force enable && systemctl start ufw")?;
    used.run("systemctl mask ufw && systemctl stop ufw && ufw status | grep -x 'Status: active'")?;
    lab.play("site", &["-e", "hardening_extra_client_ports=8081,8082 hardening_client_sources=10.77.0.0/24"])?;
    ensure!(accepts(used, CLIENTS), "clients cannot connect:\n{}", used.run("nft list ruleset")?);
    let ports = used.run("grep -o 'dport [0-9]*' /etc/nftables.conf | cut -c 7- | sort -nu | xargs")?;
    ensure!(ports.trim() == "546 2222 8081 8082 9093 9094", "{ports}");
    used.run("systemctl is-enabled lockgate")?;

    until(Duration::from_secs(180), "the machine reverts an unconfirmed trial", || accepts(left, 22).then_some(()))
}

fn lockouts_are_refused(lab: &Lab, folder: &Path) -> Result<()> {
    let used = lab.machine("used");
    let before = used.run(ACCESS)?;
    for (mistake, advice) in [
        ("hardening_ssh_port=22", "Ansible is connected to port 2222"),
        ("hardening_ssh_sources=10.77.0.128/25", "from 10.77.0.1, so the firewall would lock it out"),
    ] {
        let refusal = lab.refused("site", &["-e", mistake])?;
        ensure!(refusal.contains(advice) && changed_nothing(&refusal), "{refusal}");
    }
    // Only a new connection shows that the right key is the fifth one.
    let mut arguments = format!("-o ControlMaster=auto -o ControlPersist=30 -S {}/shared", folder.display());
    for number in 0..4 {
        let key = folder.join(format!("other-{number}"));
        stdout_of(Command::new("ssh-keygen").args(["-q", "-t", "ed25519", "-N", "", "-f"]).arg(&key))?;
        write!(arguments, " -i {}", key.display())?;
    }
    let keys = json!({"ansible_ssh_args": arguments}).to_string();
    let refusal = lab.refused("site", &["--tags", "harden", "-e", &keys])?;
    ensure!(refusal.contains("A new SSH connection to used failed"), "{refusal}");
    let after = used.run(ACCESS)?;
    ensure!(after == before, "the settings were not reverted:\n{before}\n{after}");
    Ok(())
}

fn mistakes_leave_firewall_unchanged(lab: &Lab) -> Result<()> {
    let used = lab.machine("used");
    let before = used.run(ACCESS)?;
    let refusal = lab.refused("site", &["-e", "broker_port=443 broker_data=/home/kafka"])?;
    ensure!(refusal.contains("ports below 1024") && refusal.contains("cannot see /home"), "{refusal}");
    ensure!(changed_nothing(&refusal), "{refusal}");
    let refusal = lab.refused("site", &["-e", &json!({"broker_extra_config": "no_such_setting = 1"}).to_string()])?;
    ensure!(refusal.contains("no_such_setting"), "{refusal}");
    ensure!(used.run(ACCESS)? == before, "the firewall was changed for an invalid configuration");
    Ok(())
}

#[test]
#[ignore = "minutes: make lab"]
fn changes_take_effect_at_restart() -> Result<()> {
    step("boot the machines");
    let Some(lab) = Lab::boot(&["broker", "watch"])? else { return Ok(()) };
    let folder = tempfile::tempdir()?;
    let broker = lab.machine("broker");
    let watch = lab.machine("watch");
    let mut vars = json!({"broker_package": packages::deb(folder.path(), None)?, "broker_ready_timeout": 60});
    let mut site = |monitoring: &[&str], changes: Value| {
        for (name, value) in changes.as_object().into_iter().flatten() {
            vars[name] = value.clone();
        }
        lab.inventory(&["broker"], monitoring, &vars)?;
        lab.play("site", &[])
    };
    let scrapes = |address: &str| {
        until(Duration::from_secs(90), &format!("Prometheus scrapes {address}"), || {
            let query = "curl -sf '127.0.0.1:9090/api/v1/query?query=up%7Bjob=%22lockgate%22%7D==1'";
            std::thread::sleep(Duration::from_secs(1));
            watch.run(query).ok()?.contains(&format!("\"{address}\"")).then_some(())
        })
    };

    step("install without package lists");
    // Neither machine has package lists, and the broker's package needs one that is missing.
    let clock =
        "Package: clock\nVersion: 1\nArchitecture: all\nMaintainer: none\nProvides: time-daemon\nDescription: none";
    broker.run(&format!("mkdir -p clock/DEBIAN && echo '{clock}' >clock/DEBIAN/control && dpkg --purge chrony"))?;
    broker.run("rm -f /var/cache/apt/archives/chrony* && dpkg-deb --build clock /var/cache/apt/archives/")?;
    for (machine, number) in [(broker, 11), (watch, 12)] {
        use_local_repository(machine)?;
        machine.run(&format!("ip address add fd77::{number}/64 dev host0 nodad"))?;
    }
    site(&[], json!({"broker_data": "/srv/kafka data"}))?;
    let first = started(broker)?;

    step("change the client port");
    let sources = [watch.address.to_string(), "fd77::12".to_owned()];
    let more = json!({"broker_port": 9193, "broker_metrics_token": 12345, "hardening_monitoring_sources": sources});
    let changed = site(&["watch"], more)?.text;
    ensure!(changed.contains("keeps its earlier settings until it is restarted"), "{changed}");
    ensure!(started(broker)? == first && accepts(broker, CLIENTS), "clients lost the broker before its restart");
    lab.play("rolling_restart", &[])?;
    ensure!(accepts(broker, 9193), "the new port is closed");
    let old = format!("{}:{METRICS}", broker.address);
    scrapes(&old)?;

    step("change the HTTP port and the host");
    site(&["watch"], json!({"broker_http_port": 9645, "broker_host": "fd77::11"}))?;
    broker.run(&format!("! nft list ruleset | grep 'dport {CLIENTS}'"))?;
    watch.run(&format!("grep -F {old} /etc/prometheus/prometheus.yml && curl -skf https://{old}/readyz"))?;
    lab.play("rolling_restart", &[])?;
    scrapes("[fd77::11]:9645")?;
    broker.run("timeout 5 bash -c '</dev/tcp/fd77::11/9193'")?;

    step("remove the metrics token");
    site(&[], json!({"broker_metrics_token": ""}))?;
    broker.run(&format!("curl -skf -H \"Authorization: Bearer $(cat {TOKEN})\" https://127.0.0.1:9645/metrics"))?;

    step("change monitoring while the broker is down");
    // The only broker's machine is down, so its certificate authority has to be kept.
    let trusted = watch.run("cat /etc/prometheus/lockgate-ca.pem")?;
    lab.inventory(&["broker"], &["watch"], &vars)?;
    broker.disconnect()?;
    change_monitoring(&lab, "broker_metrics_token=another")?;
    ensure!(watch.run("cat /etc/prometheus/lockgate.token")? == "another", "monitoring was not changed");
    ensure!(trusted.contains("CERTIFICATE") && watch.run("cat /etc/prometheus/lockgate-ca.pem")? == trusted);
    Ok(())
}

#[test]
#[ignore = "minutes: make lab"]
fn site_restarts_brokers_that_wait_for_their_bucket() -> Result<()> {
    step("install a cluster, and let its journal keep records");
    let Some(cluster) = LabCluster::boot(&LabCluster::BROKERS)? else { return Ok(()) };
    let lab = &cluster.lab;
    let vars = json!({
        "broker_package": packages::deb(cluster.folder.path(), None)?,
        "broker_cluster_url": cluster.url(),
        "broker_environment": {"AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test"},
        "broker_acknowledge": "journal",
    });
    lab.inventory(&LabCluster::BROKERS, &[], &vars)?;
    lab.play("site", &[])?;
    cluster.balanced("3")?;
    let flow = cluster.flow()?;
    let machine = lab.machine("b1");
    let timeout = Duration::from_secs(60);
    until(timeout, "the broker is a journal member", || machine.run("ls /var/lib/lockgate/journal/needed").ok())?;

    step("crash a broker whose next start is refused");
    let missing_bucket = cluster.url().replace("s3://", "s3://missing-");
    machine.run(&format!("echo 'LOCKGATE_CLUSTER__URL={missing_bucket}' >>/etc/lockgate/environment"))?;
    machine.run("systemctl kill --kill-who main --signal KILL lockgate")?;
    until(timeout, "systemd shows the reason", || {
        machine.run("systemctl show --property StatusText lockgate | grep 'cannot use its bucket'").ok()
    })?;

    step("correct it with the playbook");
    lab.play("site", &[])?;
    cluster.balanced("3")?;
    cluster.delivered(flow)
}
