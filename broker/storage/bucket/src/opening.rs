//! Opens a shard's database, and says why if that fails.
//!
//! Each opening raises the database's writer epoch. That fences earlier owners: their writes fail from then on.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{Either, select};
use lockgate_bucket::Bucket;
use lockgate_bucket::answers::on_each_answer;
use lockgate_log::store::StoreError;
use object_store::path::Path;
use slatedb::compactor::CompactorBuilder;
use slatedb::{BlockCachePolicy, CacheTarget, CloseReason, Db, DbBuilder, ErrorKind};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::cold::filter::filter_policies;
use super::database_store::DatabaseStore;
use super::integrity::{check_complete, name_damage};
use super::keys::SegmentPrefixExtractor;
use super::merges::ShardMerges;
use super::merges::polls::MergePolls;
use super::progress::Progress;
use super::registry::PartitionRegistry;
use super::repair::LOCK_EXTRACTOR_NAME;
use super::retention::ShardRetention;
use super::settings::ShardEnvironment;
use super::shard::{close_database, shard_path};
use super::{corrupt, unknown};

pub(super) struct OpenDatabase {
    pub(super) db: Db,
    pub(super) registry: Arc<PartitionRegistry>,
    pub(super) last_written_wal_id: watch::Receiver<u64>,
}

/// Opens the database, which fences its earlier owners. With `expected_epoch`, it fails if the stored writer epoch differs.
pub(super) async fn open_database(
    bucket: Bucket,
    number: u32,
    expected_epoch: Option<u64>,
    environment: ShardEnvironment,
    progress: Progress,
) -> Result<OpenDatabase, StoreError> {
    let ShardEnvironment { settings, clock, cold_reads, merges: broker_merges, .. } = environment;
    let path = shard_path(&bucket, number);
    let registry = Arc::new(PartitionRegistry::default());
    // It ends the waits between the compactor's polls when the store has written new work for it.
    let polling_clock = MergePolls::new(clock.clone(), &settings);
    let store = DatabaseStore::new(&bucket, &path).with_progress(progress.clone());
    let store = Arc::new(store.with_merges(polling_clock.clone(), broker_merges.uploads.clone()));

    let retention = ShardRetention { registry: registry.clone(), clock };
    let shard_merges = Arc::new(ShardMerges {
        retention,
        broker: broker_merges,
        polls: polling_clock.clone(),
        l0_bytes: settings.l0_bytes as u64,
    });
    let compactor = CompactorBuilder::new(path.clone(), store.clone())
        .with_options(settings.compactor())
        .with_scheduler_supplier(shard_merges.clone())
        .with_compaction_filter_supplier(shard_merges);

    let mut builder = Db::builder(path, cold_reads.queued_store(store.clone()))
        .with_sst_block_size(settings.block_size())
        .with_settings(settings.slatedb(bucket.local))
        // Keys with different first bytes get separate files, which can be dropped as a whole.
        .with_segment_extractor(Arc::new(SegmentPrefixExtractor))
        .with_compactor_builder(compactor)
        // All shards share one cache, each under its own number.
        .with_db_cache(cold_reads.cache.clone(), u64::from(number))
        .with_system_clock(polling_clock)
        .with_filter_policies(filter_policies())
        // A flush caches no data blocks, because each partition keeps its newest batches in memory.
        .with_block_cache_policy(
            BlockCachePolicy::default().with_flush_targets(&[CacheTarget::Index, CacheTarget::Filters]),
        );
    if let Some(expected) = expected_epoch {
        builder = builder.with_expected_epoch(expected);
    }

    // The searches for missing and corrupt objects bypass `store`, which records the other progress.
    let building = Box::pin(build_if_complete(builder, &store, &bucket, number));
    let db = on_each_answer(building, || progress.record_page()).await?;
    Ok(OpenDatabase { db, registry, last_written_wal_id: store.last_written_wal_id.subscribe() })
}

