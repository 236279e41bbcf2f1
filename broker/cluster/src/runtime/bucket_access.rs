//! The first requests of a starting broker to its bucket.
//!
//! If they fail, the broker exits, unless it has journal files with writes that the bucket may lack. It
//! then keeps retrying, so that `/readyz` can tell operators and their tools to keep its disk. Any broker retries for as long
//! as its cloud may need to apply a new permission, such as the role of a new machine.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use lockgate_bucket::{Bucket, ClusterUrl, permission_delay};
use lockgate_cluster_state::Incarnation;
use lockgate_common::clock::Clock;
use lockgate_common::duration;
use lockgate_config::Config;
use lockgate_log::IfMissing;
use lockgate_store_bucket::probe::probe;
use lockgate_store_bucket::requests::{RequestStats, count_requests};
use lockgate_store_bucket::{check_no_restore, check_start, guard_against_restores};
use lockgate_trust as trust;
use lockgate_trust::ClusterTrust;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::damage::reason;
use crate::last_cluster;
use crate::rpc::{BucketCheck, FoundCopies, PeerTls};

/// Pause between two attempts. The systemd unit waits equally long before it restarts the broker.
const RETRY_PAUSE: Duration = Duration::from_secs(2);
const FAILURE_LOG_INTERVAL: Duration = Duration::from_secs(30);
/// It omits the store's error, because `/readyz` needs no login. The
/// Ansible role recognizes the text by its first words.
const BUCKET_UNUSABLE_STATUS: &str = "the broker cannot use its bucket, and tries again; its log has the reason. \
    Its journal files may have records that the bucket lacks, so do not replace its machine or delete its volume";

const AWAITING_PERMISSION_STATUS: &str =
    "the bucket denies access, and the broker tries again, because a new permission takes a while to apply";

/// Publishes why the broker's start is blocked, for `/readyz` and systemd. The value is `None`
/// while the start is not blocked.
pub type StartObstacle = watch::Sender<Option<&'static str>>;

pub(super) struct BucketOpener<'a> {
    /// The bucket of a test. Otherwise each attempt opens `cluster.url`, and so reads the credentials again.
    pub(super) bucket: Option<Bucket>,
    pub(super) config: &'a Config,
    pub(super) certificate_names: &'a [String],
    /// The journal files that earlier processes have left.
    pub(super) found_copies: &'a FoundCopies,
    pub(super) incarnation: Incarnation,
    pub(super) clock: Arc<dyn Clock>,
}

/// A bucket that this broker can use, and the certificates from it.
pub(super) struct BucketAccess {
    pub(super) bucket: Bucket,
    pub(super) requests: Arc<RequestStats>,
    /// The same bucket, whose requests are not counted in `requests`.
    pub(super) uncounted_bucket: Bucket,
    pub(super) trust: Arc<ClusterTrust>,
    pub(super) tls: Arc<PeerTls>,
    /// Names the cluster and the bucket in journal files.
    pub(super) origin: String,
}

impl BucketOpener<'_> {
    /// Checks that the bucket has the properties that a cluster needs, and reads or creates the cluster's authority.
    async fn open(&self) -> anyhow::Result<BucketAccess> {
        let uncounted_bucket = self.connect().await?;
        let (bucket, requests) = count_requests(uncounted_bucket.clone());
        probe(&bucket).await?;

        let refused = |error| anyhow::Error::msg(reason(&error));
        let if_missing =
            if last_cluster::may_create(self.config, &bucket) { IfMissing::Create } else { IfMissing::Fail };
        check_start(&bucket, if_missing).await.map_err(refused)?;
        let bucket = guard_against_restores(bucket, self.clock.clone()).await.map_err(refused)?;
        let trust = Arc::new(trust::open_in_bucket(&bucket, self.certificate_names, self.clock.clone()).await?);
        if trust.is_first_start() {
            // A restore into this bucket may have begun since `check_start`. One that begins later finds the new CA
            // there.
            check_no_restore(&bucket).await.map_err(refused)?;
        }
        self.found_copies.check_cluster(trust.cluster_id())?;
        let origin = FoundCopies::origin(trust.cluster_id(), &bucket).await;
        let origin = origin.with_context(|| format!("cannot read or create the stamp of {}", bucket.url))?;

        // This writes a small object, by which other brokers test that they use the same bucket.
        let bucket_check = BucketCheck::start(bucket.clone(), self.incarnation).await;
        let bucket_check = bucket_check.with_context(|| format!("cannot write a probe object to {}", bucket.url))?;
        let tls = PeerTls::new(trust.clone(), bucket_check, self.clock.clone()).await?;
        Ok(BucketAccess { bucket, requests, uncounted_bucket, trust, tls, origin })
    }

    /// Repeats [`open`](Self::open) while it fails for lack of a permission that may be new.
    pub(super) async fn open_once_permitted(&self, obstacle: &StartObstacle) -> anyhow::Result<BucketAccess> {
        let url = self.config.cluster.url.as_deref().unwrap_or_default();
        let began = Instant::now();
        let mut next_reminder = began;
        loop {
            let error = match self.open().await {
                Ok(access) => {
                    obstacle.send_if_modified(|reason| reason.take().is_some());
                    return Ok(access);
                }
                Err(error) => error,
            };
            let text = format!("{error:#}");
            let Some(delay) = permission_delay(url, &text).filter(|delay| began.elapsed() < *delay) else {
                return Err(error);
            };

            if Instant::now() >= next_reminder {
                next_reminder = Instant::now() + FAILURE_LOG_INTERVAL;
                let limit = duration::format(delay);
                tracing::warn!(error = %text, %limit, "bucket denies access, retrying: a new permission takes a while to apply");
            }
            obstacle.send_replace(Some(AWAITING_PERMISSION_STATUS));
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Repeats [`open`](Self::open) until it succeeds.
    pub(super) async fn open_with_retries(&self, obstacle: &StartObstacle) -> BucketAccess {
        let mut next_reminder = Instant::now();
        loop {
            let error = match self.open().await {
                Ok(access) => {
                    obstacle.send_replace(None);
                    return access;
                }
                Err(error) => format!("{error:#}"),
            };

            if Instant::now() >= next_reminder {
                next_reminder = Instant::now() + FAILURE_LOG_INTERVAL;
                tracing::error!(%error, "bucket cannot be used, retrying: the broker keeps its journal files, do not replace its disk");
            }
            obstacle.send_replace(Some(BUCKET_UNUSABLE_STATUS));
            sleep(RETRY_PAUSE).await;
        }
    }

    async fn connect(&self) -> anyhow::Result<Bucket> {
        if let Some(bucket) = &self.bucket {
            return Ok(bucket.clone());
        }

        let url: ClusterUrl = self.config.cluster.url.as_deref().context("a cluster needs `cluster.url`")?.parse()?;
        url.make_folder()?;
        Ok(url.open().await?)
    }
}
