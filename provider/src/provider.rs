//! The provider: its configuration, resources, data sources and functions.

use std::sync::Arc;

use lockgate_tfplugin::{
    Diagnostic, Diagnostics, DynDataSource, DynResource, Function, ListResource, Provider, Schema,
};
use tonic::async_trait;

use crate::config::{self, ProviderConfig, ProviderSettings, SettingsConnector};
use crate::data_sources::{
    AclsQuery, ClientConfigQuery, ClusterQuery, ConsumerGroupQuery, Query, QueryDataSource, QuotasQuery, SchemaQuery,
    SubjectsQuery, TopicQuery, TopicsQuery, UsersQuery,
};
use crate::functions::{AclId, ConsumerAcls, ProducerAcls, UnmanagedAcls};
use crate::resources::{
    AclResource, ClusterConfigResource, ConnectorResource, FleetResource, GroupConfigResource, MirrorResource,
    NamespaceResource, QuotaResource, RolloutResource, SchemaResource, TopicResource, UserResource,
};
use crate::session::Session;

#[derive(Default)]
pub struct LockgateProvider {
    session: Session,
}

impl LockgateProvider {
    fn data_source<Q: Query>(&self) -> Arc<dyn DynDataSource> {
        Arc::new(QueryDataSource::<Q>::new(self.session.clone()))
    }
}

#[async_trait]
impl Provider for LockgateProvider {
    type Config = ProviderConfig;

    fn schema(&self) -> Schema {
        config::schema()
    }

    fn validate(&self, config: &ProviderConfig) -> Diagnostics {
        config::validate(config)
    }

    /// Opens no connection: the cluster may not exist yet.
    async fn configure(&self, config: ProviderConfig) -> Diagnostics {
        self.session.configure_connect(config::connect_setup(&config, |name| std::env::var(name).ok()));
        match config::settings(&config, |name| std::env::var(name).ok()) {
            Ok(ProviderSettings::Unknown) => self.session.configure_unknown().await,
            Ok(ProviderSettings::WithoutCluster(timeouts)) => self.session.configure_without_cluster(timeouts).await,
            Ok(ProviderSettings::Known(settings, timeouts)) => {
                self.session.configure(Box::new(SettingsConnector::new(*settings)), timeouts).await;
            }
            Err(error) => return error.into(),
        }
        Diagnostics::new()
    }

    fn resources(&self) -> Vec<Arc<dyn DynResource>> {
        vec![
            Arc::new(TopicResource::new(self.session.clone())),
            Arc::new(AclResource::new(self.session.clone())),
            Arc::new(UserResource::new(self.session.clone())),
            Arc::new(QuotaResource::new(self.session.clone())),
            Arc::new(ClusterConfigResource::new(self.session.clone())),
            Arc::new(GroupConfigResource::new(self.session.clone())),
            Arc::new(SchemaResource::new(self.session.clone())),
            Arc::new(MirrorResource::new(self.session.clone())),
            Arc::new(NamespaceResource::new(self.session.clone())),
            Arc::new(ConnectorResource::new(self.session.clone())),
            Arc::new(FleetResource::new(self.session.clone())),
            Arc::new(RolloutResource::new(self.session.clone())),
        ]
    }

    fn data_sources(&self) -> Vec<Arc<dyn DynDataSource>> {
        vec![
            self.data_source::<ClusterQuery>(),
            self.data_source::<TopicQuery>(),
            self.data_source::<TopicsQuery>(),
            self.data_source::<AclsQuery>(),
            self.data_source::<UsersQuery>(),
            self.data_source::<QuotasQuery>(),
            self.data_source::<ConsumerGroupQuery>(),
            self.data_source::<SchemaQuery>(),
            self.data_source::<SubjectsQuery>(),
        ]
    }

    fn ephemeral_resources(&self) -> Vec<Arc<dyn DynDataSource>> {
        vec![self.data_source::<ClientConfigQuery>()]
    }

    fn lists(&self) -> Vec<Arc<dyn ListResource>> {
        crate::lists::lists(&self.session)
    }

    fn moved_id(&self, source: &str, target: &str, state: &serde_json::Value) -> Result<String, Diagnostic> {
        crate::moved::import_id(source, target, state)
    }

    fn functions(&self) -> Vec<Arc<dyn Function>> {
        vec![Arc::new(AclId), Arc::new(ProducerAcls), Arc::new(ConsumerAcls), Arc::new(UnmanagedAcls)]
    }

    fn set_reused(&self) {
        self.session.ownership().set_reused();
    }

    fn stop(&self) {
        self.session.stop();
    }
}

#[cfg(test)]
mod tests {
    use lockgate_tfplugin::TypedValue;

    use super::*;

    /// An attribute that is missing or misspelt in a model, or has another type there, fails here.
    #[test]
    fn every_model_has_the_attributes_of_its_schema() {
        let provider = LockgateProvider::default();
        let config = [("provider", provider.schema(), ProviderConfig::value_type())];
        let resources = provider.resources();
        let resources = resources.iter().map(|r| (r.type_name(), r.schema(), r.model_type()));
        let data_sources = provider.data_sources();
        let data_sources = data_sources.iter().map(|d| (d.type_name(), d.schema(), d.model_type()));
        for (name, schema, model) in config.into_iter().chain(resources).chain(data_sources) {
            assert_eq!(model, schema.value_type(), "{name}: its model and its schema differ");
        }
    }
}
