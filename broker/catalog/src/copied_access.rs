//! Tracks which ACLs, quotas and users were copied by a mirror.
//!
//! Mirrors keep the items in [`CatalogImage::copied_access`] equal to their source. If anyone but a mirror changes one,
//! it is removed from that list: it is then this cluster's own.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::acl::AclBinding;
use crate::quota::QuotaEntity;
use crate::{CatalogImage, CatalogRecord};

/// Something that a mirror can copy: one ACL, all quotas of an entity, or all credentials of a user.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum AccessItem {
    Acl(AclBinding),
    Quota(QuotaEntity),
    User(String),
}

impl AccessItem {
    /// The records that create this item as it is in the image; none if the image lacks it.
    pub fn records(&self, image: &CatalogImage) -> Vec<CatalogRecord> {
        match self {
            Self::Acl(acl) if image.acls.contains(acl) => vec![CatalogRecord::Acl(acl.clone())],
            Self::Acl(_) => Vec::new(),
            Self::Quota(entity) => {
                let Some(values) = image.quotas.get(entity) else { return Vec::new() };
                values
                    .iter()
                    .map(|(&key, &value)| CatalogRecord::ClientQuota {
                        entity: entity.clone(),
                        key,
                        value: Some(value),
                    })
                    .collect()
            }
            Self::User(user) => {
                let Some(credentials) = image.users.get(user) else { return Vec::new() };
                let records = credentials.iter().map(|(&mechanism, credential)| CatalogRecord::UserCredential {
                    user: user.clone(),
                    mechanism,
                    credential: credential.clone(),
                });
                records.collect()
            }
        }
    }

    /// The records that remove this item from the image.
    pub fn removal(&self, image: &CatalogImage) -> Vec<CatalogRecord> {
        self.records(image)
            .into_iter()
            .filter_map(|record| match record {
                CatalogRecord::Acl(acl) => Some(CatalogRecord::AclDeleted(acl)),
                CatalogRecord::ClientQuota { entity, key, .. } => {
                    Some(CatalogRecord::ClientQuota { entity, key, value: None })
                }
                CatalogRecord::UserCredential { user, mechanism, .. } => {
                    Some(CatalogRecord::UserCredentialDeleted { user, mechanism })
                }
                // `records` returns no other kinds.
                _ => None,
            })
            .collect()
    }
}

impl fmt::Display for AccessItem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Acl(acl) => write!(f, "ACL {acl}"),
            Self::Quota(entity) => write!(f, "quota of {entity}"),
            Self::User(name) => write!(f, "user {name}"),
        }
    }
}

impl CatalogImage {
    /// Makes the item that `record` changes this cluster's own. If the change is a mirror's, a
    /// [`CatalogRecord::AccessCopied`] follows and marks the item as a copy again.
    pub(crate) fn unmark_as_copy(&mut self, record: &CatalogRecord) {
        if self.copied_access.is_empty() {
            return;
        }

        let item = match record {
            CatalogRecord::Acl(acl) | CatalogRecord::AclDeleted(acl) => AccessItem::Acl(acl.clone()),
            CatalogRecord::ClientQuota { entity, .. } => AccessItem::Quota(entity.clone()),
            CatalogRecord::UserCredential { user, .. } | CatalogRecord::UserCredentialDeleted { user, .. } => {
                AccessItem::User(user.clone())
            }
            _ => return,
        };
        // Look first, because `make_mut` clones a map that other images share.
        if self.copied_access.contains_key(&item) {
            Arc::make_mut(&mut self.copied_access).remove(&item);
        }
    }

    pub(crate) fn copied_access_snapshot(&self) -> impl Iterator<Item = CatalogRecord> {
        let copies = self.copied_access.iter();
        copies.map(|(item, id)| CatalogRecord::AccessCopied { item: item.clone(), source_cluster_id: id.clone() })
    }
}
