//! Checks and repairs that use the bucket without a broker.

use lockgate_bucket::{Bucket, ClusterUrl};
use lockgate_cli::{BucketAccess, CliError, CliFuture};
use lockgate_cluster::damage;
use lockgate_common::clock::{Clock, SystemClock};
use lockgate_common::extensions::{DamageReport, DamageTask};
use lockgate_monitoring::logs::audit_direct_change;

pub(super) struct DirectAccess;

async fn open(url: &str) -> lockgate_client::Result<Bucket> {
    Ok(url.parse::<ClusterUrl>()?.open_as_client("public/ca.pem").await?)
}

impl BucketAccess for DirectAccess {
    fn fingerprint<'a>(&self, url: &'a str) -> CliFuture<'a, String> {
        Box::pin(async move {
            let read = damage::bucket_fingerprint(&open(url).await?).await;
            read.map_err(|error| {
                CliError::Text(format!("public/ca.pem cannot be read: {}", lockgate_bucket::store_error_reason(&error)))
            })
        })
    }

    fn run<'a>(&self, url: &'a str, task: DamageTask) -> CliFuture<'a, DamageReport> {
        Box::pin(async move {
            let bucket = open(url).await?;
            let audit = |resource| {
                Box::pin(audit_direct_change(bucket.clone(), SystemClock.now_ms(), "RepairShard", resource)) as _
            };
            damage::run(&bucket, task, &audit).await.map_err(|error| match error {
                damage::DamageError::NoShards(_) => CliError::Text(error.to_string()),
                damage::DamageError::Store(_) => {
                    CliError::Text(format!("{error}. Without a broker, it needs the brokers' rights on the bucket."))
                }
            })
        })
    }
}
