//! Checks that two brokers use the same bucket.
//!
//! A copy of a bucket has the cluster's certificate authority, so TLS alone would admit a broker that runs on it. Each
//! process therefore keeps a *probe* in its bucket: a small object named after its incarnation. Both ends of a
//! connection look for the other's probe in their own bucket. One direction is not enough: a copy has the probes of the
//! brokers that ran when it was made.
//!
//! The check runs before a new connection is used. In a *round*, each end looks the other's probe up, and sends the
//! result as one byte. If the first round fails, each end writes its probe again if it is missing, and a second round
//! decides.

use std::collections::HashSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use lockgate_bucket::Bucket;
use lockgate_cluster_state::Incarnation;
use lockgate_common::limits;
use object_store::path::Path;
use object_store::{ObjectStoreExt, PutPayload};
use parking_lot::Mutex;
use thiserror::Error;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// Interval at which the probe is written again. It is well below the hour after which a new controller deletes a
/// probe.
const REFRESH_INTERVAL: Duration = Duration::from_secs(600);
/// Limit for looking up a probe.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);
/// Limit for deleting the probe. A stopping broker does not wait long, because a leftover probe is deleted later.
const DELETE_TIMEOUT: Duration = Duration::from_secs(1);
/// Every restart of a broker adds one.
const MAX_REMEMBERED_PROCESSES: usize = 4 * limits::PEER_BROKERS;

#[derive(Debug, Error)]
pub(super) enum BucketCheckError {
    #[error("it uses another bucket")]
    OtherBucket,
    #[error("it does not prove which bucket it uses")]
    NotOffered,
    #[error("bucket check: {0}")]
    Failed(#[from] io::Error),
}

/// This process's probe, and the results of its checks of other brokers.
pub struct BucketCheck {
    bucket: Bucket,
    pub(super) own_incarnation: Incarnation,
    /// They are remembered, so that reconnecting works while the bucket is unavailable.
    peers_on_same_bucket: Mutex<HashSet<Incarnation>>,
    peers_warned_about: Mutex<HashSet<Incarnation>>,
}

/// The result of one round in which each end of a connection looks for the other end's probe.
struct ProbeLookups {
    /// The peer's probe is in this broker's bucket.
    sees_peer: bool,
    /// This broker's probe is in the peer's bucket.
    is_seen_by_peer: bool,
}

impl ProbeLookups {
    fn is_same_bucket(&self) -> bool {
        self.sees_peer && self.is_seen_by_peer
    }
}

impl BucketCheck {
    /// Writes the probe, which has to exist before the first connection.
    pub async fn start(bucket: Bucket, own_incarnation: Incarnation) -> io::Result<Arc<Self>> {
        let check = Self {
            bucket,
            own_incarnation,
            peers_on_same_bucket: Mutex::default(),
            peers_warned_about: Mutex::default(),
        };
        check.write_probe().await?;
        Ok(Arc::new(check))
    }

    /// Keeps the probe from being deleted as old, until `stop`.
    pub async fn refresh(self: Arc<Self>, stop: CancellationToken) {
        while stop.run_until_cancelled(tokio::time::sleep(REFRESH_INTERVAL)).await.is_some() {
            if let Some(Err(error)) = stop.run_until_cancelled(self.write_probe()).await {
                tracing::warn!(%error, "probe object not written");
            }
        }
    }

    /// Deletes this process's probe. Call it after the last message to other brokers.
    pub async fn delete_probe(&self) {
        if let Ok(Err(error)) =
            timeout(DELETE_TIMEOUT, self.bucket.store.delete(&self.path(self.own_incarnation))).await
        {
            tracing::debug!(%error, "probe object not deleted");
        }
    }

