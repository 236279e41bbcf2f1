//! "Backup and restore" in docs/fleet.md and docs/ansible.md, with the commands of these pages.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use lockgate_harness::broker::binary;
use lockgate_harness::bucket::{BUCKET, Bucket};
use lockgate_harness::command::stdout_of;
use lockgate_harness::fleet_file::{FleetFile, SECRET};
use lockgate_harness::lab::Lab;
use lockgate_harness::lab_cluster::started;
use lockgate_harness::program::{installed, workspace};
use lockgate_harness::terraform::Terraform;
use lockgate_harness::{packages, step, until};
use serde_json::{Value, json};

const HOSTS: [&str; 2] = ["kafka-1", "kafka-2"];
const COPY_SECRET: &str = "a-secret-of-the-copy";
const TIMEOUT: Duration = Duration::from_secs(600);
const HAS_NO_COPY: &str =
    "! systemctl is-active lockgate-scheduled-copy.timer && ! find /etc | grep lockgate-scheduled-copy";

/// Machines, three buckets, and the folder of their operator.
struct Site {
    lab: Lab,
    original: Bucket,
    backup: Bucket,
    new: Bucket,
    folder: tempfile::TempDir,
}

fn url(store: &Bucket) -> String {
    format!("s3://{BUCKET}/kafka?region=us-east-1&endpoint=http://{}", store.address())
}

fn credentials(secret: &str) -> Value {
    json!({"AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": secret})
}

/// The backup's store has keys of its own.
fn backup_url(store: &Bucket) -> String {
    format!("{}&env_prefix=BACKUP_", url(store))
}

fn copy_credentials() -> Value {
    let mut variables = credentials(COPY_SECRET);
    variables["BACKUP_AWS_ACCESS_KEY_ID"] = "test".into();
    variables["BACKUP_AWS_SECRET_ACCESS_KEY"] = COPY_SECRET.into();
    variables
}

/// The block of at most three commands in a page that contains `part`.
fn commands(page: &str, part: &str) -> Result<String> {
    let text = std::fs::read_to_string(workspace().join("docs").join(page))?;
    let block = text.split("\n\n").find(|block| block.starts_with("    ") && block.contains(part));
    let block = block.with_context(|| format!("{page} has no command with {part}"))?;
    ensure!(block.lines().count() <= 3, "{block}");
    Ok(block.to_owned())
}

