use super::*;
use crate::admin::configs::{ConfigSource, ConfigSynonym};

fn entry(name: &str, values: &[(ConfigSource, &str, &str)]) -> ConfigEntry {
    let synonym = |(source, name, value): &(_, &str, &str)| ConfigSynonym {
        name: (*name).to_owned(),
        value: Some((*value).to_owned()),
        source: *source,
    };
    ConfigEntry {
        name: name.to_owned(),
        value: Some(values[0].2.to_owned()),
        source: values[0].0,
        read_only: false,
        sensitive: false,
        synonyms: values.iter().map(synonym).collect(),
        documentation: None,
        type_code: 0,
    }
}

#[test]
fn a_loss_is_confirmed_only_by_the_values_that_cause_it() {
    let entries = [("cleanup.policy", "delete"), ("retention.ms", "-1"), ("delete.retention.ms", "5")]
        .map(|(name, value)| entry(name, &[(ConfigSource::Topic, name, value)]));
    let changes = [("retention.ms", "7"), ("cleanup.policy", "compact,delete")]
        .map(|(name, value)| (name.to_owned(), ConfigChange::Set(value.to_owned())))
        .to_vec();
    let alteration = Alteration { resource: ConfigResource::Topic("orders".to_owned()), changes: changes.clone() };
    let topics = BTreeMap::from([("orders".to_owned(), changes)]);
    let skipped = RecordLoss::new("orders", &entries, &CombinedChanges { topics, defaults: Vec::new() });
    let empty = RecordLoss { counts: Some(RecordCounts::default()), ..skipped.clone() };
    assert!(losses_to_confirm(&alteration, &Ok(vec![empty.clone()])).is_empty());

    let counted = Ok(vec![RecordLoss { counts: Some(RecordCounts { total: 1, expired: 0 }), ..empty }]);
    let uncounted = Err(crate::Error::Settings("refused".to_owned()));
    for losses in [counted, uncounted, Ok(vec![skipped])] {
        let loss = losses_to_confirm(&alteration, &losses).pop().expect("a loss");
        let is_confirmed_by = |retention: &str, policy: &str| {
            let values = [("retention.ms", retention), ("cleanup.policy", policy)];
            loss.is_confirmed_by(&values.map(|(name, value)| (name.to_owned(), value.to_owned())).into())
        };
        assert!(is_confirmed_by("7", "delete, compact"));
        assert!(!is_confirmed_by("70", "compact,delete") && !is_confirmed_by("7", "delete"));
        assert!(!loss.is_confirmed_by(&BTreeMap::new()));
    }
}

#[test]
fn removed_config_has_the_value_of_the_next_synonym_in_its_unit() {
    use ConfigSource::{AllBrokers, File, Topic};
    let policy = entry("cleanup.policy", &[(Topic, "cleanup.policy", "delete")]);
    let hours = (File, "log.retention.hours", "2");
    let own = [policy.clone(), entry("retention.ms", &[(Topic, "retention.ms", "-1"), hours])];
    let shared = [policy, entry("retention.ms", &[(AllBrokers, "log.retention.ms", "-1"), hours])];
    let of_topic = [("retention.ms".to_owned(), ConfigChange::Delete)];
    let of_brokers = [("log.retention.ms".to_owned(), ConfigChange::Delete)];
    assert_eq!(limits_after(&own, &of_topic, &[])["retention.ms"], 7_200_000);
    assert!(limits_after(&own, &[], &of_brokers).is_empty(), "the topic's own value stays");
    assert!(limits_after(&shared, &of_topic, &[]).is_empty(), "the topic has no value to remove");
    assert_eq!(limits_after(&shared, &[], &of_brokers)["retention.ms"], 7_200_000);
}
