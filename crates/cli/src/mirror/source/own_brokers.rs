//! Notices that the URL of a copy leads to the brokers of the original. A mirror would then read its own cluster, and succeed
//! without the copy's records.
//!
//! A copy has the original's cluster id, CA and users, so only its bucket tells them apart. The command line has to check this,
//! because brokers get the source's addresses and not its URL.

use std::time::Duration;

use lockgate_client::{Admin, ClusterUrl, Error, ErrorCode, Settings, discovery};
use lockgate_common::extensions::{DamageProgress, DamageRequest};

use crate::{BucketAccess, CliError, CliResult, ConnectionArgs};

/// Only the brokers have to reach a source, so the command does not wait long for it.
const SOURCE_TIMEOUT: Duration = Duration::from_secs(10);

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
    let is_original = tokio::time::timeout(SOURCE_TIMEOUT, async {
        let source = Admin::open(settings).await?;
        let has_same_brokers = source.describe_cluster().await?.brokers == cluster.brokers;
        Ok::<_, Error>(has_same_brokers || bucket_in_use(&source, &fingerprint).await == BucketInUse::Another)
    });

    let servers = servers.join(",");
    match is_original.await {
        Ok(Ok(true)) => return Err(refusal(url, &servers)),
        Ok(Ok(false)) => {}
        Ok(Err(_)) | Err(_) => eprintln!(
            "Warning: {url} is a copy of this cluster, and this command cannot log in at {servers} as its admin. Make sure \
             that this address leads to the copy's brokers, and not to this cluster's."
        ),
    }
    Ok(())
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

/// Asks for a check that was never started, which changes nothing. Brokers, also those of earlier releases, compare the
/// bucket before they fail to find the check.
async fn bucket_in_use(brokers: &Admin, fingerprint: &str) -> BucketInUse {
    let request = DamageRequest { id: 0, start: None, bucket: Some(fingerprint.to_owned()) };
    match brokers.check_or_repair(&request).await {
        Ok(DamageProgress::OtherBucket) => BucketInUse::Another,
        Ok(DamageProgress::Running | DamageProgress::Done(_)) => BucketInUse::This,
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
