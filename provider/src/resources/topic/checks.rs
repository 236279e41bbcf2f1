//! The checks of a planned topic that need no request to the cluster, and their errors.

use lockgate_extensions::DeletedTopicStatus;
use lockgate_tfplugin::{AttributePath, Diagnostic, Diagnostics, PrivateState, ResourcePlan};

use super::model::{BROKER_DEFAULT_REPLICATION_FACTOR, TopicModel};
use super::state::REPORTED_REPLICATION_FACTOR_KEY;

/// Kafka's limit: the name and a partition number become the name of a folder.
const MAX_NAME_LENGTH: usize = 249;

/// The errors for replacing a protected topic, and for reducing the number of partitions.
pub(super) fn update_errors(plan: &ResourcePlan<TopicModel>) -> Diagnostics {
    let Some(prior) = &plan.prior else { return Diagnostics::new() };
    if !plan.requires_replace.is_empty() {
        let error = deletion_protection_error(prior, "replace it, which a new name requires");
        return error.map(|error| error.at(AttributePath::root("name"))).into();
    }

    if let Some(prior_count) = prior.partitions.as_i64()
        && let Some(planned_count) = plan.state.partitions.as_i64()
        && planned_count < prior_count
    {
        return fewer_partitions_error(prior.name.text(), prior_count, planned_count).into();
    }
    Diagnostics::new()
}

/// The error for a changed replication factor. Callers ignore it on Lockgate, which has no replicas to move.
pub(super) fn replication_error(
    prior: &TopicModel,
    planned: &TopicModel,
    private: &PrivateState,
) -> Option<Diagnostic> {
    let name = prior.name.text();
    let old_factor = match prior.replication_factor.as_i64()? {
        // The state says only "the broker's default", so the actual factor comes from the private state.
        BROKER_DEFAULT_REPLICATION_FACTOR => private.get(REPORTED_REPLICATION_FACTOR_KEY)?.parse().ok()?,
        factor => factor,
    };
    let new_factor = planned.replication_factor.as_i64()?;
    if new_factor == old_factor || new_factor == BROKER_DEFAULT_REPLICATION_FACTOR {
        return None;
    }

    let detail = format!(
        "Topic {name:?} has replication factor {old_factor}, and a change to {new_factor} would have to move its replicas, \
         which the provider does not do. Keep {old_factor}; or reassign the partitions with Kafka's tools first, and then \
         set {new_factor}."
    );
    let error = Diagnostic::error("The replication factor cannot be changed in place", detail);
    Some(error.at(AttributePath::root("replication_factor")))
}

pub(super) fn fewer_partitions_error(name: &str, old_count: i64, new_count: i64) -> Diagnostic {
    let detail = format!(
        "Topic {name:?} has {old_count} partitions, which cannot be reduced to {new_count}. Kafka cannot remove partitions, \
         because their records would be lost. Keep at least {old_count}, or create a new topic with {new_count} partitions \
         and copy the records."
    );
    Diagnostic::error("The number of partitions cannot be reduced", detail).at(AttributePath::root("partitions"))
}

/// The error for an action that deletes a protected topic. A state without the attribute is protected, too.
pub(super) fn deletion_protection_error(prior: &TopicModel, action: &str) -> Option<Diagnostic> {
    if prior.deletion_protection.known() == Some(&false) {
        return None;
    }

    let detail = format!(
        "Topic {:?} has deletion_protection on, so nothing may {action}: its records would be lost. If only its address \
         in the configuration has changed, add a moved block. To keep the topic and only stop managing it, use a removed \
         block with lifecycle {{ destroy = false }}. If you want to lose the records, set deletion_protection = false, \
         apply, and then remove it.",
        prior.name.text()
    );
    Some(Diagnostic::error("The topic is protected from deletion", detail))
}

/// The error when one resource gives a topic up and another one has or creates it. Terraform may apply them in any order, so
/// the records could be lost.
pub(super) fn two_resources_error(name: &str) -> Diagnostic {
    let detail = format!(
        "One resource of the configuration would delete the topic {name:?} with its records, and another one has the \
         same topic. If it is the same topic at another address, move it to keep its records: moved {{ from = \
         lockgate_topic.OLD, to = lockgate_topic.NEW }}, or terraform state mv. With for_each instead of count, \
         addresses do not depend on the order of a list. To only stop managing it at the old address, use a removed \
         block with lifecycle {{ destroy = false }}. To lose the records, remove the old resource, apply, and then add \
         the new one."
    );
    Diagnostic::error("The topic belongs to two resources", detail).at(AttributePath::root("name"))
}

