//! All brokers behind one address, as in docs/one-address.md.

mod haproxy;
mod logins;
mod mistakes;

use std::net::{Ipv4Addr, SocketAddr};

use anyhow::{Context, Result, ensure};
use kafka_protocol::messages::MetadataRequest;
use lockgate_harness::arguments::{ApiVersion, BrokerIndex, Brokers, Offset, Partitions, WaitMs};
use lockgate_harness::batch::Batch;
use lockgate_harness::broker::{Broker, Options, free_ports};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::guide::Prompt;
use lockgate_harness::mirrors::TIMEOUT;
use lockgate_harness::moves::ClusterMetadata;
use lockgate_harness::operator::{Operator, admin_login};
use lockgate_harness::requests::{fetch, produce};
use lockgate_harness::wire::{Connection, Login, tls_config};
use lockgate_harness::{step, until};

const DOMAIN: &str = "kafka.example.com";

/// How clients reach a listener. A load balancer is on loopback.
#[derive(Clone, Copy, PartialEq)]
enum Front {
    LoadBalancer,
    Direct,
}

fn listener(name: &str, port: u16, advertised: u16, front: Front) -> String {
    let proxies = if front == Front::LoadBalancer { "'127.0.0.0/8'" } else { "" };
    format!(
        "[[listeners]]\nname = '{name}'\nbind = '127.0.0.1:{port}'\nadvertised = '*.{DOMAIN}:{advertised}'\n\
         proxy_protocol_from = [{proxies}]"
    )
}

/// The last byte of a client's address in 192.0.2.0/24.
struct ClientHost(u8);

