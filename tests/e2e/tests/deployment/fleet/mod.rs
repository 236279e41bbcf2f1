//! Brokers that `lockgate fleet` installs and operates on machines with systemd, as described in docs/fleet.md. The machines have a real
//! sshd and no Python.

mod backup;
mod keytabs;

use std::fs::Permissions;
use std::io::Read;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use flate2::read::GzDecoder;
use lockgate_harness::broker::{binary, free_ports};
use lockgate_harness::bucket::{BUCKET, Bucket};
use lockgate_harness::command::stdout_of;
use lockgate_harness::fleet_file::{FleetFile, SECRET};
use lockgate_harness::lab::{HOST, Lab, Machine};
use lockgate_harness::lab_cluster::{LabCluster, USER, started};
use lockgate_harness::sequence::Reader;
use lockgate_harness::sshd::Sshd;
use lockgate_harness::{packages, step, until};
use rand::RngExt;
use serde_json::{Value, json};

/// Time limit for creating a cluster, not counting the upload of the program.
const NEW_CLUSTER_TIMEOUT: Duration = Duration::from_secs(60);
/// A run that changes nothing may take this many times as long as `fleet status`, which also logs in to each host.
const UNCHANGED_RATIO: f64 = 3.0;

/// Machines of a cluster, without Python.
fn boot(machines: &[&'static str]) -> Result<Option<LabCluster>> {
    let Some(cluster) = LabCluster::boot(machines)? else { return Ok(None) };
    for name in machines {
        cluster.lab.machine(name).run("rm /usr/bin/python3*")?;
    }
    Ok(Some(cluster))
}

/// The file for these machines of the cluster, with more settings.
fn fleet(cluster: &LabCluster, hosts: &[&str], more: &str) -> Result<FleetFile> {
    FleetFile::write(cluster.folder.path(), &cluster.lab, Some(&cluster.url()), hosts, more)
}

#[test]
fn check_config_reports_whether_bucket_can_be_used() -> Result<()> {
    let store = Bucket::start()?;
    let folder = tempfile::tempdir()?;
    let config = folder.path().join("lockgate.toml");
    let check = |bucket: &str| -> Result<(Option<i32>, String)> {
        let url = format!("s3://{bucket}/events?endpoint=http://{}", store.address());
        std::fs::write(&config, format!("[cluster]\nurl = {}\nadvertised = \"127.0.0.1:9094\"\n", json!(url)))?;
        let mut command = Command::new(binary("lockgate")?);
        command.args(["check-config", "--bucket"]).arg(&config);
        let output = command.envs([("AWS_ACCESS_KEY_ID", "test"), ("AWS_SECRET_ACCESS_KEY", SECRET)]).output()?;
        Ok((output.status.code(), String::from_utf8([output.stdout, output.stderr].concat())?))
    };

    let (status, text) = check(BUCKET)?;
    ensure!(status == Some(0) && text.contains("its bucket can be used"), "{status:?} {text}");
    let left = store.list("")?;
    ensure!(left.is_empty(), "the check leaves {left:?}");

    let (status, text) = check("nowhere")?;
    ensure!(status == Some(1) && text.contains("s3://nowhere/events") && !text.contains(SECRET), "{status:?} {text}");

    std::fs::write(&config, "")?;
    let output = Command::new(binary("lockgate")?).args(["check-config", "--bucket"]).arg(&config).output()?;
    ensure!(output.status.code() == Some(2), "a single broker has no bucket: {output:?}");
    Ok(())
}

#[test]
fn apply_without_terminal_needs_yes() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let fleet = FleetFile::with_text(folder.path(), "[hosts.kafka-1]\naddress = \"127.0.0.1\"\n")?;
    let (status, text) = fleet.refused(&["apply"])?;
    ensure!(status == Some(2) && text.contains("--yes"), "{status:?} {text}");
    Ok(())
}

