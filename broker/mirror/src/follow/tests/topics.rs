use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResult;
use kafka_protocol::messages::{ApiKey, DescribeConfigsRequest, DescribeConfigsResponse};
use lockgate_catalog::CatalogRecord;
use lockgate_catalog::mirrors::{MirrorOutcome, TopicMirrorState};
use lockgate_extensions::MirrorState;

use super::{Fixture, NOW_MS};
use crate::fetch::PartitionProgress;
use crate::follow::limits::MAX_TOPICS;
use crate::follow::{RoundKind, find_expired_records, inspect_topics, plan};
use crate::source::mock::Reply;

fn refuse_configs(fixture: &Fixture, error: ResponseError) {
    fixture.mock.intercept(move |request| {
        let resources =
            (request.key == ApiKey::DescribeConfigs).then(|| request.decode::<DescribeConfigsRequest>().resources)?;
        let refused = DescribeConfigsResult::default().with_error_code(error.code());
        let results = resources.into_iter().map(|resource| refused.clone().with_resource_name(resource.resource_name));
        Some(Reply::response(request.version, &DescribeConfigsResponse::default().with_results(results.collect())))
    });
}

fn is_stopped(fixture: &Fixture, name: &str, text: &str) -> bool {
    matches!(fixture.state(name), Some(TopicMirrorState::Stopped { reason }) if reason.contains(text))
}

#[tokio::test]
async fn new_topics_partitions_and_configs_are_followed() {
    let mut fixture = Fixture::new(&["a*", "later"]).await;
    for name in ["a1", "a-internal", "b"] {
        fixture.create_at_source(name, 1);
    }
    fixture.mock.change(|state| state.topics.get_mut("a-internal").expect("a topic").is_internal = true);
    let planned = plan(&fixture.services, &fixture.mirror, &fixture.source).await.expect("a plan");
    assert!(matches!(&planned[..], [only] if only.name == "a1" && only.state == MirrorState::Mirroring), "{planned:?}");
    assert_eq!(fixture.names(), [""; 0]);

    let round = fixture.round().await;
    assert!(matches!(&round.warnings[..], [only] if only.contains("'later' does not exist")), "{round:?}");
    assert_eq!(fixture.names(), ["a1"]);
    assert!(fixture.produce("a1").await.is_err());

    fixture.create_at_source("later", 2);
    fixture.mock.change(|state| state.topics.get_mut("a1").expect("a topic").partitions.push(Default::default()));
    fixture.configure_at_source("a1", "max.message.bytes", "5000");
    fixture.mirror.spec.topic_configs.insert("retention.ms".to_owned(), "7".to_owned());
    assert_eq!(fixture.round().await.warnings, [""; 0]);
    let grown = fixture.topic("a1");
    assert_eq!((grown.partitions, fixture.topic("later").partitions), (2, 2));
    assert_eq!((&*grown.configs["max.message.bytes"], &*grown.configs["retention.ms"]), ("5000", "7"));

    let version = fixture.services.cluster.catalog.image().version;
    fixture
        .follower
        .follow_topics(&fixture.services, &fixture.mirror, &fixture.source, RoundKind::Thorough)
        .await
        .expect("a round");
    assert_eq!(fixture.services.cluster.catalog.image().version, version, "an idle round writes nothing");
}

#[tokio::test]
async fn deleted_topic_stays_and_recreated_topic_is_stopped() {
    let mut fixture = Fixture::new(&["t"]).await;
    fixture.create_at_source("t", 1);
    fixture.round().await;
    fixture.mock.change(|state| state.topics.clear());
    assert!(fixture.round().await.warnings[0].contains("'t' was deleted at the source"));
    assert_eq!(fixture.state("t"), Some(TopicMirrorState::Mirroring));
    fixture.create_at_source("t", 3);
    fixture.round().await;
    assert!(is_stopped(&fixture, "t", "another topic id"));
    assert_eq!(fixture.topic("t").partitions, 1);
}

#[tokio::test]
async fn without_topic_ids_fewer_partitions_in_two_rounds_stop_a_topic() {
    let mut fixture = Fixture::new(&["t"]).await;
    fixture.mock.change(|state| state.max_versions.insert(ApiKey::Metadata, 9));
    for partitions in [2, 1, 2, 1] {
        fixture.create_at_source("t", partitions);
        fixture.round().await;
        assert_eq!(fixture.state("t"), Some(TopicMirrorState::Mirroring));
    }
    fixture.round().await;
    assert!(is_stopped(&fixture, "t", "fewer partitions"));
}

