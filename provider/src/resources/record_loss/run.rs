//! Refuses the losses of protected topics, in whichever order the topic and the change are planned.

use std::collections::{BTreeMap, BTreeSet};

use lockgate_client::admin::{
    Alteration, CombinedChanges, ConfigResource, LossToConfirm, is_cleanup_config, losses_to_confirm, topic_key,
};
use lockgate_tfplugin::Diagnostic;

use super::{Losses, ORDER_ADVICE, confirmation_line};
use crate::resources::config_field::ConfigField;

const PROTECTED_TOPIC_SUMMARY: &str = "The topic is protected from losing records";

/// The changes and protected topics that the resources of this run, which is one plan or apply, have registered so far.
#[derive(Default)]
pub(super) struct Run {
    planned_cleanup_changes: CombinedChanges,
    /// The planned defaults whose effect on the topics is not known.
    pub(super) unchecked_defaults: UncheckedDefaults,
    pub(super) protected_topics: BTreeMap<String, Protection>,
    /// What the planned changes delete.
    losses_by_topic: BTreeMap<String, LossToConfirm>,
    /// The topics and defaults that this run has already changed or created.
    pub(super) applied_resources: BTreeSet<ConfigResource>,
}

/// What the plan of a topic with deletion protection says about its records.
pub(crate) struct Protection {
    pub(crate) confirmed_values: BTreeMap<String, String>,
    /// The keys that the topic sets itself, so that the defaults do not apply.
    pub(crate) own_keys: BTreeSet<String>,
    /// Whether the plan creates the topic, which then has no records.
    pub(crate) is_new: bool,
}

/// Planned defaults that could not be compared with the topics, because a value is unknown or the cluster did not answer.
/// Only the plan can refuse them, because Terraform does not show unchanged topics to the provider during the apply.
#[derive(Default)]
pub(super) struct UncheckedDefaults {
    is_whole_config_unknown: bool,
    topic_keys: BTreeSet<String>,
}

impl Run {
    /// Adds a planned alteration. Returns the earlier ones that may change its effect.
    pub(super) fn register(&mut self, alteration: &Alteration) -> CombinedChanges {
        // A topic is affected only by the defaults, not by other topics.
        if let ConfigResource::Topic(name) = &alteration.resource {
            self.planned_cleanup_changes.topics.insert(name.clone(), alteration.changes.clone());
            return CombinedChanges {
                defaults: self.planned_cleanup_changes.defaults.clone(),
                topics: BTreeMap::new(),
            };
        }

        // The alteration changes the defaults. The first change of a key takes precedence, so the new changes go in front.
        let earlier_changes = self.planned_cleanup_changes.clone();
        self.planned_cleanup_changes.defaults = [alteration.changes.as_slice(), &earlier_changes.defaults].concat();
        earlier_changes
    }

    /// Remembers the losses. They are errors for protected topics, including topics that are planned later.
    pub(super) fn register_losses(&mut self, alteration: &Alteration, losses: &Losses) {
        for loss in losses_to_confirm(alteration, losses) {
            self.losses_by_topic.insert(loss.topic.clone(), loss);
        }
        if losses.is_err() && matches!(alteration.resource, ConfigResource::Broker(_)) {
            self.unchecked_defaults.add_changes(alteration);
        }
    }

    /// Whether an alteration with these own losses may delete records without another change of this run.
    pub(super) fn may_lose_alone(&self, own_losses: &Losses) -> bool {
        match own_losses {
            Ok(losses) => losses.iter().any(|loss| !self.was_combined(&loss.topic)),
            // The losses could not be read, so they cannot be ruled out.
            Err(_) => true,
        }
    }

    /// Whether this run has already changed the defaults or the topic. A loss that the cluster now reports for the topic
    /// includes the effect of that change, so it counts as a combined loss, of which the plan has warned.
    pub(super) fn was_combined(&self, topic: &str) -> bool {
        self.applied_resources.contains(&ConfigResource::ALL_BROKERS)
            || self.applied_resources.contains(&ConfigResource::Topic(topic.to_owned()))
    }

    /// The first error among the topics that a change of `resource` concerns. A change of the defaults concerns all topics.
    pub(super) fn protection_error(&self, resource: &ConfigResource) -> Option<Diagnostic> {
        match resource {
            ConfigResource::Topic(topic) => self.protection_error_of(topic),
            ConfigResource::Broker(_) | ConfigResource::Group(_) => {
                self.protected_topics.keys().find_map(|topic| self.protection_error_of(topic))
            }
        }
    }

    /// The error if the topic is protected, and has an unconfirmed loss or follows a default that could not be checked.
    pub(super) fn protection_error_of(&self, name: &str) -> Option<Diagnostic> {
        let protection = self.protected_topics.get(name)?;
        if let Some(loss) = self.losses_by_topic.get(name)
            && let Some(error) = self.unconfirmed_loss_error(loss)
        {
            return Some(error);
        }

        if !self.unchecked_defaults.concern(protection) {
            return None;
        }
        let detail = format!(
            "Topic {name} follows a default for retention or cleanup whose effect is known only after apply. Change \
             lockgate_cluster_config in a later apply, when its values are known and the cluster answers, or give the topic a \
             value of its own."
        );
        Some(Diagnostic::error(PROTECTED_TOPIC_SUMMARY, detail))
    }

    /// The error if the topic of the loss is protected, and does not confirm it.
    pub(super) fn unconfirmed_loss_error(&self, loss: &LossToConfirm) -> Option<Diagnostic> {
        let LossToConfirm { topic, description, values } = loss;
        if loss.is_confirmed_by(&self.protected_topics.get(topic)?.confirmed_values) {
            return None;
        }

        let detail = format!(
            "{description} If you want that, add this to the lockgate_topic of {topic}, which stays protected:\n\n  \
             {}\n\nA value that is removed from config gives way to the cluster's default. \
             {ORDER_ADVICE}",
            confirmation_line(values)
        );
        Some(Diagnostic::error(PROTECTED_TOPIC_SUMMARY, detail))
    }
}

impl UncheckedDefaults {
    pub(super) fn add_unknown(&mut self, config: &ConfigField) {
        if config.is_unknown() {
            self.is_whole_config_unknown = true;
        }
        for (key, value) in config.known().into_iter().flatten() {
            if value.is_unknown() && is_cleanup_config(key) {
                self.topic_keys.insert(topic_key(key).to_owned());
            }
        }
    }

    pub(super) fn add_changes(&mut self, cleanup_alteration: &Alteration) {
        for (key, _) in &cleanup_alteration.changes {
            self.topic_keys.insert(topic_key(key).to_owned());
        }
    }

    /// Whether the topic may have records, and follows one of these defaults.
    fn concern(&self, topic: &Protection) -> bool {
        !topic.is_new && (self.is_whole_config_unknown || !self.topic_keys.is_subset(&topic.own_keys))
    }
}