/// The host has a real sshd, but no systemd.
#[test]
fn plan_reports_problems_of_all_hosts() -> Result<()> {
    if Path::new("/run/systemd/system").exists() {
        println!("SKIPPED: this machine runs systemd, so a broker could be installed");
        return Ok(());
    }

    let sshd = Sshd::start()?;
    let folder = tempfile::tempdir()?;
    let [port, peer_port, http_port, closed] = free_ports();
    let text = format!(
        "port = {port}\npeer_port = {peer_port}\nhttp_port = {http_port}\n[ssh]\nprivate_key_file = {}\nknown_hosts_file = {}\n\
         [hosts]\nhere = {{ address = {:?}, advertised = \"10.0.0.1\" }}\n\
         lost = {{ address = \"127.0.0.1:{closed}\", advertised = \"10.0.0.2\" }}\n",
        json!(sshd.private_key_file()),
        json!(sshd.known_hosts_file()),
        sshd.address(),
    );
    let fleet = FleetFile::with_text(folder.path(), &text)?;

    let (status, errors) = fleet.refused(&["plan", "--detailed-exitcode"])?;
    let (warnings, lines): (Vec<_>, Vec<_>) = errors.lines().partition(|line| line.contains("is a development build"));
    let version = stdout_of(Command::new(binary("lockgate")?).arg("--version"))?;
    ensure!(warnings.len() == usize::from(version.contains("development build")), "{errors}");
    let [heading, here, lost] = lines[..] else { anyhow::bail!("not one line for each host: {errors}") };
    ensure!(status == Some(1) && heading.contains("Nothing was changed"), "{status:?} {errors}");
    ensure!(here.starts_with("lockgate: here: ") && here.contains("systemd"), "{errors}");
    ensure!(lost.starts_with("lockgate: lost: ") && lost.contains(&closed.to_string()), "{errors}");

    let output = fleet.command(&["status", "--json"]).output()?;
    let status: Value = serde_json::from_slice(&output.stdout)?;
    ensure!(output.status.code() == Some(1) && status["hosts"]["here"]["state"] == "new", "{status}");
    ensure!(status["hosts"]["lost"]["problem"].is_string(), "{status}");
    Ok(())
}

