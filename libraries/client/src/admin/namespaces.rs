//! The namespaces and the usage of a Lockgate cluster, and the client's own identity.

use lockgate_extensions::{
    FreeRequest, Freed, Identity, IdentityQuery, NamespaceRequest, NamespaceStatus, Usage, UsageQuery,
};

use super::client::{Admin, Api};
use crate::error::Result;

const LIST: Api = Api::repeatable("for namespaces", 0..=1);
const CHANGE: Api = Api::not_repeatable("for namespaces", 0..=1);

impl Admin {
    /// Lists or changes namespaces. A change needs Alter on the cluster. A client without Describe on the cluster sees only
    /// its own namespaces.
    pub async fn namespaces(&self, request: &NamespaceRequest) -> Result<Vec<NamespaceStatus>> {
        let api = if matches!(request, NamespaceRequest::List { .. }) { LIST } else { CHANGE };
        self.command(api, request).await
    }

    pub async fn usage(&self) -> Result<Usage> {
        self.command(Api::repeatable("for usage", 0..=1), &UsageQuery {}).await
    }

    /// Deletes unused groups and transactional ids. One request deletes a limited number.
    pub async fn free(&self, request: &FreeRequest) -> Result<Freed> {
        self.command(Api::not_repeatable("for unused groups and transactional ids", 0..=1), request).await
    }

    pub async fn identity(&self) -> Result<Identity> {
        self.command(Api::repeatable("for the client's identity", 0..=1), &IdentityQuery {}).await
    }
}
