use std::collections::BTreeMap;

use lockgate_auth::{Principal, Session};
use lockgate_catalog::CatalogRecord;

use super::decide::{BROKER_THROTTLES, TOPIC_THROTTLES};
use super::*;

/// The records of an alteration by a super user.
fn decide_as_admin(
    image: &CatalogImage,
    config: &Config,
    node_id: i32,
    alteration: &ConfigAlteration,
) -> Result<Vec<CatalogRecord>, ConfigsError> {
    let principal = Principal::user("admin");
    let session = Session { principal: principal.clone(), host: [127, 0, 0, 1].into(), listener: "clients".into() };
    let access = Access::new(Arc::new(session), Arc::default(), Arc::new([principal]));
    decide_change(image, config, node_id, &access, alteration)
}

fn topic(configs: &[(&str, &str)]) -> Topic {
    Topic {
        id: uuid::Uuid::from_u128(1),
        name: TopicName::parse("orders").expect("a valid name"),
        partitions: 1,
        replication_factor: 1,
        configs: map(configs),
        shards: Vec::new(),
        holder: None,
        mirror: None,
    }
}

fn map(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect()
}

fn alteration(
    resource_type: i8,
    name: &'static str,
    edits: &[(&str, ConfigEdit)],
    unnamed_configs: UnnamedConfigs,
) -> ConfigAlteration {
    ConfigAlteration {
        resource_type,
        resource_name: StrBytes::from_static_str(name),
        edits: Ok(edits.iter().map(|(name, edit)| (name.to_string(), edit.clone())).collect()),
        unnamed_configs,
    }
}

fn set(value: &str) -> ConfigEdit {
    ConfigEdit::Set(value.to_owned())
}

/// The records of an alteration of a topic with these configs.
fn alter_topic(
    configs: &[(&str, &str)],
    edits: &[(&str, ConfigEdit)],
    unnamed_configs: UnnamedConfigs,
) -> Result<Vec<CatalogRecord>, ConfigsError> {
    let mut image = CatalogImage::default();
    image.apply(&CatalogRecord::Topic(topic(configs)));
    decide_as_admin(&image, &Config::default(), 1, &alteration(TOPIC, "orders", edits, unnamed_configs))
}

#[test]
fn edits_keep_other_configs_and_replacement_resets_them() {
    let before = [("retention.ms", "1"), ("segment.ms", "2")];
    let edits = [("retention.ms", set("5"))];
    let after = CatalogRecord::Topic(topic(&[("retention.ms", "5"), ("segment.ms", "2")]));
    assert_eq!(alter_topic(&before, &edits, UnnamedConfigs::Keep), Ok(vec![after]));
    assert_eq!(
        alter_topic(&before, &edits, UnnamedConfigs::Reset),
        Ok(vec![CatalogRecord::Topic(topic(&[("retention.ms", "5")]))])
    );
    let deleted = CatalogRecord::Topic(topic(&[("segment.ms", "2")]));
    assert_eq!(alter_topic(&before, &[("retention.ms", ConfigEdit::Delete)], UnnamedConfigs::Keep), Ok(vec![deleted]));
    assert_eq!(
        alter_topic(&before, &[("retention.ms", set("1"))], UnnamedConfigs::Keep),
        Ok(vec![]),
        "nothing changes"
    );
}

#[test]
fn list_edits_start_from_value_in_effect() {
    let append = [("cleanup.policy", ConfigEdit::Append("compact,delete".to_owned()))];
    let both = CatalogRecord::Topic(topic(&[("cleanup.policy", "delete,compact")]));
    assert_eq!(alter_topic(&[], &append, UnnamedConfigs::Keep), Ok(vec![both]));
    let subtract = [("cleanup.policy", ConfigEdit::Subtract("delete".to_owned()))];
    let compact = CatalogRecord::Topic(topic(&[("cleanup.policy", "compact")]));
    assert_eq!(
        alter_topic(&[("cleanup.policy", "delete,compact")], &subtract, UnnamedConfigs::Keep),
        Ok(vec![compact])
    );
    let nothing = CatalogRecord::Topic(topic(&[("cleanup.policy", "")]));
    assert_eq!(alter_topic(&[], &subtract, UnnamedConfigs::Keep), Ok(vec![nothing]), "records are kept forever");
}

#[test]
fn invalid_edits_are_refused_with_reason() {
    for (edits, error, message) in [
        (vec![("no.such", set("1"))], ResponseError::InvalidConfig, "Unknown topic config name: no.such"),
        (vec![("retention.ms", set("-9"))], ResponseError::InvalidConfig, "Value must be at least -1"),
        (
            vec![("retention.ms", ConfigEdit::Append("1".to_owned()))],
            ResponseError::InvalidConfig,
            "append is not allowed",
        ),
        (
            vec![("retention.ms", set("1")), ("retention.ms", set("2"))],
            ResponseError::InvalidRequest,
            "duplicate config keys",
        ),
        (
            vec![("min.compaction.lag.ms", set("9")), ("max.compaction.lag.ms", set("5"))],
            ResponseError::InvalidConfig,
            "conflict",
        ),
    ] {
        let refused = alter_topic(&[], &edits, UnnamedConfigs::Keep).expect_err("the edit was accepted");
        assert_eq!(refused.0, error, "{}", refused.1);
        assert!(refused.1.contains(message), "{}", refused.1);
    }
}

