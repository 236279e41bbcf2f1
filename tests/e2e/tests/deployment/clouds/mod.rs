//! Machines with the inputs of a cloud: user-data from the Terraform modules, the cloud's metadata service, and a load
//! balancer.

mod machines;
mod monitoring;
mod user_data;

use std::net::{Ipv4Addr, SocketAddr};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use lockgate_harness::balancer::Balancer;
use lockgate_harness::bucket::BUCKET;
use lockgate_harness::cloud::Receiver;
use lockgate_harness::emulator::Emulator;
use lockgate_harness::lab::{HOST, Lab, Machine};
use lockgate_harness::{step, until};

use self::machines::CloudMachines;
use self::monitoring::Monitoring;
use self::user_data::UserData;

const BROKERS: [&str; 3] = ["b1", "b2", "b3"];
const CLIENTS: u16 = 9093;
const OPERATIONS: u16 = 9644;
const BROKER_GONE_ALERT: &str = "LockgateBrokerGone";
/// Enough for the installation of packages, or for an alert to fire, on a loaded machine.
const TIMEOUT: Duration = Duration::from_secs(600);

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
    step("create the cluster");
    let machine = |name| place.lab.machine(name);
    let addresses: [Ipv4Addr; 3] = BROKERS.map(|name| machine(name).address);
    let _clients = Balancer::start(HOST, CLIENTS, &addresses)?;
    let _operations = Balancer::start(HOST, OPERATIONS, &addresses)?;
    let user_data = UserData::of(module, place)?;
    place.cloud.permit_creation(user_data.permit_stamp()?);
    place.apply(&user_data)?;
    ensure!(machine("ops").run(&format!("timeout 1 bash -c '</dev/tcp/{}/{CLIENTS}'", addresses[0])).is_err());
    let status = place.brokers(3)?;
    ensure!(zones.iter().all(|zone| status.contains(zone)), "not every zone has a broker: {status}");
    place.ops(&format!("lockgate cluster status --wait-revision {}", user_data.revision))?;
    for name in BROKERS {
        until(Duration::from_secs(30), "the cloud is notified that the broker serves", || {
            serves(machine(name)).then_some(())
        })?;
    }
    until(TIMEOUT, "the permit is used up", || (!place.cloud.permits_creation()).then_some(()))?;

    step("connect through the jump host");
    let host_key = place.make_jump_host(&user_data.jump_host)?;
    place.pass_jump_host(&publish(&host_key)?)?;

    step("start the monitoring machines");
    let stock = Monitoring::on_stock_image(place, &user_data.monitoring)?;
    let both = [&stock, &Monitoring::on_monitoring_image(place, &user_data.monitoring_image)?];
    let scraped = |count| both.iter().try_for_each(|monitoring| monitoring.scrapes(count));
    scraped(3)?;
    stock.has_figures_of_machines(3)?;
    stock.shows_dashboards()?;

    step("remove a broker without an alert");
    leave(machine("b3"))?;
    place.brokers(2)?;
    scraped(2)?;
    // If a broker that has left as planned caused an alert, it would have fired by this time.
    let fired = Instant::now() + Duration::from_secs(100);
    failed_start_is_on_console(machine("b3"))?;
    thread::sleep(fired.saturating_duration_since(Instant::now()));
    both.iter().try_for_each(|monitoring| monitoring.has_been_silent())?;

    step("kill a broker and get the alert");
    // A killed broker loses the entries of its last seconds, so this one has to be in the bucket before.
    let log_of_b2 = || place.ops("lockgate logs --since 1h --host b2").ok().filter(|log| log.contains("broker ready"));
    until(TIMEOUT, "the broker has uploaded its log", log_of_b2)?;
    machine("b2").run("systemctl kill --signal KILL lockgate; systemctl stop lockgate")?;
    for monitoring in both {
        monitoring.notifies(Receiver::Webhook, BROKER_GONE_ALERT)?;
        if module == "aws" {
            monitoring.notifies(Receiver::Sns, BROKER_GONE_ALERT)?;
        }
    }
    scraped(1)?;
    until(TIMEOUT, "another broker serves the log of the killed one", log_of_b2)?;

    step("start the killed broker again");
    machine("b2").run("systemctl start lockgate")?;
    scraped(2)?;
    start_script_has_run(machine("b2"))
}

/// Checks that the start script has run once although the broker was restarted, and has prepared what an agent needs.
fn start_script_has_run(machine: &Machine) -> Result<()> {
    let started = machine.run("cat /root/started")?;
    let has_run_once = started.starts_with("root 100% lockgate ") && started.lines().count() == 1;
    ensure!(has_run_once, "the start script wrote: {started}");
    let scrape =
        r#"curl -sfk -H "Authorization: Bearer $(cat /etc/lockgate-metrics.token)" https://127.0.0.1:9644/metrics"#;
    ensure!(machine.run(scrape)?.contains("lockgate_cluster_brokers "), "an agent gets no metrics");
    Ok(())
}