#[test]
#[ignore = "minutes: make lab"]
fn fleet_operates_cluster_without_interrupting_clients() -> Result<()> {
    step("create the cluster");
    let Some(cluster) = boot(&["b1", "b2", "b3", "b4"])? else { return Ok(()) };
    let lab = &cluster.lab;
    // An earlier build: the release in BASELINE, or the same program with another checksum.
    let program = std::env::var_os("BASELINE").map_or_else(|| binary("lockgate"), |path| Ok(path.into()))?;
    let earlier = cluster.folder.path().join("lockgate");
    std::fs::write(&earlier, [std::fs::read(program)?, b"earlier".to_vec()].concat())?;
    std::fs::set_permissions(&earlier, Permissions::from_mode(0o755))?;
    let first = fleet(&cluster, &LabCluster::BROKERS, "")?.with_program(earlier);
    let run = first.run(&["apply", "--yes"])?;
    ensure!(cluster.done(&["topic", "list"])?.contains("PARTITIONS"), "the cluster does not serve");
    let creation = run.duration - run.uploading();
    let creation_steps = run.text();
    ensure!(run.hosts("installing") == LabCluster::BROKERS, "{}", run.text());

    step("apply without changes");
    let starts = cluster.starts()?;
    // The fastest of some runs counts, because this machine may be busy.
    let mut fastest = f64::MAX;
    for _ in 0..5 {
        let began = Instant::now();
        first.done(&["status"])?;
        let floor = began.elapsed();
        let again = first.run(&["apply", "--yes"])?;
        ensure!(
            again.changes()?.as_object().is_some_and(|hosts| hosts.values().all(|host| host["changes"] == json!([])))
        );
        fastest = fastest.min(again.duration.div_duration_f64(floor));
        if fastest < UNCHANGED_RATIO {
            break;
        }
    }
    ensure!(cluster.starts()? == starts, "a run that changes nothing restarts brokers");

    step("upgrade under load");
    let flow = cluster.flow()?;
    let reader = Reader::start(&cluster.user()?, USER, "orders")?;
    let current = fleet(&cluster, &LabCluster::BROKERS, "")?;
    cluster.balanced("3")?;
    current.done(&["status", "--check"])?;
    let starts = restarted(&cluster, &starts, || current.run(&["upgrade"]).map(drop))?;
    current.run(&["upgrade"])?;
    ensure!(cluster.starts()? == starts, "a repeated upgrade restarts brokers");

    step("change the config and restart");
    let changed = fleet(&cluster, &LabCluster::BROKERS, "config = { limits = { connections = 5000 } }")?;
    let plan = changed.command(&["plan", "--detailed-exitcode"]).output()?;
    let text = String::from_utf8(plan.stdout)?;
    ensure!(plan.status.code() == Some(2) && text.contains("limits.connections"), "{:?} {text}", plan.status);
    let starts = restarted(&cluster, &starts, || changed.run(&["apply", "--yes"]).map(drop))?;
    changed.done(&["plan", "--detailed-exitcode"])?;
    restarted(&cluster, &starts, || changed.run(&["restart"]).map(drop))?;

    step("remove a broker");
    changed.run(&["remove", "b3"])?;
    let removed = lab.machine("b3").run("systemctl is-enabled lockgate || systemctl is-active lockgate || true")?;
    ensure!(removed.lines().eq(["disabled", "inactive"]), "{removed}");
    lab.machine("b3").run("! test -e /etc/lockgate/environment")?;
    cluster.balanced("2")?;

    step("add a broker");
    refuses_host_that_is_cut_off(&cluster)?;
    let rest = fleet(&cluster, &["b1", "b2", "b4"], "config = { limits = { connections = 5000 } }")?;
    let run = rest.run(&["apply", "--yes"])?;
    ensure!(run.hosts("installing") == ["b4"] && run.hosts("restarting").is_empty(), "{}", run.text());
    rest.done(&["status", "--check"])?;
    cluster.balanced("3")?;

    step("check the records");
    reader.finish()?;
    cluster.delivered(flow)?;

    step("show status and logs");
    let status = rest.done(&["status"])?;
    ensure!(status.lines().filter(|line| line.contains("running") && line.ends_with("yes")).count() == 3, "{status}");
    let logs = rest.done(&["logs", "b1", "b4", "--lines", "5"])?;
    let of = |host: &str| logs.lines().filter(|line| line.starts_with(&format!("{host}: "))).count();
    ensure!((of("b1"), of("b2"), of("b4")) == (5, 0, 5), "{logs}");
    filter(lab.machine("b4"), "input", "tcp dport 9094 ct state new reject")?;
    let (status, errors) = rest.refused(&["status", "--check"])?;
    ensure!(status == Some(1) && errors.contains(":9094 cannot be reached from b1, b2"), "{status:?} {errors}");

    step("create a support bundle");
    lab.machine("b1").run(&format!(
        "printf 'KEY=\"-----BEGIN PRIVATE KEY-----\\n{SECRET}\\n-----END PRIVATE KEY-----\"\\nexport OLD={SECRET}\\n' \
         >>/etc/lockgate/environment && systemctl restart --no-block lockgate"
    ))?;
    until(NEW_CLUSTER_TIMEOUT, "systemd logs the line that it cannot read", || {
        lab.machine("b1").run("journalctl --unit lockgate | grep 'export OLD'").ok()
    })?;
    let bundle = cluster.folder.path().join("bundle.tar.gz");
    rest.done(&["support-bundle", bundle.to_str().context("a path")?])?;
    let mut content = vec![];
    GzDecoder::new(std::fs::File::open(&bundle)?).read_to_end(&mut content)?;
    let content = String::from_utf8_lossy(&content);
    ensure!(content.contains("broker ready") && !content.contains(SECRET), "logs are missing or contain a secret");
    ensure!(content.contains("AWS_SECRET_ACCESS_KEY\nKEY\n"), "the names of the variables are missing");

    step("check the durations");
    // The times are checked last, so that a busy machine does not hide other failures.
    ensure!(creation < NEW_CLUSTER_TIMEOUT, "{creation_steps}");
    ensure!(fastest < UNCHANGED_RATIO, "a run that changes nothing takes {fastest:.1} times as long as the status");
    Ok(())
}

/// Gives the machine a firewall with one rule.
fn filter(machine: &Machine, hook: &str, rule: &str) -> Result<()> {
    let table = format!("table inet lab {{ chain lab {{ type filter hook {hook} priority 0; {rule}; }}; }}");
    machine.run(&format!("nft 'flush ruleset; {table}'")).map(drop)
}

