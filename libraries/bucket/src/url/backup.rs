//! Refuses a backup that would be lost together with its cluster.

use std::path::{Path, PathBuf};

use super::{ClusterUrl, StoreLocation, UrlError};
use crate::credentials::Variables;
use crate::s3;

impl ClusterUrl {
    /// Fails if `backup` is in the bucket of this cluster. Of folders, only the cluster's own and those below it count.
    pub fn check_backup(&self, backup: &Self) -> Result<(), UrlError> {
        self.check_backup_with(backup, &Variables::of_process())
    }

    fn check_backup_with(&self, backup: &Self, variables: &Variables) -> Result<(), UrlError> {
        use StoreLocation::{Azure, File, Google, S3};

        let is_same_name = match (&self.location, &backup.location) {
            (File { path }, File { path: backup_path }) if resolved(backup_path).starts_with(resolved(path)) => {
                let reason = "the backup is in the cluster's own folder, and would be lost with it; use another folder, \
                              best on another disk";
                return Err(backup.permanent_error(reason.to_owned()));
            }
            (S3 { bucket, .. }, S3 { bucket: other, .. }) | (Google { bucket, .. }, Google { bucket: other, .. }) => {
                bucket.eq_ignore_ascii_case(other)
            }
            (Azure { account, container, .. }, Azure { account: other_account, container: other_container, .. }) => {
                account.eq_ignore_ascii_case(other_account) && container.eq_ignore_ascii_case(other_container)
            }
            _ => false,
        };

        if is_same_name && self.comparable_endpoint(variables) == backup.comparable_endpoint(variables) {
            let reason = "the backup is in the cluster's own bucket, and would be lost with it; use another bucket, best \
                          in another account";
            return Err(backup.permanent_error(reason.to_owned()));
        }
        Ok(())
    }

    /// The endpoint of the store, in a form that can be compared; `None` for the cloud itself.
    fn comparable_endpoint(&self, variables: &Variables) -> Option<String> {
        let endpoint = match &self.location {
            StoreLocation::S3 { bucket, endpoint, .. } => match self.own_variables(variables) {
                Ok(variables) => s3::endpoint_in_use(bucket, endpoint.as_deref(), &variables),
                // Opening the URL reports that its variables are missing.
                Err(_) => endpoint.clone(),
            },
            StoreLocation::Azure { endpoint, .. } | StoreLocation::Google { endpoint, .. } => endpoint.clone(),
            StoreLocation::File { .. } => None,
        };

        let endpoint = endpoint?.trim_end_matches('/').to_ascii_lowercase();
        // All endpoints of Amazon share the names of buckets.
        if endpoint.ends_with(".amazonaws.com") { None } else { Some(endpoint) }
    }
}

/// The path without symbolic links. Its last parts need not exist.
fn resolved(path: &Path) -> PathBuf {
    for ancestor in path.ancestors() {
        if let Ok(existing) = ancestor.canonicalize()
            && let Ok(rest) = path.strip_prefix(ancestor)
        {
            return existing.join(rest);
        }
    }
    path.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_refused(cluster: &str, backup: &str) -> bool {
        let variables =
            Variables::from([("OTHER_AWS_ENDPOINT_URL", "https://other"), ("KEYS_AWS_ACCESS_KEY_ID", "id")]);
        let cluster: ClusterUrl = cluster.parse().expect("a URL");
        cluster.check_backup_with(&backup.parse().expect("a URL"), &variables).is_err()
    }

    #[test]
    fn backup_in_the_bucket_of_its_cluster_is_refused() {
        for (cluster, backup) in [
            ("s3://logs/events", "s3://logs/backup?region=eu-west-1"),
            ("s3://logs/events", "s3://logs/backup?env_prefix=KEYS_"),
            ("s3://logs/events", "s3://logs?endpoint=https://s3.eu-west-1.amazonaws.com"),
            ("s3://logs/events?endpoint=https://Other/", "s3://logs/backup?env_prefix=OTHER_"),
            ("gs://logs/events", "gs://logs/events/backup"),
            ("az://account/box/events", "az://account/box/backup"),
        ] {
            assert!(is_refused(cluster, backup), "{backup}");
        }

        for (cluster, backup) in [
            ("s3://logs/events", "s3://logs-backup/events"),
            ("s3://logs/events", "gs://logs/events"),
            ("s3://logs/events", "s3://logs/events?endpoint=https://other"),
            ("s3://logs/events", "s3://logs/events?env_prefix=OTHER_"),
            ("az://account/box/events", "az://other/box/events"),
            ("az://account/box/events", "az://account/other/events"),
        ] {
            assert!(!is_refused(cluster, backup), "{backup}");
        }
    }

    #[test]
    fn backup_folder_is_refused_only_below_that_of_its_cluster() {
        let parent = tempfile::tempdir().expect("a folder");
        std::fs::create_dir(parent.path().join("events")).expect("created");
        std::os::unix::fs::symlink("events", parent.path().join("link")).expect("linked");

        let url = |name: &str| format!("file://{}/{name}", parent.path().display());
        for name in ["events", "events/new/backup", "link/backup"] {
            assert!(is_refused(&url("events"), &url(name)), "{name}");
        }
        assert!(!is_refused(&url("events"), &url("events-backup")));
    }
}
