//! Keytabs that Ansible and `lockgate fleet` install in turn on one machine.

use anyhow::{Context, Result, ensure};
use lockgate_harness::command::stdout_of;
use lockgate_harness::fleet_file::FleetFile;
use lockgate_harness::kcat::Kcat;
use lockgate_harness::kdc::Kdc;
use lockgate_harness::lab::Lab;
use lockgate_harness::lab_cluster::started;
use lockgate_harness::packages;
use lockgate_harness::step;
use serde_json::json;

const INSTALLED: &str = "/etc/lockgate/secrets/broker.keytab";

#[test]
#[ignore = "make lab"]
fn both_tools_install_and_replace_a_keytab() -> Result<()> {
    step("install the keytab with Ansible");
    let Some(lab) = Lab::boot(&["kafka-1"])? else { return Ok(()) };
    let machine = lab.machine("kafka-1");
    let folder = tempfile::tempdir()?;
    let kdc = Kdc::start()?;
    let service = format!("kafka/{}", machine.address);
    let keytab = kdc.add_principal(&service)?;
    kdc.add_principal("alice")?;
    let package = packages::deb_with_xz(folder.path())?;
    let variables = json!({"broker_package": package, "broker_keytab": keytab, "hardening_enabled": false});
    lab.inventory(&["kafka-1"], &[], &variables)?;
    lab.play("site", &[])?;
    let start = started(machine)?;

    let ca = folder.path().join("ca.pem");
    let config = folder.path().join("kcat.conf");
    std::fs::write(&ca, machine.run("cat /var/lib/lockgate/public/ca.pem")?)?;
    std::fs::write(&config, Kdc::kcat_config(&format!("{}:9093", machine.address), &ca))?;
    let logs_in = || -> Result<()> {
        kdc.login("alice")?;
        let mut kcat = Kcat::configured(&config).command(&["-L", "-m", "60"]);
        stdout_of(kcat.envs(kdc.environment("alice"))).map(drop).with_context(|| lab.journals())
    };
    logs_in()?;
    ensure!(machine.run(&format!("stat -c '%a %U %G' {INSTALLED}"))?.trim() == "640 root lockgate");

    step("plan with fleet");
    let without_keytab = format!(
        "ssh = {{ user = \"root\", private_key_file = {}, known_hosts_file = {} }}\nhosts.kafka-1.address = \"{}\"\n",
        json!(lab.key()),
        json!(lab.known_hosts()?),
        machine.address
    );
    let fleet = FleetFile::with_text(
        folder.path(),
        &format!("{without_keytab}hosts.kafka-1.keytab_file = {}\n", json!(keytab)),
    )?;
    fleet.done(&["plan", "--detailed-exitcode"]).context("the tools write different files")?;

    step("replace the keytab with each tool");
    kdc.change_key(&service, "aes256-cts-hmac-sha1-96")?;
    fleet.done(&["apply", "--yes"])?;
    logs_in()?;
    kdc.change_key(&service, "aes256-cts-hmac-sha1-96")?;
    ensure!(lab.play("site", &[])?.changes == 1, "more than the keytab has changed");

    step("refuse the keytab of another principal");
    std::fs::copy(kdc.keytab("alice"), &keytab)?;
    for refusal in [fleet.refused(&["apply", "--yes"])?.1, lab.refused("site", &[])?] {
        ensure!(refusal.contains("kerberos.keytab"), "{refusal}");
    }
    logs_in()?;
    ensure!(started(machine)? == start, "the broker was restarted");

    step("remove the keytab");
    FleetFile::with_text(folder.path(), &without_keytab)?.done(&["apply", "--yes"])?;
    machine.run(&format!("test ! -e {INSTALLED} && ! grep GSSAPI /etc/lockgate/lockgate.toml")).map(drop)
}
