//! The console with real brokers. The scenarios for the browser are in `tests/browser`.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use lockgate_client::admin::{AlterMode, NewTopic};
use lockgate_harness::arguments::{BrokerIndex, Brokers, LifetimeSeconds};
use lockgate_harness::broker::{Broker, Options, binary, free_ports};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::command::{Process, stdout_of};
use lockgate_harness::guide::Guide;
use lockgate_harness::issuer::Issuer;
use lockgate_harness::operator::{Operator, admin_login};
use lockgate_harness::program::{installed, workspace};
use lockgate_harness::sshd::Sshd;
use lockgate_harness::terraform::Terraform;
use lockgate_harness::{step, until};

#[test]
fn pages_work_in_a_browser() -> Result<()> {
    run_scenarios(None)
}

#[test]
#[ignore = "repeats all scenarios, for make test-console-proxy"]
fn pages_work_behind_nginx() -> Result<()> {
    let [port] = free_ports();
    run_scenarios(Some(port))
}

fn proxy_example(language: &str) -> Result<String> {
    Guide::read("docs/console.md")?.section("## Behind a reverse proxy")?.block(language)
}

/// Starts nginx with TLS and with the `location` block of the manual.
fn start_nginx(folder: &Path, port: u16, broker: SocketAddr) -> Result<Process> {
    let key = rcgen::KeyPair::generate()?;
    let certificate = rcgen::CertificateParams::new(vec!["127.0.0.1".to_owned()])?.self_signed(&key)?;
    std::fs::write(folder.join("tls.pem"), certificate.pem() + key.serialize_pem().as_str())?;
    let location = proxy_example("nginx")?.replace("127.0.0.1:9644", &broker.to_string());
    let temporary =
        ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|name| format!("{name}_temp_path {name};"));
    let config = format!(
        "daemon off; master_process off; pid nginx.pid; events {{}}\n\
         http {{ access_log off; {} server {{ listen 127.0.0.1:{port} ssl;\n\
         ssl_certificate tls.pem; ssl_certificate_key tls.pem;\n{location}\n}} }}",
        temporary.join(" ")
    );
    std::fs::write(folder.join("nginx.conf"), config)?;
    let mut nginx = Command::new("/usr/sbin/nginx");
    let nginx = Process(nginx.args(["-e", "stderr", "-c", "nginx.conf", "-p"]).arg(folder).spawn()?);
    until(Duration::from_secs(60), "nginx listens", || TcpStream::connect(("127.0.0.1", port)).ok())?;
    Ok(nginx)
}

fn browser_test(file: &str) -> Result<Command> {
    let mut node = Command::new("node");
    node.arg("--test-reporter=spec").arg(workspace().join("tests/browser").join(file));
    node.env("NODE_PATH", installed("browser/node_modules")?).env("KAFKAJS_NO_PARTITIONER_WARNING", "1");
    Ok(node)
}

