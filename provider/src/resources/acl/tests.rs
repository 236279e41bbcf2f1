use lockgate_client::ErrorCode;
use lockgate_client::admin::{AclOperation, AclScope};
use lockgate_tfplugin::Field;

use super::*;
use crate::fake::FakeCluster;

fn acl(operations: &[&str]) -> AclModel {
    AclModel {
        principal: "User:alice".into(),
        host: "*".into(),
        resource_type: "Topic".into(),
        resource_name: "orders".into(),
        pattern_type: "Literal".into(),
        operations: operations.iter().copied().collect(),
        permission: "Allow".into(),
    }
}

fn scope() -> AclScope {
    acl(&["Read"]).parse().expect("a valid state").scope
}

async fn acl_resource(cluster: &FakeCluster) -> AclResource {
    AclResource::new(cluster.session().await)
}

fn stored_operations(cluster: &FakeCluster) -> Vec<&'static str> {
    cluster.contents().acls.iter().map(|(_, operation)| operation.name()).collect()
}

#[tokio::test]
async fn operations_that_the_resource_does_not_list_stay() {
    let cluster = FakeCluster::default();
    let acls = acl_resource(&cluster).await;
    cluster.contents().acls.insert((scope(), AclOperation::Alter));
    let created = acls.create(acl(&["Read", "Write"]), AclModel::default()).await;
    assert_eq!(created.state, Some(acl(&["Read", "Write"])));
    let read = acls.read(acl(&["Read", "Write"]), created.private.clone()).await;
    assert_eq!(read.state, Some(acl(&["Read", "Write"])), "the resource does not own Alter");
    acls.session.ownership().reset();
    let deleted = acls.delete(acl(&["Read", "Write"]), created.private).await;
    assert!(deleted.state.is_none() && deleted.diagnostics.is_empty());
    assert_eq!(stored_operations(&cluster), ["Alter"]);
}

#[tokio::test]
async fn a_read_returns_the_listed_operations_that_still_exist() {
    let cluster = FakeCluster::default();
    let acls = acl_resource(&cluster).await;
    let created = acls.create(acl(&["Read", "Write"]), AclModel::default()).await;
    cluster.contents().acls.remove(&(scope(), AclOperation::Read));
    let read = acls.read(acl(&["Read", "Write"]), created.private.clone()).await;
    assert_eq!(read.state, Some(acl(&["Write"])));
    cluster.contents().acls.clear();
    assert!(acls.read(acl(&["Write"]), created.private.clone()).await.state.is_none());
    cluster.contents().errors.insert("acl_operations", ErrorCode::ClusterAuthorizationFailed);
    let denied = acls.read(acl(&["Write"]), created.private).await;
    assert!(denied.state.is_some() && denied.diagnostics.has_errors());
}

#[tokio::test]
async fn an_update_creates_before_it_deletes() {
    let cluster = FakeCluster::default();
    let acls = acl_resource(&cluster).await;
    let created = acls.create(acl(&["Read"]), AclModel::default()).await;
    acls.session.ownership().reset();
    let updated = acls.update(acl(&["Read"]), acl(&["Write"]), AclModel::default(), created.private).await;
    assert_eq!(updated.state, Some(acl(&["Write"])));
    assert_eq!(cluster.contents().log, ["create acls [Read]", "create acls [Write]", "delete acls [Read]"]);
}

#[tokio::test]
async fn after_a_failed_create_the_state_has_the_successes_and_nothing_is_deleted() {
    let cluster = FakeCluster::default();
    let acls = acl_resource(&cluster).await;
    let created = acls.create(acl(&["Read"]), AclModel::default()).await;
    cluster.contents().errors.insert("create_acls of Alter", ErrorCode::PolicyViolation);
    let planned = acl(&["Alter", "Write"]);
    let updated = acls.update(acl(&["Read"]), planned, AclModel::default(), created.private).await;
    assert_eq!(updated.state, Some(acl(&["Read", "Write"])));
    let error = updated.diagnostics.iter().next().expect("an error");
    assert!(error.detail.starts_with("Alter: "), "{}", error.detail);
    assert_eq!(stored_operations(&cluster), ["Read", "Write"]);
}

#[tokio::test]
async fn an_import_id_gives_the_whole_state() {
    let acls = acl_resource(&FakeCluster::default()).await;
    let state = acls.import("User:alice|*|Write,Read|Allow|Topic|orders|Literal").await.expect("a valid id");
    assert_eq!(state, acl(&["Read", "Write"]));
    assert!(acls.import("nonsense").await.is_err());
}

#[test]
fn validation_errors_name_the_allowed_values() {
    let acls = AclResource::new(Session::default());
    assert!(acls.validate(&acl(&["Read", "DescribeConfigs"])).is_empty());
    let invalid = AclModel {
        principal: "alice".into(),
        resource_type: "topics".into(),
        permission: "maybe".into(),
        host: "".into(),
        ..acl(&["Reed"])
    };
    let diagnostics = acls.validate(&invalid);
    let paths: Vec<_> = diagnostics.iter().map(|d| d.path.clone().expect("a path").to_string()).collect();
    assert_eq!(paths, ["resource_type", "permission", "operations", "principal", "host"]);
    let first = diagnostics.iter().next().expect("an error");
    assert!(first.detail.contains("Topic, Group, Cluster"), "{}", first.detail);
    assert_eq!(acls.validate(&acl(&[])).iter().count(), 1);
    let partly_unknown = AclModel {
        operations: Field::Known([Field::Unknown].into_iter().collect()),
        resource_type: Field::Unknown,
        principal: Field::Unknown,
        ..invalid
    };
    assert_eq!(acls.validate(&partly_unknown).iter().count(), 2);
}

#[test]
fn the_cluster_resource_has_one_valid_name() {
    let acls = AclResource::new(Session::default());
    let cluster = AclModel { resource_type: "Cluster".into(), ..acl(&["Alter"]) };
    assert_eq!(acls.validate(&cluster).iter().count(), 1);
    let named = AclModel { resource_name: CLUSTER_RESOURCE_NAME.into(), ..cluster };
    assert!(acls.validate(&named).is_empty());
}

#[test]
fn a_star_that_is_not_a_wildcard_gets_a_warning() {
    let warnings = |name: &str, pattern_type: Field<String>, principal: &str, host: &str| {
        let diagnostics = AclResource::new(Session::default()).validate(&AclModel {
            principal: principal.into(),
            host: host.into(),
            resource_type: "Topic".into(),
            resource_name: name.into(),
            pattern_type,
            operations: ["Read"].into_iter().collect(),
            permission: Field::Null,
        });
        assert!(!diagnostics.has_errors(), "{diagnostics:?}");
        diagnostics.iter().map(|warning| warning.detail.clone()).collect::<Vec<_>>()
    };
    assert_eq!(
        warnings("billing-*", Field::Null, "User:app-*", "10.0.*"),
        [
            r#"The * in "billing-*" is not a wildcard. You probably meant the name "billing-" with the pattern type Prefixed."#,
            r#"The * in "User:app-*" is not a wildcard; a principal is one user, or User:* for all."#,
            r#"The * in "10.0.*" is not a wildcard; a host is one IP address, or * for all."#,
        ]
    );
    assert!(warnings("*", "Prefixed".into(), "User:a", "*")[0].ends_with(r#""*" with the pattern type Literal."#));
    assert!(warnings("*-eu", "Literal".into(), "User:a", "*")[0].ends_with("with Prefixed, prefixes."));
    for pattern_type in [Field::Null, Field::Unknown, "Literal".into()] {
        assert!(warnings("*", pattern_type, "User:*", "*").is_empty());
    }
}