/// b4 has no broker yet, and gets none while a connection between it and the others fails.
fn refuses_host_that_is_cut_off(cluster: &LabCluster) -> Result<()> {
    let b1 = cluster.lab.machine("b1");
    let b4 = cluster.lab.machine("b4");
    let file = fleet(cluster, &["b1", "b2", "b4"], "ready_seconds = 1\nconfig = { limits = { connections = 5000 } }")?;
    let cases = [
        (
            "input",
            "reject with tcp reset",
            format!("b4: {}:9094 cannot be reached from b1, b2 (connection refused)", b4.address),
        ),
        ("output", "drop", format!("b1: {}:9094 cannot be reached from b4 (timed out", b1.address)),
    ];
    for (hook, action, expected) in cases {
        filter(b4, hook, &format!("tcp dport 9094 {action}"))?;
        let (_, errors) = file.refused(&["apply", "--yes"])?;
        ensure!(errors.contains("Nothing was changed") && errors.contains(&expected), "{errors}");
    }
    b4.run("nft flush ruleset && ! test -e /usr/bin/lockgate && ! systemctl is-active lockgate-probe").map(drop)
}

/// Fails unless the operation restarts all brokers. Returns when they were started.
fn restarted(cluster: &LabCluster, before: &[String], operation: impl FnOnce() -> Result<()>) -> Result<Vec<String>> {
    operation().with_context(|| cluster.lab.journals())?;
    let after = cluster.starts()?;
    let is_restarted = before.iter().zip(&after).all(|(before, after)| before != after);
    ensure!(is_restarted, "before {before:?}, after {after:?}");
    Ok(after)
}

#[test]
#[ignore = "minutes: make lab"]
fn fleet_continues_after_it_was_killed() -> Result<()> {
    let Some(cluster) = boot(&LabCluster::BROKERS)? else { return Ok(()) };
    let fleet = fleet(&cluster, &LabCluster::BROKERS, "")?;
    let killed = |args: &[&str], most: Duration| -> Result<()> {
        let mut run = fleet.command(args).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
        let after = lockgate_seed::next_rng().random_range(Duration::ZERO..most);
        thread::sleep(after);
        run.kill()?;
        println!("{args:?} ended after {after:.1?}: {}", run.wait()?);
        Ok(())
    };

    for _ in 0..8 {
        killed(&["apply", "--yes"], Duration::from_secs(8))?;
    }

    fleet.run(&["apply", "--yes"])?;
    fleet.done(&["plan", "--detailed-exitcode"])?;
    cluster.balanced("3")?;

    let flow = cluster.flow()?;
    let before = cluster.starts()?;
    for _ in 0..3 {
        killed(&["restart"], Duration::from_secs(60))?;
    }
    restarted(&cluster, &before, || fleet.run(&["restart"]).map(drop))?;
    cluster.delivered(flow)
}

#[test]
#[ignore = "minutes: make lab"]
fn journals_outlive_a_crash_of_all_services() -> Result<()> {
    let Some(cluster) = boot(&LabCluster::BROKERS)? else { return Ok(()) };
    let journal = "[config]\ncluster.acknowledge = \"journal\"\n";
    fleet(&cluster, &LabCluster::BROKERS, journal)?.run(&["apply", "--yes"])?;
    cluster.balanced("3")?;

    let flow = cluster.flow_across_outages()?;
    let first_records = ["-C", "-t", "orders", "-o", "beginning", "-c", "2000", "-q"];
    lockgate_harness::command::stdout_of(&mut cluster.user()?.command(&first_records))?;

    let on_all =
        |command| LabCluster::BROKERS.iter().try_for_each(|name| cluster.lab.machine(name).run(command).map(drop));
    on_all("test -e /var/lib/lockgate/journal/needed")?;
    // All brokers are paused first, so that none takes over from another.
    on_all("systemctl kill --signal STOP lockgate")?;
    on_all("systemctl kill --signal KILL lockgate")?;
    cluster.balanced("3")?;
    cluster.delivered(flow)
}

