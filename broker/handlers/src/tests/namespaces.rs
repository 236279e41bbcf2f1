//! What the owners of a namespace can do to ACLs, and its rules for topics.

use std::convert::Infallible;
use std::sync::Arc;

use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::{CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest};
use kafka_protocol::protocol::StrBytes;
use lockgate_auth::{Principal, Session, authorize, supported_operations};
use lockgate_catalog::CatalogRecord;
use lockgate_catalog::acl::{AclBinding, Permission, ResourceType};
use lockgate_catalog::namespaces::{StoredNamespace, topic_of_subject};
use lockgate_extensions::SUBJECT_ACLS_TAG;
use lockgate_services::topics::{CreationMode, NewTopic};
use rand::RngExt;
use rand::seq::IndexedRandom;
use serde_json::{Value, json};

use super::test_broker::TestBroker;
use crate::{RequestContext, RequestHandler};

const TYPES: [i8; 5] = [2, 3, 4, 5, 100];
const PRINCIPALS: [&str; 4] = ["User:owner", "User:other", "User:*", "Group:team"];
const NAMES: [&str; 15] = [
    "*",
    "o",
    "or",
    "or-",
    "or-a",
    "or-a-value",
    "or-key",
    "or-v",
    "or-value",
    "dlq.",
    "dlq.or-",
    "dlq.or-a",
    "dlq.or-value",
    "pay.a",
    "kafka-cluster",
];

async fn with_namespaces(specs: &[Value]) -> TestBroker {
    let broker = TestBroker::new().await;
    for spec in specs {
        store(&broker, spec).await;
    }
    broker
}

async fn store(broker: &TestBroker, spec: &Value) {
    let dead_letter_prefix = spec["prefix"].as_str().map(|prefix| format!("dlq.{prefix}"));
    let namespace = StoredNamespace {
        spec: serde_json::from_value(spec.clone()).expect("valid"),
        dead_letter_prefix,
        owners_may_purge: false,
    };
    let records = vec![CatalogRecord::Namespace(Box::new(namespace))];
    broker.services.cluster.catalog.change(|_| Ok::<_, Infallible>((records.clone(), ()))).await.expect("stored");
}

fn session(user: &str, group: &str) -> Arc<Session> {
    let session = Session::internal(user, "clients");
    Arc::new(Session { principal: Principal::parse(user).with_groups([group.to_owned()]), ..session })
}

async fn as_owner<R: RequestHandler>(broker: &TestBroker, request: R) -> R::Response {
    let context = RequestContext { session: session("owner", ""), ..broker.context(3, "clients") };
    let Ok(request) = authorize(request, broker.services.access(&context.session)) else { panic!("refused") };
    R::handle(&broker.services, &context, request).await
}

/// Independent of the code under test.
fn is_inside(resource: ResourceType, name: &str) -> bool {
    match resource {
        ResourceType::Topic => name.starts_with("or-") || name.starts_with("dlq.or-"),
        ResourceType::Subject => name.starts_with("or-") && !["or-key", "or-value"].contains(&name),
        other => other != ResourceType::Cluster && name.starts_with("or-"),
    }
}

/// What each principal may do outside of `or-`, and the ACLs that deny.
fn rights_outside(broker: &TestBroker) -> (Vec<bool>, Vec<Arc<AclBinding>>) {
    let mut rights = Vec::new();
    for (user, group) in [("owner", ""), ("other", ""), ("member", "Group:team")] {
        let access = broker.services.access(&session(user, group));
        for resource in TYPES.into_iter().filter_map(ResourceType::from_code) {
            for name in NAMES.into_iter().filter(|name| !is_inside(resource, name)) {
                let topic = topic_of_subject(name).filter(|_| resource == ResourceType::Subject);
                let resources =
                    Vec::from_iter([(resource, name)].into_iter().chain(topic.map(|it| (ResourceType::Topic, it))));
                rights.extend(supported_operations(resource).iter().map(|it| access.allows_together(*it, &resources)));
            }
        }
    }
    let acls = broker.services.cluster.catalog.image().acls.clone();
    (rights, acls.iter().filter(|acl| acl.permission == Permission::Deny).cloned().collect())
}

fn pick<T: Copy>(random: &mut impl RngExt, values: &[T]) -> T {
    *values.choose(random).expect("values")
}

fn random_creation(random: &mut impl RngExt) -> AclCreation {
    AclCreation::default()
        .with_resource_type(pick(random, &TYPES))
        .with_resource_pattern_type(pick(random, &[3, 4]))
        .with_resource_name(pick(random, &NAMES).into())
        .with_principal(pick(random, &PRINCIPALS).into())
        .with_host("*".into())
        .with_operation(pick(random, &[2, 3, 4, 6, 8]))
        .with_permission_type(pick(random, &[2, 3, 3]))
}

