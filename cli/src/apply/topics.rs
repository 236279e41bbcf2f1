//! Makes the cluster's topics match a list.
//!
//! The differences between the list and the cluster are collected in a [`Plan`], which is sent twice: first only to be
//! validated, so that an invalid change is found before the first change is made, and then to be applied.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use lockgate_client::Admin;
use lockgate_client::admin::{
    AlterMode, Alteration, CombinedChanges, ConfigChange, ConfigEntry, ConfigResource, ConfigSource, Counting,
    LossToConfirm, NewPartitions, NewTopic, confirmation_key_problem, loss_warnings, losses_to_confirm,
};
use serde::Deserialize;

use super::{ApplyArgs, ListEntry, ObjectState, Report, State, TopicState, unlisted_topics};
use crate::failure::{CliError, CliResult, ItemErrors};
use crate::output::warn;

/// The response has some megabytes.
const TOPICS_PER_CONFIG_REQUEST: usize = 1_000;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Entry {
    name: String,
    partitions: Option<i32>,
    replication_factor: Option<i16>,
    /// `None` resets a config.
    config: BTreeMap<String, Option<String>>,
    /// Also resets the topic's configs that `config` does not name.
    #[serde(default)]
    reset_unlisted: bool,
    state: State,
    /// Forbids deleting the topic, and changing its configs so that it loses records.
    deletion_protection: bool,
    /// The values of configs with which the topic may lose records although it is protected.
    #[serde(default)]
    confirm_record_loss: BTreeMap<String, String>,
}

impl ListEntry for Entry {
    fn is_present_under(&self, prefix: &str) -> bool {
        self.state == State::Present && self.name.starts_with(prefix)
    }
}

/// A topic as the cluster has it now.
pub(super) struct ExistingTopic {
    partitions: i32,
    replication_factor: usize,
    /// The configs that are set on the topic itself.
    pub(super) configs: Vec<ConfigEntry>,
}

/// The changes that make the cluster match the list.
#[derive(Default)]
struct Plan {
    to_create: Vec<NewTopic>,
    to_grow: Vec<NewPartitions>,
    to_alter: Vec<Alteration>,
    to_delete: Vec<String>,
    /// A message for each change that is not allowed. If there is one, nothing is sent.
    refusals: Vec<String>,
    report: Report,
}

#[derive(Default)]
struct ConfigDiff {
    changes: Vec<(String, ConfigChange)>,
    old_values: BTreeMap<String, Option<String>>,
    new_values: BTreeMap<String, Option<String>>,
}

#[derive(PartialEq)]
enum Pass {
    Validate,
    Apply,
}

pub(super) async fn apply(list: Vec<Entry>, admin: &Admin, args: &ApplyArgs) -> CliResult<Report> {
    let names = unique_names(&list)?;
    let existing_topics = describe(admin, &Vec::from_iter(names.iter().copied())).await?;

    let mut plan = Plan::default();
    for entry in &list {
        plan.add_entry(entry, existing_topics.get(&entry.name));
    }
    plan.check_effects(admin, &list).await;
    if !plan.refusals.is_empty() {
        return Err(CliError::Items(plan.refusals));
    }

    if let Some(prefix) = &args.remove_unlisted {
        warn_about_names_without_prefix(&list, prefix);
        let deletable_topics = unlisted_topics::find(admin, prefix, &names, &mut plan.report).await?;
        plan.to_delete.extend(deletable_topics);
    }
    plan.report.before.extend(plan.to_delete.iter().map(|name| (name.clone(), ObjectState::Present)));

    if !plan.to_delete.is_empty() {
        warn(admin.deletion_warnings(&plan.to_delete).await);
    }
    if !plan.to_create.is_empty() {
        warn_about_creation(admin, &plan.to_create).await;
    }

    plan.send(admin, Pass::Validate).await?;
    if !args.dry_run {
        plan.send(admin, Pass::Apply).await?;
    }
    Ok(plan.report)
}

fn unique_names(list: &[Entry]) -> CliResult<BTreeSet<&str>> {
    let mut names = BTreeSet::new();
    for entry in list {
        let is_new = names.insert(entry.name.as_str());
        if !is_new {
            return Err(CliError::Usage(format!("topic {} is listed twice", entry.name)));
        }
    }
    Ok(names)
}

/// The prefix of `--remove-unlisted` is not added to the listed names. With the prefix `shop.`, listing `orders` does not
/// keep `shop.orders` from being deleted, which the user may not expect.
fn warn_about_names_without_prefix(list: &[Entry], prefix: &str) {
    for entry in list.iter().filter(|entry| entry.state == State::Present && !entry.name.starts_with(prefix)) {
        warn(vec![format!("Topic {0} lacks the prefix, so it does not stand for {prefix}{0}.", entry.name)]);
    }
}

fn warn_if_some(warning: Option<String>) {
    warn(Vec::from_iter(warning));
}

