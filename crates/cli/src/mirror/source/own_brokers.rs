//! Keeps a mirror from reading its own cluster by mistake.
//!
//! A *copy* of a cluster's bucket may still list the addresses of the original's brokers. A mirror from that copy into the
//! original would then read the original itself, and report success without any of the copy's records.
//!
//! A copy has the original's cluster id, CA and users, so only its bucket tells them apart. The command line has to check this,
//! because brokers get the source's addresses and not its URL.

use std::time::Duration;

use lockgate_client::admin::Broker;
use lockgate_client::{Admin, ClusterUrl, Error, ErrorCode, Settings, discovery};
use lockgate_common::extensions::{DamageProgress, DamageRequest};

use crate::{BucketAccess, CliError, CliResult, ConnectionArgs};

/// Only the brokers have to reach a source, so the command does not wait long for it.
const SOURCE_TIMEOUT: Duration = Duration::from_secs(10);

/// Whether brokers use the bucket with a given fingerprint.
#[derive(PartialEq)]
enum BucketInUse {
    This,
    Another,
    /// A single broker does not tell.
    Unknown,
}

/// Fails if `url` is not the bucket of `target`, but the source's `servers` are its brokers.
pub(super) async fn check(
    url: &str,
    servers: &[String],
    target: &Admin,
    connection: &ConnectionArgs,
    bucket: &dyn BucketAccess,
) -> CliResult {
    let parsed: ClusterUrl = url.parse().map_err(Error::from)?;
    let cluster = target.describe_cluster().await?;
    if discovery::cluster_id(&parsed).await? != cluster.cluster_id {
        return Ok(());
    }

    let fingerprint = bucket.fingerprint(url).await?;
    if !is_copy(&fingerprint, target, bucket).await? {
        return Ok(());
    }

    let mut own_servers = target.profile().servers().to_vec();
    own_servers.extend(cluster.brokers.iter().map(|broker| format!("{}:{}", broker.host, broker.port)));
    if let Some(server) = servers.iter().find(|server| own_servers.contains(server)) {
        return Err(refusal(url, server));
    }

    // A load balancer, another listener or another name may lead to the same brokers.
    let settings = Settings {
        cluster: Some(url.to_owned()),
        bootstrap_servers: Some(servers.to_vec()),
        ssh: connection.resolved()?.ssh,
        ..Settings::default()
    };

    let servers = servers.join(",");
    match tokio::time::timeout(SOURCE_TIMEOUT, leads_to_original(settings, &cluster.brokers, &fingerprint)).await {
        Ok(Ok(is_original)) => {
            if is_original {
                return Err(refusal(url, &servers));
            }
        }
        // The login has failed or timed out.
        Ok(Err(_)) | Err(_) => eprintln!(
            "Warning: {url} is a copy of this cluster, and this command cannot log in at {servers} as its admin. Make sure \
             that this address leads to the copy's brokers, and not to this cluster's."
        ),
    }
    Ok(())
}

/// Logs in at the source. Returns whether its brokers are the original's, or use another bucket than the copy.
async fn leads_to_original(
    settings: Settings,
    original_brokers: &[Broker],
    copy_fingerprint: &str,
) -> Result<bool, Error> {
    let source = Admin::open(settings).await?;
    if source.describe_cluster().await?.brokers == original_brokers {
        return Ok(true);
    }
    Ok(bucket_in_use(&source, copy_fingerprint).await == BucketInUse::Another)
}

/// Whether the bucket with this fingerprint is known not to be that of `target`.
async fn is_copy(fingerprint: &str, target: &Admin, bucket: &dyn BucketAccess) -> CliResult<bool> {
    let Some(own_url) = target.profile().cluster() else {
        return Ok(bucket_in_use(target, fingerprint).await == BucketInUse::Another);
    };
    if bucket.fingerprint(&own_url.to_string()).await? == fingerprint {
        return Ok(false);
    }
    Ok(bucket_in_use(target, fingerprint).await != BucketInUse::This)
}

/// Finds out which bucket the brokers use, by polling for a damage check that was never started. That changes nothing,
/// and works with earlier releases too: brokers compare the fingerprint before they look for the check.
async fn bucket_in_use(brokers: &Admin, fingerprint: &str) -> BucketInUse {
    let request = DamageRequest { id: 0, start: None, bucket: Some(fingerprint.to_owned()) };
    match brokers.check_or_repair(&request).await {
        Ok(DamageProgress::OtherBucket) => BucketInUse::Another,
        Ok(DamageProgress::Running | DamageProgress::Done(_)) => BucketInUse::This,
        // The broker did not find the check, so the fingerprint has matched.
        Err(error) if error.code() == Some(ErrorCode::UnknownServerError) => BucketInUse::This,
        Err(_) => BucketInUse::Unknown,
    }
}

fn refusal(url: &str, servers: &str) -> CliError {
    CliError::Text(format!(
        "--from {url} is a copy of this cluster, but its address {servers} leads to this cluster's own brokers. Start a \
         broker on the copy with its own addresses and without cluster.bootstrap_servers, and repeat the command. To mirror \
         this cluster's own topics, use --from self."
    ))
}
