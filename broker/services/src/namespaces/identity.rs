//! Tells callers who they are, and which namespaces they own.

use lockgate_auth::{Access, Proof};
use lockgate_catalog::acl::Operation;
use lockgate_extensions::Identity;

pub fn identity(access: &Access) -> Identity {
    let mut super_users = Vec::new();
    // A user who may read the ACLs also needs the super users, to whom they do not apply.
    if access.allows_on_cluster(Operation::Describe) {
        super_users.extend(access.super_users().iter().map(ToString::to_string));
    }

    let session = access.session();
    Identity {
        principal: session.principal.to_string(),
        groups: session.principal.groups().iter().map(|group| group.to_string()).collect(),
        is_super_user: access.is_super_user(),
        super_users,
        namespaces: access.own_prefixes(),
        // The proof is the credential with which the client has logged in. Only tokens and certificates expire.
        expires_ms: session.principal.proof().and_then(Proof::ends_ms),
        host: session.host.to_string(),
        listener: session.listener.to_string(),
        cluster_has_namespaces: !access.image().namespaces.is_empty(),
        cluster_restored_ms: access.image().restored.as_ref().map(|restored| restored.at_ms),
    }
}