/// Version 2 of the PROXY protocol.
fn proxy_header(ClientHost(host): ClientHost, tlv: &[u8]) -> Vec<u8> {
    let addresses = [192, 0, 2, host, 10, 0, 0, 1, 1, 0, 1, 0];
    [&b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0"[..], &[(addresses.len() + tlv.len()) as u8], &addresses, tlv].concat()
}

fn connect(broker: &Broker, port: u16, first: &[u8], name: &str) -> Result<Connection> {
    Connection::tls_named(SocketAddr::from((Ipv4Addr::LOCALHOST, port)), tls_config(&broker.ca_path())?, first, name)
}

fn forwarded_bytes(broker: &Broker, listener: &str) -> Result<f64> {
    let series = format!("lockgate_forwarded_bytes_total{{listener=\"{listener}\"}} ");
    Ok(broker.metrics()?.lines().find_map(|line| line.strip_prefix(&series)).context(series.clone())?.parse()?)
}

/// The id of a broker, by the port of its first listener.
fn id_of(cluster: &Cluster, index: impl Into<BrokerIndex>) -> Result<i32> {
    let BrokerIndex(index) = index.into();
    let ports = ClusterMetadata::of(&mut cluster.connect(index)?)?.ports;
    ports
        .into_iter()
        .find(|(_, port)| *port == cluster.brokers[index].address().port())
        .map(|(id, _)| id)
        .context("no id")
}

#[test]
fn broker_forwards_by_name_and_vouches_for_the_clients_address() -> Result<()> {
    step("start the cluster");
    let ports = [free_ports::<2>(), free_ports::<2>()];
    let mut cluster = Cluster::of_folder(Brokers(2), |index| Options {
        tables: vec![
            listener("open", ports[index][0], 443, Front::Direct),
            listener("proxied", ports[index][1], 9095, Front::LoadBalancer),
        ],
        limits: vec!["connections_per_address = 20".to_owned()],
        ..Options::default()
    })?;
    cluster.settled()?;

    let [open, proxied] = ports[0];
    let forwarder = &cluster.brokers[0];
    let target_broker = &cluster.brokers[1];
    let own = id_of(&cluster, BrokerIndex(0))?;
    let other = id_of(&cluster, BrokerIndex(1))?;
    let name = format!("b{other}.{DOMAIN}");

    let admin = admin_login(forwarder)?;
    let operator = Operator::of(forwarder)?;
    let app = Login { user: "app".to_owned(), password: "correct horse".to_owned() };
    operator.create_topic("orders", Partitions(8), &[])?;
    operator.create_user(&app.user, &app.password)?;
    let prompt = Prompt::new(format!("export LOCKGATE_CLUSTER=file://{}", cluster.bucket().display()))?;
    prompt.run("lockgate acl create -p User:app -o Read,Write -t orders --host 192.0.2.7")?;
    let published: serde_json::Value = serde_json::from_str(&cluster.object("public/cluster.json")?)?;
    ensure!(!published["bootstrap_servers"].to_string().contains(DOMAIN), "clients in the network connect directly");

    step("connect without forwarding");
    for served in [DOMAIN, &format!("b{own}.{DOMAIN}"), "127.0.0.1"] {
        let mut connection = connect(forwarder, open, &[], served)?;
        connection.authenticate(&admin)?;
        let brokers = connection.call(&MetadataRequest::default(), ApiVersion(12))?.brokers;
        let is_named = |id: i32, host: &str, port| host == format!("b{id}.{DOMAIN}") && port == 443;
        ensure!(
            brokers.len() == 2 && brokers.iter().all(|it| is_named(it.node_id.0, &it.host, it.port)),
            "{brokers:?}"
        );
    }
    ensure!(forwarded_bytes(forwarder, "open")? == 0.0);
    ensure!(connect(forwarder, open, &[], &format!("b77.{DOMAIN}")).is_err(), "an unknown id is served");

    step("produce and fetch through another broker");
    let leaders = ClusterMetadata::of(&mut cluster.connect(BrokerIndex(0))?)?.leaders;
    let partition =
        leaders.iter().find(|(at, leader)| at.0 == "orders" && leader.broker == other).context("no partition")?.0.1;

    let batch = || Batch::of([vec![7; 900_000]]).encode().freeze();
    let write_from = |port, first: &[u8]| {
        let mut connection = connect(forwarder, port, first, &name)?;
        connection.authenticate(&app)?;
        produce(&mut connection, "orders", partition, batch()).map(|_| connection)
    };
    let mut connection = write_from(proxied, &proxy_header(ClientHost(7), &[]))?;
    ensure!(fetch(&mut connection, "orders", partition, Offset(0), WaitMs(0))?.records.len() == batch().len());
    until(TIMEOUT, "the bytes are counted", || {
        forwarded_bytes(forwarder, "proxied").ok().filter(|bytes| *bytes > 1.8e6)
    })?;
    ensure!(write_from(proxied, &proxy_header(ClientHost(8), &[])).is_err(), "the ACL's host is ignored");
    until(TIMEOUT, "the refusal is audited", || target_broker.log_text().contains("host=192.0.2.8").then_some(()))?;

    step("refuse forged addresses");
    let signature_field = [&[0xE7, 0, 44][..], &[0; 44]].concat();
    let target_field = [&[0xE8, 0, 4][..], &own.to_be_bytes()].concat();
    let signed = proxy_header(ClientHost(7), &[signature_field, target_field].concat());
    let twice = [proxy_header(ClientHost(8), &[]), proxy_header(ClientHost(7), &[])].concat();
    for (port, first) in
        [(open, proxy_header(ClientHost(7), &[])), (open, signed.clone()), (proxied, signed), (proxied, twice)]
    {
        ensure!(write_from(port, &first).is_err(), "a forged address is accepted: {first:?}");
    }
    ensure!(connect(forwarder, proxied, &[], DOMAIN).is_err(), "the header is optional");

    step("exceed the connection limit of an address");
    // The limit of an address counts at the target too, and not for the load balancer.
    let held = (0..30)
        .map_while(|_| connect(forwarder, proxied, &proxy_header(ClientHost(9), &[]), &name).ok())
        .collect::<Vec<_>>();
    ensure!((20..=22).contains(&held.len()), "{} connections are not the limit and its reserve", held.len());
    for port in [proxied, ports[1][1]] {
        ensure!(
            connect(forwarder, port, &proxy_header(ClientHost(9), &[]), DOMAIN).is_err(),
            "a connection beyond {}",
            held.len()
        );
        connect(forwarder, port, &proxy_header(ClientHost(10), &[]), DOMAIN)?;
    }

    step("stop the forwarding broker");
    ensure!(cluster.brokers[0].stop()?.success() && !cluster.brokers[0].log_text().contains("still open"));
    ensure!(connection.api_versions().is_err(), "the connection has outlived its broker");
    Ok(())
}

/// That happens when a broker restarts with another id, until the others have learned of it.
#[test]
fn connection_forwarded_to_an_address_with_another_id_is_no_failed_login() -> Result<()> {
    // Both brokers register 127.0.0.1 and this port, but only the first one listens there.
    let [port] = free_ports();
    let cluster = Cluster::of_folder(Brokers(2), |index| {
        let table = listener("one", port, 9095, Front::Direct).replace("127.0.0.1", &format!("127.0.0.{}", index + 1));
        Options { tables: vec![table], ..Options::default() }
    })?;
    cluster.settled()?;
    let forwarder = &cluster.brokers[0];

    let other_name = format!("b{}.{DOMAIN}", id_of(&cluster, BrokerIndex(1))?);
    ensure!(connect(forwarder, port, &[], &other_name).is_err(), "a broker serves the clients of another one");

    let metrics = forwarder.metrics()?;
    for expected in
        ["lockgate_authentication_failures_total 0", "lockgate_connections_refused_total{listener=\"one\"} 1"]
    {
        ensure!(metrics.lines().any(|line| line == expected), "no metric {expected}: {}", forwarder.log_tail());
    }
    Ok(())
}

#[test]
fn single_broker_has_its_name_and_health_checks_may_have_a_header() -> Result<()> {
    let [port] = free_ports();
    let tables = vec![listener("one", port, 9095, Front::Direct)];
    let environment = vec![
        ("LOCKGATE_HTTP__TLS", "true".to_owned()),
        ("LOCKGATE_CERTIFICATE_NAMES", "[\"other.example\"]".to_owned()),
    ];
    let broker = Broker::launched(&Options { tables, environment, ..Options::default() })?;

    let mut connection = until(TIMEOUT, "it serves", || connect(&broker, port, &[], "other.example").ok())?;
    connection.authenticate(&admin_login(&broker)?)?;
    let node = connection.call(&MetadataRequest::default(), ApiVersion(12))?.brokers.remove(0);
    ensure!(*node.host == format!("b{}.{DOMAIN}", node.node_id.0), "{node:?}");

    connect(&broker, port, &[], &node.host)?;
    for first in [proxy_header(ClientHost(7), &[]), Vec::new()] {
        connect(&broker, broker.http_address().port(), &first, "localhost")?;
    }
    Ok(())
}
