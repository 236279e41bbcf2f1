//! The rules for the names and configs of the topics in a namespace.
//!
//! Each broken rule is described in a sentence, and [`enforce`] turns these violations into an error. A new topic has to
//! meet all rules. An existing topic may be older than the rules, so it may keep a wrong value or bring it closer to its rule.
//!
//! For example, a rule allows a `retention.ms` of at most 1000, and an older topic has 5000. That topic may keep 5000 or change to
//! 2000, but not to 6000, nor to -1, which means unlimited. The methods `Rules::of_*` all return violations.

use std::collections::{BTreeMap, BTreeSet};

use lockgate_auth::java_regex::excludes_prefix;
use lockgate_catalog::acl::ResourceType;
use lockgate_catalog::namespaces::StoredNamespace;
use lockgate_catalog::topic_config::{self, ConfigDefinition, TopicDefaults};
use lockgate_catalog::{CatalogImage, Topic};
use lockgate_extensions::ConfigRule;
use regex::Regex;

use super::patterns;
use crate::topics::TopicError;

type Configs = BTreeMap<String, String>;

/// A config with this value has no limit, as in Kafka.
const UNLIMITED: i64 = -1;
/// The distance of a value that is not in its rule's `one_of`. All such values are equally wrong.
const MAX_DISTANCE: u64 = u64::MAX;

/// A change is checked more than once. In a namespace with `report_only`, only the final check logs its violations.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum CheckStage {
    Preliminary,
    /// The last check before the change is stored.
    Final,
}

/// A topic's own configs, and the defaults for the others.
#[derive(Clone, Copy)]
struct Effective<'a> {
    own: &'a Configs,
    defaults: &'a TopicDefaults<'a>,
}

impl Effective<'_> {
    fn value_of(self, config: &ConfigDefinition) -> String {
        let value = self.own.get(config.name).map_or_else(|| self.defaults.value_of(config), String::as_str);
        topic_config::normalize(config.kind, value)
    }
}

/// What a topic was before the change that is checked.
#[derive(Clone, Copy)]
enum Before<'a> {
    /// It is checked as a new topic, and has to meet all rules.
    NoTopic,
    /// It had these configs. A value that was wrong in them may stay, or come closer to its rule.
    Configs(Effective<'a>),
}

/// How a value misses its rule.
struct Deviation {
    /// How far a number is outside of its range, or [`MAX_DISTANCE`].
    distance: u64,
    /// The rule in words, such as "at least 5".
    expected: String,
}

pub(crate) struct Rules<'a> {
    namespace: &'a StoredNamespace,
    name_pattern: Option<Regex>,
    /// No rule applies to a topic whose name matches one of these patterns.
    exempt: Vec<Regex>,
}

impl<'a> Rules<'a> {
    /// Compiles the namespace's patterns to match whole names. They were checked before they were stored, so errors are ignored.
    pub(crate) fn new(namespace: &'a StoredNamespace) -> Self {
        let topics = &namespace.spec.topics;
        let name_pattern = topics.name_pattern.as_ref().and_then(|pattern| patterns::compile(pattern).ok());
        let exempt = topics.exempt.iter().filter_map(|pattern| patterns::compile(pattern).ok()).collect();
        Self { namespace, name_pattern, exempt }
    }

    /// Returns all violations of a topic.
    pub(crate) fn of_topic(&self, name: &str, configs: &Configs, defaults: &TopicDefaults<'_>) -> Vec<String> {
        if self.is_exempt(name) {
            return Vec::new();
        }

        let name_to_check = self.name_to_check(name);
        let mut violations = Vec::new();
        if let Some(pattern) = &self.namespace.spec.topics.name_pattern
            && self.name_pattern.as_ref().is_some_and(|regex| !regex.is_match(name_to_check))
        {
            violations.push(format!("topic '{name}': the name does not match {pattern}"));
        }
        violations.extend(self.of_configs(name, Before::NoTopic, Effective { own: configs, defaults }));
        violations
    }

    /// Describes the rules that every new topic violates, unless it has configs of its own.
    pub(super) fn warnings(&self, defaults: &TopicDefaults<'_>) -> Vec<String> {
        let prefix = &self.namespace.spec.prefix;
        let only_defaults = Effective { own: &Configs::new(), defaults };
        let mut warnings = self.of_configs(&format!("{prefix}*"), Before::NoTopic, only_defaults);
        if let Some(pattern) = &self.name_pattern
            && excludes_prefix(pattern, prefix)
        {
            warnings.push(format!("the name pattern matches no name that begins with '{prefix}'; include the prefix"));
        }
        warnings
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
        let before = Effective { own: &topic.configs, defaults };
        let after = Effective { own: configs, defaults };
        let violations = Rules::new(namespace).of_configs(name, Before::Configs(before), after);
        enforce(namespace, violations, CheckStage::Final)
    }

