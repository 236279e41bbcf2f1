//! Finds the topics that would be faster or cheaper with another value of `acknowledge`, judging by this broker's partitions.
//! The monthly costs of journal and bucket are estimated from the last measured minute, and compared.

#[cfg(test)]
mod tests;

use std::collections::HashMap;

use lockgate_catalog::{CatalogImage, TopicName};
use lockgate_cluster_state::View;
use lockgate_config::Config;
use serde::{Deserialize, Serialize};

use super::disk::MAX_JOURNALED_BYTES_PER_SECOND;
use super::load::{
    ConnectionLoad, FIVE_IN_FLIGHT, MEASURING_INTERVAL, ONE_IN_FLIGHT, SMALL_FULL_BATCH_BYTES, TopicLoad, TopicLoads,
};
use super::prices::{MonthlyCosts, Prices, is_cheaper};
use super::{allows_journals, is_auto, is_journaled};
use crate::Services;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Advice {
    /// The bucket's latency limits a producer: it always has its maximum of requests in flight, and its batches are small.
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

fn advise_on(loads: &TopicLoads, config: &Config, image: &CatalogImage, view: &View) -> Vec<(TopicName, Advice)> {
    let topics: Vec<_> = loads.iter().filter_map(|(id, load)| Some((image.topic_by_id(*id)?, load))).collect();

    let bucket_loads = topics.iter().filter(|(topic, _)| !is_journaled(config, topic)).map(|(_, load)| *load);
    let bucket_requests = requests_by_shard(bucket_loads);

    let prices = Prices::of(config, view);
    let mut advice = Vec::new();
    for (topic, load) in topics.into_iter().filter(|(topic, _)| !is_auto(config, topic)) {
        let has_journal = is_journaled(config, topic);
        let costs = monthly_costs(load, has_journal, &bucket_requests, &prices);

        if !has_journal && load.connections.iter().any(is_limited) {
            advice.push((topic.name.clone(), Advice::SmallBatches));
        }

        // A journal needs other brokers as its members, so the only broker of a cluster has nothing to compare.
        let has_choice = view.brokers.len() > 1 && allows_journals(config);
        let bytes = load.shards.values().map(|shard_load| shard_load.bytes).sum();
        let would_overload_disks = !has_journal && per_second(bytes) > MAX_JOURNALED_BYTES_PER_SECOND;
        if has_choice
            && !would_overload_disks
            && let Some(switch) = cheaper_alternative(&costs, has_journal)
        {
            advice.push((topic.name.clone(), switch));
        }
    }

    advice.sort();
    advice
}

fn requests_by_shard<'a>(loads: impl Iterator<Item = &'a TopicLoad>) -> HashMap<u32, u64> {
    let mut requests: HashMap<u32, u64> = HashMap::new();
    for load in loads {
        for (shard, shard_load) in &load.shards {
            *requests.entry(*shard).or_default() += shard_load.requests;
        }
    }
    requests
}

/// Advises the kind of acknowledgement that the topic does not have, if that saves enough.
fn cheaper_alternative(costs: &MonthlyCosts, has_journal: bool) -> Option<Advice> {
    if has_journal {
        is_cheaper(costs.bucket, costs.journal).then_some(Advice::BucketCheaper)
    } else {
        is_cheaper(costs.journal, costs.bucket).then_some(Advice::JournalCheaper)
    }
}

/// Estimates the costs of one topic. `bucket_requests` counts, for each shard, the requests of all topics that now use the bucket.
fn monthly_costs(
    load: &TopicLoad,
    has_journal: bool,
    bucket_requests: &HashMap<u32, u64>,
    prices: &Prices,
) -> MonthlyCosts {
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
    MonthlyCosts { bucket: bucket_cost, journal: journal_cost }
}

/// Whether the producer always has as many requests in flight as it may, and its batches are small but cannot grow.
fn is_limited(connection: &ConnectionLoad) -> bool {
    // The total wait divided by the elapsed time is the average number of requests in flight.
    let in_flight = connection.waited.div_duration_f64(MEASURING_INTERVAL);
    let is_pipeline_full = ONE_IN_FLIGHT.contains(&in_flight) || FIVE_IN_FLIGHT.contains(&in_flight);
    is_pipeline_full && SMALL_FULL_BATCH_BYTES.contains(&connection.average_batch_bytes())
}

fn per_second(count: u64) -> f64 {
    count as f64 / MEASURING_INTERVAL.as_secs_f64()
}