/// The machines keep their Python here.
#[test]
#[ignore = "minutes: make lab"]
fn playbooks_and_fleet_configure_hosts_identically() -> Result<()> {
    let Some(cluster) = LabCluster::boot(&LabCluster::BROKERS)? else { return Ok(()) };
    let lab = &cluster.lab;
    let package = packages::deb(cluster.folder.path(), None)?;
    let inventory = |package: Value| {
        let environment = json!({"AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": SECRET});
        let vars = json!({
            "broker_package": package,
            "broker_cluster_url": cluster.url(),
            "broker_environment": environment,
            "hardening_enabled": false,
        });
        lab.inventory(&LabCluster::BROKERS, &[], &vars)
    };

    inventory(json!(package))?;
    lab.play("site", &["--limit", "b1"])?;
    let starts = started(lab.machine("b1"))?;

    // Addresses and zones differ between the hosts, so placeholders replace them.
    let files = "cd /etc/lockgate; stat --format '%n %a %U %G' . * secrets; sha256sum environment; \
                 sed 's/10[.]77[.]0[.][0-9]*/ADDRESS/; s/zone-b./ZONE/' lockgate.toml";
    let playbook = lab.machine("b1").run(files)?;
    ensure!(playbook.contains("ADDRESS") && playbook.contains("ZONE"), "{playbook}");

    for more in [String::new(), format!("package = {}", json!(package))] {
        let fleet = fleet(&cluster, &["b1"], &more)?;
        let plan = fleet.done(&["plan", "--detailed-exitcode"])?;
        ensure!(plan.contains("Nothing to change"), "{plan}");
    }

    // b2 is installed from the package, and b3 from the program alone.
    fleet(&cluster, &["b1", "b2"], &format!("package = {}", json!(package)))?.run(&["apply", "--yes"])?;
    fleet(&cluster, &["b1", "b3"], "")?.run(&["apply", "--yes"])?;
    ensure!(started(lab.machine("b1"))? == starts, "the playbook's broker was restarted");
    for name in ["b2", "b3"] {
        let own = lab.machine(name).run(files)?;
        ensure!(own == playbook, "{name} differs:\n{own}\nfrom the playbook's host:\n{playbook}");
    }

    let again = lab.play("site", &["--limit", "b1,b2", "--diff"])?;
    ensure!(again.changes == 0, "the playbook changes the fleet's hosts:\n{}", again.text);
    inventory(json!(""))?;
    let again = lab.play("site", &["--limit", "b3", "--diff"])?;
    ensure!(again.changes == 0, "the playbook changes the host without a package:\n{}", again.text);
    Ok(())
}

/// The broker's machine has tcsh as login shell, and both machines allow one session for each connection.
#[test]
#[ignore = "a minute: make lab"]
fn fleet_reaches_single_broker_behind_jump_host() -> Result<()> {
    let Some(lab) = Lab::boot(&["bastion", "inner"])? else { return Ok(()) };
    let folder = tempfile::tempdir()?;
    let jump = format!("jump_hosts = [\"root@{}\"]", lab.machine("bastion").address);
    FleetFile::write(folder.path(), &lab, None, &["inner"], "")?;
    let text = std::fs::read_to_string(folder.path().join("fleet.toml"))?;

    step("refuse brokers that cannot be used");
    let inner = lab.machine("inner");
    inner.run("rm /usr/bin/python3*")?;
    refuses_brokers_that_cannot_be_used(folder.path(), &text, inner)?;

    step("restrict both SSH servers");
    let fleet = FleetFile::with_text(folder.path(), &text)?;
    let bastion = lab.machine("bastion");
    // The machines run the same release of the system as this one, so its tcsh works there.
    inner.send(Path::new("/usr/bin/tcsh"), "/usr/bin/tcsh")?;
    for machine in [bastion, inner] {
        machine.run("echo 'MaxSessions 1' >/etc/ssh/sshd_config.d/10-sessions.conf && systemctl reload ssh")?;
        until(Duration::from_secs(10), "sshd listens again", || machine.run("sshd -T | grep -x 'maxsessions 1'").ok())?;
    }
    inner.run("chsh --shell /usr/bin/tcsh root")?;
    ensure!(inner.run("echo $version")?.starts_with("tcsh "), "the login shell is not tcsh");

    step("block direct connections");
    let rule = format!("ip saddr {HOST} tcp dport 22 ct state new drop");
    inner.run(&format!("nft add table ip lab && nft add chain ip lab input '{{ type filter hook input priority 0; }}' && nft add rule ip lab input {rule}"))?;
    ensure!(inner.run("true").is_err(), "the machine can be reached directly");
    let (_, refusal) = fleet.refused(&["plan"])?;
    ensure!(refusal.contains("inner: "), "{refusal}");

    step("plan through the jump host");
    let plan = fleet.with_variable("LOCKGATE_SSH", format!("root@{}", bastion.address)).done(&["plan"])?;
    ensure!(plan.contains("inner: install"), "{plan}");

    let fleet = FleetFile::with_text(folder.path(), &text.replace("[ssh]\n", &format!("[ssh]\n{jump}\n")))?;
    fleet.run(&["apply", "--yes"])?;
    let status = fleet.done(&["status"])?;
    ensure!(status.contains("running") && status.trim_end().ends_with("yes"), "{status}");
    let port = format!("timeout 5 bash -c '</dev/tcp/{}/9093'", inner.address);
    until(Duration::from_secs(10), "the broker accepts clients", || bastion.run(&port).ok())?;
    stdout_of(&mut fleet.command(&["logs"]))?;
    fleet.done(&["status", "--check"]).map(drop)
}

