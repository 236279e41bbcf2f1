//! Fixed limits of the objects that this crate writes, and of its waits for the clouds, with their reasons.

use std::time::Duration;

/// How long S3 may answer 404 for new objects after a bucket's versioning is enabled:
/// <https://docs.aws.amazon.com/AmazonS3/latest/userguide/manage-versioning-examples.html>.
pub(crate) const VERSIONING_DELAY: Duration = Duration::from_mins(15);
/// How long a new permission may take to apply. Azure documents ten minutes, and Google "7 minutes or longer":
/// <https://cloud.google.com/iam/docs/access-change-propagation>.
pub(crate) const PERMISSION_DELAY: Duration = Duration::from_mins(10);
/// The same for AWS, which documents no time, and usually needs some seconds.
pub(crate) const S3_PERMISSION_DELAY: Duration = Duration::from_secs(30);

/// The number of objects for the reasons of failed starts. It is small, because a reader requests each of them.
pub(crate) const START_FAILURE_OBJECTS: u32 = 8;
/// Longest reason (characters). It is printed in messages.
pub(crate) const START_FAILURE_CHARACTERS: usize = 4_000;
/// Time after which a repeated failure is written again (ms). Writes are rare, because a bucket may keep each version.
pub(crate) const START_FAILURE_INTERVAL_MS: u64 = 60_000;
