//! Fixed limits of the metrics, with their reasons.

/// Series with advice on topics. Each costs memory in the monitoring system, and clients can create topics.
pub(crate) const MAX_ADVICE_SERIES: usize = 1_000;
