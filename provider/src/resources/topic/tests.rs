use lockgate_client::ErrorCode;
use lockgate_tfplugin::{Field, TypedValue, plan_model};

use super::*;
use crate::fake::FakeCluster;
use crate::resources::config_field::ConfigField;

fn orders() -> TopicModel {
    TopicModel { name: "orders".into(), ..TopicModel::default() }
}

fn config(entries: &[(&str, &str)]) -> ConfigField {
    Field::Known(entries.iter().map(|(key, value)| ((*key).to_owned(), (*value).into())).collect())
}

async fn topic_resource(cluster: &FakeCluster) -> TopicResource {
    TopicResource::new(cluster.session().await)
}

async fn plan_topic(
    topics: &TopicResource,
    prior: Option<&TopicModel>,
    config: &TopicModel,
) -> (ResourcePlan<TopicModel>, Diagnostics) {
    let mut plan = plan_model(&topics.schema(), prior, config);
    let diagnostics = topics.plan(&mut plan, &mut PrivateState::default()).await;
    (plan, diagnostics)
}

async fn create_topic(topics: &TopicResource, config: &TopicModel) -> (TopicModel, PrivateState) {
    let (plan, diagnostics) = plan_topic(topics, None, config).await;
    assert!(!diagnostics.has_errors(), "{diagnostics:?}");
    let created = topics.create(plan.state, config.clone()).await;
    assert!(created.diagnostics.is_empty(), "{:?}", created.diagnostics);
    (created.state.expect("it exists"), created.private)
}

#[tokio::test]
async fn a_new_topic_is_read_as_planned() {
    let cluster = FakeCluster::default();
    let topics = topic_resource(&cluster).await;
    // The cluster reports one replica whatever the factor, which is not a change.
    let config = TopicModel {
        partitions: 3.into(),
        replication_factor: 3.into(),
        config: config(&[("retention.ms", "1")]),
        ..orders()
    };
    let (state, private) = create_topic(&topics, &config).await;
    assert!(state.is_wholly_known());
    assert_eq!(state.topic_id.text(), "id-of-orders");
    let read = topics.read(state.clone(), private).await;
    assert_eq!(read.state, Some(state.clone()));
    let (plan, _) = plan_topic(&topics, Some(&state), &config).await;
    assert!(!plan.has_changes(), "{:?}", plan.state);
}

#[tokio::test]
async fn an_update_changes_only_what_differs() {
    let cluster = FakeCluster::default();
    let topics = topic_resource(&cluster).await;
    let first = config(&[("retention.ms", "1"), ("segment.ms", "5")]);
    let (state, private) = create_topic(&topics, &TopicModel { partitions: 1.into(), config: first, ..orders() }).await;
    // This key is set after the plan, which therefore has not shown its removal.
    cluster.contents().topics.get_mut("orders").expect("created").config.insert("external".into(), "x".into());
    let second = TopicModel { partitions: 4.into(), config: config(&[("retention.ms", "2")]), ..orders() };
    let (plan, diagnostics) = plan_topic(&topics, Some(&state), &second).await;
    assert!(diagnostics.is_empty() && plan.requires_replace.is_empty());
    let updated = topics.update(state, plan.state, second, private).await;
    assert!(updated.diagnostics.is_empty());
    let topic = cluster.stored_topic("orders").expect("there");
    let expected = [("external", "x"), ("retention.ms", "2")].map(|(k, v)| (k.to_owned(), v.to_owned()));
    assert_eq!((topic.partitions, topic.config), (4, expected.into()));
}

#[tokio::test]
async fn after_a_partial_update_the_state_has_the_changes_that_were_made() {
    let cluster = FakeCluster::default();
    let topics = topic_resource(&cluster).await;
    let (state, private) = create_topic(&topics, &TopicModel { partitions: 1.into(), ..orders() }).await;
    cluster.contents().errors.insert("alter_configs", ErrorCode::TopicAuthorizationFailed);
    let second = TopicModel { partitions: 2.into(), config: config(&[("retention.ms", "2")]), ..orders() };
    let (plan, _) = plan_topic(&topics, Some(&state), &second).await;
    let updated = topics.update(state, plan.state, second, private).await;
    assert!(updated.diagnostics.has_errors());
    let state = updated.state.expect("still there");
    assert_eq!((state.partitions, state.config), (2.into(), Field::Null));
}