async fn warn_about_creation(admin: &Admin, new_topics: &[NewTopic]) {
    warn_if_some(admin.creation_warning(new_topics).await);

    // An error is ignored, because only Lockgate lists deleted topics, and only for administrators.
    let Ok(deleted_topics) = admin.list_deleted_topics().await else { return };
    for deleted_topic in deleted_topics {
        let name = deleted_topic.name;
        if new_topics.iter().any(|topic| topic.name == name) {
            warn(vec![format!(
                "The new topic is empty. The deleted one can be restored: lockgate topic restore {name}"
            )]);
        }
    }
}

/// Topics that do not exist are left out.
pub(super) async fn describe(admin: &Admin, names: &[&str]) -> CliResult<BTreeMap<String, ExistingTopic>> {
    let mut descriptions = admin.describe_topics(names).await?;
    descriptions.retain(|_, description| match description {
        Ok(_) => true,
        Err(error) => !error.is_not_found(),
    });
    let topics = ItemErrors::all(descriptions)?;

    let resources: Vec<_> = topics.keys().cloned().map(ConfigResource::Topic).collect();
    let mut all_configs = BTreeMap::new();
    for batch in resources.chunks(TOPICS_PER_CONFIG_REQUEST) {
        let results = admin.describe_config_values(batch).await?;
        for (resource, mut configs) in ItemErrors::all(results.into_iter().collect())? {
            configs.retain(|config| config.source == ConfigSource::Topic);
            configs.shrink_to_fit();
            all_configs.insert(resource, configs);
        }
    }

    let mut existing = BTreeMap::new();
    for (name, topic) in topics {
        let replication_factor = topic.replication_factor();
        let configs = all_configs.remove(&ConfigResource::Topic(topic.name)).unwrap_or_default();
        existing.insert(name, ExistingTopic { partitions: topic.partitions.len() as i32, replication_factor, configs });
    }
    Ok(existing)
}

fn warn_about_replication_factor(entry: &Entry, topic: &ExistingTopic) {
    let name = &entry.name;
    if let Some(wanted) = entry.replication_factor
        && usize::try_from(wanted).is_ok_and(|wanted| wanted != topic.replication_factor)
    {
        let present = topic.replication_factor;
        warn(vec![format!(
            "Topic {name} keeps its replication factor of {present}: {wanted} applies only to new topics of Kafka."
        )]);
    }
}

/// `None` resets a config.
fn wanted_configs(entry: &Entry, topic: &ExistingTopic) -> BTreeMap<String, Option<String>> {
    let mut wanted_configs = entry.config.clone();
    if entry.reset_unlisted {
        for config in topic.configs.iter().filter(|config| !config.read_only) {
            wanted_configs.entry(config.name.clone()).or_insert(None);
        }
    }
    wanted_configs
}

fn diff_configs(entry: &Entry, topic: &ExistingTopic) -> ConfigDiff {
    let mut diff = ConfigDiff::default();
    for (key, wanted_value) in wanted_configs(entry, topic) {
        let current_config = topic.configs.iter().find(|config| config.name == key);
        let is_as_wanted = match &wanted_value {
            Some(value) => current_config.is_some_and(|config| config.has_value(value)),
            None => current_config.is_none(),
        };
        if is_as_wanted {
            continue;
        }

        let change = match &wanted_value {
            Some(value) => ConfigChange::Set(value.clone()),
            None => ConfigChange::Delete,
        };
        diff.changes.push((key.clone(), change));
        diff.old_values.insert(key.clone(), current_config.and_then(|config| config.value.clone()));
        diff.new_values.insert(key, wanted_value);
    }
    diff
}

fn unconfirmed_loss_refusal(loss: &LossToConfirm) -> String {
    let LossToConfirm { topic, description, values } = loss;
    let values: Vec<_> = values.iter().map(|(name, value)| format!("{name}: {value:?}")).collect();
    format!(
        "Topic {topic} is protected from losing records. {description} If you want that, add to the topic: \
         confirm_record_loss: {{{}}}",
        values.join(", ")
    )
}

impl Plan {
    fn add_entry(&mut self, entry: &Entry, existing: Option<&ExistingTopic>) {
        for problem in entry.confirm_record_loss.keys().filter_map(|key| confirmation_key_problem(key)) {
            self.refusals.push(format!("Topic {}: {problem}", entry.name));
        }

        match (entry.state, existing) {
            (State::Present, None) => self.create(entry),
            (State::Present, Some(topic)) => self.alter(entry, topic),
            (State::Absent, None) => {}
            (State::Absent, Some(_)) if entry.deletion_protection => self.refusals.push(format!(
                "Topic {} is protected from deletion. To delete it, set deletion_protection to false.",
                entry.name
            )),
            (State::Absent, Some(_)) => self.to_delete.push(entry.name.clone()),
        }
    }

