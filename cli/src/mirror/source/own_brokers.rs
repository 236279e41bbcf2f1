//! Keeps a mirror from reading its own cluster by mistake.
//!
//! A *copy* of a cluster's bucket may still list the addresses of the original's brokers. A mirror from that copy into
//! the original would then read the original itself, and report success without any of the copy's records.
//!
//! A copy has the original's cluster id, CA and users, so only the bucket tells them apart. Buckets are compared by
//! their *fingerprints*. The check runs in this command, because the brokers get the source's addresses but not its
//! URL.
//!
//! The *target* is the cluster that runs the mirror. If the source is a copy of it, the target is the original.
//!
//! For example, `s3://prod` was copied to `s3://restored`, and both list the address `kafka:9092`. A mirror into prod with
//! `--from s3://restored` is refused after these steps:
//!
//! 1. Both have the same cluster id, but different fingerprints. So the source is a copy.
//! 2. `kafka:9092` is one of the target's addresses.
//!
//! If no address is the same, the command logs in at the source's addresses to see whose brokers answer.

use std::time::Duration;

use lockgate_client::admin::Broker;
use lockgate_client::{Admin, ClusterUrl, Error, ErrorCode, Settings, discovery};
use lockgate_extensions::{DamageProgress, DamageRequest};

use crate::{BucketAccess, CliError, CliResult, ConnectionArgs};

/// How long to try to log in at the source. It is short, because the source may be reachable only for the brokers.
const SOURCE_TIMEOUT: Duration = Duration::from_secs(10);

/// Whether brokers use the bucket with a given fingerprint.
#[derive(PartialEq)]
enum BucketInUse {
    This,
    Another,
    /// The request has failed, as it does with a single broker.
    Unknown,
}

/// Fails if the source at `url` is a copy of `target`, and the source's `servers` lead to the brokers of `target`.
pub(super) async fn check(
    url: &str,
    servers: &[String],
    target: &Admin,
    connection: &ConnectionArgs,
    bucket: &dyn BucketAccess,
) -> CliResult {
    let source_url: ClusterUrl = url.parse().map_err(Error::from)?;
    let target_cluster = target.describe_cluster().await?;
    if discovery::cluster_id(&source_url).await? != target_cluster.cluster_id {
        return Ok(());
    }

    let source_fingerprint = bucket.fingerprint(url).await?;
    if !is_copy(&source_fingerprint, target, bucket).await? {
        return Ok(());
    }

    if let Some(server) = first_shared_server(servers, target, &target_cluster.brokers) {
        return Err(refusal(url, server));
    }

    check_by_login(url, servers, &target_cluster.brokers, &source_fingerprint, connection).await
}

fn first_shared_server<'a>(
    source_servers: &'a [String],
    target: &Admin,
    target_brokers: &[Broker],
) -> Option<&'a String> {
    let mut target_servers = target.profile().servers().to_vec();
    target_servers.extend(target_brokers.iter().map(|broker| format!("{}:{}", broker.host, broker.port)));
    source_servers.iter().find(|server| target_servers.contains(server))
}

/// Fails if the original's brokers answer at the copy's `servers`. A load balancer, another listener or another name
/// may lead to them although the addresses differ. If the login does not work, this only warns.
async fn check_by_login(
    url: &str,
    servers: &[String],
    original_brokers: &[Broker],
    copy_fingerprint: &str,
    connection: &ConnectionArgs,
) -> CliResult {
    let settings = Settings {
        cluster: Some(url.to_owned()),
        bootstrap_servers: Some(servers.to_vec()),
        ssh: connection.resolved()?.ssh,
        ..Settings::default()
    };

    let server_list = servers.join(",");
    let probe = leads_to_original(settings, original_brokers, copy_fingerprint);
    let Ok(Ok(is_original)) = tokio::time::timeout(SOURCE_TIMEOUT, probe).await else {
        eprintln!(
            "Warning: {url} is a copy of this cluster, and this command cannot log in at {server_list} as its admin. \
             Make sure that this address leads to the copy's brokers, and not to this cluster's."
        );
        return Ok(());
    };
    if is_original {
        return Err(refusal(url, &server_list));
    }
    Ok(())
}

/// Logs in at the source's addresses. The brokers there count as the original's if they have its list of brokers, or if
/// they say that their bucket is not the copy's.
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
    let Some(target_url) = target.profile().cluster() else {
        // This command has not connected to the target by a URL, so only the target's brokers can tell.
        return Ok(bucket_in_use(target, fingerprint).await == BucketInUse::Another);
    };

    let target_fingerprint = bucket.fingerprint(&target_url.to_string()).await?;
    if target_fingerprint == fingerprint {
        return Ok(false);
    }

    // The fingerprints differ. That decides, unless the brokers say that they do use this bucket.
    Ok(bucket_in_use(target, fingerprint).await != BucketInUse::This)
}

/// Finds out whether the brokers use the bucket with this fingerprint.
///
/// It asks for the progress of a damage check that was never started, because brokers compare the fingerprint in that
/// request before they look for the check. The request changes nothing.
async fn bucket_in_use(brokers: &Admin, fingerprint: &str) -> BucketInUse {
    let progress_request = DamageRequest { id: 0, start: None, bucket: Some(fingerprint.to_owned()) };
    match brokers.check_or_repair(&progress_request).await {
        Ok(DamageProgress::OtherBucket) => BucketInUse::Another,
        Ok(DamageProgress::Running | DamageProgress::Checking { .. } | DamageProgress::Done(_)) => BucketInUse::This,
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
