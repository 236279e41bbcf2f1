//! Authentication and authorization: SASL, tokens, principals, ACLs, quotas and the audit log.
//!
//! A service takes an [`AuthorizedRequest`], which only [`authorize`] creates. So a handler without an ACL check does
//! not compile. The checks are in `guard`, one file per request family.

pub mod acl;
pub mod audit;
mod authorizer;
mod connection_id;
pub mod credentials;
mod guard;
pub mod java_regex;
pub mod kerberos;
pub mod limits;
pub mod mapping;
mod missing_right;
mod operations;
mod owners;
mod principal;
mod proof;
pub mod quota;
pub mod sasl;
pub mod token;
mod token_bucket;

use std::net::{IpAddr, Ipv4Addr};
use std::sync::{Arc, OnceLock};

use kafka_protocol::ResponseError;

pub use authorizer::Authorizer;
pub use connection_id::ConnectionId;
pub use guard::{DeniedConfigs, DeniedShareOffsets, PlanRequest, TopicVisibility, requests_cluster_status};
pub use operations::supported_operations;
pub use principal::{GROUP_TYPE, Principal};
pub use proof::{Proof, RevocationCheck};

use lockgate_catalog::CatalogImage;
use lockgate_catalog::acl::{Operation, ResourceType};
use lockgate_common::clock::SystemClock;

use audit::AuditLog;
use authorizer::IndexedAcls;

/// An authenticated connection, as far as authorization needs it.
#[derive(Clone, Debug)]
pub struct Session {
    pub principal: Principal,
    pub host: IpAddr,
    /// Name of the listener that the client connected to.
    pub listener: Arc<str>,
}

/// The permissions of one session, by one catalog image. An operation is allowed to a super user, by an ACL, or to an
/// owner of the resource's namespace.
#[derive(Clone)]
pub struct Access {
    session: Arc<Session>,
    image: Arc<CatalogImage>,
    super_users: Arc<[Principal]>,
    acls: Arc<IndexedAcls>,
    audit: Arc<AuditLog>,
    /// Whether the groups of the session's token make it an owner of namespaces.
    owns_through_groups: bool,
    /// See [`Self::in_plan`].
    is_in_plan: bool,
    /// The cell that receives the first denial. `None` until [`Self::watch_denials`] is called.
    first_denial: Option<Arc<OnceLock<Denial>>>,
}

/// A resource on which an operation was denied.
pub struct Denial {
    pub resource: ResourceType,
    pub name: String,
}

impl Session {
    /// A session for changes that the broker makes by itself. The audit log shows `name`, such as `Mirror:name`, as the user,
    /// and `broker_part` as the listener.
    pub fn internal(name: &str, broker_part: &str) -> Self {
        Self { principal: Principal::parse(name), host: Ipv4Addr::UNSPECIFIED.into(), listener: broker_part.into() }
    }
}

impl Access {
    /// Builds a new index of the image's ACLs, for a single use. Connections use an [`Authorizer`], which keeps the
    /// index.
    pub fn new(session: Arc<Session>, image: Arc<CatalogImage>, super_users: Arc<[Principal]>) -> Self {
        let acls = Arc::new(IndexedAcls::new(image.acls.clone()));
        let audit = Arc::new(AuditLog::new(Arc::new(SystemClock)));
        Self {
            session,
            image,
            super_users,
            acls,
            audit,
            owns_through_groups: true,
            is_in_plan: false,
            first_denial: None,
        }
    }

    pub fn session(&self) -> &Session {
        &self.session
    }

    /// The catalog as it was when the request was authorized.
    pub fn image(&self) -> &Arc<CatalogImage> {
        &self.image
    }

    /// Whether the session may do the operation. A denial is written to the audit log.
    pub fn allows(&self, operation: Operation, resource: ResourceType, name: &str) -> bool {
        let allowed = self.allows_unaudited(operation, resource, name);
        if !allowed {
            self.log_denied(operation, resource, name);
        }
        allowed
    }

    /// Like [`Self::allows`] without an audit entry, for lists that omit the resources that the client may not see.
    pub fn allows_unaudited(&self, operation: Operation, resource: ResourceType, name: &str) -> bool {
        self.allows_together(operation, &[(resource, name)])
    }

