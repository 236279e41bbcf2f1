//! Real clients behind HAProxy. They know no other address, and the brokers refuse connections without its header.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use lockgate_harness::arguments::{BrokerIndex, Brokers, Offset, PartitionIndex, Partitions, WaitMs};
use lockgate_harness::batch::Batch;
use lockgate_harness::broker::{Options, free_ports};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::command::Process;
use lockgate_harness::guide::Guide;
use lockgate_harness::mirrors::TIMEOUT;
use lockgate_harness::moves::ClusterMetadata;
use lockgate_harness::operator::{Operator, admin_login};
use lockgate_harness::program::{ProgramEnvironment, installed, run, workspace};
use lockgate_harness::requests::{fetch, produce};
use lockgate_harness::streams::{PREFIX, Streams, output_tail};
use lockgate_harness::{step, until};

use super::{ClientHost, DOMAIN, Front, connect, forwarded_bytes, id_of, listener, proxy_header};

/// Runs this test again with its own /etc/hosts, which has the brokers' names. Returns whether this is that run.
pub(super) fn has_own_hosts(test: &str) -> Result<bool> {
    let hosts = std::fs::read_to_string("/etc/hosts")?;
    if hosts.contains(DOMAIN) {
        return Ok(true);
    }
    let file = tempfile::NamedTempFile::new()?;
    let names = (0..10).map(|id| format!(" b{id}.{DOMAIN}"));
    std::fs::write(&file, format!("{hosts}\n127.0.0.1 {DOMAIN}{}\n", names.collect::<String>()))?;
    let mut command = Command::new("unshare");
    command.args(["--mount", "sh", "-c", r#"mount --bind "$0" /etc/hosts && exec "$@""#]).arg(file.path());
    let status = command.arg(std::env::current_exe()?).args(["--exact", test, "--ignored", "--nocapture"]).status()?;
    ensure!(status.success(), "{status}");
    Ok(false)
}

/// Starts HAProxy with the page's configuration, and these lines in place of its servers.
fn start_haproxy(folder: &Path, port: u16, servers: &str) -> Result<Process> {
    let page = Guide::read("docs/one-address.md")?.block("haproxy")?.replace(":9095\n", &format!("127.0.0.1:{port}\n"));
    let (config, _) = page.split_once("\n  server ").context("no servers")?;
    std::fs::write(folder.join("cfg"), format!("{config}\n{servers}"))?;
    Ok(Process(Command::new("haproxy").args(["-db", "-q", "-f"]).arg(folder.join("cfg")).spawn()?))
}

#[test]
#[ignore = "needs root: make test-one-address"]
fn consumer_leaves_a_frozen_broker_before_its_own_timeouts() -> Result<()> {
    if !has_own_hosts("one_address::haproxy::consumer_leaves_a_frozen_broker_before_its_own_timeouts")? {
        return Ok(());
    }

    let [front, ports @ ..] = free_ports::<3>();
    let folder = tempfile::tempdir()?;
    let options = |index: usize| Options {
        tables: vec![listener("one", ports[index], front, Front::LoadBalancer)],
        ..Options::default()
    };
    let cluster = Cluster::of_folder(Brokers(2), options)?;
    cluster.settled()?;

    // All connections pass the second broker until it is down.
    let mut servers = String::new();
    for (index, role) in ["backup", ""].into_iter().enumerate() {
        let health = cluster.brokers[index].http_address().port();
        servers += &format!("  server b{index} 127.0.0.1:{} send-proxy-v2 check port {health} {role}\n", ports[index]);
    }
    let _haproxy = start_haproxy(folder.path(), front, &servers)?;

    Operator::of(&cluster.brokers[0])?.create_topic("orders", Partitions(1), &[])?;
    let output = folder.path().join("read");
    let kcat = cluster.kcat(&format!("{DOMAIN}:{front}"))?.with("socket.timeout.ms=300000");
    let _consumer = Process(kcat.command(&["-CEuq", "-t", "orders"]).stdout(std::fs::File::create(&output)?).spawn()?);
    let write_and_read = |value: &str| {
        cluster.kcat(&cluster.brokers[0].bootstrap())?.produce(
            "orders",
            PartitionIndex(0),
            "none",
            &format!("key:{value}\n"),
        )?;
        until(Duration::from_secs(60), value, || std::fs::read_to_string(&output).ok()?.contains(value).then_some(()))
    };

    step("read before and after the forwarding broker freezes");
    write_and_read("before")?;
    cluster.brokers[1].pause()?;
    cluster.settled_with(BrokerIndex(0), Brokers(1))?;
    write_and_read("after")
}

#[test]
#[ignore = "minutes, and needs root: make test-one-address"]
fn clients_use_transactions_while_brokers_are_killed_added_and_removed() -> Result<()> {
    if !has_own_hosts("one_address::haproxy::clients_use_transactions_while_brokers_are_killed_added_and_removed")? {
        return Ok(());
    }

    step("start the cluster and HAProxy");
    let [front] = free_ports();
    let ports = free_ports::<4>();
    let folder = tempfile::tempdir()?;
    let options = |index: usize| Options {
        tables: vec![listener("one", ports[index], front, Front::LoadBalancer)],
        ..Options::default()
    };
    let mut cluster = Cluster::of_folder(Brokers(3), options)?;
    cluster.settled()?;

    // The broker that joins later has no port for /readyz yet, so the checks only connect. Both versions of the header are used.
    let headers = ["send-proxy", "send-proxy-v2"].into_iter().cycle();
    let servers = ports
        .iter()
        .zip(headers)
        .map(|(port, header)| format!("  server b{port} 127.0.0.1:{port} {header} check inter 500\n"));
    let _haproxy = start_haproxy(folder.path(), front, &format!("  option tcp-check\n{}", String::from_iter(servers)))?;

    step("start the clients");
    let operator = Operator::of(&cluster.brokers[0])?;
    let first = &cluster.brokers[0];
    for topic in [
        "librdkafka-spread",
        "kafkajs-spread",
        "sarama-spread",
        &format!("{PREFIX}counted-in"),
        &format!("{PREFIX}counted-out"),
    ] {
        operator.create_topic(topic, Partitions(6), &[])?;
    }

    let bootstrap = format!("{DOMAIN}:{front}");
    let login = admin_login(first)?;
    let java = folder.path().join("java");
    let streams = Streams { bootstrap: bootstrap.clone(), login: Some((first.ca_path(), login.clone())) };
    let _counting = streams.start(&["Counting", "run", &folder.path().join("state").display().to_string()], &java)?;
    let mut feeding = streams.start(&["Counting", "feed", "20000"], &java)?;

    let programs: [(&str, Vec<PathBuf>); 3] = [
        (
            "librdkafka",
            vec![installed("venv/bin/python")?, workspace().join("tests/clients/python/transactions_client.py")],
        ),
        ("kafkajs", vec!["node".into(), installed("node/kafkajs_client.js")?]),
        ("sarama", vec![installed("sarama_transactions")?]),
    ];
    let clients = programs.map(|(name, program)| {
        let own = ProgramEnvironment::of(first, login.clone(), "PLAIN", &format!("{name}-"));
        let environment = ProgramEnvironment { bootstrap: bootstrap.clone(), ..own };
        std::thread::spawn(move || run(&program, &["spread"], &environment).context(name))
    });

    step("kill, add and stop brokers");
    let pause = || std::thread::sleep(Duration::from_secs(8));
    pause();
    cluster.brokers[1].kill()?;
    pause();
    cluster.brokers[1].start_again()?;
    cluster.join(&options(3))?;
    pause();
    cluster.brokers[2].stop()?;
    pause();
    cluster.brokers[0].kill()?;
    cluster.brokers[0].start_again()?;

    step("check the clients' results");
    let have_seen_all = clients.iter().all(|client| !client.is_finished());
    for client in clients {
        println!("{:?}", client.join().map_err(|_| anyhow!("it panicked"))?.with_context(|| cluster.log_tails())?);
    }
    ensure!(have_seen_all, "a client has ended before the last fault; raise LONGER");
    feeding.succeeds(TIMEOUT, "the records are written").with_context(|| output_tail(&java))?;
    streams
        .start(&["Counting", "check", "20000"], &java)?
        .succeeds(TIMEOUT, "the counts")
        .with_context(|| output_tail(&java))?;
    ensure!(forwarded_bytes(&cluster.brokers[3], "one")? > 0.0, "the new broker has forwarded nothing");
    for broker in &cluster.brokers {
        for line in broker.log_text().lines() {
            ensure!(!line.contains("(SNI)") && !line.contains("authentication failed"), "a broker has logged: {line}");
        }
    }
    Ok(())
}

/// The same bytes pass both brokers at the same time. Only a release build shows the ratio that users get.
#[test]
#[ignore = "a minute: make test-one-address"]
fn forwarding_a_byte_costs_at_most_half_as_much_as_serving_it() -> Result<()> {
    const FETCHES: usize = 4_000;
    let ports = free_ports::<2>();
    let options = |index: usize| Options {
        tables: vec![listener("one", ports[index], 9095, Front::LoadBalancer)],
        ..Options::default()
    };
    let cluster = Cluster::of_folder(Brokers(2), options)?;
    cluster.settled()?;

    let forwarder = &cluster.brokers[0];
    let other = id_of(&cluster, BrokerIndex(1))?;
    Operator::of(forwarder)?.create_topic("orders", Partitions(8), &[])?;
    let leaders = ClusterMetadata::of(&mut cluster.connect(BrokerIndex(0))?)?.leaders;
    let partition =
        leaders.iter().find(|(at, leader)| at.0 == "orders" && leader.broker == other).context("no partition")?.0.1;

    step("write a large record through the other broker");
    let mut connection =
        connect(forwarder, ports[0], &proxy_header(ClientHost(7), &[]), &format!("b{other}.{DOMAIN}"))?;
    connection.authenticate(&admin_login(forwarder)?)?;
    produce(&mut connection, "orders", partition, Batch::of([vec![7; 1_000_000]]).encode().freeze())?;

    step("fetch it many times");
    let cpu = || Ok::<_, anyhow::Error>([forwarder.usage()?.cpu_seconds, cluster.brokers[1].usage()?.cpu_seconds]);
    let before = cpu()?;
    for _ in 0..FETCHES {
        ensure!(fetch(&mut connection, "orders", partition, Offset(0), WaitMs(0))?.records.len() > 1_000_000);
    }
    let after = cpu()?;
    let gib = forwarded_bytes(forwarder, "one")? / f64::from(1 << 30);
    let [forwarding, serving] = [0, 1].map(|index| (after[index] - before[index]) / gib);
    println!("{gib:.1} GiB: {forwarding:.2} CPU s/GiB to forward, {serving:.2} to serve from memory");
    ensure!(forwarding <= serving / 2.0);
    Ok(())
}