#[tokio::test(start_paused = true)]
async fn changes_that_the_brokers_do_not_show_in_time_cause_a_warning() {
    let cluster = FakeCluster::default();
    let topics = topic_resource(&cluster).await;
    let config = TopicModel { partitions: 1.into(), deletion_protection: false.into(), ..orders() };
    let (state, private) = create_topic(&topics, &config).await;
    let has_warning = |outcome: ResourceOutcome<TopicModel>| {
        outcome.diagnostics.iter().any(|warning| warning.summary.ends_with("is not visible yet"))
    };

    cluster.contents().errors.insert("describe_topic", ErrorCode::RequestTimedOut);
    let planned = TopicModel { partitions: 2.into(), ..state.clone() };
    assert!(has_warning(topics.update(state.clone(), planned.clone(), planned, private.clone()).await));

    // Only other brokers confirm a deletion before they show it.
    cluster.contents().is_kafka = true;
    topics.session.ownership().reset();
    assert!(has_warning(topics.delete(state, private).await));
}

#[tokio::test]
async fn a_protected_topic_is_not_deleted() {
    let cluster = FakeCluster::default();
    let topics = topic_resource(&cluster).await;
    let (state, private) = create_topic(&topics, &orders()).await;
    assert!(topics.plan_destroy(&state, &mut private.clone()).await.has_errors());
    let refused = topics.delete(state.clone(), private.clone()).await;
    assert!(refused.diagnostics.has_errors());
    assert_eq!(refused.state, Some(state.clone()));
    assert!(cluster.stored_topic("orders").is_some());

    let unprotected = TopicModel { deletion_protection: false.into(), ..orders() };
    let (plan, _) = plan_topic(&topics, Some(&state), &unprotected).await;
    let updated = topics.update(state, plan.state, unprotected, private.clone()).await;
    let state = updated.state.expect("there");
    assert!(!topics.plan_destroy(&state, &mut private.clone()).await.has_errors());
    topics.session.ownership().reset();
    let deleted = topics.delete(state, private).await;
    assert!(deleted.state.is_none() && !deleted.diagnostics.has_errors());
    assert!(cluster.stored_topic("orders").is_none());
}

#[tokio::test]
async fn a_read_removes_only_a_topic_that_does_not_exist_from_the_state() {
    let cluster = FakeCluster::default();
    let topics = topic_resource(&cluster).await;
    let (state, private) = create_topic(&topics, &orders()).await;
    for code in [ErrorCode::TopicAuthorizationFailed, ErrorCode::RequestTimedOut] {
        cluster.contents().errors.insert("describe_topic", code);
        let read = topics.read(state.clone(), private.clone()).await;
        assert!(read.diagnostics.has_errors());
        assert_eq!(read.state, Some(state.clone()));
    }
    cluster.contents().errors.clear();
    cluster.contents().topics.clear();
    let read = topics.read(state, private).await;
    assert!(read.state.is_none() && read.diagnostics.is_empty());
}

#[tokio::test]
async fn reads_and_changes_fail_when_connected_to_another_cluster() {
    let cluster = FakeCluster::default();
    let (state, private) = create_topic(&topic_resource(&cluster).await, &orders()).await;
    cluster.contents().id = "cluster-2".to_owned();
    cluster.contents().topics.clear();
    let topics = topic_resource(&cluster).await;
    let read = topics.read(state.clone(), private.clone()).await;
    assert_eq!(read.state, Some(state.clone()), "a topic of another cluster still exists");
    let error = read.diagnostics.iter().next().expect("an error");
    assert!(error.detail.contains("cluster-1") && error.detail.contains("cluster-2"), "{}", error.detail);
    let unprotected = TopicModel { deletion_protection: false.into(), ..state };
    assert!(topics.delete(unprotected, private).await.diagnostics.has_errors());
    assert_eq!(cluster.contents().log, ["create topic orders"]);
}

#[tokio::test]
async fn a_read_of_a_recreated_topic_warns() {
    let cluster = FakeCluster::default();
    let topics = topic_resource(&cluster).await;
    let (state, private) = create_topic(&topics, &orders()).await;
    cluster.contents().topics.get_mut("orders").expect("created").id = "another".to_owned();
    let read = topics.read(state, private).await;
    assert!(!read.diagnostics.has_errors() && !read.diagnostics.is_empty());
    assert_eq!(read.state.expect("there").topic_id.text(), "another");
}