    fn create(&mut self, entry: &Entry) {
        let Entry { name, partitions, replication_factor, config, .. } = entry;
        // A new topic has nothing to reset, so configs without a value are left out.
        let configs = config.iter().filter_map(|(key, value)| Some((key.clone(), value.clone()?))).collect();
        self.to_create.push(NewTopic {
            name: name.clone(),
            partitions: *partitions,
            replication_factor: *replication_factor,
            configs,
        });

        let mut set_configs = config.clone();
        set_configs.retain(|_, value| value.is_some());
        let state = TopicState { config: Some(set_configs), partitions: *partitions };
        self.report.after.insert(name.clone(), ObjectState::Topic(state));
    }

    fn alter(&mut self, entry: &Entry, topic: &ExistingTopic) {
        let name = &entry.name;
        warn_about_replication_factor(entry, topic);

        let ConfigDiff { changes, old_values, new_values } = diff_configs(entry, topic);
        let wanted_partitions = entry.partitions.unwrap_or(topic.partitions);
        let alters_configs = !changes.is_empty();
        let alters_partitions = wanted_partitions != topic.partitions;
        if !alters_configs && !alters_partitions {
            return;
        }

        let before = TopicState { config: alters_configs.then_some(old_values), partitions: Some(topic.partitions) };
        let after = TopicState { config: alters_configs.then_some(new_values), partitions: Some(wanted_partitions) };
        self.report.before.insert(name.clone(), ObjectState::Topic(before));
        self.report.after.insert(name.clone(), ObjectState::Topic(after));

        if wanted_partitions > topic.partitions {
            self.to_grow.push(NewPartitions { topic: name.clone(), total: wanted_partitions });
        } else if alters_partitions {
            let current = topic.partitions;
            self.refusals.push(format!(
                "Topic {name} has {current} partitions, which cannot be reduced to {wanted_partitions}."
            ));
        }
        if alters_configs {
            self.to_alter.push(Alteration { resource: ConfigResource::Topic(name.clone()), changes });
        }
    }

    /// Warns about the effects of the planned changes on existing topics, and refuses a loss of protected records.
    async fn check_effects(&mut self, admin: &Admin, list: &[Entry]) {
        let mut changes = CombinedChanges::default();
        for alteration in &self.to_alter {
            if let ConfigResource::Topic(name) = &alteration.resource {
                changes.topics.insert(name.clone(), alteration.changes.clone());
            }
        }

        // With more partitions, new records of a key may go to another partition than its old ones.
        let mut grown_topics = BTreeMap::new();
        for NewPartitions { topic, .. } in &self.to_grow {
            grown_topics.insert(topic.clone(), changes.topics.get(topic).cloned().unwrap_or_default());
        }
        warn(admin.moved_keys_warnings(&grown_topics).await);

        let losses_by_topic = admin.losses_by_topic(&changes, Counting::Count).await;
        for entry in list {
            let Some(losses) = losses_by_topic.get(&entry.name) else { continue };
            let resource = ConfigResource::Topic(entry.name.clone());
            let alteration = Alteration { resource, changes: changes.topics[&entry.name].clone() };
            for loss in losses_to_confirm(&alteration, losses) {
                if entry.deletion_protection && !loss.is_confirmed_by(&entry.confirm_record_loss) {
                    self.refusals.push(unconfirmed_loss_refusal(&loss));
                }
            }
            warn(loss_warnings(losses));
        }

        let mut dead_letter_checks = Vec::new();
        for alteration in &self.to_alter {
            dead_letter_checks.push(admin.alteration_warnings(alteration));
        }
        warn(join_all(dead_letter_checks).await.concat());

        let all_changes = Vec::from_iter(changes.topics.into_values().flatten());
        warn_if_some(admin.tiered_storage_warning(&all_changes).await);
    }

    /// Sends the changes, and stops at the first request that fails. Changes that can lose records come last.
    async fn send(&self, admin: &Admin, pass: Pass) -> CliResult {
        let mode = AlterMode::from_dry_run(pass == Pass::Validate);
        if !self.to_create.is_empty() {
            ItemErrors::all(admin.create_topics(&self.to_create, mode).await?)?;
        }
        if !self.to_grow.is_empty() {
            ItemErrors::all(admin.create_partitions(&self.to_grow, mode).await?)?;
        }
        if !self.to_alter.is_empty() {
            let results = admin.alter_configs(&self.to_alter, mode).await?;
            ItemErrors::all(results.into_iter().collect())?;
        }

        if !self.to_delete.is_empty() {
            let names = Vec::from_iter(self.to_delete.iter().map(String::as_str));
            match pass {
                Pass::Validate => check_right_to_delete(admin, &names).await?,
                Pass::Apply => {
                    ItemErrors::all(admin.delete_topics(&names).await?)?;
                }
            }
        }
        Ok(())
    }
}

/// DeleteTopics has no way to only validate, so this checks the caller's rights instead.
async fn check_right_to_delete(admin: &Admin, topics: &[&str]) -> CliResult {
    let refused_topics = admin.undeletable_topics(topics).await?;
    if !refused_topics.is_empty() {
        return Err(CliError::Text(format!("The right Delete is missing for: {}", refused_topics.join(", "))));
    }
    Ok(())
}
