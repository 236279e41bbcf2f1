//! Metrics of the log's upload to the bucket. They exist only while it is enabled.

use super::Metrics;
use super::scrape::Scrape;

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

pub(super) type LogsSource = Box<dyn Fn() -> ObservedLogs + Send + Sync>;

impl Metrics {
    /// Asks `source` at each scrape from now on.
    pub fn observe_logs(&self, source: impl Fn() -> ObservedLogs + Send + Sync + 'static) {
        self.logs.get_or_init(|| Box::new(source));
    }

    pub(super) fn write_logs(&self, scrape: &mut Scrape) {
        let Some(logs) = self.logs.get().map(|source| source()) else { return };

        scrape.single("lockgate_log_uploads_total", "Objects that were written under logs/", logs.uploads);
        scrape.single(
            "lockgate_log_upload_failures_total",
            "Failed attempts to write under logs/",
            logs.failed_uploads,
        );
        scrape.single(
            "lockgate_log_uploaded_bytes_total",
            "Bytes of log entries that were written under logs/",
            logs.uploaded_bytes,
        );

        scrape.single(
            "lockgate_log_pending_bytes",
            "Bytes of log entries that wait for their upload",
            logs.pending_bytes,
        );
        scrape.by_label(
            "lockgate_log_dropped_entries_total",
            "Log entries that the bucket does not get because a limit was reached, by kind",
            "kind",
            logs.dropped,
        );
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
