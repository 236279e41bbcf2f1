//! The data sources and the ephemeral resource, one file each. Each is a [`Query`], which [`QueryDataSource`] runs.

mod acls;
mod client_config;
mod cluster;
mod consumer_group;
mod quotas;
mod schemas;
mod topic;
mod topics;
mod users;

pub(crate) use acls::{AclsQuery, FoundAcl};
pub(crate) use client_config::ClientConfigQuery;
pub(crate) use cluster::ClusterQuery;
pub(crate) use consumer_group::ConsumerGroupQuery;
pub(crate) use quotas::QuotasQuery;
pub(crate) use schemas::{SchemaQuery, SubjectsQuery};
pub(crate) use topic::TopicQuery;
pub(crate) use topics::TopicsQuery;
pub(crate) use users::UsersQuery;

use std::marker::PhantomData;

use lockgate_tfplugin::{DataSource, Diagnostic, Diagnostics, Schema, TypedValue};
use tonic::async_trait;

use crate::session::{ClusterConnection, PlanConnection, Session};

/// The part of a data source that differs from the others.
#[async_trait]
pub(crate) trait Query: Send + Sync + 'static {
    const TYPE_NAME: &'static str;

    type Model: TypedValue + Send + Sync;

    fn schema() -> Schema;

    /// Checks a configuration, in which anything may be unknown, without a request to the cluster.
    fn validate(_config: &Self::Model) -> Diagnostics {
        Diagnostics::new()
    }

    /// Such as `the topic "orders"`.
    fn name_in_messages(config: &Self::Model) -> String;

    /// The configuration with its computed attributes, or `None` when the broker says that the object does not exist.
    async fn read(connection: &ClusterConnection, config: Self::Model) -> lockgate_client::Result<Option<Self::Model>>;
}

/// Makes a data source of a [`Query`]: connects to the cluster, runs the query and reports its errors.
pub(crate) struct QueryDataSource<Q> {
    session: Session,
    query: PhantomData<fn() -> Q>,
}

impl<Q> QueryDataSource<Q> {
    pub(crate) fn new(session: Session) -> Self {
        Self { session, query: PhantomData }
    }
}

#[async_trait]
impl<Q: Query> DataSource for QueryDataSource<Q> {
    type Model = Q::Model;

    fn type_name(&self) -> &'static str {
        Q::TYPE_NAME
    }

    fn schema(&self) -> Schema {
        Q::schema()
    }

    fn validate(&self, config: &Q::Model) -> Diagnostics {
        Q::validate(config)
    }

    async fn read(&self, config: Q::Model) -> Result<Q::Model, Diagnostic> {
        let subject = Q::name_in_messages(&config);
        let connection = connection_for_query(&self.session, &subject).await?;
        let state = Q::read(&connection, config).await.map_err(|error| read_error(&subject, &error))?;
        state.ok_or_else(|| not_found_error(&subject, &connection))
    }
}

/// Returns the connection with which to read `subject`. Fails if the cluster is unreachable or not known yet.
pub(crate) async fn connection_for_query(session: &Session, subject: &str) -> Result<ClusterConnection, Diagnostic> {
    match session.plan_connection().await {
        PlanConnection::Ready(connection) => Ok(connection),
        PlanConnection::Unknown => {
            let detail = format!(
                "The lockgate provider block depends on a value that is known only after apply, so {subject} cannot be \
                 read during the plan. Give the data source a depends_on that names the resource that creates the \
                 cluster; it is then read during the apply."
            );
            Err(Diagnostic::error("The cluster is not known yet", detail))
        }
        PlanConnection::Failed(failure) => Err(session.change_error(&format!("read {subject}"), &failure)),
    }
}

fn read_error(subject: &str, error: &lockgate_client::Error) -> Diagnostic {
    Diagnostic::error(format!("Could not read {subject}"), error.to_string())
}

fn not_found_error(subject: &str, connection: &ClusterConnection) -> Diagnostic {
    let detail = format!(
        "It does not exist in the cluster {}. If the same apply creates it, refer to the resource that does, or name that \
         resource in a depends_on.",
        connection.cluster.cluster_id
    );
    Diagnostic::error(format!("Could not find {subject}"), detail)
}

#[cfg(test)]
mod tests {
    use super::topic::TopicDataModel;
    use super::users::UsersModel;
    use super::*;
    use crate::fake::FakeCluster;

    pub(super) async fn read<Q: Query>(cluster: &FakeCluster, config: Q::Model) -> Result<Q::Model, Diagnostic> {
        QueryDataSource::<Q>::new(cluster.session().await).read(config).await
    }

    #[tokio::test]
    async fn the_error_for_an_unknown_cluster_mentions_depends_on() {
        let session = Session::default();
        session.configure_unknown().await;
        let users = QueryDataSource::<UsersQuery>::new(session);
        let error = users.read(UsersModel::default()).await.expect_err("not known");
        assert!(error.detail.contains("depends_on"));
    }

    #[tokio::test]
    async fn a_missing_object_and_a_denied_read_are_different_errors() {
        let cluster = FakeCluster::default();
        let orders = TopicDataModel { name: "orders".into(), ..TopicDataModel::default() };
        let error = read::<TopicQuery>(&cluster, orders.clone()).await.expect_err("it does not exist");
        assert_eq!(error.summary, "Could not find the topic \"orders\"");
        cluster.contents().errors.insert("describe_topic", lockgate_client::ErrorCode::TopicAuthorizationFailed);
        let error = read::<TopicQuery>(&cluster, orders).await.expect_err("denied");
        assert_eq!(error.summary, "Could not read the topic \"orders\"");
    }
}
