//! Supports mirrors that copy ACLs, quotas and users from a source cluster.
//!
//! In the destination cluster, the `checked_*` functions validate each copied item like a client's request to create it.
//! In the source cluster, [`credentials`] gives out the users' SCRAM credentials.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_client_quotas_request::EntryData;
use kafka_protocol::messages::create_acls_request::AclCreation;
use lockgate_auth::acl::WILDCARD;
use lockgate_auth::{Access, Principal};
use lockgate_catalog::acl::{AclBinding, CLUSTER_NAME, Operation, ResourceType};
use lockgate_catalog::copied_access::AccessItem;
use lockgate_catalog::quota::QuotaEntity;
use lockgate_catalog::scram::PasswordKeys;
use lockgate_catalog::{Catalog, CatalogImage, CatalogRecord, ScramMechanism, UserCredentials};
use lockgate_common::limits::QUOTA_ENTITIES;
use lockgate_common::names::{FIRST_USERS, is_mirror_login};
use lockgate_config::Config;
use lockgate_extensions::{Credentials, CredentialsQuery, PasswordAge};

use crate::Services;
use crate::access::acls::{MAX_BINDINGS, admit};
use crate::access::quotas;
use crate::access::users::{MAX_ITERATIONS, MAX_NAME, MAX_SALT, MAX_USERS, MIN_ITERATIONS, can_keep_previous_password};
use crate::control::ControlError;

pub fn checked_acl(acl: &AclCreation) -> Result<AclBinding, String> {
    admit(acl).map_err(|(_code, reason)| reason)
}

/// Checks a quota, and returns its records in the form of [`AccessItem::records`].
pub fn checked_quota(entry: &EntryData) -> Result<(QuotaEntity, Vec<CatalogRecord>), String> {
    let entity = quotas::entity(entry)?;

    // Apply the quota to an empty catalog and read it back, so that the records look like those of a stored quota.
    let mut image = CatalogImage::default();
    for record in &quotas::records(&image, &entity, &entry.ops)? {
        image.apply(record);
    }
    Ok((entity.clone(), AccessItem::Quota(entity).records(&image)))
}

/// Checks a user, and returns its records in the form of [`AccessItem::records`].
pub fn checked_user(
    config: &Config,
    catalog: &Catalog,
    name: &str,
    credentials: &UserCredentials,
) -> Result<Vec<CatalogRecord>, &'static str> {
    if config.super_users.iter().any(|user| Principal::parse(user) == Principal::user(name)) {
        return Err("it is in `super_users` here");
    }

    let mut records = Vec::new();
    for (&mechanism, credential) in credentials {
        let is_valid = (1..=MAX_NAME).contains(&name.len())
            && (MIN_ITERATIONS..=MAX_ITERATIONS).contains(&(credential.iterations as i32))
            && (1..=MAX_SALT).contains(&credential.salt.len())
            && PasswordAge::ALL
                .into_iter()
                .filter_map(|age| credential.keys(age))
                .all(|keys| are_valid(&keys, mechanism));
        if !is_valid {
            return Err("its credential is not valid");
        }

        let mut credential = credential.clone();
        if !can_keep_previous_password(&catalog.image()) {
            credential.previous = None;
        }
        records.push(CatalogRecord::UserCredential { user: name.to_owned(), mechanism, credential });
    }
    Ok(records)
}

/// Both keys are hashes of the mechanism's length, and an id is at most a salt.
fn are_valid(keys: &PasswordKeys, mechanism: ScramMechanism) -> bool {
    keys.stored_key.len() == mechanism.octets()
        && keys.server_key.len() == mechanism.octets()
        && keys.id.len() <= MAX_SALT
}

/// Refuses records that would take the cluster beyond its limits of ACLs, quotas or users.
pub fn check_limits(image: &CatalogImage, records: &[CatalogRecord]) -> Result<(), String> {
    let mut after = image.clone();
    for record in records {
        after.apply(record);
    }

    check_count("ACL", image.acls.len(), after.acls.len(), MAX_BINDINGS)?;
    check_count("quota", image.quotas.len(), after.quotas.len(), QUOTA_ENTITIES)?;
    check_count("user", image.users.len(), after.users.len(), MAX_USERS)
}

fn check_count(kind: &str, old_count: usize, new_count: usize, limit: usize) -> Result<(), String> {
    // A cluster that is beyond a limit already may still get changes that add nothing.
    if new_count > limit && new_count > old_count {
        return Err(format!("{kind} limit reached: the limit is {limit}, so not all are copied"));
    }
    Ok(())
}

/// Whether the caller is a user that a mirror has created for itself in this cluster.
pub fn is_own_login_of_mirror(access: &Access) -> bool {
    let user = access.session().principal.name();
    is_mirror_login(user) && access.image().users.contains_key(user)
}

/// Kafka's ACLs have no operation for reading credentials. A mirror's own login gets DescribeTokens on all users for it, which
/// allows nothing else here.
fn may_read_credentials(access: &Access) -> bool {
    access.is_super_user()
        || (is_own_login_of_mirror(access)
            && access.allows_unaudited(Operation::DescribeTokens, ResourceType::User, WILDCARD))
}

/// Gives a mirror the users' credentials, or only their fingerprint if the query shows that the mirror has them already.
/// [`FIRST_USERS`] are left out, because each cluster creates its own. So are the logins of mirrors.
pub fn credentials(
    services: &Services,
    access: &Access,
    query: &CredentialsQuery,
) -> Result<Credentials, ControlError> {
    if !may_read_credentials(access) {
        access.log_denied(Operation::All, ResourceType::Cluster, CLUSTER_NAME);
        return Err(ControlError { code: ResponseError::ClusterAuthorizationFailed, reason: String::new() });
    }

    let session = access.session();
    let has_tls =
        services.config.listeners.iter().any(|listener| *listener.name == *session.listener && listener.protocol.tls());
    if !has_tls {
        let reason = "credentials are given out only on a listener with TLS".to_owned();
        return Err(ControlError { code: ResponseError::PolicyViolation, reason });
    }

    let users: BTreeMap<_, _> = access
        .image()
        .users
        .iter()
        .filter(|(name, _)| !FIRST_USERS.contains(&name.as_str()) && !is_mirror_login(name))
        .map(|(name, credentials)| (name, &**credentials))
        .collect();
    let users_json = serde_json::json!(users);

    let mut hasher = DefaultHasher::new();
    users_json.to_string().hash(&mut hasher);
    let fingerprint = hasher.finish();
    if query.known == Some(fingerprint) {
        return Ok(Credentials { fingerprint, users: None });
    }

    services.clients.authorizer.audit().log_read(session, "ReadCredentials");
    Ok(Credentials { fingerprint, users: Some(users_json) })
}
