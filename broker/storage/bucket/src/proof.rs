//! Ownership proofs for a slow bucket. [`Shard::prove_ownership`] needs two requests in a row, and waits for SlateDB's other
//! work on the manifest. A listing costs more, but is one request, and several can run at once.

use std::sync::Arc;

use futures_util::TryStreamExt;
use lockgate_bucket::Bucket;
use lockgate_log::store::StoreError;

use super::database_store::DatabaseStore;
use super::listing::number;
use super::shard::shard_path;
use super::{Shard, unknown};

impl Shard {
    /// Checks that no other broker had opened the shard when the call began.
    pub async fn prove_ownership_by_listing(&self, bucket: &Bucket) -> Result<(), StoreError> {
        let shard = self.number();
        let path = shard_path(bucket, self.number());
        let failed = |error: &dyn std::fmt::Display| unknown(format_args!("the manifest of shard {shard}: {error}"));

        let folder = path.clone().join("manifest");
        // Without its extension, this name sorts just before the known manifest.
        let offset = folder.clone().join(format!("{:020}", self.context.db.manifest().id()));
        let listed = bucket.store.list_with_offset(Some(&folder), &offset).try_collect::<Vec<_>>().await;
        let newest = listed.map_err(|error| failed(&error))?.iter().filter_map(|object| number(&object.location)).max();
        let newest = newest.ok_or_else(|| failed(&"not found"))?;

        let mut manifest = self.context.db.manifest();
        if manifest.id() < newest {
            let admin = DatabaseStore::admin(bucket, &path);
            let read = admin.read_manifest(Some(newest)).await.map_err(|error| failed(&error))?;
            manifest = read.ok_or_else(|| failed(&"not found"))?;
        }
        self.check_writer_epoch(manifest.writer_epoch())
    }

    /// Fails unless the manifest's writer epoch is that of this owner, and the shard is usable.
    pub(super) fn check_writer_epoch(&self, stored_epoch: u64) -> Result<(), StoreError> {
        if i32::try_from(stored_epoch) != Ok(self.epoch()) {
            return Err(StoreError::NotOwner(Arc::from(format!("shard {} was taken over", self.number()))));
        }
        self.context.check_usable()
    }
}
