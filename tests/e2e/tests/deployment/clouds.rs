//! Machines with the inputs of a cloud: user-data from the Terraform modules, the cloud's metadata service, and a load
//! balancer.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::process::Command;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use lockgate_harness::balancer::Balancer;
use lockgate_harness::broker::binary;
use lockgate_harness::bucket::BUCKET;
use lockgate_harness::cloud::Cloud;
use lockgate_harness::command::stdout_of;
use lockgate_harness::emulator::Emulator;
use lockgate_harness::lab::{HOST, Lab, Machine};
use lockgate_harness::program::workspace;
use lockgate_harness::{packages, until};
use serde::Deserialize;

const BROKERS: [&str; 3] = ["b1", "b2", "b3"];
const CLIENTS: u16 = 9093;
const OPERATIONS: u16 = 9644;
const BROKER_GONE_ALERT: &str = "LockgateBrokerGone";

/// The user-data that a cloud's module creates for its machines, and the names in it.
#[derive(Deserialize)]
struct UserData {
    broker: String,
    monitoring: String,
    jump_host: String,
    cluster_url: String,
    load_balancer: String,
}

impl UserData {
    /// Replaces the cloud's bucket, load balancer and services by the lab's.
    fn of(module: &str, place: &CloudMachines) -> Result<Self> {
        let CloudMachines { lab, cloud, url, package, .. } = place;
        let program = workspace().join("tests/lab/user-data");
        let printed = stdout_of(Command::new(program).arg(module).args([package, &lab.key().with_extension("pub")]))?;
        let mut user_data: Self = serde_json::from_str(&printed)?;
        let UserData { broker, monitoring, jump_host, cluster_url, load_balancer } = &mut user_data;
        *jump_host = cloud.replace_services(jump_host);
        for text in [broker, monitoring] {
            ensure!(text.contains(&*cluster_url) && text.contains(&*load_balancer), "it names neither: {text}");
            *text =
                cloud.replace_services(&text.replace(&*cluster_url, url).replace(&*load_balancer, &HOST.to_string()));
        }
        Ok(user_data)
    }
}

/// The machines of a lab with the services of one cloud.
struct CloudMachines {
    lab: Lab,
    cloud: Cloud,
    url: String,
    /// Environment variables with which Terraform's machine accesses the bucket.
    login: String,
    /// The same for brokers, which otherwise request credentials from the cloud.
    broker_login: String,
    package: PathBuf,
    folder: tempfile::TempDir,
}

impl CloudMachines {
    fn new(lab: Lab, url: String, login: String, broker_login: String) -> Result<Self> {
        let folder = tempfile::tempdir()?;
        let package = packages::deb(folder.path(), None)?;
        Ok(Self { lab, cloud: Cloud::start(std::fs::read(&package)?)?, url, login, broker_login, package, folder })
    }

    /// Runs cloud-init on a machine, as at its first boot in the cloud.
    fn begin(&self, machine: &Machine, user_data: &str) -> Result<()> {
        machine.run(&format!("systemctl set-environment {} {}", self.cloud.variables(), self.broker_login))?;
        let file = tempfile::NamedTempFile::new()?;
        std::fs::write(file.path(), user_data)?;
        let seed = "/var/lib/cloud/seed/nocloud";
        machine.run(&format!("mkdir -p {seed}; echo 'instance-id: {}' >{seed}/meta-data", machine.name))?;
        machine.send(file.path(), &format!("{seed}/user-data"))?;
        // The machine already has its network and SSH keys, which cloud-init must not change.
        let kept = [
            "datasource_list: [NoCloud]",
            "network: {config: disabled}",
            "disable_root: false",
            "ssh_deletekeys: false",
            "locale: false",
        ];
        machine.run(&format!("printf '%s\\n' '{}' >/etc/cloud/cloud.cfg.d/99-lab.cfg", kept.join("' '")))?;
        let begun =
            machine.run("cloud-init init && cloud-init modules --mode config && cloud-init modules --mode final");
        begun.map(drop).with_context(|| machine.run("grep -A15 WARNING /var/log/cloud-init.log").unwrap_or_default())
    }

    /// A machine with a stock image, which installs the broker itself.
    fn make_broker(&self, machine: &Machine, user_data: &str) -> Result<()> {
        // Clients and Terraform have to use the load balancer. Only brokers know each other's addresses.
        machine.run(&format!(
            "nft add table inet cloud; nft 'add chain inet cloud input {{ type filter hook input priority 0; }}'; \
             nft add rule inet cloud input ip saddr {} drop",
            self.lab.machine("ops").address
        ))?;
        self.begin(machine, user_data)
    }

