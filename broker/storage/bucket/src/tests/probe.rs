//! Tests of which stores pass the probe.

use std::time::Duration;

use futures_util::FutureExt;
use lockgate_bucket::{Bucket, ClusterUrl};
use lockgate_common::clock::{Clock, SystemClock};

use super::super::probe::{ProbeError, ProbeResult, probe, probe_and_delete};
use super::super::testing::{ConditionalWrites, TestStore, stored_bytes};
use super::{bucket_on, in_memory};

async fn probe_store(conditional_writes: ConditionalWrites) -> Result<ProbeResult, ProbeError> {
    probe(&bucket_on(TestStore::new(conditional_writes))).await
}

fn is_refused(probed: Result<ProbeResult, ProbeError>, reason: &str) -> bool {
    matches!(&probed, Err(error @ ProbeError::UnsafeStore { .. }) if error.to_string().contains(reason))
}

#[tokio::test]
async fn store_with_conditional_writes_passes_and_probe_objects_are_deleted() {
    let bucket = in_memory();
    let probed = probe(&bucket).await.expect("the store passes");
    assert!((probed.store_ms - SystemClock.now_ms()).abs() < 10_000, "the store's time is returned");
    let deleted = async {
        while stored_bytes(&*bucket.store, &bucket.prefix).await > 0 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), deleted).await.expect("all objects are deleted");
    let folder = tempfile::tempdir().expect("a folder");
    let url: ClusterUrl = format!("file://{}", folder.path().display()).parse().expect("a URL");
    let directory: Bucket = url.open().now_or_never().expect("at once").expect("opened");
    probe(&directory).await.expect("a directory passes");
}

#[tokio::test]
async fn probe_and_delete_leaves_no_objects() {
    let bucket = in_memory();
    assert_eq!(probe_and_delete(&bucket).await.expect("the store passes").1, None);
    assert_eq!(stored_bytes(&*bucket.store, &bucket.prefix).await, 0);
}

#[tokio::test]
async fn store_that_refuses_deletions_passes_with_a_warning() {
    let store = TestStore::new(ConditionalWrites::Honored);
    store.refuse_deletes(true);
    let (_, warning) = probe_and_delete(&bucket_on(store)).await.expect("the store passes");
    let warning = warning.expect("a warning").to_string();
    assert!(warning.starts_with("memory://cluster: deleting an object failed") && warning.contains("429"), "{warning}");
}

#[tokio::test]
async fn store_that_ignores_conditions_is_refused() {
    assert!(is_refused(probe_store(ConditionalWrites::CreateOverwrites).await, "create-if-absent"));
    assert!(is_refused(probe_store(ConditionalWrites::UpdateOverwrites).await, "replace-if-unchanged"));
    assert!(is_refused(probe_store(ConditionalWrites::RefusesAndWrites).await, "create-if-absent"));
    assert!(is_refused(probe_store(ConditionalWrites::Unsupported).await, "does not support conditional writes"));
}

#[tokio::test]
async fn store_that_checks_conditions_too_early_is_refused() {
    assert!(is_refused(probe_store(ConditionalWrites::ChecksFirst).await, "concurrent requests create"));
    assert!(is_refused(probe_store(ConditionalWrites::ChecksUpdatesFirst).await, "concurrent requests replace"));
}

#[tokio::test]
async fn store_that_loses_responses_passes() {
    probe_store(ConditionalWrites::LosesAnswers).await.expect("the stored stamp is that of the refused write");
}

#[tokio::test]
async fn failing_store_returns_failed() {
    let store = TestStore::new(ConditionalWrites::Honored);
    store.fail(true);
    let error = probe(&bucket_on(store)).await.expect_err("it failed");
    assert!(matches!(&error, ProbeError::Failed { .. }));
    assert!(error.to_string().starts_with("memory://cluster: creating an object failed"), "{error}");
}
