//! Client quotas: the rates of the catalog, and how long a client that exceeds one has to wait.
//!
//! * A *key* is a kind of quota, such as the producer byte rate. If it is not set for any client, checking it costs one
//!   relaxed atomic load.
//! * The requests of one `QuotaOwner` share a token bucket.
//! * The controller assigns each broker a [`QuotaShare`], from the usage that brokers report.
//!
//! A bucket holds one second of the rate (eleven for changes of topics, as in Kafka), and may go into debt. A client is
//! throttled until its bucket is out of debt.
//!
//! For example, a user may produce 10 MB/s, and this broker's share is 0.4. The bucket then holds 4 MB. A request of 6 MB leaves
//! a debt of 2 MB, so the client waits 500 ms.

mod buckets;
#[cfg(test)]
mod cluster_tests;
mod connection_rate;
mod divider;
mod rules;
mod shares;

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use futures_util::future::BoxFuture;
use lockgate_catalog::quota::QuotaKey;
use lockgate_catalog::{Catalog, CatalogImage};
use lockgate_common::clock::Clock;
use lockgate_common::limits;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::Session;
use crate::token_bucket::{BucketRate, TokenBucket};
use buckets::QuotaBuckets;
pub use connection_rate::ConnectionRateLimiter;
pub use divider::{QuotaDivider, QuotaShare, QuotaUsage};
use rules::{QuotaOwner, QuotaRules, key_bit};
use shares::{Charge, LocalShares};

/// One percent of a processor is this many milliseconds of processor time per second.
const PROCESSOR_MS_PER_PERCENT: f64 = 10.0;
const BURST_SECONDS: f64 = 1.0;
/// The burst of the quota for changes of topics: Kafka's `controller.quota.window.num` × `controller.quota.window.size.seconds`.
const MUTATION_BURST_SECONDS: f64 = 11.0;
/// The longest time for which a connection beyond its quota is held before it is closed.
const LONGEST_CONNECTION_WAIT_MS: f64 = 1000.0;

/// The names that decide which quota applies to a request.
#[derive(Clone, Copy, Debug)]
pub struct QuotaClient<'a> {
    pub user: &'a str,
    pub client_id: &'a str,
}

impl<'a> QuotaClient<'a> {
    pub fn new(session: &'a Session, client_id: Option<&'a str>) -> Self {
        Self { user: session.principal.name(), client_id: client_id.unwrap_or_default() }
    }
}

/// Requests that had to wait, and for how long altogether.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ThrottleTotal {
    pub requests: u64,
    pub milliseconds: u64,
}

#[derive(Debug, Default)]
struct ThrottleCounters {
    requests: AtomicU64,
    milliseconds: AtomicU64,
}

/// All client quotas, as this broker enforces them. A broker has one.
pub struct ClientQuotas {
    clock: Arc<dyn Clock>,
    set_key_bits: AtomicU8,
    rules: ArcSwap<QuotaRules>,
    buckets: Mutex<QuotaBuckets>,
    shares: LocalShares,
    throttles_by_key: [ThrottleCounters; QuotaKey::ALL.len()],
}

