//! ACLs: list by filter, create, delete by filter.

use std::fmt;
use std::str::FromStr;

use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::delete_acls_response::DeleteAclsFilterResult;
use kafka_protocol::messages::{CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest};
use lockgate_extensions::SUBJECT_ACLS_TAG;
use serde::Serialize;

use super::client::{Admin, Api};
use super::literal_star::LiteralStar;
use super::names::str_bytes;
use crate::error::{Result, check_code};

/// Declares an enum of the protocol with Kafka's names, which are parsed in any case and with or without separators.
///
/// `$what` describes the enum in the error for an unknown name. Each variant has its code in the protocol, and may have a
/// second name after `or`.
macro_rules! protocol_enum {
    ($(#[$doc:meta])* $name:ident, $what:literal { $($variant:ident = $code:literal $(or $alias:literal)?),+ $(,)? }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
        pub enum $name { $($variant),+ }

        impl $name {
            /// Every value, in the protocol's order.
            pub const ALL: &'static [Self] = &[$(Self::$variant),+];

            /// Kafka's name, such as `DescribeConfigs`.
            pub fn name(self) -> &'static str {
                match self { $(Self::$variant => stringify!($variant)),+ }
            }

            pub(super) fn code(self) -> i8 {
                match self { $(Self::$variant => $code),+ }
            }

            fn from_code(code: i8) -> Option<Self> {
                Self::ALL.iter().copied().find(|value| value.code() == code)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(self.name())
            }
        }

        impl FromStr for $name {
            type Err = String;

            fn from_str(text: &str) -> Result<Self, String> {
                let bare_name: String = text.chars().filter(|letter| !matches!(letter, '_' | '-' | ' ')).collect();

                // Expands to one `if` for each variant that has a second name.
                $($(if bare_name.eq_ignore_ascii_case($alias) {
                    return Ok(Self::$variant);
                })?)+

                Self::ALL.iter().copied().find(|value| value.name().eq_ignore_ascii_case(&bare_name)).ok_or_else(|| {
                    let known: Vec<_> = Self::ALL.iter().map(|value| value.name()).collect();
                    format!("{text:?} is not {}; expected one of {}", $what, known.join(", "))
                })
            }
        }
    };
}

protocol_enum! {
    /// What an ACL is about.
    AclResourceType, "a resource type" {
        Topic = 2, Group = 3, Cluster = 4, TransactionalId = 5, DelegationToken = 6, User = 7, Subject = 100
    }
}
protocol_enum! {
    /// How an ACL names its resources. `prefix` is Strimzi's name.
    AclPatternType, "a pattern type" { Literal = 3, Prefixed = 4 or "prefix" }
}
protocol_enum! {
    /// What an ACL allows or denies.
    AclOperation, "an operation" {
        All = 2, Read = 3, Write = 4, Create = 5, Delete = 6, Alter = 7, Describe = 8, ClusterAction = 9,
        DescribeConfigs = 10, AlterConfigs = 11, IdempotentWrite = 12, CreateTokens = 13, DescribeTokens = 14
    }
}
protocol_enum! {
    AclPermission, "a permission" { Deny = 2, Allow = 3 }
}

const MATCH_ANY_CODE: i8 = 1;

/// One ACL: one operation of one principal from one host on one resource pattern.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub struct Acl {
    pub resource_type: AclResourceType,
    pub resource_name: String,
    pub pattern_type: AclPatternType,
    /// Such as `User:alice`.
    pub principal: String,
    /// An address, or `*`.
    pub host: String,
    pub operation: AclOperation,
    pub permission: AclPermission,
}

/// An ACL of a kind that this client does not know, for example with an operation that only a newer Kafka has.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct UnknownAcl {
    principal: String,
    host: String,
    resource_name: String,
    codes: AclCodes,
}

/// The parts of an ACL that the protocol sends as numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct AclCodes {
    resource_type: i8,
    pattern_type: i8,
    operation: i8,
    permission: i8,
}

impl fmt::Display for UnknownAcl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { principal, host, resource_name, codes } = self;
        let AclCodes { resource_type, pattern_type, operation, permission } = codes;
        write!(
            f,
            "{principal:?} from {host:?} on {resource_name:?} (codes of the protocol: resource type {resource_type}, \
             pattern type {pattern_type}, operation {operation}, permission {permission})"
        )
    }
}

/// Selects the ACLs to list or delete. A field that is `None` matches any value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AclFilter {
    pub resource_type: Option<AclResourceType>,
    pub resource_name: Option<String>,
    pub pattern_type: Option<AclPatternType>,
    pub principal: Option<String>,
    pub host: Option<String>,
    pub operation: Option<AclOperation>,
    pub permission: Option<AclPermission>,
}

