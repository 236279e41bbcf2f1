//! Three brokers for hours, with clients of all kinds, a short retention, restarts and moves. The clients check that nothing is
//! lost. The first broker is never restarted, so that it shows what leaks.

use std::fs::{self, File};
use std::io::Write;
use std::process::{Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use lockgate_client::admin::{AclOperation, AclResourceType};
use lockgate_harness::arguments::{Brokers, Partitions};
use lockgate_harness::broker::{Broker, Options, binary, free_ports};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::command::stdout_of;
use lockgate_harness::console::{LinkSession, ask};
use lockgate_harness::issuer::Issuer;
use lockgate_harness::kcat::Kcat;
use lockgate_harness::kdc::Kdc;
use lockgate_harness::moves::{Mover, MoverSettings};
use lockgate_harness::operator::{Operator, admin_login};
use lockgate_harness::program::{installed, workspace};
use lockgate_harness::streams::{Streams, output_tail};
use lockgate_harness::until;
use lockgate_harness::wire::{Connection, tls_config};

use crate::bench::{DataObjects, Delays, MeteredStore, mib};

/// Shorter runs only check that nothing is lost: retention and garbage collection need most of an hour to become steady.
pub const DURATION: Duration = Duration::from_secs(2 * 3_600);
const SAMPLES: u32 = 120;
const SAMPLES_FOR_EACH_RESTART: u32 = 15;
/// The mean of the last quarter, relative to that of the third.
const MAX_GROWTH: f64 = 1.1;
const TIMEOUT: Duration = Duration::from_secs(180);
const MEASURES: [&str; 5] = ["resident MiB", "open files", "tasks", "bucket objects", "requests a second"];

/// Name, partitions, and a config besides the retention.
const TOPICS: [(&str, i32, (&str, &str)); 8] = [
    ("soak.journal", 6, ("acknowledge", "journal")),
    ("soak.bucket", 3, ("acknowledge", "bucket")),
    ("soak.auto", 1, ("acknowledge", "auto")),
    ("soak.transactions", 3, ("acknowledge", "journal")),
    ("soak.jobs", 2, ("acknowledge", "journal")),
    ("soak.compacted", 1, ("cleanup.policy", "compact")),
    ("soak.counted-in", 2, ("acknowledge", "journal")),
    ("soak.counted-out", 1, ("acknowledge", "journal")),
];
const RETENTION: [(&str, &str); 2] = [("retention.ms", "600000"), ("segment.ms", "60000")];
const MIRRORED: &str = "mirrored";
/// The subject of the issuer's tokens, and a principal in Kerberos.
const APPLICATION: &str = "app";
const TOKEN_LIFETIME_SECONDS: i64 = 120;

pub fn run(duration: Duration) -> Result<()> {
    let folder = workspace().join("target/soak");
    fs::create_dir_all(&folder)?;

    let store = MeteredStore::start(Delays::S3, DataObjects::Keep)?;
    let issuer = Issuer::start()?;
    let kdc = Kdc::start()?;
    issuer.set_lifetime(TOKEN_LIFETIME_SECONDS);
    kdc.add_principal(APPLICATION)?;
    let mut cluster = Cluster::of_store_at(store.address(), Brokers(3), |_| options(&issuer, &kdc))?;
    cluster.settled()?;
    let source = Broker::start(&Options { plaintext: true, ..Options::default() })?;
    prepare(&cluster, &source)?;

    let login = admin_login(&cluster.brokers[0])?;
    let state = tempfile::tempdir()?;
    let java_log = folder.join("streams.log");
    File::create(&java_log)?;
    let streams =
        Streams { bootstrap: cluster.bootstrap(), login: Some((cluster.brokers[0].ca_path(), login.clone())) };
    let arguments = ["Instance", "streams", "soak", &state.path().to_string_lossy()];
    let mut counting = streams.start_with_prefix("soak.", &arguments, &java_log)?;

    let mut clients = Command::new(installed("venv/bin/python")?)
        .arg(workspace().join("tests/clients/python/soak_client.py"))
        .envs([("LG_BOOTSTRAP", cluster.bootstrap()), ("LG_SOURCE", source.plaintext_address().to_string())])
        .envs([("LG_USER", login.user), ("LG_PASSWORD", login.password)])
        .env("LG_CA", cluster.brokers[0].ca_path())
        .env("LG_TOKEN_URL", issuer.token_url())
        .stdin(Stdio::piped())
        .spawn()?;

    let partitions = TOPICS.iter().flat_map(|(topic, count, _)| (0..*count).map(|index| ((*topic).to_owned(), index)));
    let groups = partitions.map(|partition| vec![partition]).collect();
    let mover = Mover::start(&cluster, MoverSettings { groups, interval: duration / SAMPLES })?;

    let began = Instant::now();
    let mut samples = Vec::new();
    let mut table = File::create(folder.join("samples.tsv"))?;
    writeln!(table, "{}", MEASURES.join("\t"))?;
    let mut last = (began, requests(&store));
    for number in 1..=SAMPLES {
        administer(&cluster.brokers[0])?;
        log_in(&cluster.brokers[0], &kdc)?;
        if number % SAMPLES_FOR_EACH_RESTART == SAMPLES_FOR_EACH_RESTART / 2 {
            restart(&mut cluster, number / SAMPLES_FOR_EACH_RESTART)?;
        }

        sleep((duration / SAMPLES * number).saturating_sub(began.elapsed()));
        ensure!(clients.try_wait()?.is_none(), "the clients have failed\n{}", cluster.log_tails());
        ensure!(counting.0.try_wait()?.is_none(), "Kafka Streams has failed\n{}", output_tail(&java_log));
        let now = (Instant::now(), requests(&store));
        let sample = sample(&cluster.brokers[0], &store, (now.1 - last.1) as f64 / (now.0 - last.0).as_secs_f64())?;
        writeln!(table, "{}", sample.map(|value| format!("{value:.0}")).join("\t"))?;
        samples.push(sample);
        last = now;
    }

    let moves = mover.finished().len();
    mover.finish(TIMEOUT)?;
    drop(clients.stdin.take());
    ensure!(clients.wait()?.success(), "the clients have failed\n{}", cluster.log_tails());
    ensure!(issuer.tokens_issued() > 0, "no client has used a token");
    ensure!(moves > 0, "no partition has moved");
    ensure!(!cluster.brokers.iter().any(|broker| broker.log_text().contains("panicked at")), "a broker has panicked");
    let grown = print_growth(&samples);
    ensure!(grown.is_empty() || duration < DURATION, "grown in the second half: {}", grown.join(", "));
    Ok(())
}

fn options(issuer: &Issuer, kdc: &Kdc) -> Options {
    let [registry] = free_ports();
    let cluster = [
        "acknowledge = \"journal\"",
        "backup_interval_ms = 120000",
        "backup_retention_ms = 300000",
        "garbage_age_ms = 60000",
        // The cache and the buffer are small enough to be full after some minutes.
        "cache_bytes = 16777216",
        "buffer_bytes = 67108864",
    ];
    let environment = MeteredStore::environment();
    let registry = format!("\n[schema_registry]\nenabled = true\nbind = \"127.0.0.1:{registry}\"");
    Options {
        listener: vec![r#"mechanisms = ["SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER", "GSSAPI"]"#.to_owned()],
        top: vec!["topic_deletion_grace_ms = 120000".to_owned()],
        log_in_bucket: true,
        cluster: cluster.map(str::to_owned).into(),
        tables: [vec![registry], issuer.settings(), kdc.broker_options().tables].concat(),
        environment,
        plaintext: true,
        real_timing: true,
        ..Options::default()
    }
}

fn prepare(cluster: &Cluster, source: &Broker) -> Result<()> {
    let broker = &cluster.brokers[0];
    let schema = tempfile::NamedTempFile::with_suffix(".avsc")?;
    lockgate(broker, "namespace create soak. --owner User:soak --limit partitions=500")?;
    lockgate(broker, "quota set --default-user producer_byte_rate=104857600")?;
    let operator = Operator::of(broker)?;
    for (topic, partitions, config) in TOPICS {
        operator.create_topic(topic, partitions, &[RETENTION[0], RETENTION[1], config])?;
    }
    operator.allow(APPLICATION, AclResourceType::Topic, "soak.", &[AclOperation::Write])?;
    operator.configure_group("soak.workers", &[("share.auto.offset.reset", "earliest")])?;
    Operator::of(source)?.create_topic(MIRRORED, Partitions(2), &RETENTION)?;
    let address = source.plaintext_address();
    lockgate(broker, &format!("mirror create source --topic {MIRRORED} --source-bootstrap-servers {address}"))?;
    fs::write(&schema, r#"{"type": "record", "name": "Order", "fields": [{"name": "id", "type": "long"}]}"#)?;
    lockgate(broker, &format!("schema register soak.orders-value {}", schema.path().display()))
}

/// What operators and pipelines keep doing. It is repeated while a failover is in progress.
fn administer(broker: &Broker) -> Result<()> {
    let retried =
        |command| until(TIMEOUT, command, || lockgate(broker, command).ok()).or_else(|_| lockgate(broker, command));
    // After a request with an unknown outcome, one of the two may fail.
    until(TIMEOUT, "a topic is created and deleted", || {
        let _ = lockgate(broker, "topic create soak.short");
        lockgate(broker, "topic delete soak.short --yes").ok()
    })?;
    ["schema list", "group list", "mirror status source"].into_iter().try_for_each(retried)
}

/// A new login with a Kerberos ticket, and a new session of the console.
fn log_in(broker: &Broker, kdc: &Kdc) -> Result<()> {
    let config = tempfile::NamedTempFile::new()?;
    fs::write(config.path(), Kdc::kcat_config(&broker.bootstrap(), &broker.ca_path()))?;
    kdc.login(APPLICATION)?;
    let mut kcat = Kcat::configured(config.path()).command(&["-m", "60", "-L"]);
    ensure!(stdout_of(kcat.envs(kdc.environment(APPLICATION)))?.contains("soak.journal"), "kcat sees no topics");
    let tls = tls_config(&broker.ca_path())?;
    let login = admin_login(broker)?;
    let open = || {
        let mut connection = Connection::login(broker.address(), tls.clone(), &login)?;
        LinkSession::open(&ask(&mut connection, &"LoginLink".into())?).map(drop)
    };
    until(TIMEOUT, "the console has a session", || open().ok()).or_else(|_| open())
}

fn lockgate(broker: &Broker, arguments: &str) -> Result<()> {
    let mut command = Command::new(binary("lockgate")?);
    command.args(["--bootstrap-servers", &broker.plaintext_address().to_string()]).args(arguments.split(' '));
    stdout_of(&mut command).map(drop)
}

/// The second broker is stopped and the third is killed, in turn.
fn restart(cluster: &mut Cluster, turn: u32) -> Result<()> {
    let broker = &mut cluster.brokers[1 + turn as usize % 2];
    if turn.is_multiple_of(2) {
        ensure!(broker.stop()?.success(), "{}", broker.log_tail());
    } else {
        broker.kill()?;
    }
    broker.start_again().map(drop)
}

fn requests(store: &MeteredStore) -> u64 {
    let all = store.counts().total();
    all.puts + all.gets + all.lists
}

fn sample(broker: &Broker, store: &MeteredStore, requests: f64) -> Result<[f64; MEASURES.len()]> {
    let metrics = broker.metrics()?;
    let tasks = metrics.lines().find_map(|line| line.strip_prefix("lockgate_tasks ")).context("no lockgate_tasks")?;
    // Logs are kept for at least a day.
    let objects = store.count_objects(|key| !key.contains("/logs/"));
    Ok([mib(broker.usage()?.resident_bytes), broker.open_files()? as f64, tasks.parse()?, objects as f64, requests])
}

/// Prints the mean of each quarter, and returns the measures that have grown.
fn print_growth(samples: &[[f64; MEASURES.len()]]) -> Vec<&'static str> {
    let mut grown = Vec::new();
    for (index, name) in MEASURES.into_iter().enumerate() {
        let mean = |quarter: &[[f64; MEASURES.len()]]| {
            quarter.iter().map(|sample| sample[index]).sum::<f64>() / quarter.len() as f64
        };
        let means: Vec<_> = samples.chunks(samples.len() / 4).map(mean).collect();
        println!("{name:<20}{}", means.iter().map(|mean| format!("{mean:>10.0}")).collect::<String>());
        grown.extend((means[3] > means[2] * MAX_GROWTH).then_some(name));
    }
    grown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steady_growth_is_reported_and_a_warm_up_is_not() {
        let samples: Vec<_> = (0..SAMPLES).map(f64::from).map(|at| [at.min(50.0), 9.0, 100.0 + at, 9.0, 9.0]).collect();
        assert_eq!(print_growth(&samples), ["tasks"]);
    }
}
