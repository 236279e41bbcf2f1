//! The ACLs that differ only in their operation, and so are one Terraform resource.

use std::collections::BTreeSet;

use super::acls::{Acl, AclFilter, AclOperation, AclPatternType, AclPermission, AclResourceType};

/// All parts of an ACL except its operation. Exported ACLs are sorted by these fields in this order.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct AclScope {
    pub principal: String,
    pub resource_type: AclResourceType,
    pub resource_name: String,
    pub pattern_type: AclPatternType,
    pub host: String,
    pub permission: AclPermission,
}

impl AclScope {
    pub fn acl(&self, operation: AclOperation) -> Acl {
        Acl {
            resource_type: self.resource_type,
            resource_name: self.resource_name.clone(),
            pattern_type: self.pattern_type,
            principal: self.principal.clone(),
            host: self.host.clone(),
            operation,
            permission: self.permission,
        }
    }

    /// The id with which Terraform imports these operations of the scope. Its parts are separated by `|`.
    pub fn import_id(&self, operations: &BTreeSet<AclOperation>) -> String {
        let operations: Vec<_> = operations.iter().map(|operation| operation.name()).collect();
        let AclScope { resource_type, pattern_type, permission, .. } = self;
        format!(
            "{}|{}|{}|{permission}|{resource_type}|{}|{pattern_type}",
            escape_id_part(&self.principal),
            escape_id_part(&self.host),
            operations.join(","),
            escape_id_part(&self.resource_name)
        )
    }

    /// Matches the ACLs of this scope, whatever their operation.
    pub fn filter(&self) -> AclFilter {
        AclFilter { operation: None, ..AclFilter::exactly(&self.acl(AclOperation::All)) }
    }
}

/// Percent-encodes the separator `|`, and `%` itself.
fn escape_id_part(text: &str) -> String {
    text.replace('%', "%25").replace('|', "%7C")
}

impl From<&Acl> for AclScope {
    fn from(acl: &Acl) -> Self {
        Self {
            principal: acl.principal.clone(),
            host: acl.host.clone(),
            resource_type: acl.resource_type,
            resource_name: acl.resource_name.clone(),
            pattern_type: acl.pattern_type,
            permission: acl.permission,
        }
    }
}
