//! The note on a broker's disk of the cluster that it has last joined.
//!
//! A URL that has lost all its objects looks like a new one. Only this note keeps the broker from creating an empty
//! cluster there.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use lockgate_bucket::Bucket;
use lockgate_config::Config;

/// The file is in the journal folder, because that is the folder which outlasts a broker of a cluster.
const FILE: &str = "cluster-url";

/// Whether the broker may create a cluster in this bucket, if it finds none.
pub(crate) fn may_create(config: &Config, bucket: &Bucket) -> bool {
    if let Some(setting) = config.cluster.create {
        return setting;
    }
    let has_joined = config.journal_path().is_some_and(|folder| is_noted(&folder, bucket));
    !has_joined
}

/// Notes the bucket's URL. Call this only when the cluster has its catalog, so that an interrupted first start can continue.
pub fn note_joined_cluster(config: &Config, bucket: &Bucket) {
    let Some(folder) = config.journal_path() else { return };
    if is_noted(&folder, bucket) {
        return;
    }

    // A broker needs no disk, so a failure does not stop it. Brokers that share the folder may write at the same time.
    if let Err(error) = write(&folder, bucket)
        && error.kind() != io::ErrorKind::AlreadyExists
        && config.cluster.create.is_none()
    {
        tracing::warn!(
            folder = %folder.display(),
            %error,
            "cluster not noted on the disk: set `cluster.create = false`, so that no empty cluster replaces a lost one"
        );
    }
}

/// The URL lacks its query, which only says how to reach the bucket.
fn url_line(bucket: &Bucket) -> String {
    bucket.object_url("") + "\n"
}

fn is_noted(folder: &Path, bucket: &Bucket) -> bool {
    fs::read_to_string(folder.join(FILE)).is_ok_and(|noted| noted == url_line(bucket))
}

fn write(folder: &Path, bucket: &Bucket) -> io::Result<()> {
    // Other users may have access to the folder, so a link in the file's place must not be followed.
    let path = folder.join(FILE);
    _ = fs::remove_file(&path);
    let mut file = File::create_new(path)?;
    file.write_all(url_line(bucket).as_bytes())?;
    file.sync_all()?;
    File::open(folder)?.sync_all()
}
