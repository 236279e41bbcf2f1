//! The record of a restore point, and its checksum.

use std::collections::BTreeMap;

use chrono::{DateTime, Datelike, Timelike};
use lockgate_bucket::Bucket;
use lockgate_extensions::{DamagedObject, RestorePointStatus};
use serde::{Deserialize, Serialize};

use super::CA_KEY;

/// The record of a point. It has secrets, and so no `Debug`.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct RestorePoint {
    pub id: String,
    pub created_ms: i64,
    pub expires_ms: i64,
    pub reason: String,
    pub cluster_id: String,
    /// Identifies the cluster in which the point was created. Objects of different clusters can have the same names,
    /// so a backup has a folder for each origin.
    pub origin: u32,
    /// The id of the manifest with the point's checkpoint, by shard number.
    pub manifests: BTreeMap<u32, u64>,
    /// The content of the trust files, by name.
    pub trust_files: BTreeMap<String, String>,
    /// Whether the copy to this backup has verified the checksums of all objects. A record without the field was not verified.
    #[serde(default)]
    pub is_verified: bool,
}

/// The checksum that a stored record has beside the fields of [`RestorePoint`]. Some records have none.
#[derive(Deserialize)]
struct RecordChecksum {
    checksum: Option<u32>,
}

impl RestorePoint {
    /// The CRC-32C of the fields that a restore depends on.
    pub(super) fn checksum(&self) -> u32 {
        let fields = (&self.id, &self.cluster_id, self.origin, &self.manifests, &self.trust_files);
        crc32c::crc32c(&serde_json::to_vec(&fields).expect("strings and numbers can be serialized"))
    }

    /// Parses a record. Returns `None` if it is corrupt. The parser's message is dropped: it could quote a secret.
    pub(super) fn parse(json: &[u8]) -> Option<Self> {
        let point: Self = serde_json::from_slice(json).ok()?;
        let RecordChecksum { checksum } = serde_json::from_slice(json).ok()?;
        let is_intact = checksum.is_none_or(|stored_checksum| stored_checksum == point.checksum());
        is_intact.then_some(point)
    }

    /// The id of a point that is created at this time. Ids sort by time.
    pub fn id_at(time_ms: i64) -> String {
        let time = DateTime::from_timestamp_millis(time_ms).unwrap_or_default();
        let month_and_day = format!("{:02}{:02}", time.month(), time.day());
        let time_of_day = format!("{:02}{:02}{:02}", time.hour(), time.minute(), time.second());
        format!("{}{month_and_day}-{time_of_day}-{:03}", time.year(), time.timestamp_subsec_millis())
    }

    /// Computes a cluster's `origin`. `restored_ms` is the time when the cluster was restored, or 0. `catalog_id` is
    /// empty if the cluster's metadata has no id.
    pub fn origin_of(bucket: &Bucket, cluster_id: &str, restored_ms: i64, catalog_id: &str) -> u32 {
        crc32c::crc32c(format!("{} {cluster_id} {restored_ms}{catalog_id}", bucket.object_url("")).as_bytes())
    }

    pub fn status(&self) -> RestorePointStatus {
        let mut damaged_objects = Vec::new();
        if !self.trust_files.contains_key(CA_KEY) {
            damaged_objects.push(DamagedObject::missing(CA_KEY));
        }

        RestorePointStatus {
            id: self.id.clone(),
            created_ms: self.created_ms,
            expires_ms: Some(self.expires_ms),
            reason: self.reason.clone(),
            cluster_id: self.cluster_id.clone(),
            origin: format!("{:08x}", self.origin),
            damaged_objects,
            ..RestorePointStatus::default()
        }
    }
}
