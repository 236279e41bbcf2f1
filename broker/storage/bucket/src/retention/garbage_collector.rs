//! Settings of SlateDB's garbage collector, which deletes objects that no manifest or checkpoint names.

use slatedb::config::{GarbageCollectorDirectoryOptions, GarbageCollectorOptions};

use super::super::settings::BucketSettings;

pub(crate) fn garbage_collector_options(settings: &BucketSettings, is_directory: bool) -> GarbageCollectorOptions {
    let directory = Some(GarbageCollectorDirectoryOptions {
        interval: Some(settings.garbage_interval),
        // The age counts from the creation of an object, and protects new ones that no manifest names yet. How long
        // removed files are kept depends on the compactor's `checkpoint_lifetime`.
        min_age: settings.garbage_age,
        dry_run: false,
    });
    GarbageCollectorOptions {
        manifest_options: directory,
        wal_options: directory,
        // Fences are never deleted: without them, a paused former owner could acknowledge records that are then lost.
        wal_fence_options: None,
        compacted_options: directory,
        compactions_options: directory,
        detach_options: None,
        metric_level: None,
        // A directory cannot replace an object only if it is unchanged.
        boundary_files_enabled: !is_directory,
        object_store_max_retries: Some(settings.max_retries),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fences_are_never_deleted() {
        for is_directory in [false, true] {
            let options = garbage_collector_options(&BucketSettings::default(), is_directory);
            assert!(options.wal_fence_options.is_none());
            assert_eq!(options.boundary_files_enabled, !is_directory);
        }
    }
}
