//! Reads the row with a shard's journal members from the bucket, without becoming the shard's owner.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use lockgate_bucket::Bucket;
use lockgate_log::store::StoreError;

use crate::check::cursor::{Cursor, key_range};
use crate::check::snapshot::Snapshot;
use crate::keys::{self, SegmentPrefix};
use crate::unknown;

/// What the next owner of a shard would find.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredJournalRow {
    /// The content of the row, or `None` if the shard has no members.
    pub members: Option<Bytes>,
    /// The sequence number of the last write in the bucket.
    pub last_write: u64,
    /// Owners with a lower epoch than this one can write no more.
    pub fencing_epoch: u64,
}

/// Fails if objects of the shard are missing or damaged, because the row may be among them.
pub fn read_stored_journal_row(bucket: &Bucket, shard: u32) -> BoxFuture<'_, Result<StoredJournalRow, StoreError>> {
    Box::pin(async move {
        let snapshot = Snapshot::read(bucket, shard).await?;
        let key = keys::journal_members();
        let later_keys = key.clone()..key_range(SegmentPrefix::META).end;
        let first_row = Cursor::new(&snapshot, SegmentPrefix::META, key.clone()).next(&later_keys).await?;
        let members = first_row.filter(|(first_key, _)| *first_key == key).map(|(_, value)| value);

        let damaged = || unknown(format_args!("objects of shard {shard} are missing or damaged"));
        let manifest = snapshot.manifest.as_ref().ok_or_else(damaged)?;
        if snapshot.lacks_rows(SegmentPrefix::META) {
            return Err(damaged());
        }

        let last_in_wal = snapshot.wal.values().map(|row| row.seq).max().unwrap_or_default();
        // An opening raises the manifest's epoch before it fences the old owner, and the floor's afterwards.
        Ok(StoredJournalRow {
            members,
            last_write: manifest.last_l0_seq().max(last_in_wal),
            fencing_epoch: snapshot.floor.epoch,
        })
    })
}