impl ClientQuotas {
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        Self {
            clock,
            set_key_bits: AtomicU8::new(0),
            rules: ArcSwap::default(),
            buckets: Mutex::default(),
            shares: LocalShares::default(),
            throttles_by_key: Default::default(),
        }
    }

    /// Uses the quotas of this image from the next request on, also for open connections.
    pub fn apply(&self, image: &CatalogImage) {
        let rules = QuotaRules::new(&image.quotas);
        let keys = rules.set_key_bits();
        self.rules.store(Arc::new(rules));
        self.set_key_bits.store(keys, Ordering::Relaxed);
        let has_no_quotas = keys == 0;
        if has_no_quotas {
            self.buckets.lock().clear();
        }
    }

    /// Applies every change of the catalog until cancelled.
    pub fn follow_catalog(self: Arc<Self>, catalog: Arc<Catalog>, stop: CancellationToken) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut changes = catalog.watch();
            let mut applied_quotas = None;
            loop {
                let image = catalog.image();
                let is_applied = applied_quotas.as_ref().is_some_and(|quotas| Arc::ptr_eq(quotas, &image.quotas));
                if !is_applied {
                    self.apply(&image);
                    applied_quotas = Some(Arc::clone(&image.quotas));
                }

                match stop.run_until_cancelled(changes.changed()).await {
                    Some(Ok(())) => {}
                    // The catalog is gone, or `stop` was cancelled.
                    Some(Err(_)) | None => return,
                }
            }
        })
    }

    /// Whether the key is set for any client.
    pub fn is_set(&self, key: QuotaKey) -> bool {
        self.set_key_bits.load(Ordering::Relaxed) & key_bit(key) != 0
    }

    /// This broker's share of the client's rate (per second). `None` if the client has no such quota.
    pub fn rate(&self, key: QuotaKey, client: QuotaClient<'_>) -> Option<f64> {
        if !self.is_set(key) {
            return None;
        }
        let rules = self.rules.load();
        let (owner, rate) = rules.find(key, client.user, client.client_id)?;
        let share = self.shares.fraction(owner.quota_id(key), self.clock.now_ms());
        Some(rate * share)
    }

    pub fn set_broker_count(&self, count: u32) {
        self.shares.set_broker_count(count);
    }

    /// The usages to report to the controller, about every second.
    pub fn take_usages(&self) -> Vec<QuotaUsage> {
        self.shares.take_usages(self.clock.now_ms())
    }

    pub fn apply_shares(&self, shares: &[QuotaShare]) {
        self.shares.apply(shares, self.clock.now_ms());
    }

    /// Takes `amount` from the client's bucket, and throttles the client if that leaves a debt. Returns how long the client has
    /// to wait (ms), 0 for not at all.
    pub fn charge(&self, key: QuotaKey, client: QuotaClient<'_>, amount: f64) -> i32 {
        if !self.is_set(key) {
            return 0;
        }
        let wait_ms = self.take(key, client, amount);
        self.count_throttle(key, wait_ms)
    }

    /// How long a client that is in debt has to wait (ms) before its request is started.
    pub fn debt_ms(&self, key: QuotaKey, client: QuotaClient<'_>) -> i32 {
        // Charging nothing refills the bucket, and returns the wait for the existing debt.
        self.charge(key, client, 0.0)
    }

    /// Takes `amount` from the client's bucket, and adds it to the usage that this broker reports. A negative amount puts tokens
    /// back. Returns the time (ms) until the bucket is out of debt. Unlike [`Self::charge`], it neither caps nor counts that wait.
    fn take(&self, key: QuotaKey, client: QuotaClient<'_>, amount: f64) -> f64 {
        let rules = self.rules.load();
        let Some((owner, configured_rate)) = rules.find(key, client.user, client.client_id) else { return 0.0 };
        let cluster_rate = bucket_rate(key, configured_rate);

        let quota = owner.quota_id(key);
        let now_ms = self.clock.now_ms();
        let share = self.shares.fraction(quota, now_ms);
        let local_rate = BucketRate { per_second: cluster_rate.per_second * share, ..cluster_rate };
        let new_bucket = TokenBucket::full(local_rate, now_ms);
        let wait_ms = self.buckets.lock().get_or_insert(quota, new_bucket, now_ms).take(local_rate, amount, now_ms);

        let used_seconds = amount / cluster_rate.per_second;
        self.shares.record_usage(quota, Charge { used_seconds, wait_ms }, now_ms);
        wait_ms
    }

    /// Limits a wait to the longest one that clients accept, adds it to the totals, and returns it in whole milliseconds.
    fn count_throttle(&self, key: QuotaKey, wait_ms: f64) -> i32 {
        let wait_ms = capped_wait_ms(key, wait_ms);
        if wait_ms > 0 {
            let total = &self.throttles_by_key[key as usize];
            total.requests.fetch_add(1, Ordering::Relaxed);
            total.milliseconds.fetch_add(wait_ms as u64, Ordering::Relaxed);
        }
        wait_ms
    }

    /// Charges a new connection to its address's quota. If the quota is used up, returns the time for which to hold the
    /// connection before closing it, so that reconnecting at once does not help the client.
    pub fn admit_connection(&self, address: IpAddr) -> Result<(), Duration> {
        let key = QuotaKey::ConnectionCreationRate;
        if !self.is_set(key) {
            return Ok(());
        }
        let Some(cluster_rate) = self.rules.load().connection_rate(address) else { return Ok(()) };

        let quota = QuotaOwner::Address(address).quota_id(key);
        let now_ms = self.clock.now_ms();
        let share = self.shares.fraction(quota, now_ms);
        let local_rate = connection_bucket_rate(cluster_rate * share);
        let new_bucket = TokenBucket::full(local_rate, now_ms);
        // Connections cannot go into debt: without a token, the error is the time until there is one.
        let admission = self.buckets.lock().get_or_insert(quota, new_bucket, now_ms).take_one(local_rate, now_ms);

        match admission {
            Ok(()) => {
                let used_seconds = 1.0 / cluster_rate;
                self.shares.record_usage(quota, Charge { used_seconds, wait_ms: 0.0 }, now_ms);
                Ok(())
            }
            Err(wait_ms) => {
                // A refused connection uses none of the rate, but its wait tells the controller that this broker needs more.
                self.shares.record_usage(quota, Charge { used_seconds: 0.0, wait_ms }, now_ms);
                let hold_ms = self.count_throttle(key, wait_ms.min(LONGEST_CONNECTION_WAIT_MS));
                Err(Duration::from_millis(hold_ms as u64))
            }
        }
    }

    pub fn topic_mutations<'a>(&'a self, client: QuotaClient<'a>, when_in_debt: WhenInDebt) -> TopicMutationQuota<'a> {
        TopicMutationQuota { quotas: self, client, when_in_debt, throttle_ms: 0 }
    }

    /// How often and how long clients were throttled since the start, for each key.
    pub fn throttle_totals(&self) -> impl Iterator<Item = (QuotaKey, ThrottleTotal)> {
        QuotaKey::ALL.into_iter().map(|key| {
            let total = &self.throttles_by_key[key as usize];
            let requests = total.requests.load(Ordering::Relaxed);
            (key, ThrottleTotal { requests, milliseconds: total.milliseconds.load(Ordering::Relaxed) })
        })
    }

    /// The number of users, client ids and addresses whose usage is counted now.
    pub fn bucket_count(&self) -> usize {
        self.buckets.lock().len()
    }
}