    /// One apply creates machines, cluster and topic.
    fn apply(&self, user_data: &UserData) -> Result<()> {
        let ops = self.lab.machine("ops");
        let path = std::env::var_os("PATH").context("no PATH")?;
        let terraform = std::env::split_paths(&path).map(|folder| folder.join("terraform")).find(|file| file.is_file());
        ops.send(&terraform.context("terraform is missing")?, "/usr/bin/terraform")?;
        ops.send(&binary("terraform-provider-lockgate")?, "/root/terraform-provider-lockgate")?;
        ops.send(&binary("lockgate")?, "/usr/bin/lockgate")?;
        let overrides = "provider_installation {\\n dev_overrides {\\n \"lockgate/lockgate\" = \"/root\"\\n }\\n}\\n";
        ops.run(&format!("printf '{overrides}' >/root/.terraformrc"))?;
        let write = |name: &str, text: &str| {
            let file = self.folder.path().join(name);
            std::fs::write(&file, text)?;
            ops.send(&file, &format!("/root/{name}"))
        };
        write("user-data", &user_data.broker)?;
        write(
            "main.tf",
            &format!(
                r#"
                terraform {{
                  required_providers {{
                    lockgate = {{ source = "lockgate/lockgate" }}
                  }}
                }}
                resource "terraform_data" "broker" {{
                  for_each = toset({BROKERS:?})
                  provisioner "local-exec" {{
                    command = "curl --silent --fail --upload-file user-data {machines}/${{each.key}}"
                  }}
                }}
                resource "terraform_data" "cluster_url" {{
                  input      = "{url}"
                  depends_on = [terraform_data.broker]
                }}
                provider "lockgate" {{
                  cluster = terraform_data.cluster_url.output
                }}
                resource "lockgate_topic" "orders" {{
                  name       = "orders"
                  partitions = 12
                }}
                "#,
                machines = self.cloud.machines(),
                url = self.url,
            ),
        )?;
        thread::scope(|scope| {
            let applied = scope.spawn(|| self.ops("terraform apply -auto-approve"));
            for _ in BROKERS {
                let wanted = until(Duration::from_secs(120), "Terraform plans a machine", || self.cloud.wanted());
                let (name, user_data) = wanted?;
                self.make_broker(self.lab.machine(&name), &user_data)?;
            }
            applied.join().map_err(|_| anyhow::anyhow!("it panicked"))?.map(drop)
        })
    }

    /// Starts the jump host, and returns the host key that it publishes.
    fn make_jump_host(&self, user_data: &str) -> Result<String> {
        self.begin(self.lab.machine("jump"), user_data)?;
        until(Duration::from_secs(60), "the jump host publishes its key", || self.cloud.host_key())
    }

    /// Terraform's machine reaches brokers through the jump host, and nothing else.
    fn pass_jump_host(&self, variables: &str) -> Result<()> {
        let (jump, broker) = (self.lab.machine("jump").address, self.lab.machine("b1").address);
        self.lab.machine("ops").send(&self.lab.key(), "/root/ssh_key")?;
        let listed = self.ops(&format!(
            "{variables} LOCKGATE_SSH_PRIVATE_KEY_FILE=/root/ssh_key lockgate --ssh jump@{jump} topic describe orders"
        ))?;
        ensure!(listed.contains("orders"), "{listed}");
        let ssh = format!("timeout 10 ssh -i /root/ssh_key -o StrictHostKeyChecking=no -o BatchMode=yes jump@{jump}");
        for forbidden in ["true".to_owned(), format!("-W {broker}:22")] {
            ensure!(self.ops(&format!("{ssh} {forbidden} </dev/null")).is_err(), "the jump host allows {forbidden}");
        }
        Ok(())
    }

    /// Runs a command on Terraform's machine.
    fn ops(&self, command: &str) -> Result<String> {
        let variables = format!("CHECKPOINT_DISABLE=1 LOCKGATE_CLUSTER='{}' {}", self.url, self.login);
        self.lab.machine("ops").run(&format!("{variables} {command}")).with_context(|| self.lab.journals())
    }

    /// Waits until this many brokers have joined and lead their share.
    fn brokers(&self, count: usize) -> Result<String> {
        self.ops(&format!("lockgate cluster status --wait-balanced --brokers {count}"))
    }

