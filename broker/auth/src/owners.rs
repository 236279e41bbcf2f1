//! The rights of a namespace's owners.
//!
//! Owners are users or groups. They may do every operation on the namespace's resources that no ACL denies, and may
//! manage the ACLs inside the namespace.

use lockgate_catalog::acl::{AclBinding, CLUSTER_NAME, Operation, ResourceType};
use lockgate_catalog::namespaces::StoredNamespace;

use super::Access;

impl Access {
    /// Whether the session owns the namespace. An ACL that denies All on the cluster blocks a user, so it ends every ownership.
    pub fn owns(&self, namespace: &StoredNamespace) -> bool {
        let principal = &self.session.principal;
        let owners = &namespace.spec.owners;
        let is_listed_as_owner = owners.contains(principal.as_str())
            || (self.owns_through_groups && owners.iter().any(|owner| self.is_in_group(owner)));
        is_listed_as_owner && !self.is_denied(Operation::All, &[(ResourceType::Cluster, CLUSTER_NAME)])
    }

    fn is_in_group(&self, name: &str) -> bool {
        self.session.principal.groups().binary_search_by(|group| (**group).cmp(name)).is_ok()
    }

    fn is_denied(&self, operation: Operation, resources: &[(ResourceType, &str)]) -> bool {
        self.acls.index().denies(&self.session.principal, self.session.host, operation, resources)
    }

    pub fn own_prefixes(&self) -> Vec<String> {
        self.own_namespaces().map(|namespace| namespace.spec.prefix.clone()).collect()
    }

    pub fn own_namespaces(&self) -> impl Iterator<Item = &StoredNamespace> {
        self.image.namespaces.iter().filter(|namespace| self.owns(namespace))
    }

    /// The same access without the ownerships that come from groups.
    /// It is for rights that outlast the session, because the user may have left the group by then.
    pub fn without_ownership_through_groups(&self) -> Self {
        Self { owns_through_groups: false, ..self.clone() }
    }

    /// Whether the ACL lies wholly inside a namespace of the session.
    pub fn owns_acl(&self, acl: &AclBinding) -> bool {
        self.image.namespaces.of_acl(acl).is_some_and(|namespace| self.owns(namespace))
    }

    /// Whether the session may do the operation on the cluster. A denial is not audited.
    pub fn allows_on_cluster(&self, operation: Operation) -> bool {
        self.allows_unaudited(operation, ResourceType::Cluster, CLUSTER_NAME)
    }

    /// Whether the session may do the operation on the cluster, or is an owner, which may do it inside its namespaces.
    pub fn allows_on_cluster_or_owns(&self, operation: Operation) -> bool {
        let owns_any_namespace = self.own_namespaces().next().is_some();
        owns_any_namespace || self.allows(operation, ResourceType::Cluster, CLUSTER_NAME)
    }

    /// Whether the session owns the namespace of the first resource, and no ACL denies the operation on any of the resources.
    pub fn allows_as_owner(&self, operation: Operation, resources: &[(ResourceType, &str)]) -> bool {
        let Some(&(resource, name)) = resources.first() else { return false };
        let Some(namespace) = self.image.namespaces.of(resource, name) else { return false };
        self.owns(namespace) && !self.is_denied(operation, resources)
    }
}
