//! `lockgate_acls`: the ACLs that match a filter.

use std::str::FromStr;

use lockgate_client::Error;
use lockgate_client::admin::{Acl, AclFilter};
use lockgate_tfplugin::{Attribute, Diagnostics, Field, Schema, Type, model};
use tonic::async_trait;

use super::Query;
use crate::resources::acl::{enum_errors, operation_error};
use crate::session::ClusterConnection;

/// An ACL's parts are attributes of the filter and of each ACL found.
const PART_NAMES_AND_DESCRIPTIONS: [(&str, &str); 7] = [
    ("principal", "The principal, such as `User:alice`."),
    ("host", "The client's address, or `*` for any."),
    ("resource_type", "`Topic`, `Group`, `Cluster`, `TransactionalId`, `DelegationToken`, `User` or `Subject`."),
    ("resource_name", "Name of the resource, or its prefix with the pattern type `Prefixed`; `*` for all."),
    ("pattern_type", "`Literal` or `Prefixed`."),
    ("operation", "One operation, such as `Read`."),
    ("permission", "`Allow` or `Deny`."),
];

model! {
    pub(crate) struct AclsModel {
        principal: Field<String>,
        host: Field<String>,
        resource_type: Field<String>,
        resource_name: Field<String>,
        pattern_type: Field<String>,
        operation: Field<String>,
        permission: Field<String>,
        acls: Field<Vec<FoundAcl>>,
    }
}

model! {
    pub(crate) struct FoundAcl {
        principal: Field<String>,
        host: Field<String>,
        resource_type: Field<String>,
        resource_name: Field<String>,
        pattern_type: Field<String>,
        operation: Field<String>,
        permission: Field<String>,
    }
}

pub(crate) struct AclsQuery;

#[async_trait]
impl Query for AclsQuery {
    const TYPE_NAME: &'static str = "lockgate_acls";

    type Model = AclsModel;

    fn schema() -> Schema {
        let acl =
            PART_NAMES_AND_DESCRIPTIONS.map(|(name, description)| Attribute::computed(name, Type::String, description));
        let filter =
            PART_NAMES_AND_DESCRIPTIONS.map(|(name, description)| Attribute::optional(name, Type::String, description));
        let acls = Attribute::computed_list("acls", acl.into(), "The ACLs, one for each operation.");
        Schema::new(
            "The ACLs that match a filter. Attributes that are not set match any value. The function `unmanaged_acls` \
             selects those that were added outside Terraform.",
            filter.into_iter().chain([acls]).collect(),
        )
    }

    fn validate(config: &AclsModel) -> Diagnostics {
        let mut diagnostics = enum_errors(&config.resource_type, &config.pattern_type, &config.permission);
        if let Some(operation) = config.operation.as_str() {
            diagnostics.extend(operation_error("operation", operation));
        }
        diagnostics
    }

    fn name_in_messages(_config: &AclsModel) -> String {
        "the ACLs".to_owned()
    }

    async fn read(connection: &ClusterConnection, config: AclsModel) -> lockgate_client::Result<Option<AclsModel>> {
        let acls = connection.admin.list_acls(&filter(&config)?).await?;
        Ok(Some(AclsModel { acls: acls.into_iter().map(FoundAcl::from).collect(), ..config }))
    }
}

impl FoundAcl {
    pub(crate) fn parse(&self) -> Result<Acl, String> {
        Ok(Acl {
            principal: self.principal.text().to_owned(),
            host: self.host.text().to_owned(),
            resource_type: self.resource_type.text().parse()?,
            resource_name: self.resource_name.text().to_owned(),
            pattern_type: self.pattern_type.text().parse()?,
            operation: self.operation.text().parse()?,
            permission: self.permission.text().parse()?,
        })
    }
}

impl From<Acl> for FoundAcl {
    fn from(acl: Acl) -> Self {
        Self {
            principal: acl.principal.into(),
            host: acl.host.into(),
            resource_type: acl.resource_type.name().into(),
            resource_name: acl.resource_name.into(),
            pattern_type: acl.pattern_type.name().into(),
            operation: acl.operation.name().into(),
            permission: acl.permission.name().into(),
        }
    }
}

/// Parses a part of the filter, if it is set.
fn parse<T: FromStr<Err = String>>(field: &Field<String>) -> Result<Option<T>, Error> {
    field.as_str().map(|text| text.parse().map_err(Error::Settings)).transpose()
}

fn filter(config: &AclsModel) -> Result<AclFilter, Error> {
    let text = |field: &Field<String>| field.known().cloned();
    Ok(AclFilter {
        principal: text(&config.principal),
        host: text(&config.host),
        resource_type: parse(&config.resource_type)?,
        resource_name: text(&config.resource_name),
        pattern_type: parse(&config.pattern_type)?,
        operation: parse(&config.operation)?,
        permission: parse(&config.permission)?,
    })
}

#[cfg(test)]
mod tests {
    use lockgate_client::admin::{AclOperation, AclPatternType, AclPermission, AclResourceType};

    use super::super::tests::read;
    use super::*;
    use crate::fake::FakeCluster;
    use lockgate_client::admin::AclScope;

    #[tokio::test]
    async fn a_read_returns_the_acls_that_match() {
        let cluster = FakeCluster::default();
        for principal in ["User:alice", "User:bob"] {
            let scope = AclScope {
                principal: principal.to_owned(),
                host: "*".to_owned(),
                resource_type: AclResourceType::Topic,
                resource_name: "orders".to_owned(),
                pattern_type: AclPatternType::Literal,
                permission: AclPermission::Allow,
            };
            cluster.contents().acls.insert((scope, AclOperation::Read));
        }
        let all = read::<AclsQuery>(&cluster, AclsModel::default()).await.expect("read");
        assert_eq!(all.acls.known().map(Vec::len), Some(2));
        let filter = AclsModel { principal: "User:bob".into(), ..AclsModel::default() };
        let found = read::<AclsQuery>(&cluster, filter).await.expect("read");
        let acl = &found.acls.known().expect("a list")[0];
        assert_eq!((acl.principal.text(), acl.operation.text()), ("User:bob", "Read"));
    }

    #[test]
    fn the_filter_has_only_what_is_set() {
        let config = AclsModel { operation: "Read".into(), resource_type: "Group".into(), ..AclsModel::default() };
        let expected = AclFilter {
            operation: Some(AclOperation::Read),
            resource_type: Some(AclResourceType::Group),
            ..AclFilter::default()
        };
        assert_eq!(filter(&config), Ok(expected));
        let invalid = AclsModel { operation: "Reed".into(), ..AclsModel::default() };
        assert_eq!(AclsQuery::validate(&invalid).iter().count(), 1);
    }
}
