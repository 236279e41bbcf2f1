//! The requests that create, adopt and alter a topic.

use lockgate_client::ErrorCode;
use lockgate_client::admin::{AlterMode, Alteration, ConfigResource};
use lockgate_tfplugin::{Diagnostic, Field};

use super::TopicResource;
use super::checks::{existing_topic_error, fewer_partitions_error};
use super::model::{TopicModel, new_topic, to_i32};
use crate::cluster::TopicInfo;
use crate::resources::config_field::config_changes;
use crate::resources::request_error;
use crate::session::ClusterConnection;

pub(super) enum Creation {
    CreatedWithDescription(TopicInfo),
    CreatedWithoutDescription,
    Adopted,
}

impl TopicResource {
    pub(super) async fn alter(
        &self,
        connection: &ClusterConnection,
        name: &str,
        alteration: &Alteration,
        plan_warned_of_loss: bool,
    ) -> Result<(), Diagnostic> {
        if alteration.changes.is_empty() {
            return Ok(());
        }

        // `RecordGuard::apply` awaits this request only after its check.
        let request = async {
            let result = connection.admin.alter_configs(name, &alteration.changes, AlterMode::Apply).await;
            result.map_err(|error| request_error(&format!("update topic {name:?}"), &error))
        };
        self.session.record_guard.apply(connection.admin.client(), alteration, plan_warned_of_loss, request).await
    }

    pub(super) async fn create_or_adopt(
        &self,
        connection: &ClusterConnection,
        planned: &TopicModel,
        action: &str,
        plan_warned_of_loss: bool,
    ) -> Result<Creation, Diagnostic> {
        let name = planned.name.text();
        match connection.admin.create_topic(&new_topic(planned), AlterMode::Apply).await {
            Ok(description) => {
                // Another resource's check for a loss of records has to know that this run has created the topic.
                self.session.record_guard.set_applied(ConfigResource::Topic(name.to_owned()));
                Ok(description.map_or(Creation::CreatedWithoutDescription, Creation::CreatedWithDescription))
            }
            Err(error) if error.code() == Some(ErrorCode::TopicAlreadyExists) => {
                if !planned.adopt_existing.is_true() {
                    return Err(existing_topic_error(name));
                }
                self.adopt(connection, planned, plan_warned_of_loss).await?;
                Ok(Creation::Adopted)
            }
            Err(error) => Err(request_error(action, &error)),
        }
    }

    /// Gives an existing topic the planned partitions and configuration.
    async fn adopt(
        &self,
        connection: &ClusterConnection,
        planned: &TopicModel,
        plan_warned_of_loss: bool,
    ) -> Result<(), Diagnostic> {
        let name = planned.name.text();
        let action = format!("adopt topic {name:?}");
        let admin = &connection.admin;
        let description = admin.describe_topic(name).await.map_err(|error| request_error(&action, &error))?;
        let Some(existing_topic) = description else {
            return Err(Diagnostic::error(
                format!("Could not {action}"),
                "It was deleted during the apply. Apply again.",
            ));
        };

        if let Some(partitions) = planned.partitions.as_i64() {
            if partitions < existing_topic.partitions {
                return Err(fewer_partitions_error(name, existing_topic.partitions, partitions));
            }
            if partitions > existing_topic.partitions {
                admin
                    .create_partitions(name, to_i32(partitions))
                    .await
                    .map_err(|error| request_error(&action, &error))?;
            }
        }

        // No key is reset, because the plan of a creation cannot show that. The next plan does.
        let changes = config_changes(&Field::Null, &planned.config);
        let alteration = Alteration { resource: ConfigResource::Topic(name.to_owned()), changes };
        self.alter(connection, name, &alteration, plan_warned_of_loss).await
    }
}

/// Resets `record_loss`, and returns whether the plan has warned of a loss of records. A plan passes that to the apply
/// by leaving the attribute unknown.
pub(super) fn take_loss_marker(planned: &mut TopicModel) -> bool {
    let record_loss = std::mem::take(&mut planned.record_loss);
    record_loss.is_unknown()
}
