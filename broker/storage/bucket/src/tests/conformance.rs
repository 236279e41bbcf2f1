//! The conformance suite on buckets.

use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use lockgate_bucket::{Bucket, ClusterUrl};
use lockgate_log::store::Store;
use lockgate_log::store::conformance::{self, StoreFixture};
use tempfile::TempDir;

use super::super::probe::probe;
use super::super::requests::count_requests;
use super::super::{BucketStore, Shard};
use super::{environment, in_memory, settings};

const SHARDS: u32 = 2;

/// Environment variable with a cluster URL, below which the tests write.
const URL: &str = "LOCKGATE_TEST_URL";

/// A bucket with two shards. The topic id decides which one a partition is in.
struct ShardedBucket {
    bucket: Bucket,
    _folder: Option<TempDir>,
}

impl StoreFixture for ShardedBucket {
    fn open(&self) -> BoxFuture<'_, Arc<dyn Store>> {
        async move {
            let store = BucketStore::new(Arc::new(|id: lockgate_log::store::PartitionId| {
                Some((id.topic.as_u128() % u128::from(SHARDS)) as u32)
            }));
            let environment = environment(settings());
            for number in 0..SHARDS {
                let shard = Shard::open(&self.bucket, number, None, environment.clone()).await;
                store.insert(shard.unwrap_or_else(|error| panic!("{error}")));
            }
            store as Arc<dyn Store>
        }
        .boxed()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn conforms_in_memory() {
    conformance::run(|| ShardedBucket { bucket: in_memory(), _folder: None }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn conforms_in_a_directory() {
    conformance::run(|| {
        let folder = TempDir::new().expect("a temporary folder can be created");
        let url: ClusterUrl = format!("file://{}", folder.path().display()).parse().expect("a URL");
        let bucket = url.open().now_or_never().expect("a file:// bucket can be opened").expect("opened");
        ShardedBucket { bucket, _folder: Some(folder) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs LOCKGATE_TEST_URL, a cluster URL below which it may write"]
async fn conforms_at_a_url() {
    let url: ClusterUrl = std::env::var(URL).expect(URL).parse().unwrap_or_else(|error| panic!("{error}"));
    // The test uses the bucket like a broker: with counted requests, and after a probe.
    let (bucket, _) = count_requests(url.open().await.unwrap_or_else(|error| panic!("{error}")));
    probe(&bucket).await.unwrap_or_else(|error| panic!("{error}"));
    conformance::run(|| {
        let prefix = bucket.path(&uuid::Uuid::new_v4().to_string());
        ShardedBucket { bucket: Bucket { prefix, ..bucket.clone() }, _folder: None }
    })
    .await;
}
