//! Each API that a broker offers either leaves an audit entry here, or is listed as one that needs none.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use kafka_protocol::messages::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use kafka_protocol::messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use kafka_protocol::messages::{AlterPartitionReassignmentsRequest, WriteTxnMarkersRequest};
use lockgate_harness::arguments::{ApiVersion, Brokers};
use lockgate_harness::broker::Options;
use lockgate_harness::cluster::Cluster;
use lockgate_harness::program::{installed, workspace};
use lockgate_harness::requests::topic_name;
use lockgate_harness::until;
use regex::Regex;

use super::prompt;

/// Requests that change nothing. UpdateFeatures accepts only the levels in force.
const READS: &str =
    "^List|Describe|Fetch$|Query$|Check$|^(ApiVersions|FindCoordinator|OffsetForLeaderEpoch|UpdateFeatures)$";
/// What applications send all the time.
const TRAFFIC: &str = "Heartbeat$|^Sasl|^(Produce|JoinGroup|SyncGroup|ShareAcknowledge|InitProducerId|Add.*ToTxn|EndTxn|TxnOffsetCommit)$";

/// An API or one of Lockgate's commands, a way to call it, and a part of its entry. Those without a way are sent by [`send`].
const CHANGES: &[[&str; 3]] = &[
    ["CreateTopics", "lockgate topic create a --partitions 1; echo x | lockgate produce a", "CreateTopics"],
    ["Metadata", "python 'Producer(config).list_topics(\"auto\")'", "Topic:auto"],
    ["AlterConfigs", "python 'replace_configs()'", "retention.ms=7000000"],
    ["IncrementalAlterConfigs", "lockgate topic alter a -c retention.ms=8000000", "retention.ms=8000000"],
    ["CreateAcls", "lockgate acl create -p User:b -t a -o Read", "CreateAcls"],
    ["DeleteAcls", "lockgate acl delete -p User:b --yes", "DeleteAcls"],
    ["AlterUserScramCredentials", "echo secret | lockgate user create b --password-file -", "SetCredentials"],
    [
        "RemovePreviousPasswordsRequest",
        "echo new | lockgate user create b --keep-previous-password; lockgate user delete b --previous-password --yes",
        "RemovePreviousPassword",
    ],
    ["AlterClientQuotas", "lockgate quota set --user b producer_byte_rate=9000", "quota changed"],
    ["LeaveGroup", "python 'remove_member()'", "Group:static member=one"],
    ["OffsetCommit", "for id in g h; do lockgate group reset-offsets $id -t a --to-earliest; done", "OffsetCommit"],
    ["OffsetDelete", "lockgate group delete-offsets g -t a --yes", "OffsetDelete"],
    ["DeleteGroups", "lockgate group delete h --yes", "DeleteGroups"],
    ["AlterShareGroupOffsets", "lockgate group reset-offsets q --share -t a --to-earliest", "AlterShareGroupOffsets"],
    ["DeleteShareGroupOffsets", "lockgate group delete-offsets q -t a --yes", "DeleteShareGroupOffsets"],
    ["DeleteRecords", "lockgate topic delete-records a --all --yes", "DeleteRecords"],
    ["WriteTxnMarkers", "", "WriteTxnMarkers"],
    ["AlterPartitionReassignments", "", "AlterPartitionReassignments"],
    ["CreatePartitions", "lockgate topic alter a --partitions 2", "CreatePartitions"],
    ["ElectLeaders", "lockgate cluster rotate-password terraform", "RotatePassword"],
    ["DeleteTopics", "lockgate topic delete a --yes", "DeleteTopics"],
    ["DeletedTopicsRequest", "lockgate topic purge a --yes", "PurgeTopic"],
    ["NamespaceRequest", "lockgate namespace create n.", "CreateNamespace"],
    ["ClientsRequest", "lockgate client disconnect User:b", "DisconnectClients"],
    ["FreeRequest", "lockgate limit free --prefix q --idle-minutes 0 --keep-offsets=false --yes", "FreeUnused"],
    ["FinalizeRequest", "lockgate cluster finalize", "FinalizeUpgrade"],
    ["DismissLossRequest", "lockgate cluster dismiss-loss", "DismissJournalLoss"],
    ["AcceptGapsRequest", "! lockgate cluster accept-gaps auto", "AcceptGaps"],
    ["BackupRequest", "lockgate backup create", "CreateRestorePoint"],
    ["DamageRequest", "lockgate cluster check", "CheckCluster"],
    ["MirrorRequest", "lockgate mirror create m --from self --topic 'none*' --topic-prefix m-", "Mirror:m"],
];

