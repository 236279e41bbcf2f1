//! Counters of requests to the cluster's bucket. The bucket's client owns the totals.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::{Registry, Unit};

use super::observed::raise_to;

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct KindLabels {
    kind: &'static str,
}

/// Requests of one kind since the start of the broker.
#[derive(Clone, Copy, Debug)]
pub struct ObservedRequests {
    pub kind: &'static str,
    pub requests: u64,
    /// Requests without a usable response.
    pub failed: u64,
    /// Transferred bytes of objects.
    pub bytes: u64,
    /// Total duration.
    pub took: Duration,
}

#[derive(Default)]
pub(super) struct RequestTotals {
    requests: Family<KindLabels, Counter<u64, AtomicU64>>,
    failed: Family<KindLabels, Counter<u64, AtomicU64>>,
    bytes: Family<KindLabels, Counter<u64, AtomicU64>>,
    seconds: Family<KindLabels, Counter<f64, AtomicU64>>,
}

impl RequestTotals {
    pub(super) fn register(&self, registry: &mut Registry) {
        let help = "Requests to the cluster's bucket, by kind";
        registry.register("lockgate_bucket_requests", help, self.requests.clone());
        let help = "Failed requests to the cluster's bucket, by kind";
        registry.register("lockgate_bucket_failed_requests", help, self.failed.clone());
        let help = "Bytes of objects that were written to and read from the cluster's bucket, by kind of request";
        registry.register_with_unit("lockgate_bucket_transferred", help, Unit::Bytes, self.bytes.clone());
        let help = "Duration of requests to the cluster's bucket, by kind";
        registry.register_with_unit("lockgate_bucket_request", help, Unit::Seconds, self.seconds.clone());
    }

    pub(super) fn set(&self, observed: &[ObservedRequests]) {
        for &ObservedRequests { kind, requests, failed, bytes, took } in observed {
            let labels = KindLabels { kind };
            raise_to(&self.requests.get_or_create(&labels), requests);
            raise_to(&self.failed.get_or_create(&labels), failed);
            raise_to(&self.bytes.get_or_create(&labels), bytes);
            let seconds = self.seconds.get_or_create(&labels).clone();
            seconds.inner().store(took.as_secs_f64().to_bits(), Ordering::Relaxed);
        }
    }
}