#[test]
fn broker_defaults_change_and_fixed_configs_do_not() {
    let mut image = CatalogImage::default();
    let record = |name: &str, value: Option<&str>| CatalogRecord::BrokerConfig {
        name: name.to_owned(),
        value: value.map(str::to_owned),
    };
    image.apply(&record("log.roll.ms", Some("7")));
    let decide = |name: &'static str, edits: &[(&str, ConfigEdit)], unnamed_configs| {
        decide_as_admin(&image, &Config::default(), 1, &alteration(BROKER, name, edits, unnamed_configs))
    };
    let edits = [("log.retention.ms", set("5"))];
    assert_eq!(decide("", &edits, UnnamedConfigs::Keep), Ok(vec![record("log.retention.ms", Some("5"))]));
    let replaced = vec![record("log.roll.ms", None), record("log.retention.ms", Some("5"))];
    assert_eq!(decide("", &edits, UnnamedConfigs::Reset), Ok(replaced));
    assert_eq!(
        decide("1", &edits, UnnamedConfigs::Keep).expect_err("defaults are cluster-wide").0,
        ResponseError::InvalidRequest
    );
    let refused = |name| decide("", &[(name, set("5"))], UnnamedConfigs::Keep).expect_err("the config is read-only").0;
    assert_eq!(refused("node.id"), ResponseError::InvalidRequest);
    assert_eq!(refused("no.such"), ResponseError::InvalidConfig);
}

#[test]
fn duplicate_resources_are_refused() {
    let mut alterations = [
        alteration(TOPIC, "a", &[], UnnamedConfigs::Keep),
        alteration(TOPIC, "b", &[], UnnamedConfigs::Keep),
        alteration(TOPIC, "a", &[], UnnamedConfigs::Keep),
    ];
    refuse_duplicates(&mut alterations);
    let refused: Vec<_> = alterations.iter().map(|alteration| alteration.edits.is_err()).collect();
    assert_eq!(refused, [true, false, true]);
}

#[test]
fn group_configs_need_no_members() {
    let alter_group = |image: &CatalogImage, edits: &[(&str, ConfigEdit)], unnamed_configs| {
        decide_as_admin(image, &Config::default(), 1, &alteration(GROUP, "payments", edits, unnamed_configs))
    };
    let record = |name: &str, value: Option<&str>| CatalogRecord::GroupConfig {
        group: "payments".to_owned(),
        name: name.to_owned(),
        value: value.map(str::to_owned),
    };
    const SESSION: &str = "consumer.session.timeout.ms";
    const INTERVAL: &str = "consumer.heartbeat.interval.ms";
    let mut image = CatalogImage::default();
    let records = alter_group(&image, &[(SESSION, set("60000"))], UnnamedConfigs::Keep).expect("a valid change");
    assert_eq!(records, [record(SESSION, Some("60000"))]);
    for record in &records {
        image.apply(record);
    }
    let edits = [(INTERVAL, set("50000"))];
    assert_eq!(alter_group(&image, &edits, UnnamedConfigs::Keep), Ok(vec![record(INTERVAL, Some("50000"))]));
    let error =
        alter_group(&image, &edits, UnnamedConfigs::Reset).expect_err("the replacement resets the session timeout");
    assert!(error.0 == ResponseError::InvalidConfig && error.1.contains("must be greater than"), "{error:?}");
    let removed = alter_group(&image, &[(SESSION, ConfigEdit::Delete)], UnnamedConfigs::Keep);
    assert_eq!(removed, Ok(vec![record(SESSION, None)]));
    let unknown = alter_group(&image, &[("share.session.timeout.ms", set("1"))], UnnamedConfigs::Keep)
        .expect_err("unknown config");
    assert_eq!(unknown.0, ResponseError::InvalidConfig);
}

#[test]
fn replacement_of_broker_defaults_keeps_what_the_broker_stores_for_itself() {
    let mut image = CatalogImage::default();
    for name in ["lockgate.mask.min.insync.replicas", "log.retention.ms"] {
        image.apply(&CatalogRecord::BrokerConfig { name: name.to_owned(), value: Some("1".to_owned()) });
    }
    let records = decide_as_admin(&image, &Config::default(), 1, &alteration(BROKER, "", &[], UnnamedConfigs::Reset));
    assert_eq!(records, Ok(vec![CatalogRecord::BrokerConfig { name: "log.retention.ms".to_owned(), value: None }]));
}

#[test]
fn throttles_of_a_reassignment_can_be_deleted_where_nothing_can_be_set() {
    let mut image = CatalogImage::default();
    let name = TopicName::parse("__consumer_offsets").expect("a valid name");
    image.apply(&CatalogRecord::Topic(Topic { name, ..topic(&[]) }));
    for (kind, name, config) in [(BROKER, "1", BROKER_THROTTLES[0]), (TOPIC, "__consumer_offsets", TOPIC_THROTTLES[0])]
    {
        let decide = |edits: &[_]| {
            decide_as_admin(&image, &Config::default(), 1, &alteration(kind, name, edits, UnnamedConfigs::Keep))
        };
        assert_eq!(decide(&[(config, ConfigEdit::Delete)]), Ok(vec![]));
        assert!(decide(&[(config, set("1"))]).is_err());
        assert!(decide(&[(config, ConfigEdit::Delete), ("retention.ms", ConfigEdit::Delete)]).is_err());
    }
}