    /// Whether the session may describe the topic. A denial is not audited.
    pub fn sees_topic(&self, name: &str) -> bool {
        self.allows_unaudited(Operation::Describe, ResourceType::Topic, name)
    }

    /// Like [`Self::allows_unaudited`], by the ACLs of several resources: one has to allow the operation, and none may deny it.
    pub fn allows_together(&self, operation: Operation, resources: &[(ResourceType, &str)]) -> bool {
        let principal = &self.session.principal;
        let host = self.session.host;
        if self.is_super_user() {
            return true;
        }

        let is_allowed_by_acls = match resources {
            // A record in the registry's topic can change any subject, regardless of its ACLs and compatibility level.
            [(ResourceType::Topic, name)] if operation == Operation::Write && self.is_registry_topic(name) => {
                self.acls.index().allows_by_name(principal, host, operation, ResourceType::Topic, name)
            }
            _ => self.acls.index().allows_together(principal, host, operation, resources),
        };
        is_allowed_by_acls || self.allows_as_owner(operation, resources)
    }

    /// Whether the schema registry has stored schemas in this topic.
    fn is_registry_topic(&self, name: &str) -> bool {
        let registry_topic = self.image.schema_ids.topic.and_then(|id| self.image.topic_by_id(id));
        registry_topic.is_some_and(|topic| topic.name.as_str() == name)
    }

    pub fn audit(&self) -> &Arc<AuditLog> {
        &self.audit
    }

    pub fn log_denied(&self, operation: Operation, resource: ResourceType, name: &str) {
        self.audit.log_denied(&self.session, operation, resource, name);
        if let Some(first_denial) = &self.first_denial {
            first_denial.get_or_init(|| Denial { resource, name: name.to_owned() });
        }
    }

    /// Returns a cell that gets the first denial that this access, or a later copy of it, logs.
    pub fn watch_denials(&mut self) -> Arc<OnceLock<Denial>> {
        self.first_denial.get_or_insert_default().clone()
    }

    /// Whether the session may do the operation on any resource of the type (Kafka's authorizeByResourceType).
    pub fn allows_any(&self, operation: Operation, resource: ResourceType) -> bool {
        let principal = &self.session.principal;
        self.is_super_user()
            || self.acls.index().allows_any(principal, self.session.host, operation, resource)
            || self
                .own_namespaces()
                .any(|namespace| self.allows_as_owner(operation, &[(resource, &namespace.spec.prefix)]))
    }

    /// The same access for a request that [is a plan](PlanRequest). It allows no more than before.
    #[must_use]
    pub fn in_plan(self) -> Self {
        Self { is_in_plan: true, ..self }
    }

    /// Whether the request stores nothing, and leaves open who makes the change, so that rights to make it are not checked.
    pub fn is_in_plan(&self) -> bool {
        self.is_in_plan
    }

    pub fn super_users(&self) -> &[Principal] {
        &self.super_users
    }

    pub fn is_super_user(&self) -> bool {
        self.super_users.contains(&self.session.principal)
    }
}

/// Why a whole request is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AuthorizationError(pub ResponseError);

/// The ACL checks of a request type.
pub trait AuthorizeRequest: Sized {
    /// Denied items, with all that their responses need.
    type Denied;

    /// Removes the denied items from the request and returns them, or refuses the whole request.
    fn authorize(&mut self, access: &Access) -> Result<Self::Denied, AuthorizationError>;
}

/// A request that has passed its ACL checks. Other crates can take one apart, but cannot create one.
#[non_exhaustive]
pub struct AuthorizedRequest<R: AuthorizeRequest> {
    /// The request without its denied items.
    pub request: R,
    pub denied: R::Denied,
    /// The client's permissions, for further checks.
    pub access: Access,
}

/// The only constructor of [`AuthorizedRequest`]. A request that is refused as a whole is returned, since its response
/// may need it.
pub fn authorize<R: AuthorizeRequest>(
    mut request: R,
    access: Access,
) -> Result<AuthorizedRequest<R>, (AuthorizationError, R)> {
    match request.authorize(&access) {
        Ok(denied) => Ok(AuthorizedRequest { request, denied, access }),
        Err(refusal) => Err((refusal, request)),
    }
}
