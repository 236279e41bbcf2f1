//! *Data objects*: large runs of batches that are written to the bucket once. SlateDB has only pointers to them. The
//! batches that SlateDB stores itself are *inline*.
//!
//! Invariants:
//!
//! 1. No row that names an object is given to SlateDB before the upload has succeeded.
//! 2. A name is never used twice, and a retry uploads the same bytes. An upload that fails ends the shard.
//! 3. An owner deletes only objects up to its own last durable one, and reads this bound before it decides what is live.
//! 4. Only durable log starts, deletions and replacements make an object dead. It is deleted `garbage_age` later.
//! 5. A missing or damaged object is an error, never a gap.

pub(super) mod layout;
pub(super) mod read;
pub(super) mod select;
pub(super) mod sweep;
pub(super) mod upload;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use object_store::ObjectStore;
use object_store::path::Path;

use self::layout::{ObjectId, ObjectName};
use self::sweep::task::SweepState;

fn objects_folder(shard: &Path) -> Path {
    shard.clone().join("records")
}

/// The data objects of an open shard.
pub(super) struct DataObjects {
    pub(super) store: Arc<dyn ObjectStore>,
    /// The folder of the objects, which has one folder for each segment prefix.
    pub(super) folder: Path,
    /// Whether the shard has durably switched to format 5, which allows data objects.
    enabled: AtomicBool,
    last_durable_id_bits: AtomicU64,
    pub(super) sweep: SweepState,
}

impl DataObjects {
    /// `epoch` is the writer epoch of this opening, which has fenced the owners of all earlier objects.
    pub(super) fn new(store: Arc<dyn ObjectStore>, shard: &Path, epoch: u32, enabled: bool) -> Self {
        let last_durable_id_bits = AtomicU64::new(ObjectId { epoch, counter: 0 }.to_bits());
        Self {
            store,
            folder: objects_folder(shard),
            enabled: AtomicBool::new(enabled),
            last_durable_id_bits,
            sweep: SweepState::default(),
        }
    }

    pub(super) fn path(&self, name: ObjectName) -> Path {
        name.path(&self.folder)
    }

    /// Whether the shard may write data objects, and use the other additions of format 5.
    pub(super) fn are_enabled(&self) -> bool {
        self.enabled.load(Ordering::Acquire)
    }

    pub(super) fn enable(&self) {
        self.enabled.store(true, Ordering::Release);
    }

    /// The last object such that the rows of all objects up to it are durable, or will never be.
    pub(super) fn last_durable(&self) -> ObjectId {
        ObjectId::from_bits(self.last_durable_id_bits.load(Ordering::Acquire))
    }

    pub(super) fn advance_last_durable(&self, id: ObjectId) {
        self.last_durable_id_bits.fetch_max(id.to_bits(), Ordering::AcqRel);
    }
}
