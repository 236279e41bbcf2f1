//! The source's ACLs, quotas and users. They are not checked here.

use std::collections::BTreeMap;

use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::{DescribeAclsRequest, DescribeClientQuotasRequest};
use lockgate_catalog::UserCredentials;
use lockgate_extensions::{CREDENTIALS_TAG, Credentials, CredentialsQuery, SUBJECT_ACLS_TAG};

use super::mirrors::check_size;
use super::{Api, Result, Source, SourceError};

const DESCRIBE_ACLS: Api = Api::new("DescribeAcls", 1, 3);
const DESCRIBE_QUOTAS: Api = Api::new("DescribeClientQuotas", 0, 1);
const MATCH_ANY: i8 = 1;

#[derive(Default)]
pub struct SourceUsers {
    /// By this, the source tells whether its users have changed since they were read. It is 0 before the first read.
    pub fingerprint: u64,
    pub by_name: BTreeMap<String, UserCredentials>,
}

impl Source {
    pub async fn acls(&self) -> Result<Vec<AclCreation>> {
        let request = DescribeAclsRequest::default()
            .with_unknown_tagged_field(SUBJECT_ACLS_TAG, bytes::Bytes::new())
            .with_resource_type_filter(MATCH_ANY)
            .with_resource_name_filter(None)
            .with_pattern_type_filter(MATCH_ANY)
            .with_principal_filter(None)
            .with_host_filter(None)
            .with_operation(MATCH_ANY)
            .with_permission_type(MATCH_ANY);
        let response = self.shared.any_broker.call(DESCRIBE_ACLS, &request).await?;
        SourceError::check_code(response.error_code, || DESCRIBE_ACLS.name.to_owned())?;

        let acls = response.resources.iter().flat_map(|resource| {
            resource.acls.iter().map(|acl| {
                AclCreation::default()
                    .with_resource_type(resource.resource_type)
                    .with_resource_name(resource.resource_name.clone())
                    .with_resource_pattern_type(resource.pattern_type)
                    .with_principal(acl.principal.clone())
                    .with_host(acl.host.clone())
                    .with_operation(acl.operation)
                    .with_permission_type(acl.permission_type)
            })
        });
        Ok(acls.collect())
    }

    pub async fn quotas(&self) -> Result<Vec<EntryData>> {
        let response = self.shared.any_broker.call(DESCRIBE_QUOTAS, &DescribeClientQuotasRequest::default()).await?;
        SourceError::check_code(response.error_code, || DESCRIBE_QUOTAS.name.to_owned())?;

        let entries = response.entries.unwrap_or_default().into_iter().map(|entry| {
            let entity = entry.entity.into_iter().map(|part| {
                EntityData::default().with_entity_type(part.entity_type).with_entity_name(part.entity_name)
            });
            let ops =
                entry.values.into_iter().map(|quota| OpData::default().with_key(quota.key).with_value(quota.value));
            EntryData::default().with_entity(entity.collect()).with_ops(ops.collect())
        });
        Ok(entries.collect())
    }

    /// Reads the source's users. Returns `None` if they still have the `known` fingerprint.
    pub async fn users(&self, known: Option<u64>) -> Result<Option<SourceUsers>> {
        let unusable = |reason: &str| SourceError::Settings(reason.to_owned());
        if !self.shared.dialer.settings.has_tls() {
            return Err(unusable("Credentials travel only over TLS; connect to the source with it."));
        }

        let json = self.command(CREDENTIALS_TAG, &CredentialsQuery { known }, "the request for its users").await?;
        let json = json.ok_or_else(|| unusable("Users can be copied only from Lockgate."))?;
        check_size(self.shared.any_broker.server(), &json, "the list of its users")?;

        // The parser's message is dropped, because it could quote a secret.
        let malformed = |_| SourceError::malformed(self.shared.any_broker.server(), "its users cannot be read");
        let Credentials { fingerprint, users } = serde_json::from_slice(&json).map_err(malformed)?;
        let Some(users) = users else { return Ok(None) };
        let by_name = serde_json::from_value(users).map_err(malformed)?;
        Ok(Some(SourceUsers { fingerprint, by_name }))
    }
}
