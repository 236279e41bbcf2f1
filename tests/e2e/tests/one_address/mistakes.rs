//! Clients, load balancers and brokers that are set up differently than the page says, or that fail.

use std::io::Read;
use std::net::{Shutdown, TcpStream};
use std::time::Duration;

use anyhow::{Result, ensure};
use lockgate_harness::arguments::{BrokerIndex, Brokers};
use lockgate_harness::broker::{Options, free_ports};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::guide::Prompt;
use lockgate_harness::operator::admin_login;
use lockgate_harness::program::installed;
use lockgate_harness::until;

use super::{ClientHost, DOMAIN, Front, connect, id_of, listener, proxy_header};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Lists groups with KafkaJS. All connections go to one port, after HEADER or HEX_HEADER, and with the server name in FIXED if that is set.
/// With STAY, it only logs in, and runs until its connection is closed.
const KAFKAJS: &str = r#"
const { PORT, CA, PASSWORD, HEADER, HEX_HEADER, FIXED, STAY } = process.env
const socketFactory = ({ host, onConnect }) => {
  const socket = require('net').connect(PORT, '127.0.0.1')
  if (STAY) socket.on('close', () => process.exit())
  if (HEADER) socket.write(HEADER + '\r\n')
  if (HEX_HEADER) socket.write(Buffer.from(HEX_HEADER, 'hex'))
  return require('tls').connect({ socket, servername: FIXED ?? host, ca: require('fs').readFileSync(CA) }, onConnect)
}
const sasl = { mechanism: 'plain', username: 'admin', password: PASSWORD }
const options = { clientId: 'billing', brokers: ['kafka.example.com:9095'], connectionTimeout: 30000, sasl, socketFactory }
const admin = new (require('kafkajs').Kafka)(options).admin()
if (STAY) admin.connect().then(() => console.log('connected'))
else admin.connect().then(admin.listGroups).then(admin.disconnect)
"#;

/// Two brokers. Clients connect to the first one.
struct Fixture {
    cluster: Cluster,
    ports: [u16; 2],
    /// The server name of the second broker.
    far_name: String,
    prompt: Prompt,
}

impl Fixture {
    fn start(front_of_first: Front) -> Result<Self> {
        let ports = free_ports();
        let cluster = Cluster::of_folder(Brokers(2), |index| Options {
            tables: vec![listener("one", ports[index], 9095, if index == 0 { front_of_first } else { Front::Direct })],
            limits: vec!["connections_per_address = 20".to_owned()],
            ..Options::default()
        })?;
        cluster.settled()?;
        let prompt = Prompt::new(format!(
            "export LOCKGATE_CLUSTER=file://{} NODE_PATH={:?} PORT={} CA={:?} PASSWORD='{}'",
            cluster.bucket().display(),
            installed("node/node_modules")?,
            ports[0],
            cluster.brokers[0].ca_path(),
            admin_login(&cluster.brokers[0])?.password
        ))?;
        std::fs::write(prompt.folder.path().join("list.js"), KAFKAJS)?;
        Ok(Self { far_name: format!("b{}.{DOMAIN}", id_of(&cluster, BrokerIndex(1))?), cluster, ports, prompt })
    }

    fn has_metric(&self, line: &str) -> Result<()> {
        ensure!(self.cluster.brokers[0].metrics()?.lines().any(|found| found == line), "no metric {line}");
        Ok(())
    }

    fn wait_for_log(&self, BrokerIndex(broker): BrokerIndex, parts: &[&str]) -> Result<()> {
        let is_wanted = |line: &str| parts.iter().all(|part| line.contains(part));
        until(TIMEOUT, parts[0], || self.cluster.brokers[broker].log_text().lines().any(is_wanted).then_some(()))
    }

    /// The command with which KafkaJS connects to the second broker through the first, from 192.0.2.7.
    fn forwarded_client(&self) -> String {
        let header: String = proxy_header(ClientHost(7), &[]).iter().map(|byte| format!("{byte:02x}")).collect();
        format!("HEX_HEADER={header} FIXED={} node list.js", self.far_name)
    }
}

#[test]
fn client_with_a_fixed_server_name_is_logged_and_counted() -> Result<()> {
    let fixture = Fixture::start(Front::Direct)?;
    fixture.prompt.run("node list.js")?;
    fixture.has_metric("lockgate_wrong_server_name_connections_total 0")?;
    fixture.prompt.run(&format!("FIXED={DOMAIN} node list.js"))?;
    fixture.has_metric("lockgate_wrong_server_name_connections_total 2")?;
    fixture.wait_for_log(BrokerIndex(0), &["(SNI) names no broker", "billing", "User:admin"])
}

