use super::*;

fn map(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect()
}

/// The config of a topic without configs, in a catalog without the marker of [`legacy_lz4`].
fn default_log_config() -> LogConfig {
    LogConfig { may_have_legacy_lz4: true, ..LogConfig::default() }
}

#[test]
fn topic_configs_are_sorted_and_have_valid_defaults() {
    assert!(TOPIC_CONFIGS.is_sorted_by_key(|config| config.name));
    assert!(VENDOR_CONFIGS.is_sorted_by_key(|config| config.name));
    for config in TOPIC_CONFIGS.iter().chain(VENDOR_CONFIGS) {
        assert_eq!(validate(config.name, config.default), Ok(()));
    }
}

#[test]
fn log_config_without_configs_has_kafkas_defaults() {
    let none = BTreeMap::new();
    let defaults = TopicDefaults { file: &none, dynamic: &none };
    assert_eq!(log_config(&none, &defaults), default_log_config());
}

#[test]
fn topic_configs_precede_dynamic_defaults_and_those_precede_the_file() {
    let file = map(&[("retention.ms", "1"), ("segment.ms", "2"), ("retention.bytes", "3")]);
    let dynamic = map(&[("log.retention.ms", "10"), ("log.roll.ms", "20")]);
    let defaults = TopicDefaults { file: &file, dynamic: &dynamic };
    let config = log_config(&map(&[("retention.ms", "100"), ("cleanup.policy", "compact")]), &defaults);
    assert_eq!((config.retention_ms, config.segment_ms, config.retention_bytes), (100, 20, 3));
    assert_eq!(config.cleanup, CleanupPolicy { delete: false, compact: true });
    let kept = log_config(&map(&[("cleanup.policy", "")]), &defaults);
    assert_eq!(kept.cleanup, CleanupPolicy { delete: false, compact: false });
}

#[test]
fn invalid_values_are_refused_with_kafkas_messages() {
    for (name, value, message) in [
        ("no.such", "1", "Unknown topic config name: no.such"),
        ("retention.ms", "-2", "Invalid value -2 for configuration retention.ms: Value must be at least -1"),
        ("retention.ms", "soon", "Invalid value soon for configuration retention.ms: Not a number of type LONG"),
        (
            "segment.bytes",
            "3000000000",
            "Invalid value 3000000000 for configuration segment.bytes: Not a number of type INT",
        ),
        (
            "compression.gzip.level",
            "10",
            "Invalid value 10 for configuration compression.gzip.level: Value must be between 1 and 9 or equal to -1",
        ),
        (
            "compression.gzip.level",
            "0",
            "Invalid value 0 for configuration compression.gzip.level: Value must be between 1 and 9 or equal to -1",
        ),
        (
            "preallocate",
            "yes",
            "Invalid value yes for configuration preallocate: Expected value to be either true or false",
        ),
        (
            "cleanup.policy",
            "delete,burn",
            "Invalid value burn for configuration cleanup.policy: String must be one of: compact, delete",
        ),
        (
            "min.cleanable.dirty.ratio",
            "1.5",
            "Invalid value 1.5 for configuration min.cleanable.dirty.ratio: Value must be no more than 1",
        ),
        (
            "min.cleanable.dirty.ratio",
            "NaN",
            "Invalid value NaN for configuration min.cleanable.dirty.ratio: Not a number of type DOUBLE",
        ),
    ] {
        assert_eq!(validate(name, value), Err(message.to_owned()));
    }
    for (name, value) in [("cleanup.policy", "compact, delete"), ("leader.replication.throttled.replicas", "0:1,1:2")] {
        assert_eq!(validate(name, value), Ok(()));
    }
    assert!(validate("leader.replication.throttled.replicas", "0-1").is_err());
}

