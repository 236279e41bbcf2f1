//! Responses to users with few ACLs, for each API.

use anyhow::{Context, Result};
use bytes::Bytes;
use kafka_protocol::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use kafka_protocol::messages::describe_producers_request::TopicRequest as ProducersOf;
use kafka_protocol::messages::describe_topic_partitions_request::TopicRequest;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::offset_delete_request::{OffsetDeleteRequestPartition, OffsetDeleteRequestTopic};
use kafka_protocol::messages::offset_for_leader_epoch_request::{OffsetForLeaderPartition, OffsetForLeaderTopic};
use kafka_protocol::messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use kafka_protocol::messages::*;
use kafka_protocol::protocol::Request;
use lockgate_harness::arguments::{
    ApiVersion, COMMIT, Generation, Iterations, MaxBytes, NO_OTHER_PARTS, Offset, PartitionIndex, Partitions, Replicas,
    Sequence, WaitMs,
};
use lockgate_harness::scram::salted_password;
use std::fmt::Debug;

use super::acls::{self, ALLOW, ANY, Binding, CLUSTER, GROUP, LITERAL, READ, TOPIC};
use super::cluster::{metadata_of, reassignments_of};
use super::configs;
use super::consumer_groups::enter;
use super::groups::{alone, deletion, group_id, heartbeat, join, leave, sync, text};
use super::offsets::{commit, fetch};
use super::topics::{self, create_topic};
use super::transactions::{Producer, add, add_offsets, commit_offset, end, init, transactional, write};
use super::users;
use crate::differential::Peer;
use lockgate_harness::batch::Batch;
use lockgate_harness::requests::{ACKS_ALL, fetch_request, produce_request, topic_name};
use lockgate_harness::wire::{Connection, Login, check};

/// Key types of FindCoordinator.
const GROUP_KEY: i8 = 0;
const TRANSACTION_KEY: i8 = 1;

const TRANSACTIONAL_ID: i8 = 5;
const WRITE: i8 = 4;
pub(super) const DESCRIBE: i8 = 8;
const PASSWORD: &str = "correct horse battery staple";

/// A user with its permitted operations on the scenario's topic, group and transactional id, and on the cluster.
struct Permissions {
    user: &'static str,
    of: &'static [(i8, i8)],
}

const EVERYONE: [Permissions; 5] = [
    Permissions { user: "nobody", of: &[] },
    Permissions { user: "looker", of: &[(TOPIC, DESCRIBE), (GROUP, DESCRIBE), (TRANSACTIONAL_ID, DESCRIBE)] },
    Permissions { user: "writer", of: &[(TOPIC, WRITE), (TRANSACTIONAL_ID, WRITE)] },
    Permissions { user: "reader", of: &[(TOPIC, READ), (GROUP, READ)] },
    Permissions { user: "overseer", of: &[(CLUSTER, DESCRIBE)] },
];

/// One user's connection, and the names in its requests.
struct AccessFixture<'a> {
    peer: &'a mut Peer,
    connection: Connection,
    login: Login,
    topic: String,
    group: String,
    name: String,
}