/// The console shows why a broker has exited, and what one waits for. In the lab it is a file.
fn failed_start_is_on_console(machine: &Machine) -> Result<()> {
    let shows = |text: &str| {
        let console = || machine.run("cat /dev/console").unwrap_or_default();
        until(TIMEOUT, &format!("the console shows {text:?}"), || {
            thread::sleep(Duration::from_secs(2));
            console().contains(text).then_some(())
        })
        .with_context(console)
    };
    let config = "/etc/lockgate/lockgate.toml";
    machine.run(&format!("sed -i '1i no_such_setting = 1' {config}; systemctl start --no-block lockgate"))?;
    shows("no_such_setting")?;
    // A start that neither ends nor fails. A real broker that waits would disturb the cluster.
    let waiting = "[Service]\nExecStartPre=/usr/bin/echo waiting for the cluster\nExecStartPre=/usr/bin/sleep infinity";
    machine.run(&format!(
        "echo '{waiting}' >/etc/systemd/system/lockgate.service.d/waiting.conf; systemctl daemon-reload; \
         systemctl start --no-block lockgate"
    ))?;
    shows("waiting for the cluster")?;
    machine.run("systemctl stop --no-block lockgate").map(drop)
}

/// An instance keeps running while its broker is healthy, even without the bucket, and shuts down when its broker is
/// not.
fn unhealthy_machine_is_replaced(machine: &Machine, store: SocketAddr) -> Result<()> {
    let unit = "/etc/systemd/system/lockgate-health.service";
    let impatient = "s/retry 600/retry 10/; s/time 600/time 10/; s/sleep 60/sleep 1/";
    machine.run("sed -i 's/sleep 10/sleep 1/' /etc/lockgate/replace")?;
    machine.run(&format!("sed -i '{impatient}' {unit}; systemctl daemon-reload; systemctl restart lockgate-health"))?;
    machine.run(&format!("nft add rule inet cloud input ip saddr {} tcp sport {} drop", store.ip(), store.port()))?;
    let unready = || machine.run("curl -sfk https://127.0.0.1:9644/readyz").is_err().then_some(());
    until(Duration::from_secs(60), "the broker reports its bucket as unreachable", unready)?;
    thread::sleep(Duration::from_secs(20));
    machine
        .run("systemctl is-active lockgate-health")
        .context("a machine is replaced because the bucket is unreachable")?;
    machine.run("systemctl stop --no-block lockgate")?;
    until(Duration::from_secs(90), "the machine shuts down", || machine.run("true").is_err().then_some(()))
}

fn boot() -> Result<Option<Lab>> {
    // A host with little free space would fire the alert for full disks.
    Lab::boot_with(&["b1", "b2", "b3", "watch", "ops", "jump", "image"], Some("4G"))
}

/// Passes the jump host's key in a variable, for stores that the test cannot write to.
fn as_variable(host_key: &str) -> Result<String> {
    Ok(format!("LOCKGATE_SSH_HOST_KEY='{}'", host_key.trim_end()))
}

/// The group announces a machine's termination, and waits until its broker has handed over all shards.
fn end(place: &CloudMachines, machine: &Machine) -> Result<()> {
    place.cloud.end(machine.address);
    let heard = until(Duration::from_secs(60), "the cloud is notified that the machine may terminate", || {
        place.cloud.has_received(machine.address, "drained").then_some(())
    });
    heard.with_context(|| place.lab.journals())?;
    machine.run("systemctl stop lockgate").map(drop)
}

#[test]
#[ignore = "minutes: make lab-terraform"]
fn aws_machines_form_cluster() -> Result<()> {
    let Some(lab) = boot()? else { return Ok(()) };
    let store = lab.store()?;
    let url = format!("s3://{BUCKET}/events?region=us-east-1&endpoint=http://{}", store.address());
    let login = "AWS_ACCESS_KEY_ID=test AWS_SECRET_ACCESS_KEY=test".to_owned();
    // Lab machines have AWS_EC2_METADATA_DISABLED, so their services get the role's credentials as variables.
    let role = format!("{login} AWS_SESSION_TOKEN=session");
    let place = CloudMachines::new(lab, url, login, role)?;
    let serves = |machine: &Machine| place.cloud.has_received(machine.address, "ready");
    let zones = ["eu-central-1a", "eu-central-1b", "eu-central-1c"];
    let publish = |host_key: &str| store.put("events/public/jump_host.pub", host_key).map(|()| String::new());
    form_cluster(&place, "aws", zones, publish, serves, |machine| end(&place, machine))?;

    step("replace an unhealthy machine");
    unhealthy_machine_is_replaced(place.lab.machine("b1"), store.address())
}

#[test]
#[ignore = "minutes: make lab-terraform"]
fn azure_machines_form_cluster() -> Result<()> {
    let Some(lab) = boot()? else { return Ok(()) };
    let store = Emulator::of_azure(HOST)?;
    let place = CloudMachines::new(lab, store.url.clone(), store.login.clone(), store.login.clone())?;
    // The scale set polls the broker's health, and announces a termination through the instance's metadata.
    let serves = |machine: &Machine| {
        machine.run("curl -sf 127.0.0.1:9645/healthz").is_ok_and(|answer| answer.contains("\"Healthy\""))
    };
    let zones = ["westeurope-1", "westeurope-2", "westeurope-3"];
    form_cluster(&place, "azure", zones, as_variable, serves, |machine| end(&place, machine))
}

#[test]
#[ignore = "minutes: make lab-terraform"]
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
