//! Makes the cluster's topics match a list. The cluster validates all changes before the first one is made.

use std::collections::{BTreeMap, BTreeSet};

use lockgate_client::Admin;
use lockgate_client::admin::{
    Alteration, ConfigChange, ConfigEntry, ConfigResource, ConfigSource, NewPartitions, NewTopic, loss_warnings,
    reset_loses_records,
};
use serde::Deserialize;

use super::{ApplyArgs, ListEntry, ObjectState, Report, State, TopicState, unlisted_topics};
use crate::config::warn;
use crate::failure::{CliError, CliResult, ItemErrors};

/// Topics per DescribeConfigs request.
const BATCH_SIZE: usize = 200;

#[derive(Deserialize)]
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
    deletion_protection: bool,
}

impl ListEntry for Entry {
    fn is_present_under(&self, prefix: &str) -> bool {
        self.state == State::Present && self.name.starts_with(prefix)
    }
}

pub(super) struct Existing {
    partitions: i32,
    replication_factor: usize,
    /// The configs that are set on the topic itself.
    pub(super) configs: Vec<ConfigEntry>,
}

#[derive(Default)]
struct Plan {
    created: Vec<NewTopic>,
    grown: Vec<NewPartitions>,
    altered: Vec<Alteration>,
    deleted: Vec<String>,
    refusals: Vec<String>,
    report: Report,
}

/// What the cluster is to do with a plan.
#[derive(PartialEq)]
enum Pass {
    Validate,
    Apply,
}

pub(super) async fn apply(list: Vec<Entry>, admin: &Admin, args: &ApplyArgs) -> CliResult<Report> {
    let mut names = BTreeSet::new();
    for entry in &list {
        let is_new = names.insert(entry.name.as_str());
        if !is_new {
            return Err(CliError::Usage(format!("topic {} is listed twice", entry.name)));
        }
    }

    let existing = describe(admin, &Vec::from_iter(names.iter().copied())).await?;
    let mut plan = Plan::default();
    for entry in &list {
        match (entry.state, existing.get(&entry.name)) {
            (State::Present, None) => plan.create(entry),
            (State::Present, Some(topic)) => plan.alter(admin, entry, topic).await,
            (State::Absent, None) => {}
            (State::Absent, Some(_)) if entry.deletion_protection => plan.refusals.push(format!(
                "Topic {} is protected from deletion. To delete it, set deletion_protection to false.",
                entry.name
            )),
            (State::Absent, Some(_)) => plan.deleted.push(entry.name.clone()),
        }
    }
    if !plan.refusals.is_empty() {
        return Err(CliError::Items(plan.refusals));
    }

    if let Some(prefix) = &args.remove_unlisted {
        for entry in list.iter().filter(|entry| entry.state == State::Present && !entry.name.starts_with(prefix)) {
            warn(vec![format!("Topic {0} lacks the prefix, so it does not stand for {prefix}{0}.", entry.name)]);
        }
        plan.deleted.extend(unlisted_topics::find(admin, prefix, &names, &mut plan.report).await?);
    }
    plan.report.before.extend(plan.deleted.iter().map(|name| (name.clone(), ObjectState::Present)));

    if !plan.deleted.is_empty() {
        warn(admin.deletion_warnings(&plan.deleted).await);
    }
    if !plan.created.is_empty() {
        warn_about_creation(admin, &plan.created).await;
    }

    plan.send(admin, Pass::Validate).await?;
    if !args.dry_run {
        plan.send(admin, Pass::Apply).await?;
    }
    Ok(plan.report)
}

async fn warn_about_creation(admin: &Admin, created: &[NewTopic]) {
    warn(Vec::from_iter(admin.creation_warning(created).await));

    // Only Lockgate has this list, and only for administrators.
    let Ok(deleted_topics) = admin.list_deleted_topics().await else { return };
    for deleted in deleted_topics {
        let name = deleted.name;
        if created.iter().any(|new| new.name == name) {
            warn(vec![format!(
                "The new topic is empty. The deleted one can be restored: lockgate topic restore {name}"
            )]);
        }
    }
}

/// Describes the topics with their own configs. Topics that do not exist are left out.
pub(super) async fn describe(admin: &Admin, names: &[&str]) -> CliResult<BTreeMap<String, Existing>> {
    let mut described = admin.describe_topics(names).await?;
    described.retain(|_, topic| !topic.as_ref().is_err_and(|error| error.is_not_found()));
    let topics = ItemErrors::all(described)?;

    let resources: Vec<_> = topics.keys().cloned().map(ConfigResource::Topic).collect();
    let mut all_configs = BTreeMap::new();
    for resources in resources.chunks(BATCH_SIZE) {
        let results = admin.describe_config_values(resources).await?;
        all_configs.extend(ItemErrors::all(results.into_iter().collect())?);
    }

    let mut existing = BTreeMap::new();
    for (name, topic) in topics {
        let replication_factor = topic.replication_factor();
        let mut configs = all_configs.remove(&ConfigResource::Topic(topic.name)).unwrap_or_default();
        configs.retain(|config| config.source == ConfigSource::Topic);
        existing.insert(name, Existing { partitions: topic.partitions.len() as i32, replication_factor, configs });
    }
    Ok(existing)
}

