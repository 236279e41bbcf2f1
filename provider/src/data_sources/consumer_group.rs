//! `lockgate_consumer_group`: a consumer group or a share group with its members, offsets and lag.

use lockgate_client::admin::{GroupMember, Lag, TopicPartitions};
use lockgate_tfplugin::{Attribute, Field, Number, Schema, Type, model};
use tonic::async_trait;

use super::Query;
use crate::session::ClusterConnection;

model! {
    pub(crate) struct ConsumerGroupModel {
        group_id: Field<String>,
        state: Field<String>,
        group_type: Field<String>,
        protocol_type: Field<String>,
        protocol: Field<String>,
        members: Field<Vec<MemberModel>>,
        offsets: Field<Vec<OffsetModel>>,
    }
}

model! {
    pub(crate) struct MemberModel {
        member_id: Field<String>,
        instance_id: Field<String>,
        client_id: Field<String>,
        host: Field<String>,
        assignment: Field<Vec<AssignmentModel>>,
    }
}

model! {
    pub(crate) struct AssignmentModel {
        topic: Field<String>,
        partitions: Field<Vec<Field<Number>>>,
    }
}

model! {
    pub(crate) struct OffsetModel {
        topic: Field<String>,
        partition: Field<Number>,
        offset: Field<Number>,
        end_offset: Field<Number>,
        lag: Field<Number>,
    }
}

pub(crate) struct ConsumerGroupQuery;

#[async_trait]
impl Query for ConsumerGroupQuery {
    const TYPE_NAME: &'static str = "lockgate_consumer_group";

    type Model = ConsumerGroupModel;

    fn schema() -> Schema {
        let assignment = vec![
            Attribute::computed("topic", Type::String, "Name of the topic."),
            Attribute::computed("partitions", Type::List(Box::new(Type::Number)), "The partitions."),
        ];
        let member = vec![
            Attribute::computed("member_id", Type::String, "The id that the group gave the member."),
            Attribute::computed("instance_id", Type::String, "The id of a static member."),
            Attribute::computed("client_id", Type::String, "The client id that the member sends."),
            Attribute::computed("host", Type::String, "The host of the member's client."),
            Attribute::computed_list("assignment", assignment, "The partitions assigned to the member, by topic."),
        ];

        let offset = vec![
            Attribute::computed("topic", Type::String, "Name of the topic."),
            Attribute::computed("partition", Type::Number, "Index of the partition."),
            Attribute::computed(
                "offset",
                Type::Number,
                "The committed offset, which is that of the next record to read. For a share group, the start offset.",
            ),
            Attribute::computed(
                "end_offset",
                Type::Number,
                "The end offset of the partition. Null when it is not available.",
            ),
            Attribute::computed(
                "lag",
                Type::Number,
                "Records from the committed to the end offset, without deleted ones, the gaps of a journal loss, and \
                 those that a share group has finished. Null without an end offset.",
            ),
        ];

        Schema::new(
            "The current state, members and offsets of a consumer group or a share group.",
            vec![
                Attribute::required("group_id", Type::String, "Name of the group."),
                Attribute::computed("state", Type::String, "Such as `Stable`, or `Empty` without members."),
                Attribute::computed(
                    "group_type",
                    Type::String,
                    "`classic`, `consumer`, `share` or `streams`: the protocol of its members.",
                ),
                Attribute::computed(
                    "protocol_type",
                    Type::String,
                    "`consumer` for consumers, `share` for a share group, `streams` for a streams group.",
                ),
                Attribute::computed("protocol", Type::String, "The assignor in use."),
                Attribute::computed_list("members", member, "The members."),
                Attribute::computed_list("offsets", offset, "The committed offsets, by topic and partition."),
            ],
        )
    }

    fn name_in_messages(config: &ConsumerGroupModel) -> String {
        format!("the consumer group {:?}", config.group_id.text())
    }

    async fn read(
        connection: &ClusterConnection,
        config: ConsumerGroupModel,
    ) -> lockgate_client::Result<Option<ConsumerGroupModel>> {
        let name = config.group_id.text();
        let Some(group) = connection.admin.describe_group(name).await? else { return Ok(None) };
        let offsets = connection.admin.group_lag(name, group.kind()).await?;

        Ok(Some(ConsumerGroupModel {
            state: group.state.into(),
            group_type: group.group_type.into(),
            protocol_type: group.protocol_type.into(),
            protocol: group.protocol.into(),
            members: group.members.into_iter().map(MemberModel::from).collect(),
            offsets: offsets.into_iter().map(OffsetModel::from).collect(),
            ..config
        }))
    }
}

impl From<GroupMember> for MemberModel {
    fn from(member: GroupMember) -> Self {
        Self {
            member_id: member.member_id.into(),
            instance_id: member.instance_id.into(),
            client_id: member.client_id.into(),
            host: member.host.into(),
            assignment: member.assignment.into_iter().map(AssignmentModel::from).collect(),
        }
    }
}

impl From<TopicPartitions> for AssignmentModel {
    fn from(assigned: TopicPartitions) -> Self {
        Self { topic: assigned.topic.into(), partitions: assigned.partitions.into_iter().map(Field::from).collect() }
    }
}

impl From<Lag> for OffsetModel {
    fn from(lag: Lag) -> Self {
        Self {
            topic: lag.partition.topic.into(),
            partition: lag.partition.partition.into(),
            offset: lag.committed.into(),
            end_offset: lag.end.into(),
            lag: lag.lag.into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use lockgate_client::admin::{Group, TopicPartition};

    use super::super::tests::read;
    use super::*;
    use crate::fake::FakeCluster;

    #[tokio::test]
    async fn a_read_returns_members_and_lag() {
        let cluster = FakeCluster::default();
        let group = Group {
            group: "app".to_owned(),
            state: "Stable".to_owned(),
            protocol_type: "consumer".to_owned(),
            group_type: "classic",
            protocol: "range".to_owned(),
            members: vec![GroupMember {
                member_id: "m-1".to_owned(),
                instance_id: None,
                client_id: "app-1".to_owned(),
                host: "/10.0.0.1".to_owned(),
                assignment: vec![TopicPartitions { topic: "orders".to_owned(), partitions: vec![0, 1] }],
            }],
        };
        let partition = TopicPartition { topic: "orders".to_owned(), partition: 1 };
        let lag = Lag { partition, committed: 5, end: Some(7), lag: Some(2) };
        cluster.contents().groups.insert("app".to_owned(), (group, vec![lag]));
        let config = |name: &str| ConsumerGroupModel { group_id: name.into(), ..ConsumerGroupModel::default() };
        let state = read::<ConsumerGroupQuery>(&cluster, config("app")).await.expect("found");
        assert_eq!((state.state.text(), state.protocol.text()), ("Stable", "range"));
        let member = &state.members.known().expect("a list")[0];
        let assignment = &member.assignment.known().expect("a list")[0];
        assert_eq!(assignment.partitions, vec![0.into(), 1.into()].into());
        assert_eq!(state.offsets.known().expect("a list")[0].lag, 2.into());
        let error = read::<ConsumerGroupQuery>(&cluster, config("no")).await.expect_err("it does not exist");
        assert!(error.summary.contains("Could not find"), "{}", error.summary);
    }
}
