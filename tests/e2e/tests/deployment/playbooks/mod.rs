//! Machines that are set up and operated with the playbooks, as described in docs/ansible.md.

mod certificates;
mod connect;
mod lifecycle;
mod mistakes;
mod modules;
mod offline;
mod project;

use std::collections::BTreeSet;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use lockgate_harness::arguments::PartitionIndex;
use lockgate_harness::command::stdout_of;
use lockgate_harness::http::{Request, reply};
use lockgate_harness::kcat::Kcat;
use lockgate_harness::lab::{HOST, Lab, Machine};
use lockgate_harness::lab_cluster::{LabCluster, USER, started};
use lockgate_harness::packages;
use lockgate_harness::program::{installed, workspace};
use lockgate_harness::sequence::Reader;
use lockgate_harness::{step, until};
use serde_json::{Value, json};

/// Ports of brokers.
const CLIENTS: u16 = 9093;
const METRICS: u16 = 9644;
const BROKERS: u16 = 9094;

/// Whether a machine can connect to a port of another one.
fn reaches(from: &Machine, to: &Machine, port: u16) -> bool {
    from.run(&format!("timeout 1 bash -c '</dev/tcp/{}/{port}'", to.address)).is_ok()
}

/// Whether the recap of a playbook has no change on any machine.
fn changed_nothing(text: &str) -> bool {
    text.contains("changed=0") && text.matches("changed=").count() == text.matches("changed=0").count()
}

/// Runs `site` for the monitoring machine while a broker's machine is disconnected.
fn change_monitoring(lab: &Lab, variable: &str) -> Result<()> {
    // A shared connection of an earlier run would wait for that machine until TCP gives up.
    let connections = tempfile::tempdir()?;
    let unshared = format!("ansible_control_path_dir={}", connections.path().display());
    lab.play("site", &["--limit", "lockgate_monitoring", "-e", &unshared, "-e", variable]).map(drop)
}

fn installed_version(machine: &Machine) -> Result<String> {
    machine.run("dpkg-query --show --showformat '${Version}' lockgate")
}

