//! Metrics of the log's upload to the bucket. They exist only while it is enabled.

use std::fmt;
use std::sync::{Arc, OnceLock};

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;

use super::Metrics;

/// Totals since the start of the process.
#[derive(Clone, Debug, Default)]
pub struct ObservedLogs {
    pub uploads: u64,
    pub failed_uploads: u64,
    pub uploaded_bytes: u64,
    pub pending_bytes: usize,
    /// The number of dropped entries, by kind.
    pub dropped: Vec<(&'static str, u64)>,
}

type LogsSource = Box<dyn Fn() -> ObservedLogs + Send + Sync>;

#[derive(Clone, Default)]
pub(super) struct LogsCollector(Arc<OnceLock<LogsSource>>);

impl Metrics {
    /// Asks `source` at each scrape from now on.
    pub fn observe_logs(&self, source: impl Fn() -> ObservedLogs + Send + Sync + 'static) {
        self.logs.0.get_or_init(|| Box::new(source));
    }
}

impl fmt::Debug for LogsCollector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LogsCollector").finish_non_exhaustive()
    }
}

impl Collector for LogsCollector {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let Some(logs) = self.0.get().map(|source| source()) else { return Ok(()) };
        for (name, help, total) in [
            ("lockgate_log_uploads", "Objects that were written under logs/", logs.uploads),
            ("lockgate_log_upload_failures", "Failed attempts to write under logs/", logs.failed_uploads),
            ("lockgate_log_uploaded_bytes", "Bytes of log entries that were written under logs/", logs.uploaded_bytes),
        ] {
            ConstCounter::new(total).encode(encoder.encode_descriptor(name, help, None, MetricType::Counter)?)?;
        }
        let help = "Bytes of log entries that wait for their upload";
        let pending = encoder.encode_descriptor("lockgate_log_pending_bytes", help, None, MetricType::Gauge)?;
        ConstGauge::new(logs.pending_bytes as i64).encode(pending)?;
        let help = "Log entries that the bucket does not get because a limit was reached, by kind";
        let mut dropped = encoder.encode_descriptor("lockgate_log_dropped_entries", help, None, MetricType::Counter)?;
        for (kind, total) in logs.dropped {
            ConstCounter::new(total).encode(dropped.encode_family(&[("kind", kind)])?)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::ObservedState;

    #[test]
    fn metrics_of_logs_exist_only_with_a_source() {
        let metrics = Metrics::new(0);
        assert!(!metrics.text(&ObservedState::default()).contains("lockgate_log_uploads"));
        let dropped = vec![("info", 5), ("change", 0)];
        let logs = ObservedLogs { uploads: 1, failed_uploads: 2, uploaded_bytes: 3, pending_bytes: 4, dropped };
        metrics.observe_logs(move || logs.clone());
        let text = metrics.text(&ObservedState::default());
        for line in [
            "lockgate_log_uploads_total 1",
            "lockgate_log_upload_failures_total 2",
            "lockgate_log_uploaded_bytes_total 3",
            "lockgate_log_pending_bytes 4",
            "lockgate_log_dropped_entries_total{kind=\"info\"} 5",
            "lockgate_log_dropped_entries_total{kind=\"change\"} 0",
        ] {
            assert!(text.lines().any(|found| found == line), "{line} is missing in\n{text}");
        }
    }
}
