//! Who may set a dead letter topic, and which topics take dead letters.

use std::convert::Infallible;
use std::sync::Arc;

use kafka_protocol::ResponseError;
use lockgate_auth::{Principal, Session};
use lockgate_catalog::acl::{AclBinding, Operation, PatternType, Permission, ResourceType};
use lockgate_catalog::mirrors::{Mirror, TopicMirror};
use lockgate_catalog::share_config::{ACCEPTS_DEAD_LETTERS, DEAD_LETTER_COPIES, DEAD_LETTER_TOPIC};
use lockgate_catalog::{CatalogRecord, SchemaIds, ScramCredential, ScramMechanism, Topic, TopicName};
use lockgate_cluster_state::view::ConfirmedLeases;
use lockgate_services::configs::{self, ConfigAlteration, ConfigEdit};
use lockgate_services::dead_letters::DeadLetterTopicError;

use super::test_broker::TestBroker;

async fn store(broker: &TestBroker, record: CatalogRecord) {
    let stored = broker.services.cluster.catalog.change(|_| Ok::<_, Infallible>((vec![record.clone()], ())));
    stored.await.expect("stored");
}

fn acl(operation: Operation, topic: &str) -> AclBinding {
    AclBinding {
        resource_type: ResourceType::Topic,
        pattern_type: PatternType::Literal,
        resource_name: topic.to_owned(),
        principal: "User:alice".to_owned(),
        host: "*".to_owned(),
        operation,
        permission: Permission::Allow,
    }
}

/// Sets a config of the group "jobs".
async fn set(broker: &TestBroker, user: &str, name: &str, value: &str) -> Result<(), ResponseError> {
    let session = Session { principal: Principal::user(user), host: [10, 0, 0, 1].into(), listener: "clients".into() };
    let edits = Ok(vec![(name.to_owned(), ConfigEdit::Set(value.to_owned()))]);
    let alteration = ConfigAlteration {
        resource_type: configs::GROUP,
        resource_name: "jobs".into(),
        edits,
        unnamed_configs: configs::UnnamedConfigs::Keep,
    };
    let access = broker.services.access(&Arc::new(session));
    let validate_only = false;
    configs::alter(&broker.services, &access, &ConfirmedLeases::NONE, vec![alteration], validate_only)
        .await
        .remove(0)
        .map_err(|(code, _)| code)
}

#[tokio::test]
async fn dead_letter_topic_needs_write_and_copies_follow_the_rights_of_their_author() {
    let broker = TestBroker::new().await;
    let denied = Err(ResponseError::TopicAuthorizationFailed);
    assert_eq!(set(&broker, "alice", DEAD_LETTER_TOPIC, "dlq.jobs").await, denied);
    store(&broker, CatalogRecord::Acl(acl(Operation::Write, "*"))).await;
    for refused in ["__consumer_offsets", "_schemas", "a b"] {
        assert_eq!(set(&broker, "alice", DEAD_LETTER_TOPIC, refused).await, Err(ResponseError::InvalidConfig));
    }
    assert_eq!(set(&broker, "alice", DEAD_LETTER_TOPIC, "dlq.jobs").await, Ok(()));
    assert_eq!(set(&broker, "bob", DEAD_LETTER_COPIES, "true").await, denied);
    assert_eq!(set(&broker, "alice", DEAD_LETTER_COPIES, "true").await, Ok(()));
    assert_eq!(set(&broker, "bob", "lockgate.dead.letter.author", "{}").await, Err(ResponseError::InvalidConfig));
    assert_eq!(set(&broker, "bob", "share.delivery.count.limit", "3").await, Ok(()));

    let may_copy = || ["orders", "salaries"].map(|topic| broker.services.dead_letters().may_copy("jobs", topic));
    assert_eq!(may_copy(), [false, false]);
    store(&broker, CatalogRecord::Acl(acl(Operation::Read, "orders"))).await;
    assert_eq!(may_copy(), [true, false]);
    assert_eq!(set(&broker, "bob", DEAD_LETTER_COPIES, "false").await, Ok(()));
    assert_eq!(may_copy(), [false, false]);
}

