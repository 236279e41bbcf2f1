//! ACLs whose principal is `Group:<name>`: a group of users that a client's token names, not a consumer group.
//!
//! They need no new catalog format, because earlier releases read them as an Allow that matches no user.

use kafka_protocol::ResponseError;
use lockgate_auth::GROUP_TYPE;
use lockgate_auth::acl::WILDCARD;
use lockgate_catalog::acl::{AclBinding, Permission};
use lockgate_cluster_state::Feature;

use super::acls::AclError;
use crate::cluster::ClusterServices;

fn group_of(binding: &AclBinding) -> Option<&str> {
    binding.principal.strip_prefix(GROUP_TYPE)
}

fn is_valid_group_binding(entry: &Result<AclBinding, AclError>) -> bool {
    entry.as_ref().is_ok_and(|binding| group_of(binding).is_some())
}

fn check(binding: &AclBinding) -> Result<(), AclError> {
    let Some(group) = group_of(binding) else { return Ok(()) };
    let message = match binding.permission {
        Permission::Deny => {
            "ACLs of groups can only allow: a Deny would not apply to a token without the claim. Deny the user instead."
        }
        Permission::Allow if group == WILDCARD => {
            "Group:* is not a wildcard; name one group, or use User:* for all users."
        }
        Permission::Allow => return Ok(()),
    };
    Err((ResponseError::InvalidRequest, message.to_owned()))
}

impl ClusterServices {
    /// Replaces the bindings of groups that cannot be stored with their errors.
    pub(crate) async fn admit_group_acls(&self, bindings: &mut [Result<AclBinding, AclError>]) {
        for entry in bindings.iter_mut() {
            if let Ok(binding) = entry
                && let Err(error) = check(binding)
            {
                *entry = Err(error);
            }
        }

        // Invalid bindings alone must not activate the feature.
        if !bindings.iter().any(is_valid_group_binding) {
            return;
        }
        if let Err(error) = self.require_feature(Feature::GroupAcls).await {
            for entry in bindings.iter_mut().filter(|entry| is_valid_group_binding(entry)) {
                *entry = Err((error.code, error.reason.clone()));
            }
        }
    }
}