pub(super) fn existing_topic_error(name: &str) -> Diagnostic {
    let detail = format!(
        "Topic {name:?} already exists. To manage it here, import it (terraform import ADDRESS {name}), or set \
         adopt_existing = true. Otherwise choose another name."
    );
    Diagnostic::error("The topic already exists", detail).at(AttributePath::root("name"))
}

pub(super) fn restorable_warning(deleted_topic: &DeletedTopicStatus) -> Diagnostic {
    let DeletedTopicStatus { name, deleted_by, .. } = deleted_topic;
    let detail = format!(
        "This plan creates an empty topic. {deleted_by} has deleted one of the same name, whose records the cluster still has. \
         To get them back, run `lockgate topic restore {name}` instead, and import the topic if it is not in the state."
    );
    Diagnostic::warning(format!("The deleted topic {name:?} can be restored"), detail)
}

/// Explains why a topic name is invalid by Kafka's rules, if it is.
pub(super) fn name_problem(name: &str) -> Option<String> {
    let invalid_character = name.chars().find(|c| !(c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-')));
    if name.is_empty() {
        Some("A topic name must not be empty.".to_owned())
    } else if name == "." || name == ".." {
        Some(format!("{name:?} is not a valid topic name."))
    } else if name.len() > MAX_NAME_LENGTH {
        Some(format!("A topic name has at most {MAX_NAME_LENGTH} characters, and this one has {}.", name.len()))
    } else {
        invalid_character
            .map(|c| format!("{name:?} contains {c:?}. A topic name has only letters, digits, '.', '_' and '-'."))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn protected_topic(partitions: i64) -> TopicModel {
        TopicModel {
            name: "orders".into(),
            partitions: partitions.into(),
            replication_factor: 1.into(),
            deletion_protection: true.into(),
            ..TopicModel::default()
        }
    }

    fn update(prior: TopicModel, state: TopicModel) -> ResourcePlan<TopicModel> {
        ResourcePlan { prior: Some(prior), config: state.clone(), state, requires_replace: Vec::new() }
    }

    fn replacement(prior: TopicModel, state: TopicModel) -> ResourcePlan<TopicModel> {
        ResourcePlan { requires_replace: vec![AttributePath::root("name")], ..update(prior, state) }
    }

    fn error_paths(plan: &ResourcePlan<TopicModel>) -> Vec<String> {
        update_errors(plan).iter().map(|error| error.path.clone().expect("a path").to_string()).collect()
    }

    #[test]
    fn partitions_can_be_raised_and_not_lowered() {
        assert!(error_paths(&update(protected_topic(3), protected_topic(6))).is_empty());

        let reduction = update(protected_topic(3), protected_topic(2));
        assert_eq!(error_paths(&reduction), ["partitions"]);

        let creation = ResourcePlan { prior: None, ..reduction };
        assert!(error_paths(&creation).is_empty());
    }

    #[test]
    fn a_protected_topic_cannot_be_replaced() {
        assert_eq!(error_paths(&replacement(protected_topic(3), protected_topic(3))), ["name"]);

        // The protection in the prior state counts, not the planned one.
        let unprotected = TopicModel { deletion_protection: false.into(), ..protected_topic(3) };
        assert!(error_paths(&replacement(unprotected, protected_topic(3))).is_empty());
    }

    #[test]
    fn a_topic_is_protected_unless_deletion_protection_is_false() {
        assert!(deletion_protection_error(&TopicModel::default(), "destroy it").is_some());
        let unprotected = TopicModel { deletion_protection: false.into(), ..TopicModel::default() };
        assert!(deletion_protection_error(&unprotected, "destroy it").is_none());
    }

    #[test]
    fn topic_names_follow_kafkas_rules() {
        for valid in ["a", "a.b_c-D9", "...", &"x".repeat(249)] {
            assert_eq!(name_problem(valid), None, "{valid}");
        }
        for invalid in ["", ".", "..", "a b", "a/b", "grüße", &"x".repeat(250)] {
            assert!(name_problem(invalid).is_some(), "{invalid}");
        }
    }
}
