//! The requests for the members and offsets of share groups: permissions, limits, and other kinds of groups.

use anyhow::{Result, ensure};
use kafka_protocol::ResponseError::{
    self, GroupAuthorizationFailed, GroupIdNotFound, GroupMaxSizeReached, InconsistentGroupProtocol, InvalidRequest,
    NonEmptyGroup, TopicAuthorizationFailed, UnknownMemberId, UnknownTopicOrPartition,
};
use kafka_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use kafka_protocol::messages::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic;
use kafka_protocol::messages::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequestGroup, DescribeShareGroupOffsetsRequestTopic,
};
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::{
    AlterShareGroupOffsetsRequest, ConsumerGroupDescribeRequest, ConsumerGroupHeartbeatRequest, DeleteGroupsRequest,
    DeleteShareGroupOffsetsRequest, DescribeGroupsRequest, DescribeShareGroupOffsetsRequest, GroupId, HeartbeatRequest,
    JoinGroupRequest, ShareGroupDescribeRequest, ShareGroupHeartbeatRequest, SyncGroupRequest,
};
use lockgate_client::admin::{AclOperation, AclResourceType};
use lockgate_harness::arguments::{ApiVersion, Offset};
use lockgate_harness::broker::Options;
use lockgate_harness::requests::{commit, committed, topic_name, when_loaded};
use lockgate_harness::step;
use lockgate_harness::wire::Connection;

use super::{Fixture, is};

/// A result for each topic, or the error of the whole request.
type Results<T> = Result<Vec<(String, Result<T, ResponseError>)>, ResponseError>;

fn unless<T>(code: i16, value: T) -> Result<T, ResponseError> {
    ResponseError::try_from_code(code).map_or(Ok(value), Err)
}

fn topics<T: Clone>(results: &[(&str, Result<T, ResponseError>)]) -> Results<T> {
    Ok(results.iter().map(|(name, result)| ((*name).to_owned(), result.clone())).collect())
}

/// Sends the requests of one group. Requests for offsets refer to partition 0.
struct Client(Connection, GroupId);

impl Client {
    fn new(connection: Connection, group: &'static str) -> Self {
        Self(connection, GroupId(group.into()))
    }

    /// Joins, or leaves if there is no topic. Returns the number of assigned partitions.
    fn heartbeat(&mut self, member: &str, topic: Option<&str>) -> Result<Result<usize, ResponseError>> {
        let request = ShareGroupHeartbeatRequest::default()
            .with_group_id(self.1.clone())
            .with_member_id(member.to_owned().into())
            .with_member_epoch(if topic.is_some() { 0 } else { -1 })
            .with_subscribed_topic_names(topic.map(|topic| vec![topic_name(topic)]));
        let answer = when_loaded(|| self.0.call(&request, ApiVersion(1)), |answer| answer.error_code)?;
        let assigned = answer.assignment.iter().flat_map(|assignment| &assignment.topic_partitions);
        Ok(unless(answer.error_code, assigned.map(|topic| topic.partitions.len()).sum()))
    }

    /// Returns the number of members.
    fn describe(&mut self) -> Result<Result<usize, ResponseError>> {
        let request = ShareGroupDescribeRequest::default().with_group_ids(vec![self.1.clone()]);
        let group = self.0.call(&request, ApiVersion(1))?.groups.remove(0);
        ensure!(group.error_code == 0 || group.members.is_empty(), "{group:?}");
        Ok(unless(group.error_code, group.members.len()))
    }

    /// Returns the offsets of these topics, or of all topics if `names` is empty.
    fn offsets(&mut self, names: &[&str]) -> Result<Results<i64>> {
        let topic = |name: &&str| {
            DescribeShareGroupOffsetsRequestTopic::default().with_topic_name(topic_name(name)).with_partitions(vec![0])
        };
        let group = DescribeShareGroupOffsetsRequestGroup::default()
            .with_group_id(self.1.clone())
            .with_topics((!names.is_empty()).then(|| names.iter().map(topic).collect()));
        let request = DescribeShareGroupOffsetsRequest::default().with_groups(vec![group]);
        let group = self.0.call(&request, ApiVersion(0))?.groups.remove(0);
        let mut found = Vec::new();
        for topic in &group.topics {
            let first = &topic.partitions[0];
            ensure!(first.error_code == 0 || first.start_offset == -1 && topic.topic_id.is_nil(), "{topic:?}");
            found.push((topic.topic_name.to_string(), unless(first.error_code, first.start_offset)));
        }
        Ok(unless(group.error_code, found))
    }

