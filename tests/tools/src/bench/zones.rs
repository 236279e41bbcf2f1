//! The share of the bytes between Java clients and brokers that crosses zones, by the brokers' own metric. Each of
//! three zones has a broker, a producer without keys, and a member of each group.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use lockgate_harness::availability::leaders;
use lockgate_harness::broker::{Options, free_ports};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::operator::{Operator, admin_login};
use lockgate_harness::program::{self, ProgramEnvironment, java_client};
use lockgate_harness::until;
use tokio::net::{TcpListener, TcpSocket};
use tokio::runtime::Runtime;

/// The first version with `partitioner.rack.aware`.
const JAVA_CLIENT: &str = "4.4.0";
const ZONES: usize = 3;
const PREFIX: &str = "bench-";
const TOPIC: &str = "bench-zones";
const PARTITIONS: usize = 18;
const TIMEOUT: Duration = Duration::from_secs(120);

/// The rows of the table, with their scenarios in `Zones.java`: without and with the settings.
const ROWS: [(&str, [&str; 2]); 3] = [
    ("producers without keys", ["zones_produce", "zones_produce_rack"]),
    ("group with the classic protocol", ["zones_classic", "zones_classic_rack"]),
    ("group with the consumer protocol", ["zones_consumer", "zones_consumer_rack"]),
];

/// The share of some clients' bytes that crosses zones, from 0 to 1.
#[derive(Clone, Copy, Debug)]
pub struct CrossZoneShare {
    pub clients: &'static str,
    pub by_default: f64,
    /// The share with `client.rack`, and for producers also with `partitioner.rack.aware`.
    pub with_rack: f64,
}

/// Prints the figures.
pub fn run() -> Result<()> {
    let shares = measure()?;
    println!("{:<34} {:>12} {:>12}", "bytes that cross zones, %", "by default", "with a rack");
    for CrossZoneShare { clients, by_default, with_rack } in shares {
        println!("{clients:<34} {:>12.1} {:>12.1}", 100.0 * by_default, 100.0 * with_rack);
    }
    println!();
    Ok(())
}

/// Runs the clients of each row, one after the other.
pub fn measure() -> Result<Vec<CrossZoneShare>> {
    let network = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_io().build()?;
    let routes = (0..ZONES).map(|_| (0..ZONES).map(|zone| start_route(&network, zone)).collect());
    let routes: Vec<Vec<Route>> = routes.collect::<Result<_>>()?;
    let cluster = Cluster::of(ZONES, |broker| options(&routes[broker]))?;
    cluster.settled()?;
    let first = &cluster.brokers[0];
    Operator::of(first)?.create_topic(TOPIC, PARTITIONS as i32, &[])?;
    until(TIMEOUT, "each zone has its share of the partitions", || {
        let leaders = leaders(first.plaintext_address(), TOPIC).ok()?;
        let led = |port: u16| leaders.values().filter(|leader| **leader == port).count();
        cluster.brokers.iter().all(|broker| led(broker.plaintext_address().port()) == PARTITIONS / ZONES).then_some(())
    })?;

    let zones: Vec<_> = routes[0].iter().map(|route| format!("127.0.0.1:{}", route.advertised)).collect();
    let metrics: Vec<_> = cluster.brokers.iter().map(|broker| broker.http_address().to_string()).collect();
    let variables =
        [("ZONES", zones.join(",")), ("METRICS", metrics.join(",")), ("PARTITIONS", PARTITIONS.to_string())];
    let mut command = vec![PathBuf::from("/usr/bin/env")];
    command.extend(variables.map(|(name, value)| PathBuf::from(format!("LG_{name}={value}"))));
    command.extend(java_client(JAVA_CLIENT)?);
    let mut environment = ProgramEnvironment::of(first, admin_login(first)?, "SCRAM-SHA-512", PREFIX);
    environment.bootstrap = first.plaintext_address().to_string();
    let scenarios: Vec<_> = ROWS.iter().flat_map(|(_, scenarios)| *scenarios).collect();
    let results = program::run(&command, &scenarios, &environment).with_context(|| cluster.log_tails())?;

    let mut shares = Vec::new();
    let mut before = [0; 2];
    for result in results {
        let counters = result.detail.as_str().context("no counters")?;
        ensure!(bytes(counters, "unknown")? == 0, "{}: clients in no known zone:\n{counters}", result.scenario);
        let after = [bytes(counters, "same_zone")?, bytes(counters, "cross_zone")?];
        let same = after[0] - before[0];
        let cross = after[1] - before[1];
        ensure!(same + cross > 0, "{}: no bytes were counted", result.scenario);
        shares.push(cross as f64 / (same + cross) as f64);
        before = after;
    }
    let row = |((clients, _), shares): (&(&'static str, _), &[f64])| CrossZoneShare {
        clients,
        by_default: shares[0],
        with_rack: shares[1],
    };
    Ok(ROWS.iter().zip(shares.chunks(2)).map(row).collect())
}

/// The sum of the counters with this locality.
fn bytes(counters: &str, locality: &str) -> Result<u64> {
    let label = format!("locality=\"{locality}\"}} ");
    counters.lines().filter_map(|line| line.split_once(&label)).map(|(_, value)| Ok(value.parse::<u64>()?)).sum()
}

/// The way from the clients of a zone to a broker. Java's clients cannot choose their source address, so a proxy connects
/// from the zone's subnet to a listener that advertises the proxy.
struct Route {
    advertised: u16,
    listener: u16,
}

fn start_route(network: &Runtime, zone: usize) -> Result<Route> {
    let [listener] = free_ports();
    let proxy = network.block_on(TcpListener::bind((Ipv4Addr::LOCALHOST, 0)))?;
    let advertised = proxy.local_addr()?.port();
    let source = SocketAddr::from(([127, 1, zone as u8, 1], 0));
    network.spawn(async move {
        while let Ok((mut client, _)) = proxy.accept().await {
            tokio::spawn(async move {
                let socket = TcpSocket::new_v4()?;
                socket.bind(source)?;
                let mut broker = socket.connect(SocketAddr::from((Ipv4Addr::LOCALHOST, listener))).await?;
                client.set_nodelay(true)?;
                broker.set_nodelay(true)?;
                tokio::io::copy_bidirectional(&mut client, &mut broker).await
            });
        }
    });
    Ok(Route { advertised, listener })
}

/// The options of a broker. `routes` lead to it from each zone.
fn options(routes: &[Route]) -> Options {
    let listener = |(zone, Route { advertised, listener }): (usize, &Route)| {
        format!(
            "\n[[listeners]]\nname = \"zone-{zone}\"\nbind = \"127.0.0.1:{listener}\"\n\
             advertised = \"127.0.0.1:{advertised}\"\nprotocol = \"PLAINTEXT\""
        )
    };
    let subnets: Vec<_> = (0..ZONES).map(|zone| format!("127.1.{zone}.0/24=zone-{zone}")).collect();
    Options {
        plaintext: true,
        // A lease that expires on a busy machine would move partitions to other zones.
        real_timing: true,
        tables: routes.iter().enumerate().map(listener).collect(),
        cluster: vec![
            format!("shards = {ZONES}"),
            format!("zone_subnets = {subnets:?}"),
            "flush_interval_ms = 10".into(),
        ],
        groups: vec!["initial_rebalance_delay_ms = 300".into(), "consumer_heartbeat_interval_ms = 200".into()],
        ..Options::default()
    }
}
