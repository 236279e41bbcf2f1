//! Finds the topics that would be faster or cheaper with another value of `acknowledge`, judging by this broker's partitions.

mod auto;
mod load;
#[cfg(test)]
mod tests;

use std::collections::{BTreeSet, HashMap};
use std::ops::Range;
use std::time::Duration;

use lockgate_catalog::{CatalogImage, TopicName};
use lockgate_cluster_state::View;
use lockgate_config::Config;
use lockgate_monitoring::metrics::AutoChoice;
use serde::{Deserialize, Serialize};

pub use self::load::ProduceLoad;
pub use self::load::ProduceSample;
use self::load::{ConnectionLoad, INTERVAL, TopicLoads};
use super::{is_auto, is_journaled};
use crate::Services;

/// Average requests in flight of an idempotent producer that always waits: one with librdkafka, five with Java.
const FULL_PIPELINES: [Range<f64>; 2] = [0.8..1.1, 4.0..5.5];
/// Batches that are full with about Java's default `batch.size` (bytes). Smaller ones would grow with the load.
const SMALL_FULL_BATCH: Range<u64> = 8 << 10..64 << 10;
/// AWS's list prices for a month ($): one write to the bucket per second, and 1 MiB/s to another zone.
const WRITE_PRICE: f64 = 13.0;
const TRANSFER_PRICE: f64 = 50.6;
/// Brokers that get a copy of each record.
const JOURNAL_MEMBERS: usize = 2;
/// The other choice is cheaper if it saves this share, and this much in a month ($). Prices and loads vary.
const MIN_SAVED_SHARE: f64 = 1.0 / 3.0;
const MIN_SAVING: f64 = 10.0;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Advice {
    /// A producer waits for the bucket with all the requests that it may send, and these are small.
    SmallBatches,
    JournalCheaper,
    BucketCheaper,
}

impl Advice {
    /// The value of the metric's label.
    pub fn name(self) -> &'static str {
        match self {
            Self::SmallBatches => "small_batches",
            Self::JournalCheaper => "journal_cheaper",
            Self::BucketCheaper => "bucket_cheaper",
        }
    }
}

/// Returns the advice for all topics, sorted. A single broker has none.
pub fn advise(services: &Services) -> Vec<(TopicName, Advice)> {
    let Some(view) = services.cluster.membership.view() else { return Vec::new() };
    advise_on(&services.clients.produce_load.last(), &services.config, &services.cluster.catalog.image(), &view)
}

/// Returns what acknowledges the `auto` partitions of this broker's shards, for those that have got records.
pub fn auto_choices(services: &Services) -> Vec<AutoChoice> {
    let Some(auto) = services.clients.produce_load.auto.get() else { return Vec::new() };
    let membership = &services.cluster.membership;
    let mut auto = auto.lock();
    // Without records, nothing else would end the window.
    auto.advance(|| Prices::current(services));
    auto.choices(|shard, epoch| membership.leader(shard).is_some_and(|leader| leader.epoch == epoch))
}

fn advise_on(loads: &TopicLoads, config: &Config, image: &CatalogImage, view: &View) -> Vec<(TopicName, Advice)> {
    let topics: Vec<_> = loads.iter().filter_map(|(id, load)| Some((image.topic_by_id(*id)?, load))).collect();
    let mut bucket_requests: HashMap<u32, u64> = HashMap::new();
    for (_, load) in topics.iter().filter(|(topic, _)| !is_journaled(config, topic)) {
        for (shard, shard_load) in &load.shards {
            *bucket_requests.entry(*shard).or_default() += shard_load.requests;
        }
    }

    let prices = Prices::of(config, view);
    let mut advice = Vec::new();
    for (topic, load) in topics.into_iter().filter(|(topic, _)| !is_auto(config, topic)) {
        let has_journal = is_journaled(config, topic);
        let mut bucket_cost = 0.0;
        let mut journal_cost = 0.0;
        for (shard, shard_load) in &load.shards {
            // Count all requests of the shard that would wait for the bucket if this topic used the bucket.
            let mut total_requests = bucket_requests.get(shard).copied().unwrap_or(0);
            if has_journal {
                total_requests += shard_load.requests;
            }

            // The topics of a shard share the price of its flushes, in proportion to their requests.
            bucket_cost +=
                prices.of_flushes(per_second(total_requests)) * shard_load.requests as f64 / total_requests as f64;
            journal_cost += prices.of_copies(per_second(shard_load.bytes));
        }

        // A broker alone has no journal members.
        let may_choose = view.brokers.len() > 1;
        let mut add = |found| advice.push((topic.name.clone(), found));
        if !has_journal && load.connections.iter().any(is_limited) {
            add(Advice::SmallBatches);
        }
        if may_choose && !has_journal && is_cheaper(journal_cost, bucket_cost) {
            add(Advice::JournalCheaper);
        }
        if may_choose && has_journal && is_cheaper(bucket_cost, journal_cost) {
            add(Advice::BucketCheaper);
        }
    }

    advice.sort();
    advice
}

/// Whether the producer always has as many requests in flight as it may, and its batches are small but cannot grow.
fn is_limited(connection: &ConnectionLoad) -> bool {
    let in_flight = connection.waited.div_duration_f64(INTERVAL);
    FULL_PIPELINES.iter().any(|full| full.contains(&in_flight)) && SMALL_FULL_BATCH.contains(&connection.batch_bytes())
}

/// What decides the monthly costs of a shard.
#[derive(Default)]
struct Prices {
    flush_interval: Duration,
    /// The copies of a journaled record that go to another zone. Azure does not charge for them.
    copies: usize,
}

impl Prices {
    fn current(services: &Services) -> Self {
        services.cluster.membership.view().map(|view| Self::of(&services.config, &view)).unwrap_or_default()
    }

    fn of(config: &Config, view: &View) -> Self {
        let zones: BTreeSet<_> = view.brokers.values().map(|broker| &broker.zone).collect();
        let is_free = config.cluster.url.as_ref().is_some_and(|url| url.starts_with("az://"));
        let copies = if is_free { 0 } else { zones.len().saturating_sub(1).min(JOURNAL_MEMBERS) };
        Self { flush_interval: Duration::from_millis(config.cluster.flush_interval_ms.max(1)), copies }
    }

    /// The price of flushing this many requests in a second, beyond the one flush per second that a journal needs too.
    fn of_flushes(&self, requests: f64) -> f64 {
        let flushes = requests.min(1.0 / self.flush_interval.as_secs_f64());
        (flushes - 1.0).max(0.0) * WRITE_PRICE
    }

    /// The price of copying this many bytes in a second to the journal's members.
    fn of_copies(&self, bytes: f64) -> f64 {
        bytes / f64::from(1 << 20) * self.copies as f64 * TRANSFER_PRICE
    }
}

fn per_second(count: u64) -> f64 {
    count as f64 / INTERVAL.as_secs_f64()
}

/// Whether switching would save enough to be worth it.
fn is_cheaper(other_cost: f64, current_cost: f64) -> bool {
    current_cost - other_cost >= MIN_SAVING.max(current_cost * MIN_SAVED_SHARE)
}
