//! Tests of the whole way from `tracing`'s events to pages, on a bucket in memory.

mod format;
mod queries;
mod uploads;

use std::sync::Arc;

use futures_util::TryStreamExt;
use lockgate_bucket::Bucket;
use lockgate_common::clock::ManualClock;
use lockgate_extensions::{LogEntry, LogLevel, LogQuery, LogStream};
use lockgate_store_bucket::testing::{ConditionalWrites, TestStore};
use tracing_subscriber::layer::SubscriberExt;

use crate::logs::object::HOUR_MS;
use crate::logs::uploader::{UploadContext, UploadTask};
use crate::logs::{LogBuffer, LogLayer, LogReader};

/// The start of an hour.
const START_MS: i64 = 500_000 * HOUR_MS;
const UNLIMITED: usize = 1 << 30;

fn bucket() -> (Bucket, Arc<TestStore>) {
    let store = TestStore::new(ConditionalWrites::Honored);
    (Bucket { store: store.clone(), prefix: "prod".into(), url: "s3://b/prod".to_owned(), local: false }, store)
}

struct TestBroker {
    clock: Arc<ManualClock>,
    buffer: Arc<LogBuffer>,
    context: Arc<UploadContext>,
}

impl TestBroker {
    fn new(id: i32, bytes_per_minute: usize) -> Self {
        let clock = Arc::new(ManualClock::at(START_MS));
        let buffer = LogBuffer::new(bytes_per_minute, clock.clone());
        let context = UploadContext::new(buffer.clone(), format!("host-{id}"));
        context.follow_broker_id(Box::new(move || Some(id)));
        Self { clock, buffer, context }
    }

    fn log(&self, events: impl FnOnce()) {
        let subscriber = tracing_subscriber::registry().with(LogLayer(self.buffer.clone()));
        tracing::subscriber::with_default(subscriber, events);
    }

    fn add(&self, level: LogLevel, target: &str, message: &str) {
        self.buffer.add(LogEntry {
            level,
            target: target.to_owned(),
            message: message.to_owned(),
            ..LogEntry::default()
        });
    }

    async fn upload(&self, bucket: &Bucket) {
        UploadTask::new(self.context.clone(), async || Ok(bucket.clone())).upload().await;
    }

    fn dropped(&self) -> Vec<u64> {
        self.buffer.observe().dropped.into_iter().map(|(_, count)| count).collect()
    }
}

/// The entries of each page.
async fn pages(bucket: &Bucket, mut query: LogQuery) -> Vec<Vec<LogEntry>> {
    let reader = LogReader::new(bucket.clone(), true);
    let mut pages = Vec::new();
    loop {
        let page = reader.page(&query).await.expect("a page");
        pages.push(page.entries);
        let Some(next) = page.next else { return pages };
        assert!(next > query.from, "each page advances");
        query.from = next;
    }
}

async fn entries(bucket: &Bucket, stream: LogStream) -> Vec<LogEntry> {
    pages(bucket, LogQuery { stream, ..LogQuery::default() }).await.concat()
}

async fn messages(bucket: &Bucket, query: LogQuery) -> Vec<String> {
    pages(bucket, query).await.concat().into_iter().map(|entry| entry.message).collect()
}

async fn object_names(bucket: &Bucket) -> Vec<String> {
    bucket.store.list(None).map_ok(|object| object.location.to_string()).try_collect().await.expect("listed")
}
