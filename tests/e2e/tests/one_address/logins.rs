//! Logins that depend on the broker's name or on the TLS handshake, through forwarded connections.

use std::fs;

use anyhow::{Context, Result, ensure};
use lockgate_client::admin::{AclOperation, AclResourceType};
use lockgate_harness::arguments::{Brokers, Partitions};
use lockgate_harness::broker::{Options, free_ports};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::guide::Prompt;
use lockgate_harness::kdc::Kdc;
use lockgate_harness::operator::Operator;
use lockgate_harness::step;

use super::haproxy::has_own_hosts;
use super::{DOMAIN, Front, forwarded_bytes, listener};

const PKI: &str = "
new='openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'
$new -subj /CN=CA -keyout ca.key -out ca.pem
$new -subj /CN=bob -addext basicConstraints=critical,CA:FALSE -CA ca.pem -CAkey ca.key -keyout bob.key -out bob.pem
";

#[test]
#[ignore = "needs root: make test-one-address"]
fn kcat_reaches_all_brokers_with_kerberos_and_with_a_certificate() -> Result<()> {
    if !has_own_hosts("one_address::logins::kcat_reaches_all_brokers_with_kerberos_and_with_a_certificate")? {
        return Ok(());
    }

    step("create the keytab and the certificates");
    let kdc = Kdc::start()?;
    let mut prompt = Prompt::new(String::new())?;
    kdc.add_principal("alice")?;
    kdc.login("alice")?;
    prompt.run(PKI)?;
    let folder = prompt.folder.path().to_owned();
    let mut keytab = vec![5, 2];
    for host in ["", "b0.", "b1.", "b2."] {
        keytab.extend(&fs::read(kdc.add_principal(&format!("kafka/{host}{DOMAIN}"))?)?[2..]);
    }
    fs::write(folder.join("keytab"), keytab)?;

    step("start the cluster");
    // All names lead to the first broker.
    let ports = [free_ports::<2>(), free_ports::<2>()];
    let cluster = Cluster::of_folder(Brokers(2), |index| {
        let [tickets, certificates] = [(0, "tickets"), (1, "certificates")]
            .map(|(at, name)| listener(name, ports[index][at], ports[0][at], Front::Direct));
        let ca = folder.join("ca.pem");
        let keytab = folder.join("keytab");
        let tables = vec![
            format!("{tickets}\nmechanisms = ['GSSAPI']"),
            format!("{certificates}\nprotocol = 'SSL'\nclient_certificates = 'required'\nclient_ca_file = {ca:?}"),
            format!("[kerberos]\nkeytab = {keytab:?}"),
        ];
        Options { tables, ..Options::default() }
    })?;
    cluster.settled()?;

    let near = &cluster.brokers[0];
    let operator = Operator::of(&cluster.brokers[0])?;
    let [tickets, certificates] = ports[0].map(|port| format!("{DOMAIN}:{port}"));
    let ca = near.ca_path();
    let with_certificate = format!(
        "bootstrap.servers={certificates}\nssl.ca.location={}\nsecurity.protocol=SSL\n\
         ssl.certificate.location=bob.pem\nssl.key.location=bob.key",
        ca.display()
    );
    prompt.setup = kdc.environment("alice").iter().map(|(name, value)| format!("export {name}={value:?}\n")).collect();
    for (name, user, config) in
        [("tickets", "alice", Kdc::kcat_config(&tickets, &ca)), ("certificates", "CN=bob", with_certificate)]
    {
        step(&format!("produce and consume with {name}"));
        operator.create_topic(name, Partitions(8), &[])?;
        operator.allow(user, AclResourceType::Topic, name, &[AclOperation::Read, AclOperation::Write])?;
        fs::write(folder.join("kcat.conf"), config)?;
        let kcat = format!("timeout 60 kcat -F kcat.conf -m 30 -t {name}");
        prompt
            .run(&format!("for p in $(seq 0 7); do echo $p | {kcat} -P -p $p; done"))
            .with_context(|| cluster.log_tails())?;
        prompt.prints(&format!("{kcat} -C -e -q | sort | paste -sd ,"), "0,1,2,3,4,5,6,7")?;
        ensure!(forwarded_bytes(near, name)? > 0.0, "nothing was forwarded for {name}");
    }
    Ok(())
}