    /// A machine with the content of the monitoring image and a mounted disk.
    fn make_monitoring(&self, user_data: &str) -> Result<()> {
        let watch = self.lab.machine("watch");
        watch.send(&self.package, "/root/lockgate.deb")?;
        watch.run(
            "dpkg --install /root/lockgate.deb; apt-get install --yes --quiet --no-install-recommends prometheus prometheus-alertmanager; \
             systemctl stop prometheus; mount -t tmpfs none /var/lib/prometheus; \
             echo 'ARGS=\"--web.listen-address=127.0.0.1:9095 --cluster.listen-address=\"' >/etc/default/prometheus-alertmanager",
        )?;
        let rules = workspace().join("ansible/roles/monitoring/files/lockgate.rules.yml");
        watch.send(&rules, "/etc/prometheus/lockgate.rules.yml")?;
        self.begin(watch, user_data)
    }

    /// Waits until Prometheus scrapes exactly this many brokers.
    fn watched(&self, count: usize) -> Result<()> {
        let asked = |query: &str| {
            let url = format!("127.0.0.1:9090/api/v1/query?query={query}");
            self.lab.machine("watch").run(&format!("curl -sf '{url}'")).map(|found| found.matches("\"host\"").count())
        };
        self.soon(&format!("{count} brokers are watched"), || {
            let found = (asked("up%7Bjob=%22lockgate%22%7D==1").ok()?, asked("up%7Bjob=%22lockgate%22%7D").ok()?);
            (found == (count, count)).then_some(())
        })
    }

    /// The alerts that Alertmanager sends.
    fn alerts(&self) -> Result<String> {
        self.lab.machine("watch").run("curl -sf 127.0.0.1:9095/api/v2/alerts")
    }

    fn soon(&self, what: &str, mut probe: impl FnMut() -> Option<()>) -> Result<()> {
        let journal = || self.lab.machine("watch").run("journalctl --no-pager --lines 40").unwrap_or_default();
        until(Duration::from_secs(240), what, || {
            thread::sleep(Duration::from_secs(2));
            probe()
        })
        .with_context(journal)
    }
}

/// The steps that machines of every cloud have in common. `serves`: whether a broker has reported to its cloud that it
/// is ready; `leave`: the planned termination of a machine in this cloud; `publish`: makes the jump host's key known, and returns
/// variables for clients.
fn form_cluster(
    place: &CloudMachines,
    module: &str,
    zones: [&str; 3],
    publish: impl Fn(&str) -> Result<String>,
    serves: impl Fn(&Machine) -> bool,
    leave: impl Fn(&Machine) -> Result<()>,
) -> Result<()> {
    let machine = |name| place.lab.machine(name);
    let addresses: [Ipv4Addr; 3] = BROKERS.map(|name| machine(name).address);
    let _clients = Balancer::start(HOST, CLIENTS, &addresses)?;
    let _operations = Balancer::start(HOST, OPERATIONS, &addresses)?;
    let user_data = UserData::of(module, place)?;
    place.apply(&user_data)?;
    ensure!(machine("ops").run(&format!("timeout 1 bash -c '</dev/tcp/{}/{CLIENTS}'", addresses[0])).is_err());
    let status = place.brokers(3)?;
    ensure!(zones.iter().all(|zone| status.contains(zone)), "not every zone has a broker: {status}");
    for name in BROKERS {
        let notified = || serves(machine(name)).then_some(());
        until(Duration::from_secs(30), "the cloud is notified that the broker serves", notified)?;
    }

    let host_key = place.make_jump_host(&user_data.jump_host)?;
    place.pass_jump_host(&publish(&host_key)?)?;

    place.make_monitoring(&user_data.monitoring)?;
    place.watched(3)?;
    leave(machine("b3"))?;
    place.brokers(2)?;
    place.watched(2)?;
    // Longer than it takes to fire.
    thread::sleep(Duration::from_secs(100));
    ensure!(
        !place.alerts()?.contains(BROKER_GONE_ALERT),
        "alert for a broker that left as planned: {}",
        place.alerts()?
    );
    // Without a clean stop.
    machine("b2").run("systemctl kill --signal KILL lockgate; systemctl stop lockgate")?;
    place.soon("a lost broker is missed", || place.alerts().ok()?.contains(BROKER_GONE_ALERT).then_some(()))?;
    // Amazon's own service does this automatically.
    if module != "aws" {
        let notified = || place.cloud.has_received(machine("watch").address, "alerts").then_some(());
        place.soon("an alert arrives at a service that requires a secret", notified)?;
    }
    place.watched(1)?;
    machine("b2").run("systemctl start lockgate")?;
    place.watched(2)
}

