//! Creates the [`Access`] of each request, with an index of the newest ACLs.

use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use lockgate_catalog::{Acls, CatalogImage};

use super::acl::AclIndex;
use super::audit::AuditLog;
use super::{Access, Principal, Session};

/// Keeps the index of the newest ACLs. A broker has one.
pub struct Authorizer {
    super_users: Arc<[Principal]>,
    audit: Arc<AuditLog>,
    indexed: ArcSwap<IndexedAcls>,
}

/// A set of ACLs and its index. The index is built at its first use, because super users need none, and may create
/// thousands of ACLs in a row.
pub(super) struct IndexedAcls {
    acls: Arc<Acls>,
    index: OnceLock<AclIndex>,
}

impl IndexedAcls {
    pub(super) fn new(acls: Arc<Acls>) -> Self {
        Self { acls, index: OnceLock::new() }
    }

    pub(super) fn index(&self) -> &AclIndex {
        self.index.get_or_init(|| AclIndex::new(self.acls.iter().map(AsRef::as_ref)))
    }
}

impl Authorizer {
    /// The names in `super_users` include their type, as in `User:admin`.
    pub fn new(super_users: &[String], audit: Arc<AuditLog>) -> Self {
        let super_users = super_users.iter().map(|name| Principal::parse(name)).collect();
        let indexed = ArcSwap::from_pointee(IndexedAcls::new(Arc::default()));
        Self { super_users, audit, indexed }
    }

    pub fn audit(&self) -> &Arc<AuditLog> {
        &self.audit
    }

    /// The access of a request from this session, by the ACLs of this image.
    pub fn access(&self, session: Arc<Session>, image: Arc<CatalogImage>) -> Access {
        let acls = self.index_of(&image.acls);
        Access {
            session,
            image,
            super_users: self.super_users.clone(),
            acls,
            audit: self.audit.clone(),
            owns_through_groups: true,
            is_in_plan: false,
            first_denial: None,
        }
    }

    /// Returns the cached index if it is for these ACLs, and otherwise replaces it by a new one.
    fn index_of(&self, acls: &Arc<Acls>) -> Arc<IndexedAcls> {
        // Comparing addresses is enough: the cache holds an `Arc` of its set, so no other set can have that address.
        let cached_index = self.indexed.load();
        if Arc::ptr_eq(&cached_index.acls, acls) {
            return cached_index.clone();
        }

        // Concurrent requests may index the same set twice. Both indexes are equal, so either may be kept.
        let new_index = Arc::new(IndexedAcls::new(acls.clone()));
        self.indexed.store(new_index.clone());
        new_index
    }
}

#[cfg(test)]
mod tests {
    use lockgate_catalog::CatalogRecord;
    use lockgate_catalog::acl::{AclBinding, Operation, PatternType, Permission, ResourceType};
    use lockgate_common::clock::ManualClock;

    use super::*;

    #[test]
    fn access_reuses_index_until_acls_change() {
        let audit = Arc::new(AuditLog::new(Arc::new(ManualClock::at(0))));
        let authorizer = Authorizer::new(&["User:admin".to_owned()], audit);
        let session = |user: &str| {
            Arc::new(Session { principal: Principal::user(user), host: [10, 0, 0, 1].into(), listener: "l".into() })
        };
        let may = |user: &str, image: &CatalogImage| {
            let access = authorizer.access(session(user), Arc::new(image.clone()));
            access.allows(Operation::Read, ResourceType::Topic, "orders")
        };
        let mut image = CatalogImage::default();
        assert!(!may("alice", &image));
        assert!(may("admin", &image), "a super user needs no ACL");
        let binding = AclBinding {
            resource_type: ResourceType::Topic,
            pattern_type: PatternType::Literal,
            resource_name: "orders".to_owned(),
            principal: "User:alice".to_owned(),
            host: "*".to_owned(),
            operation: Operation::Read,
            permission: Permission::Allow,
        };
        image.apply(&CatalogRecord::Acl(binding.clone()));
        assert!(may("alice", &image));
        let index = authorizer.index_of(&image.acls);
        image.apply(&CatalogRecord::ProducerIds { next: 1 });
        assert!(Arc::ptr_eq(&index, &authorizer.index_of(&image.acls)), "other changes keep the index");
        image.apply(&CatalogRecord::AclDeleted(binding));
        assert!(!may("alice", &image));
    }
}
