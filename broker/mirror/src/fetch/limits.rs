//! Fixed limits of the fetches of mirrors, with their reasons.

use std::time::Duration;

/// Records that one fetch asks for (bytes). One fetch per round trip has to fill a link between regions.
pub(super) const MIRROR_FETCH_BYTES: usize = 16 << 20;
/// The largest size of the records of one partition in a fetch (bytes).
pub(super) const MIRROR_PARTITION_FETCH_BYTES: usize = 8 << 20;
/// Records that the fetches of one mirror on one broker ask for together (bytes).
pub(super) const MIRROR_TOTAL_FETCH_BYTES: usize = 64 << 20;
/// Records from one source broker that are appended and not durable yet (bytes).
pub(super) const MIRROR_UNDURABLE_BYTES: usize = 64 << 20;
/// Maximum number of source brokers that one mirror fetches from on one broker. Each costs a connection and a response in memory.
pub(super) const MIRROR_SOURCE_BROKERS: usize = 256;
/// Time for which the source holds a fetch without records. A new partition joins the session after it.
pub(super) const MIRROR_FETCH_WAIT: Duration = Duration::from_secs(2);
/// Longest pause that a source can ask for with its throttle time.
pub(super) const MIRROR_SOURCE_THROTTLE: Duration = Duration::from_secs(30);
/// Offsets that the preview of a stop reads on each side of the offset at which a partition's copy will end.
pub(super) const PREVIEW_OFFSETS: i64 = 10_000;
/// Time for the preview of all partitions, within the client's timeout.
pub(super) const PREVIEW_TIME: Duration = Duration::from_secs(8);