const PYTHON: &str = r#"
import sys
from confluent_kafka import Consumer, Producer
from confluent_kafka.admin import AdminClient, ConfigResource
config = {"bootstrap.servers": sys.argv[1]}
def replace_configs():
    admin = AdminClient(config)
    futures = admin.alter_configs([ConfigResource("topic", "a", {"retention.ms": "7000000"})])
    list(futures.values())[0].result(60)
def remove_member():
    from kafka.admin import KafkaAdminClient, MemberToRemove
    member = Consumer({**config, "group.id": "static", "group.instance.id": "one", "auto.offset.reset": "earliest"})
    member.subscribe(["a"])
    member.poll(60)
    member.close()
    KafkaAdminClient(bootstrap_servers=sys.argv[1]).remove_group_members("static", [MemberToRemove(group_instance_id="one")])
exec(sys.argv[2])
"#;

fn send(cluster: &Cluster, broker: usize, api: &str) -> Result<()> {
    let mut connection = cluster.connect(broker)?;
    if api == "WriteTxnMarkers" {
        let topic = WritableTxnMarkerTopic::default().with_name(topic_name("a")).with_partition_indexes(vec![0]);
        let marker = WritableTxnMarker::default().with_topics(vec![topic]);
        return connection.call(&WriteTxnMarkersRequest::default().with_markers(vec![marker]), ApiVersion(1)).map(drop);
    }
    let partitions = vec![ReassignablePartition::default()];
    let topic = ReassignableTopic::default().with_name(topic_name("a")).with_partitions(partitions);
    connection.call(&AlterPartitionReassignmentsRequest::default().with_topics(vec![topic]), ApiVersion(0)).map(drop)
}

#[test]
fn every_api_that_changes_something_has_an_entry() -> Result<()> {
    let needs_no_entry = Regex::new(&format!("{READS}|{TRAFFIC}"))?;
    for (file, pattern) in [
        ("broker/protocol/src/api.rs", r"(?m)^ +\[(\w+) +\d"),
        ("libraries/extensions/src/command.rs", r"\b([A-Z]\w+(?:Request|Query|Check))\b"),
    ] {
        let source = std::fs::read_to_string(workspace().join(file))?;
        let names: Vec<_> = Regex::new(pattern)?.captures_iter(&source).map(|found| found[1].to_owned()).collect();
        ensure!(names.len() > 10, "{file} has only {names:?}");
        for name in names {
            let is_listed = needs_no_entry.is_match(&name) || CHANGES.iter().any(|[api, ..]| *api == name);
            ensure!(is_listed, "add {name} to CHANGES, READS or TRAFFIC");
        }
    }

    let top = ["auto_create_topics = true", "topic_deletion_grace_ms = 86400000"].map(str::to_owned).into();
    let cluster = Cluster::start(Brokers(2), &Options { top, plaintext: true, ..Options::default() })?;
    cluster.settled()?;
    let broker = &cluster.brokers[0];
    let mut prompt = prompt(broker)?;
    std::fs::write(prompt.folder.path().join("calls.py"), PYTHON)?;
    prompt.setup += &format!(
        "\npython() {{ {:?} calls.py {} \"$1\"; }}",
        installed("venv/bin/python")?,
        broker.plaintext_address()
    );

    for [api, command, part] in CHANGES {
        let count = || {
            let logs: String = cluster.brokers.iter().map(|broker| broker.log_text()).collect();
            logs.lines().filter(|line| line.contains("lockgate::audit") && line.contains(part)).count()
        };
        let before = count();
        if command.is_empty() {
            // A broker that only redirects the request logs nothing.
            for number in 0..cluster.brokers.len() {
                send(&cluster, number, api)?;
            }
        } else {
            prompt.run(command)?;
        }
        until(Duration::from_secs(30), &format!("{api} has an entry"), || (count() > before).then_some(()))
            .with_context(|| cluster.log_tails())?;
    }
    Ok(())
}
