//! `lockgate_topics`: the topics that match a filter.

use lockgate_tfplugin::{Attribute, Diagnostics, Field, Number, Schema, Type, model};
use regex::Regex;
use tonic::async_trait;

use super::Query;
use super::topic::info_attributes;
use crate::cluster::TopicInfo;
use crate::resources::invalid_attribute;
use crate::session::ClusterConnection;

model! {
    pub(crate) struct TopicsModel {
        name_prefix: Field<String>,
        name_regex: Field<String>,
        internal: Field<bool>,
        names: Field<Vec<Field<String>>>,
        topics: Field<Vec<FoundTopic>>,
    }
}

model! {
    pub(crate) struct FoundTopic {
        name: Field<String>,
        topic_id: Field<String>,
        internal: Field<bool>,
        partitions: Field<Number>,
        replication_factor: Field<Number>,
    }
}

pub(crate) struct TopicsQuery;

#[async_trait]
impl Query for TopicsQuery {
    const TYPE_NAME: &'static str = "lockgate_topics";

    type Model = TopicsModel;

    fn schema() -> Schema {
        let mut topic = vec![Attribute::computed("name", Type::String, "Name of the topic.")];
        topic.extend(info_attributes());

        Schema::new(
            "The topics that match a filter. Kafka leaves out topics that the provider's user may not describe, without an \
             error.",
            vec![
                Attribute::optional("name_prefix", Type::String, "A prefix of the name."),
                Attribute::optional(
                    "name_regex",
                    Type::String,
                    "A regular expression that matches a part of the name; `^` and `$` stand for its start and end.",
                ),
                Attribute::optional(
                    "internal",
                    Type::Bool,
                    "`true` for the cluster's internal topics only, `false` for the others only. Both when it is not set.",
                ),
                Attribute::computed("names", Type::string_list(), "The names, sorted."),
                Attribute::computed_list("topics", topic, "The topics, by name."),
            ],
        )
    }

    fn validate(config: &TopicsModel) -> Diagnostics {
        if let Some(pattern) = config.name_regex.as_str()
            && let Err(error) = Regex::new(pattern)
        {
            let detail = format!("name_regex is not a valid regular expression: {error}");
            return invalid_attribute("name_regex", detail).into();
        }
        Diagnostics::new()
    }

    fn name_in_messages(_config: &TopicsModel) -> String {
        "the topics".to_owned()
    }

    async fn read(connection: &ClusterConnection, config: TopicsModel) -> lockgate_client::Result<Option<TopicsModel>> {
        // A pattern or prefix that is not set is empty, and so matches every name.
        let regex = Regex::new(config.name_regex.text())
            .map_err(|error| lockgate_client::Error::Settings(format!("name_regex: {error}")))?;

        let mut topics = connection.admin.list_topics().await?;
        topics.retain(|name, info| {
            name.starts_with(config.name_prefix.text())
                && regex.is_match(name)
                && config.internal.known().is_none_or(|internal| *internal == info.internal)
        });

        let names = topics.keys().cloned().map(Field::from).collect();
        let topics = topics.into_iter().map(FoundTopic::from).collect();
        Ok(Some(TopicsModel { names, topics, ..config }))
    }
}

impl From<(String, TopicInfo)> for FoundTopic {
    fn from((name, info): (String, TopicInfo)) -> Self {
        Self {
            name: name.into(),
            topic_id: info.id.into(),
            internal: info.internal.into(),
            partitions: info.partitions.into(),
            replication_factor: info.replication_factor.into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use lockgate_client::admin::{AlterMode, NewTopic};

    use super::super::tests::read;
    use super::*;
    use crate::cluster::ClusterAdmin;
    use crate::fake::FakeCluster;

    #[tokio::test]
    async fn a_topic_has_to_match_all_parts_of_the_filter() {
        let cluster = FakeCluster::default();
        for name in ["orders-eu", "orders-us", "old-orders-eu", "__orders"] {
            cluster
                .create_topic(&NewTopic { name: name.to_owned(), ..NewTopic::default() }, AlterMode::Apply)
                .await
                .expect("made");
        }
        let names = async |config: TopicsModel| {
            let state = read::<TopicsQuery>(&cluster, config).await.expect("read");
            let names = state.names.known().expect("a list");
            assert_eq!(state.topics.known().expect("a list").len(), names.len());
            names.iter().map(Field::text).collect::<Vec<_>>().join(" ")
        };
        let all = TopicsModel::default;
        let eu = || TopicsModel { name_regex: "eu$".into(), ..all() };
        assert_eq!(names(all()).await, "__orders old-orders-eu orders-eu orders-us");
        assert_eq!(names(TopicsModel { internal: false.into(), ..all() }).await, "old-orders-eu orders-eu orders-us");
        assert_eq!(names(TopicsModel { internal: true.into(), ..all() }).await, "__orders");
        assert_eq!(names(TopicsModel { name_prefix: "orders-".into(), ..all() }).await, "orders-eu orders-us");
        assert_eq!(names(eu()).await, "old-orders-eu orders-eu");
        assert_eq!(names(TopicsModel { name_prefix: "or".into(), ..eu() }).await, "orders-eu");
    }

    #[test]
    fn an_invalid_regex_is_an_error() {
        let invalid = TopicsModel { name_regex: "(".into(), ..TopicsModel::default() };
        assert_eq!(TopicsQuery::validate(&invalid).iter().count(), 1);
        let unknown = TopicsModel { name_regex: Field::Unknown, ..TopicsModel::default() };
        assert!(TopicsQuery::validate(&unknown).is_empty());
    }
}