impl Site {
    fn boot(hosts: &[&'static str]) -> Result<Option<Self>> {
        let Some(lab) = Lab::boot(hosts)? else { return Ok(None) };
        let folder = tempfile::tempdir()?;
        std::os::unix::fs::symlink(lab.inventory_path(), folder.path().join("inventory.yml"))?;
        std::os::unix::fs::symlink(binary("lockgate")?, folder.path().join("lockgate"))?;
        let variables = format!(
            "AWS_ACCESS_KEY_ID=test\nAWS_SECRET_ACCESS_KEY={COPY_SECRET}\n\
             BACKUP_AWS_ACCESS_KEY_ID=test\nBACKUP_AWS_SECRET_ACCESS_KEY={COPY_SECRET}\n"
        );
        std::fs::write(folder.path().join("backup.env"), variables)?;
        Ok(Some(Self { original: lab.store()?, backup: lab.store()?, new: lab.store()?, lab, folder }))
    }

    fn variables(&self) -> Result<Vec<(&'static str, String)>> {
        let ansible = installed("ansible/bin")?;
        Ok(vec![
            ("PATH", format!("{}:{}:{}", self.folder.path().display(), ansible.display(), std::env::var("PATH")?)),
            ("AWS_ACCESS_KEY_ID", "test".to_owned()),
            ("AWS_SECRET_ACCESS_KEY", "test".to_owned()),
            ("BACKUP_AWS_ACCESS_KEY_ID", "test".to_owned()),
            ("BACKUP_AWS_SECRET_ACCESS_KEY", "test".to_owned()),
            ("ORIGINAL", url(&self.original)),
            ("BACKUP", backup_url(&self.backup)),
            ("NEW", url(&self.new)),
        ])
    }

    fn shell(&self, script: &str) -> Result<String> {
        let mut shell = self.lab.ansible("bash")?;
        shell.args(["-eo", "pipefail", "-c", script]).current_dir(&self.folder).envs(self.variables()?);
        let output = shell.env_remove("LOCKGATE_SSH").output()?;
        let printed = String::from_utf8(output.stdout)?;
        let errors = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{script}\n{printed}{errors}{}", self.lab.journals());
        Ok(printed)
    }

    fn fleet(&self, store: &Bucket, more: &str) -> Result<FleetFile> {
        FleetFile::write(self.folder.path(), &self.lab, Some(&url(store)), &HOSTS, more)
    }

    fn backup_section(&self, host: &str) -> String {
        let url = backup_url(&self.backup);
        format!("[backup]\nurl = {url:?}\nhost = {host:?}\nenvironment_file = 'backup.env'\ncopy_seconds = 10\n")
    }

    /// Writes records, waits until the timer has copied them, and deletes the bucket while its brokers run.
    fn fill_and_lose_bucket(&self) -> Result<()> {
        step("wait for the scheduled copy");
        self.shell("seq 1000 | lockgate --cluster $ORIGINAL produce orders")?;
        let point: Value = serde_json::from_str(&self.shell("lockgate --cluster $ORIGINAL --json backup create")?)?;
        let id = point["id"].as_str().context("an id")?;
        let copier = self.lab.machine("kafka-1");
        let log = "journalctl --unit lockgate-scheduled-copy";
        let copied = copier.run(&format!("timeout 300 sh -c 'until {log} | grep Copied.*{id}; do sleep 1; done'"));
        copied.with_context(|| copier.run(log).unwrap_or_default())?;
        until(TIMEOUT, "the cluster learns of the copy", || self.original.get("kafka/admin/last-copy.json").ok())?;
        let search = format!("grep -rqs {COPY_SECRET} /etc/lockgate /etc/systemd");
        copier.run(&format!("{search} && ! runuser -u lockgate -- {search}"))?;
        self.lab.machine("kafka-2").run(HAS_NO_COPY)?;

        step("delete the bucket");
        let reset = format!("http://{}/_ministack/reset", self.original.address());
        stdout_of(Command::new("curl").args(["--fail", "--noproxy", "*", "--request", "POST", &reset]))?;
        ensure!(self.original.list("").is_err(), "the bucket still exists");
        Ok(())
    }

    fn has_all_records(&self) -> Result<()> {
        self.shell(
            "lockgate --cluster $NEW consume orders --from-beginning --exit-at-end | sort -n | diff - <(seq 1000)",
        )?;
        // The copies continue from the restored cluster.
        self.shell("lockgate --cluster $NEW backup create")?;
        let copy = "systemctl is-active lockgate-scheduled-copy.timer && systemctl start lockgate-scheduled-copy";
        self.lab.machine("kafka-1").run(copy)?;
        self.new.get("kafka/admin/last-copy.json").map(drop)
    }
}

#[test]
#[ignore = "minutes: make lab"]
fn fleet_brings_back_a_lost_bucket() -> Result<()> {
    let Some(site) = Site::boot(&HOSTS)? else { return Ok(()) };
    let journal = "config.cluster.acknowledge = 'journal'\n";
    let copied_by = |host| format!("{journal}{}", site.backup_section(host));
    site.fleet(&site.original, journal)?.run(&["apply", "--yes"])?;
    site.fleet(&site.original, &copied_by("kafka-1"))?.run(&["apply", "--yes"])?;
    site.shell("lockgate --cluster $ORIGINAL topic create orders --partitions 6")?;
    site.fill_and_lose_bucket()?;

    step("forget the restore");
    let fleet = site.fleet(&site.new, &copied_by("kafka-1"))?;
    ensure!(fleet.refused(&["stop"])?.1.contains("--yes"));
    fleet.run(&["stop", "--yes"])?;
    let (_, errors) = fleet.refused(&["apply", "--yes"])?;
    ensure!(errors.contains("cluster.create"), "{errors}");

    step("restore");
    site.shell(&commands("fleet.md", "fleet stop")?)?;
    site.has_all_records()?;
    fleet.done(&["plan", "--detailed-exitcode"])?;

    step("start a stopped timer, move it, and switch it off");
    let first = site.lab.machine("kafka-1");
    let start = started(first)?;
    first.run("systemctl stop lockgate-scheduled-copy.timer")?;
    fleet.run(&["apply", "--yes"])?;
    first.run("systemctl is-active lockgate-scheduled-copy.timer")?;
    site.fleet(&site.new, &copied_by("kafka-2"))?.run(&["apply", "--yes"])?;
    fleet.done(&["plan", "--detailed-exitcode"])?;
    first.run(HAS_NO_COPY)?;
    ensure!(started(first)? == start, "a change of the timer has restarted the broker");
    site.fleet(&site.new, journal)?.run(&["apply", "--yes"])?;
    site.lab.machine("kafka-2").run(HAS_NO_COPY).map(drop)
}

#[test]
#[ignore = "minutes: make lab"]
fn role_and_fleet_create_a_cluster_only_once() -> Result<()> {
    let Some(site) = Site::boot(&HOSTS)? else { return Ok(()) };
    let lab = &site.lab;
    let [first, second] = HOSTS.map(|name| lab.machine(name));
    let vars = json!({
        "broker_cluster_url": url(&site.original),
        "broker_environment": credentials(SECRET),
        "broker_package": packages::deb(site.folder.path(), None)?,
        "hardening_enabled": false,
    });
    let refusal = "`cluster.create` is false";

    step("create a cluster, and empty its bucket");
    lab.inventory(&HOSTS[..1], &[], &vars)?;
    lab.play("site", &[])?;
    first.run("systemctl stop lockgate")?;
    for key in site.original.list("")? {
        let object = format!("http://{}/{BUCKET}/{key}", site.original.address());
        stdout_of(Command::new("curl").args(["--fail", "--noproxy", "*", "--request", "DELETE", &object]))?;
    }

    step("neither the service, nor the role, nor a new machine creates another");
    first.run("systemctl start --no-block lockgate")?;
    until(TIMEOUT, "the broker refuses", || first.run(&format!("journalctl --unit lockgate | grep '{refusal}'")).ok())?;
    lab.inventory(&HOSTS, &[], &vars)?;
    let errors = lab.refused("site", &["-e", "broker_ready_timeout=5", "--limit", "kafka-2"])?;
    ensure!(errors.contains(refusal) && errors.contains("-e broker_cluster_create=true"), "{errors}");
    let errors = site.fleet(&site.original, "")?.refused(&["apply", "--yes"])?.1;
    ensure!(errors.contains(refusal) && errors.contains("for one apply"), "{errors}");
    ensure!(site.original.get("kafka/public/ca.pem").is_err(), "there is a new cluster");

    step("start empty with the role");
    site.shell(&commands("ansible.md", "broker_cluster_create=true")?)?;
    site.shell("lockgate --cluster $ORIGINAL topic create orders")?;
    site.fleet(&site.original, "")?.done(&["plan", "--detailed-exitcode"])?;

    step("start empty with the fleet");
    let moved = site.fleet(&site.new, "")?;
    moved.run(&["stop", "--yes"])?;
    let errors = moved.refused(&["apply", "--yes"])?.1;
    ensure!(errors.contains("To start empty on purpose, run once"), "{errors}");
    site.fleet(&site.new, "config.cluster.create = true\n")?.run(&["apply", "--yes"])?;
    site.shell("lockgate --cluster $NEW topic create orders")?;
    second.run("grep -x LOCKGATE_CLUSTER__CREATE=false /etc/lockgate/created").map(drop)
}

#[test]
#[ignore = "minutes: make lab"]
fn playbooks_bring_back_a_lost_bucket() -> Result<()> {
    let Some(site) = Site::boot(&HOSTS)? else { return Ok(()) };
    let lab = &site.lab;
    site.fleet(&site.original, "")?.run(&["apply", "--yes"])?;
    let mut vars = json!({
        "broker_cluster_url": url(&site.original),
        "broker_environment": credentials(SECRET),
        "broker_backup_url": backup_url(&site.backup),
        "broker_backup_host": "kafka-1",
        "broker_backup_environment": copy_credentials(),
        "broker_backup_copy_seconds": 10,
    });
    lab.inventory(&HOSTS, &[], &vars)?;
    let refusal = lab.refused("site", &["-e", "broker_backup_host=kafka-9"])?;
    ensure!(refusal.contains("A backup needs"), "{refusal}");
    ensure!(!lab.play("site", &["--diff", "-v"])?.text.contains(COPY_SECRET), "the playbook prints a secret");
    site.shell("lockgate --cluster $ORIGINAL topic create orders --partitions 6")?;
    site.fill_and_lose_bucket()?;

    step("restore");
    vars["broker_cluster_url"] = url(&site.new).into();
    lab.inventory(&HOSTS, &[], &vars)?;
    site.shell(&commands("ansible.md", "cluster.stop")?)?;
    site.has_all_records()?;
    let again = lab.play("site", &["--check"])?;
    ensure!(again.changes == 0, "{}", again.text);
    // Both tools write the same files and settings.
    site.fleet(&site.new, &site.backup_section("kafka-1"))?.done(&["plan", "--detailed-exitcode"])?;

    step("switch the copy off");
    lab.play("site", &["-e", "broker_backup_url=", "--limit", "kafka-1"])?;
    lab.machine("kafka-1").run(HAS_NO_COPY).map(drop)
}

#[test]
#[ignore = "minutes: make lab"]
fn terraform_brings_back_a_lost_bucket() -> Result<()> {
    let Some(site) = Site::boot(&HOSTS)? else { return Ok(()) };
    let [first, second] = HOSTS.map(|name| site.lab.machine(name).address);
    let key = site.lab.key();
    let backup = backup_url(&site.backup);
    let environment = credentials(SECRET);
    let backup_environment = copy_credentials();
    let config = |cluster: String, more: &str| {
        format!(
            r#"
provider "lockgate" {{ alias = "hosts" }}
provider "lockgate" {{ cluster = lockgate_fleet.events.cluster }}
resource "lockgate_topic" "orders" {{ name = "orders" }}
resource "lockgate_fleet" "events" {{
  provider           = lockgate.hosts
  cluster            = {cluster:?}
  hosts              = {{ kafka-1 = {{ address = "{first}" }}, kafka-2 = {{ address = "{second}" }} }}
  ssh                = {{ user = "root", private_key_file = {key:?}, new_hosts = "pin" }}
  environment        = {environment}
  backup             = {{ url = {backup:?}, host = "kafka-1", copy_seconds = 10 }}
  backup_environment = {backup_environment}
  {more}
}}
"#
        )
    };
    let create = r#"config = { "cluster.create" = true }"#;
    let mut terraform = Terraform::new(&config(url(&site.original), create))?;
    terraform.set_timeout(TIMEOUT);
    for (name, value) in site.variables()? {
        terraform.set(name, &value);
    }
    terraform.apply().with_context(|| site.lab.journals())?;
    ensure!(!terraform.state()?.contains(COPY_SECRET), "the state has a secret");

    step("refuse another URL for brokers that may create a cluster, or that run");
    let apply = ["apply", "-auto-approve", "-target=lockgate_fleet.events"];
    terraform.write("main.tf", &config(url(&site.new), create))?;
    terraform.run(&apply)?.includes("protected from deletion")?;
    terraform.write("main.tf", &config(url(&site.new), ""))?;
    terraform.run(&apply)?.includes("stop it first")?;
    site.fill_and_lose_bucket()?;

    step("restore");
    terraform.set("HOSTS", &format!("root@{first} root@{second}"));
    terraform.set("TF_CLI_ARGS_apply", "-auto-approve");
    let ssh = format!("ssh -i {key:?} -o UserKnownHostsFile={:?} ", site.lab.known_hosts()?);
    terraform.write("restore.sh", &commands("fleet.md", "$HOSTS")?.replace("ssh ", &ssh))?;
    terraform.script("restore.sh")?.succeeded().with_context(|| site.lab.journals())?;
    site.has_all_records()?;
    terraform.plans_nothing()
}

#[test]
#[ignore = "minutes: make lab"]
fn single_broker_is_restored_and_never_loses_its_folder() -> Result<()> {
    let Some(site) = Site::boot(&["kafka-1"])? else { return Ok(()) };
    let host = site.lab.machine("kafka-1");
    host.run("mkdir /srv/backup /var/lib/lockgate && mount -t tmpfs -o size=8G none /var/lib/lockgate")?;
    let fleet = FleetFile::write(site.folder.path(), &site.lab, None, &["kafka-1"], "")?;
    fleet.run(&["apply", "--yes"])?;
    site.lab.inventory(&["kafka-1"], &[], &json!({}))?;

    let lockgate = "lockgate --cluster file:///var/lib/lockgate";
    let produce = |value: &str| host.run(&format!("echo {value} | {lockgate} produce orders"));
    let records = || host.run(&format!("{lockgate} consume orders --from-beginning --exit-at-end"));
    host.run(&format!("{lockgate} topic create orders --partitions 1"))?;
    produce("saved")?;

    for (page, tool) in [("ansible.md", "cluster."), ("fleet.md", "fleet ")] {
        step(page);
        host.run("rm -f /srv/backup/*")?;
        site.shell(&commands(page, &format!("{tool}backup"))?)?;
        produce("later")?;
        site.shell(&commands(page, &format!("{tool}restore"))?)?;
        ensure!(records()? == "saved\n");
    }

    step("refuse bad archives");
    let good = "/srv/backup/monday.tar";
    produce("precious")?;
    let start = started(host)?;
    host.run(&format!("cd /srv && head -c 20480 {good} >cut && cp {good}.sha256 cut.sha256"))?;
    host.run("cd /srv && tar -cf other -C /etc hostname && sha256sum <other >other.sha256")?;
    for (path, reason) in
        [("/srv/cut", "is damaged"), ("/srv/other", "is not the backup"), ("/srv/$(a) b", "$(a) b"), ("a", "absolute")]
    {
        let (_, errors) = fleet.refused(&["restore", "kafka-1", path, "--yes"])?;
        ensure!(errors.contains(reason), "{errors}");
    }
    let refusal = site.lab.refused("restore", &["--limit", "kafka-1", "-e", "broker_archive=/srv/cut"])?;
    ensure!(refusal.contains("/srv/cut is damaged"), "{refusal}");
    ensure!(fleet.refused(&["backup", "kafka-1", good])?.1.contains("already exists"));
    ensure!(started(host)? == start, "the broker was restarted");

    step("back up to a full disk");
    host.run("mount -t tmpfs -o size=16k none /mnt")?;
    fleet.refused(&["backup", "kafka-1", "/mnt/a"])?;
    ensure!(until(TIMEOUT, "the broker runs again", || records().ok())? == "saved\nprecious\n");
    ensure!(host.run("ls /mnt")?.is_empty(), "a part of the archive is left");

    step("interrupt the restore while the old files move, and while the new ones do");
    let restore = ["restore", "kafka-1", good, "--yes"];
    for target in [".restore-old", "."] {
        let script = format!("#!/bin/sh\n[ $2 = {target} ] || exec /bin/mv \"$@\"\n/bin/mv $1 $2 $3 $4; exit 1");
        host.run(&format!("echo '{script}' >/usr/local/bin/mv && chmod +x /usr/local/bin/mv"))?;
        fleet.refused(&restore)?;
        host.run("rm /usr/local/bin/mv && ! systemctl start lockgate")?;
        ensure!(fleet.refused(&["backup", "kafka-1", "/srv/half"])?.1.contains("interrupted"));
    }
    fleet.done(&restore)?;
    ensure!(records()? == "saved\n");
    fleet.done(&["plan", "--detailed-exitcode"])?;

    step("go back to the former content");
    let former = "$(grep -rl precious replaced-* | cut -d / -f 1 | uniq)";
    host.run(&format!(
        "cd /var/lib/lockgate && tar -cf /srv/old -C {former} . && sha256sum </srv/old >/srv/old.sha256"
    ))?;
    fleet.done(&["restore", "kafka-1", "/srv/old", "--yes"])?;
    ensure!(records()? == "saved\nprecious\n");
    Ok(())
}