    fn alter(&mut self, names: &[&str], Offset(offset): Offset) -> Result<Results<()>> {
        let topic = |name: &&str| {
            let partitions = vec![AlterShareGroupOffsetsRequestPartition::default().with_start_offset(offset)];
            AlterShareGroupOffsetsRequestTopic::default().with_topic_name(topic_name(name)).with_partitions(partitions)
        };
        let request = AlterShareGroupOffsetsRequest::default().with_group_id(self.1.clone());
        let request = request.with_topics(names.iter().map(topic).collect());
        let answer = when_loaded(|| self.0.call(&request, ApiVersion(0)), |answer| answer.error_code)?;
        let results = answer.responses.iter();
        let results = results.map(|topic| (topic.topic_name.to_string(), unless(topic.partitions[0].error_code, ())));
        Ok(unless(answer.error_code, results.collect()))
    }

    fn delete(&mut self, names: &[&str]) -> Result<Results<()>> {
        let topic = |name: &&str| DeleteShareGroupOffsetsRequestTopic::default().with_topic_name(topic_name(name));
        let request = DeleteShareGroupOffsetsRequest::default().with_group_id(self.1.clone());
        let answer = self.0.call(&request.with_topics(names.iter().map(topic).collect()), ApiVersion(0))?;
        let results = answer.responses.iter().map(|topic| (topic.topic_name.to_string(), unless(topic.error_code, ())));
        Ok(unless(answer.error_code, results.collect()))
    }
}

#[test]
fn requests_need_permissions_on_the_group_and_its_topics() -> Result<()> {
    step("send requests without permissions");
    let fixture = Fixture::start()?;
    let allow = |resource, name, operation| fixture.operator.allow("guest", resource, name, &[operation]);
    let mut admin = Client::new(fixture.admin()?, "jobs");
    let mut guest = Client::new(fixture.guest()?, "jobs");
    let both = ["secret", "open-b"];
    let denied = TopicAuthorizationFailed;
    assert_eq!(admin.alter(&both, Offset(1))?, topics(&[("secret", Ok(())), ("open-b", Ok(()))]));
    assert_eq!(guest.describe()?, Err(GroupAuthorizationFailed));
    assert_eq!(guest.offsets(&both)?, Err(GroupAuthorizationFailed));

    step("allow Describe on the group");
    allow(AclResourceType::Group, "jobs", AclOperation::Describe)?;
    assert_eq!(guest.describe()?, Ok(0));
    assert_eq!(guest.offsets(&[])?, topics(&[("open-b", Ok(1))]));
    assert_eq!(guest.offsets(&both)?, topics(&[("open-b", Ok(1)), ("secret", Err(denied))]));
    assert_eq!(guest.heartbeat("a", Some("open-a"))?, Err(GroupAuthorizationFailed));
    assert_eq!(guest.alter(&both, Offset(2))?, Err(GroupAuthorizationFailed));

    step("allow Read and Delete");
    allow(AclResourceType::Group, "jobs", AclOperation::Read)?;
    assert_eq!(guest.alter(&both, Offset(2))?, topics(&[("secret", Err(denied)), ("open-b", Err(denied))]));
    allow(AclResourceType::Topic, "open-", AclOperation::Read)?;
    assert_eq!(guest.alter(&both, Offset(3))?, topics(&[("secret", Err(denied)), ("open-b", Ok(()))]));
    assert_eq!(admin.offsets(&both)?, topics(&[("secret", Ok(1)), ("open-b", Ok(3))]));
    assert_eq!(guest.delete(&both)?, Err(GroupAuthorizationFailed));
    allow(AclResourceType::Group, "jobs", AclOperation::Delete)?;
    assert_eq!(guest.delete(&both)?, topics(&[("secret", Err(denied)), ("open-b", Ok(()))]));
    assert_eq!(admin.offsets(&[])?, topics(&[("secret", Ok(1))]));

    step("join the group");
    assert_eq!(guest.heartbeat("a", Some("secret"))?, Err(denied));
    assert_eq!((guest.heartbeat("a", Some("open-a"))?, guest.describe()?), (Ok(3), Ok(1)));
    assert_eq!(admin.heartbeat("b", Some("secret"))?, Ok(2));
    assert_eq!((guest.describe()?, admin.describe()?), (Err(denied), Ok(2)));
    Ok(())
}