    /// Runs the check, on both ends of a new connection and before HTTP/2. `address` names the other end in the log.
    pub(super) async fn exchange(
        self: &Arc<Self>,
        stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
        peer: Incarnation,
        address: &str,
    ) -> Result<(), BucketCheckError> {
        let first_round = self.compare(stream, peer).await?;
        if first_round.is_same_bucket() {
            return Ok(());
        }

        // The first round also fails on the same bucket if a probe was deleted. Refusing the peer by mistake would give
        // up the writes that only it still has. So each end restores its probe, and both look again.
        if !first_round.is_seen_by_peer {
            self.write_probe_if_missing().await?;
        }
        wait_for_peer(stream).await?;
        let second_round = self.compare(stream, peer).await?;
        if second_round.is_same_bucket() {
            return Ok(());
        }

        let is_first_refusal = remember(&self.peers_warned_about, peer);
        if is_first_refusal {
            tracing::warn!(
                address,
                own_bucket = self.bucket.url,
                "peer refused: it has this cluster's id and uses another bucket; one of the two buckets is a copy"
            );
        }
        Err(BucketCheckError::OtherBucket)
    }

    /// Looks for the peer's probe, and exchanges the result with the peer.
    async fn compare(
        self: &Arc<Self>,
        stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
        peer: Incarnation,
    ) -> io::Result<ProbeLookups> {
        let was_found_earlier = self.peers_on_same_bucket.lock().contains(&peer);
        let sees_peer = if was_found_earlier {
            true
        } else {
            // A slow bucket can make this connection attempt time out. In a task of its own, the lookup still finishes,
            // and the next attempt finds the result in `peers_on_same_bucket`.
            tokio::spawn(self.clone().find_and_remember(peer)).await??
        };

        let is_seen_by_peer = exchange_flag(stream, sees_peer).await?;
        Ok(ProbeLookups { sees_peer, is_seen_by_peer })
    }

    /// Returns whether the peer's probe exists, and remembers the peer if it does.
    async fn find_and_remember(self: Arc<Self>, peer: Incarnation) -> io::Result<bool> {
        let exists = self.has_probe(peer).await?;
        if exists {
            remember(&self.peers_on_same_bucket, peer);
        }
        Ok(exists)
    }

    async fn has_probe(&self, broker: Incarnation) -> io::Result<bool> {
        match timeout(LOOKUP_TIMEOUT, self.bucket.store.head(&self.path(broker))).await? {
            Ok(_) => Ok(true),
            Err(object_store::Error::NotFound { .. }) => Ok(false),
            Err(error) => Err(io::Error::other(error)),
        }
    }

    async fn write_probe_if_missing(&self) -> io::Result<()> {
        if !self.has_probe(self.own_incarnation).await? {
            self.write_probe().await?;
        }
        Ok(())
    }

    /// Only the store limits its time. A write may first wait for several reads of
    /// [`guard_against_restores`](lockgate_store_bucket::guard_against_restores), and its failure ends a broker's start.
    async fn write_probe(&self) -> io::Result<()> {
        let path = self.path(self.own_incarnation);
        self.bucket.store.put(&path, PutPayload::from_static(b"broker")).await.map_err(io::Error::other)?;
        Ok(())
    }

    fn path(&self, broker: Incarnation) -> Path {
        self.bucket.path(&format!("probe/broker-{}", broker.0))
    }
}

/// Returns when the other end has called this too, so that neither end looks for a probe that is not written yet.
async fn wait_for_peer(stream: &mut (impl AsyncRead + AsyncWrite + Unpin)) -> io::Result<()> {
    // Only the arrival of the flag matters, not its value.
    exchange_flag(stream, true).await?;
    Ok(())
}

async fn exchange_flag(stream: &mut (impl AsyncRead + AsyncWrite + Unpin), flag: bool) -> io::Result<bool> {
    stream.write_u8(flag.into()).await?;
    stream.flush().await?;
    Ok(stream.read_u8().await? == 1)
}

/// Adds a broker, and returns whether it is new. A full set is emptied first, because most of its processes have ended.
fn remember(brokers: &Mutex<HashSet<Incarnation>>, broker: Incarnation) -> bool {
    let mut brokers = brokers.lock();
    if brokers.len() >= MAX_REMEMBERED_PROCESSES {
        brokers.clear();
    }
    brokers.insert(broker)
}
