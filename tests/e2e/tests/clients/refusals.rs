//! Clients retry a connection that a broker refuses. The proxy in `libraries` shows the same for the other libraries.

use std::io::{ErrorKind, Read};
use std::net::TcpStream;
use std::time::Duration;

use anyhow::{Result, ensure};
use kafka_protocol::messages::ApiVersionsRequest;
use lockgate_harness::arguments::{ApiVersion, Brokers, Partitions};
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::operator::Operator;
use lockgate_harness::store_proxy::{Faults, StoreOutage};
use lockgate_harness::until;
use lockgate_harness::wire::{Connection, tls_config};

use super::steps::{Client, TOPIC};

const TIMEOUT: Duration = Duration::from_secs(90);

fn is_reset(connection: Result<Connection>) -> bool {
    let response = connection.and_then(|mut connection| connection.call(&ApiVersionsRequest::default(), ApiVersion(0)));
    let Err(error) = response else { return false };
    error.downcast_ref::<std::io::Error>().is_some_and(|error| error.kind() == ErrorKind::ConnectionReset)
}

fn refused_connections(broker: &Broker) -> Result<u64> {
    let mut count = 0;
    for line in broker.metrics()?.lines().filter(|line| line.starts_with("lockgate_connections_refused_total")) {
        count += line.rsplit(' ').next().unwrap_or_default().parse::<u64>()?;
    }
    Ok(count)
}

#[test]
fn producers_that_start_during_an_outage_of_the_bucket_give_up_no_record() -> Result<()> {
    let cluster = Cluster::start_on_store(Brokers(1), &Options { plaintext: true, ..Options::default() })?;
    let broker = &cluster.brokers[0];
    Operator::of(broker)?.create_topic(TOPIC, Partitions(1), &[])?;

    cluster.proxies[0].set(Faults { cut: Some(StoreOutage::Refuse), ..Faults::default() });
    until(TIMEOUT, "the broker blames the bucket, and resets connections", || {
        let (_, reason) = broker.health("/readyz").ok()?;
        (reason.contains("bucket") && is_reset(Connection::plain(broker.plaintext_address()))).then_some(())
    })?;
    ensure!(is_reset(Connection::tls(broker.address(), tls_config(&broker.ca_path())?)));

    let mut clients = Vec::new();
    for name in ["franz_go_steps", "Producer.java", "producer.py"] {
        let refused_before = refused_connections(broker)?;
        let mut client = Client::start(name, &cluster)?;
        client.send(name)?;
        until(TIMEOUT, "a client is refused", || (refused_connections(broker).ok()? > refused_before).then_some(()))?;
        clients.push((name, client));
    }

    cluster.proxies[0].set(Faults::default());
    for (name, client) in &mut clients {
        client.acknowledged(name)?;
    }
    Ok(())
}

#[test]
fn connection_beyond_a_limit_is_reset() -> Result<()> {
    let broker = Broker::start(&Options { limits: vec!["connections = 2".to_owned()], ..Options::default() })?;

    // The broker accepts a few more, which may belong to a principal without connections.
    let mut admitted = Vec::new();
    let ending = until(TIMEOUT, "a connection is refused", || {
        let mut connection = match TcpStream::connect(broker.address()) {
            Ok(connection) => connection,
            Err(error) => return Some(Err(error.kind())),
        };
        connection.set_read_timeout(Some(Duration::from_millis(10))).ok()?;
        let result = connection.read(&mut [0]).map_err(|error| error.kind());
        admitted.push(connection);
        (result != Err(ErrorKind::WouldBlock)).then_some(result)
    })?;
    assert_eq!(ending, Err(ErrorKind::ConnectionReset));
    Ok(())
}
