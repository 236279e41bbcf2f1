use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_share_group_offsets_response::*;
use kafka_protocol::messages::list_groups_response::ListedGroup;
use kafka_protocol::messages::{
    ApiKey, GroupId, ListGroupsResponse, OffsetFetchRequest, OffsetFetchResponse, TopicName,
};
use lockgate_coordinator::group::{MemberIdentity, OffsetCommitValue};
use lockgate_coordinator::runtime::{Coordinator, PartitionOwnership, Requester};

use super::{Fixture, NOW_MS};
use crate::follow::offsets::OffsetsRound;
use crate::follow::{FollowError, copy_offsets, groups_left_behind};
use crate::source::GroupOffset;
use crate::source::mock::Reply;

impl Fixture {
    /// The source's topic "t" is mirrored as "old.t" up to offset 10.
    async fn with_groups() -> Self {
        let mut fixture = Self::new(&["t"]).await;
        fixture.mirror.spec.topic_prefix = "old.".to_owned();
        fixture.create_at_source("t", 1);
        fixture.round().await;
        fixture.advance(0, 10).await;
        let groups = fixture.services.groups.clone();
        tokio::spawn(groups.clone().run(PartitionOwnership::All, fixture.services.stopping.clone()));
        while groups.list().1.is_some() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        fixture
    }

    async fn advance(&self, from: i64, to: i64) {
        let mut appended = self.partition("old.t", 0).advance_to(from, to).expect("a gap").expect("a new end");
        appended.wait_until_durable().await.expect("durable");
    }

    /// The group also has offsets of a topic and a partition that are not mirrored.
    fn commit_at_source(&self, group: &str, offset: i64) {
        let at = |(topic, partition): (&str, i32)| GroupOffset {
            topic: topic.to_owned(),
            partition,
            offset,
            metadata: "time".to_owned(),
        };
        self.mock
            .change(|state| state.groups.insert(group.to_owned(), [("t", 0), ("t", 1), ("other", 0)].map(at).into()));
    }

    async fn copy(&self, is_last: bool) -> Result<OffsetsRound, FollowError> {
        let ids = [self.topic("old.t").id];
        copy_offsets(&self.services, &self.mirror, &self.source, is_last.then_some(&ids[..])).await
    }

    async fn committed(&self, group: &str) -> Option<OffsetCommitValue> {
        let read = self.services.groups.read_offsets(group, |offsets| {
            assert!(offsets.len() <= 1, "{offsets:?}");
            offsets.get("old.t", 0).cloned()
        });
        read.await.expect("offsets")
    }

    async fn offset(&self, group: &str) -> Option<i64> {
        self.committed(group).await.map(|value| value.offset)
    }
}

#[tokio::test]
async fn offsets_of_selected_groups_follow_up_to_the_mirrored_end_until_they_commit_here() {
    let mut fixture = Fixture::with_groups().await;
    fixture.mirror.spec.groups = ["app-*", "named", "missing"].map(str::to_owned).into();
    for (group, offset) in [("app-1", 4), ("named", 25), ("other", 4)] {
        fixture.commit_at_source(group, offset);
    }
    let round = fixture.copy(false).await.expect("copied");
    assert_eq!((round.copied_group_count, round.warnings), (2, Vec::new()));
    let copied = fixture.committed("app-1").await.expect("an offset");
    assert_eq!((copied.offset, copied.leader_epoch, &*copied.metadata), (4, -1, "time"));
    assert_eq!((fixture.offset("named").await, fixture.offset("other").await), (Some(10), None));

    let member = MemberIdentity { group: "app-1".into(), generation: -1, member: "".into(), instance: None };
    let own = OffsetCommitValue { offset: 5, commit_timestamp: NOW_MS, ..copied };
    let requester = Requester { principal: "User:app".into(), image: fixture.services.cluster.catalog.image() };
    fixture
        .services
        .groups
        .commit_offsets(&requester, &member, vec![(("old.t".into(), 0), own)])
        .await
        .expect("committed");
    fixture.commit_at_source("app-1", 9);
    fixture.advance(10, 30).await;
    assert_eq!(fixture.copy(true).await.expect("copied").copied_group_count, 1);
    assert_eq!((fixture.offset("app-1").await, fixture.offset("named").await), (Some(5), Some(25)));
}

