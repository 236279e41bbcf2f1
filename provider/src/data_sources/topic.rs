//! `lockgate_topic`: one topic by its name.

use std::collections::BTreeMap;

use lockgate_tfplugin::{Attribute, Field, Number, Schema, Type, model};
use tonic::async_trait;

use super::Query;
use crate::cluster::describe_topic_with_configs;
use crate::resources::config_field::{ConfigField, topic_configs};
use crate::session::ClusterConnection;

model! {
    pub(crate) struct TopicDataModel {
        name: Field<String>,
        id: Field<String>,
        topic_id: Field<String>,
        internal: Field<bool>,
        partitions: Field<Number>,
        replication_factor: Field<Number>,
        config: ConfigField,
        effective_config: ConfigField,
    }
}

pub(crate) struct TopicQuery;

#[async_trait]
impl Query for TopicQuery {
    const TYPE_NAME: &'static str = "lockgate_topic";

    type Model = TopicDataModel;

    fn schema() -> Schema {
        let mut attributes = vec![Attribute::required("name", Type::String, "Name of the topic.")];
        attributes.extend(info_attributes());
        attributes.extend([
            Attribute::computed("id", Type::String, "The name of the topic, as in Mongey/kafka."),
            Attribute::computed(
                "config",
                Type::string_map(),
                "The configs that are set on the topic itself, by Kafka's names.",
            ),
            Attribute::computed(
                "effective_config",
                Type::string_map(),
                "All configs that apply to the topic, including the broker's defaults. Without sensitive values.",
            ),
        ]);
        Schema::new("A topic by its name.", attributes)
    }

    fn name_in_messages(config: &TopicDataModel) -> String {
        format!("the topic {:?}", config.name.text())
    }

    async fn read(
        connection: &ClusterConnection,
        config: TopicDataModel,
    ) -> lockgate_client::Result<Option<TopicDataModel>> {
        let topic = describe_topic_with_configs(&*connection.admin, config.name.text()).await?;
        let Some((info, entries)) = topic else { return Ok(None) };

        let own_configs = topic_configs(&entries);
        let mut effective_configs = BTreeMap::new();
        for entry in entries {
            if let Some(value) = entry.value {
                effective_configs.insert(entry.name, value.into());
            }
        }

        Ok(Some(TopicDataModel {
            id: config.name.clone(),
            topic_id: info.id.into(),
            internal: info.internal.into(),
            partitions: info.partitions.into(),
            replication_factor: info.replication_factor.into(),
            config: if own_configs.is_null() { Field::Known(BTreeMap::new()) } else { own_configs },
            effective_config: Field::Known(effective_configs),
            ..config
        }))
    }
}

pub(super) fn info_attributes() -> Vec<Attribute> {
    vec![
        Attribute::computed("topic_id", Type::String, "The topic id, assigned by the cluster."),
        Attribute::computed("internal", Type::Bool, "Whether it is an internal topic of the cluster."),
        Attribute::computed("partitions", Type::Number, "Number of partitions."),
        Attribute::computed("replication_factor", Type::Number, "Number of replicas of each partition."),
    ]
}

#[cfg(test)]
mod tests {
    use lockgate_client::admin::{AlterMode, NewTopic};

    use super::super::tests::read;
    use super::*;
    use crate::cluster::ClusterAdmin;
    use crate::fake::FakeCluster;

    #[tokio::test]
    async fn a_read_returns_own_and_effective_configs() {
        let cluster = FakeCluster::default();
        let configs = [("cleanup.policy".to_owned(), "compact".to_owned())].into();
        let topic = NewTopic { name: "orders".to_owned(), partitions: Some(3), configs, ..NewTopic::default() };
        cluster.create_topic(&topic, AlterMode::Apply).await.expect("made");
        let config = TopicDataModel { name: "orders".into(), ..TopicDataModel::default() };
        let state = read::<TopicQuery>(&cluster, config).await.expect("found");
        assert_eq!((state.partitions, state.internal), (3.into(), false.into()));
        let entries = |entries: &[(&str, &str)]| -> ConfigField {
            Field::Known(entries.iter().map(|(key, value)| ((*key).to_owned(), (*value).into())).collect())
        };
        assert_eq!(state.config, entries(&[("cleanup.policy", "compact")]));
        let effective = [("cleanup.policy", "compact"), ("retention.ms", "604800000")];
        assert_eq!(state.effective_config, entries(&effective));
    }
}
