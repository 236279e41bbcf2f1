//! Fixed limits of the metrics, with their reasons.

/// Maximum number of series with advice on topics. Each costs memory in the monitoring system, and clients can create topics.
pub(crate) const MAX_ADVICE_SERIES: usize = 1_000;

/// Maximum number of pairs of share group and topic that have series.
pub(crate) const MAX_SHARE_PAIRS: usize = 2_000;
/// The series of a pair are removed after this time without use. A broker does not learn that a group was deleted.
pub(crate) const SHARE_SERIES_RETENTION: std::time::Duration = std::time::Duration::from_secs(3_600);
