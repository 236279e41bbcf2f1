use std::collections::BTreeMap;

use lockgate_client::ErrorCode;
use lockgate_tfplugin::{AttributePath, Field, plan_model};

use super::*;
use crate::fake::FakeCluster;

fn alice() -> QuotaModel {
    QuotaModel { user: "alice".into(), ..QuotaModel::default() }
}

async fn quota_resource(cluster: &FakeCluster) -> QuotaResource {
    QuotaResource::new(cluster.session().await)
}

fn stored_rates(cluster: &FakeCluster) -> Vec<(String, f64)> {
    cluster.contents().quotas.get(&alice().entity()).into_iter().flatten().map(|(k, v)| (k.clone(), *v)).collect()
}

#[tokio::test]
async fn rates_that_the_resource_does_not_set_stay() {
    let cluster = FakeCluster::default();
    let quotas = quota_resource(&cluster).await;
    let unmanaged =
        BTreeMap::from([("controller_mutation_rate".to_owned(), 5.0), ("request_percentage".to_owned(), 7.0)]);
    cluster.contents().quotas.insert(alice().entity(), unmanaged);
    let first = QuotaModel { producer_byte_rate: 1000.into(), consumer_byte_rate: 2000.into(), ..alice() };
    let created = quotas.create(first.clone(), QuotaModel::default()).await;
    assert_eq!(created.state, Some(first.clone()));
    assert_eq!(quotas.read(first.clone(), created.private.clone()).await.state, Some(first.clone()));
    let second = QuotaModel { producer_byte_rate: 1500.into(), ..alice() };
    quotas.session.ownership().reset();
    let updated = quotas.update(first, second.clone(), QuotaModel::default(), created.private.clone()).await;
    assert_eq!(updated.state, Some(second.clone()));
    assert_eq!(quotas.read(second.clone(), created.private.clone()).await.state, Some(second.clone()));
    quotas.session.ownership().reset();
    let deleted = quotas.delete(second, created.private).await;
    assert!(deleted.state.is_none() && deleted.diagnostics.is_empty());
    let left = [("controller_mutation_rate".to_owned(), 5.0), ("request_percentage".to_owned(), 7.0)];
    assert_eq!(stored_rates(&cluster), left);
}

#[tokio::test]
async fn a_read_returns_present_rates_until_none_is_left() {
    let cluster = FakeCluster::default();
    let quotas = quota_resource(&cluster).await;
    let state = QuotaModel { producer_byte_rate: 1000.into(), request_percentage: Some(12.1).into(), ..alice() };
    let created = quotas.create(state.clone(), QuotaModel::default()).await;
    let set_rate = |key: &str, rate| {
        cluster.contents().quotas.entry(alice().entity()).or_default().insert(key.to_owned(), rate);
    };
    set_rate("producer_byte_rate", 5.0);
    let read = quotas.read(state.clone(), created.private.clone()).await.state.expect("there");
    assert_eq!(read, QuotaModel { producer_byte_rate: 5.into(), ..state.clone() });
    let _ = cluster.contents().quotas.get_mut(&alice().entity()).expect("there").remove("producer_byte_rate");
    let read = quotas.read(state.clone(), created.private.clone()).await.state.expect("there");
    assert_eq!(read, QuotaModel { producer_byte_rate: Field::Null, ..state.clone() });
    cluster.contents().quotas.clear();
    set_rate("consumer_byte_rate", 1.0);
    let read = quotas.read(state.clone(), created.private.clone()).await;
    assert!(read.state.is_none(), "the resource does not own the rate that is left");
    cluster.contents().errors.insert("list_quotas", ErrorCode::ClusterAuthorizationFailed);
    let denied = quotas.read(state, created.private).await;
    assert!(denied.state.is_some() && denied.diagnostics.has_errors());
}

#[tokio::test]
async fn an_import_takes_all_rates_and_plans_no_change() {
    let cluster = FakeCluster::default();
    let quotas = quota_resource(&cluster).await;
    let config = QuotaModel {
        user: "<default>".into(),
        client_id: "a,b".into(),
        producer_byte_rate: 1000.into(),
        request_percentage: Some(0.5).into(),
        ..QuotaModel::default()
    };
    quotas.create(config.clone(), QuotaModel::default()).await;
    let imported = quotas.import("user=<default>,client-id=a%2Cb").await.expect("a valid id");
    let state = quotas.read(imported, PrivateState::default()).await.state.expect("found");
    let plan = plan_model(&quotas.schema(), Some(&state), &config);
    assert!(!plan.has_changes(), "{plan:?}");
    assert!(quotas.import("alice").await.is_err());
}