#[test]
fn header_of_version_1_names_the_client() -> Result<()> {
    let fixture = Fixture::start(Front::LoadBalancer)?;
    fixture.prompt.run("HEADER='PROXY TCP4 192.0.2.7 10.0.0.1 4000 9095' node list.js")?;
    fixture.wait_for_log(BrokerIndex(1), &["logged in", "host=192.0.2.7"])
}

#[test]
fn tcp_probe_is_no_failed_login() -> Result<()> {
    let fixture = Fixture::start(Front::LoadBalancer)?;
    let mut probe = TcpStream::connect(("127.0.0.1", fixture.ports[0]))?;
    probe.shutdown(Shutdown::Write)?;
    probe.read_to_end(&mut Vec::new())?;
    fixture.has_metric("lockgate_authentication_failures_total 0")
}

#[test]
fn quota_of_an_address_is_charged_only_by_the_first_broker() -> Result<()> {
    let fixture = Fixture::start(Front::Direct)?;
    let [near, far] = fixture.ports;
    let open = |port| connect(&fixture.cluster.brokers[0], port, &[], &fixture.far_name);
    fixture.prompt.run("lockgate quota set --ip 127.0.0.1 connection_creation_rate=1")?;
    // A direct connection uses up what the second broker has of the quota.
    until(TIMEOUT, "the quota applies", || open(far).err())?;
    until(TIMEOUT, "the quota has room", || open(far).ok())?;
    open(near)?;
    until(TIMEOUT, "the first broker applies the quota", || open(near).err()).map(drop)
}

#[test]
fn forwarded_connection_does_not_count_for_the_brokers_address() -> Result<()> {
    let fixture = Fixture::start(Front::LoadBalancer)?;
    until(TIMEOUT, "a client is forwarded while the broker's address is at its limit", || {
        let mut held = Vec::new();
        while let Ok(connection) = connect(&fixture.cluster.brokers[1], fixture.ports[1], &[], DOMAIN) {
            held.push(connection);
        }
        // With fewer than the limit and its reserve, connections of the last attempt are about to make room.
        (held.len() == 22 && fixture.prompt.run(&fixture.forwarded_client()).is_ok()).then_some(())
    })
}

#[test]
fn connections_to_a_frozen_broker_end_when_it_has_left() -> Result<()> {
    let fixture = Fixture::start(Front::LoadBalancer)?;
    fixture
        .prompt
        .run(&format!("touch output; (STAY=1 {}; echo closed) >output 2>&1 &", fixture.forwarded_client()))?;
    fixture.prompt.until("cat output", "connected")?;
    fixture.prompt.run("! grep closed output")?;
    fixture.cluster.brokers[1].pause()?;
    fixture.prompt.until("cat output", "closed").map(drop)
}

#[test]
fn status_names_brokers_that_lack_the_listener_or_cannot_be_reached() -> Result<()> {
    let [first, second] = free_ports();
    let elsewhere = listener("one", second, 9095, Front::Direct).replace("127.0.0.1", "127.0.0.2");
    let tables = [vec![listener("one", first, 9095, Front::Direct)], vec![elsewhere], Vec::new()];
    let mut cluster =
        Cluster::of_folder(Brokers(3), |index| Options { tables: tables[index].clone(), ..Options::default() })?;
    cluster.settled()?;

    let prompt = Prompt::new(format!("export LOCKGATE_CLUSTER=file://{}", cluster.bucket().display()))?;
    for (index, cause) in
        [(1, format!("port {second} of 127.0.0.1: Connection refused")), (2, "it lacks this listener".to_owned())]
    {
        let problem = format!("cannot forward listener `one` to broker {}: {cause}", id_of(&cluster, index)?);
        prompt.until("lockgate cluster status --wait-balanced", &problem)?;
    }

    let alerted = "lockgate_broker_problem{kind=\"listener\"} 1";
    ensure!(cluster.brokers[0].metrics()?.contains(alerted));

    for broker in &mut cluster.brokers[1..] {
        broker.stop()?;
    }
    until(TIMEOUT, "the problem ends", || cluster.brokers[0].metrics().ok().filter(|it| !it.contains(alerted)))
        .map(drop)
}
