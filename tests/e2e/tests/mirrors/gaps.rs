//! Clients read mirrored, compacted and restored topics. The first two kinds have batches without records.

use std::path::PathBuf;

use anyhow::{Context, Result};
use lockgate_harness::arguments::{Brokers, RecordCount};
use lockgate_harness::broker::{Broker, Options, binary};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::guide::Prompt;
use lockgate_harness::operator::admin_login;
use lockgate_harness::program::{ProgramEnvironment, installed, java_client, run, workspace};
use lockgate_harness::step;
use lockgate_harness::transaction::Transaction;

#[test]
fn kafka_go_reads_topics_with_gaps() -> Result<()> {
    read_all_topics(&[vec![installed("kafka_go_client")?]])
}

#[test]
#[ignore = "starts eleven clients four times: make test-mirrors"]
fn other_clients_read_topics_with_gaps() -> Result<()> {
    let mut clients = vec![
        vec![installed("franz_go_gaps")?],
        vec![installed("sarama_client")?],
        vec!["node".into(), installed("node/kafkajs_client.js")?],
        vec![binary("krafka-client")?],
    ];
    for name in ["aiokafka", "confluent", "kafka_python", "kcat"] {
        clients.push(vec![
            installed("venv/bin/python")?,
            workspace().join(format!("tests/clients/python/{name}_client.py")),
        ]);
    }
    for version in ["2.8.2", "3.9.1", "4.4.0"] {
        clients.push(java_client(version)?);
    }
    read_all_topics(&clients)
}

fn read_all_topics(clients: &[Vec<PathBuf>]) -> Result<()> {
    let options = Options { plaintext: true, top: vec!["maintenance_interval_ms = 200".into()], ..Options::default() };
    let source = Broker::start(&options)?;
    let mut target =
        Cluster::of_folder(Brokers(1), |_| Options { cluster: vec!["shards = 1".into()], ..Options::default() })?;
    let prompt = Prompt::new(format!(
        r#"export SRC=file://{} LOCKGATE_CLUSTER=file://{}
        src() {{ lockgate --cluster $SRC "$@"; }}"#,
        source.data().display(),
        target.bucket().display()
    ))?;

    step("read a compacted topic, which keeps an empty batch of each producer");
    prompt.run(
        "src topic create compacted-gaps -c cleanup.policy=compact
        for keys in '0 4' '5 9'; do
            for producer in 1 2 3; do echo 9:old | src produce compacted-gaps -K :; done
            seq $keys | sed 's/.*/&:& 0/' | src produce compacted-gaps -K :
        done
        src config set --topic compacted-gaps max.compaction.lag.ms=1",
    )?;
    prompt.until("src consume compacted-gaps -b -e | wc -l", "10")?;
    read(clients, &source, "compacted-")?;

    step("read a mirrored topic with committed and aborted transactions");
    prompt.run("src topic create mirrored-gaps; lockgate mirror create m --from $SRC --topic mirrored-gaps")?;
    for index in 0..10 {
        Transaction::open(source.plaintext_address(), "aborted", "mirrored-gaps", RecordCount(1))?.abort()?;
        Transaction::open(source.plaintext_address(), &index.to_string(), "mirrored-gaps", RecordCount(1))?.commit()?;
    }
    prompt.run("lockgate mirror wait m --until caught-up")?;
    read(clients, &target.brokers[0], "mirrored-")?;

    step("read it from the bucket after a promotion and a restart");
    prompt.run("lockgate mirror promote m --yes")?;
    target.brokers[0].stop()?;
    target.brokers[0].start_again()?;
    target.settled()?;
    read(clients, &target.brokers[0], "mirrored-")?;

    step("read a restored topic");
    prompt.run("lockgate backup create; lockgate backup restore-topic mirrored-gaps")?;
    read(clients, &target.brokers[0], "restored.mirrored-")
}

fn read(clients: &[Vec<PathBuf>], broker: &Broker, prefix: &str) -> Result<()> {
    let environment = ProgramEnvironment::of(broker, admin_login(broker)?, "SCRAM-SHA-512", prefix);
    for client in clients {
        run(client, &["gaps"], &environment).with_context(|| format!("{client:?}"))?;
    }
    Ok(())
}