#[tokio::test]
async fn another_entity_requires_a_replacement() {
    let quotas = quota_resource(&FakeCluster::default()).await;
    let bob = QuotaModel { user: "bob".into(), ..QuotaModel::default() };
    let plan = plan_model(&quotas.schema(), Some(&alice()), &bob);
    assert_eq!(plan.requires_replace, [AttributePath::root("user")]);
}

#[tokio::test]
async fn a_denied_change_leaves_the_state() {
    let cluster = FakeCluster::default();
    let quotas = quota_resource(&cluster).await;
    let state = QuotaModel { producer_byte_rate: 1000.into(), ..alice() };
    let created = quotas.create(state.clone(), QuotaModel::default()).await;
    cluster.contents().errors.insert("alter_quota", ErrorCode::ClusterAuthorizationFailed);
    quotas.session.ownership().reset();
    let denied = quotas.delete(state.clone(), created.private).await;
    assert!(denied.state == Some(state) && denied.diagnostics.has_errors());
    let other = QuotaModel { request_percentage: 1.into(), ..alice() };
    assert!(quotas.create(other, QuotaModel::default()).await.state.is_none());
}

#[test]
fn validation_errors_name_attribute_value_and_what_is_allowed() {
    let quotas = QuotaResource::new(Session::default());
    let none = QuotaModel::default;
    let for_ip = |ip: &str| QuotaModel { ip: ip.into(), ..QuotaModel::default() };
    for (invalid, path, sentence) in [
        (QuotaModel { producer_byte_rate: 1.into(), ..none() }, "user", "set user, client_id, both, or ip"),
        (alice(), "producer_byte_rate", "at least one of: producer_byte_rate, consumer_byte_rate"),
        (
            QuotaModel { connection_creation_rate: 5.into(), ..alice() },
            "connection_creation_rate",
            "is 5, and is allowed only with ip",
        ),
        (
            QuotaModel { producer_byte_rate: 1.into(), ..for_ip("10.0.0.1") },
            "producer_byte_rate",
            "is 1, and ip is allowed only with",
        ),
        (
            QuotaModel { ip: "10.0.0.1".into(), producer_byte_rate: 1.into(), ..alice() },
            "ip",
            "\"10.0.0.1\", and user is \"alice\"",
        ),
        (
            QuotaModel { connection_creation_rate: 5.into(), ..for_ip("nowhere") },
            "ip",
            "ip is \"nowhere\", and must be an address",
        ),
        (
            QuotaModel { client_id: "".into(), producer_byte_rate: 1.into(), ..none() },
            "client_id",
            "client_id is \"\", and must be a name",
        ),
        (
            QuotaModel { producer_byte_rate: 0.into(), ..alice() },
            "producer_byte_rate",
            "is 0, and must be a whole number",
        ),
        (
            QuotaModel { consumer_byte_rate: Some(1.5).into(), ..alice() },
            "consumer_byte_rate",
            "is 1.5, and must be a whole number",
        ),
        (
            QuotaModel { request_percentage: Some(-0.5).into(), ..alice() },
            "request_percentage",
            "is -0.5, and must be a number above 0",
        ),
        (
            QuotaModel { connection_creation_rate: (1_i64 << 31).into(), ..for_ip("10.0.0.1") },
            "connection_creation_rate",
            "is 2147483648, and must be a whole number of connections per second from 1 to 2147483647",
        ),
    ] {
        let diagnostics = quotas.validate(&invalid);
        let only = diagnostics.iter().next().expect(sentence);
        assert_eq!((diagnostics.iter().count(), &only.path), (1, &Some(AttributePath::root(path))), "{sentence}");
        assert!(only.detail.contains(sentence), "{}", only.detail);
    }
    for valid in [
        QuotaModel { producer_byte_rate: 1.into(), request_percentage: Some(0.5).into(), ..alice() },
        QuotaModel { connection_creation_rate: 5.into(), ..for_ip("<default>") },
        QuotaModel { user: Field::Unknown, ip: Field::Unknown, connection_creation_rate: 5.into(), ..none() },
        QuotaModel { producer_byte_rate: Field::Unknown, ..alice() },
    ] {
        assert!(quotas.validate(&valid).is_empty(), "{valid:?}");
    }
}

#[tokio::test]
async fn a_create_that_replaces_another_value_warns() {
    let cluster = FakeCluster::default();
    for (rate, warns) in [(1000, false), (1000, false), (2000, true)] {
        let quota = QuotaModel { producer_byte_rate: rate.into(), ..alice() };
        let created = quota_resource(&cluster).await.create(quota, QuotaModel::default()).await;
        let text = format!("{:?}", created.diagnostics);
        assert!(!created.diagnostics.has_errors() && text.contains("producer_byte_rate was 1000") == warns, "{text}");
    }
    assert_eq!(stored_rates(&cluster), [("producer_byte_rate".to_owned(), 2000.0)]);
}