fn random_filter(random: &mut impl RngExt) -> DeleteAclsFilter {
    let acl = random_creation(random);
    let mut text = |text: StrBytes| random.random_bool(0.5).then_some(text);
    DeleteAclsFilter::default()
        .with_resource_name_filter(text(acl.resource_name))
        .with_principal_filter(text(acl.principal))
        .with_host_filter(text(acl.host))
        .with_resource_type_filter(pick(random, &[1, acl.resource_type]))
        .with_pattern_type_filter(pick(random, &[1, 2, acl.resource_pattern_type]))
        .with_operation(pick(random, &[1, acl.operation]))
        .with_permission_type(pick(random, &[1, acl.permission_type]))
        .with_unknown_tagged_field(SUBJECT_ACLS_TAG, Default::default())
}

#[tokio::test(start_paused = true)]
async fn no_requests_of_an_owner_change_rights_outside_of_its_namespace() {
    let broker =
        with_namespaces(&[json!({"prefix": "or-", "owners": ["User:owner"]}), json!({"prefix": "pay."})]).await;
    let mut random = lockgate_seed::rng(1);
    let mut created = 0;
    let mut deleted = 0;
    for round in 0..12 {
        let all =
            DeleteAclsFilter::default().with_resource_type_filter(1).with_pattern_type_filter(1).with_operation(1);
        let all = all
            .with_permission_type(1)
            .with_resource_name_filter(None)
            .with_principal_filter(None)
            .with_host_filter(None);
        let all = all.with_unknown_tagged_field(SUBJECT_ACLS_TAG, Default::default());
        broker.request(3, DeleteAclsRequest::default().with_filters(vec![all])).await;
        // With a right on the cluster it would be an administrator.
        let of_administrator =
            (0..round * 3).map(|_| random_creation(&mut random)).filter(|acl| acl.resource_type != 4);
        broker.request(3, CreateAclsRequest::default().with_creations(of_administrator.collect())).await;
        let before = rights_outside(&broker);
        for _ in 0..20 {
            let creations: Vec<_> = (0..15).map(|_| random_creation(&mut random)).collect();
            let response = as_owner(&broker, CreateAclsRequest::default().with_creations(creations.clone())).await;
            created += response.results.iter().filter(|result| result.error_code == 0).count();
            assert!(rights_outside(&broker) == before, "{creations:?}");
            let filters = vec![random_filter(&mut random), random_filter(&mut random)];
            let response = as_owner(&broker, DeleteAclsRequest::default().with_filters(filters.clone())).await;
            deleted +=
                response.filter_results.iter().flat_map(|it| &it.matching_acls).filter(|it| it.error_code == 0).count();
            assert!(rights_outside(&broker) == before, "{filters:?}");
        }
        let all =
            DescribeAclsRequest::default().with_resource_type_filter(1).with_pattern_type_filter(1).with_operation(1);
        let all = all
            .with_permission_type(1)
            .with_resource_name_filter(None)
            .with_principal_filter(None)
            .with_host_filter(None);
        for seen in as_owner(&broker, all).await.resources {
            assert!(
                is_inside(ResourceType::from_code(seen.resource_type).expect("a type"), &seen.resource_name),
                "{seen:?}"
            );
        }
    }
    assert!(created > 200 && deleted > 50, "{created} created, {deleted} deleted");
}

#[tokio::test(start_paused = true)]
async fn existing_topic_may_only_move_towards_the_rules() {
    let broker = with_namespaces(&[]).await;
    let configs = |retention: &str| [("retention.ms".to_owned(), retention.to_owned())].into();
    let wanted = NewTopic { name: "or-a".into(), partitions: 1, replication_factor: 1, configs: configs("-1") };
    let topic = broker
        .services
        .topic_creation()
        .create(&session("root", ""), vec![wanted], CreationMode::Create)
        .await
        .remove(0)
        .expect("created");
    let rules = json!({"retention.ms": {"min": 10, "max": 100}, "cleanup.policy": {"one_of": ["compact"]}});
    store(&broker, &json!({"prefix": "or-", "topics": {"configs": rules}})).await;
    for (before, after, is_allowed) in [
        ("-1", "-1", true),
        ("-1", "500", true),
        ("500", "400", true),
        ("500", "600", false),
        ("500", "-1", false),
        ("50", "9", false),
    ] {
        let topic = lockgate_catalog::Topic { configs: configs(before), ..(*topic).clone() };
        assert_eq!(
            broker.services.mirrored_topics().check_rules(&topic, &configs(after)).is_ok(),
            is_allowed,
            "{before} to {after}"
        );
    }
}