    /// Returns the name that the rules apply to.
    /// In the namespace `shop.`, the dead letter topic `dlq.shop.orders` is checked as `shop.orders`.
    fn name_to_check<'n>(&self, name: &'n str) -> &'n str {
        let StoredNamespace { spec, dead_letter_prefix, .. } = self.namespace;
        match dead_letter_prefix {
            Some(prefix) if name.starts_with(prefix) => {
                // `prefix` is `dlq.shop.` in the example. Strip only the part before the namespace's own prefix.
                let marker_length = prefix.len() - spec.prefix.len();
                &name[marker_length..]
            }
            _ => name,
        }
    }

    fn is_exempt(&self, name: &str) -> bool {
        let name_to_check = self.name_to_check(name);
        self.exempt.iter().any(|regex| regex.is_match(name) || regex.is_match(name_to_check))
    }

    /// Returns the violations of the rules for configs.
    fn of_configs(&self, topic: &str, before: Before<'_>, after: Effective<'_>) -> Vec<String> {
        if self.is_exempt(topic) {
            return Vec::new();
        }

        let mut violations = Vec::new();
        for (name, rule) in &self.namespace.spec.topics.configs {
            let Some(config) = topic_config::find(name) else { continue };
            let value = after.value_of(config);
            let Some(Deviation { distance, expected }) = deviation(rule, &value) else { continue };
            if let Before::Configs(old_configs) = before
                && is_tolerated(rule, &old_configs.value_of(config), &value, distance)
            {
                continue;
            }

            let origin = if after.own.contains_key(name) { "" } else { " by default" };
            violations.push(format!("topic '{topic}': {name} is {value}{origin}, but must be {expected}"));
        }
        violations
    }
}

/// Whether an existing topic may have a value that misses its rule by `new_distance`: it is unchanged, or closer than before.
fn is_tolerated(rule: &ConfigRule, old_value: &str, new_value: &str, new_distance: u64) -> bool {
    if old_value == new_value {
        return true;
    }
    match deviation(rule, old_value) {
        Some(old_deviation) => new_distance < old_deviation.distance,
        // The old value has met the rule.
        None => false,
    }
}

/// Returns `None` if the value complies with the rule.
fn deviation(ConfigRule { min, max, one_of }: &ConfigRule, value: &str) -> Option<Deviation> {
    let is_allowed_value = one_of.is_empty() || one_of.iter().any(|allowed| item_set(allowed) == item_set(value));
    if !is_allowed_value {
        return Some(Deviation { distance: MAX_DISTANCE, expected: format!("one of {:?}", Vec::from_iter(one_of)) });
    }

    let number = match value.parse() {
        Ok(UNLIMITED) => i64::MAX,
        Ok(number) => number,
        // Only numbers have a range.
        Err(_) => return None,
    };
    if let Some(min) = *min
        && number < min
    {
        return Some(Deviation { distance: number.abs_diff(min), expected: format!("at least {min}") });
    }
    if let Some(max) = *max
        && number > max
    {
        return Some(Deviation { distance: number.abs_diff(max), expected: format!("at most {max}") });
    }
    None
}

/// The items of a comma-separated value, for a comparison that ignores order and case.
fn item_set(value: &str) -> BTreeSet<String> {
    topic_config::list_items(value).map(str::to_ascii_lowercase).collect()
}

/// Turns violations into an error. A namespace with `report_only` accepts them, and logs them in the final check.
pub(crate) fn enforce(
    namespace: &StoredNamespace,
    violations: Vec<String>,
    stage: CheckStage,
) -> Result<(), TopicError> {
    if violations.is_empty() {
        return Ok(());
    }

    let prefix = &namespace.spec.prefix;
    let violation = violations.join("; ");
    if !namespace.spec.report_only {
        return Err(TopicError::Protected(format!("{violation} (rule of namespace '{prefix}')")));
    }
    if stage == CheckStage::Final {
        tracing::warn!(namespace = prefix, violation, "namespace rule violated");
    }
    Ok(())
}

/// Refuses defaults of the cluster that would take a topic further from its rules.
pub(crate) fn check_new_defaults(
    image: &CatalogImage,
    old_defaults: &TopicDefaults<'_>,
    new_defaults: &TopicDefaults<'_>,
) -> Result<(), TopicError> {
    for namespace in image.namespaces.iter().filter(|namespace| !namespace.spec.topics.configs.is_empty()) {
        let rules = Rules::new(namespace);
        for topic in namespace.topics(image) {
            let before = Effective { own: &topic.configs, defaults: old_defaults };
            let after = Effective { own: &topic.configs, defaults: new_defaults };
            let violations = rules.of_configs(topic.name.as_str(), Before::Configs(before), after);
            // One topic is enough to refuse the change, or to report it.
            if !violations.is_empty() {
                enforce(namespace, violations, CheckStage::Final)?;
                break;
            }
        }
    }
    Ok(())
}
