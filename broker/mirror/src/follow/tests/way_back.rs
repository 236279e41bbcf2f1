use lockgate_catalog::CatalogRecord;
use lockgate_catalog::mirrors::{TopicMirror, TopicMirrorState};
use lockgate_extensions::{MirrorPartitionStatus, MirrorState, MirrorStatus, MirrorTopicStatus, OffsetRange};

use super::Fixture;
use crate::follow::adoption;

/// The local topic "t" has one record, and the source has mirrored it up to there.
async fn after_mirror(state: MirrorState) -> Fixture {
    after_mirror_of("t", state).await
}

async fn after_mirror_of(name: &str, state: MirrorState) -> Fixture {
    let fixture = Fixture::new(&[name]).await;
    let topic = fixture.create_here(name).await;
    fixture.produce(name).await.expect("produced");
    fixture.create_at_source(name, 1);
    let copy = MirrorTopicStatus {
        name: name.to_owned(),
        source_name: name.to_owned(),
        source_topic_id: Some(topic.id.to_string()),
        state,
        partitions: vec![MirrorPartitionStatus { end: Some(1), ..Default::default() }],
        ..Default::default()
    };
    let source_cluster_id = Some(fixture.services.cluster.id.to_string());
    let origin = MirrorStatus { source_cluster_id, topics: vec![copy], ..Default::default() };
    fixture.mock.change(|state| state.mirrors = Some(vec![origin]));
    fixture
}

fn assert_diverged(fixture: &Fixture) {
    let diverged = fixture.topic("t-m").mirror.clone().and_then(|origin| origin.diverged).expect("diverged");
    assert_eq!(
        (&*diverged.name, &diverged.only_here[..]),
        ("t", &[OffsetRange { partition: 0, start: 1, end: 2 }][..])
    );
    assert_eq!(fixture.state("t"), None);
}

#[tokio::test]
async fn unchanged_topic_is_continued_in_place() {
    let mut fixture = after_mirror(MirrorState::FailedOver).await;
    let id = fixture.topic("t").id;
    fixture.round().await;
    assert_eq!(
        (fixture.names().len(), fixture.topic("t").id, fixture.state("t")),
        (1, id, Some(TopicMirrorState::Mirroring))
    );
    assert!(fixture.produce("t").await.is_err());
}

#[tokio::test]
async fn topic_with_later_records_stays_writable_beside_a_new_copy() {
    let mut fixture = after_mirror(MirrorState::Promoted).await;
    fixture.produce("t").await.expect("produced");
    for _ in 0..2 {
        assert_eq!(fixture.round().await.skipped, []);
        assert_diverged(&fixture);
    }
    fixture.produce("t").await.expect("still writable");
}

#[tokio::test]
async fn record_that_comes_just_before_the_seal_is_found_by_the_next_controller() {
    let mut fixture = after_mirror(MirrorState::FailedOver).await;
    fixture.produce("t").await.expect("produced");
    let origin = TopicMirror { adopted_ends: vec![1], ..TopicMirror::new(&fixture.mirror, "t", None) };
    fixture.store(CatalogRecord::Topic(adoption::sealed(&fixture.topic("t"), origin))).await;
    assert!(fixture.produce("t").await.is_err());
    fixture.round().await;
    assert_diverged(&fixture);
    fixture.produce("t").await.expect("writable again");
}

#[tokio::test]
async fn topic_that_the_source_still_mirrors_is_mirrored_back_only_with_a_rename() {
    let mut fixture = after_mirror(MirrorState::Mirroring).await;
    for prefix in ["", "back."] {
        fixture.mirror.spec.topic_prefix = prefix.to_owned();
        let reason = fixture.round().await.skipped.remove(0).reason.expect("a reason");
        assert!(reason.contains("still mirrors this topic"), "{reason}");
        assert_eq!((fixture.names().len(), fixture.state("t")), (1, None));
    }
    fixture.mirror.spec.rename.insert("t".to_owned(), "t".to_owned());
    assert_eq!(fixture.round().await.skipped.len(), 1);
    fixture.mirror.spec.rename.insert("t".to_owned(), "recovered".to_owned());
    assert!(fixture.round().await.skipped.is_empty());
    assert!(fixture.state("recovered").is_some() && fixture.state("t").is_none());
}

#[tokio::test]
async fn diverged_registry_is_a_lasting_warning() {
    let mut fixture = after_mirror_of("_schemas", MirrorState::FailedOver).await;
    fixture.produce("_schemas").await.expect("produced");
    for _ in 0..2 {
        let warnings = fixture.round().await.warnings;
        assert!(warnings.iter().any(|text| text.contains("does not read its copy '_schemas-m'")), "{warnings:?}");
    }
}
