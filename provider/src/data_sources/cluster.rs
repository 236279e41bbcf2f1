//! `lockgate_cluster`: the cluster that the provider is connected to.

use lockgate_client::admin::Broker;
use lockgate_tfplugin::{Attribute, Field, Number, Schema, Type, model};
use tonic::async_trait;

use super::Query;
use crate::session::ClusterConnection;

model! {
    pub(crate) struct ClusterModel {
        id: Field<String>,
        controller_id: Field<Number>,
        brokers: Field<Vec<BrokerModel>>,
        bootstrap_servers: Field<Vec<Field<String>>>,
        ca_pem: Field<String>,
    }
}

model! {
    pub(crate) struct BrokerModel {
        id: Field<Number>,
        host: Field<String>,
        port: Field<Number>,
        rack: Field<String>,
    }
}

pub(crate) struct ClusterQuery;

#[async_trait]
impl Query for ClusterQuery {
    const TYPE_NAME: &'static str = "lockgate_cluster";

    type Model = ClusterModel;

    fn schema() -> Schema {
        let broker = vec![
            Attribute::computed("id", Type::Number, "The broker's id, a whole number."),
            Attribute::computed("host", Type::String, "The host that the broker advertises: a name or an address."),
            Attribute::computed("port", Type::Number, "The port that the broker advertises."),
            Attribute::computed("rack", Type::String, "The broker's rack or zone. Null when it has none."),
        ];

        Schema::new(
            "The cluster that the provider is connected to.",
            vec![
                Attribute::computed("id", Type::String, "The id of the cluster. It never changes."),
                Attribute::computed(
                    "controller_id",
                    Type::Number,
                    "The id of the broker that is the controller. Null when the brokers name none.",
                ),
                Attribute::computed_list("brokers", broker, "The brokers, in the order of the cluster's response."),
                Attribute::computed(
                    "bootstrap_servers",
                    Type::string_list(),
                    "The bootstrap servers that the provider was given or found, each as `host:port`.",
                ),
                Attribute::computed(
                    "ca_pem",
                    Type::String,
                    "The CA that the brokers' certificates are checked against, as PEM text. Null without TLS.",
                ),
            ],
        )
    }

    fn name_in_messages(_config: &ClusterModel) -> String {
        "the cluster".to_owned()
    }

    async fn read(
        connection: &ClusterConnection,
        _config: ClusterModel,
    ) -> lockgate_client::Result<Option<ClusterModel>> {
        let cluster = connection.admin.describe_cluster().await?;
        // Kafka reports a negative id if there is no controller.
        let controller_id = if cluster.controller_id >= 0 { cluster.controller_id.into() } else { Field::Null };

        Ok(Some(ClusterModel {
            id: cluster.cluster_id.into(),
            controller_id,
            brokers: cluster.brokers.into_iter().map(BrokerModel::from).collect(),
            bootstrap_servers: connection.bootstrap_servers.iter().cloned().map(Field::from).collect(),
            ca_pem: connection.ca_pem.clone().into(),
        }))
    }
}

impl From<Broker> for BrokerModel {
    fn from(broker: Broker) -> Self {
        Self { id: broker.id.into(), host: broker.host.into(), port: broker.port.into(), rack: broker.rack.into() }
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::read;
    use super::*;
    use crate::fake::FakeCluster;

    #[tokio::test]
    async fn a_read_returns_the_cluster() {
        let state = read::<ClusterQuery>(&FakeCluster::default(), ClusterModel::default()).await.expect("read");
        assert_eq!(state.id.text(), "cluster-1");
        assert_eq!(state.brokers.known().expect("a list")[0].port, 9093.into());
        assert_eq!(state.bootstrap_servers, vec!["b1:9093".into()].into());
    }
}
