//! Damage in a cluster's bucket: the requests and reports of checks and repairs, and the damage that brokers notice.

use serde::{Deserialize, Serialize};

use super::RestorePointStatus;

/// A request in [`DAMAGE_TAG`](super::DAMAGE_TAG). The response is a [`DamageProgress`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DamageRequest {
    /// A random number that the client chooses for the task. Requests with the same id wait for the same result.
    pub id: u64,
    /// The task to start, which only the first request has.
    pub start: Option<DamageTask>,
    /// The fingerprint of the bucket that the client wants to check. A copy of a bucket lists the same brokers as the
    /// original, so a request about the copy would otherwise be run on the original.
    pub bucket: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DamageTask {
    pub repair: bool,
    /// Whether the data objects are read, too.
    pub checksums: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DamageProgress {
    /// The task is running, and does not know yet how much it has to check.
    Running,
    /// The task is running, and has checked so many bytes of records.
    Checking {
        done_bytes: u64,
        total_bytes: u64,
    },
    OtherBucket,
    Done(DamageReport),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DamageReport {
    /// The number of shards that were checked.
    pub shards: usize,
    pub damaged: Vec<DamagedShard>,
    /// Damaged objects outside the shards. A repair cannot replace them.
    pub other_objects: Vec<DamagedObject>,
    pub damaged_points: Vec<RestorePointStatus>,
    /// The shards that name journal members. Their newest acknowledged records may be only on these brokers' disks, which
    /// a check does not read.
    #[serde(default = "lockgate_common::previous_release::omitted_field")]
    pub journal_shards: Vec<u32>,
    /// The shards that are offline until their journal members answer. Only running brokers know them.
    #[serde(default = "lockgate_common::previous_release::omitted_field")]
    pub waiting_shards: Vec<u32>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DamagedShard {
    pub shard: u32,
    pub objects: Vec<DamagedObject>,
    pub records: Vec<UnreadableRecords>,
    /// Further effects of a repair, as sentences for the operator.
    pub consequences: Vec<String>,
    /// After a repair: the folder below the cluster's URL with this report and the damaged objects.
    pub set_aside: Option<String>,
    /// Why a repair did not succeed.
    pub error: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DamagedObject {
    /// The object's path below the cluster's URL.
    pub name: String,
    /// `missing`, `corrupt` or `repair unfinished`.
    pub state: String,
}

impl DamagedObject {
    pub fn missing(name: &str) -> Self {
        Self { name: name.to_owned(), state: "missing".to_owned() }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct UnreadableRecords {
    /// The topic's name, or its id if the catalog does not know it.
    pub topic: String,
    pub partition: i32,
    pub first_offset: i64,
    /// `None` if the end is not known.
    pub last_offset: Option<i64>,
    /// `lost`, `possibly lost`, or `offline` until a repair.
    pub state: String,
}

/// Damage that a broker has noticed in normal operation, without a check.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct NoticedDamage {
    pub shard: u32,
    /// One of the constants of this type.
    pub kind: String,
    /// The number of affected shards, objects, partitions or merges.
    pub count: usize,
    pub detail: String,
}

impl NoticedDamage {
    pub const OFFLINE: &str = "offline";
    pub const MISSING_OBJECTS: &str = "missing objects";
    pub const UNREADABLE: &str = "unreadable partitions";
    pub const FAILING_MERGES: &str = "failing merges";
}