impl AclFilter {
    /// Matches this ACL and no other.
    pub fn exactly(acl: &Acl) -> Self {
        Self {
            resource_type: Some(acl.resource_type),
            resource_name: Some(acl.resource_name.clone()),
            pattern_type: Some(acl.pattern_type),
            principal: Some(acl.principal.clone()),
            host: Some(acl.host.clone()),
            operation: Some(acl.operation),
            permission: Some(acl.permission),
        }
    }

    fn to_request(&self) -> DescribeAclsRequest {
        // The tagged field asks a Lockgate broker to include the ACLs of the resource type `Subject`, which Kafka lacks.
        DescribeAclsRequest::default()
            .with_unknown_tagged_field(SUBJECT_ACLS_TAG, bytes::Bytes::new())
            .with_resource_type_filter(self.resource_type.map_or(MATCH_ANY_CODE, AclResourceType::code))
            .with_resource_name_filter(self.resource_name.as_deref().map(str_bytes))
            .with_pattern_type_filter(self.pattern_type.map_or(MATCH_ANY_CODE, AclPatternType::code))
            .with_principal_filter(self.principal.as_deref().map(str_bytes))
            .with_host_filter(self.host.as_deref().map(str_bytes))
            .with_operation(self.operation.map_or(MATCH_ANY_CODE, AclOperation::code))
            .with_permission_type(self.permission.map_or(MATCH_ANY_CODE, AclPermission::code))
    }

    fn to_deletion(&self) -> DeleteAclsFilter {
        let filter = self.to_request();
        DeleteAclsFilter::default()
            .with_unknown_tagged_fields(filter.unknown_tagged_fields)
            .with_resource_type_filter(filter.resource_type_filter)
            .with_resource_name_filter(filter.resource_name_filter)
            .with_pattern_type_filter(filter.pattern_type_filter)
            .with_principal_filter(filter.principal_filter)
            .with_host_filter(filter.host_filter)
            .with_operation(filter.operation)
            .with_permission_type(filter.permission_type)
    }
}

impl Acl {
    /// Why this is a Deny that denies nothing, and what works instead. Brokers accept such an ACL, as Kafka's do.
    ///
    /// `super_users` are those of [`Admin::super_users`].
    pub fn deny_problem(&self, super_users: &[String]) -> Option<String> {
        if self.permission != AclPermission::Deny {
            return None;
        }
        if let Some(star) = LiteralStar::in_acl(self).find(|star| !star.is_certificate_subject()) {
            return Some(format!("This Deny denies nothing. {star}"));
        }

        let principal = &self.principal;
        if !super_users.contains(principal) {
            return None;
        }
        Some(format!(
            "This Deny denies nothing. {principal} is a super user, to whom no ACL applies. Give the client a user of its \
             own, or first remove {principal} from the brokers' setting super_users."
        ))
    }

    pub fn to_creation(&self) -> AclCreation {
        AclCreation::default()
            .with_resource_type(self.resource_type.code())
            .with_resource_name(str_bytes(&self.resource_name))
            .with_resource_pattern_type(self.pattern_type.code())
            .with_principal(str_bytes(&self.principal))
            .with_host(str_bytes(&self.host))
            .with_operation(self.operation.code())
            .with_permission_type(self.permission.code())
    }
}

const DESCRIBE: Api = Api::repeatable("DescribeAcls", 1..=3);
const CREATE: Api = Api::not_repeatable("CreateAcls", 1..=3);
const DELETE: Api = Api::not_repeatable("DeleteAcls", 1..=3);
/// Lockgate refuses a request with more filters.
const MAX_DELETION_FILTERS: usize = 1_000;

impl Admin {
    /// Lists the ACLs that match, sorted. ACLs of kinds that this client does not know are left out, with a warning in the log.
    pub async fn list_acls(&self, filter: &AclFilter) -> Result<Vec<Acl>> {
        let (acls, unknown) = self.list_acls_of_all_kinds(filter).await?;
        for acl in &unknown {
            log_unknown(acl);
        }
        Ok(acls)
    }

    /// The ACLs that match, and separately those of kinds that this client does not know.
    pub async fn list_acls_of_all_kinds(&self, filter: &AclFilter) -> Result<(Vec<Acl>, Vec<UnknownAcl>)> {
        let response = self.call(DESCRIBE, &filter.to_request()).await?;
        check_code(response.error_code, response.error_message)?;

        let mut acls = Vec::new();
        let mut unknown = Vec::new();
        for resource in response.resources {
            for acl in resource.acls {
                let codes = AclCodes {
                    resource_type: resource.resource_type,
                    pattern_type: resource.pattern_type,
                    operation: acl.operation,
                    permission: acl.permission_type,
                };
                match decode_acl(codes, &resource.resource_name, &acl.principal, &acl.host) {
                    Ok(acl) => acls.push(acl),
                    Err(unknown_acl) => unknown.push(unknown_acl),
                }
            }
        }

        acls.sort();
        unknown.sort();
        Ok((acls, unknown))
    }

