use std::sync::Arc;
use std::time::Duration;

use lockgate_catalog::{CatalogRecord, Topic};
use lockgate_cluster_state::view::testing::view;
use uuid::Uuid;

use super::Advice::{BucketCheaper, JournalCheaper, SmallBatches};
use super::*;
use crate::acknowledgement::{ProduceLoad, ProduceSample};
use crate::limits::{MEASURED_CONNECTIONS, MEASURED_TOPICS};

const ROUND_TRIP: Duration = Duration::from_millis(100);

fn topic(id: usize, acknowledge: &str) -> Topic {
    Topic {
        id: Uuid::from_u128(id as u128),
        name: TopicName::parse(&format!("topic-{id}")).expect("a valid name"),
        partitions: 1,
        replication_factor: 1,
        configs: [("acknowledge".to_owned(), acknowledge.to_owned())].into(),
        shards: vec![1],
        holder: None,
        mirror: None,
    }
}

fn request(load: &Arc<ProduceLoad>, connection: usize, topic: &Topic, bytes: u64) -> ProduceSample {
    let mut sample = ProduceSample::new(load.clone(), connection);
    sample.add_batch(topic, 0, bytes);
    sample
}

/// The advice after one producer has kept this many requests of this size in flight for an interval.
async fn advice(url: &str, acknowledge: &str, in_flight: usize, bytes: u64) -> Vec<Advice> {
    let load = Arc::<ProduceLoad>::default();
    let topic = topic(1, acknowledge);
    for _ in 0..=MEASURING_INTERVAL.as_millis() / ROUND_TRIP.as_millis() {
        let _requests: Vec<_> = (0..in_flight).map(|_| request(&load, 1, &topic, bytes)).collect();
        tokio::time::advance(ROUND_TRIP).await;
    }
    let mut config = Config::default();
    let mut image = CatalogImage::default();
    config.cluster.url = Some(url.to_owned());
    image.apply(&CatalogRecord::Topic(topic));
    advise_on(&load.last(), &config, &image, &view()).into_iter().map(|(_, advice)| advice).collect()
}

#[tokio::test(start_paused = true)]
async fn producer_is_limited_if_it_waits_for_the_bucket_with_few_small_full_batches() {
    for (acknowledge, in_flight, bytes, is_limited) in [
        ("bucket", 5, 16 << 10, true),
        ("bucket", 1, 16 << 10, true),
        ("journal", 5, 16 << 10, false),
        ("bucket", 2, 16 << 10, false),
        ("bucket", 50, 16 << 10, false),
        ("bucket", 5, 200, false),
        ("bucket", 5, 1 << 20, false),
    ] {
        let advice = advice("s3://b", acknowledge, in_flight, bytes).await;
        assert_eq!(advice.contains(&SmallBatches), is_limited, "{acknowledge} {in_flight} {bytes}");
    }
}

#[tokio::test(start_paused = true)]
async fn journal_is_cheaper_for_small_topics_and_the_bucket_for_large_ones() {
    // Ten requests per second: both cost the same at 1.16 MiB/s.
    let small = 4 << 10;
    let even = 120 << 10;
    let large = 1 << 20;
    for (url, acknowledge, bytes, expected) in [
        ("s3://b", "bucket", small, Some(JournalCheaper)),
        ("s3://b", "journal", small, None),
        ("s3://b", "bucket", even, None),
        ("s3://b", "journal", even, None),
        ("s3://b", "bucket", large, None),
        ("s3://b", "journal", large, Some(BucketCheaper)),
        ("az://a/b", "journal", large, None),
        // The journal is free there, but the disks are too slow for large topics.
        ("az://a/b", "bucket", even, Some(JournalCheaper)),
        ("az://a/b", "bucket", large, None),
    ] {
        assert_eq!(advice(url, acknowledge, 1, bytes).await, Vec::from_iter(expected), "{url} {acknowledge} {bytes}");
    }
}

#[tokio::test(start_paused = true)]
async fn measurements_are_bounded_and_end_with_the_load() {
    let load = Arc::<ProduceLoad>::default();
    for connection in 0..2 * MEASURED_CONNECTIONS {
        request(&load, connection, &topic(0, "bucket"), 1);
    }
    for id in 1..=MEASURED_TOPICS {
        request(&load, 1, &topic(id, "bucket"), 1);
    }
    assert!(load.last().is_empty(), "the interval is not complete");
    tokio::time::advance(MEASURING_INTERVAL).await;
    let last = load.last();
    assert_eq!((last.len(), last[&Uuid::nil()].connections.len()), (MEASURED_TOPICS, MEASURED_CONNECTIONS));
    tokio::time::advance(MEASURING_INTERVAL).await;
    assert!(load.last().is_empty());
}