/// An instance keeps running while its broker is healthy, even without the bucket, and shuts down when its broker is
/// not.
fn unhealthy_machine_is_replaced(machine: &Machine, store: SocketAddr) -> Result<()> {
    let unit = "/etc/systemd/system/lockgate-health.service";
    let impatient = "s/retry 600/retry 10/; s/time 600/time 10/; s/sleep 60/sleep 1/";
    machine.run(&format!("sed -i '{impatient}' {unit}; systemctl daemon-reload; systemctl restart lockgate-health"))?;
    machine.run(&format!("nft add rule inet cloud input ip saddr {} tcp sport {} drop", store.ip(), store.port()))?;
    let unready = || machine.run("curl -sfk https://127.0.0.1:9644/readyz").is_err().then_some(());
    until(Duration::from_secs(60), "the broker reports its bucket as unreachable", unready)?;
    thread::sleep(Duration::from_secs(20));
    machine
        .run("systemctl is-active lockgate-health")
        .context("a machine is replaced because the bucket is unreachable")?;
    machine.run("systemctl stop --no-block lockgate")?;
    until(Duration::from_secs(90), "the machine turns itself off", || machine.run("true").is_err().then_some(()))
}

fn boot() -> Result<Option<Lab>> {
    Lab::boot(&["b1", "b2", "b3", "watch", "ops", "jump"])
}

/// For stores that the test cannot write to.
fn as_variable(host_key: &str) -> Result<String> {
    Ok(format!("LOCKGATE_SSH_HOST_KEY='{}'", host_key.trim_end()))
}

/// The group announces a machine's termination, and waits until its broker has handed over all shards.
fn end(place: &CloudMachines, machine: &Machine) -> Result<()> {
    place.cloud.end(machine.address);
    let notified = || place.cloud.has_received(machine.address, "drained").then_some(());
    let heard = until(Duration::from_secs(60), "the cloud is notified that the machine may terminate", notified);
    heard.with_context(|| place.lab.journals())?;
    machine.run("systemctl stop lockgate").map(drop)
}

#[test]
#[ignore = "minutes: make lab"]
fn aws_machines_form_cluster() -> Result<()> {
    let Some(lab) = boot()? else { return Ok(()) };
    let store = lab.store()?;
    let url = format!("s3://{BUCKET}/events?region=us-east-1&endpoint=http://{}", store.address());
    let login = "AWS_ACCESS_KEY_ID=test AWS_SECRET_ACCESS_KEY=test".to_owned();
    let place = CloudMachines::new(lab, url, login, String::new())?;
    let serves = |machine: &Machine| place.cloud.has_received(machine.address, "ready");
    let zones = ["eu-central-1a", "eu-central-1b", "eu-central-1c"];
    let publish = |host_key: &str| store.put("events/public/jump_host.pub", host_key).map(|()| String::new());
    form_cluster(&place, "aws", zones, publish, serves, |machine| end(&place, machine))?;
    unhealthy_machine_is_replaced(place.lab.machine("b1"), store.address())
}

#[test]
#[ignore = "minutes: make lab"]
fn azure_machines_form_cluster() -> Result<()> {
    let Some(lab) = boot()? else { return Ok(()) };
    let store = Emulator::of_azure(HOST)?;
    let place = CloudMachines::new(lab, store.url.clone(), store.login.clone(), store.login.clone())?;
    // The scale set announces it through the instance's metadata.
    let serves = |machine: &Machine| {
        machine.run("curl -sf 127.0.0.1:9645/healthz").is_ok_and(|answer| answer.contains("\"Healthy\""))
    };
    let zones = ["westeurope-1", "westeurope-2", "westeurope-3"];
    form_cluster(&place, "azure", zones, as_variable, serves, |machine| end(&place, machine))
}

#[test]
#[ignore = "minutes: make lab"]
fn google_machines_form_cluster() -> Result<()> {
    let Some(lab) = boot()? else { return Ok(()) };
    let store = Emulator::of_google(HOST)?;
    let place = CloudMachines::new(lab, store.url.clone(), store.login.clone(), String::new())?;
    // The group polls the broker, and shuts instances down without notice.
    let serves = |machine: &Machine| machine.run("curl -sfk https://127.0.0.1:9644/readyz").is_ok();
    let leave = |machine: &Machine| machine.run("systemctl stop lockgate").map(drop);
    let zones = ["europe-west1-b", "europe-west1-c", "europe-west1-d"];
    form_cluster(&place, "gcp", zones, as_variable, serves, leave)
}