#[tokio::test]
async fn an_existing_topic_is_adopted_only_with_adopt_existing() {
    let cluster = FakeCluster::default();
    let topics = topic_resource(&cluster).await;
    let existing = TopicModel { partitions: 2.into(), config: config(&[("external", "x")]), ..orders() };
    create_topic(&topics, &existing).await;
    let again = TopicModel { partitions: 3.into(), config: config(&[("retention.ms", "1")]), ..orders() };
    let (plan, _) = plan_topic(&topics, None, &again).await;
    let refused = topics.create(plan.state.clone(), again).await;
    assert!(refused.state.is_none());
    assert!(refused.diagnostics.iter().next().expect("an error").detail.contains("terraform import"));

    let planned = TopicModel { adopt_existing: true.into(), ..plan.state };
    let adopted = topics.create(planned.clone(), TopicModel::default()).await;
    assert!(adopted.diagnostics.is_empty(), "{:?}", adopted.diagnostics);
    let topic = cluster.stored_topic("orders").expect("there");
    assert_eq!((topic.partitions, topic.config.len()), (3, 2));

    let fewer_partitions = TopicModel { partitions: 1.into(), ..planned };
    let refused = topics.create(fewer_partitions, TopicModel::default()).await;
    assert!(refused.diagnostics.has_errors() && refused.state.is_none());
}

#[tokio::test]
async fn a_plan_has_the_brokers_errors_for_configs() {
    let cluster = FakeCluster::default();
    let topics = topic_resource(&cluster).await;
    let invalid = TopicModel { config: config(&[("no.such.key", "1")]), ..orders() };
    let (_, diagnostics) = plan_topic(&topics, None, &invalid).await;
    let error = diagnostics.iter().next().expect("an error");
    assert_eq!(error.path, Some(AttributePath::root("config")));
    let (state, _) = create_topic(&topics, &orders()).await;
    let (_, diagnostics) = plan_topic(&topics, Some(&state), &invalid).await;
    assert!(diagnostics.has_errors());
    assert_eq!(cluster.contents().log, ["create topic orders"], "a plan changes nothing");
}

#[tokio::test]
async fn with_an_unknown_cluster_plans_succeed_and_reads_keep_the_state() {
    let session = Session::default();
    session.configure_unknown().await;
    let topics = TopicResource::new(session);
    let (plan, diagnostics) = plan_topic(&topics, None, &orders()).await;
    assert!(plan.has_changes() && diagnostics.is_empty());
    let read = topics.read(orders(), PrivateState::default()).await;
    assert_eq!(read.state, Some(orders()));
    assert!(!read.diagnostics.has_errors() && !read.diagnostics.is_empty());
}

#[tokio::test]
async fn an_imported_topic_plans_no_change() {
    let cluster = FakeCluster::default();
    let topics = topic_resource(&cluster).await;
    let config = TopicModel { partitions: 2.into(), config: config(&[("retention.ms", "1")]), ..orders() };
    create_topic(&topics, &config).await;
    let imported = topics.import("orders").await.expect("a valid name");
    let read = topics.read(imported, PrivateState::default()).await;
    let (plan, _) = plan_topic(&topics, Some(&read.state.expect("found")), &config).await;
    assert!(!plan.has_changes(), "{plan:?}");
    assert!(topics.import("a b").await.is_err());
}

#[test]
fn validation_errors_point_at_the_invalid_attributes() {
    let topics = TopicResource::new(Session::default());
    let invalid = TopicModel {
        name: "a b".into(),
        partitions: 0.into(),
        replication_factor: 40_000.into(),
        confirm_record_loss: config(&[("retention.ms", "7"), ("retention", "7")]),
        ..TopicModel::default()
    };
    let diagnostics = topics.validate(&invalid);
    let paths: Vec<_> = diagnostics.iter().map(|d| d.path.clone().expect("a path").to_string()).collect();
    assert_eq!(paths, ["name", "partitions", "replication_factor", "confirm_record_loss"]);
    let unknown = TopicModel { name: Field::Unknown, partitions: Field::Unknown, ..TopicModel::default() };
    assert!(topics.validate(&unknown).is_empty());
}
