//! The harness of the end-to-end tests: a real broker process, a client that sends raw frames, a proxy that cuts
//! connections, and readers of the broker's files. Everything is synchronous and has time limits.

pub mod arguments;
pub mod authority;
pub mod availability;
pub mod azure_store;
pub mod balancer;
pub mod batch;
pub mod broker;
pub mod bucket;
pub mod cloud;
pub mod cluster;
pub mod command;
pub mod company;
pub mod console;
pub mod emulator;
pub mod fleet_file;
pub mod guide;
pub mod http;
pub mod issuer;
pub mod kafka;
pub mod kcat;
pub mod kdc;
pub mod keyed;
pub mod lab;
pub mod lab_cluster;
pub mod mirror_maker;
pub mod mirrors;
pub mod moves;
pub mod old_kernel;
pub mod operator;
pub mod packages;
pub mod peer_network;
pub mod previous_release;
pub mod program;
pub mod proxy;
pub mod records;
pub mod requests;
pub mod samples;
pub mod scan;
pub mod scram;
pub mod segments;
pub mod sequence;
pub mod share;
pub mod slow_requests;
pub mod sshd;
pub mod state_server;
pub mod store_proxy;
pub mod streams;
pub mod terraform;
pub mod transaction;
pub mod volume;
pub mod wire;
pub mod workload;

pub use lockgate_seed::longer;
use std::time::{Duration, Instant};

/// Begins the next step of a long test, and prints its name and place.
///
/// Nextest shows the output of a failed test, so the last step in it is the one that returned an error, panicked or hung.
#[track_caller]
pub fn step(name: &str) {
    // Errors and panics go to the same stream, so they follow the step directly.
    eprintln!("step: {name} ({})", std::panic::Location::caller());
}

/// Repeats `probe` until it returns a value. Fails with `what` after `limit`.
pub fn until<T>(limit: Duration, what: &str, mut probe: impl FnMut() -> Option<T>) -> anyhow::Result<T> {
    let start = Instant::now();
    loop {
        if let Some(found) = probe() {
            return Ok(found);
        }
        let waited = start.elapsed();
        anyhow::ensure!(waited < limit, "timed out after {limit:?} waiting until {what}");
        // Long waits poll less often, which leaves the processors to other tests.
        std::thread::sleep((waited / 50).clamp(Duration::from_millis(2), Duration::from_millis(100)));
    }
}