/// Opens the database, unless objects of the shard are missing.
///
/// The check runs while SlateDB opens the database, so that it does not slow a failover. The store's lock holds back SlateDB's
/// writes until the check has passed. If it fails, the opening is cancelled before it has written anything.
async fn build_if_complete(
    builder: DbBuilder<Path>,
    store: &DatabaseStore,
    bucket: &Bucket,
    number: u32,
) -> Result<Db, StoreError> {
    let write_guard = store.write_lock.write().await;
    let checking = async {
        check_complete(bucket, number).await?;
        drop(write_guard);
        Ok::<_, StoreError>(())
    };
    let building = build_database(builder, bucket, number);

    // Whichever ends first, the check's error takes precedence, because it explains more.
    match select(Box::pin(checking), Box::pin(building)).await {
        Either::Left((check_result, building)) => {
            check_result?;
            building.await
        }
        Either::Right((build_result, checking)) => {
            checking.await?;
            build_result
        }
    }
}

/// Lets SlateDB open the database. After a failure that is not temporary, it looks for a damaged object to name in the error.
async fn build_database(builder: DbBuilder<Path>, bucket: &Bucket, number: u32) -> Result<Db, StoreError> {
    // SlateDB's decoders panic at some damage.
    let error = match AssertUnwindSafe(builder.build()).catch_unwind().await {
        Ok(Ok(db)) => return Ok(db),
        Ok(Err(error)) if is_temporary(&error) => return Err(open_error(number, &error)),
        Ok(Err(error)) => open_error(number, &error),
        Err(_panic) => unknown(format_args!("opening shard {number} panicked")),
    };
    Err(name_damage(bucket, number).await.unwrap_or(error))
}

fn open_error(number: u32, error: &slatedb::Error) -> StoreError {
    match error.kind() {
        ErrorKind::Closed(CloseReason::Fenced) => opened_by_another(number),
        ErrorKind::Data if is_lost_race(error) => opened_by_another(number),
        ErrorKind::Data => corrupt(format_args!("shard {number}: {error}")),
        // During a repair, the manifest names `LOCK_EXTRACTOR_NAME` as its format of keys, which SlateDB refuses.
        ErrorKind::Invalid if error.to_string().contains(LOCK_EXTRACTOR_NAME) => corrupt(format_args!(
            "shard {number} is being repaired; if that was interrupted, repeat `lockgate cluster repair`"
        )),
        _ => unknown(format_args!("shard {number} cannot be opened: {error}")),
    }
}

pub(super) fn opened_by_another(number: u32) -> StoreError {
    StoreError::NotOwner(Arc::from(format!("shard {number} was opened by another broker")))
}

fn is_temporary(error: &slatedb::Error) -> bool {
    matches!(error.kind(), ErrorKind::Unavailable | ErrorKind::Closed(CloseReason::Fenced)) || is_lost_race(error)
}

/// Whether the next manifest already exists: written by another broker, or by an earlier attempt of the same request. SlateDB
/// reports this as damaged data, and only the text tells the difference.
fn is_lost_race(error: &slatedb::Error) -> bool {
    error.to_string().contains("version already exists")
}

/// Waits for the task that opens a database. After a timeout the task continues, and the database is closed as soon as it is open.
pub(super) async fn wait_for_opening(
    progress: &Progress,
    timeout: Duration,
    number: u32,
    mut opening: JoinHandle<Result<OpenDatabase, StoreError>>,
) -> Result<OpenDatabase, StoreError> {
    match progress.watch(number, timeout, &mut opening).await {
        Ok(Ok(result)) => result,
        Ok(Err(join_error)) => Err(unknown(format_args!("opening shard {number} failed: {join_error}"))),
        Err(timeout_error) => {
            tokio::spawn(async move {
                if let Ok(Ok(OpenDatabase { db, .. })) = opening.await {
                    close_database(db, timeout).await;
                }
            });
            Err(timeout_error)
        }
    }
}
