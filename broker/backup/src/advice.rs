//! Advice of the `lockgate backup` commands. An advised command is complete, so that it runs as printed.
//!
//! A damaged point in a backup can be *mended*, by copying it again, as long as the cluster has its original intact.

use std::collections::BTreeSet;

use lockgate_common::display::shell_quoted;
use lockgate_extensions::RestorePointStatus;
use lockgate_store_bucket::PointStore;

use crate::buckets::open_points;
use crate::{BackupFuture, BackupResult};

/// Returns lines of advice on the damaged restore points at `url`, which is a backup or a cluster.
pub fn advise_on_damage<'a>(
    url: &'a str,
    damaged_points: &'a [RestorePointStatus],
    cluster_url: Option<&'a str>,
) -> BackupFuture<'a, Vec<String>> {
    Box::pin(advise(url, damaged_points, cluster_url))
}

async fn advise(
    url: &str,
    damaged_points: &[RestorePointStatus],
    cluster_url: Option<&str>,
) -> BackupResult<Vec<String>> {
    let points = open_points(url).await?;
    if !points.is_backup() {
        // These points are the originals, so there is no source to mend them from.
        return Ok(damaged_points.iter().map(|point| advice_to_give_up(&points, point)).collect());
    }

    let Some(cluster_url) = cluster_url.filter(|cluster_url| *cluster_url != url) else {
        let line = "Put earlier versions of the objects back. To learn which points the cluster can still mend, repeat \
                    this command with the backup's URL in --from and the cluster's in --cluster.";
        return Ok(vec![line.to_owned()]);
    };

    match intact_points(cluster_url).await {
        Ok(originals) => Ok(mending_advice(&points, damaged_points, cluster_url, &originals)),
        Err(error) => {
            Ok(vec![format!("Put earlier versions of the objects back. The cluster cannot mend them: {error}")])
        }
    }
}

/// Returns one line for each damaged point of a backup. The points that can be mended come first.
fn mending_advice(
    backup: &PointStore,
    damaged_points: &[RestorePointStatus],
    cluster_url: &str,
    originals: &[RestorePointStatus],
) -> Vec<String> {
    let mut lines = Vec::new();
    let mut mended_objects = BTreeSet::new();
    let mut points_without_original = Vec::new();
    for point in damaged_points.iter().rev() {
        if !originals.iter().any(|original| is_copy_of(point, original)) {
            points_without_original.push(point);
            continue;
        }

        let id = &point.id;
        let from = shell_quoted(cluster_url);
        let to = backup.quoted_url();
        lines.push(format!("Mend {id} with `lockgate backup copy {id} --from {from} --to {to} --checksums`."));
        mended_objects.extend(point.damaged_objects.iter().map(|object| &object.name));
    }

    // Points share their objects, so mending one point may also mend a point that the cluster no longer has.
    for point in points_without_original {
        if point.damaged_objects.iter().all(|object| mended_objects.contains(&object.name)) {
            lines.push(format!("That also mends the named objects of {}.", point.id));
        } else {
            lines.push(advice_to_give_up(backup, point));
        }
    }
    lines
}

fn is_copy_of(point: &RestorePointStatus, original: &RestorePointStatus) -> bool {
    // If a point's own description is corrupt, its origin is unknown, so the id alone has to match.
    let is_origin_unknown = point.origin.is_empty();
    original.id == point.id && (is_origin_unknown || original.origin == point.origin)
}

/// Verifies all points at `url`, without comparing checksums, and returns those that are not damaged.
async fn intact_points(url: &str) -> BackupResult<Vec<RestorePointStatus>> {
    let mut points = open_points(url).await?.verify_all(None).await?;
    points.retain(|point| !point.is_damaged());
    Ok(points)
}

fn advice_to_give_up(points: &PointStore, point: &RestorePointStatus) -> String {
    format!(
        "The cluster has no intact {}, so put earlier versions of its objects back. A restore still saves the rest of it. \
         Only if you do not need it, give it up with `{}`.",
        point.id,
        points.delete_command(&point.id)
    )
}
