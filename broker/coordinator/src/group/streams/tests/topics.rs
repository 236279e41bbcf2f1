use kafka_protocol::ResponseError;
use kafka_protocol::messages::streams_group_heartbeat_request::{CopartitionGroup, Subtopology};
use lockgate_catalog::CatalogImage;

use super::fixture::{internal_topic, set_topic, subtopology, topology};
use crate::group::streams::topics::ConfiguredTopics;
use crate::group::streams::topology::StoredTopology;

/// The topics to create, or else the problem. `a` has 2 partitions, and `b` has 6.
fn configured(subtopologies: Vec<Subtopology>) -> String {
    let mut image = CatalogImage::default();
    for (name, partitions) in [("a", 2), ("b", 6), ("c-old", 3)] {
        set_topic(&mut image, name, partitions);
    }
    let topics = ConfiguredTopics::new(&StoredTopology::new(&topology(subtopologies)).expect("valid"), &image);
    match topics.problem.filter(|_| topics.missing.is_empty()) {
        Some(problem) => problem.status_detail.to_string(),
        None => Vec::from_iter(topics.missing.iter().map(|it| format!("{}={}", it.name.0, it.partitions))).join(" "),
    }
}

fn joined(mut subtopology: Subtopology) -> Subtopology {
    subtopology.copartition_groups = vec![
        CopartitionGroup::default()
            .with_source_topics((0..subtopology.source_topics.len() as i16).collect())
            .with_repartition_source_topics((0..subtopology.repartition_source_topics.len() as i16).collect()),
    ];
    subtopology
}

#[test]
fn internal_topics_follow_their_largest_input() {
    let small = subtopology("0", &["a"], &["r1", "c0"]);
    let large = subtopology("1", &["b"], &["r1"]);
    let in_a_loop = [subtopology("2", &["r1", "r3"], &["r2"]), subtopology("3", &["r2"], &["r3", "c3"])];
    assert_eq!(configured([[small, large], in_a_loop].concat()), "c0=2 c3=6 r1=6 r2=6 r3=6");
    let fixed = subtopology("1", &[], &["r2"]).with_repartition_source_topics(vec![internal_topic("r1", 9)]);
    assert_eq!(configured(vec![subtopology("0", &["a"], &["r1"]), fixed, subtopology("2", &["r2"], &[])]), "r1=9 r2=9");
}

#[test]
fn joined_topics_get_equal_partitions() {
    let writer = |id, source, sink| subtopology(id, &[source], &[sink]);
    assert_eq!(configured(vec![writer("0", "b", "r"), joined(subtopology("1", &["a", "r"], &["c"]))]), "c=2 r=2");
    let both = joined(subtopology("2", &["r1", "r2"], &[]));
    assert_eq!(configured(vec![writer("0", "a", "r1"), writer("1", "b", "r2"), both]), "r1=6 r2=6");
}

#[test]
fn problems_name_their_topics() {
    for (subtopology, problem) in [
        (subtopology("0", &["w", "x", "y", "z"], &[]), "Source topics w, x, y and 1 additional topics are missing."),
        (joined(subtopology("0", &["a", "b"], &[])), "number of partitions: [{a=2, b=6}]"),
        (subtopology("0", &["a"], &["c-old"]), "c-old has different number of partitions: expected 2, found 3"),
    ] {
        let found = configured(vec![subtopology]);
        assert!(found.ends_with(problem), "{found}");
    }
}

#[test]
fn invalid_topologies_are_refused() {
    let good = || subtopology("0", &["a"], &[]);
    let beyond = vec![CopartitionGroup::default().with_source_topics(vec![1])];
    for (subtopologies, message) in [
        (vec![good(), subtopology("0", &["b"], &[])], "not unique"),
        (vec![good(), subtopology("1", &["a"], &[])], "more than once"),
        (vec![subtopology("0", &[], &[])], "No source topics"),
        (vec![subtopology("0", &["r"], &["r"])], "no source topic leads to it"),
        (vec![subtopology("0", &["a b"], &[])], "invalid topic name"),
        (vec![subtopology("0", &["__consumer_offsets"], &[])], "prohibited"),
        (vec![subtopology(&"0".repeat(256), &["a"], &[])], "the limit is 255"),
        (vec![good().with_state_changelog_topics(vec![internal_topic("c", 1)])], "undefined partition count"),
        (vec![good().with_repartition_source_topics(vec![internal_topic("r", -1)])], "cannot have -1"),
        (vec![good().with_copartition_groups(beyond)], "out of range"),
    ] {
        let error = StoredTopology::new(&topology(subtopologies)).expect_err(message);
        assert!(error.code == ResponseError::StreamsInvalidTopology && error.message.contains(message), "{error:?}");
    }
}
