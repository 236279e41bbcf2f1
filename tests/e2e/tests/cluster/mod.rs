//! Several brokers on one bucket.

mod bucket;
mod failover;
mod faults;
mod journal;
mod operating;
mod store_proxy;
mod url;