fn run_scenarios(proxy_port: Option<u16>) -> Result<()> {
    let console = match proxy_port {
        Some(port) => proxy_example("toml")?.replace("ops.example.com", &format!("127.0.0.1:{port}")),
        None => "[console]\ncluster_name = 'production'".to_owned(),
    };

    let issuer = Issuer::start()?;
    let sshd = Sshd::start()?;
    let [issuer_port] = free_ports();
    let tables = format!(
        "{}\nconsole_client_id = 'console'\nconsole_authorization_url = 'http://localhost:{issuer_port}/authorize'\n\
         console_token_url = 'http://127.0.0.1:{issuer_port}/token'\n[schema_registry]\nenabled = true\nbind = '127.0.0.1:0'",
        issuer.settings().join("\n")
    );

    let cluster = Cluster::of(Brokers(3), |index| Options {
        plaintext: true,
        listener: vec!["mechanisms = ['SCRAM-SHA-512', 'OAUTHBEARER']".to_owned()],
        tables: vec![tables.clone(), console.clone()],
        environment: vec![("LOCKGATE_CLUSTER__ZONE", format!("zone-{index}"))],
        ..Options::default()
    })?;

    let first = &cluster.brokers[0];
    let terraform = Terraform::new("variable \"password\" {}")?;
    let folder = tempfile::tempdir()?;
    let _nginx = proxy_port.map(|port| start_nginx(folder.path(), port, first.http_address())).transpose()?;
    let (origin, root) = match proxy_port {
        Some(port) => (format!("https://127.0.0.1:{port}"), "/kafka"),
        None => (format!("http://{}", first.http_address()), "/console"),
    };

    let environment = [
        ("PATH", format!("{}:{}", binary("lockgate")?.with_file_name("").display(), sshd.path_with_config("")?)),
        ("LOCKGATE_CLUSTER", format!("file://{}", cluster.bucket().display())),
        ("CONSOLE", origin),
        ("CONSOLE_ROOT", root.to_owned()),
        ("METRICS", format!("http://{}/metrics", first.http_address())),
        ("PLAINTEXT", first.plaintext_address().to_string()),
        ("ADMIN_PASSWORD", admin_login(first)?.password),
        ("LAST_BROKER", cluster.brokers[2].process_id()?.to_string()),
        ("SSH_HOST", sshd.address()),
        ("ISSUER_PORT", issuer_port.to_string()),
        ("TOKEN", issuer.sign(&issuer.claims(LifetimeSeconds(900)))?),
    ];

    let mut node = browser_test("console.js")?;
    node.envs(environment).current_dir(terraform.path());
    assert!(node.status()?.success(), "{}", cluster.log_tails());

    // The browser has saved the resources that the previews show.
    assert!(terraform.path().join("shown.tf").exists());
    terraform.run(&["validate"])?.succeeded()?;
    assert!(!sshd.tunnels().is_empty());

    let logs: String = cluster.brokers.iter().map(Broker::log_text).collect();
    let is_audited = |words: [&str; 3]| logs.lines().any(|line| words.iter().all(|word| line.contains(word)));
    assert!(is_audited(["lockgate::audit", "User:admin", "shipments"]), "{logs}");
    assert!(is_audited(["lockgate::audit", "User:admin", "Reset the offsets"]), "{logs}");
    assert!(!logs.contains("correct-horse"));
    Ok(())
}

#[test]
#[ignore = "waits for several failovers: make test-console-failures"]
fn pages_stay_true_while_brokers_fail() -> Result<()> {
    let tables = vec!["[console]\ncluster_name = 'production'".to_owned()];
    let options = Options { plaintext: true, tables, ..Options::default() };
    let mut cluster = Cluster::start(Brokers(3), &options)?;
    cluster.settled()?;
    // All pages need a controller, so that broker serves the console, and is the last to fail.
    let controller = cluster.controller()?;
    cluster.brokers.swap(0, controller);

    let first = &cluster.brokers[0];
    let addresses: Vec<_> = cluster.brokers.iter().map(internal_address).collect::<Result<_>>()?;
    let commands = TcpListener::bind("127.0.0.1:0")?;
    commands.set_nonblocking(true)?;
    let environment = [
        ("PATH", format!("{}:{}", binary("lockgate")?.with_file_name("").display(), std::env::var("PATH")?)),
        ("LOCKGATE_CLUSTER", format!("file://{}", cluster.bucket().display())),
        ("CONSOLE", format!("http://{}", first.http_address())),
        ("CONSOLE_ROOT", "/console".to_owned()),
        ("PLAINTEXT", first.plaintext_address().to_string()),
        ("ADMIN_PASSWORD", admin_login(first)?.password),
        ("ADDRESSES", addresses.join(" ")),
        ("CONTROL_PORT", commands.local_addr()?.port().to_string()),
    ];
    let mut node = Process(browser_test("failures.js")?.envs(environment).spawn()?);

    let status = loop {
        if let Some(status) = node.0.try_wait()? {
            break status;
        }
        let Ok((mut socket, _)) = commands.accept() else {
            std::thread::sleep(Duration::from_millis(20));
            continue;
        };
        socket.set_nonblocking(false)?;
        let mut command = String::new();
        socket.read_to_string(&mut command)?;
        control(&mut cluster, &options, &command).with_context(|| command.clone())?;
        socket.write_all(b"done")?;
    };

    assert!(status.success(), "{}", cluster.log_tails());
    assert!(cluster.brokers[0].log_text().contains(&format!("Dismiss the failed broker at {}.", addresses[2])));
    Ok(())
}