impl AccessFixture<'_> {
    fn ask<R>(&mut self, step: &str, request: &R, version: impl Into<ApiVersion>) -> Result<()>
    where
        R: Request,
        R::Response: Debug + Clone + 'static,
    {
        let ApiVersion(version) = version.into();
        let step = format!("{} {step}", self.login.user);
        if self.peer.ask_or_disconnect(&mut self.connection, &step, request, version)?.is_none() {
            self.connection = self.peer.user(&self.login)?;
        }
        Ok(())
    }

    fn records(&mut self) -> Result<()> {
        let topic = self.topic.clone();
        let batch = || Batch { timestamp: 1_700_000_000_000, ..Batch::of(["v"]) }.encode().freeze();
        for (kind, topic) in [("", topic.as_str()), (" of unknown topic", "nothing")] {
            self.ask(
                &format!("produce{kind}"),
                &produce_request(topic, PartitionIndex(0), ACKS_ALL, batch()),
                ApiVersion(11),
            )?;
            self.ask(
                &format!("fetch{kind}"),
                &fetch_request(topic, PartitionIndex(0), Offset(0), WaitMs(0), MaxBytes(1000)),
                ApiVersion(12),
            )?;

            let partition = ListOffsetsPartition::default().with_timestamp(-1).with_current_leader_epoch(-1);
            let wanted = ListOffsetsTopic::default().with_name(topic_name(topic)).with_partitions(vec![partition]);
            let list = ListOffsetsRequest::default().with_replica_id(BrokerId(-1)).with_topics(vec![wanted]);
            self.ask(&format!("list offsets{kind}"), &list, ApiVersion(7))?;

            let partition = OffsetForLeaderPartition::default().with_current_leader_epoch(-1).with_leader_epoch(0);
            let wanted = OffsetForLeaderTopic::default().with_topic(topic_name(topic)).with_partitions(vec![partition]);
            let ends = OffsetForLeaderEpochRequest::default().with_replica_id(BrokerId(-1)).with_topics(vec![wanted]);
            self.ask(&format!("epoch ends{kind}"), &ends, ApiVersion(4))?;

            let partition = DeleteRecordsPartition::default().with_offset(0);
            let wanted = DeleteRecordsTopic::default().with_name(topic_name(topic)).with_partitions(vec![partition]);
            let delete = DeleteRecordsRequest::default().with_timeout_ms(5000).with_topics(vec![wanted]);
            self.ask(&format!("delete records{kind}"), &delete, ApiVersion(2))?;
        }
        Ok(())
    }

    fn topics(&mut self) -> Result<()> {
        let topic = self.topic.clone();
        for version in [1, 8, 12] {
            let both = metadata_of(&[&topic, "nothing"], &[]).with_allow_auto_topic_creation(version < 4);
            self.ask("metadata", &both, version)?;
        }
        let operations = metadata_of(&[&topic], &[]).with_include_topic_authorized_operations(true);
        self.ask("metadata with operations", &operations, ApiVersion(12))?;

        let partitions = [topic.as_str(), "nothing"].map(|name| TopicRequest::default().with_name(topic_name(name)));
        let partitions = DescribeTopicPartitionsRequest::default()
            .with_topics(partitions.to_vec())
            .with_response_partition_limit(100);
        self.ask("topic partitions", &partitions, ApiVersion(0))?;

        let made = topics::request(vec![topics::topic(&format!("{topic}-new"), Partitions(1), Replicas(1))]);
        self.ask("create topic", &made.with_validate_only(true), ApiVersion(7))?;
        for (kind, topic) in [("", topic.as_str()), (" of unknown topic", "nothing")] {
            self.ask(
                &format!("create partitions{kind}"),
                &topics::growth(topic, Partitions(9), None).with_validate_only(true),
                ApiVersion(3),
            )?;
            if kind.is_empty() && self.login.user.ends_with("overseer") {
                continue;
            }
            self.ask(&format!("delete topic{kind}"), &topics::deletion(&[topic]), ApiVersion(5))?;
            self.ask(
                &format!("describe configs{kind}"),
                &configs::describe(configs::TOPIC, topic, Some(&["retention.ms"])),
                ApiVersion(4),
            )?;
            let change = configs::change(configs::TOPIC, topic, &[("retention.ms", configs::SET, Some("-1"))]);
            self.ask(&format!("alter configs{kind}"), &change.with_validate_only(true), ApiVersion(1))?;
        }

        self.ask(
            "describe broker configs",
            &configs::describe(configs::BROKER, "1", Some(&["node.id"])),
            ApiVersion(4),
        )?;
        self.ask("alter group configs", &configs::change(configs::GROUP, "g", &[]), ApiVersion(1))
    }

    fn groups(&mut self) -> Result<()> {
        let topic = self.topic.clone();
        let group = self.group.clone();
        let keys = |kind: i8| FindCoordinatorRequest::default().with_key_type(kind);
        self.ask("find coordinator", &keys(GROUP_KEY).with_coordinator_keys(vec![text(&group)]), ApiVersion(4))?;
        self.ask("find coordinator", &keys(GROUP_KEY).with_key(text(&group)), ApiVersion(3))?;
        self.ask(
            "find coordinator of transactions",
            &keys(TRANSACTION_KEY).with_coordinator_keys(vec![text(&self.name.clone())]),
            ApiVersion(4),
        )?;

        self.ask("join", &join(&group, "stranger", ApiVersion(5)), ApiVersion(5))?;
        self.ask("sync", &sync(&group, "stranger", Generation(1), &[]), ApiVersion(3))?;
        self.ask("heartbeat", &heartbeat(&group, "stranger", Generation(1)), ApiVersion(3))?;
        self.ask("leave", &leave(&group, "stranger", ApiVersion(5)), ApiVersion(5))?;
        self.ask("leave", &leave(&group, "stranger", ApiVersion(2)), ApiVersion(2))?;

        let of_stranger = commit(&group, &topic, PartitionIndex(0), Offset(1)).with_member_id(text("stranger"));
        self.ask("offset commit", &of_stranger.with_generation_id_or_member_epoch(4), ApiVersion(8))?;
        self.ask("offset fetch", &fetch(&group, Some(&[(&topic, &[0])]), ApiVersion(7)), ApiVersion(7))?;
        self.ask("offset fetch", &fetch(&group, None, ApiVersion(8)), ApiVersion(8))?;

        self.ask(
            "describe groups",
            &DescribeGroupsRequest::default().with_groups(vec![group_id(&group)]),
            ApiVersion(5),
        )?;

        self.ask("consumer heartbeat", &enter(&group, "AAAAAAAAAAAAAAAAAAAAAA", &[&topic]), ApiVersion(1))?;
        let describe = ConsumerGroupDescribeRequest::default().with_group_ids(vec![group_id(&group)]);
        self.ask("consumer group describe", &describe, ApiVersion(1))?;

        self.ask("delete group", &deletion(&[&group]), ApiVersion(2))?;
        let partitions = vec![OffsetDeleteRequestPartition::default()];
        let wanted = OffsetDeleteRequestTopic::default().with_name(topic_name(&topic)).with_partitions(partitions);
        let delete = OffsetDeleteRequest::default().with_group_id(group_id(&group)).with_topics(vec![wanted]);
        self.ask("offset delete", &delete, ApiVersion(0))?;

        let listed = self.connection.call(&ListGroupsRequest::default(), ApiVersion(4))?;
        let sees = listed.groups.iter().any(|one| *one.group_id.0 == *group);
        self.peer.note(&format!("{} list groups", self.login.user), (listed.error_code, sees));
        Ok(())
    }

    fn transactions(&mut self) -> Result<()> {
        let topic = self.topic.clone();
        let group = self.group.clone();
        let name = self.name.clone();
        let producer = Producer { id: 4_000_000, epoch: 3 };

        self.ask("init producer", &InitProducerIdRequest::default().with_transactional_id(None), ApiVersion(4))?;
        self.ask("init transactions", &init(&name, Some(producer)), ApiVersion(4))?;

        self.ask("add partitions", &add(&name, producer, &topic, &[0], ApiVersion(3)), ApiVersion(3))?;
        self.ask(
            "add partitions of unknown topic",
            &add(&name, producer, "nothing", &[0], ApiVersion(3)),
            ApiVersion(3),
        )?;
        self.ask("verify partitions", &add(&name, producer, &topic, &[0], ApiVersion(4)), ApiVersion(4))?;
        self.ask("add offsets", &add_offsets(&name, producer, &group), ApiVersion(3))?;
        self.ask("end", &end(&name, producer, COMMIT), ApiVersion(3))?;
        self.ask("commit offsets in a transaction", &commit_offset(&name, producer, &group, &topic), ApiVersion(3))?;
        self.ask("write in a transaction", &write(&name, producer, &topic, Sequence(0)), ApiVersion(11))?;

        let describe = DescribeTransactionsRequest::default().with_transactional_ids(vec![transactional(&name)]);
        self.ask("describe transactions", &describe, ApiVersion(0))?;
        let wanted = ProducersOf::default().with_name(topic_name(&topic)).with_partition_indexes(vec![0]);
        self.ask("describe producers", &DescribeProducersRequest::default().with_topics(vec![wanted]), ApiVersion(0))?;

        let wanted = WritableTxnMarkerTopic::default().with_name(topic_name(&topic)).with_partition_indexes(vec![0]);
        let marker = WritableTxnMarker::default()
            .with_producer_id(ProducerId(producer.id))
            .with_producer_epoch(producer.epoch)
            .with_topics(vec![wanted]);
        self.ask("write markers", &WriteTxnMarkersRequest::default().with_markers(vec![marker]), ApiVersion(1))?;

        let listed = self.connection.call(&ListTransactionsRequest::default(), ApiVersion(0))?;
        let sees = listed.transaction_states.iter().any(|one| *one.transactional_id.0 == *name);
        self.peer.note(&format!("{} list transactions", self.login.user), (listed.error_code, sees));
        Ok(())
    }

    fn cluster(&mut self) -> Result<()> {
        let topic = self.topic.clone();
        self.ask("describe cluster", &DescribeClusterRequest::default(), ApiVersion(1))?;
        let operations = DescribeClusterRequest::default().with_include_cluster_authorized_operations(true);
        self.ask("describe cluster with operations", &operations, ApiVersion(1))?;
        self.ask("log dirs", &DescribeLogDirsRequest::default().with_topics(Some(vec![])), ApiVersion(4))?;
        let elect = ElectLeadersRequest::default().with_topic_partitions(Some(vec![])).with_timeout_ms(5000);
        self.ask("elect leaders", &elect, ApiVersion(2))?;
        self.ask("list reassignments", &reassignments_of(&topic, &[0]), ApiVersion(0))?;
        self.ask(
            "list config resources",
            &ListConfigResourcesRequest::default().with_resource_types(vec![16]),
            ApiVersion(1),
        )?;

        let none: acls::Filter = (TOPIC, Some("nothing"), LITERAL, None, None, ANY, ANY);
        self.ask("describe ACLs", &acls::describe(&none), ApiVersion(3))?;
        let user = format!("User:{}", self.login.user);
        let more: Binding = (TOPIC, &topic, LITERAL, &user, "*", READ, ALLOW);
        self.ask("create ACLs", &acls::create(&[more]), ApiVersion(3))?;
        self.ask("delete ACLs", &acls::delete(&[none]), ApiVersion(3))?;

        self.ask("describe users", &users::described(Some(&[&self.login.user.clone()])), ApiVersion(0))?;
        let password = users::upsert(&self.login.user.clone(), users::SHA_512, Iterations(4096));
        self.ask("alter users", &users::change(vec![], vec![password]), ApiVersion(0))?;

        self.ask(
            "describe quotas",
            &users::quotas(&[("user", users::EXACT, Some("nobody-knows"))], NO_OTHER_PARTS),
            ApiVersion(1),
        )?;
        self.ask("alter quotas", &users::quota(&[("user", Some("x"))], &[("producer_byte_rate", None)]), ApiVersion(1))
    }
}