#[tokio::test]
async fn topic_takes_dead_letters_only_with_the_prefix_and_its_config_and_without_a_mirror() {
    let broker = TestBroker::new().await;
    let mirrored = TopicMirror::new(&Mirror::default(), "source", None);
    let topics = [
        ("dlq.on", "true", None),
        ("dlq.off", "false", None),
        ("on", "true", None),
        ("dlq.copy", "true", Some(mirrored)),
    ];
    for ((name, accepts, mirror), id) in topics.into_iter().zip(1..) {
        let topic = Topic {
            holder: None,
            id: uuid::Uuid::from_u128(id),
            name: TopicName::parse(name).expect("a name"),
            partitions: 1,
            replication_factor: 1,
            configs: [(ACCEPTS_DEAD_LETTERS.to_owned(), accepts.to_owned())].into(),
            shards: vec![1],
            mirror: mirror.map(Into::into),
        };
        store(&broker, CatalogRecord::Topic(topic)).await;
    }
    let image = broker.services.cluster.catalog.image();
    let refusal = |name| broker.services.dead_letters().topic(&image, name).err();
    assert_eq!((refusal("dlq.on"), refusal("dlq.none")), (None, Some(DeadLetterTopicError::Missing)));
    for (name, part) in [("dlq.off", "does not accept"), ("on", "does not begin with"), ("dlq.copy", "a mirror")] {
        assert!(refusal(name).is_some_and(|error| error.to_string().contains(part)), "{name}");
    }
}

#[tokio::test]
async fn copies_stop_when_their_author_is_deleted() {
    let broker = TestBroker::new().await;
    let user = "alice".to_owned();
    let mechanism = ScramMechanism::Sha512;
    let credential = ScramCredential::from_salted(ScramMechanism::Sha512, &[2], vec![1], 4096);
    store(&broker, CatalogRecord::UserCredential { user: user.clone(), mechanism, credential }).await;
    store(&broker, CatalogRecord::Acl(acl(Operation::All, "*"))).await;
    assert_eq!(set(&broker, "alice", DEAD_LETTER_TOPIC, "dlq.jobs").await, Ok(()));
    assert_eq!(set(&broker, "alice", DEAD_LETTER_COPIES, "true").await, Ok(()));
    assert!(broker.services.dead_letters().may_copy("jobs", "orders"));

    store(&broker, CatalogRecord::UserCredentialDeleted { user, mechanism }).await;
    assert!(!broker.services.dead_letters().may_copy("jobs", "orders"));
}

#[tokio::test]
async fn acl_for_all_topics_does_not_write_the_topic_of_the_registry() {
    let broker = TestBroker::new().await;
    let allows = |operation, topic: &str| {
        let session =
            Session { principal: Principal::user("alice"), host: [10, 0, 0, 1].into(), listener: "clients".into() };
        broker.services.access(&Arc::new(session)).allows(operation, ResourceType::Topic, topic)
    };
    let id = uuid::Uuid::from_u128(1);
    let topic =
        serde_json::json!({"id": id, "name": "_schemas", "partitions": 1, "replication_factor": 1, "configs": {}});
    store(&broker, CatalogRecord::Topic(serde_json::from_value(topic).expect("a topic"))).await;
    store(&broker, CatalogRecord::Acl(acl(Operation::All, "*"))).await;
    assert!(allows(Operation::Write, "_schemas"), "another registry may use the topic");

    store(&broker, SchemaIds { topic: Some(id), max_id: 1 }.record()).await;
    assert!(!allows(Operation::Write, "_schemas"));
    assert!(allows(Operation::Read, "_schemas") && allows(Operation::Write, "orders"));

    store(&broker, CatalogRecord::Acl(acl(Operation::Write, "_schemas"))).await;
    assert!(allows(Operation::Write, "_schemas"));
    store(&broker, CatalogRecord::Acl(AclBinding { permission: Permission::Deny, ..acl(Operation::Write, "*") })).await;
    assert!(!allows(Operation::Write, "_schemas"));
}
