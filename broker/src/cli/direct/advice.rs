//! What the commands of `lockgate backup` advise and warn of. An advised command is complete, so that it runs as printed.

use std::collections::BTreeSet;
use std::path::PathBuf;

use lockgate_cli::CliResult;
use lockgate_cluster::backup::PointStore;
use lockgate_common::display::shell_quoted;
use lockgate_common::extensions::RestorePointStatus;
use reqwest::Url;

use super::{failed, open_points};

/// Returns what to do about the damaged points at `url`.
pub(super) async fn for_damaged_points(
    url: &str,
    damaged: &[RestorePointStatus],
    cluster: Option<&str>,
) -> CliResult<Vec<String>> {
    let points = open_points(url).await?;
    if !points.is_backup() {
        return Ok(damaged.iter().map(|point| give_up(&points, point)).collect());
    }

    let Some(cluster) = cluster.filter(|cluster| *cluster != url) else {
        let line = "Put earlier versions of the objects back. To learn which points the cluster can still mend, repeat \
                    this command with the backup's URL in --from and the cluster's in --cluster.";
        return Ok(vec![line.to_owned()]);
    };
    let originals = match intact_points(cluster).await {
        Ok(originals) => originals,
        Err(error) => {
            return Ok(vec![format!(
                "Put earlier versions of the objects back. The cluster cannot mend them: {error}"
            )]);
        }
    };

    let mut lines = Vec::new();
    let mut mended = BTreeSet::new();
    let mut without_original = Vec::new();
    for point in damaged.iter().rev() {
        // If a point's own description is corrupt, its origin is unknown, so the id alone has to match.
        let has_original = originals
            .iter()
            .any(|original| original.id == point.id && (original.origin == point.origin || point.origin.is_empty()));
        if !has_original {
            without_original.push(point);
            continue;
        }

        let id = &point.id;
        let from = shell_quoted(cluster);
        let to = points.quoted_url();
        lines.push(format!("Mend {id} with `lockgate backup copy {id} --from {from} --to {to} --checksums`."));
        mended.extend(point.damaged_objects.iter().map(|object| &object.name));
    }

    // Points share their objects, so mending one point may also mend a point that the cluster no longer has.
    for point in without_original {
        if point.damaged_objects.iter().all(|object| mended.contains(&object.name)) {
            lines.push(format!("That also mends the named objects of {}.", point.id));
        } else {
            lines.push(give_up(&points, point));
        }
    }
    Ok(lines)
}

async fn intact_points(url: &str) -> CliResult<Vec<RestorePointStatus>> {
    let only_id = None;
    let checksum_transfers = None;
    let mut points = open_points(url).await?.verify(only_id, checksum_transfers).await.map_err(failed)?;
    points.retain(|point| !point.is_damaged());
    Ok(points)
}

fn give_up(points: &PointStore, point: &RestorePointStatus) -> String {
    format!(
        "The cluster has no intact {}, so put earlier versions of its objects back. A restore still saves the rest of it. \
         Only if you do not need it, give it up with `{}`.",
        point.id,
        points.delete_command(&point.id)
    )
}

/// Whether one cluster URL names a folder inside that of another.
pub(super) fn is_below(inner: &str, outer: &str) -> bool {
    match (location(inner), location(outer)) {
        (Some(inner), Some(outer)) => inner != outer && inner.starts_with(outer),
        _ => false,
    }
}

/// The store, the bucket and the prefix of a URL as one path.
fn location(url: &str) -> Option<PathBuf> {
    let url = Url::parse(url).ok()?;
    if url.scheme() == "file" {
        return url.to_file_path().ok()?.canonicalize().ok();
    }

    let (_, endpoint) = url.query_pairs().find(|(name, _)| name == "endpoint").unwrap_or_default();
    Some(format!("{}/{endpoint}/{}/{}", url.scheme(), url.host_str()?, url.path()).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn url_is_below_another_only_in_the_same_store_and_folder() {
        assert!(is_below("s3://bucket/events/backup?region=eu-west-1", "s3://bucket/events/"));
        assert!(is_below("gs://bucket/backup", "gs://bucket"));
        for other in [
            "s3://bucket/events",
            "s3://bucket/events-backup",
            "s3://other/events/backup",
            "gs://bucket/events/backup",
            "s3://bucket/events/backup?endpoint=http://127.0.0.1:9000",
        ] {
            assert!(!is_below(other, "s3://bucket/events"), "{other}");
        }
    }
}
