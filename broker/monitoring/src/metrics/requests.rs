//! Counters of requests to the cluster's bucket. The bucket's client owns the totals.

use std::time::Duration;

use super::scrape::Scrape;

/// Requests of one kind since the start of the broker.
#[derive(Clone, Copy, Debug)]
pub struct ObservedRequests {
    pub kind: &'static str,
    pub requests: u64,
    /// Requests without a usable response.
    pub failed: u64,
    /// Transferred bytes of objects.
    pub bytes: u64,
    pub took: Duration,
}

pub(super) fn write(scrape: &mut Scrape, kinds: &[ObservedRequests]) {
    scrape.by_label(
        "lockgate_bucket_requests_total",
        "Requests to the cluster's bucket, by kind",
        "kind",
        kinds.iter().map(|it| (it.kind, it.requests)),
    );
    scrape.by_label(
        "lockgate_bucket_failed_requests_total",
        "Failed requests to the cluster's bucket, by kind",
        "kind",
        kinds.iter().map(|it| (it.kind, it.failed)),
    );
    scrape.by_label(
        "lockgate_bucket_transferred_bytes_total",
        "Bytes of objects that were written to and read from the cluster's bucket, by kind of request",
        "kind",
        kinds.iter().map(|it| (it.kind, it.bytes)),
    );

    let seconds = kinds.iter().map(|it| (it.kind, it.took.as_secs_f64()));
    scrape.by_label(
        "lockgate_bucket_request_seconds_total",
        "Duration of requests to the cluster's bucket, by kind",
        "kind",
        seconds,
    );
}