#[test]
fn configs_without_effect_are_accepted_and_described_only_if_set() {
    let none = BTreeMap::new();
    let defaults = TopicDefaults { file: &none, dynamic: &none };
    let described = |configs: &BTreeMap<String, String>, name: &str| {
        effective_configs(configs, &defaults)
            .find(|found| found.config.name == name)
            .map(|found| found.value.to_owned())
    };
    for (name, value) in [
        ("errors.deadletterqueue.group.enable", "true"),
        ("local.retention.bytes", "-2"),
        ("local.retention.ms", "1000"),
        ("max.decompressed.message.bytes", "2147483639"),
        ("message.downconversion.enable", "true"),
        ("message.format.version", "2.8-IV1"),
        ("message.timestamp.difference.max.ms", "9223372036854775807"),
        ("remote.copy.lag.bytes", "-1"),
        ("remote.copy.lag.ms", "0"),
        ("remote.log.copy.disable", "false"),
        ("remote.log.delete.on.disable", "false"),
        ("remote.storage.enable", "False"),
        ("remote.storage.enable", "true"),
        ("remote.log.msk.disable.policy", "Delete"),
        ("confluent.tier.local.hotset.ms", "60000"),
        ("confluent.placement.constraints", "{}"),
        ("diskless.enable", "true"),
        ("redpanda.remote.write", "true"),
        ("redpanda.iceberg.mode", "disabled"),
    ] {
        assert_eq!(validate(name, value), Ok(()));
        let configs = map(&[(name, value)]);
        assert_eq!(log_config(&configs, &defaults), default_log_config(), "{name}");
        assert_eq!((described(&configs, name).as_deref(), described(&none, name)), (Some(value), None));
    }
}

#[test]
fn values_that_ask_for_an_unsupported_feature_are_refused_with_its_name() {
    for (name, value, part) in [
        ("redpanda.iceberg.mode", "key_value", "support Iceberg tables; remove the config, or set it to disabled"),
        ("max.decompressed.message.bytes", "1000", "limit for decompressed records"),
        ("redpanda.value.schema.id.validation", "true", "confluent.value.schema.validation"),
    ] {
        let message = validate(name, value).expect_err("refused");
        assert!(message.contains(part), "{message}");
    }
}

#[test]
fn compression_level_is_that_of_the_topics_codec() {
    let none = BTreeMap::new();
    let defaults = TopicDefaults { file: &none, dynamic: &none };
    let levels = [("compression.gzip.level", "7"), ("compression.zstd.level", "19"), ("compression.lz4.level", "5")];
    for (codec, level) in [("gzip", Some(7)), ("zstd", Some(19)), ("lz4", None), ("producer", None)] {
        let configs = map(&[&levels[..], &[("compression.type", codec)]].concat());
        assert_eq!(log_config(&configs, &defaults).compression_level, level, "{codec}");
    }
    let gzip = map(&[("compression.type", "gzip")]);
    assert_eq!(log_config(&gzip, &defaults).compression_level, None);
}

#[test]
fn min_compaction_lag_above_max_is_refused() {
    let none = BTreeMap::new();
    let defaults = TopicDefaults { file: &none, dynamic: &none };
    let crossed = map(&[("min.compaction.lag.ms", "10"), ("max.compaction.lag.ms", "5")]);
    assert!(validate_together(&crossed, &defaults).is_err_and(|message| message.contains("(10)")));
    assert_eq!(validate_together(&map(&[("min.compaction.lag.ms", "10")]), &defaults), Ok(()));
}

#[test]
fn timestamp_difference_sets_the_limits_that_the_topic_lacks() {
    let none = BTreeMap::new();
    let defaults = TopicDefaults { file: &none, dynamic: &none };
    for (after, expected) in [("5", 5), ("9223372036854775807", 1000)] {
        let configs =
            map(&[("message.timestamp.difference.max.ms", "1000"), ("message.timestamp.after.max.ms", after)]);
        let config = log_config(&configs, &defaults);
        assert_eq!((config.timestamp_before_max_ms, config.timestamp_after_max_ms), (1000, expected));
    }
}