#[test]
fn refused_requests_change_nothing() -> Result<()> {
    step("send share requests for classic and unknown groups");
    let tables = vec!["[share_groups]".to_owned(), "max_size = 2".to_owned()];
    let fixture = Fixture::with_options(&Options { tables, ..Options::default() })?;
    let mut jobs = Client::new(fixture.admin()?, "jobs");
    let mut classic = Client::new(fixture.admin()?, "classic");
    commit(&mut classic.0, "classic", "open-b", Offset(7))?;

    assert_eq!(classic.heartbeat("a", Some("open-b"))?, Err(GroupIdNotFound));
    assert_eq!(classic.describe()?, Err(GroupIdNotFound));
    assert_eq!(classic.alter(&["open-b"], Offset(0))?, Err(GroupIdNotFound));
    assert_eq!(classic.delete(&["open-b"])?, Err(GroupIdNotFound));
    assert_eq!(classic.offsets(&["open-b"])?, topics(&[("open-b", Ok(-1))]));
    assert_eq!(committed(&mut classic.0, "classic", "open-b")?, 7);

    assert_eq!(jobs.alter(&["none"], Offset(0))?, topics(&[("none", Err(UnknownTopicOrPartition))]));
    assert_eq!(jobs.heartbeat(&"m".repeat(37), Some("open-b"))?, Err(InvalidRequest));
    assert_eq!(jobs.describe()?, Err(GroupIdNotFound));

    step("fill the group");
    assert_eq!(jobs.heartbeat(&"m".repeat(36), Some("open-b"))?, Ok(1));
    assert_eq!(jobs.heartbeat("a", Some("open-b"))?, Ok(1));
    assert_eq!(jobs.heartbeat("b", Some("open-b"))?, Err(GroupMaxSizeReached));
    assert_eq!(jobs.heartbeat("a", Some("open-b"))?, Ok(1), "a member of a full group joins again");
    assert_eq!(
        (jobs.alter(&["open-b"], Offset(0))?, jobs.delete(&["open-b"])?),
        (Err(NonEmptyGroup), Err(NonEmptyGroup))
    );
    assert_eq!(jobs.offsets(&[])?, topics(&[("open-b", Ok(-1))]));
    assert_eq!((jobs.heartbeat("b", None)?, jobs.heartbeat("a", None)?), (Err(UnknownMemberId), Ok(0)));
    assert_eq!(jobs.heartbeat("b", Some("open-b"))?, Ok(1));
    Ok(())
}

#[test]
fn other_protocols_do_not_take_over_a_share_group() -> Result<()> {
    step("create the share group");
    let fixture = Fixture::start()?;
    let mut jobs = Client::new(fixture.admin()?, "jobs");
    let mut other = fixture.admin()?;
    let id = GroupId("jobs".into());
    let delete = DeleteGroupsRequest::default().with_groups_names(vec![id.clone()]);
    jobs.alter(&["open-b"], Offset(1))??;

    step("send requests of other protocols");
    for (topic, members) in [(Some("open-b"), 1), (None, 0)] {
        jobs.heartbeat("a", topic)??;
        let join = JoinGroupRequest::default()
            .with_group_id(id.clone())
            .with_session_timeout_ms(30_000)
            .with_protocol_type("consumer".into())
            .with_protocols(vec![JoinGroupRequestProtocol::default().with_name("range".into())]);
        is(other.call(&join, ApiVersion(9))?.error_code, InconsistentGroupProtocol)?;

        let sync = SyncGroupRequest::default().with_group_id(id.clone()).with_member_id("a".into());
        is(other.call(&sync, ApiVersion(3))?.error_code, UnknownMemberId)?;
        let heartbeat = HeartbeatRequest::default().with_group_id(id.clone()).with_member_id("a".into());
        is(other.call(&heartbeat, ApiVersion(3))?.error_code, UnknownMemberId)?;

        let enter = ConsumerGroupHeartbeatRequest::default()
            .with_group_id(id.clone())
            .with_member_id("b".into())
            .with_rebalance_timeout_ms(30_000)
            .with_subscribed_topic_names(Some(vec![topic_name("open-b")]))
            .with_topic_partitions(Some(Vec::new()));
        is(other.call(&enter, ApiVersion(1))?.error_code, GroupIdNotFound)?;

        let describe = ConsumerGroupDescribeRequest::default().with_group_ids(vec![id.clone()]);
        is(other.call(&describe, ApiVersion(1))?.groups[0].error_code, GroupIdNotFound)?;
        let describe = DescribeGroupsRequest::default().with_groups(vec![id.clone()]);
        is(other.call(&describe, ApiVersion(6))?.groups[0].error_code, GroupIdNotFound)?;
        assert_eq!(other.call(&describe, ApiVersion(5))?.groups[0].group_state.as_str(), "Dead");

        ensure!(
            commit(&mut other, "jobs", "open-b", Offset(0)).is_err() && committed(&mut other, "jobs", "open-b")? == -1
        );
        if members > 0 {
            is(other.call(&delete, ApiVersion(2))?.results[0].error_code, NonEmptyGroup)?;
        }
        assert_eq!((jobs.describe()?, jobs.offsets(&[])?), (Ok(members), topics(&[("open-b", Ok(1))])));
    }

    step("delete the empty group");
    assert_eq!(other.call(&delete, ApiVersion(2))?.results[0].error_code, 0);
    assert_eq!((jobs.describe()?, jobs.offsets(&[])?), (Err(GroupIdNotFound), topics(&[])));
    commit(&mut other, "jobs", "open-b", Offset(0))
}