/// Rounds a wait up to whole milliseconds, and limits it to the longest one for the key.
fn capped_wait_ms(key: QuotaKey, wait_ms: f64) -> i32 {
    let max_wait_ms = match key {
        QuotaKey::RequestPercentage => limits::REQUEST_THROTTLE_MS,
        _ => limits::THROTTLE_MS,
    };
    let whole_ms = wait_ms.ceil() as i64;
    whole_ms.clamp(0, i64::from(max_wait_ms)) as i32
}

/// The rate of a bucket for connections. It holds at least one whole connection, however low the rate is.
fn connection_bucket_rate(per_second: f64) -> BucketRate {
    let seconds_per_connection = 1.0 / per_second;
    BucketRate { per_second, burst_seconds: BURST_SECONDS.max(seconds_per_connection) }
}

/// The whole cluster's rate for a configured quota, in the unit in which requests are charged.
fn bucket_rate(key: QuotaKey, configured_rate: f64) -> BucketRate {
    match key {
        QuotaKey::RequestPercentage => {
            BucketRate { per_second: configured_rate * PROCESSOR_MS_PER_PERCENT, burst_seconds: BURST_SECONDS }
        }
        QuotaKey::ControllerMutationRate => {
            BucketRate { per_second: configured_rate, burst_seconds: MUTATION_BURST_SECONDS }
        }
        _ => BucketRate { per_second: configured_rate, burst_seconds: BURST_SECONDS },
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WhenInDebt {
    Refuse,
    ThrottleAfterwards,
}

/// The quota for one request's changes of topics, counted in partitions.
pub struct TopicMutationQuota<'a> {
    quotas: &'a ClientQuotas,
    client: QuotaClient<'a>,
    when_in_debt: WhenInDebt,
    /// The wait that the response reports to the client.
    throttle_ms: i32,
}

impl TopicMutationQuota<'_> {
    const KEY: QuotaKey = QuotaKey::ControllerMutationRate;

    /// Charges the quota for creating or deleting partitions. Returns `false`, and charges nothing, if the change is refused.
    pub fn take(&mut self, partitions: i32) -> bool {
        if !self.quotas.is_set(Self::KEY) {
            return true;
        }

        let amount = f64::from(partitions);
        if self.when_in_debt == WhenInDebt::Refuse {
            return self.take_unless_in_debt(amount);
        }
        self.throttle_ms = self.quotas.charge(Self::KEY, self.client, amount);
        true
    }

    fn take_unless_in_debt(&mut self, amount: f64) -> bool {
        self.throttle_ms = self.quotas.debt_ms(Self::KEY, self.client);
        if self.throttle_ms > 0 {
            return false;
        }

        // A debt that this change causes is not reported as a wait. It gets the next change refused instead.
        self.quotas.take(Self::KEY, self.client, amount);
        true
    }

    /// Gives back the tokens of a change that failed.
    pub fn refund(&mut self, partitions: i32) {
        if self.quotas.is_set(Self::KEY) {
            self.quotas.take(Self::KEY, self.client, -f64::from(partitions));
        }
    }

    pub fn throttle_ms(&self) -> i32 {
        self.throttle_ms
    }
}

#[cfg(test)]
mod tests {
    use lockgate_catalog::CatalogRecord;
    use lockgate_catalog::quota::{EntityType, QuotaEntity, QuotaValue};
    use lockgate_common::clock::ManualClock;

    use super::*;

    const ALICE: QuotaClient<'_> = QuotaClient { user: "alice", client_id: "app" };