impl Plan {
    fn create(&mut self, Entry { name, partitions, replication_factor, config, .. }: &Entry) {
        let configs = config.iter().filter_map(|(key, value)| Some((key.clone(), value.clone()?))).collect();
        let new =
            NewTopic { name: name.clone(), partitions: *partitions, replication_factor: *replication_factor, configs };
        self.created.push(new);

        let mut set_configs = config.clone();
        set_configs.retain(|_, value| value.is_some());
        let state = TopicState { config: Some(set_configs), partitions: *partitions };
        self.report.after.insert(name.clone(), ObjectState::Topic(state));
    }

    async fn alter(&mut self, admin: &Admin, entry: &Entry, topic: &Existing) {
        let name = &entry.name;
        if let Some(wanted) = entry.replication_factor
            && usize::try_from(wanted).is_ok_and(|wanted| wanted != topic.replication_factor)
        {
            let present = topic.replication_factor;
            warn(vec![format!(
                "Topic {name} keeps its replication factor of {present}: {wanted} applies only to new topics of Kafka."
            )]);
        }

        let mut wanted_configs = entry.config.clone();
        if entry.reset_unlisted {
            for config in topic.configs.iter().filter(|config| !config.read_only) {
                wanted_configs.entry(config.name.clone()).or_insert(None);
            }
        }

        let total = entry.partitions.unwrap_or(topic.partitions);
        let mut before = TopicState { config: None, partitions: Some(topic.partitions) };
        let mut after = TopicState { config: None, partitions: Some(total) };
        let mut changes = Vec::new();
        for (key, value) in &wanted_configs {
            let old = topic.configs.iter().find(|config| config.name == *key);
            let change = match (old, value) {
                (None, None) => continue,
                (Some(old), Some(value)) if old.has_value(value) => continue,
                (Some(_), None) => ConfigChange::Delete,
                (_, Some(value)) => ConfigChange::Set(value.clone()),
            };
            changes.push((key.clone(), change));
            before.config.get_or_insert_default().insert(key.clone(), old.and_then(|old| old.value.clone()));
            after.config.get_or_insert_default().insert(key.clone(), value.clone());
        }

        if before == after {
            return;
        }
        self.report.before.insert(name.clone(), ObjectState::Topic(before));
        self.report.after.insert(name.clone(), ObjectState::Topic(after));

        if total < topic.partitions {
            self.refusals
                .push(format!("Topic {name} has {} partitions, which cannot be reduced to {total}.", topic.partitions));
        }
        if total > topic.partitions {
            warn(Vec::from_iter(admin.moved_keys_warning(name, &changes).await));
            self.grown.push(NewPartitions { topic: name.clone(), total });
        }
        if !changes.is_empty() {
            self.alter_configs(admin, entry, changes).await;
        }
    }

    async fn alter_configs(&mut self, admin: &Admin, entry: &Entry, changes: Vec<(String, ConfigChange)>) {
        let name = &entry.name;
        let alteration = Alteration { resource: ConfigResource::Topic(name.clone()), changes };
        let losses = admin.record_losses(&alteration).await;
        if entry.deletion_protection && reset_loses_records(&alteration, &losses) {
            self.refusals.push(format!(
                "Topic {name} is protected from losing records. Keep the value, or write the new one out."
            ));
        }

        warn(loss_warnings(&losses));
        warn(admin.alteration_warnings(&alteration).await);
        warn(Vec::from_iter(admin.tiered_storage_warning(&alteration.changes).await));
        self.altered.push(alteration);
    }

    /// Sends the changes, and stops at the first request that fails. Changes that can lose records come last.
    async fn send(&self, admin: &Admin, pass: Pass) -> CliResult {
        let validate_only = pass == Pass::Validate;
        if !self.created.is_empty() {
            ItemErrors::all(admin.create_topics(&self.created, validate_only).await?)?;
        }
        if !self.grown.is_empty() {
            ItemErrors::all(admin.create_partitions(&self.grown, validate_only).await?)?;
        }
        if !self.altered.is_empty() {
            ItemErrors::all(admin.alter_configs(&self.altered, validate_only).await?.into_iter().collect())?;
        }

        let deleted = Vec::from_iter(self.deleted.iter().map(String::as_str));
        if deleted.is_empty() {
            return Ok(());
        }
        if pass == Pass::Apply {
            return ItemErrors::all(admin.delete_topics(&deleted).await?).map(drop);
        }

        // DeleteTopics has no way to only validate, so check the caller's rights instead.
        let refused = admin.undeletable_topics(&deleted).await?;
        if !refused.is_empty() {
            return Err(CliError::Text(format!("The right Delete is missing for: {}", refused.join(", "))));
        }
        Ok(())
    }
}
