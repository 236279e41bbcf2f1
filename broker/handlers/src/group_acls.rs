//! ACLs whose principal is a group of a token.
//!
//! They need no stored format: earlier releases read them as an Allow that matches no user.

use kafka_protocol::ResponseError;
use lockgate_auth::GROUP_TYPE;
use lockgate_auth::acl::WILDCARD;
use lockgate_catalog::acl::{AclBinding, Permission};
use lockgate_catalog::{CatalogImage, CatalogRecord, ChangeError};
use lockgate_cluster_state::Feature;

use super::ClusterServices;

/// Asks all brokers to activate the feature. It is stored as a broker config that no request shows.
const REQUEST_CONFIG: &str = "lockgate.group.acls.requested";

type AclError = (ResponseError, String);

/// Whether a request waits for all brokers to activate [`Feature::GroupAcls`].
pub fn are_group_acls_requested(image: &CatalogImage) -> bool {
    image.broker_configs.contains_key(REQUEST_CONFIG)
}

fn group_of(binding: &AclBinding) -> Option<&str> {
    binding.principal.strip_prefix(GROUP_TYPE)
}

fn check(binding: &AclBinding) -> Result<(), AclError> {
    let message = match (group_of(binding), binding.permission) {
        (Some(_), Permission::Deny) => {
            "ACLs of groups can only allow: a Deny would not apply to a token without the claim. Deny the user instead."
        }
        (Some(WILDCARD), Permission::Allow) => {
            "Group:* is not a wildcard; name one group, or use User:* for all users."
        }
        (Some(_), Permission::Allow) | (None, _) => return Ok(()),
    };
    Err((ResponseError::InvalidRequest, message.to_owned()))
}

impl ClusterServices {
    /// Replaces the bindings of groups that cannot be stored with their errors.
    pub(super) async fn admit_group_acls(&self, bindings: &mut [Result<AclBinding, AclError>]) {
        let mut activation = None;
        for entry in bindings {
            let Some(binding) = entry.as_ref().ok().filter(|binding| group_of(binding).is_some()) else { continue };
            let outcome = match (check(binding), &activation) {
                (Err(invalid), _) => Err(invalid),
                (Ok(()), Some(outcome)) => Result::clone(outcome),
                (Ok(()), None) => activation.insert(self.activate_group_acls().await).clone(),
            };
            if let Err(error) = outcome {
                *entry = Err(error);
            }
        }
    }

    /// At the first use, so that a cluster without such ACLs can still be downgraded.
    async fn activate_group_acls(&self) -> Result<(), AclError> {
        if !self.membership.is_active(Feature::GroupAcls) {
            self.request_group_acls(true).await?;
            self.wait_for_feature(Feature::GroupAcls).await;
            self.request_group_acls(false).await?;
        }
        let message = "ACLs of groups need a release that supports them on all brokers; see `lockgate cluster status`, \
                       finish the upgrade and try again.";
        match self.membership.is_active(Feature::GroupAcls) {
            true => Ok(()),
            false => Err((ResponseError::InvalidRequest, message.to_owned())),
        }
    }

    async fn request_group_acls(&self, is_requested: bool) -> Result<(), AclError> {
        let value = is_requested.then(|| "true".to_owned());
        let record = CatalogRecord::BrokerConfig { name: REQUEST_CONFIG.to_owned(), value };
        let change = |image: &CatalogImage| {
            let changed = (are_group_acls_requested(image) != is_requested).then(|| record.clone());
            Ok::<_, std::convert::Infallible>((Vec::from_iter(changed), ()))
        };
        self.catalog.change(change).await.map_err(|ChangeError::Catalog(error)| (error.code(), error.to_string()))
    }
}
