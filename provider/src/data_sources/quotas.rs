//! `lockgate_quotas`: the quotas that fit a filter.

use lockgate_client::admin::{Quota, QuotaEntity, QuotaMatch};
use lockgate_tfplugin::{Attribute, Diagnostics, Field, Schema, Type, model};
use tonic::async_trait;

use super::Query;
use crate::resources::invalid_attribute;
use crate::resources::quota::{QuotaModel, entity_of, rate_descriptions};
use crate::session::ClusterConnection;

/// An entity's parts are attributes of the filter and of each quota found.
const PART_NAMES_AND_DESCRIPTIONS: [(&str, &str); 3] = [
    ("user", "The user; `<default>` for each user without a quota of their own."),
    ("client_id", "The client id; `<default>` for each client id without a quota of its own."),
    ("ip", "The client's IP address; `<default>` for each address without a quota of its own."),
];

model! {
    pub(crate) struct QuotasModel {
        user: Field<String>,
        client_id: Field<String>,
        ip: Field<String>,
        exact: Field<bool>,
        quotas: Field<Vec<QuotaModel>>,
    }
}

pub(crate) struct QuotasQuery;

#[async_trait]
impl Query for QuotasQuery {
    const TYPE_NAME: &'static str = "lockgate_quotas";

    type Model = QuotasModel;

    fn schema() -> Schema {
        let filter =
            PART_NAMES_AND_DESCRIPTIONS.map(|(name, description)| Attribute::optional(name, Type::String, description));
        let exact = Attribute::optional(
            "exact",
            Type::Bool,
            "Whether to leave out quotas of entities with more parts than the filter, such as those of a user together with a \
             client id when only `user` is set. Default `false`.",
        );

        let parts =
            PART_NAMES_AND_DESCRIPTIONS.map(|(name, description)| Attribute::computed(name, Type::String, description));
        let rates = rate_descriptions().map(|(name, description)| Attribute::computed(name, Type::Number, description));
        let quota_attributes = parts.into_iter().chain(rates).collect();
        let quotas = Attribute::computed_list(
            "quotas",
            quota_attributes,
            "The quotas, sorted by entity. Rates that are not set are null.",
        );

        Schema::new(
            "The quotas that match a filter. Attributes that are not set match any value.",
            filter.into_iter().chain([exact, quotas]).collect(),
        )
    }

    fn validate(config: &QuotasModel) -> Diagnostics {
        let entity = entity(config);
        if entity.ip.is_some() && (entity.user.is_some() || entity.client_id.is_some()) {
            return invalid_attribute("ip", "ip cannot be combined with user or client_id.").into();
        }
        Diagnostics::new()
    }

    fn name_in_messages(_config: &QuotasModel) -> String {
        "the quotas".to_owned()
    }

    async fn read(connection: &ClusterConnection, config: QuotasModel) -> lockgate_client::Result<Option<QuotasModel>> {
        let matching = if config.exact.is_true() { QuotaMatch::Exact } else { QuotaMatch::Partial };
        let quotas = connection.admin.list_quotas(&entity(&config), matching).await?;
        Ok(Some(QuotasModel { quotas: quotas.iter().map(quota_model).collect(), ..config }))
    }
}

fn entity(config: &QuotasModel) -> QuotaEntity {
    entity_of(&config.user, &config.client_id, &config.ip)
}

fn quota_model(quota: &Quota) -> QuotaModel {
    let mut model = QuotaModel::for_entity(&quota.entity);
    model.set_rates(&quota.values);
    model
}

#[cfg(test)]
mod tests {
    use super::super::tests::read;
    use super::*;
    use crate::fake::FakeCluster;

    #[tokio::test]
    async fn an_exact_filter_matches_only_its_own_entity() {
        let cluster = FakeCluster::default();
        let alice = || QuotasModel { user: "alice".into(), ..QuotasModel::default() };
        let default_client = || Field::from("<default>");
        let bob = QuotasModel { user: "bob".into(), ..QuotasModel::default() };
        for config in [alice(), QuotasModel { client_id: default_client(), ..alice() }, bob] {
            let values = [("producer_byte_rate".to_owned(), 5.0)].into();
            cluster.contents().quotas.insert(entity(&config), values);
        }
        let found = async |config: QuotasModel| {
            let state = read::<QuotasQuery>(&cluster, config).await.expect("read");
            state.quotas.known().expect("a list").clone()
        };
        assert_eq!(found(QuotasModel::default()).await.len(), 3);
        assert_eq!(found(alice()).await.len(), 2);
        assert_eq!(found(QuotasModel { exact: true.into(), ..alice() }).await.len(), 1);
        let pairs = found(QuotasModel { client_id: default_client(), ..QuotasModel::default() }).await;
        assert_eq!((pairs[0].user.text(), pairs[0].client_id.text()), ("alice", "<default>"));
        assert_eq!((&pairs[0].producer_byte_rate, &pairs[0].request_percentage), (&5.into(), &Field::Null));
        let mixed = QuotasModel { ip: "::1".into(), ..alice() };
        assert_eq!(QuotasQuery::validate(&mixed).iter().count(), 1);
    }
}