/// Creates a user with a password, as an administrator.
pub(super) fn make_user(peer: &mut Peer, name: &str) -> Result<Login> {
    let salt = b"pepper and salt.";
    let salted = salted_password(PASSWORD, salt, 4096.try_into()?);
    let upsert = ScramCredentialUpsertion::default()
        .with_name(text(name))
        .with_mechanism(1)
        .with_iterations(4096)
        .with_salt(Bytes::from_static(salt))
        .with_salted_password(Bytes::copy_from_slice(&salted));
    let answer =
        peer.ask(&mut peer.admin()?, &format!("{name} made"), &users::change(vec![], vec![upsert]), ApiVersion(0))?;
    check(answer.results.first().context("the response lacks the user")?.error_code, "AlterUserScramCredentials")?;
    Ok(Login { user: name.to_owned(), password: PASSWORD.to_owned() })
}

pub(super) fn rights(peer: &mut Peer) -> Result<()> {
    let mut admin = peer.admin()?;
    let topic = peer.own("t");
    let group = peer.own("g");
    let name = peer.own("x");
    create_topic(&mut admin, &topic, Partitions(1), &[topics::FOREVER])?;
    let (member, _) = alone(&mut admin, &group)?;
    check(admin.call(&init(&name, None), ApiVersion(4))?.error_code, "InitProducerId")?;

    for rights in &EVERYONE {
        let login = make_user(peer, &peer.own(rights.user))?;
        let principal = format!("User:{}", login.user);
        let binding = |(kind, operation): &(i8, i8)| {
            let resource = match *kind {
                TOPIC => topic.as_str(),
                GROUP => &group,
                CLUSTER => "kafka-cluster",
                _ => &name,
            };
            (*kind, resource, LITERAL, principal.as_str(), "*", *operation, ALLOW)
        };
        let bindings: Vec<Binding> = rights.of.iter().map(binding).collect();
        peer.ask(&mut admin, &format!("{} allowed", login.user), &acls::create(&bindings), ApiVersion(3))?;

        // This request also waits until the broker has the user and its ACLs.
        peer.ask(
            &mut admin,
            &format!("{} described", login.user),
            &users::described(Some(&[&login.user])),
            ApiVersion(0),
        )?;

        let connection = peer.user(&login)?;
        let mut fixture = AccessFixture {
            peer: &mut *peer,
            connection,
            login,
            topic: topic.clone(),
            group: group.clone(),
            name: name.clone(),
        };
        fixture.records()?;
        fixture.topics()?;
        fixture.groups()?;
        fixture.transactions()?;
        fixture.cluster()?;
    }

    peer.ask(&mut admin, "left", &leave(&group, &member, ApiVersion(5)), ApiVersion(5))?;
    Ok(())
}
