//! A broker like `lockgate serve`, whose bucket is in its own memory and takes 50 ms, or $BUCKET_MS, for every request: for measuring what
//! the broker does with object storage that is some way off, and not what an emulator of it does.
//!
//! `slow_bucket serve --config FILE`; the bucket ends with the process.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use lockgate::logging;
use lockgate_bucket::Bucket;
use lockgate_common::clock::SystemClock;
use lockgate_config as config;
use lockgate_server::{Components, Server};
use lockgate_store_disk::fs::RealFs;
use object_store::memory::InMemory;
use object_store::throttle::{ThrottleConfig, ThrottledStore};
use tokio::signal::unix::{SignalKind, signal};

fn bucket(request: Duration) -> Bucket {
    let delays = ThrottleConfig {
        wait_put_per_call: request,
        wait_get_per_call: request,
        wait_list_per_call: request,
        wait_list_with_delimiter_per_call: request,
        ..ThrottleConfig::default()
    };
    let store = Arc::new(ThrottledStore::new(InMemory::new(), delays));
    Bucket { store, prefix: object_store::path::Path::default(), url: "memory".to_owned(), local: false }
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let file = std::env::args_os().next_back().context("the config file is missing")?;
    let config = config::load(Some(Path::new(&file)), std::env::vars_os())?;
    logging::start(&config.log, None)?;
    let mut terminate = signal(SignalKind::terminate())?;
    let request_ms =
        std::env::var("BUCKET_MS").map_or(Ok(50), |text| text.parse()).context("BUCKET_MS is not a number")?;
    let bucket = Some(bucket(Duration::from_millis(request_ms)));
    let components = Components { clock: Arc::new(SystemClock), file_system: Arc::new(RealFs), bucket };
    let server = Server::start(config, components).await?;
    terminate.recv().await;
    server.stop().await
}