/// `text` is a valid file with this machine as a single broker.
fn refuses_brokers_that_cannot_be_used(folder: &Path, text: &str, machine: &Machine) -> Result<()> {
    let restricted = FleetFile::with_text(folder, &format!("data = \"/home/kafka\"\nport = 443\n{text}"))?;
    let (_, errors) = restricted.refused(&["apply", "--yes"])?;
    ensure!(
        errors.contains("is below /home") && errors.contains("port 443 (listeners.0.bind) is privileged"),
        "{errors}"
    );

    // The name is too long for DNS, so no server is asked.
    let alias = "a".repeat(64);
    let address = machine.address.to_string();
    let config = folder.join("ssh_config");
    let ssh = folder.join("ssh");
    std::fs::write(&config, format!("Host {alias}\nHostName {address}\n"))?;
    std::fs::write(&ssh, format!("#!/bin/sh\nexec /usr/bin/ssh -F {} \"$@\"\n", config.display()))?;
    std::fs::set_permissions(&ssh, Permissions::from_mode(0o755))?;
    let path = format!("{}:{}", folder.display(), std::env::var("PATH")?);
    let named = FleetFile::with_text(folder, &text.replace(&address, &alias))?.with_variable("PATH", path);
    let (_, errors) = named.refused(&["apply", "--yes"])?;
    ensure!(errors.contains("only the SSH config knows the name"), "{errors}");
    Ok(())
}

#[test]
#[ignore = "a minute: make lab"]
fn fleet_creates_cluster_on_ipv6_and_a_permitted_low_port() -> Result<()> {
    let Some(lab) = Lab::boot(&["b1", "b2"])? else { return Ok(()) };
    let store = lab.store()?;
    let folder = tempfile::tempdir()?;
    let url = format!("s3://{BUCKET}/kafka?endpoint=http://{}", store.address());
    FleetFile::write(folder.path(), &lab, Some(&url), &["b1", "b2"], "port = 443")?;

    let mut text = std::fs::read_to_string(folder.path().join("fleet.toml"))?;
    for name in ["b1", "b2"] {
        let setup =
            format!("ip address add fd00::{name}/64 dev host0 nodad && sysctl net.ipv4.ip_unprivileged_port_start=443");
        lab.machine(name).run(&setup)?;
        text = text.replace(&format!("{name} = {{"), &format!("{name} = {{ advertised = \"fd00::{name}\","));
    }

    // A jump host of another cluster, which does not answer.
    let [closed] = free_ports();
    let fleet =
        FleetFile::with_text(folder.path(), &text)?.with_variable("LOCKGATE_SSH", format!("127.0.0.1:{closed}"));
    fleet.run(&["apply", "--yes"]).with_context(|| lab.journals())?;
    fleet.done(&["status", "--check"])?;
    lab.machine("b1").run("timeout 5 bash -c '</dev/tcp/fd00::b2/443'").map(drop)
}