    fn quotas(kind: EntityType, name: &str, key: QuotaKey, rate: f64) -> (ClientQuotas, Arc<ManualClock>) {
        let clock = Arc::new(ManualClock::at(1_000_000));
        let quotas = ClientQuotas::new(clock.clone());
        set(&quotas, kind, name, key, Some(rate));
        (quotas, clock)
    }

    pub(super) fn set(quotas: &ClientQuotas, kind: EntityType, name: &str, key: QuotaKey, rate: Option<f64>) {
        let mut image = CatalogImage::default();
        let entity = QuotaEntity([(kind, Some(name.to_owned()))].into());
        image.apply(&CatalogRecord::ClientQuota { entity, key, value: rate.map(QuotaValue) });
        quotas.apply(&image);
    }

    #[test]
    fn charge_beyond_rate_throttles_only_that_user() {
        let key = QuotaKey::ProducerByteRate;
        let (quotas, clock) = quotas(EntityType::User, "alice", key, 1000.0);
        assert_eq!(quotas.charge(key, ALICE, 1000.0), 0);
        assert_eq!(quotas.charge(key, ALICE, 500.0), 500);
        assert_eq!(quotas.charge(key, QuotaClient { client_id: "other", ..ALICE }, 500.0), 1000, "client ids share");
        assert_eq!(quotas.charge(key, QuotaClient { user: "bob", ..ALICE }, 1e9), 0);
        assert_eq!(quotas.charge(key, ALICE, 1e9), limits::THROTTLE_MS);
        clock.advance((limits::QUOTA_DEBT_SECONDS * 1000.0) as i64);
        assert_eq!(quotas.debt_ms(key, ALICE), 0);
        assert_eq!(quotas.bucket_count(), 1);
        let (_, total) = quotas.throttle_totals().next().expect("there is a total for each key");
        assert_eq!(total, ThrottleTotal { requests: 3, milliseconds: 1500 + limits::THROTTLE_MS as u64 });
    }

    #[test]
    fn apply_uses_changed_rate_at_once_and_drops_removed_rate() {
        let key = QuotaKey::ConsumerByteRate;
        let (quotas, _clock) = quotas(EntityType::ClientId, "app", key, 1000.0);
        assert_eq!(quotas.charge(key, ALICE, 2000.0), 1000);
        set(&quotas, EntityType::ClientId, "app", key, Some(10_000.0));
        assert_eq!(quotas.debt_ms(key, ALICE), 100);
        set(&quotas, EntityType::ClientId, "app", key, None);
        assert!(!quotas.is_set(key) && quotas.bucket_count() == 0);
        assert_eq!(quotas.charge(key, ALICE, 1e9), 0);
    }

    #[test]
    fn charge_of_request_percentage_counts_processor_time_and_waits_one_second_at_most() {
        let key = QuotaKey::RequestPercentage;
        let (quotas, _clock) = quotas(EntityType::User, "alice", key, 50.0);
        assert_eq!(quotas.charge(key, ALICE, 500.0), 0, "half a second of every second");
        assert_eq!(quotas.charge(key, ALICE, 100.0), 200);
        assert_eq!(quotas.charge(key, ALICE, 100_000.0), limits::REQUEST_THROTTLE_MS);
    }

    #[test]
    fn topic_mutations_in_debt_are_refused_if_strict_and_wait_otherwise() {
        let key = QuotaKey::ControllerMutationRate;
        let (quotas, clock) = quotas(EntityType::User, "alice", key, 1.0);
        let mut strict = quotas.topic_mutations(ALICE, WhenInDebt::Refuse);
        assert!(strict.take(11) && strict.throttle_ms() == 0);
        assert!(strict.take(5), "the last one may go beyond");
        assert!(!strict.take(1) && strict.throttle_ms() == 5000);
        strict.refund(5);
        assert!(strict.take(1));
        let mut lenient = quotas.topic_mutations(ALICE, WhenInDebt::ThrottleAfterwards);
        assert!(lenient.take(1) && lenient.throttle_ms() == 2000);
        clock.advance(2000);
        assert!(quotas.topic_mutations(ALICE, WhenInDebt::Refuse).take(1));
    }

    #[test]
    fn admit_connection_follows_rate_of_address() {
        let key = QuotaKey::ConnectionCreationRate;
        let (quotas, clock) = quotas(EntityType::Ip, "10.0.0.1", key, 5.0);
        let host = IpAddr::from([10, 0, 0, 1]);
        assert_eq!((0..9).filter(|_| quotas.admit_connection(host).is_ok()).count(), 5);
        assert_eq!(quotas.admit_connection(host), Err(Duration::from_millis(200)));
        assert_eq!(quotas.admit_connection([10, 0, 0, 2].into()), Ok(()));
        clock.advance(200);
        assert_eq!(quotas.admit_connection(host), Ok(()));
    }
}
