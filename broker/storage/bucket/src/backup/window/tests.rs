//! Transfers over a simulated link that its connections share evenly.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::{StreamExt, stream};
use tokio::time::{Instant, sleep};

use super::Window;

const PART: u64 = 8 << 20;
const SMALL: u64 = 460 << 10;
const TINY: u64 = 4 << 10;
const TICKS_PER_SECOND: u64 = 20;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

struct Link {
    mib_per_second: u64,
    connections: AtomicU64,
}

impl Link {
    fn new(mib_per_second: u64) -> Self {
        Self { mib_per_second, connections: AtomicU64::new(0) }
    }

    async fn request(&self, mut bytes: u64, latency: Duration) -> Duration {
        let began = Instant::now();
        sleep(latency).await;
        self.connections.fetch_add(1, Ordering::Relaxed);
        while bytes > 0 {
            sleep(Duration::from_millis(1000 / TICKS_PER_SECOND)).await;
            let share = (self.mib_per_second << 20) / self.connections.load(Ordering::Relaxed);
            bytes = bytes.saturating_sub(share / TICKS_PER_SECOND);
        }
        self.connections.fetch_sub(1, Ordering::Relaxed);
        began.elapsed()
    }

    /// Reads and writes objects of these sizes, and returns the time of the longest request.
    async fn copy(&self, sizes: &[u64], latency: Duration) -> Duration {
        let window = &Window::new(128);
        let transfers = stream::iter(sizes).map(|&bytes| async move {
            let _reserved = window.reserve(bytes).await;
            let read = self.request(bytes, latency).await;
            let written = self.request(bytes, latency).await;
            read.max(written)
        });
        let times: Vec<_> = transfers.buffer_unordered(128).collect().await;
        times.into_iter().max().unwrap()
    }
}

#[tokio::test(start_paused = true)]
async fn no_request_times_out_on_a_slow_link() {
    let mut timeouts = Vec::new();
    for speed in [1, 5, 20] {
        for other in [TINY, SMALL, PART] {
            let sizes = [vec![PART; 3], vec![other; 400], vec![PART; 30]].concat();
            let longest = Link::new(speed).copy(&sizes, Duration::from_millis(50)).await;
            if longest >= REQUEST_TIMEOUT {
                timeouts.push(format!("{longest:?} at {speed} MiB/s beside objects of {other} bytes"));
            }
        }
    }
    assert!(timeouts.is_empty(), "{timeouts:#?}");
}

#[tokio::test(start_paused = true)]
async fn window_opens_on_a_fast_link_to_a_distant_store() {
    let link = Link::new(10_000);
    let latency = Duration::from_millis(200);
    let round = 2 * link.request(PART, latency).await;
    for (bytes, at_once) in [(TINY, 128), (SMALL, 128), (PART, 16)] {
        let began = Instant::now();
        link.copy(&vec![bytes; 40 * at_once], latency).await;
        assert!(began.elapsed() < 50 * round, "{:?} for objects of {bytes} bytes", began.elapsed());
    }
}
