//! Turns the brokers' description of a topic into Terraform's state.

use lockgate_client::admin::ConfigEntry;
use lockgate_tfplugin::{Diagnostic, PrivateState, ResourceOutcome};

use super::drift::with_external_configs;
use super::model::TopicModel;
use crate::cluster::TopicInfo;

/// Holds the replication factor that the brokers report, if that differs from the configured
/// factor. The two differ on Lockgate, which accepts any factor and reports one replica.
pub(super) const REPORTED_REPLICATION_FACTOR_KEY: &str = "reported_replication_factor";

/// The outcome of a creation: the planned state with its computed attributes.
pub(super) fn created_state(
    planned: TopicModel,
    info: &TopicInfo,
    mut private: PrivateState,
) -> ResourceOutcome<TopicModel> {
    let mut state = TopicModel { topic_id: info.id.clone().into(), ..planned };
    if state.partitions.is_unknown() {
        state.partitions = info.partitions.into();
    }

    match state.replication_factor.as_i64() {
        None => state.replication_factor = info.replication_factor.into(),
        // The state keeps the planned factor. The reported one is noted, so that a refresh does not take it for a change.
        Some(planned_factor) if planned_factor != info.replication_factor => {
            private.set(REPORTED_REPLICATION_FACTOR_KEY, info.replication_factor.to_string());
        }
        Some(_) => {}
    }
    ResourceOutcome::new(Some(state), private)
}

pub(super) fn recreation_warning(state: &TopicModel, info: &TopicInfo) -> Option<Diagnostic> {
    let old_id = state.topic_id.as_str()?;
    let new_id = info.id.as_deref()?;
    if old_id == new_id {
        return None;
    }

    let detail = format!(
        "Its id changed from {old_id} to {new_id}: the topic in the state was deleted, and another one was created \
         or restored under its name. Check that it has the records that you expect. The state now tracks this topic."
    );
    Some(Diagnostic::warning(format!("Topic {:?} was replaced outside Terraform", state.name.text()), detail))
}

pub(super) fn refreshed_state(
    state: TopicModel,
    info: &TopicInfo,
    entries: &[ConfigEntry],
    private: &mut PrivateState,
) -> TopicModel {
    // As long as the cluster reports the factor that the private state has noted, the state keeps the configured factor.
    let reported_factor = info.replication_factor.to_string();
    let is_factor_unchanged = private.get(REPORTED_REPLICATION_FACTOR_KEY) == Some(reported_factor.as_str());

    TopicModel {
        config: with_external_configs(state.config, entries, private),
        topic_id: info.id.clone().into(),
        partitions: info.partitions.into(),
        replication_factor: if is_factor_unchanged { state.replication_factor } else { info.replication_factor.into() },
        ..state
    }
}