#[tokio::test]
async fn existing_and_released_topics_are_left_alone() {
    let mut fixture = Fixture::new(&["*"]).await;
    for name in ["taken", "released", "promoted"] {
        fixture.create_at_source(name, 1);
    }
    let taken = fixture.create_here("taken").await;
    fixture.mirror.released.insert("released".to_owned());
    fixture.round().await;
    let ended = TopicMirrorState::Ended { outcome: MirrorOutcome::Promoted, ends: vec![0], at_ms: 0 };
    let promoted = fixture.topic("promoted").with_mirror_state(ended);
    fixture.store(CatalogRecord::Topic(promoted.clone())).await;
    fixture.configure_at_source("promoted", "segment.ms", "5");
    let skipped = fixture.round().await.skipped;
    assert!(matches!(&skipped[..], [only] if only.name == "taken"), "{skipped:?}");
    assert_eq!(fixture.names(), ["promoted", "taken"]);
    assert_eq!((fixture.topic("taken"), &*fixture.topic("promoted")), (taken, &promoted));
}

#[tokio::test]
async fn own_cluster_as_source_does_not_mirror_the_copies() {
    let mut fixture = Fixture::new(&["*"]).await;
    fixture.mirror.source_cluster_id = fixture.services.cluster.id.to_string();
    fixture.mirror.spec.topic_prefix = "old.".to_owned();
    fixture.create_at_source("t", 1);
    fixture.round().await;
    fixture.create_at_source("old.t", 1);
    assert_eq!((fixture.round().await.skipped, fixture.names()), (Vec::new(), vec!["old.t".to_owned()]));
}

#[tokio::test]
async fn topic_is_not_created_with_a_guessed_cleanup_policy() {
    let mut fixture = Fixture::new(&["t"]).await;
    fixture.create_at_source("t", 1);
    refuse_configs(&fixture, ResponseError::TopicAuthorizationFailed);
    let reason = fixture.round().await.skipped.remove(0).reason.expect("a reason");
    assert!(reason.contains("allow DescribeConfigs"), "{reason}");

    fixture.mirror.spec.topic_configs.insert("cleanup.policy".to_owned(), "compact".to_owned());
    refuse_configs(&fixture, ResponseError::RequestTimedOut);
    assert_eq!(fixture.round().await.skipped.len(), 1);
    let last =
        fixture.follower.follow_topics(&fixture.services, &fixture.mirror, &fixture.source, RoundKind::Thorough).await;
    assert!(last.expect_err("a promotion waits").to_string().contains("'t' is not mirrored yet"));

    refuse_configs(&fixture, ResponseError::TopicAuthorizationFailed);
    fixture.round().await;
    assert_eq!(fixture.topic("t").configs["cleanup.policy"], "compact");
}

#[tokio::test]
async fn unused_topic_of_the_registry_is_adopted_and_compacted() {
    let mut fixture = Fixture::new(&[]).await;
    fixture.mirror.spec.schemas = true;
    fixture.create_at_source("_schemas", 1);
    let unused = fixture.create_here("_schemas").await;
    fixture.round().await;
    let adopted = fixture.topic("_schemas");
    assert_eq!((adopted.id, fixture.state("_schemas")), (unused.id, Some(TopicMirrorState::Mirroring)));
    assert_eq!(adopted.configs["cleanup.policy"], "compact");
}

#[tokio::test]
async fn topics_beyond_the_limit_are_a_problem_for_a_promotion() {
    let fixture = Fixture::new(&["*"]).await;
    for number in 0..MAX_TOPICS + 2 {
        fixture.create_at_source(&format!("t{number:05}"), 1);
    }
    let found = inspect_topics(&fixture.services, &fixture.mirror, &fixture.source).await.expect("findings");
    let expected = format!("t{MAX_TOPICS} is skipped: topic limit reached");
    assert!(matches!(&found.problems[..], [only] if only.message.starts_with(&expected)), "{:?}", found.problems);
}

#[tokio::test]
async fn later_start_of_a_copy_is_a_problem_only_within_the_sources_retention() {
    let mut fixture = Fixture::new(&["t"]).await;
    fixture.create_at_source("t", 1);
    fixture.mock.produce("t", 0, &["old"], NOW_MS - 600_000);
    fixture.mock.produce("t", 0, &["new"], NOW_MS);
    fixture.round().await;
    let progress = [PartitionProgress { topic: fixture.topic("t").id, start: 1, bytes: 500, ..<_>::default() }];

    for (retention_ms, retention_bytes, problems) in
        [("60000", "-1", 0), ("900000", "-1", 1), ("-1", "-1", 1), ("-1", "400", 0), ("-1", "600", 1)]
    {
        fixture.configure_at_source("t", "retention.ms", retention_ms);
        fixture.configure_at_source("t", "retention.bytes", retention_bytes);
        let check = find_expired_records(&fixture.services, &fixture.mirror, &fixture.source, &progress, None).await;
        let check = check.expect("a check");
        assert_eq!(
            (check.findings.problems.len(), check.incomplete_reason),
            (problems, None),
            "{retention_ms} {retention_bytes}"
        );
    }
}
