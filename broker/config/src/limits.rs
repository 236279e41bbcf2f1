//! Fixed limits of the settings, with their reasons.

use std::ops::RangeInclusive;

/// Maximum number of entries of `cluster.zone_subnets`. Each request with records compares the client's address with all entries.
pub(crate) const MAX_ZONE_SUBNETS: usize = 1_024;
/// Maximum number of different zones in `cluster.zone_subnets`. Each zone adds two series to the metrics of each broker.
pub(crate) const MAX_SUBNET_ZONES: usize = 32;
/// Length of `revision`, which is part of each heartbeat. A SHA-256 checksum in hexadecimal fits.
pub(crate) const MAX_REVISION_BYTES: usize = 64;
/// The longest `topic_deletion_grace_ms` is a year.
/// More is likely a wrong unit, and would keep the partitions of deleted topics open.
pub(crate) const MAX_DELETION_GRACE_MS: u64 = 365 * 86_400_000;
/// The range of `log.bucket_retention_days`. Each query lists the hours of that time.
pub(crate) const LOG_RETENTION_DAYS: RangeInclusive<u32> = 1..=3_650;
/// The range of `log.bucket_bytes_per_minute`.
/// With less, long entries would never fit; with more, the buffer would fill between uploads.
pub(crate) const LOG_BYTES_PER_MINUTE: RangeInclusive<usize> = 64 << 10..=32 << 20;
/// Length of `console.cluster_name`, which has to fit into the head of a page.
pub(crate) const MAX_CLUSTER_NAME_CHARS: usize = 64;
