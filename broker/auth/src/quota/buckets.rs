//! The token buckets of all clients with a quota, in bounded memory.

use std::collections::HashMap;

use lockgate_common::limits;

use super::divider::QuotaId;
use crate::token_bucket::TokenBucket;

const MIN_SWEEP_INTERVAL_MS: i64 = 10_000;
/// The id of the bucket that all new clients share when the map has no room. Real ids are digests, so none is zero in practice.
const SHARED_BUCKET: QuotaId = 0;

/// The bucket of each quota. Clients choose names of any length, so the key is a digest of the names.
#[derive(Debug, Default)]
pub(super) struct QuotaBuckets {
    by_quota: HashMap<QuotaId, TokenBucket>,
    swept_ms: i64,
}

impl QuotaBuckets {
    /// The bucket of a quota. If there is none yet, `new_bucket` is inserted. When the map has no room, new clients share one
    /// bucket, so that a client gains nothing by inventing more names.
    pub(super) fn get_or_insert(&mut self, quota: QuotaId, new_bucket: TokenBucket, now_ms: i64) -> &mut TokenBucket {
        self.sweep_if_due(now_ms);

        let has_room = self.by_quota.len() < limits::QUOTA_BUCKETS || self.by_quota.contains_key(&quota);
        let bucket_id = if has_room { quota } else { SHARED_BUCKET };
        self.by_quota.entry(bucket_id).or_insert(new_bucket)
    }

    /// Removes the buckets that have refilled completely. Nothing is lost, because a new bucket starts full.
    fn sweep_if_due(&mut self, now_ms: i64) {
        if now_ms.abs_diff(self.swept_ms) >= MIN_SWEEP_INTERVAL_MS as u64 {
            self.swept_ms = now_ms;
            self.by_quota.retain(|_, bucket| !bucket.is_full(now_ms));
        }
    }

    pub(super) fn len(&self) -> usize {
        self.by_quota.len()
    }

    pub(super) fn clear(&mut self) {
        self.by_quota.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::token_bucket::BucketRate;

    #[test]
    fn full_map_shares_one_bucket_and_drops_full_buckets() {
        let rate = BucketRate { per_second: 10.0, burst_seconds: 1.0 };
        let mut buckets = QuotaBuckets::default();
        for quota in 1..=(limits::QUOTA_BUCKETS as u64 + 500) {
            buckets.get_or_insert(quota, TokenBucket::full(rate, 0), 0).take(rate, 15.0, 0);
        }
        assert!(buckets.len() <= limits::QUOTA_BUCKETS + 1);
        buckets.get_or_insert(1, TokenBucket::full(rate, 0), 120_000);
        assert_eq!(buckets.len(), 1);
    }
}