/// Replaces the machine's package sources by a folder with the packages that it has, and empties its lists.
fn use_local_repository(machine: &Machine) -> Result<()> {
    let script = r#"set -e
        mkdir -p /srv/repository && cd /srv/repository
        find /var/cache/apt/archives -name '*.deb' -exec mv {} . ';'
        for file in *.deb; do
            case $file in *%*) mv "$file" "${file//%/_}" && file=${file//%/_} ;; esac
            dpkg-deb --field "$file"
            printf 'Filename: ./%s\nSize: %s\nSHA256: %s\n\n' "$file" "$(stat -c %s "$file")" "$(sha256sum <"$file" | cut -c -64)"
        done >Packages
        rm -rf /etc/apt/sources.list.d/* /var/lib/apt/lists/*
        echo 'deb [trusted=yes] copy:/srv/repository ./' >/etc/apt/sources.list"#;
    machine.run(script).map(drop)
}

/// Lines that `--diff` shows as removed or added, without empty ones.
fn differences(text: &str) -> Vec<&str> {
    let changed = text.lines().filter(|line| line.starts_with(['+', '-']) && line.len() > 1);
    changed.filter(|line| !line.starts_with("+++") && !line.starts_with("---")).collect()
}

#[test]
#[ignore = "minutes: make lab"]
fn playbooks_set_up_single_broker_with_monitoring_and_firewall() -> Result<()> {
    step("boot the machines");
    let Some(lab) = Lab::boot(&["alone", "watch"])? else { return Ok(()) };
    let folder = tempfile::tempdir()?;
    let package = packages::deb(folder.path(), None)?;
    let vars = json!({"broker_package": package, "broker_metrics_token": "for Prometheus alone"});
    lab.inventory(&["alone"], &["watch"], &vars)?;
    let alone = lab.machine("alone");
    let watch = lab.machine("watch");

    step("check and install");
    let wrong = lab.refused("site", &["-e", "broker_port=many"])?;
    ensure!(wrong.contains("broker_port") && changed_nothing(&wrong), "{wrong}");
    lab.play("site", &["--check", "--diff"])?;
    ensure!(alone.run("ls /etc/lockgate").is_err(), "a check has changed the machine");
    alone.run("echo 'PasswordAuthentication yes' >/etc/ssh/sshd_config.d/50-cloud-init.conf")?;
    // The playbook fails at this variable after writing all other files, before any service reads them.
    let typo = json!({"monitoring_receiver": {"webhook_configs": "nobody"}}).to_string();
    lab.refused("site", &["-e", &typo])?;
    ensure!(lab.play("site", &[])?.changes > 0);
    let again = lab.play("site", &[])?;
    ensure!(again.changes == 0, "the second run changes something:\n{}", again.text);

    step("preview a change");
    let more = json!({"broker_extra_config": "[log]\nlevel = \"debug\""}).to_string();
    let checked = lab.play("site", &["--check", "--diff", "-e", &more])?;
    ensure!(differences(&checked.text) == ["+[log]", "+level = \"debug\""], "{}", checked.text);
    ensure!(checked.changes == 1 && !alone.run("cat /etc/lockgate/lockgate.toml")?.contains("debug"));

    step("produce and consume");
    let stored: Value = serde_json::from_str(&alone.run("cat /var/lib/lockgate/admin/admin.json")?)?;
    let password = stored["current"]["password"].as_str().context("no password")?;
    let lockgate = "lockgate --cluster file:///var/lib/lockgate";
    alone.run(&format!("{lockgate} topic create orders"))?;
    let authority = folder.path().join("ca.pem");
    std::fs::write(&authority, alone.run(&format!("{lockgate} cluster ca"))?)?;
    let kcat = Kcat::login(&format!("{}:{CLIENTS}", alone.address), &authority, "admin", password);
    kcat.produce("orders", PartitionIndex(0), "lz4", "1:first\n")?;
    ensure!(kcat.read("orders")?.len() == 1);

    step("check monitoring and the firewall");
    until(Duration::from_secs(60), "Prometheus scrapes the broker", || {
        let query = "curl -sf '127.0.0.1:9090/api/v1/query?query=up%7Bjob=%22lockgate%22%7D==1'";
        watch.run(query).ok()?.contains("\"alone\"").then_some(())
    })?;
    let open: Vec<_> = [9090, 9093, 9095, 9100].into_iter().filter(|port| reaches(alone, watch, *port)).collect();
    ensure!(open.is_empty(), "the monitoring machine has open ports: {open:?}");
    ensure!(alone.run("sshd -T")?.contains("passwordauthentication no"), "SSH accepts passwords");

    alone.run("systemd-run --quiet python3 -m http.server 8000")?;
    until(Duration::from_secs(10), "an undeclared port is open", || reaches(alone, alone, 8000).then_some(()))?;
    let listening = alone.run("ss --no-header --listening --numeric --tcp | awk '{print $4}'")?;
    let listening: BTreeSet<u16> = listening.lines().filter_map(|line| line.rsplit(':').next()?.parse().ok()).collect();
    ensure!(listening.contains(&CLIENTS) && listening.contains(&8000), "{listening:?}");
    let open: Vec<_> = listening.into_iter().filter(|port| reaches(watch, alone, *port)).collect();
    ensure!(open == [22, 9100, METRICS], "ports open to the monitoring machine: {open:?}");

    step("check the permissions of files");
    let kept = "/etc/lockgate/lockgate.toml /etc/lockgate/secrets/metrics.token /var/lib/lockgate";
    let modes = alone.run(&format!("stat --format '%a %U %G' {kept}"))?;
    ensure!(modes.lines().eq(["644 root root", "640 root lockgate", "700 lockgate lockgate"]), "{modes}");
    let secrets = "find /var/lib/lockgate/private /var/lib/lockgate/admin -type f";
    let open = alone.run(&format!("{secrets} -perm /077"))?;
    ensure!(open.is_empty() && alone.run(secrets)?.contains("private/ca.pem"), "world-readable: {open}");

    step("reload and purge the package");
    alone.run("systemctl reload lockgate && systemctl is-active lockgate")?;
    let removed = alone.run("apt-get purge --yes lockgate 2>&1")?;
    ensure!(removed.contains("/var/lib/lockgate and the user lockgate still exist"), "{removed}");
    alone.run("ls /var/lib/lockgate/public/ca.pem").map(drop)
}

#[test]
#[ignore = "minutes: make lab"]
fn playbooks_operate_independent_brokers() -> Result<()> {
    step("install the old version");
    let Some(lab) = Lab::boot(&["one", "other"])? else { return Ok(()) };
    let folder = tempfile::tempdir()?;
    let [old, new] = ["0.0.1", "0.0.2"].map(|version| packages::deb(&folder.path().join(version), Some(version)));
    let old = old?;
    let new = new?;
    lab.inventory(&["one", "other"], &[], &json!({"broker_package": old}))?;
    lab.play("site", &[])?;

    step("upgrade");
    lab.inventory(&["one", "other"], &[], &json!({"broker_package": new}))?;
    check_shows_upgrade(&lab, &new)?;
    lab.play("upgrade", &[])?;
    let clusters = ["one", "other"].map(|name| lab.machine(name).run("cat /var/lib/lockgate/public/cluster.json"));
    let [one, other] = clusters;
    ensure!(one? != other?, "the brokers are not independent");
    let other = lab.machine("other");
    // A replaced file has another name in the output.
    let running = other.run("readlink /proc/$(systemctl show --value --property MainPID lockgate)/exe")?;
    let installed = installed_version(other)?;
    ensure!(running.trim() == "/usr/bin/lockgate" && installed.contains("0.0.2"), "{running} {installed}");

    step("rotate the certificates");
    let secrets = || other.run("cd /var/lib/lockgate; sha256sum public/ca.pem admin/admin.json");
    let before = secrets()?;
    lab.play("rotate_certificates", &[])?;
    let after = secrets()?;
    ensure!(!before.lines().any(|secret| after.contains(secret)), "the second broker has kept one of these: {before}");

    step("restart and show the status");
    let before = started(other)?;
    lab.play("rolling_restart", &[])?;
    ensure!(started(other)? != before, "the second broker was not restarted");
    let status = lab.play("status", &[])?.text;
    ensure!(status.matches("BROKER").count() == 2, "{status}");

    step("refuse to remove the last broker");
    let last = lab.refused("remove_broker", &["--limit", "one"])?;
    ensure!(last.contains("is the last broker of its cluster"), "{last}");

    step("downgrade");
    let downgrade = ["--limit", "other", "-e", &format!("broker_package={}", old.display())];
    let running = lab.refused("upgrade", &downgrade)?;
    ensure!(running.contains("restore the copy of") && installed_version(other)? == "0.0.2", "{running}");
    other.run("systemctl stop lockgate")?;
    lab.play("upgrade", &downgrade)?;
    ensure!(installed_version(other)? == "0.0.1", "the stopped broker was not downgraded");
    other.run("systemctl is-active lockgate").map(drop)
}

/// The machine `one` gets the package from a repository, `other` as a file.
fn check_shows_upgrade(lab: &Lab, package: &Path) -> Result<()> {
    let one = lab.machine("one");
    let other = lab.machine("other");
    one.send(package, "/var/cache/apt/archives/")?;
    use_local_repository(one)?;
    let state = || anyhow::Ok((started(one)?, installed_version(one)?, started(other)?, other.run("ls /var/cache")?));
    let before = state()?;
    let source =
        json!({"broker_package": format!("{{{{ '' if inventory_hostname == 'one' else {} }}}}", json!(package))});
    let checked = lab.play("upgrade", &["--check", "--diff", "-e", &source.to_string()])?.text;
    ensure!(checked.contains("Would install lockgate 0.0.2 on other, which has 0.0.1"), "{checked}");
    ensure!(checked.contains("The following packages will be upgraded:\n  lockgate"), "{checked}");
    let restarts =
        checked.split("TASK [").filter(|task| task.starts_with("lockgate.cluster.broker : Restart the broker]"));
    ensure!(restarts.filter(|task| task.contains("changed: ")).count() == 2, "{checked}");
    ensure!(state()? == before, "a check has changed a machine");
    Ok(())
}

/// A receiver for Alertmanager's notifications.
struct Operator {
    address: SocketAddr,
    heard: Arc<Mutex<String>>,
}

impl Operator {
    /// Serves until the process ends.
    fn start() -> Result<Self> {
        let listener = TcpListener::bind((HOST, 0))?;
        let address = listener.local_addr()?;
        let heard = Arc::new(Mutex::new(String::new()));
        let hears = heard.clone();
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let Ok(request) = Request::read(&stream) else { continue };
                hears.lock().unwrap_or_else(PoisonError::into_inner).push_str(&String::from_utf8_lossy(&request.body));
                let _ = reply(&stream, "200 OK", &[]);
            }
        });
        Ok(Self { address, heard })
    }

    fn has_alert(&self, alert: &str) -> bool {
        self.heard.lock().unwrap_or_else(PoisonError::into_inner).contains(alert)
    }
}

/// Three brokers on a store, a monitoring machine, and a machine that joins later.
struct MonitoredCluster {
    cluster: LabCluster,
    operator: Operator,
}

#[derive(Clone, Copy, PartialEq)]
enum Alert {
    Firing,
    Resolved,
}

impl MonitoredCluster {
    fn boot() -> Result<Option<Self>> {
        let Some(cluster) = LabCluster::boot(&["b1", "b2", "b3", "b4", "watch"])? else { return Ok(None) };
        Ok(Some(Self { operator: Operator::start()?, cluster }))
    }

    /// Sets the brokers of the inventory and their package, and returns the variables.
    fn inventory(&self, brokers: &[&str], version: Option<&str>) -> Result<Value> {
        let folder = self.cluster.folder.path().join(version.unwrap_or("current"));
        let vars = json!({
            "broker_package": packages::deb(&folder, version)?,
            "broker_cluster_url": self.cluster.url(),
            "broker_environment": {"AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test"},
            "broker_acknowledge": "journal",
            "broker_metrics_token": "for Prometheus alone",
            "monitoring_receiver": {"webhook_configs": [{"url": format!("http://{}", self.operator.address)}]},
        });
        self.cluster.lab.inventory(brokers, &["watch"], &vars)?;
        Ok(vars)
    }

    /// Waits until Prometheus scrapes this many brokers, their machines, and itself.
    fn watches(&self, brokers: usize) -> Result<()> {
        let reads = |job: &str| {
            let query = format!("curl -sf '127.0.0.1:9090/api/v1/query?query=up%7Bjob=%22{job}%22%7D==1'");
            let answer: Value = serde_json::from_str(&self.cluster.lab.machine("watch").run(&query).ok()?).ok()?;
            Some(answer["data"]["result"].as_array()?.len())
        };
        until(Duration::from_secs(120), &format!("{brokers} brokers are scraped"), || {
            thread::sleep(Duration::from_secs(2));
            (reads("lockgate")? == brokers && reads("node")? == brokers + 1).then_some(())
        })
    }

    /// Waits until Alertmanager has the alert, or no longer has it.
    fn alerts(&self, name: &str, expected: Alert) -> Result<()> {
        let firing = expected == Alert::Firing;
        let what = format!("{name} {}", if firing { "fires" } else { "resolves" });
        until(Duration::from_secs(240), &what, || {
            thread::sleep(Duration::from_secs(2));
            let alerts = self.cluster.lab.machine("watch").run("curl -sf 127.0.0.1:9095/api/v2/alerts").ok()?;
            (alerts.contains(name) == firing && self.operator.has_alert(name)).then_some(())
        })
    }
}

#[test]
#[ignore = "a quarter of an hour: make lab"]
fn playbooks_operate_cluster_without_interrupting_clients() -> Result<()> {
    step("install");
    let Some(monitored) = MonitoredCluster::boot()? else { return Ok(()) };
    let cluster = &monitored.cluster;
    let lab = &monitored.cluster.lab;
    let first = monitored.inventory(&LabCluster::BROKERS, Some("0.0.1"))?;
    lab.play("site", &[])?;
    let again = lab.play("site", &[])?;
    ensure!(again.changes == 0, "the second run changes something:\n{}", again.text);

    let [b1, b2, watch] = ["b1", "b2", "watch"].map(|name| lab.machine(name));
    let credentials = b1.run("stat --format '%a %U %G' /etc/lockgate/environment")?;
    ensure!(credentials.trim() == "600 root root", "{credentials}");
    ensure!(reaches(b2, b1, BROKERS) && !reaches(watch, b1, BROKERS), "the internal port is open to other hosts");

    let flow = cluster.flow()?;
    let reader = Reader::start(&cluster.user()?, USER, "orders")?;

    step("upgrade under load");
    monitored.inventory(&LabCluster::BROKERS, None)?;
    rollout_stops_at_failed_broker(cluster, "upgrade")?;
    let upgraded = cluster.starts()?;
    lab.play("upgrade", &[])?;
    ensure!(cluster.starts()? == upgraded, "a repeated upgrade restarts brokers");

    step("restart under load");
    rollout_stops_at_failed_broker(cluster, "rolling_restart")?;
    reader.finish()?;
    cluster.delivered(flow)?;

    step("replace the secrets");
    secrets_are_replaced(cluster)?;
    let again = lab.play("site", &[])?;
    ensure!(again.changes == 0, "new secrets did not reach all hosts:\n{}", again.text);

    step("raise the alert for a stopped broker");
    let flow = cluster.flow()?;
    let gone = lab.machine("b3");
    gone.run("systemctl stop lockgate")?;
    monitored.alerts("LockgateBrokerDown", Alert::Firing)?;
    for part in [r#""summary":"b3 does not respond""#, "alerts.md#lockgatebrokerdown"] {
        ensure!(monitored.operator.has_alert(part), "the notification lacks {part}");
    }
    ensure!(!monitored.operator.has_alert(r#""cluster":"s3:"#), "the notification names the cluster by its URL");
    gone.run("systemctl start lockgate")?;
    monitored.alerts("LockgateBrokerDown", Alert::Resolved)?;

    step("disconnect a broker");
    // The cluster works without an unreachable broker, which rejoins automatically.
    b1.disconnect()?;
    until(Duration::from_secs(60), "the cluster drops an unreachable broker", || {
        let status: Value = serde_json::from_str(&cluster.done(&["--json", "cluster", "status"]).ok()?).ok()?;
        (status["brokers"].as_array()?.len() == 2).then_some(())
    })?;
    cluster.balanced("2")?;
    let trusted = watch.run("cat /etc/prometheus/lockgate-ca.pem")?;
    change_monitoring(lab, "monitoring_retention=7d")?;
    watch.run("pgrep --full '[r]etention.time=7d' && grep -F 10.77.0.11:9644 /etc/prometheus/prometheus.yml")?;
    ensure!(watch.run("cat /etc/prometheus/lockgate-ca.pem")? == trusted, "Prometheus trusts other authorities");
    b1.reconnect()?;
    cluster.balanced("3")?;

    step("remove a broker");
    // The broker is found at the port that it uses, although the inventory has another one.
    let removed = lab.play("remove_broker", &["--limit", "b3", "-e", "broker_peer_port=9194"])?;
    ensure!(removed.changes >= 3, "the broker was not drained, stopped and cleaned:\n{}", removed.text);
    cluster.balanced("2")?;
    let is_down_without_alert =
        r#"up{job="lockgate", host="b3"} == 0 and on (host) host:lockgate_removed unless on (host) ALERTS"#;
    until(Duration::from_secs(90), "Prometheus knows of the removal", || {
        thread::sleep(Duration::from_secs(2));
        watch.run(&format!("promtool query instant http://127.0.0.1:9090 '{is_down_without_alert}' | grep b3")).ok()
    })?;
    monitored.inventory(&["b1", "b2"], None)?;
    // Another retention would restart Prometheus, which then shows removed targets for five more minutes.
    let discovery = "monitoring_discovery=brokers monitoring_retention=7d";
    lab.play("site", &["--limit", "watch", "-e", discovery])?;
    monitored.watches(2)?;
    watch.run("! test -e /etc/prometheus/lockgate-removed-b3.yml")?;

    step("add a broker");
    monitored.inventory(&["b1", "b2", "b4"], None)?;
    let b4 = lab.machine("b4");
    let limited = lab.refused("add_broker", &["--limit", "b4"])?;
    ensure!(limited.contains("cannot connect to the broker at 10.77.0.11:9094"), "{limited}");
    ensure!(limited.contains("without --limit") && started(b4)?.trim() == "0", "{limited}");
    lab.play("add_broker", &["-e", discovery])?;
    monitored.watches(3)?;
    lab.play("status", &[])?;

    step("downgrade a broker");
    let before = started(b4)?;
    let older = json!({"broker_package": first["broker_package"]});
    lab.play("upgrade", &["--limit", "b4", "-e", &older.to_string()])?;
    ensure!(installed_version(b4)? == "0.0.1" && started(b4)? != before, "the broker was not downgraded");

    step("check the records");
    cluster.delivered(flow)
}

/// A rolling playbook that failed continues at the failed broker when it runs again.
fn rollout_stops_at_failed_broker(cluster: &LabCluster, playbook: &str) -> Result<()> {
    let lab = &cluster.lab;
    let config = "/etc/lockgate/lockgate.toml";
    let before = cluster.starts()?;

    // The brokers that are not the controller are sorted by name, so one is complete before the next one fails.
    let status: Value = serde_json::from_str(&cluster.done(&["--json", "cluster", "status"])?)?;
    let leads = |name: &str| {
        let brokers = status["brokers"].as_array().into_iter().flatten();
        let address = format!("{}:", lab.machine(name).address);
        let mut own = brokers.filter(|broker| broker["address"].as_str().is_some_and(|at| at.starts_with(&address)));
        own.any(|broker| broker["id"] == status["controller"])
    };
    let turns: Vec<_> = (0..3).filter(|broker| !leads(LabCluster::BROKERS[*broker])).collect();
    ensure!(turns.len() == 2, "one of three is the controller: {status}");
    let fails = lab.machine(LabCluster::BROKERS[turns[1]]);

    fails.run(&format!("cp {config} /root/kept && echo 'no setting' >>{config}"))?;
    let stopped = lab.refused(playbook, &["-e", "broker_ready_timeout=60"])?;

    let half = cluster.starts()?;
    ensure!(half[turns[0]] != before[turns[0]], "{stopped}");
    let last = (0..3).find(|broker| !turns.contains(broker)).context("three brokers")?;
    ensure!(half[last] == before[last], "{playbook} continued after {} had failed:\n{stopped}", fails.name);

    fails.run(&format!("cp /root/kept {config}"))?;
    lab.play(playbook, &[])?;
    let after = cluster.starts()?;
    ensure!(after[turns[0]] == half[turns[0]], "a finished broker was restarted again");
    ensure!(after[turns[1]] != half[turns[1]] && after[last] != half[last], "{playbook} did not resume: {after:?}");
    Ok(())
}

/// Clients are not affected, whether they read the certificate authorities from the store or have a copy of both, and
/// even if the playbook fails or is killed between its steps.
fn secrets_are_replaced(cluster: &LabCluster) -> Result<()> {
    let secrets = || anyhow::Ok((cluster.done(&["cluster", "ca"])?, cluster.store.get("kafka/admin/admin.json")?));
    let before = secrets()?;
    let only = |step: &str| {
        let steps = json!({"broker_rotation_steps": [step]}).to_string();
        cluster.lab.play("rotate_certificates", &["-e", &steps])
    };

    only("begin")?;
    let flow = cluster.flow()?;
    let stop = AtomicBool::new(false);
    let connections = AtomicUsize::new(0);

    thread::scope(|scope| {
        let client = scope.spawn(|| -> Result<()> {
            while !stop.load(Ordering::Relaxed) {
                cluster.done(&["topic", "list"])?;
                connections.fetch_add(1, Ordering::Relaxed);
            }
            Ok(())
        });
        let rotated = (|| {
            let mut killed = cluster.lab.playing("rotate_certificates", &[])?;
            let mut killed = killed.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
            thread::sleep(Duration::from_secs(30));
            killed.kill()?;
            killed.wait()?;
            only("switch")?;
            cluster.lab.play("rotate_certificates", &[])
        })();
        stop.store(true, Ordering::Relaxed);
        client.join().map_err(|_| anyhow::anyhow!("panicked"))??;
        rotated
    })?;

    // This run continues one that was interrupted between its last step and the passwords.
    let rest = json!({"broker_rotation_steps": ["switch", "finish"]}).to_string();
    cluster.lab.play("rotate_certificates", &["-e", &rest])?;

    let after = secrets()?;
    ensure!(after.0 != before.0 && after.0.matches("BEGIN CERTIFICATE").count() == 1, "{}", after.0);
    ensure!(after.1 != before.1, "the admin password was not rotated");
    println!("{} connections while secrets were replaced, none failed", connections.into_inner());
    cluster.delivered(flow)
}

#[test]
#[ignore = "two minutes: make lab"]
fn image_steps_work_on_running_machine() -> Result<()> {
    let Some(lab) = Lab::boot(&["image", "watch"])? else { return Ok(()) };
    let folder = tempfile::tempdir()?;
    let package = packages::deb(folder.path(), None)?.display().to_string();
    let checksum = stdout_of(Command::new("sha256sum").arg(&package))?;
    let checksum = checksum.split(' ').next().context("no checksum")?;
    let path = format!("{}:{}", installed("ansible/bin")?.display(), std::env::var("PATH")?);

    // A user's script, saved on Windows and not executable. The image's own check fails unless its history is cleaned.
    let script = folder.path().join("company.sh");
    std::fs::write(
        &script,
        "#!/bin/sh\r\ntouch /root/.bash_history\r\necho \"$(whoami) has $(lockgate --version)\"\r\n",
    )?;
    let script = script.display();

    for (name, more) in [("image", ""), ("watch", "-var monitoring=true -var grafana=false")] {
        let machine = lab.machine(name);
        // The image's own check fails if this is left.
        machine.run("mkdir -p /var/lib/lockgate/journal && touch /var/lib/lockgate/journal/needed")?;

        let templates = folder.path().join(name);
        let settings = format!(
            "-var package={package} -var package_sha256={checksum} -var machine={} -var script={script} {more}",
            machine.address
        );
        let key = machine.key().display();
        let templates = templates.display();
        let packer = format!(
            "ssh-add -q {key}; packer/validate {templates} {settings}; packer build -color=false -only=null.lockgate {settings} {templates}"
        );
        let mut agent = Command::new("ssh-agent");
        agent.args(["sh", "-ec", &packer]).current_dir(workspace());
        let output = stdout_of(agent.env("PATH", &path).env("CHECKPOINT_DISABLE", "1"))?;
        ensure!(output.contains(concat!("root has lockgate ", env!("CARGO_PKG_VERSION"))), "{output}");
    }
    Ok(())
}