    /// The principals to whom no ACL applies. Only Lockgate names them, and only to callers who may read the ACLs.
    pub async fn super_users(&self) -> Result<Vec<String>> {
        if !self.is_lockgate().await? {
            return Ok(Vec::new());
        }
        Ok(self.identity().await?.super_users)
    }

    /// Creates ACLs in one request; one result for each, in their order. An ACL that exists already is a success.
    pub async fn create_acls(&self, acls: &[Acl]) -> Result<Vec<Result<()>>> {
        let creations = acls.iter().map(Acl::to_creation).collect();
        let response = self.call(CREATE, &CreateAclsRequest::default().with_creations(creations)).await?;
        Ok(response.results.into_iter().map(|result| check_code(result.error_code, result.error_message)).collect())
    }

    /// Deletes the ACLs that the filters match. Returns the deleted ACLs for each filter, in the filters' order.
    pub async fn delete_acls(&self, filters: &[AclFilter]) -> Result<Vec<Result<Vec<Acl>>>> {
        let mut results = Vec::new();
        for chunk in filters.chunks(MAX_DELETION_FILTERS) {
            let request = DeleteAclsRequest::default().with_filters(chunk.iter().map(AclFilter::to_deletion).collect());
            let response = self.call(DELETE, &request).await?;
            results.extend(response.filter_results.into_iter().map(decode_deleted));
        }
        Ok(results)
    }
}

fn decode_deleted(filter: DeleteAclsFilterResult) -> Result<Vec<Acl>> {
    check_code(filter.error_code, filter.error_message)?;

    let mut deleted = Vec::new();
    for acl in filter.matching_acls {
        check_code(acl.error_code, acl.error_message)?;
        let codes = AclCodes {
            resource_type: acl.resource_type,
            pattern_type: acl.pattern_type,
            operation: acl.operation,
            permission: acl.permission_type,
        };
        match decode_acl(codes, &acl.resource_name, &acl.principal, &acl.host) {
            Ok(acl) => deleted.push(acl),
            Err(unknown) => log_unknown(&unknown),
        }
    }
    deleted.sort();
    Ok(deleted)
}

/// Fails if this client does not know one of the codes.
fn decode_acl(codes: AclCodes, resource_name: &str, principal: &str, host: &str) -> Result<Acl, UnknownAcl> {
    let AclCodes { resource_type, pattern_type, operation, permission } = codes;
    let resource_name = resource_name.to_owned();
    let principal = principal.to_owned();
    let host = host.to_owned();

    if let Some(resource_type) = AclResourceType::from_code(resource_type)
        && let Some(pattern_type) = AclPatternType::from_code(pattern_type)
        && let Some(operation) = AclOperation::from_code(operation)
        && let Some(permission) = AclPermission::from_code(permission)
    {
        Ok(Acl { resource_type, resource_name, pattern_type, principal, host, operation, permission })
    } else {
        Err(UnknownAcl { principal, host, resource_name, codes })
    }
}

fn log_unknown(acl: &UnknownAcl) {
    tracing::warn!(%acl, "ACL of an unknown kind left out");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operation_parses_every_usual_spelling() {
        for text in ["DescribeConfigs", "DESCRIBE_CONFIGS", "describe-configs"] {
            assert_eq!(text.parse(), Ok(AclOperation::DescribeConfigs));
        }
        let error = "Reed".parse::<AclOperation>().expect_err("unknown");
        assert!(error.contains("\"Reed\"") && error.contains("IdempotentWrite"), "{error}");
    }

    #[test]
    fn exact_filter_leaves_nothing_open() {
        let acl = Acl {
            resource_type: AclResourceType::Topic,
            resource_name: "orders".into(),
            pattern_type: AclPatternType::Literal,
            principal: "User:alice".into(),
            host: "*".into(),
            operation: AclOperation::Read,
            permission: AclPermission::Allow,
        };
        let codes = |filter: &DeleteAclsFilter| {
            [filter.resource_type_filter, filter.pattern_type_filter, filter.operation, filter.permission_type]
        };
        let exact = AclFilter::exactly(&acl).to_deletion();
        assert_eq!(codes(&exact), [2, 3, 3, 3]);
        let names = [exact.resource_name_filter, exact.principal_filter, exact.host_filter];
        assert!(names.iter().all(Option::is_some));
        assert_eq!(codes(&AclFilter::default().to_deletion()), [MATCH_ANY_CODE; 4]);
    }
}
