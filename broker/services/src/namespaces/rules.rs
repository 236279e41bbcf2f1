//! A namespace's rules for the names and configs of its topics.

use std::collections::{BTreeMap, BTreeSet};

use lockgate_auth::mapping::compile_whole;
use lockgate_catalog::acl::ResourceType;
use lockgate_catalog::namespaces::StoredNamespace;
use lockgate_catalog::topic_config::{self, TopicDefaults};
use lockgate_catalog::{CatalogImage, Topic};
use lockgate_common::extensions::ConfigRule;
use regex::Regex;

use crate::topics::TopicError;

type Configs = BTreeMap<String, String>;
/// A topic's own configs, and the defaults for the others.
type Effective<'a> = (&'a Configs, &'a TopicDefaults<'a>);

pub(crate) struct Rules<'a> {
    namespace: &'a StoredNamespace,
    name: Option<Regex>,
    exempt: Vec<Regex>,
}

impl<'a> Rules<'a> {
    /// The patterns were checked before they were stored.
    pub(crate) fn new(namespace: &'a StoredNamespace) -> Self {
        let topics = &namespace.spec.topics;
        let compile = |pattern: &String| compile_whole(pattern).ok();
        let name = topics.name_pattern.as_ref().and_then(compile);
        Self { namespace, name, exempt: topics.exempt.iter().filter_map(compile).collect() }
    }

    /// All violations of a topic.
    pub(crate) fn of_topic(&self, name: &str, configs: &Configs, defaults: &TopicDefaults<'_>) -> Vec<String> {
        let Some(own_name) = self.subject_to_rules(name) else { return Vec::new() };
        let pattern = self.namespace.spec.topics.name_pattern.as_ref();
        let unmatched = pattern.filter(|_| self.name.as_ref().is_some_and(|regex| !regex.is_match(own_name)));
        let of_name = unmatched.map(|pattern| format!("topic '{name}': the name does not match {pattern}"));
        of_name.into_iter().chain(self.of_configs(name, None, (configs, defaults))).collect()
    }

    /// Refuses the configs of an existing topic if a value is further from its rule than before.
    pub(crate) fn check_change(
        image: &CatalogImage,
        topic: &Topic,
        configs: &Configs,
        defaults: &TopicDefaults<'_>,
    ) -> Result<(), TopicError> {
        let name = topic.name.as_str();
        let Some(namespace) = image.namespaces.of(ResourceType::Topic, name) else { return Ok(()) };
        enforce(
            namespace,
            Rules::new(namespace).of_configs(name, Some((&topic.configs, defaults)), (configs, defaults)),
            true,
        )
    }

    /// The name without the brokers' prefix for dead letters; `None` if it is exempt.
    fn subject_to_rules<'n>(&self, name: &'n str) -> Option<&'n str> {
        let StoredNamespace { spec, dead_letter_prefix } = self.namespace;
        let start = dead_letter_prefix.as_ref().filter(|prefix| name.starts_with(*prefix));
        let own_name = &name[start.map_or(0, |prefix| prefix.len() - spec.prefix.len())..];
        (!self.exempt.iter().any(|regex| regex.is_match(name) || regex.is_match(own_name))).then_some(own_name)
    }

    fn of_configs(&self, topic: &str, before: Option<Effective<'_>>, after: Effective<'_>) -> Vec<String> {
        let violation = |(name, rule): (&String, &ConfigRule)| {
            let config = topic_config::find(name)?;
            let value_in = |(own, defaults): Effective<'_>| {
                topic_config::normalize(
                    config.kind,
                    own.get(name).map_or_else(|| defaults.value_of(config), String::as_str),
                )
            };
            let value = value_in(after);
            let (distance, expected) = distance(rule, &value)?;
            let is_no_worse =
                |old: String| old == value || self::distance(rule, &old).is_some_and(|old| distance < old.0);
            let origin = if after.0.contains_key(name) { "" } else { " by default" };
            (!before.map(value_in).is_some_and(is_no_worse))
                .then(|| format!("topic '{topic}': {name} is {value}{origin}, but must be {expected}"))
        };
        let rules = self.namespace.spec.topics.configs.iter();
        self.subject_to_rules(topic).map_or_else(Vec::new, |_| rules.filter_map(violation).collect())
    }
}

/// How far a value is from its rule, and what that expects. `None` if it complies.
fn distance(ConfigRule { min, max, one_of }: &ConfigRule, value: &str) -> Option<(u64, String)> {
    let items = |text: &str| topic_config::list_items(text).map(str::to_ascii_lowercase).collect::<BTreeSet<_>>();
    if !one_of.is_empty() && !one_of.iter().any(|allowed| items(allowed) == items(value)) {
        return Some((u64::MAX, format!("one of {:?}", Vec::from_iter(one_of))));
    }
    let number = value.parse().ok().map(|number| if number == -1 { i64::MAX } else { number })?;
    let below = min.filter(|min| number < *min).map(|min| (number.abs_diff(min), format!("at least {min}")));
    below.or_else(|| max.filter(|max| number > *max).map(|max| (number.abs_diff(max), format!("at most {max}"))))
}

/// Refuses violations, unless the namespace only reports them. That happens with `is_final`.
pub(crate) fn enforce(namespace: &StoredNamespace, violations: Vec<String>, is_final: bool) -> Result<(), TopicError> {
    let prefix = &namespace.spec.prefix;
    let violation = violations.join("; ");
    if !violations.is_empty() && !namespace.spec.report_only {
        return Err(TopicError::Protected(format!("{violation} (rule of namespace '{prefix}')")));
    }
    if !violations.is_empty() && is_final {
        tracing::warn!(namespace = prefix, violation, "namespace rule violated");
    }
    Ok(())
}

/// Refuses defaults of the cluster that would take a topic further from its rules.
pub(crate) fn check_new_defaults(
    image: &CatalogImage,
    before: &TopicDefaults<'_>,
    after: &TopicDefaults<'_>,
) -> Result<(), TopicError> {
    image.namespaces.iter().filter(|it| !it.spec.topics.configs.is_empty()).try_for_each(|namespace| {
        let rules = Rules::new(namespace);
        let of = |topic: &Topic| {
            rules.of_configs(topic.name.as_str(), Some((&topic.configs, before)), (&topic.configs, after))
        };
        enforce(
            namespace,
            namespace.topics(image).map(|topic| of(topic)).find(|it| !it.is_empty()).unwrap_or_default(),
            true,
        )
    })
}