#[tokio::test]
async fn offset_in_a_new_copy_is_not_below_the_start_that_the_copy_will_have() {
    let mut fixture = Fixture::with_groups().await;
    fixture.mirror.spec.topics.push("new".to_owned());
    fixture.create_at_source("new", 1);
    fixture.round().await;
    fixture.mock.change(|state| {
        state.partition("new", 0).log_start = 50;
        state.partition("new", 0).high_watermark = 90;
        let offset = GroupOffset { topic: "new".to_owned(), partition: 0, offset: 70, metadata: String::new() };
        state.groups.insert("g".to_owned(), [offset].into());
    });
    assert!(!fixture.copy(false).await.expect("copied").is_incomplete);
    let read = fixture.services.groups.read_offsets("g", |offsets| offsets.get("old.new", 0).map(|at| at.offset));
    assert_eq!(read.await.expect("offsets"), Some(50));
}

#[tokio::test]
async fn groups_are_left_behind_only_on_purpose() {
    let mut fixture = Fixture::with_groups().await;
    fixture.mirror.spec.groups.clear();
    fixture.commit_at_source("billing", 4);
    let found = groups_left_behind(&fixture.services, &fixture.mirror, &fixture.source, None).await.expect("findings");
    assert!(matches!(&found.problems[..], [only] if only.message.contains("'billing'")), "{found:?}");

    fixture.mirror.no_groups = true;
    let found = groups_left_behind(&fixture.services, &fixture.mirror, &fixture.source, None).await.expect("findings");
    assert!(found.problems.is_empty(), "{found:?}");
}

#[tokio::test]
async fn offsets_of_a_recreated_topic_are_not_copied_even_before_it_is_stopped() {
    let fixture = Fixture::with_groups().await;
    fixture.commit_at_source("g", 8);
    fixture.copy(false).await.expect("copied");
    fixture.create_at_source("t", 1);
    fixture.commit_at_source("g", 1);
    fixture.copy(false).await.expect("a round");
    assert_eq!(fixture.offset("g").await, Some(8));
}

#[tokio::test]
async fn last_copy_needs_stable_offsets_of_every_group() {
    let fixture = Fixture::with_groups().await;
    for group in ["denied", "open", "plain"] {
        fixture.commit_at_source(group, 3);
    }
    fixture.mock.intercept(|request| {
        let asked = (request.key == ApiKey::OffsetFetch).then(|| request.decode::<OffsetFetchRequest>())?;
        let error = match asked.group_id.as_str() {
            "denied" => ResponseError::GroupAuthorizationFailed,
            "open" if asked.require_stable => ResponseError::UnstableOffsetCommit,
            _ => return None,
        };
        Some(Reply::response(request.version, &OffsetFetchResponse::default().with_error_code(error.code())))
    });
    let round = fixture.copy(false).await.expect("a round");
    assert!(
        round.copied_group_count == 2 && matches!(&round.warnings[..], [only] if only.contains("'denied'")),
        "{round:?}"
    );
    assert!(round.is_incomplete);
    fixture.mock.change(|state| state.groups.remove("denied"));
    let error = fixture.copy(true).await.expect_err("a transaction is open").to_string();
    assert!(error.contains("'open'") && error.contains("UNSTABLE_OFFSET_COMMIT"), "{error}");
}

#[tokio::test]
async fn listed_and_named_share_groups_are_copied_as_share_groups() {
    let mut fixture = Fixture::with_groups().await;
    fixture.mirror.spec.groups = ["jobs-*", "named"].map(str::to_owned).into();
    fixture.mock.intercept(|request| match request.key {
        ApiKey::ListGroups => {
            let group =
                ListedGroup::default().with_group_id(GroupId("jobs-1".into())).with_protocol_type("share".into());
            Some(Reply::response(request.version, &ListGroupsResponse::default().with_groups(vec![group])))
        }
        ApiKey::DescribeShareGroupOffsets => {
            let partition = DescribeShareGroupOffsetsResponsePartition::default().with_start_offset(4);
            let topic = DescribeShareGroupOffsetsResponseTopic::default().with_topic_name(TopicName("t".into()));
            let topics = vec![topic.with_partitions(vec![partition])];
            let groups = vec![DescribeShareGroupOffsetsResponseGroup::default().with_topics(topics)];
            Some(Reply::response(request.version, &DescribeShareGroupOffsetsResponse::default().with_groups(groups)))
        }
        _ => None,
    });
    let round = fixture.copy(false).await.expect("copied");
    assert_eq!((round.copied_group_count, round.warnings), (2, Vec::new()));
    assert_eq!(fixture.services.groups.list().0.len(), 2);
    assert_eq!((fixture.offset("jobs-1").await, fixture.offset("named").await), (None, None));
}
