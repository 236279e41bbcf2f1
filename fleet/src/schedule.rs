//! The timer that copies a cluster's restore points to its backup. Its units are those of the Ansible role `broker`.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::path::PathBuf;

use lockgate_bucket::ClusterUrl;
use lockgate_ssh::Secret;
use serde::{Deserialize, Serialize};
use toml::{Table, Value};

use crate::definition::FleetDefinition;
use crate::files::HostFile;

const ENVIRONMENT: &str = "/etc/lockgate/lockgate-scheduled-copy.env";
const SERVICE: &str = "/etc/systemd/system/lockgate-scheduled-copy.service";
pub(crate) const TIMER: &str = "/etc/systemd/system/lockgate-scheduled-copy.timer";
pub(crate) const PATHS: [&str; 3] = [ENVIRONMENT, SERVICE, TIMER];

const DEFAULT_COPY_SECONDS: u32 = 3600;
const DEFAULT_KEPT_POINTS: u32 = 48;
const DEFAULT_POINT_INTERVAL_MS: i64 = 3_600_000;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BackupDefinition {
    pub url: String,
    /// Name of the host that copies. The front ends check it, because Terraform also opens parts of a fleet.
    pub host: String,
    /// File with the credentials of the copy.
    pub environment_file: Option<PathBuf>,
    pub copy_seconds: Option<NonZeroU32>,
    pub keep: Option<NonZeroU32>,
}

impl BackupDefinition {
    fn copy_seconds(&self) -> u32 {
        self.copy_seconds.map_or(DEFAULT_COPY_SECONDS, NonZeroU32::get)
    }

    /// Explains why this backup cannot be used with the cluster at this URL. `cluster` is `None` for single brokers.
    pub(crate) fn problem(&self, cluster: Option<&str>) -> Option<&'static str> {
        let is_bucket = |url: &str| ["s3://", "az://", "gs://"].iter().any(|scheme| url.starts_with(scheme));
        if !cluster.is_some_and(is_bucket) {
            return Some("backup: needs a cluster on a bucket; a single broker has `lockgate fleet backup`");
        }
        if !is_bucket(&self.url) {
            return Some("backup.url: must be a bucket URL, such as s3://my-backup/kafka");
        }
        None
    }

    /// The settings that brokers with a backup get, unless `config` says otherwise.
    pub(crate) fn broker_settings(&self, config: &Table) -> [(&'static str, Value); 3] {
        let configured_interval_ms =
            config.get("cluster").and_then(|cluster| cluster.get("backup_interval_ms")?.as_integer());
        let point_interval_ms = configured_interval_ms.unwrap_or(DEFAULT_POINT_INTERVAL_MS);
        let copy_interval_ms = i64::from(self.copy_seconds()) * 1000;

        // The newest restore point in the backup is normally no older than both intervals together. Twice that age is allowed.
        let usual_age_ms = point_interval_ms.saturating_add(copy_interval_ms);
        [
            ("cluster.create", false.into()),
            ("cluster.backup_interval_ms", point_interval_ms.into()),
            ("cluster.backup_copy_max_age_ms", usual_age_ms.saturating_mul(2).into()),
        ]
    }
}

/// Explains that the backup would be lost with the cluster's bucket. A URL that is not valid is left to the checks on the hosts.
pub fn own_bucket_problem(cluster_url: &str, backup_url: &str) -> Option<String> {
    let cluster: ClusterUrl = cluster_url.parse().ok()?;
    let backup: ClusterUrl = backup_url.parse().ok()?;
    let error = cluster.check_backup(&backup).err()?;
    Some(format!("backup.url: {error}"))
}

/// The timer's files for a host. On all hosts but the one that copies, they must not exist.
pub(crate) fn files(definition: &FleetDefinition, host: &str, credentials: &BTreeMap<String, Secret>) -> [HostFile; 3] {
    let Some(backup) = definition.backup.as_ref().filter(|backup| backup.host == host) else {
        return PATHS.map(HostFile::absent);
    };

    let keep = backup.keep.map_or(DEFAULT_KEPT_POINTS, NonZeroU32::get);
    let mut variables = credentials.clone();
    variables.insert("COPY_FROM".to_owned(), definition.cluster_url().into());
    variables.insert("COPY_TO".to_owned(), backup.url.as_str().into());
    variables.insert("COPY_KEEP".to_owned(), keep.to_string().into());

    let service = include_str!("../../ansible/roles/broker/files/lockgate-scheduled-copy.service");
    let timer = include_str!("../../ansible/roles/broker/templates/lockgate-scheduled-copy.timer.j2")
        .replace("{{ broker_backup_copy_seconds | int }}", &backup.copy_seconds().to_string());
    [
        HostFile::environment(ENVIRONMENT, &variables),
        HostFile::public(SERVICE, service),
        HostFile::public(TIMER, &timer),
    ]
}