/// The address at which other brokers reach this one.
fn internal_address(broker: &Broker) -> Result<String> {
    let config = std::fs::read_to_string(broker.config_path())?;
    let (_, cluster_table) = config.split_once("[cluster]").context("not in a cluster")?;
    let value = cluster_table.lines().find_map(|line| line.strip_prefix("advertised = ")).context("no address")?;
    Ok(value.trim_matches('"').to_owned())
}

/// Carries out a command of `failures.js`, such as `kill 1`.
fn control(cluster: &mut Cluster, options: &Options, command: &str) -> Result<()> {
    let (verb, number) = command.split_once(' ').context("no broker")?;
    let number: usize = number.parse()?;
    match verb {
        "kill" => cluster.brokers[number].kill(),
        "stop" => cluster.brokers[number].stop().map(drop),
        "pause" => cluster.brokers[number].pause(),
        "resume" => cluster.brokers[number].resume(),
        "start" => cluster.brokers[number].start_again().and_then(|_| cluster.settled_with(BrokerIndex(0), Brokers(3))),
        "join" => cluster.join(options).and_then(|()| cluster.settled_with(BrokerIndex(0), Brokers(3))),
        _ => bail!("unknown command"),
    }
}

#[test]
fn the_console_can_be_turned_off() -> Result<()> {
    let environment = vec![("LOCKGATE_HTTP__CONSOLE", "false".to_owned())];
    let broker = Broker::start(&Options { environment, ..Options::default() })?;
    assert_eq!([broker.health("/console")?.0, broker.health("/")?.0, broker.health("/readyz")?.0], [404, 404, 200]);
    Ok(())
}

#[test]
#[ignore = "a measurement, for make bench-console"]
fn pages_with_ten_thousand_topics_take_about_as_long_as_listing_them() -> Result<()> {
    let broker = Broker::start(&Options::default())?;
    let cookies = tempfile::NamedTempFile::new()?;
    let operator = Operator::of(&broker)?;
    let origin = format!("http://{}", broker.http_address());

    step("create the topics");
    let topic = |number| NewTopic {
        name: format!("topic-{number}"),
        partitions: Some(1),
        replication_factor: None,
        configs: Default::default(),
    };
    for topics in (0..10_000).map(topic).collect::<Vec<_>>().chunks(250) {
        assert!(operator.wait(operator.admin().create_topics(topics, AlterMode::Apply))?.values().all(Result::is_ok));
    }

    let timed = |command: &mut Command| {
        let began = Instant::now();
        stdout_of(command).map(|_| began.elapsed())
    };
    let curl = |url: &str| {
        let mut command = Command::new("curl");
        command.args(["--silent", "--fail", url, "--cookie"]).arg(cookies.path());
        command
    };

    step("log in");
    let password = format!("password={}", admin_login(&broker)?.password);
    let form = ["--data", "user=admin", "--data-urlencode", &password, "--header", &format!("Origin: {origin}")];
    let mut login = curl(&format!("{origin}/console/login"));
    let session =
        stdout_of(login.args(form).args(["--write-out", "%{redirect_url}", "--cookie-jar"]).arg(cookies.path()))?;

    step("compare the pages with the listing");
    let url = format!("file://{}", broker.data().display());
    let floor = timed(Command::new(binary("lockgate")?).args(["--cluster", &url, "topic", "list"]))?;
    for path in ["", "topics", "topics?sort=size&page=50", "topic?topic=topic-9999", "records?topic=topic-9999"] {
        let took = timed(&mut curl(&format!("{session}/{path}")))?;
        println!("/console/{path}: {took:.0?}, beside {floor:.0?} for lockgate topic list");
        assert!(took < 10 * floor);
    }
    Ok(())
}
